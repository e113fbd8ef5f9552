//! Turns an error into a message with its code, advice and an exit code.

use std::io::ErrorKind;
use std::process::ExitCode;

use api::overview::StoreStatus;
use rpc::CallError;
use store_client::StoreError;
use types::{ApiError, Code, Fault};

use crate::support::{local_user, term};

/// How the store says that most of its members are away.
const NO_LEADER: &str = "etcdserver: no leader";

const WRONG_PIN: &str = "the host answers, but its certificate does not match the pin; `slipway token create` on the host prints \
    the right one, and `slipway login ADDRESS --pin PIN` replaces it";

/// A failed command, ready to print.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// The error with its causes. The first line has the code.
    pub text: String,
    /// The advice.
    pub hint: String,
    /// The exit code.
    pub exit: Exit,
}

/// Classify an error and its causes.
pub fn of(error: &anyhow::Error) -> Failure {
    let text = format!("{error:#}");
    let known = known(error, &text).unwrap_or_else(|| Fault::CommandFailed.error(&text));
    let exit = match known.code {
        Code::NotFound => Exit::NotFound,
        Code::Unavailable | Code::StoreUnavailable => Exit::Unavailable,
        Code::Validation => Exit::Usage,
        _ => Exit::Failure,
    };
    Failure { text: known.fault().stamp(&text), hint: known.advice().to_owned(), exit }
}

/// A usage error.
pub fn invalid(text: impl Into<String>) -> ApiError {
    Fault::Validation.error(text)
}

/// The error for a store without a leader.
pub fn no_quorum(store: &StoreStatus) -> ApiError {
    store.no_quorum()
}

/// The failure as the catalogue knows it, if it does.
fn known(error: &anyhow::Error, text: &str) -> Option<ApiError> {
    if text.contains(NO_LEADER) {
        return Some(Fault::StoreNoQuorum.error(text));
    }
    if let Some(refusal) = refusal(error) {
        // The controller outlives the daemon, and then misses the store's socket.
        if refusal.code == Code::StoreUnavailable && text.contains("store.sock: ") {
            return Some(
                refusal.clone().hint("the daemon is stopped or restarting; on the host: `slipway host start`"),
            );
        }
        return Some(refusal.clone());
    }
    let is_root = local_user::is_root();
    for cause in error.chain() {
        if let Some(CallError::Connect { target, source }) = cause.downcast_ref() {
            return Some(match source.kind() {
                ErrorKind::PermissionDenied => Fault::NotRoot.error(text),
                // Others do not even see which sockets there are.
                _ if target.is_absolute() && !is_root => Fault::NotRoot.error(text),
                _ if target.is_absolute() => Fault::HostNotRunning.error(text),
                _ if text.contains("UnknownIssuer") => Fault::Unavailable.error(text).hint(WRONG_PIN),
                _ => Fault::Unavailable
                    .error(text)
                    .hint("check that the host is up, and that its firewall allows this port"),
            });
        }
        if let Some(CallError::Lost { .. }) = cause.downcast_ref() {
            return Some(Fault::Unavailable.error(text).hint(
                "the request may have taken effect: check with `slipway ps` or `slipway deployments` before you repeat it",
            ));
        }
        let denied = cause.downcast_ref::<std::io::Error>().is_some_and(|io| io.kind() == ErrorKind::PermissionDenied);
        if denied && !is_root {
            return Some(Fault::NotRoot.error(text));
        }
        if let Some(store) = cause.downcast_ref::<StoreError>()
            && !matches!(store, StoreError::Unreachable(_))
        {
            return Some(store.told());
        }
    }
    if error.is::<types::id::IdError>() || error.is::<rpc::remote::RemoteError>() {
        return Some(Fault::Validation.error(text));
    }
    // Text from a job's host carries its own code.
    Fault::stamped(text).map(|fault| fault.error(text))
}

/// The refusal in a chain of causes. A call that was refused shows the refusal's words as its own, and is itself the link.
pub(crate) fn refusal(error: &anyhow::Error) -> Option<&ApiError> {
    error.chain().find_map(|cause| match cause.downcast_ref::<CallError>() {
        Some(CallError::Refused(refusal)) => Some(refusal),
        _ => cause.downcast_ref::<ApiError>(),
    })
}

/// The exit code of a command. `run` exits with its job's code instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Success.
    Success = 0,
    /// The command failed.
    Failure = 1,
    /// A usage error. clap uses the same code.
    Usage = 2,
    /// The object does not exist.
    NotFound = 3,
    /// The platform is unreachable or not ready.
    Unavailable = 4,
    /// A dry run with `--exit-code` has found changes.
    Changes = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// Print a failure once, with its causes and advice.
#[must_use]
pub fn report(error: &anyhow::Error) -> Exit {
    let failure = of(error);
    term::fail(&failure.text, Some(&failure.hint));
    failure.exit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_is_found_below_a_call_and_below_context() {
        let refused = || Fault::DeploymentUnderWay.error("another one is under way");
        let bare = anyhow::Error::from(refused());
        let call = anyhow::Error::from(CallError::Refused(refused())).context("deploy v2");
        for (error, text) in [(bare, ""), (call, "deploy v2: ")] {
            let failure = of(&error);
            assert_eq!(failure.text, format!("{text}another one is under way (deployment_under_way)"));
            assert!(failure.hint.contains("slipway deployments"));
        }
        assert_eq!(of(&anyhow::Error::msg("no code in it")).text, "no code in it (command_failed)");
    }

    #[test]
    fn what_cannot_be_reached_says_whose_it_is() {
        let connect = |target: &str, kind: ErrorKind| {
            let call = CallError::Connect { target: target.into(), source: kind.into() };
            of(&anyhow::Error::from(StoreError::Unreachable(call)))
        };
        let here =
            if local_user::is_root() { ("host_not_running", Exit::Unavailable) } else { ("not_root", Exit::Failure) };
        let cases = [
            (connect("/run/slipway/store.sock", ErrorKind::NotFound), here.0, here.1),
            (connect("/run/slipway/store.sock", ErrorKind::PermissionDenied), "not_root", Exit::Failure),
            (connect("10.0.0.1:7400", ErrorKind::TimedOut), "service_unavailable", Exit::Unavailable),
        ];
        for (failure, code, exit) in cases {
            assert!(failure.text.ends_with(&format!("({code})")) && failure.exit == exit, "{failure:?}");
        }
        let quorum = of(&anyhow::Error::msg("read: etcdserver: no leader"));
        assert_eq!((quorum.exit, Fault::stamped(&quorum.text)), (Exit::Unavailable, Some(Fault::StoreNoQuorum)));
    }
}

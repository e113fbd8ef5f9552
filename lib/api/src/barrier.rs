//! The barrier: waits until the changes so far are in effect on every host.
//!
//! A client calls [`BARRIER`] after its last change. The controller sends the store's revision to each daemon, which waits for its own
//! watches and asks its routers (`store_client::barrier`). Nothing is written, and nothing is reported unless it is requested.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http1::Method;
use rpc::endpoint::Endpoint;
use rpc::{CallError, Client};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use stdx::IntoTree as _;
use store_client::{StoreClient, StoreError};
use types::{ApiError, Code, HostId};

use crate::cell::{HOSTS, PRESENCE};
use crate::controller::{self, BARRIER};
use crate::{overview, paths};

/// The time that a daemon or a router gets to apply a revision.
pub const WAIT: Duration = Duration::from_secs(5);

/// The time that each hop adds to the timeout of the next one, so that the innermost cause is the one that is reported.
const MARGIN: Duration = Duration::from_millis(500);

/// The pause before a host that could not be reached is called again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A host derives a row from a change, and the others then apply that row. No row is derived from a derived one.
const ROUNDS_MAX: usize = 2;

/// The hosts that a warning names.
const NAMED_MAX: usize = 10;

/// The name of a router in [`Applied::behind`].
const ROUTER: &str = "router";

/// Wait until a daemon and its routers, or one router, have applied a revision.
pub const APPLY: Endpoint<u64, Applied> = Endpoint::post("/host/barrier");

/// The response to [`APPLY`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Applied {
    /// The parts that have not confirmed the revision in time.
    pub behind: BTreeSet<String>,
    /// The revision of the last row that was derived from a change, such as the host's readiness for visitors.
    pub derived: u64,
    /// The ports of TCP routes on which a router cannot listen.
    pub missing_ports: BTreeSet<u16>,
}

impl Applied {
    /// Wait for the acknowledged watches of a process.
    #[must_use]
    pub fn of_watches(store: &StoreClient, revision: u64, limit: Duration) -> Applied {
        match store.await_applied(revision, limit) {
            Ok(derived) => Applied { derived, ..Applied::default() },
            Err(behind) => Applied { behind: behind.into_iter().map(str::to_owned).into_set(), ..Applied::default() },
        }
    }

    /// The response of a process in which this part has not confirmed the revision.
    #[must_use]
    pub fn without(part: &str) -> Applied {
        Applied { behind: [part.to_owned()].into(), ..Applied::default() }
    }
}

/// The outcome of a barrier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Barrier {
    /// The store's revision that includes every change from before the request, and the rows that were derived from them.
    pub revision: u64,
    /// The hosts that have not confirmed that revision. If there are none, the changes are in effect everywhere.
    pub unconfirmed: Vec<Unconfirmed>,
}

/// A host on which changes may not be in effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Unconfirmed {
    /// The host.
    pub host: HostId,
    /// The reason, for people.
    pub reason: String,
}

impl Barrier {
    /// Ask every host for the store's current revision, from the host with this run directory.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn run(store: &StoreClient, run_dir: &Path) -> Result<Barrier, StoreError> {
        let (all, _) = HOSTS.list(store, &[])?;
        let (present, mut revision) = PRESENCE.list(store, &[])?;
        let present = present.into_iter().map(|row| row.value.host).into_set();
        // A host that was just removed is still present for a moment.
        let (hosts, down): (Vec<_>, Vec<_>) =
            all.into_iter().map(|row| row.value.id).partition(|host| present.contains(host));
        let mut hosts = hosts.into_iter().into_set();
        let mut reasons = down.into_iter().map(|host| (host, "down".to_owned())).into_map();
        for round in 1..=ROUNDS_MAX {
            let mut derived = 0;
            let ask = |host: &Client| ask_host(host, revision);
            for (host, answer) in overview::ask_all(run_dir, hosts.clone(), WAIT + 2 * MARGIN, ask) {
                derived = derived.max(answer.as_ref().map_or(0, |applied| applied.derived));
                if let Some(reason) = reason(answer) {
                    hosts.remove(&host);
                    reasons.insert(host, reason);
                }
            }
            if derived <= revision || round == ROUNDS_MAX {
                break;
            }
            revision = derived;
        }
        let unconfirmed = reasons.into_iter().map(|(host, reason)| Unconfirmed { host, reason }).collect();
        Ok(Barrier { revision, unconfirmed })
    }

    /// One warning for each reason.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let mut by_reason = BTreeMap::<&str, Vec<&str>>::new();
        for Unconfirmed { host, reason } in &self.unconfirmed {
            by_reason.entry(reason).or_default().push(host.as_str());
        }
        let warning = |(reason, hosts): (&str, Vec<&str>)| {
            let mut names = hosts[..hosts.len().min(NAMED_MAX)].join(", ");
            if hosts.len() > NAMED_MAX {
                names.push_str(&format!(" and {} more", hosts.len() - NAMED_MAX));
            }
            format!("warning: the change is saved, but may not be in effect yet on {names} ({reason})")
        };
        by_reason.into_iter().map(warning).collect()
    }
}

/// A daemon that restarts is back within the wait.
fn ask_host(host: &Client, revision: u64) -> Result<Applied, CallError> {
    let deadline = os::clock::now().after(WAIT);
    loop {
        let timeout = deadline.since(os::clock::now()) + 2 * MARGIN;
        match host.clone().timeout(Some(timeout)).call(&APPLY, &[], &revision) {
            Err(error) if error.is_retryable() && !is_absent(&error) && os::clock::now() < deadline => {
                os::clock::pause(RETRY_DELAY);
            }
            answer => return answer,
        }
    }
}

/// Whether no process listens on the socket.
fn is_absent(error: &CallError) -> bool {
    let CallError::Connect { source, .. } = error else { return false };
    matches!(source.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused)
}

/// The reason why an answer is no confirmation.
fn reason(answer: Result<Applied, CallError>) -> Option<String> {
    match answer {
        Ok(applied) if applied.behind.is_empty() => None,
        Ok(applied) => {
            let parts = os::text::printable(&Vec::from_iter(applied.behind).join(", "), 200);
            Some(format!("not confirmed by: {parts}"))
        }
        Err(error) if error.code() == Some(Code::NoSuchEndpoint) => {
            Some("an earlier version, which confirms no changes".to_owned())
        }
        Err(_) => Some("no response".to_owned()),
    }
}

/// A daemon's response to [`APPLY`]: `own` waits for its watches, while the routers of its host wait for theirs.
pub fn apply_on_host(run_dir: &Path, revision: u64, own: impl FnOnce() -> Applied) -> Applied {
    // A router can write to its directory, and a symlink there could redirect the request.
    let mut routers = paths::sockets_here(run_dir, crate::router::SERVICE);
    routers.retain(|socket| !socket.is_symlink());
    std::thread::scope(|scope| {
        let ask = || routers.iter().find_map(|socket| ask_router(socket, revision).err());
        let asking = os::thread::scoped(scope, "barrier", ask);
        let mut applied = own();
        let behind = asking.ok().and_then(|thread| thread.join().ok()).unwrap_or_else(|| Some(ROUTER.to_owned()));
        applied.behind.extend(behind);
        applied
    })
}

/// The error is the router's name in a warning. One that has ended serves nothing, and one that starts later reads the current state.
fn ask_router(socket: &Path, revision: u64) -> Result<(), String> {
    let has_ended = || {
        let refusal =
            os::stream::connect(socket).map_err(|source| CallError::Connect { target: socket.to_owned(), source });
        refusal.is_err_and(|error| is_absent(&error))
    };
    match Client::socket(socket).timeout(Some(WAIT + MARGIN)).call(&APPLY, &[], &revision) {
        Ok(applied) if applied.behind.is_empty() && applied.missing_ports.is_empty() => Ok(()),
        Ok(applied) if applied.behind.is_empty() => {
            let ports = Vec::from_iter(applied.missing_ports.iter().map(u16::to_string)).join(", ");
            Err(format!("{ROUTER}, which has all changes but cannot listen on TCP port {ports}"))
        }
        Err(error) if error.code() == Some(Code::NoSuchEndpoint) => Err("router of an earlier version".to_owned()),
        Err(_) if has_ended() => Ok(()),
        _ => Err(ROUTER.to_owned()),
    }
}

/// Call the barrier, after changes through this client of the controller. Returns the warnings for the user.
#[must_use]
pub fn wait(controller: &Client) -> Vec<String> {
    match controller.call(&BARRIER, &[], &()).map_err(ApiError::from) {
        Ok(barrier) => barrier.warnings(),
        // An earlier version has no barrier. A caller who has revoked their own credential cannot ask.
        Err(error) if matches!(error.code, Code::NoSuchEndpoint | Code::Unauthorized) => Vec::new(),
        Err(error) => vec![unknown(&error)],
    }
}

/// The warning for a barrier that has failed.
#[must_use]
pub fn unknown(error: &ApiError) -> String {
    format!("warning: the change is saved, but it is unknown whether it is in effect yet: {}", error.message)
}

/// Notes whether clients of the controller have sent a change. Clones share the note.
#[derive(Clone, Debug, Default)]
pub struct Changes(Arc<AtomicBool>);

impl Changes {
    /// The same client, with its changes noted here.
    #[must_use]
    pub fn of(&self, controller: Client) -> Client {
        controller.flagging(is_change, &self.0)
    }

    /// Whether there was a change since the last call.
    #[must_use]
    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The POST requests that change nothing which a host would apply. Every other request but a GET counts as a change.
fn no_changes() -> [&'static str; 13] {
    [
        controller::PLAN.path,
        controller::COMPOSE_PLAN.path,
        controller::NETWORK_PROBE.path,
        controller::JOB_RUN.path,
        controller::JOB_EXEC.path,
        controller::DATASTORE_TOOL.path,
        controller::DATASTORE_CONNECT.path,
        controller::REGISTRY_ACCESS.path,
        controller::ALERT_TEST.path,
        controller::INVITATION_CREATE.path,
        controller::PASSKEY_START.path,
        controller::SIGN_IN_LINK_CREATE.path,
        controller::CONNECTION_TOKEN.path,
    ]
}

fn is_change(method: &Method, target: &str) -> bool {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let matches = |pattern: &&str| {
        let mut pairs = pattern.split('/').zip(path.split('/'));
        pattern.split('/').count() == path.split('/').count()
            && pairs.all(|(expected, found)| expected.starts_with(':') || expected == found)
    };
    match method {
        Method::Get | Method::Head => false,
        Method::Post => !no_changes().iter().any(matches),
        _ => !query.split('&').any(|pair| matches!(pair, "dry_run" | "dry_run=" | "dry_run=1" | "dry_run=true")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_a_change_unless_it_is_known_not_to_be() {
        for (method, target, expected) in [
            (Method::Get, "/apps/blog/routes", false),
            (Method::Post, "/apps/blog/routes", true),
            (Method::Post, "/apps/blog/plan", false),
            (Method::Post, "/apps/plan", true),
            (Method::Post, "/apps/blog/jobs?x=1", false),
            (Method::Delete, "/apps/blog/jobs/one", true),
            (Method::Delete, "/compose/shop?volumes=1&dry_run=true", false),
            (Method::Delete, "/compose/shop?dry_run=false", true),
        ] {
            assert_eq!(is_change(&method, target), expected, "{method} {target}");
        }
    }

    #[test]
    fn warning_names_the_hosts_of_one_reason() {
        let host = |number: usize| Unconfirmed {
            host: format!("host{number}").parse().unwrap(),
            reason: if number == 0 { "no response" } else { "down" }.to_owned(),
        };
        let warnings = Barrier { revision: 1, unconfirmed: (0..13).map(host).collect() }.warnings();
        assert!(warnings[0].ends_with("host9, host10 and 2 more (down)"), "{warnings:?}");
        assert!(warnings[1].ends_with(" on host0 (no response)") && warnings.len() == 2, "{warnings:?}");
    }
}

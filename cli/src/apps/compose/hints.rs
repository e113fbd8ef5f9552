//! Rewrites the hints of pulls, which are written for `image pull` in the directory of one app.

use image::Reference;
use rpc::CallError;
use types::{ApiError, AppName, Fault};

/// Change the hint of an error that has one.
pub(super) fn rewrite(error: anyhow::Error, hint: impl FnOnce(&ApiError) -> Option<String>) -> anyhow::Error {
    let refusal = error.chain().find_map(|cause| match cause.downcast_ref::<CallError>() {
        Some(CallError::Refused(refusal)) => Some(refusal),
        _ => cause.downcast_ref::<ApiError>(),
    });
    let Some((refusal, hint)) = refusal.and_then(|refusal| Some((refusal, hint(refusal)?))) else { return error };
    ApiError { message: format!("{error:#}"), ..refusal.clone().hint(hint) }.into()
}

/// The hint after a pull on this machine, for which `project up` has no flags. That of a pull by the cluster already has a complete command.
pub(super) fn of_pull(error: &ApiError, name: &Reference, app: &AppName) -> Option<String> {
    let registry = name.registry();
    let (stored, flags) = match error.fault() {
        _ if ["--app", "--all-apps", "registry mirror"].iter().any(|part| error.advice().contains(part)) => {
            return None;
        }
        Fault::RegistryUnauthorized => (
            format!(
                "check the name; for a private image: slipway registry login {registry} --username NAME --password-stdin --app {app}"
            ),
            "--username NAME --password-stdin",
        ),
        Fault::RegistryCertificate if error.advice().contains("--ca") => {
            (format!("slipway registry trust {registry} --ca FILE --app {app}"), "--ca FILE")
        }
        _ if error.advice().contains("--plain-http") => (
            format!("on a trusted network: slipway registry trust {registry} --plain-http --app {app}"),
            "--plain-http",
        ),
        _ => return None,
    };
    let pull = format!("slipway image pull {} --app {app}", name.qualified());
    Some(format!("{stored}\nor pull it from this machine first: {pull} {flags}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::failure;

    #[test]
    fn hints_of_a_pull_name_commands_that_have_the_flags() {
        let app = "shop-web".parse().unwrap();
        let name = Reference::parse("example.org:5443/web:1").unwrap();
        let shown = |error: ApiError| {
            let error = anyhow::Error::from(CallError::Refused(error)).context("pull");
            failure::of(&rewrite(error, |error| of_pull(error, &name, &app)))
        };
        let failure = shown(Fault::RegistryCertificate.error("not trusted"));
        assert_eq!(failure.text, "pull: not trusted (registry_certificate)");
        assert_eq!(
            failure.hint,
            "slipway registry trust example.org:5443 --ca FILE --app shop-web\n\
             or pull it from this machine first: slipway image pull example.org:5443/web:1 --app shop-web --ca FILE"
        );
        assert!(shown(Fault::RegistryUnauthorized.error("denied")).hint.contains("registry login example.org:5443"));
        let plain = Fault::RegistryFailed.error("no TLS").hint("on a trusted network, use --plain-http");
        assert!(shown(plain).hint.contains("registry trust example.org:5443 --plain-http --app shop-web"));
        for hint in ["x --ca FILE --app shop-web", "x --ca FILE --all-apps", "check the host name"] {
            assert_eq!(shown(Fault::RegistryCertificate.error("bad").hint(hint)).hint, hint);
        }
    }
}

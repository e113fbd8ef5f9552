//! Interprets a deployment: unused health checks, a web process on the wrong port, and the hint for a failure.

use std::collections::BTreeMap;

use types::app::{Artifact, Deployment, Release};
use types::manifest::Check;
use types::stack::{Layer, LayerName, META_LAYERS, START_COMMAND};
use types::{ApiError, AppName, Code, Fault, ProcessType};

use super::release::START_TIMEOUT;

/// Whether an artifact is the slug of a static site. Apart from PHP apps, only those have the layer of the file server.
pub(crate) fn is_static_site(artifact: &Artifact) -> bool {
    let names = artifact.meta.get(META_LAYERS).map_or("", String::as_str);
    let layers = Vec::from_iter(names.split(',').filter_map(Layer::parse));
    layers.contains(&LayerName::Static.into()) && !layers.contains(&LayerName::Php.into())
}

/// Warnings for the parts of the health checks in `app.json` that have no effect.
pub(crate) fn check_warnings(checks: &BTreeMap<String, Vec<Check>>, release: &Release) -> Vec<String> {
    let mut warnings = Vec::new();
    for kind in checks.keys() {
        let reason = match release.processes.iter().find(|(name, _)| name.as_str() == kind) {
            Some((_, spec)) if !spec.ports.is_empty() => continue,
            Some(_) => "it has no port",
            None => "the app has no such process type",
        };
        warnings.push(format!("the health checks of {:.60} in app.json are not used: {reason}", os::text::plain(kind)));
    }
    if checks.values().flatten().any(|check| check.scheme.eq_ignore_ascii_case("https") || !check.port.is_empty()) {
        let text =
            "port and scheme of the health checks in app.json are not used: checks go to the job's own port, by HTTP";
        warnings.push(text.to_owned());
    }
    warnings
}

fn is_about_web(reason: &str) -> bool {
    reason.split("; it listens").next().is_some_and(|start| start.split_whitespace().any(|word| word == "web"))
}

/// Whether a deployment failed because the command of `web` does not exist.
pub(crate) fn lacks_web_program(error: &ApiError) -> bool {
    let reason = error.message.lines().next().unwrap_or_default();
    let faults = [Fault::CommandNotFound, Fault::CommandNotExecutable];
    // A script with one of these defects is in the image, so the Procfile was written for it.
    let is_broken_script = ["execute bit", "carriage return", "shebang line"].iter().any(|text| reason.contains(text));
    error.code == Code::DeployFailed
        && is_about_web(reason)
        && !is_broken_script
        && faults.iter().any(|fault| reason.contains(&format!("({fault})")))
}

/// The port to deploy with next, if the deployment failed because `web` listens on one other port.
/// After an app's first deployment, a port on the loopback address more likely belongs to a sidecar.
pub(crate) fn port_to_follow(reason: &str, release: &Release, previous: Option<&Release>) -> Option<u16> {
    let is_first = previous.is_none_or(|previous| previous.artifacts.is_empty());
    let has_one_port = release.processes.iter().any(|(kind, spec)| kind.as_str() == "web" && spec.ports.len() == 1);
    let (port, is_open) = types::listening::only_other_port(reason)?;
    (has_one_port && is_about_web(reason) && (is_open || is_first)).then_some(port)
}

/// The error for a deployment that failed.
pub(crate) fn failure(deployment: &Deployment, release: &Release, app: &AppName) -> ApiError {
    let reason = deployment.error.as_deref().unwrap_or_default();
    let mut hints = Vec::new();
    if reason.contains("start timeout") {
        hints.push(format!("a slow start needs more time: slipway env set {START_TIMEOUT}=5m"));
    }
    if is_about_web(reason) && release.env.contains_key(START_COMMAND) && reason.contains("its command") {
        hints.push(format!("the command of web is the value of {START_COMMAND}"));
    }
    hints.push(format!("`slipway log --app {app}` shows more"));
    ApiError::new(Code::DeployFailed, deployment.failure(release.version)).hint(hints.join("\n"))
}

/// The state of an app after a deployment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Status<'a> {
    /// A process type with a service has jobs.
    Serving,
    /// This process type needs jobs before the app is useful.
    ScaledToZero(&'a ProcessType),
    /// The app has no service, and needs no scaling.
    Background,
}

pub(crate) fn status<'a>(release: &'a Release, counts: &BTreeMap<ProcessType, u32>) -> Status<'a> {
    let is_running = |kind: &ProcessType| counts.get(kind).is_some_and(|count| *count > 0);
    let mut services = release.processes.iter().filter(|(_, process)| process.service.is_some()).map(|(kind, _)| kind);
    if services.clone().any(is_running) {
        return Status::Serving;
    }
    let idle =
        release.processes.keys().find(|kind| kind.as_str() != "release").filter(|_| !counts.keys().any(is_running));
    services.next().or(idle).map_or(Status::Background, Status::ScaledToZero)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::release::tests::first;

    #[test]
    fn checks_without_a_port_are_reported() {
        let json =
            br#"{"healthchecks": {"web": [{"path": "/"}], "worker": [{"path": "/"}], "gone": [{"scheme": "https"}]}}"#;
        let warnings =
            check_warnings(&appspec::manifest::parse(json).unwrap().healthchecks, &first(&["web", "worker"]));
        assert_eq!(warnings.len(), 3);
        assert!(warnings[0].contains("gone") && warnings[1].contains("no port") && warnings[2].contains("scheme"));
    }

    #[test]
    fn port_is_followed_for_web_and_on_loopback_only_in_a_new_app() {
        let release = first(&["web", "admin-web"]);
        let deployed =
            Release { artifacts: vec![types::ArtifactId::parse(release.id.as_str()).unwrap()], ..release.clone() };
        for (kind, address, previous, port) in [
            ("web", "0.0.0.0:3000", Some(&deployed), Some(3000)),
            ("web", "127.0.0.1:3000", None, Some(3000)),
            ("web", "127.0.0.1:3000", Some(&deployed), None),
            ("admin-web", "0.0.0.0:3000", None, None),
        ] {
            let advice = types::listening::advice(8080, &[address.parse().unwrap()].into()).unwrap();
            assert_eq!(port_to_follow(&format!("{kind} failed{advice}"), &release, previous), port, "{kind} {address}");
        }
    }

    #[test]
    fn status_names_the_type_to_scale() {
        let [web, worker] = ["web", "worker"].map(|kind| ProcessType::parse(kind).unwrap());
        let both = first(&["web", "worker"]);
        let background = first(&["release", "worker"]);
        assert_eq!(status(&both, &[(web.clone(), 1)].into()), Status::Serving);
        assert_eq!(status(&both, &[(worker.clone(), 1)].into()), Status::ScaledToZero(&web));
        assert_eq!(status(&background, &BTreeMap::new()), Status::ScaledToZero(&worker));
        assert_eq!(status(&background, &[(worker, 1)].into()), Status::Background);
    }
}

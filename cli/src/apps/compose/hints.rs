//! Rewrites the hints of pulls and builds, which are written for `git push`, `deploy` and `image pull` in the directory of one app.

use image::Reference;
use rpc::CallError;
use types::{ApiError, AppName, Fault};

/// The commands in a build's hints that need an app.
const APP_COMMANDS: [&str; 3] = ["slipway builds log", "slipway releases", "slipway log"];

/// Parts of the hints that do not apply to a Compose build, each with its replacement.
const REPLACED: [(&str, &str); 5] = [
    (" --context ", "check the path, or change the `context` of the service's `build`"),
    ("a push has only committed files", "check the path, which starts at the `context` of the service's `build`"),
    ("set it as a config variable", "list it under `secrets` in the service's `build`"),
    ("uploads the files of your checkout", "get its content with `git lfs pull`, or exclude it in .dockerignore"),
    ("create it with `tar", "correct the file, or exclude it in .dockerignore"),
];

/// Change the hint of an error that has one.
pub(super) fn rewrite(error: anyhow::Error, hint: impl FnOnce(&ApiError) -> Option<String>) -> anyhow::Error {
    let refusal = error.chain().find_map(|cause| match cause.downcast_ref::<CallError>() {
        Some(CallError::Refused(refusal)) => Some(refusal),
        _ => cause.downcast_ref::<ApiError>(),
    });
    let Some((refusal, hint)) = refusal.and_then(|refusal| Some((refusal, hint(refusal)?))) else { return error };
    ApiError { message: format!("{error:#}"), ..refusal.clone().hint(hint) }.into()
}

/// The hint after a pull on this machine, for which `compose up` has no flags. That of a pull by the cluster already has a complete command.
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

/// The hint after a build in `app`.
pub(super) fn of_build(error: &ApiError, app: &AppName) -> String {
    let line = |line: &str| {
        let line = REPLACED.iter().find(|(part, _)| line.contains(part)).map_or(line, |(_, other)| other);
        let line = line.replace(", commit, and push", ", and push").replace("push again", "run the command again");
        APP_COMMANDS.iter().fold(line, |line, command| with_app(line, command, app))
    };
    Vec::from_iter(error.advice().lines().map(line)).join("\n")
}

fn with_app(mut line: String, command: &str, app: &AppName) -> String {
    if let Some(start) = line.find(command) {
        let end = line[start..].find(['`', ';']).map_or(line.len(), |length| start + length);
        if !line[start..end].contains("--app") {
            line.insert_str(end, &format!(" --app {app}"));
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::support::failure;

    #[test]
    fn hints_of_a_build_name_the_app_and_no_push() {
        let app = "shop-web".parse().unwrap();
        let error =
            Fault::DockerfileInvalid.error("bad").also("nothing was deployed; build log: slipway builds log 1a2b");
        assert_eq!(
            of_build(&error, &app),
            "fix that line, and run the command again\nnothing was deployed; build log: slipway builds log 1a2b --app shop-web"
        );
        for (before, after) in [
            ("`slipway releases` shows the release", "`slipway releases --app shop-web` shows the release"),
            ("`slipway log --app other` shows more", "`slipway log --app other` shows more"),
            (
                "move it: `slipway deploy . --context DIR`",
                "check the path, or change the `context` of the service's `build`",
            ),
            ("set it as a config variable: slipway env set A=-", "list it under `secrets` in the service's `build`"),
        ] {
            assert_eq!(of_build(&Fault::BuildFailed.error("bad").hint(before), &app), after);
        }
        for fault in
            [Fault::StepFailed, Fault::BuildFailed, Fault::NoNetwork, Fault::PushUnderWay, Fault::ArchiveInvalid]
        {
            let hint = of_build(&fault.error("bad"), &app);
            assert!(["push", "commit", "deploy ."].iter().all(|word| !hint.contains(word)), "{hint}");
        }
    }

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

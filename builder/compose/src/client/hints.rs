//! Rewrites the hints of a build, which are written for `git push` and `deploy` in the directory of one app.

use types::{ApiError, AppName};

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

/// The hint after a build in `app`.
#[must_use]
pub fn build_hint(error: &ApiError, app: &AppName) -> String {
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
    use types::Fault;

    use super::*;

    #[test]
    fn hints_of_a_build_name_the_app_and_no_push() {
        let app = "shop-web".parse().unwrap();
        let error =
            Fault::DockerfileInvalid.error("bad").also("nothing was deployed; build log: slipway builds log 1a2b");
        assert_eq!(
            build_hint(&error, &app),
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
            assert_eq!(build_hint(&Fault::BuildFailed.error("bad").hint(before), &app), after);
        }
        for fault in
            [Fault::StepFailed, Fault::BuildFailed, Fault::NoNetwork, Fault::PushUnderWay, Fault::ArchiveInvalid]
        {
            let hint = build_hint(&fault.error("bad"), &app);
            assert!(["push", "commit", "deploy ."].iter().all(|word| !hint.contains(word)), "{hint}");
        }
    }
}

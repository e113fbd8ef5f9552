//! Names our counterparts of the commands of Docker Compose that act on single services.

use compose::Project;
use types::ApiError;

use crate::support::failure::invalid;
use crate::support::nearest::nearest;

const VERBS: [&str; 10] = ["up", "ps", "releases", "rollback", "config", "down", "promote", "export", "new", "schema"];

/// The name of the app of the first service among `words`, with placeholders for the parts that are unknown.
fn app(project: Option<&Project>, words: &[String]) -> String {
    let Some(project) = project else { return "PROJECT-SERVICE".to_owned() };
    let is_service = |word: &&String| project.services.contains_key(*word) || project.disabled_services.contains(word);
    let service = words.iter().find(is_service).map_or_else(|| "SERVICE".to_owned(), |word| word.to_ascii_lowercase());
    let joined = format!("{}-{service}", project.name);
    Vec::from_iter(joined.split(['-', '_', '.']).filter(|word| !word.is_empty())).join("-")
}

/// The error for a command that `compose` does not have, or does not have with the arguments `words`.
pub(super) fn refusal(project: Option<&Project>, verb: &str, words: &[String]) -> ApiError {
    let app = app(project, words);
    let types = "the process type is web for a service with an HTTP port, and otherwise main";
    let hint = match verb {
        "logs" | "attach" => format!("`slipway log --app {app}` shows a service's output, and -f follows it"),
        "exec" => format!("slipway exec --app {app} web -- COMMAND\n{types}"),
        "run" => format!("slipway run --app {app} -- COMMAND"),
        "restart" => format!("slipway restart --app {app}"),
        "build" => "`slipway project up --build` builds the images and deploys them".to_owned(),
        "pull" => "`slipway project up --pull` pulls the images and deploys those that have changed".to_owned(),
        "start" | "create" => "`slipway project up` starts the services that are stopped".to_owned(),
        "stop" | "kill" | "down" => format!(
            "`slipway project down` stops all services, and `slipway scale web=0 --app {app}` stops one\n{types}"
        ),
        "rm" => {
            format!("`slipway project down --volumes` deletes all services, and `slipway delete {app}` deletes one")
        }
        "scale" => format!("slipway scale web=3 --app {app}\n{types}"),
        "top" | "stats" => format!("slipway top --app {app}"),
        "ps" | "port" | "images" => {
            format!("`slipway project ps` lists all services, and `slipway ps --app {app}` the jobs of one")
        }
        "up" => format!(
            "`slipway project up` deploys the changed services and leaves the others running; `slipway restart --app {app}` restarts one"
        ),
        _ => {
            let hint = nearest(verb, VERBS).map_or_else(
                || format!("`slipway project` has the commands {}", VERBS.join(", ")),
                |name| format!("did you mean `slipway project {name}`?"),
            );
            return invalid(format!("unrecognized subcommand '{verb}'")).hint(hint);
        }
    };
    match VERBS.contains(&verb) {
        true => invalid(format!("`project {verb}` applies to the whole project, and takes no services")).hint(hint),
        false => invalid(format!("Slipway does `project {verb}` differently: each service is an app")).hint(hint),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::Compose;
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        compose: Compose,
    }

    #[test]
    fn commands_of_docker_are_accepted_or_answered_with_ours() {
        let root = testkit::TempDir::new("compose");
        let file = root.path().join("compose.yaml");
        std::fs::write(&file, "name: my_shop\nservices: {Web.1: {image: x}}").unwrap();
        let check = |line: &str| {
            let words = ["compose", "-f", file.to_str().unwrap()].into_iter().chain(line.split(' '));
            Line::try_parse_from(words).unwrap().compose.refuse_habits()
        };
        for line in
            ["up -d", "up -d --wait --no-deps", "up --pull always", "down -v --yes --remove-orphans", "ps --all"]
        {
            assert!(check(line).is_ok(), "{line}");
        }
        for (line, hint) in [
            ("logs -f --tail 5 Web.1", "`slipway log --app my-shop-web-1`"),
            ("logs -f", "`slipway log --app my-shop-SERVICE`"),
            ("exec -it Web.1 sh", "slipway exec --app my-shop-web-1 web -- COMMAND"),
            ("run --rm Web.1 sh", "slipway run --app my-shop-web-1 -- COMMAND"),
            ("restart Web.1", "slipway restart --app my-shop-web-1"),
            ("build", "up --build"),
            ("pull", "up --pull"),
            ("stop", "`slipway project down`"),
            ("start", "`slipway project up`"),
            ("up -d --build Web.1", "`slipway restart --app my-shop-web-1`"),
            ("up --force-recreate", "`slipway restart --app my-shop-SERVICE`"),
            ("down -v Web.1", "`slipway scale web=0 --app my-shop-web-1`"),
            ("confg", "did you mean `slipway project config`?"),
        ] {
            let error = check(line).unwrap_err();
            assert!(error.advice().contains(hint), "{line}: {error:?}");
        }
        assert_eq!(refusal(None, "restart", &[]).advice(), "slipway restart --app PROJECT-SERVICE");
    }
}

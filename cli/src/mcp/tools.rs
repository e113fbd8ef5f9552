//! The table of tools, and the task that each call stands for. Pure.

use std::time::Duration;

use serde_json::{Map, Value, json};

use super::results::Reading::{self, Document, Listing, Log};

/// The work of a call.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// The arguments of commands that only read, and whose output the API has masked.
    Read(Vec<Vec<String>>),
    /// The arguments of a command that changes an app.
    Change(Vec<String>),
    /// The same for one that is only for previews, with its time limit.
    InPreview(Vec<String>, Duration),
    Deploy {
        directory: String,
        branch: String,
    },
    VariableNames,
    Page(String),
    More(String),
    /// The id of a task that has outlasted its call. Default: the latest.
    Wait(Option<u64>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Optional,
    Required,
    /// An optional whole number, from 1 to this.
    Number(u64),
    /// An optional boolean.
    Switch,
}

/// The name, kind and description of an argument.
type Parameter = (&'static str, Kind, &'static str);

/// The effect of a tool, for the hints by which clients decide whether to ask their user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    Reads,
    ChangesPreview,
    Destroys,
}

#[derive(Debug)]
pub(super) struct Tool {
    pub(super) name: &'static str,
    about: &'static str,
    parameters: &'static [Parameter],
    effect: Effect,
    pub(super) reading: Reading,
    task: fn(&Arguments<'_>) -> Task,
}

/// Arguments that have been checked.
struct Arguments<'a>(&'a Value);

impl Arguments<'_> {
    fn get(&self, name: &str) -> Option<String> {
        match &self.0[name] {
            Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        }
    }

    fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default()
    }

    /// A command line: fixed words, arguments as flags of the same name, and one as the operand. No value can become a flag.
    fn command(&self, words: &str, flags: &[&str], operand: Option<String>) -> Vec<String> {
        let flag = |name: &&str| match &self.0[name] {
            Value::Bool(true) => Some(format!("--{name}")),
            _ => self.get(name).map(|value| format!("--{name}={value}")),
        };
        let operand = operand.into_iter().flat_map(|operand| ["--".to_owned(), operand]);
        words.split(' ').map(str::to_owned).chain(flags.iter().filter_map(flag)).chain(operand).collect()
    }

    fn read(&self, words: &str, flags: &[&str], operand: Option<String>) -> Task {
        Task::Read(vec![self.command(words, flags, operand)])
    }
}

const APP: Parameter = ("app", Kind::Optional, "An app or a preview. Default: the app of this repository's git remote");
const PREVIEW: Parameter = ("app", Kind::Required, "The preview's app name, from deploy_preview or previews");
const PARENT: Parameter =
    ("app", Kind::Optional, "The app that has the previews. Default: that of this repository's git remote");

/// The time for a build with its deployment.
pub(super) const DEPLOY_TIMEOUT: Duration = Duration::from_mins(45);

const fn reader(
    name: &'static str,
    about: &'static str,
    parameters: &'static [Parameter],
    reading: Reading,
    task: fn(&Arguments<'_>) -> Task,
) -> Tool {
    Tool { name, about, parameters, effect: Effect::Reads, reading, task }
}

pub(super) static TOOLS: [Tool; 17] = [
    reader("apps", "Show your identity and role, and list the apps that you can see.", &[], Listing, |given| {
        Task::Read(vec![given.command("whoami", &[], None), given.command("apps", &[], None)])
    }),
    reader(
        "status",
        "Show an app's URL, release and problems, and its jobs with the reasons why recent ones ended.",
        &[APP],
        Document,
        |given| Task::Read(vec![given.command("info", &[], None), given.command("ps --all", &[], None)]),
    ),
    reader(
        "why",
        "Explain why a job is not running, or where it was placed.",
        &[APP, ("job", Kind::Optional, "A job id or a process type. Default: web")],
        Document,
        |given| given.read("why", &[], given.get("job").or_else(|| Some("web".to_owned()))),
    ),
    reader(
        "logs",
        "Read the latest output of an app's jobs, also of those that crashed. Secret values of config variables appear as [NAME].",
        &[
            APP,
            ("lines", Kind::Number(10_000), "The number of lines. Default: 200"),
            ("since", Kind::Optional, "A period such as 10m, or an RFC 3339 time"),
            ("grep", Kind::Optional, "A regular expression that lines must match"),
            ("type", Kind::Optional, "A process type, such as web"),
            ("requests", Kind::Switch, "Include the router's line for each request"),
        ],
        Log,
        |given| given.read("log --masked --init", &["lines", "since", "grep", "type", "requests"], None),
    ),
    reader(
        "build_output",
        "Read the output of a build.",
        &[APP, ("build", Kind::Optional, "A build id, from history. Default: the latest")],
        Log,
        |given| given.read("builds log", &[], given.get("build")),
    ),
    reader(
        "history",
        "List an app's recent releases, deployments and builds, with their outcomes.",
        &[APP],
        Document,
        |given| {
            Task::Read(
                ["releases --lines=10", "deployments", "builds"].map(|words| given.command(words, &[], None)).into(),
            )
        },
    ),
    reader(
        "metrics",
        "Show an app's CPU, memory, requests, errors and latency.",
        &[APP, ("since", Kind::Optional, "A period of up to 7d. Default: 1h")],
        Listing,
        |given| given.read("metrics", &["since"], None),
    ),
    reader(
        "variables",
        "List the names of an app's config variables. Values are never returned.",
        &[APP],
        Listing,
        |_| Task::VariableNames,
    ),
    reader("previews", "List an app's previews, with their app names and URLs.", &[PARENT], Document, |given| {
        given.read("previews list", &[], None)
    }),
    reader(
        "get_page",
        "Send a GET request to an app through the router, and return the status and the body. It passes the app's login with your token.",
        &[APP, ("path", Kind::Optional, "The path and query. Default: /")],
        Document,
        |given| Task::Page(given.text("path")),
    ),
    reader(
        "more",
        "Read the next part of a long result.",
        &[("cursor", Kind::Required, "The cursor at the end of that result")],
        Listing,
        |given| Task::More(given.text("cursor")),
    ),
    reader(
        "wait",
        "Wait for the outcome of a tool that was still running, such as deploy_preview. Call it again while it says that the work continues.",
        &[("id", Kind::Number(1_000_000_000), "The id in that result. Default: the latest")],
        Log,
        |given| Task::Wait(given.0["id"].as_u64()),
    ),
    Tool {
        name: "deploy_preview",
        about: "Build a directory, with its uncommitted changes, and deploy it to the preview of a branch, which is created if needed. \
            Production is not changed. Returns the outcome, with the cause of a failure, or after 45 s an id for the tool wait.",
        parameters: &[
            PARENT,
            ("branch", Kind::Required, "The branch that names the preview; it need not exist in git"),
            ("directory", Kind::Optional, "A directory within the server's working directory. Default: that directory"),
        ],
        effect: Effect::ChangesPreview,
        reading: Log,
        task: |given| Task::Deploy { directory: given.text("directory"), branch: given.text("branch") },
    },
    Tool {
        name: "run",
        about: "Run a shell command in a new job of a preview, with its code, variables and databases.",
        parameters: &[
            PREVIEW,
            ("command", Kind::Required, "The command, for /bin/sh -c"),
            ("timeout", Kind::Number(3_600), "Seconds after which it is stopped. Default: 120"),
            ("volume", Kind::Optional, "A volume to mount, as NAME:PATH; this is the flag -v"),
        ],
        effect: Effect::Destroys,
        reading: Log,
        task: |given| {
            let command = given
                .command("run --no-tty", &["volume"], Some("/bin/sh".to_owned()))
                .into_iter()
                .chain(["-c".to_owned(), given.text("command")]);
            Task::InPreview(command.collect(), Duration::from_secs(given.0["timeout"].as_u64().unwrap_or(120)))
        },
    },
    Tool {
        name: "set_variable",
        about: "Set a config variable of a preview, and restart it.",
        parameters: &[
            PREVIEW,
            ("name", Kind::Required, "The variable's name"),
            ("value", Kind::Optional, "Its value. Default: empty"),
        ],
        effect: Effect::ChangesPreview,
        reading: Log,
        task: |given| {
            let pair = format!("{}={}", given.text("name"), given.text("value"));
            Task::InPreview(given.command("env set", &[], Some(pair)), DEPLOY_TIMEOUT)
        },
    },
    Tool {
        name: "end_preview",
        about: "Delete a preview with its data.",
        parameters: &[PARENT, ("preview", Kind::Required, "Its branch or its app name")],
        effect: Effect::Destroys,
        reading: Listing,
        task: |given| Task::Change(given.command("previews end --yes", &[], given.get("preview"))),
    },
    Tool {
        name: "rollback",
        about: "Deploy an earlier release of an app or a preview. For an app, it needs the role app-deploy.",
        parameters: &[
            ("app", Kind::Required, "An app or a preview"),
            ("release", Kind::Optional, "A release from history, such as v3. Default: the previous one"),
        ],
        effect: Effect::Destroys,
        reading: Log,
        task: |given| Task::Change(given.command("rollback", &[], given.get("release"))),
    },
];

impl Kind {
    fn schema(self) -> Value {
        match self {
            Kind::Optional | Kind::Required => json!({ "type": "string" }),
            Kind::Number(max) => json!({ "type": "integer", "minimum": 1, "maximum": max }),
            Kind::Switch => json!({ "type": "boolean" }),
        }
    }

    /// The rule that a value breaks.
    fn broken_rule(self, value: &Value) -> Option<String> {
        let text = value.as_str().filter(|text| !text.contains('\0'));
        match self {
            Kind::Required => text.is_none_or(str::is_empty).then(|| "is required, as a string".to_owned()),
            _ if value.is_null() => None,
            Kind::Optional => text.is_none().then(|| "must be a string".to_owned()),
            Kind::Number(max) => value
                .as_u64()
                .is_none_or(|number| !(1..=max).contains(&number))
                .then(|| format!("must be an integer from 1 to {max}")),
            Kind::Switch => (!value.is_boolean()).then(|| "must be true or false".to_owned()),
        }
    }
}

impl Tool {
    /// Its entry in `tools/list`.
    pub(super) fn description(&self) -> Value {
        let property = |(name, kind, about): &Parameter| {
            let mut schema = kind.schema();
            schema["description"] = json!(about);
            ((*name).to_owned(), schema)
        };
        let required = self.parameters.iter().filter(|(_, kind, _)| *kind == Kind::Required).map(|(name, ..)| name);
        json!({
            "name": self.name,
            "description": self.about,
            "inputSchema": {
                "type": "object",
                "properties": Map::from_iter(self.parameters.iter().map(property)),
                "required": Vec::from_iter(required),
                "additionalProperties": false,
            },
            "annotations": { "readOnlyHint": self.effect == Effect::Reads, "destructiveHint": self.effect == Effect::Destroys },
        })
    }

    /// The task for some arguments, or a sentence from which a model can correct them.
    pub(super) fn task(&self, arguments: &Value) -> Result<Task, String> {
        if !arguments.is_object() && !arguments.is_null() {
            return Err("the arguments must be an object".to_owned());
        }
        let names = Vec::from_iter(self.parameters.iter().map(|(name, ..)| *name));
        if let Some(name) =
            arguments.as_object().into_iter().flat_map(Map::keys).find(|name| !names.contains(&name.as_str()))
        {
            return Err(format!("{} has no argument {name:.100}; it has {names:?}", self.name));
        }
        let problem = |(name, kind, _): &Parameter| Some(format!("{name} {}", kind.broken_rule(&arguments[name])?));
        self.parameters.iter().find_map(problem).map_or_else(|| Ok((self.task)(&Arguments(arguments))), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static PROGRAM: crate::Program = crate::Program { commit: "", host: None };

    /// A value that looks like a flag stays a value, and the table names no command or flag that the parser lacks.
    #[test]
    fn every_tool_makes_commands_that_parse() {
        for tool in &TOOLS {
            let value = |(name, kind, _): &Parameter| match kind {
                _ if *name == "volume" => json!("files:/data"),
                _ if *name == "since" => json!("5m"),
                Kind::Optional | Kind::Required => json!("--help"),
                Kind::Number(max) => json!(max),
                Kind::Switch => json!(true),
            };
            let arguments = Map::from_iter(tool.parameters.iter().map(|one| (one.0.to_owned(), value(one))));
            let commands = match tool.task(&arguments.into()).unwrap() {
                Task::Read(commands) => commands,
                Task::Change(command) | Task::InPreview(command, _) => vec![command],
                _ => continue,
            };
            for command in commands {
                let parsed =
                    crate::command(&PROGRAM).try_get_matches_from([&["slipway".to_owned()], &command[..]].concat());
                assert!(parsed.is_ok(), "{command:?}: {parsed:?}");
            }
        }
    }

    #[test]
    fn wrong_argument_is_named() {
        let logs = TOOLS.iter().find(|tool| tool.name == "logs").unwrap();
        for (arguments, words) in [
            (json!({ "line": 5 }), "no argument line"),
            (json!({ "lines": "5" }), "lines must be an integer"),
            (json!({ "grep": "a\0" }), "grep must be a string"),
            (json!([]), "must be an object"),
        ] {
            assert!(logs.task(&arguments).unwrap_err().contains(words), "{arguments}");
        }
    }
}

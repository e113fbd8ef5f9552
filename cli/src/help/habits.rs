//! Translates the commands of Heroku, Dokku and Fly into ours where the meaning is the same, and otherwise names ours.

use types::AppName;
use types::datastore::Kind;

mod table;

/// The options of all commands that take a value.
const VALUE_OPTIONS: [&str; 4] = ["-a", "--app", "--cluster", "--config"];

/// The counterpart of a foreign command.
#[derive(Clone, Copy, Debug)]
enum Meaning {
    /// This command does the same.
    Run(&'static str, AppArgument),
    /// Ours differs, as this text explains.
    Advice(&'static str),
}

/// The form in which Dokku's leading `APP` argument can be told from a command's own arguments.
#[derive(Clone, Copy, Debug)]
enum AppArgument {
    /// The command has none.
    Never,
    /// It is the only argument.
    Alone,
    /// `NAME=VALUE` pairs follow.
    BeforePairs,
    /// Variable names follow, in capitals.
    BeforeCapitals,
    /// Domains follow.
    BeforeDotted,
}

/// The result of a translation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Translation {
    /// The same command in our words.
    Words(Vec<String>),
    /// Advice that names our command.
    Advice(String),
}

/// Split off the options that stand before the command.
pub(crate) fn leading_options(words: &[String]) -> (&[String], &[String]) {
    let mut at = 0;
    while let Some(option) = words.get(at).filter(|word| word.starts_with('-')) {
        at += if VALUE_OPTIONS.contains(&option.as_str()) { 2 } else { 1 };
    }
    words.split_at(at.min(words.len()))
}

/// Translate the arguments of a command line that does not parse as it is, or that [`is_misleading`]. `None` if it is no known habit.
#[must_use]
pub fn translate(words: &[String]) -> Option<Translation> {
    let (options, line) = leading_options(words);
    let (first, rest) = line.split_first().filter(|(first, _)| !first.contains('='))?;
    if first == "help" {
        return match translate(rest)? {
            Translation::Words(words) => Some(Translation::Words([options, &words, &["--help".to_owned()]].concat())),
            advice @ Translation::Advice(_) => Some(advice),
        };
    }
    let parts = Vec::from_iter(first.split(':').map(str::to_owned));
    let line = [&parts, rest].concat();
    let spellings =
        table::HABITS.iter().flat_map(|(spellings, meaning)| spellings.split(", ").map(move |one| (one, meaning)));
    let matches = spellings.filter_map(|(spelling, meaning)| {
        let length = spelling.split(' ').count();
        // In `config:frobnicate`, the second word is not an argument of `config`.
        let is_whole = length >= parts.len() || matches!(meaning, Meaning::Advice(_));
        (is_whole && line.iter().take(length).eq(spelling.split(' '))).then_some((length, meaning))
    });
    let (command, arguments) = match matches.max_by_key(|(length, _)| *length) {
        Some((_, Meaning::Advice(advice))) => return Some(Translation::Advice((*advice).to_owned())),
        Some((length, Meaning::Run(command, app))) => {
            let names_app = words.iter().any(|word| word == "-a" || word.starts_with("--app"));
            let app = if names_app { AppArgument::Never } else { *app };
            ((*command).to_owned(), with_app_option(line[length..].to_vec(), app))
        }
        None if parts.len() > 1 => (parts.join(" "), rest.to_vec()),
        None => return None,
    };
    Some(match convert_arguments(&command, arguments) {
        Ok(arguments) => {
            Translation::Words([options, &Vec::from_iter(command.split(' ').map(str::to_owned)), &arguments].concat())
        }
        Err(advice) => Translation::Advice(advice),
    })
}

/// Whether a line parses as a command of ours, although it can only be meant as Fly's: `scale` takes `TYPE=COUNT`.
#[must_use]
pub fn is_misleading(words: &[String]) -> bool {
    matches!(leading_options(words).1, [scale, verb, ..] if scale == "scale" && ["count", "show", "memory", "vm"].contains(&verb.as_str()))
}

/// Turn Dokku's leading app argument into `--app`.
fn with_app_option(mut arguments: Vec<String>, form: AppArgument) -> Vec<String> {
    let Some((first, rest)) = arguments.split_first() else { return arguments };
    let next = rest.first().map_or("", String::as_str);
    let fits = match form {
        AppArgument::Never => false,
        AppArgument::Alone => next.is_empty() || next.starts_with('-'),
        AppArgument::BeforePairs => next.contains('='),
        AppArgument::BeforeCapitals => next.starts_with(|c: char| c.is_ascii_uppercase()),
        AppArgument::BeforeDotted => next.contains('.'),
    };
    if fits && AppName::parse(first).is_ok() {
        arguments.insert(0, "--app".to_owned());
    }
    arguments
}

fn convert_arguments(command: &str, mut arguments: Vec<String>) -> Result<Vec<String>, String> {
    match command {
        "log" => return Ok(log_options(&arguments)),
        // Heroku passes these on to psql.
        "pg psql" if !arguments.iter().any(|word| word == "--") => {
            let is_query = |word: &String| ["-c", "--command"].contains(&word.as_str());
            if let Some(at) = arguments.iter().position(is_query).filter(|at| at + 1 < arguments.len()) {
                let query = Vec::from_iter(arguments.drain(at..at + 2));
                arguments.extend(["--".to_owned()].into_iter().chain(query));
            }
        }
        "resource add" | "resource remove" => {
            for word in arguments.iter_mut().filter(|word| !word.starts_with('-')) {
                let (service, plan) = word.split_once(':').unwrap_or((word, ""));
                let service = service.strip_prefix("heroku-").unwrap_or(service);
                let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.engine().addon_names.contains(&service)) else {
                    continue;
                };
                let kind = kind.as_str();
                if !plan.is_empty() {
                    return Err(format!(
                        "there is no plan {plan}: `slipway {command} {kind}` uses the default plan, and --plan names another"
                    ));
                }
                *word = kind.to_owned();
                break;
            }
        }
        // The argument is an app for Dokku, and a process type for Heroku.
        "restart" if arguments.first().is_some_and(|word| !word.starts_with('-')) => {
            return Err(
                "`slipway restart --app APP` restarts an app, and `slipway kill JOB` replaces one job".to_owned()
            );
        }
        // Dokku names the app first.
        "rename" if arguments.iter().take_while(|word| !word.starts_with('-')).count() == 2 => {
            arguments.insert(0, "--app".to_owned())
        }
        _ => {}
    }
    Ok(arguments)
}

fn log_options(arguments: &[String]) -> Vec<String> {
    let convert = |(at, word): (usize, &String)| {
        let has_value = arguments.get(at + 1).is_some_and(|next| !next.starts_with('-'));
        let (name, value) = word.split_at(word.find('=').unwrap_or(word.len()));
        let name = match name {
            // With a value, -t is our own --type.
            "-t" if !has_value => "--follow",
            "--tail" => "--follow",
            "--no-tail" => return None,
            "--num" => "--lines",
            "-p" | "--ps" | "--process-type" => "--type",
            other => other,
        };
        Some(format!("{name}{value}"))
    };
    arguments.iter().enumerate().filter_map(convert).collect()
}

/// Advice for a foreign option that has no exact counterpart.
pub(crate) fn option_advice(option: &str) -> Option<&'static str> {
    Some(match option {
        "--confirm" | "--force" => "--yes skips the confirmation",
        "--dyno" | "--instance" | "--machine" => "`slipway log --type web` selects a process type, and --job one job",
        "--remote" => "--app selects the app, and --cluster the cluster",
        "--region" | "--org" | "--team" => {
            "--cluster selects the cluster; `slipway process set --tag` selects hosts by their tags"
        }
        "--no-restart" | "--stage" => {
            "every change is deployed; to deploy once, set several variables in one `slipway env set`"
        }
        "--shell" => "`slipway env` prints NAME=VALUE lines, and --json a JSON object",
        "--image" => "`slipway deploy IMAGE` deploys an image",
        _ => return None,
    })
}

/// Every command of ours that the table runs or names, for tests.
pub fn targets() -> impl Iterator<Item = &'static str> {
    table::HABITS.iter().flat_map(|(_, meaning)| match meaning {
        Meaning::Run(command, _) => vec![*command],
        Meaning::Advice(text) => {
            text.split('`').skip(1).step_by(2).filter_map(|quoted| quoted.strip_prefix("slipway ")).collect()
        }
    })
}

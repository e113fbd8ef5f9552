//! Parses a command line, with foreign spellings, and explains a usage error.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{ArgMatches, Command};
use types::{ApiError, Fault};

use crate::help::habits::{self, Translation};
use crate::help::{docs, groups};
use crate::support::failure::invalid;
use crate::support::nearest::nearest;

/// Words that people try as commands, with the command that they mean. The nearest spelling would be another one.
const MEANINGS: [(&[&str], &str); 6] = [
    (&["ls", "list"], "apps"),
    (&["rm", "del", "remove"], "delete"),
    (&["new", "add"], "create"),
    (&["push", "up"], "deploy ."),
    (&["stats"], "metrics"),
    (&["vars", "variables"], "env"),
];

/// A command line that needs no error message.
#[derive(Debug)]
pub enum Parsed {
    /// A command to run.
    Command(ArgMatches),
    /// Help or the version, to print.
    Text(clap::Error),
}

/// Parse `args`, which begin with the program's name. A foreign spelling is replaced by ours in `args`.
pub fn parse(root: &Command, args: &mut Vec<OsString>) -> Result<Parsed, ApiError> {
    let mut parsed = root.clone().try_get_matches_from(&*args);
    let typed = words(args);
    let is_wrong = parsed.as_ref().is_err_and(clap::Error::use_stderr);
    // A line that is not Unicode would change on its way through the translation.
    if (is_wrong || habits::is_misleading(&typed)) && args.iter().skip(1).all(|word| word.to_str().is_some()) {
        match habits::translate(&typed) {
            Some(Translation::Words(ours)) => {
                let ours = Vec::from_iter(args.iter().take(1).cloned().chain(ours.into_iter().map(OsString::from)));
                let again = root.clone().try_get_matches_from(&ours);
                // A line with a wrong value is already in our spelling.
                if again.is_ok() || !parsed.as_ref().is_err_and(|error| error.kind() == ErrorKind::ValueValidation) {
                    (*args, parsed) = (ours, again);
                }
            }
            Some(Translation::Advice(advice)) => {
                let command = habits::leading_options(&typed).1.first().map_or("", String::as_str);
                return Err(invalid(format!("Slipway does `{command}` differently")).hint(advice));
            }
            None => {}
        }
    }
    match parsed {
        Ok(matches) => Ok(Parsed::Command(matches)),
        Err(error) if error.to_string().starts_with("error: ") => Err(explain(root, &words(args), &error)),
        Err(text) => Ok(Parsed::Text(text)),
    }
}

fn words(args: &[OsString]) -> Vec<String> {
    args.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect()
}

fn explain(root: &Command, words: &[String], error: &clap::Error) -> ApiError {
    let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    if error.kind() == ErrorKind::InvalidSubcommand {
        return unknown_command(root, words, &context(ContextKind::InvalidSubcommand));
    }
    let text = error.to_string();
    let text = text.trim_start_matches("error: ");
    let (problem, usage) = text.split_once("\n\n").unwrap_or((text, ""));
    let join = |part: &str, gap| Vec::from_iter(part.lines().map(str::trim).filter(|line| !line.is_empty())).join(gap);
    let advice =
        habits::option_advice(&context(ContextKind::InvalidArg)).filter(|_| error.kind() == ErrorKind::UnknownArgument);
    let advice = advice.or_else(|| {
        let is_bare_deploy =
            error.kind() == ErrorKind::MissingRequiredArgument && words.iter().any(|word| word == "deploy");
        is_bare_deploy.then_some("`slipway deploy .` deploys this directory")
    });
    let usage = without_defaults(root, usage);
    invalid(join(problem, " ")).hint(join(&format!("{}\n{usage}", advice.unwrap_or_default()), "\n"))
}

/// clap writes an option that a variable has set into the usage line, as if the command required it.
fn without_defaults(root: &Command, usage: &str) -> String {
    let mut usage = usage.to_owned();
    for option in root.get_arguments().filter(|option| option.get_env().is_some()) {
        if let (Some(long), Some([value])) = (option.get_long(), option.get_value_names()) {
            usage = usage.replace(&format!(" --{long} <{value}>"), "");
        }
    }
    usage
}

/// Suggest a command that help lists. clap's own suggestions include hidden ones.
fn unknown_command(root: &Command, words: &[String], typed: &str) -> ApiError {
    let mut parent = root;
    let mut path = String::from("slipway");
    for word in habits::leading_options(words).1.iter().take_while(|word| *word != typed) {
        if let Some(child) = parent.find_subcommand(word) {
            parent = child;
            path = format!("{path} {}", child.get_name());
        }
    }
    let is_top = path == "slipway";
    if is_top && groups::position(typed).is_some() {
        let error =
            Fault::HostsOnly.error(format!("`slipway {typed}` runs on a host, and this is the client-only binary"));
        return error.hint("log in to the server, and run it there");
    }
    let names = Vec::from_iter(docs::visible(parent).map(Command::get_name));
    let starts_alike = names.iter().copied().find(|name| typed.len() >= 3 && name.starts_with(typed));
    // The value may be a secret, so it is not repeated.
    if let Some((name, _)) = typed.split_once('=') {
        let error = invalid(format!("`{path}` needs a command before {name}=..."));
        return match (is_top, names.contains(&"set")) {
            (true, _) => error.hint(format!("did you mean `slipway env set {name}=...`?")),
            (false, true) => error.hint(format!("did you mean `{path} set {name}=...`?")),
            (false, false) => error.hint(format!("`{path}` has the commands {}", names.join(", "))),
        };
    }
    let meant = MEANINGS.iter().find(|(words, _)| is_top && words.contains(&typed)).map(|(_, meant)| *meant);
    let hint = match meant.or_else(|| nearest(typed, names.iter().copied())).or(starts_alike) {
        Some(name) => format!("did you mean `{path} {name}`?"),
        None if is_top => "`slipway commands` lists all commands".to_owned(),
        None => format!("`{path}` has the commands {}", names.join(", ")),
    };
    invalid(format!("unrecognized subcommand '{typed}'")).hint(hint)
}

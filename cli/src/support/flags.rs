//! Makes a refusal name the flag that was typed, instead of the API's field.

use clap::{Arg, ArgMatches, Command};
use types::ApiError;

use crate::support::failure::refusal;

/// The fields whose flags have another name than the field without its unit.
const IRREGULAR: [(&str, &str); 12] = [
    ("app_bytes", "size"),
    ("apps", "for"),
    ("bearer_token", "bearer"),
    ("cpu_percent", "cpu"),
    ("expires_in_s", "days"),
    ("expires_in_s", "minutes"),
    ("git_url", "url"),
    ("interval_s", "every"),
    ("keep_days", "days"),
    ("process_type", "type"),
    ("restore", "at"),
    ("schedule", "at"),
];

/// The fields of a process type that are set as `NAME=VALUE`, with their names.
const PAIRS: [(&str, &str); 7] = [
    (".resources.memory_bytes", "memory"),
    (".resources.cpu_milli", "cpu"),
    (".resources.pids", "processes"),
    (".resources.open_files", "files"),
    (".resources.scratch_bytes", "disk"),
    (".stopping.drain_ms", "drain"),
    (".stopping.grace_ms", "grace"),
];

/// The argument of a command that sets a field, as help shows it.
fn argument(command: &Command, field: &str) -> Option<String> {
    let pair = || PAIRS.iter().find(|(end, _)| field.ends_with(end)).map(|(_, name)| (*name).to_owned());
    // An item of a list comes from a flag that is repeated.
    let list = || {
        let list = field.split_once('[')?.0.rsplit('.').next()?;
        let is_meant = |long: &&str| *long == list || Some(*long) == list.strip_suffix('s');
        command.get_arguments().filter_map(Arg::get_long).find(is_meant).map(|long| format!("--{long}"))
    };
    own_argument(command, field).or_else(pair).or_else(list)
}

/// The argument that is named like the last part of a field.
fn own_argument(command: &Command, field: &str) -> Option<String> {
    let last = field.rsplit('.').next()?;
    let bare = ["_s", "_ms", "_bytes"].iter().find_map(|unit| last.strip_suffix(unit)).unwrap_or(last);
    let others = IRREGULAR.iter().filter(|(known, _)| *known == last).map(|(_, flag)| *flag);
    let shown = |arg: &Arg| match arg.get_long() {
        Some(long) => format!("--{long}"),
        None => arg
            .get_value_names()
            .and_then(<[_]>::first)
            .map_or_else(|| arg.get_id().as_str().to_uppercase(), ToString::to_string),
    };
    // A nested field may have a user's own name, such as that of a variable.
    let names =
        [last, bare].into_iter().chain(others).filter(|_| !field.starts_with("env.") && !field.starts_with("meta."));
    let mut names = names.map(|name| name.replace('_', "-"));
    names.find_map(|name| {
        // A plain word reads well for a positional argument.
        let is_meant = |arg: &&Arg| {
            arg.get_long() == Some(&name) || (arg.is_positional() && name != last && arg.get_id() == &name)
        };
        command.get_arguments().find(is_meant).map(shown)
    })
}

/// The same error, with the flag in place of the field that the cluster has refused.
pub(crate) fn name_in(error: anyhow::Error, root: impl FnOnce() -> Command, matches: &ArgMatches) -> anyhow::Error {
    let Some((refused, field)) = refusal(&error).and_then(|refused| Some((refused, &refused.detail.as_ref()?.field)))
    else {
        return error;
    };
    let root = root();
    let (mut command, mut matches) = (&root, matches);
    while let Some((below, own)) =
        matches.subcommand().and_then(|(name, own)| Some((command.find_subcommand(name)?, own)))
    {
        (command, matches) = (below, own);
    }
    let Some((flag, rest)) = argument(command, field).zip(refused.message.strip_prefix(field.as_str())) else {
        return error;
    };
    // The flag takes any unit, and the field's name said which one the number has.
    let unit = [("_ms", " ms"), ("_bytes", " bytes"), ("_milli", " thousandths")]
        .into_iter()
        .find(|(end, _)| field.ends_with(end) && rest.ends_with(|last: char| last.is_ascii_digit()));
    let named = format!("{flag}{rest}{}", unit.map_or("", |(_, unit)| unit));
    let message = format!("{error:#}").replacen(&refused.message, &named, 1);
    ApiError { message, ..refused.clone() }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_becomes_the_flag_of_the_command_that_was_run() {
        let flags = ["every", "keep-days", "bearer", "volume", "host-port"].map(|name| Arg::new(name).long(name));
        let root =
            || Command::new("slipway").subcommand(Command::new("setup").args(flags.clone()).arg(Arg::new("url")));
        let matches = root().get_matches_from(["slipway", "setup"]);
        let fields = [
            "every_s",
            "schedule.keep_days",
            "bearer_token",
            "git_url",
            "url",
            "env.every",
            "volumes[0].url",
            "other_s",
            "volumes[0].host_port",
            "processes.web.resources.pids",
        ];
        let named =
            fields.map(|field| name_in(ApiError::invalid(field, "is wrong").into(), root, &matches).to_string());
        let expected = [
            "--every",
            "--keep-days",
            "--bearer",
            "URL",
            "url",
            "env.every",
            "--volume",
            "other_s",
            "--host-port",
            "processes",
        ];
        assert_eq!(named, expected.map(|name| format!("{name} is wrong")));
        let error = name_in(ApiError::invalid("every_ms", "must be at most 5").into(), root, &matches);
        assert_eq!(error.to_string(), "--every must be at most 5 ms");
    }
}

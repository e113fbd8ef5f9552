//! Commands as users of Heroku, Dokku and Fly type them.

use std::ffi::OsString;

use cli::help::habits;
use cli::help::usage::{self, Parsed};
use types::{ApiError, Fault};

use super::{command, words};

/// Each line with the command that it runs, or after `?` a part of the advice that it gets.
const TYPED: &str = include_str!("habits.txt");

fn parse(root: &clap::Command, line: &str) -> Result<Vec<String>, ApiError> {
    let mut args = Vec::from_iter(words(&format!("slipway {line}")).into_iter().map(OsString::from));
    let parsed = usage::parse(root, &mut args)?;
    assert_eq!(matches!(parsed, Parsed::Text(_)), line.contains("help"), "{line}");
    Ok(args.into_iter().skip(1).map(|word| word.into_string().unwrap()).collect())
}

#[test]
fn each_habit_works_or_names_our_command() {
    let root = command();
    let lines = Vec::from_iter(TYPED.lines().filter_map(|line| line.split_once(" => ")));
    assert!(lines.len() >= 60);
    for (typed, expected) in lines {
        match (parse(&root, typed), expected.strip_prefix("? ")) {
            (Ok(ours), None) => assert_eq!(ours, words(expected), "{typed}"),
            (Err(error), Some(advice)) => assert!(error.advice().contains(advice), "{typed}: {}", error.advice()),
            (other, _) => panic!("{typed}: {other:?}"),
        }
    }
}

#[test]
fn translations_and_advice_name_commands_that_exist() {
    let root = command();
    for target in habits::targets() {
        let mut at = &root;
        for word in target.split(' ').take_while(|word| word.starts_with(|c: char| c.is_ascii_lowercase())) {
            if at.has_subcommands() {
                at = at.find_subcommand(word).unwrap_or_else(|| panic!("`{target}` has no command {word}"));
            }
        }
    }
}

#[test]
fn wrong_value_is_not_taken_for_a_habit() {
    let error = parse(&command(), "log keep --age 30").unwrap_err();
    assert!(error.message.contains("the age needs a unit"), "{error}");
}

#[test]
fn hidden_commands_are_never_suggested() {
    let root = command();
    for hidden in root.get_subcommands().filter(|command| command.is_hide_set()) {
        let name = hidden.get_name();
        let error = parse(&root, &format!("{name}x")).unwrap_err();
        assert!(!error.advice().contains(&format!("`slipway {name}`")), "{}", error.advice());
    }
    for (typed, meant) in [("scal", "scale"), ("rollbak", "rollback"), ("dotcor", "doctor"), ("env st", "env set")] {
        assert_eq!(parse(&root, typed).unwrap_err().advice(), format!("did you mean `slipway {meant}`?"));
    }
}

#[test]
fn guess_follows_the_meaning_and_repeats_no_value() {
    let root = command();
    for (typed, meant) in [
        ("ls", "apps"),
        ("rm blog", "delete"),
        ("env FOO=swordfish", "env set FOO=..."),
        ("FOO=swordfish", "env set FOO=..."),
        ("--app blog meta team=swordfish", "meta set team=..."),
    ] {
        let error = parse(&root, typed).unwrap_err();
        assert_eq!(error.advice(), format!("did you mean `slipway {meant}`?"));
        assert!(!error.message.contains("swordfish"), "{error}");
    }
}

#[test]
fn help_is_short_and_has_every_command_in_a_group() {
    let help = command().render_help().to_string();
    assert!(help.lines().count() <= 40, "{help}");
    let listing = cli::help::groups::listing(&command());
    for shown in command().get_subcommands().filter(|command| !command.is_hide_set()) {
        let name = shown.get_name();
        assert!(listing.contains(&format!("\n  {name} ")), "add {name} to a group in cli/src/help/groups.rs");
    }
    assert!(help.contains(" top metrics"), "{help}");
    let daily = help.split_once("Commands:").unwrap().1.split_once("Options:").unwrap().0.split_whitespace();
    assert!((20..=32).contains(&daily.filter(|word| word.starts_with(char::is_lowercase)).count()), "{help}");
}

#[test]
fn client_says_where_a_host_command_runs() {
    let client = cli::command(&cli::Program { commit: "test", host: None });
    for line in ["init --start", "host status", "build --local"] {
        assert_eq!(parse(&client, line).unwrap_err().fault(), Fault::HostsOnly, "{line}");
    }
}

#[test]
fn any_words_are_translated_or_refused_without_a_panic() {
    let pool = Vec::from_iter(TYPED.split_whitespace().chain(["", ":", "--", "é=", "-a"]));
    let mut rng = stdx::Rng::new(7);
    for _ in 0..20_000 {
        let count = rng.below(6);
        let line = Vec::from_iter((0..count).map(|_| pool[rng.index(pool.len())].to_owned()));
        if let Some(habits::Translation::Words(ours)) = habits::translate(&line) {
            // No value that was typed is lost.
            assert!(line.iter().filter(|word| word.starts_with("A=")).all(|word| ours.contains(word)), "{line:?}");
        }
    }
}

//! Adds examples, aliases, completions and the grouped help to the declared commands.

use clap::Command;

use crate::help::{complete, examples, groups};
use crate::support::program::Program;

/// Examples come before the rest: most people read no further.
const TEMPLATE: &str = "{about-with-newline}\n{before-help}{usage-heading} {usage}\n\n{all-args}{after-help}";

/// The end of the top-level help.
const MORE_HELP: &str = "`slipway commands` describes these and all others, and `slipway help COMMAND` one of them.
Common Heroku, Dokku and Fly spellings work too, such as config:set, ps:scale and logs --tail.
";

/// Examples that are shown of one command.
const EXAMPLES_MAX: usize = 12;

/// Nouns that people write in both numbers.
const NOUNS: [(&str, &str); 17] = [
    ("app", "apps"),
    ("cluster", "clusters"),
    ("deployment", "deployments"),
    ("image", "images"),
    ("key", "keys"),
    ("limit", "limits"),
    ("link", "links"),
    ("log", "logs"),
    ("port", "ports"),
    ("provider", "providers"),
    ("release", "releases"),
    ("resource", "resources"),
    ("route", "routes"),
    ("secret", "secrets"),
    ("task", "tasks"),
    ("token", "tokens"),
    ("volume", "volumes"),
];

/// Verbs that mean the same: whichever a noun has, the others work, too.
const VERBS: [&[&str]; 3] = [&["list", "ls"], &["remove", "delete", "rm"], &["create", "add", "new"]];

/// Add examples, aliases and completions to the declared commands.
pub(crate) fn dress(root: Command, program: &'static Program) -> Command {
    let root = root.mut_subcommands(|command| {
        let position = groups::position(command.get_name()).unwrap_or(usize::MAX);
        command.display_order(position)
    });
    let template = format!(
        "{{about-with-newline}}\n{{before-help}}{{usage-heading}} {{usage}}\n\n{}\n\nOptions:\n{{options}}\n\n{MORE_HELP}",
        groups::overview(&root)
    );
    dress_at(root, "slipway", program).help_template(template)
}

fn dress_at(command: Command, path: &str, program: &'static Program) -> Command {
    let names: Vec<String> = command.get_subcommands().map(|child| child.get_name().to_owned()).collect();
    let mut command = names.iter().fold(command, |command, name| {
        let other = spellings(name, &names, path);
        command.mut_subcommand(name, |child| dress_at(child.aliases(other), &format!("{path} {name}"), program))
    });
    command = command.mut_args(|argument| match complete::values(program, path, argument.get_id().as_str()) {
        Some(values) => argument.add(values),
        None => argument,
    });
    // A script may add --yes to a printed command that has it.
    command =
        command.mut_args(|argument| if argument.get_id() == "yes" { argument.overrides_with("yes") } else { argument });
    let examples = examples::of(path, EXAMPLES_MAX);
    if examples.is_empty() { command } else { command.help_template(TEMPLATE).before_help(examples) }
}

/// How else a command may be called, as far as no other one is called that.
fn spellings(name: &str, siblings: &[String], path: &str) -> Vec<&'static str> {
    let is_top = path == "slipway";
    let nouns = NOUNS.iter().filter(|_| is_top).flat_map(|(one, many)| match name {
        _ if name == *one => Some(*many),
        _ if name == *many => Some(*one),
        _ => None,
    });
    let verbs = VERBS.iter().filter(|verbs| !is_top && verbs.contains(&name)).flat_map(|verbs| verbs.iter().copied());
    nouns.chain(verbs).filter(|other| !siblings.iter().any(|sibling| sibling == other)).collect()
}

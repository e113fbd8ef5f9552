//! The groups of commands, for the top-level help and for the order of the reference.

use std::fmt::Write as _;

use clap::Command;

/// The columns that help fills.
const WIDTH: usize = 100;

/// Each group with its commands, the most used first.
const GROUPS: [(&str, &str); 9] = [
    ("Apps", "create apps info open env secrets rename delete undelete trash remote meta export import"),
    (
        "Releases",
        "deploy compose repo previews promote rebuild releases rollback restart deployments builds plan image registry stack build",
    ),
    ("Jobs", "ps log scale run exec top metrics task why autoscale process limit port place kill cp"),
    ("Routes", "route acme domain maintenance link network"),
    ("Data", "resource pg redis mysql volume provider"),
    ("Access", "dashboard login logout whoami key token audit"),
    ("Cluster", "status doctor alert backups backup restore sink log-retention host-timeout cluster"),
    ("Hosts", "init join invite host upgrade store discover router oci"),
    ("Help", "help commands explain completions man version"),
];

/// The position of a command in help and docs; `None` for one that is in no group.
#[must_use]
pub fn position(name: &str) -> Option<usize> {
    GROUPS.iter().flat_map(|(_, names)| names.split(' ')).position(|known| known == name)
}

/// The groups, each with those of its commands that this binary has.
fn present(root: &Command) -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    let has = |name: &&str| *name == "help" || root.find_subcommand(name).is_some();
    let groups = GROUPS.into_iter().map(move |(title, names)| (title, Vec::from_iter(names.split(' ').filter(has))));
    groups.filter(|(_, names)| !names.is_empty())
}

/// The names of the commands, by group.
pub(crate) fn overview(root: &Command) -> String {
    let mut text = String::from("Commands:");
    for (title, names) in present(root) {
        let mut line = format!("  {title:<9}");
        for name in names {
            if line.len() + name.len() >= WIDTH {
                let _ = write!(text, "\n{line}");
                line = " ".repeat(11);
            }
            let _ = write!(line, " {name}");
        }
        let _ = write!(text, "\n{line}");
    }
    text
}

/// Every command with its description, for `slipway commands`.
pub(crate) fn listing(root: &Command) -> String {
    let section = |(title, names): (&str, Vec<&str>)| {
        let about = |name: &str| Some(format!("\n  {name:<13}{}", root.find_subcommand(name)?.get_about()?));
        format!("{title}:{}", names.into_iter().filter_map(about).collect::<String>())
    };
    present(root).map(section).collect::<Vec<_>>().join("\n\n")
}

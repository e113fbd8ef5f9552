//! Checks that the model of the whole product runs every command that changes state, or has a reason not to.

use std::collections::BTreeSet;

const EXCUSED: &str = "testbed/src/model/excused.txt";

/// The files whose strings are the model's commands.
const SOURCES: [&str; 2] = ["testbed/src/model/step.rs", "testbed/src/model/setting.rs"];

/// The last words of the commands that only read.
const READS: &str = "list show info status get diff log logs ps top metrics why watch keys key config plan open apps whoami audit doctor \
                     deliveries sessions wait dump export commands explain completions version";

/// The commands that do something of their own although they have subcommands.
const BARE: [&str; 4] = ["import", "invite", "store", "dashboard"];

/// The commands that the model builds from parts.
const BUILT: [(&str, &str); 4] = [
    ("host drain", "\"drain\""),
    ("host undrain", "\"undrain\""),
    ("pg psql", "\"psql\""),
    ("mysql console", "\"console\""),
];

pub(super) fn check() -> Vec<String> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    faults(&read("docs/cli.md"), &SOURCES.map(read).concat(), &read(EXCUSED))
}

fn faults(reference: &str, model: &str, excuses: &str) -> Vec<String> {
    let all = Vec::from_iter(
        reference.lines().filter_map(|line| line.strip_prefix('#')?.split_once("# slipway ")).map(|(_, name)| name),
    );
    let is_leaf = |name: &str| BARE.contains(&name) || !all.iter().any(|other| other.starts_with(&format!("{name} ")));
    let only_reads = |name: &str| READS.split(' ').any(|verb| name.rsplit(' ').next() == Some(verb));
    let is_modelled = |name: &str| match BUILT.iter().find(|(built, _)| *built == name) {
        Some((_, part)) => model.contains(part),
        None => [' ', '"'].iter().any(|end| model.contains(&format!("\"{name}{end}"))),
    };
    let needed = BTreeSet::from_iter(
        all.iter().copied().filter(|name| is_leaf(name) && !only_reads(name) && !is_modelled(name)),
    );
    let lists = excuses.lines().filter(|line| !line.is_empty() && !line.starts_with('#') && !line.ends_with(':'));
    let excused = BTreeSet::from_iter(lists.flat_map(|line| line.split(", ")));
    let missing =
        needed.difference(&excused).map(|name| format!("`slipway {name}` is neither in the model nor in {EXCUSED}"));
    missing.chain(excused.difference(&needed).map(|name| format!("{EXCUSED}: `{name}` needs no excuse"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_command_needs_a_step_or_a_reason() {
        let reference =
            "## slipway env\n### slipway env list\n### slipway env set\n### slipway env unset\n## slipway kill\n";
        let found = faults(reference, r#"cli("env set A=1")"#, "Because:\nkill, env set\n");
        assert!(
            matches!(&found[..], [new, stale] if new.contains("env unset` is neither") && stale.contains("env set` needs no")),
            "{found:?}"
        );
    }
}

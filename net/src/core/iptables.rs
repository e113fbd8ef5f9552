//! Parser for the output of `iptables-save`.

use stdx::IntoTree as _;

use super::firewall::Path;
use super::foreign::{Action, Chain, Rule, Scope, Table};

/// Options with one value that do not narrow a rule.
const NEUTRAL: [&str; 5] = ["-m", "--reject-with", "--log-prefix", "--log-level", "--nflog-prefix"];

/// Options with one value that make a rule [`Scope::Broad`].
const BROAD: [&str; 4] = ["-p", "--limit", "--limit-burst", "--pkt-type"];

/// One table, as `iptables-save -t TABLE` prints it. A rule's handle is its number in its chain.
#[must_use]
pub fn parse(text: &str) -> Table {
    let mut table = Table::new();
    for line in text.lines() {
        let words = words(line);
        match words.as_slice() {
            ["-A", name, options @ ..] => {
                let rules = &mut table.entry((*name).to_owned()).or_default().rules;
                rules.push(rule(rules.len() as u64 + 1, options));
            }
            [name, policy, ..] if name.starts_with(':') => {
                let path = match *name {
                    ":INPUT" => Some(Path::Input),
                    ":FORWARD" => Some(Path::Forward),
                    ":OUTPUT" => Some(Path::Output),
                    _ => None,
                };
                table.insert(
                    name[1..].to_owned(),
                    Chain { path, drops_by_default: *policy == "DROP", rules: Vec::new() },
                );
            }
            _ => {}
        }
    }
    table
}

fn rule(handle: u64, options: &[&str]) -> Rule {
    let mut rule = Rule { handle, scope: Scope::All, action: Action::Continue, comment: String::new() };
    let mut options = options.iter().copied();
    while let Some(option) = options.next() {
        let mut value = || options.next().unwrap_or_default();
        match option {
            "--comment" => value().trim_matches('"').clone_into(&mut rule.comment),
            "-g" => rule.action = Action::Goto(value().to_owned()),
            "-j" => {
                rule.action = match value() {
                    "ACCEPT" => Action::Accept,
                    "DROP" | "REJECT" => Action::Drop,
                    "RETURN" => Action::Return,
                    "LOG" | "NFLOG" => Action::Continue,
                    chain => Action::Jump(chain.to_owned()),
                }
            }
            _ if NEUTRAL.contains(&option) => drop(options.next()),
            _ if BROAD.contains(&option) => {
                options.next();
                rule.scope = rule.scope.max(Scope::Broad);
            }
            _ => rule.scope = Scope::Specific,
        }
    }
    rule
}

/// Split at spaces outside double quotes.
fn words(line: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_gap = |c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        c == ' ' && !is_quoted
    };
    line.split(is_gap).filter(|word| !word.is_empty()).collect()
}

/// The drop and reject rules whose packet counters grew between two outputs of `iptables-save -c`, as table, chain and rule.
#[must_use]
pub fn dropping<'a>(before: &str, after: &'a str) -> Vec<(&'a str, &'a str, &'a str)> {
    let before: std::collections::BTreeSet<&str> = before.lines().into_set();
    let mut table = "";
    let mut found = Vec::new();
    for line in after.lines() {
        table = line.strip_prefix('*').unwrap_or(table);
        let Some((counters, text)) = line.split_once("] ").filter(|_| !before.contains(line)) else { continue };
        if let ["-A", chain, options @ ..] = words(text).as_slice()
            && counters != "[0:0"
            && rule(0, options).action == Action::Drop
        {
            found.push((table, *chain, text));
        }
    }
    found
}

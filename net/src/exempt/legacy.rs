//! Exemptions in iptables-legacy, which has no netlink interface and sends no notifications.

use crate::core::firewall::{MARK_MASK, Mark};
use crate::core::{foreign, iptables};
use crate::error::NetError;
use crate::tool;

pub(crate) const PROGRAM: &str = "iptables-legacy";
const SAVE: &str = "iptables-legacy-save";

/// The legacy tables in use in this namespace. Listing another one would create it.
fn tables() -> Vec<String> {
    // Without the program, the tables were loaded by the kernel or by a container.
    let names = loaded();
    if names.is_empty() || tool::find(SAVE).is_none() {
        return Vec::new();
    }
    names.lines().map(str::to_owned).collect()
}

fn loaded() -> String {
    std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default()
}

/// Whether any program has loaded legacy tables.
pub(crate) fn is_used() -> bool {
    !loaded().is_empty()
}

/// All rules with their counters; empty when legacy tables are not in use.
pub(crate) fn counters() -> String {
    if tables().is_empty() { String::new() } else { tool::run(SAVE, &["-c"]).unwrap_or_default() }
}

/// Rules are deleted by their text: numbers shift when another program edits the chain.
fn delete(table: &str, chain: &str, rule: &[impl AsRef<str>]) -> Result<(), NetError> {
    let args: Vec<&str> = ["-w", "-t", table, "-D", chain].into_iter().chain(rule.iter().map(AsRef::as_ref)).collect();
    tool::run(PROGRAM, &args).map(drop)
}

fn rule(owner: &str, mark: Mark) -> Vec<String> {
    let comment = foreign::comment(owner, mark);
    let text = format!("-m mark --mark {:#x}/{MARK_MASK:#x} -m comment --comment {comment} -j ACCEPT", mark.bits());
    text.split(' ').map(str::to_owned).collect()
}

pub(super) fn ensure(owner: &str) -> Result<(), NetError> {
    if !tables().iter().any(|table| table == "filter") {
        return Ok(());
    }
    let read = || tool::run(SAVE, &["-t", "filter"]).map(|text| iptables::parse(&text));
    let mut table = read()?;
    let mut removed = false;
    for (name, chain) in &table {
        let stale = foreign::plan(&table, chain, owner).remove;
        for found in chain.rules.iter().filter(|rule| stale.contains(&rule.handle)) {
            let mark = if found.comment == foreign::comment(owner, Mark::Local) { Mark::Local } else { Mark::Transit };
            delete("filter", name, &rule(owner, mark))?;
            removed = true;
        }
    }
    if removed {
        table = read()?;
    }
    for (name, chain) in &table {
        // From the last to the first, so that an insertion shifts no number that is still needed.
        for (mark, before) in foreign::plan(&table, chain, owner).add.into_iter().rev() {
            let number = before.unwrap_or(chain.rules.len() as u64 + 1).to_string();
            let command = vec!["-w".to_owned(), "-I".to_owned(), name.clone(), number];
            tool::run(PROGRAM, &[command, rule(owner, mark)].concat())?;
            log::info!(chain:% = format_args!("{PROGRAM} {name}"), added = 1; "updated firewall exemptions");
        }
    }
    Ok(())
}

pub(super) fn remove(owner: &str) -> Result<(), NetError> {
    for table in tables() {
        for line in tool::run(SAVE, &["-t", &table])?.lines() {
            let mut rules = iptables::parse(line).into_values().flat_map(|chain| chain.rules);
            // Our rules have no spaces within quotes.
            let words: Vec<&str> = line.split_whitespace().map(|word| word.trim_matches('"')).collect();
            if let ["-A", chain, rule @ ..] = words.as_slice()
                && rules.any(|rule| foreign::is_owned(&rule, owner))
            {
                delete(&table, chain, rule)?;
            }
        }
    }
    Ok(())
}

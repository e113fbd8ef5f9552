//! The differences between two releases, and those of them that a command has made.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::app::{ProcessSpec, Release};

use super::state::Member;

/// The prefix of the variables that hold secrets.
pub(super) const SECRET: &str = "COMPOSE_SECRET_";

/// The prefix of a difference in one variable.
pub(super) const VARIABLE: &str = "environment ";

/// The names of the parts that differ. Mounted files are left out, and so is the metadata.
pub(super) fn parts(old: &Release, new: &Release) -> Vec<String> {
    let names = old.env.keys().chain(new.env.keys()).into_set().into_iter();
    let (secrets, variables): (Vec<_>, Vec<_>) =
        names.filter(|name| old.env.get(*name) != new.env.get(*name)).partition(|name| name.starts_with(SECRET));
    let mut parts = Vec::from_iter((old.artifacts.first() != new.artifacts.first()).then(|| String::from("code")));
    parts.extend(variables.iter().map(|name| format!("{VARIABLE}{name}")));
    parts.extend((!secrets.is_empty() || old.files != new.files).then(|| "secrets".into()));
    for kind in old.processes.keys().chain(new.processes.keys()).into_set() {
        let Some((old, new)) = old.processes.get(kind).zip(new.processes.get(kind)) else {
            let word = if new.processes.contains_key(kind) { "new" } else { "no" };
            parts.push(format!("{word} process type {kind}"));
            continue;
        };
        let named = [
            ("command", old.overrides != new.overrides || old.args != new.args),
            ("limits", old.resources != new.resources),
            ("ports or health check", old.ports != new.ports || old.check != new.check),
            ("volumes", old.volumes != new.volumes),
        ];
        let ProcessSpec { overrides, args, resources, ports, check, volumes, .. } = old.clone();
        let rest =
            ("settings", *old != ProcessSpec { overrides, args, resources, ports, check, volumes, ..new.clone() });
        parts.extend(
            named
                .into_iter()
                .chain([rest])
                .filter(|(_, differs)| *differs)
                .map(|(part, _)| format!("{part} of {kind}")),
        );
    }
    parts
}

/// The parts in which the current release differs from `target` only because it was changed after the file was applied.
pub(super) fn of(member: &Member, target: &Release) -> Vec<String> {
    let Some((current, applied)) = member.release.as_ref().zip(member.applied.as_ref()) else { return Vec::new() };
    if member.rolled_back_to.is_some() {
        return Vec::new();
    }
    let of_file = parts(applied, target);
    let mut drift = parts(current, target);
    drift.retain(|part| !of_file.contains(part));
    drift
}

//! The goal of a deployment: its job counts, and the process types whose old and new jobs must not overlap.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use stdx::IntoTree as _;
use types::ProcessType;
use types::app::Release;

use super::Counts;
use super::roll::{count, zero};

/// Whether a release has code. One without it holds the settings of an app that was never deployed.
pub(super) fn can_run(release: &Release) -> bool {
    !release.artifacts.is_empty() && !release.processes.is_empty()
}

/// Returns the job counts of `release`, which follows `old` with its `counts`. Process types keep their counts, and new ones get
/// their initial count. An app's first deployment starts one `web` job, unless that type was removed.
#[must_use]
pub fn target_counts(old: Option<&Release>, counts: &Counts, release: &Release) -> Counts {
    let running = old.filter(|old| can_run(old));
    let is_first = running.is_none() && zero(counts);
    if is_first && release.artifacts.is_empty() {
        return Counts::new();
    }
    let has_web = |kind| old.is_none_or(|old| old.processes.is_empty() || old.processes.contains_key(kind));
    let of_types = release.processes.iter().filter_map(|(kind, spec)| {
        let is_known = running.is_some_and(|old| old.processes.contains_key(kind));
        let count = match is_known || count(counts, kind) > 0 {
            true => counts.get(kind).copied(),
            false => spec.initial_count.or((is_first && kind.as_str() == "web" && has_web(kind)).then_some(1)),
        };
        Some((kind.clone(), count?))
    });
    of_types.into_map()
}

/// Returns the process types that are the only job of a volume both before and after a deployment. A volume that several jobs
/// mount at other times is shared by choice.
#[must_use]
pub fn exclusive_types(old: (&Release, &Counts), new: (&Release, &Counts)) -> BTreeSet<ProcessType> {
    let after = sole_users(new.0, new.1);
    let both = sole_users(old.0, old.1).into_iter().filter_map(|(volume, kind)| Some([kind, *after.get(&volume)?]));
    both.flatten().cloned().into_set()
}

/// The volumes that exactly one job mounts, each with the job's process type.
fn sole_users<'a>(release: &'a Release, counts: &Counts) -> BTreeMap<String, &'a ProcessType> {
    let mut users: BTreeMap<String, Vec<&ProcessType>> = BTreeMap::new();
    for (kind, spec) in release.processes.iter().filter(|(kind, _)| count(counts, kind) > 0) {
        let unnamed = spec.volumes.iter().filter(|volume| volume.name.is_none()).count();
        let unnamed = (0..unnamed).map(|index| format!("{kind}-{index}").to_ascii_lowercase());
        let names = spec.volumes.iter().filter_map(|volume| volume.name.clone()).chain(unnamed).into_set();
        names.into_iter().for_each(|name| users.entry(name).or_default().push(kind));
    }
    // Stopping a type that runs on every host would stop it on all hosts at once.
    let is_single = |kind: &ProcessType| count(counts, kind) == 1 && !release.processes[kind].omni;
    let sole = users.into_iter().filter(|(_, kinds)| kinds.len() == 1 && is_single(kinds[0]));
    sole.map(|(volume, kinds)| (volume, kinds[0])).into_map()
}

//! Jobs that stand in for others: replacements of jobs on silent hosts, restarts after crashes, and routers of a new release.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use host_types::JobId;

use super::{Members, Target};
use crate::cell::{ClaimEntry, GroupKey, HostIx, Phase};
use crate::cleanup::end_lost;
use crate::draft::Draft;
use crate::limits::SUCCESSOR_WAIT;

/// Whether a job is up, as far as can be known: the last status of a silent host is old.
pub(super) fn serves(draft: &Draft<'_>, claim: &ClaimEntry) -> bool {
    claim.phase == Phase::Up && draft.cell.host(claim.host).is_present()
}

/// Whether a claim on a lost host stays until its replacement is up, so that the host keeps the job if it returns. A job with a
/// volume must not, because its replacement writes to another copy.
pub(super) fn may_return(draft: &Draft<'_>, claim: &ClaimEntry) -> bool {
    claim.phase == Phase::Up && claim.volumes().is_empty() && draft.cell.host(claim.host).record.is_some()
}

/// The jobs that replace others, by the job that each replaces.
fn replacements<'a>(active: &[&'a ClaimEntry]) -> BTreeMap<&'a JobId, &'a ClaimEntry> {
    active.iter().filter_map(|&claim| Some((claim.history().replaces.as_ref()?, claim))).collect()
}

/// Take the claims on silent hosts that have a replacement out of `members`, and end those whose replacement is up. Such a claim
/// can be among the active ones, if its host was back for a moment or this scheduler is new.
pub(super) fn settle<'a>(draft: &mut Draft<'_>, members: &mut Members<'a>) {
    let cell = draft.cell;
    let is_silent = |claim: &ClaimEntry| !cell.host(claim.host).is_present();
    if members.lost.is_empty() && !members.active.iter().any(|claim| is_silent(claim)) {
        return;
    }
    let replacements = replacements(&members.active);
    let mut replaced: Vec<(&'a ClaimEntry, &'a ClaimEntry)> = Vec::new();
    for list in [&mut members.active, &mut members.lost] {
        list.retain(|&claim| {
            let replacement = replacements.get(&claim.job).filter(|_| is_silent(claim));
            replaced.extend(replacement.map(|replacement| (claim, *replacement)));
            replacement.is_none()
        });
    }
    for (claim, replacement) in replaced {
        if (serves(draft, replacement) || !may_return(draft, claim))
            && let Some(steps) = end_lost(draft, claim)
        {
            draft.propose(steps);
        }
    }
}

/// The replacements whose predecessors are active again, with the hosts of those. One that already serves in place of a job that
/// does not is no such case.
pub(super) fn needless<'a>(draft: &Draft<'_>, active: &[&'a ClaimEntry]) -> BTreeMap<&'a JobId, HostIx> {
    let replacements = replacements(active);
    let needless = |claim: &&'a ClaimEntry| {
        let replacement = *replacements.get(&claim.job)?;
        (serves(draft, claim) || !serves(draft, replacement)).then_some((&replacement.job, claim.host))
    };
    active.iter().filter_map(needless).collect()
}

/// The crashed jobs that no job was started for yet, newest last, each with the restart count of its successor.
pub(super) fn restarts(draft: &Draft<'_>, key: &GroupKey, members: &Members<'_>) -> Vec<(JobId, u32)> {
    let cell = draft.cell;
    let mut crashed = cell.unanswered_crashes(key, draft.now);
    crashed.extend(members.crashed.iter().map(|claim| (claim.job.clone(), claim.history().restarts)));
    if crashed.is_empty() {
        return crashed;
    }
    for ix in cell.group_ix(key).into_iter().flat_map(|ix| &cell.group(ix).members) {
        if let Some(answered) = &cell.claim_at(*ix).history().restart_of {
            crashed.retain(|(job, _)| job != answered);
        }
    }
    crashed.into_iter().map(|(job, restarts)| (job, restarts.saturating_add(1))).collect()
}

/// Whether an outdated router must keep running, because its host is or was unable to start the current one. Clients still
/// connect to that host.
pub(super) fn awaits_successor(draft: &mut Draft<'_>, target: &Target<'_>, claim: &ClaimEntry) -> bool {
    let cell = draft.cell;
    let host = cell.host(claim.host);
    let until = host.recovered().map(|at| at.after(SUCCESSOR_WAIT)).filter(|until| draft.now < *until);
    if claim.phase != Phase::Up || !(host.is_unfit() || until.is_some()) {
        return false;
    }
    let key = &target.key;
    let is_awaited = draft.desired.formations(&key.app).any(|(release, formation)| {
        let want = formation.processes.get(&key.process_type).filter(|_| key.release.as_ref() != Some(release));
        let successors = cell.group_ix(&GroupKey { release: Some(release.clone()), ..key.clone() });
        let mut successors = successors.into_iter().flat_map(|ix| &cell.group(ix).members).map(|ix| cell.claim_at(*ix));
        want.is_some_and(|want| want.template.is_door && want.count > 0 && host.has_tags(&want.template.tags))
            && !successors.any(|successor| successor.host == claim.host && successor.phase == Phase::Up)
    });
    if let Some(until) = until.filter(|_| is_awaited) {
        draft.wake_at(until, &key.app);
    }
    is_awaited
}

//! Process types with a custom scheduler: the hosts that it chooses, the jobs that it moves, and the report when it is silent.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use host_types::job::{Lifecycle, VolumeMount};
use host_types::scheduling::{Assignment, BUILT_IN, Choice, SchedulerCondition};
use host_types::{AppId, AppName, Fault, JobId};

use super::{Gap, Target, succession};
use crate::cell::{ClaimEntry, GroupKey, HostIx};
use crate::cleanup::is_over;
use crate::custom;
use crate::desired::{Spread, Want};
use crate::draft::Draft;
use crate::limits::{CHOICE_WAIT, IN_PLACE_MAX};
use crate::placement::{self, Counts};

/// The host of a new job.
#[derive(Clone, Copy)]
pub(super) struct Destination<'a> {
    pub(super) host: HostIx,
    /// The custom scheduler's choice, with its revision.
    pub(super) choice: Option<&'a (u64, Choice)>,
}

impl From<HostIx> for Destination<'_> {
    fn from(host: HostIx) -> Self {
        Destination { host, choice: None }
    }
}

/// The custom scheduler of a group. There is nothing to choose for jobs that run on every host, or on the host of their volume.
pub(super) fn assignment<'a>(draft: &Draft<'a>, target: &Target<'_>) -> Option<&'a Assignment> {
    let (_, want) = target.want?;
    let assignment = draft.desired.schedulers.of(&target.key)?;
    let has_home = |mount: &VolumeMount| !mount.each_host && draft.cell.volume_home(&mount.volume).is_some();
    if want.spread == Spread::EachHost || want.template.spec.volumes.iter().any(has_home) {
        return None;
    }
    Some(assignment)
}

/// The present name of a scheduler's app.
pub(super) fn name(draft: &Draft<'_>, assignment: &Assignment) -> AppName {
    let formation = draft.desired.formations(&assignment.scheduler).map(|(_, formation)| formation);
    let newest = formation.max_by_key(|formation| formation.revision);
    newest.map_or(&assignment.scheduler_name, |formation| &formation.app_name).clone()
}

/// The host for a missing job, or `None` while its scheduler has chosen none. The restart of `crashed` needs no choice.
///
/// # Errors
/// The reason why no host can take the job now. Lesser jobs are preempted only on a host that the scheduler has chosen.
pub(super) fn find<'a>(
    draft: &mut Draft<'a>,
    key: &GroupKey,
    want: &Want,
    crashed: Option<&JobId>,
    gap: &Gap,
) -> Result<Option<Destination<'a>>, String> {
    if let Some(host) = crashed.and_then(|job| former_host(draft, &key.app, job))
        && placement::accepts(draft, &want.template, host).is_ok()
    {
        return Ok(Some(host.into()));
    }
    if gap.unchosen > 0 {
        return Ok(None);
    }
    if let Some(stored @ (_, choice)) = draft.desired.schedulers.choice(key)
        && choice.replaces.is_none()
        && !draft.answered.contains(&choice.job)
        && let Ok(host) = custom::check_host(draft, key, want, choice)
    {
        if placement::preempt(draft, &want.template, Some(host)) {
            // The choice stays open until the room is free. A lesser job would take that room before a new choice came.
            draft.answered.insert(choice.job.clone());
            let host = &draft.cell.host(host).id;
            return Err(Fault::NoCapacity.stamp(&format!("other jobs are stopping on {host} to make room")));
        }
        return Ok(Some(Destination { host, choice: Some(stored) }));
    }
    if placement::eligible(draft, &want.template, true).is_empty() {
        // No host has room and none can get it, so this only finds the reason.
        placement::choose(draft, &want.template, &Counts::default())?;
    }
    Ok(None)
}

/// The host of the job that a deployment has stopped first, if the process type has none left and its scheduler stays silent.
pub(super) fn last_resort(draft: &Draft<'_>, key: &GroupKey, want: &Want) -> Option<HostIx> {
    let cell = draft.cell;
    let condition = cell.trouble(&key.app, key.release.as_ref()?)?.processes.get(&key.process_type)?;
    let since_ms = condition.scheduler.as_ref().filter(|scheduler| scheduler.waiting > 0)?.since_ms;
    let waited = Duration::from_millis(draft.desired.wall_ms(draft.now).saturating_sub(since_ms));
    let mut groups = cell.groups_of(&key.app).iter().map(|ix| cell.group(*ix));
    let has_job = groups.any(|group| group.key.process_type == key.process_type && !group.members.is_empty());
    if waited < CHOICE_WAIT || has_job {
        return None;
    }
    let host = former_host(draft, &key.app, cell.last_of_other_release(key)?)?;
    placement::accepts(draft, &want.template, host).is_ok().then_some(host)
}

/// The host of a job that has just ended.
fn former_host(draft: &Draft<'_>, app: &AppId, job: &JobId) -> Option<HostIx> {
    // Without a record, this plan is the one that ends it.
    let age_ms = draft.cell.ended_ms(app, job).map_or(0, |at| draft.desired.wall_ms(draft.now).saturating_sub(at));
    if Duration::from_millis(age_ms) > IN_PLACE_MAX {
        return None;
    }
    draft.cell.host_ix(&job.host()?)
}

/// The host and the job of a move that the scheduler has asked for, if it is possible now.
pub(super) fn next_move<'a>(
    draft: &Draft<'a>,
    key: &GroupKey,
    want: &Want,
    active: &[&ClaimEntry],
) -> Option<(Destination<'a>, JobId)> {
    let stored @ (_, choice) = draft.desired.schedulers.choice(key)?;
    let job = choice.replaces.clone()?;
    custom::check_move(draft, choice, want, active).ok()?;
    let host = custom::check_host(draft, key, want, choice).ok()?;
    Some((Destination { host, choice: Some(stored) }, job))
}

/// The jobs of a group that are moving: their successors on other hosts are starting or up.
pub(super) fn moving<'a>(draft: &Draft<'a>, target: &Target<'_>) -> BTreeSet<&'a JobId> {
    if assignment(draft, target).is_none() {
        return BTreeSet::new();
    }
    let cell = draft.cell;
    let is_successor = |claim: &&ClaimEntry| {
        claim.history().is_move && claim.stop.is_none() && !is_over(claim) && cell.host(claim.host).is_present()
    };
    cell.members(&target.key).filter(is_successor).filter_map(|claim| claim.history().replaces.as_ref()).collect()
}

fn is_down(draft: &Draft<'_>, scheduler: &AppId) -> bool {
    let cell = draft.cell;
    let groups = Vec::from_iter(cell.groups_of(scheduler).iter().map(|ix| cell.group(*ix)));
    let mut claims = groups.iter().flat_map(|group| &group.members).map(|ix| cell.claim_at(*ix));
    !claims.any(|claim| claim.lifecycle == Lifecycle::Service && succession::serves(draft, claim))
}

/// The state of a group's scheduler, if jobs wait for it or it is down. Jobs that have waited too long are added to the blocked ones.
pub(super) fn condition(
    draft: &mut Draft<'_>,
    target: &Target<'_>,
    want: &Want,
    gap: &mut Gap,
) -> Option<SchedulerCondition> {
    let assignment = assignment(draft, target)?;
    let (name, is_down) = (name(draft, assignment), is_down(draft, &assignment.scheduler));
    if gap.unchosen == 0 {
        let is_needed = is_down && want.count > 0;
        return is_needed.then_some(SchedulerCondition { name, is_down, waiting: 0, since_ms: 0 });
    }
    let GroupKey { app, release, process_type } = &target.key;
    let now_ms = draft.desired.wall_ms(draft.now);
    let before = draft.cell.trouble(app, release.as_ref()?).and_then(|trouble| trouble.processes.get(process_type));
    let since_ms = match before.and_then(|before| before.scheduler.as_ref()) {
        Some(before) if before.waiting > 0 && before.name == name && !gap.has_chosen => before.since_ms,
        _ => now_ms,
    };
    let waited = Duration::from_millis(now_ms.saturating_sub(since_ms));
    if waited < CHOICE_WAIT {
        draft.wake_at(draft.now.after(CHOICE_WAIT.saturating_sub(waited)), app);
    } else if gap.blocked == 0 {
        let fault = if is_down { "has no job that is up" } else { "has chosen no host" };
        let app = &want.template.spec.app_name;
        gap.blocked = gap.unchosen;
        gap.reason = Fault::SchedulerSilent.stamp(&format!(
            "its scheduler, the app {name}, {fault}; `slipway process set {process_type} --scheduler {BUILT_IN} --app {app}` hands its jobs back"
        ));
    }
    Some(SchedulerCondition { name, is_down, waiting: gap.unchosen, since_ms })
}

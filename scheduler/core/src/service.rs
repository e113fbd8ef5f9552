//! Formations: keeps exactly the desired number of jobs of each process type, on eligible hosts.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use host_types::cell::{FormationCondition, ProcessCondition};
use host_types::host::StopOrder;
use host_types::job::{DYNO, JobSpec, Lifecycle};
use host_types::scheduling::SchedulerCondition;
use host_types::{AppId, JobId, ProcessType, ReleaseId};

use crate::cell::{Availability, ClaimEntry, Crashes, GroupKey, HostIx, Phase};
use crate::cleanup::{end_lost, is_over};
use crate::desired::{Spread, Want};
use crate::draft::Draft;
use crate::limits::REBALANCE_AFTER;
use crate::placement::{self, Counts};
use crate::plan::{Action, Ending, Source, Step, Why};
use crate::volumes;
use crate::{crash, custom};

mod assigned;
mod succession;

use assigned::Destination;

type Troubles = BTreeMap<(AppId, ReleaseId), BTreeMap<ProcessType, ProcessCondition>>;

/// One group to plan, with its desired state.
struct Target<'a> {
    key: GroupKey,
    want: Option<(u64, &'a Want)>,
}

pub(crate) fn plan(draft: &mut Draft<'_>, apps: &BTreeSet<AppId>) {
    let mut targets: Vec<(u8, Target<'_>)> = Vec::new();
    for app in apps {
        collect(draft, app, &mut targets);
    }
    // When capacity is short, the platform's jobs are placed first.
    targets.sort_by_key(|(priority, _)| *priority);
    let mut troubles = Troubles::new();
    for (_, target) in &targets {
        if !draft.full(&target.key.app) {
            group(draft, target, &mut troubles);
        }
    }
    report(draft, apps, troubles);
}

fn collect<'a>(draft: &Draft<'a>, app: &AppId, targets: &mut Vec<(u8, Target<'a>)>) {
    let mut seen = BTreeSet::new();
    let desired = draft.desired;
    for (release, formation) in desired.formations(app) {
        for (process_type, want) in &formation.processes {
            let key = GroupKey { app: app.clone(), release: Some(release.clone()), process_type: process_type.clone() };
            seen.insert(key.clone());
            targets.push((want.template.spec.priority, Target { key, want: Some((formation.revision, want)) }));
        }
    }
    for ix in draft.cell.groups_of(app) {
        let key = &draft.cell.group(*ix).key;
        if !seen.contains(key) {
            targets.push((0, Target { key: key.clone(), want: None }));
        }
    }
}

/// The claims of a group, by the availability of their hosts.
#[derive(Default)]
struct Members<'a> {
    /// Claims that count towards the desired number.
    active: Vec<&'a ClaimEntry>,
    /// Claims that must leave their host. They keep running until their replacements are up.
    leaving: Vec<&'a ClaimEntry>,
    /// Claims on lost hosts. They do not count, and are deleted when replaced.
    lost: Vec<&'a ClaimEntry>,
    /// Claims whose crash this plan records.
    crashed: Vec<&'a ClaimEntry>,
    crashes: Crashes,
    /// The reasons of the leaving claims that could stay on their hosts.
    departures: BTreeMap<&'a JobId, Why>,
}

/// Whether a job's restart policy forbids a replacement. Its claim counts until the controller stops it and lowers the count.
fn is_final(target: &Target<'_>, claim: &ClaimEntry) -> bool {
    let want = target.want.filter(|(_, want)| want.count > 0 && claim.stop.is_none());
    let container = want.and_then(|(_, want)| want.template.spec.container.as_ref());
    container.zip(claim.down.as_deref()).is_some_and(|(container, reason)| container.final_status(reason).is_some())
}

fn members<'a>(draft: &mut Draft<'a>, target: &Target<'_>) -> Members<'a> {
    let cell = draft.cell;
    let mut members = Members { crashes: cell.crashes(&target.key), ..Members::default() };
    let Some(ix) = cell.group_ix(&target.key) else { return members };
    let moving = assigned::moving(draft, target);
    let is_scheduler = draft.desired.schedulers.is_scheduler(&target.key.app);
    for claim in cell.group(ix).members.iter().map(|ix| cell.claim_at(*ix)) {
        if claim.lifecycle == Lifecycle::Batch {
            continue;
        }
        if is_over(claim) && is_final(target, claim) {
            members.active.push(claim);
            continue;
        }
        if is_over(claim) {
            let crashed = claim.stop.is_none() && claim.down.as_deref() != Some(&host_types::job::DownReason::Lost);
            if crashed {
                let host_fault = claim.down.as_deref().and_then(host_types::job::DownReason::host_fault);
                members.crashes.add(claim.phase_since, claim.ended_ms, host_fault);
                members.crashed.push(claim);
            }
            let steps = draft.end_steps(claim, Ending::Down, Why::Ended);
            draft.propose(steps);
            continue;
        }
        let host = cell.host(claim.host);
        let availability = draft.availability(claim);
        if claim.stop.is_some() {
            // Its host will end it; if the host is gone, so is the job.
            if let Some(steps) = end_lost(draft, claim) {
                draft.propose(steps);
            }
            continue;
        }
        if let Some(reason) = volumes::hold_on(draft, claim) {
            stop(draft, claim, Why::VolumeHeld(reason));
            continue;
        }
        if target.want.is_none_or(|(_, want)| want.count == 0) && succession::awaits_successor(draft, target, claim) {
            continue;
        }
        let is_avoided =
            |want: &Want| want.spread == Spread::Total && placement::should_move(draft, &want.template, claim.host);
        let is_avoided = target.want.is_some_and(|(_, want)| is_avoided(want));
        let is_system = claim.lifecycle == Lifecycle::System;
        if is_avoided && claim.phase != Phase::Up && (claim.started_ms == 0 || is_system) {
            // It counts until the order is committed, so that its replacement never comes first.
            stop(draft, claim, Why::Unfit(host.id.clone()));
            members.active.push(claim);
            continue;
        }
        let stays = |want: &Want| want.template.is_door || volumes::pins(draft, &want.template.spec, claim.host);
        // The controller and the git receiver work through their host's store member, blob store and disk.
        let fits = !(is_avoided && is_system)
            && target.want.is_none_or(|(_, want)| placement::suits(draft, &want.template, host));
        let lacks_socket = is_scheduler && !claim.is_scheduler;
        if lacks_socket && !claim.volumes().is_empty() && host.is_present() {
            // Its successor cannot start beside it.
            stop(draft, claim, Why::NowSchedules);
            members.active.push(claim);
            continue;
        }
        if moving.contains(&claim.job) {
            members.departures.insert(&claim.job, Why::Moved);
        } else if lacks_socket {
            members.departures.insert(&claim.job, Why::NowSchedules);
        }
        let fits = fits && !members.departures.contains_key(&claim.job);
        match availability {
            Availability::Open if fits => members.active.push(claim),
            Availability::Draining if fits && target.want.is_some_and(|(_, want)| stays(want)) => {
                members.active.push(claim);
            }
            Availability::Open | Availability::Draining => members.leaving.push(claim),
            Availability::Doubtful { until } => {
                draft.wake_at(until, &target.key.app);
                members.active.push(claim);
            }
            Availability::Lost => members.lost.push(claim),
        }
    }
    members
}

fn group(draft: &mut Draft<'_>, target: &Target<'_>, troubles: &mut Troubles) {
    let mut members = members(draft, target);
    if target.want.is_some_and(|(_, want)| want.spread == Spread::Total) {
        succession::settle(draft, &mut members);
    }
    match target.want {
        None => unwanted(draft, target, &members),
        Some((revision, want)) => {
            let mut gap = match want.spread {
                Spread::Total => total(draft, target, want, revision, &members),
                Spread::EachHost => each_host(draft, target, want, revision, &members),
            };
            gap.scheduler = assigned::condition(draft, target, want, &mut gap);
            trouble(target, want, &members, gap, troubles);
        }
    }
}

/// Stop a group that no formation holds. Jobs that bootstrap placed with the platform's priority stay until the app has
/// formations.
fn unwanted(draft: &mut Draft<'_>, target: &Target<'_>, members: &Members<'_>) {
    let adopted = draft.desired.formations(&target.key.app).next().is_some();
    let goes = |claim: &ClaimEntry| claim.lifecycle == Lifecycle::Service || claim.priority > 0 || adopted;
    for claim in members.active.iter().chain(&members.leaving).filter(|claim| goes(claim)) {
        stop(draft, claim, Why::NotWanted);
    }
    for claim in members.lost.iter().filter(|claim| goes(claim)) {
        if let Some(steps) = end_lost(draft, claim) {
            draft.propose(steps);
        }
    }
}

/// A group's shortfall after a plan.
#[derive(Default)]
struct Gap {
    blocked: u32,
    reason: String,
    waits: bool,
    /// The number of jobs for which a custom scheduler has yet to choose a host.
    unchosen: u32,
    /// Whether the plan carries out a choice.
    has_chosen: bool,
    scheduler: Option<SchedulerCondition>,
}

fn total(draft: &mut Draft<'_>, target: &Target<'_>, want: &Want, revision: u64, members: &Members<'_>) -> Gap {
    let have = members.active.len();
    let count = want.count as usize;
    if have >= count {
        surplus(draft, &members.active, want);
        for claim in &members.lost {
            if let Some(steps) = end_lost(draft, claim) {
                draft.propose(steps);
            }
        }
    }
    let gap = fill(draft, target, want, revision, members);
    if have == count && members.leaving.is_empty() && members.lost.is_empty() && members.crashed.is_empty() {
        if assigned::assignment(draft, target).is_none() {
            rebalance(draft, target, want, revision, &members.active);
        } else if let Some((destination, job)) = assigned::next_move(draft, &target.key, want, &members.active) {
            let steps = place(draft, target, want, revision, destination, (Why::Moves(job), None));
            draft.propose(steps);
        }
    }
    let up = members.active.iter().filter(|claim| claim.phase == Phase::Up).count();
    let spare = (up + members.leaving.len()).saturating_sub(count).min(members.leaving.len());
    for claim in members.leaving.iter().take(spare) {
        stop_leaving(draft, members, claim);
    }
    gap
}

fn stop_leaving(draft: &mut Draft<'_>, members: &Members<'_>, claim: &ClaimEntry) {
    let why = members.departures.get(&claim.job).cloned();
    let why = why.unwrap_or_else(|| Why::Leaving(draft.cell.host(claim.host).id.clone()));
    stop(draft, claim, why);
}

/// The most jobs of the group that one host has, and how many each has that has some.
fn shares(active: &[&ClaimEntry]) -> (usize, BTreeMap<HostIx, usize>) {
    let mut shares: BTreeMap<HostIx, usize> = BTreeMap::new();
    active.iter().for_each(|claim| *shares.entry(claim.host).or_default() += 1);
    (shares.values().copied().max().unwrap_or(0), shares)
}

/// When one host has two jobs more than another could have, that one gets a job more, and once it is up the first one loses
/// one: see [`surplus`].
fn rebalance(draft: &mut Draft<'_>, target: &Target<'_>, want: &Want, revision: u64, active: &[&ClaimEntry]) {
    if !active.iter().all(|claim| succession::serves(draft, claim)) || draft.full(&target.key.app) {
        return;
    }
    let (most, shares) = shares(active);
    if most < 2 {
        return;
    }
    let cell = draft.cell;
    let mut emptiest: Option<(usize, HostIx)> = None;
    for ix in cell.zones().values().flatten().copied() {
        let has = shares.get(&ix).copied().unwrap_or(0);
        if has + 2 > most || cell.host(ix).is_unfit() || placement::accepts(draft, &want.template, ix).is_err() {
            continue;
        }
        let host = cell.host(ix);
        let due = host.recovered().map_or(host.since(), |at| at.max(host.since())).after(REBALANCE_AFTER);
        let due = crash::shuns_until(draft, &target.key, ix).map_or(due, |until| until.max(due));
        if draft.now < due {
            draft.wake_at(due, &target.key.app);
        } else if emptiest.is_none_or(|(least, _)| has < least) {
            emptiest = Some((has, ix));
        }
    }
    if let Some((_, ix)) = emptiest {
        let steps = place(draft, target, want, revision, ix.into(), (Why::Rebalance, None));
        draft.propose(steps);
    }
}

/// Place the missing jobs. Replacements of lost and leaving jobs skip the backoff, unless a job has crashed since the loss.
fn fill(draft: &mut Draft<'_>, target: &Target<'_>, want: &Want, revision: u64, members: &Members<'_>) -> Gap {
    let mut gap = Gap::default();
    let (have, count) = (members.active.len(), want.count as usize);
    let missing = count.saturating_sub(have);
    if missing == 0 {
        return gap;
    }
    // Before the backoff, which would hide the reason.
    if let Some(reason) = volumes::blockage(draft, &want.template.spec) {
        return Gap { blocked: small(missing), reason, ..Gap::default() };
    }
    let due = crash::due(members.crashes, want.count);
    let is_first_try =
        |claim: &&&ClaimEntry| members.crashes.last.is_none_or(|last| last <= draft.cell.host(claim.host).since());
    let moved = missing.min(members.lost.iter().filter(is_first_try).count() + members.leaving.len());
    let mut restarts = succession::restarts(draft, &target.key, members);
    let mut counts = Counts::default();
    for claim in &members.active {
        counts.add(draft.cell, claim.host);
    }
    let mut lost = members.lost.iter();
    // Some that leave may have a successor already.
    let followed = (members.lost.len() + members.leaving.len()).saturating_sub(missing);
    let mut leaving = members.leaving.iter().skip(followed);
    let is_assigned = assigned::assignment(draft, target).is_some();
    for n in 0..missing {
        if n >= moved && draft.now < due {
            draft.wake_at(due, &target.key.app);
            gap.waits = true;
            break;
        }
        if draft.full(&target.key.app) {
            break;
        }
        let lost_claim = lost.next();
        let why = match (lost_claim, lost_claim.or_else(|| leaving.next())) {
            (_, None) => Why::Missing { have: small(have + n) - gap.unchosen, want: want.count },
            (Some(claim), _) => Why::Replaces { job: claim.job.clone(), host: draft.cell.host(claim.host).id.clone() },
            (None, Some(claim)) => {
                Why::Follows { job: claim.job.clone(), host: draft.cell.host(claim.host).id.clone() }
            }
        };
        // Jobs that replace others take a crash only if no further job is missing for it.
        let restart = if restarts.len() >= missing - n || why.replaces().is_none() { restarts.pop() } else { None };
        let found = if is_assigned {
            let crashed = if why.replaces().is_none() { restart.as_ref().map(|(job, _)| job) } else { None };
            match assigned::find(draft, &target.key, want, crashed, &gap) {
                Ok(None) if n == 0 => Ok(assigned::last_resort(draft, &target.key, want).map(Destination::from)),
                found => found,
            }
        } else {
            placement::choose(draft, &want.template, &counts).map(|host| Some(host.into()))
        };
        match found {
            Ok(Some(destination)) => {
                counts.add(draft.cell, destination.host);
                gap.has_chosen |= destination.choice.is_some();
                let mut steps = Vec::new();
                if let Some(claim) = lost_claim.filter(|claim| !succession::may_return(draft, claim)) {
                    steps.extend(end_lost(draft, claim).unwrap_or_default());
                }
                steps.extend(place(draft, target, want, revision, destination, (why, restart)));
                draft.propose(steps);
            }
            Ok(None) => gap.unchosen += 1,
            Err(reason) => {
                gap.blocked = small(missing - n);
                gap.reason = reason;
                break;
            }
        }
    }
    gap
}

fn each_host(draft: &mut Draft<'_>, target: &Target<'_>, want: &Want, revision: u64, members: &Members<'_>) -> Gap {
    let mut gap = Gap::default();
    let mut by_host: BTreeMap<HostIx, Vec<&ClaimEntry>> = BTreeMap::new();
    for claim in &members.active {
        by_host.entry(claim.host).or_default().push(claim);
    }
    for claim in &members.leaving {
        stop_leaving(draft, members, claim);
    }
    // An unreachable host resumes its jobs when it returns. A removed host never will.
    for claim in members.lost.iter().filter(|claim| draft.cell.host(claim.host).record.is_none()) {
        if let Some(steps) = end_lost(draft, claim) {
            draft.propose(steps);
        }
    }
    let due = crash::due(members.crashes, want.count);
    let cell = draft.cell;
    let blockage = volumes::blockage(draft, &want.template.spec);
    let mut restarts = succession::restarts(draft, &target.key, members);
    for ix in cell.zones().values().flatten().copied() {
        let host = cell.host(ix);
        let here = by_host.remove(&ix).unwrap_or_default();
        surplus(draft, &here, want);
        let open = match host.availability(draft.now) {
            Availability::Open => true,
            Availability::Draining => want.template.is_door,
            Availability::Doubtful { .. } | Availability::Lost => false,
        };
        let open =
            open && placement::suits(draft, &want.template, host) && !placement::avoids(draft, &want.template, ix);
        for have in small(here.len())..if open { want.count } else { 0 } {
            if let Some(reason) = &blockage {
                gap.blocked += 1;
                gap.reason.clone_from(reason);
            } else if draft.now < due {
                draft.wake_at(due, &target.key.app);
                gap.waits = true;
            } else if let Err(refusal) = placement::accepts(draft, &want.template, ix) {
                placement::preempt(draft, &want.template, Some(ix));
                gap.blocked += 1;
                gap.reason = refusal.to_string();
            } else if !draft.full(&target.key.app) {
                let crashed = restarts.iter().rposition(|(job, _)| job.host().as_ref() == Some(&host.id));
                let cause = (Why::Missing { have, want: want.count }, crashed.map(|at| restarts.remove(at)));
                let steps = place(draft, target, want, revision, ix.into(), cause);
                draft.propose(steps);
            }
        }
    }
    gap
}

/// The reason for a new job, and the restart that it is, if it is one.
type Cause = (Why, Option<(JobId, u32)>);

fn place(
    draft: &mut Draft<'_>,
    target: &Target<'_>,
    want: &Want,
    revision: u64,
    destination: Destination<'_>,
    cause: Cause,
) -> Vec<Step> {
    let (why, restart) = cause;
    let Destination { host, choice } = destination;
    let chosen_by = choice.and(assigned::assignment(draft, target)).map(|assignment| assigned::name(draft, assignment));
    let spec = draft.take(host, &want.template.spec);
    let spec = numbered(draft, &target.key, spec, &why);
    let release = target.key.release.clone().expect("a target with a want is of a formation, which has a release");
    let source = Source::Formation {
        app: target.key.app.clone(),
        release,
        process_type: target.key.process_type.clone(),
        revision,
        restart,
        chosen_by,
    };
    let job = choice.map_or_else(|| draft.job_on(host), |(_, choice)| choice.job.clone());
    let host = draft.cell.host(host).id.clone();
    let mut steps = alloc::vec![Step { action: Action::Place { source, spec, host, job: job.clone() }, why }];
    if let Some(stored) = choice {
        draft.answered.insert(job);
        steps.push(custom::answer(stored, Why::Chosen));
    }
    steps
}

/// The specification with the `DYNO` number of the lost job that it replaces, or else the lowest that no living job of the group has.
fn numbered(draft: &mut Draft<'_>, key: &GroupKey, spec: Arc<JobSpec>, why: &Why) -> Arc<JobSpec> {
    if spec.dyno_numbered(1).is_none() {
        return spec;
    }
    let cell = draft.cell;
    if !draft.dyno_numbers.contains_key(key) {
        let living =
            cell.members(key).filter(|claim| !is_over(claim) && draft.availability(claim) != Availability::Lost);
        let numbers = living.filter_map(|claim| claim.dyno_number).collect();
        draft.dyno_numbers.insert(key.clone(), numbers);
    }
    let taken = draft.dyno_numbers.entry(key.clone()).or_default();
    let inherited = why.replaces().and_then(|job| cell.claim(job)?.dyno_number);
    let mut numbers = inherited.into_iter().chain(1..=u32::MAX);
    let number = numbers.find(|number| taken.insert(*number)).expect("a group has fewer jobs than there are numbers");
    let mut own = JobSpec::clone(&spec);
    own.env.extend(spec.dyno_numbered(number).map(|name| (DYNO.to_string(), name)));
    Arc::new(own)
}

/// Stop surplus jobs: first needless replacements, then those that are not up, then those on the host with the most, then the highest number, then
/// the newest. The spared job is last.
fn surplus(draft: &mut Draft<'_>, active: &[&ClaimEntry], want: &Want) {
    let (have, count) = (active.len(), want.count as usize);
    if have <= count {
        return;
    }
    let (most, shares) = shares(active);
    let share = |claim: &ClaimEntry| shares.get(&claim.host).copied().unwrap_or(0);
    // One more that is just starting where there are fewer is to take over from one where there are more.
    let takes_over = |claim: &&&ClaimEntry| claim.phase != Phase::Up && share(claim) < most;
    let needless = succession::needless(draft, active);
    if have == count + 1 && needless.is_empty() && active.iter().filter(takes_over).count() == 1 {
        return;
    }
    let mut order: Vec<&ClaimEntry> = active.to_vec();
    order.sort_by(|a, b| {
        let rank = |claim: &ClaimEntry| {
            let is_spared = want.spared.as_ref() == Some(&claim.job);
            (
                is_spared,
                !needless.contains_key(&claim.job),
                succession::serves(draft, claim),
                core::cmp::Reverse(share(claim)),
                core::cmp::Reverse(claim.dyno_number),
                core::cmp::Reverse(claim.created_ms),
            )
        };
        rank(a).cmp(&rank(b)).then_with(|| a.job.cmp(&b.job))
    });
    for claim in order.into_iter().take(have - count) {
        let returned = needless.get(&claim.job).map(|host| Why::Returned(draft.cell.host(*host).id.clone()));
        stop(draft, claim, returned.unwrap_or(Why::Surplus { have: small(have), want: small(count) }));
    }
}

fn stop(draft: &mut Draft<'_>, claim: &ClaimEntry, why: Why) {
    let app = draft.cell.group(claim.group).key.app.clone();
    if !draft.full(&app) && !draft.is_stopped(&claim.job) {
        draft.stop(claim, StopOrder::Drain, why);
    }
}

fn trouble(target: &Target<'_>, want: &Want, members: &Members<'_>, gap: Gap, troubles: &mut Troubles) {
    let Some(release) = target.key.release.clone() else { return };
    let is_held_up = (gap.blocked > 0 && gap.unchosen == 0) || gap.waits;
    if !is_held_up {
        if gap.scheduler.is_some() {
            // Its earlier crashes are not what it waits for.
            let Gap { blocked, reason, scheduler, .. } = gap;
            let trouble = ProcessCondition { blocked, reason, scheduler, ..ProcessCondition::default() };
            let formation = troubles.entry((target.key.app.clone(), release)).or_default();
            formation.insert(target.key.process_type.clone(), trouble);
        }
        return;
    }
    let wait = crash::wait(members.crashes, want.count);
    let reason = match members.crashes.host_fault {
        Some(fault) if gap.blocked == 0 => fault.stamp("its host cannot run it"),
        _ => gap.reason.clone(),
    };
    let trouble = ProcessCondition {
        blocked: gap.blocked,
        reason,
        crashes: members.crashes.count,
        crashed_ms: members.crashes.last_ms,
        backoff_ms: u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
        scheduler: gap.scheduler,
    };
    let formation = troubles.entry((target.key.app.clone(), release)).or_default();
    formation.insert(target.key.process_type.clone(), trouble);
}

/// Report changed conditions. If this plan frees capacity, blocked jobs are reported after the next plan instead.
fn report(draft: &mut Draft<'_>, apps: &BTreeSet<AppId>, troubles: Troubles) {
    let cell = draft.cell;
    for trouble in apps.iter().flat_map(|app| cell.troubles_of(app)) {
        let key = (trouble.app.clone(), trouble.release.clone());
        if !troubles.contains_key(&key) {
            let action = Action::Clear { app: key.0, release: key.1 };
            draft.propose(alloc::vec![Step { action, why: Why::Changed }]);
        }
    }
    for ((app, release), processes) in troubles {
        let trouble = FormationCondition { app, release, processes };
        let only_blocked = trouble.processes.values().all(|process| process.backoff_ms == 0);
        if only_blocked && draft.frees() {
            // No stored condition will trigger the next plan, so set a timer.
            draft.wake_at(draft.now, &trouble.app);
            continue;
        }
        if cell.trouble(&trouble.app, &trouble.release) == Some(&trouble) {
            continue;
        }
        let why = trouble.processes.values().find(|process| process.blocked > 0);
        let why = why.map_or(Why::Changed, |process| Why::Blocked(process.reason.clone()));
        draft.propose(alloc::vec![Step { action: Action::Report(alloc::boxed::Box::new(trouble)), why }]);
    }
}

fn small(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

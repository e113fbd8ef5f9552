//! Checks of scheduled tasks. A task that runs only on request has somebody who sees its result.

use types::Fault;
use types::cell::{Outcome, Overlap};
use types::condition::Severity::Warning;

use super::cluster::SCHEDULER;
use super::observation::{Objects, Observation, ScheduledTask};
use super::report::{Found, Report};
use super::time;
use crate::limits::{TASK_BLOCKED_MS, TASK_LATE_MS, TASK_OVERLAPS_MIN, TASK_RARE_MS};

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.skip("task/") };
    for found in objects.tasks.iter().filter_map(|task| of_task(objects, task, seen.now_ms)) {
        let is_explained = found.condition.code == Fault::TaskMissed && report.has(SCHEDULER);
        report.add(found.effect_if(is_explained));
    }
}

fn of_task(objects: &Objects, task: &ScheduledTask, now_ms: u64) -> Option<Found> {
    let app = &objects.apps.get(&task.app)?.name;
    let name = &task.name;
    let found = |code, what: String, next: String| {
        let subject = objects.subject("task", format!("{app}/{name}"), Some(&task.app));
        let evidence = format!("task {name} of {app} {what}");
        Some(Found::new(format!("task/{}/{name}", task.app), code, subject, Warning, &evidence).next(next))
    };
    let show = format!("`slipway task show {name} --app {app}` lists its runs");
    if let Some(due_ms) = task.due_ms.filter(|due_ms| now_ms > due_ms + TASK_LATE_MS) {
        let next = "`slipway ps --app scheduler` shows whether a scheduler runs".to_owned();
        return found(Fault::TaskMissed, format!("was due at {}, and has not started", time(due_ms)), next);
    }
    if let Some((_, reason)) = task.blocked.as_ref().filter(|(since_ms, _)| now_ms > since_ms + TASK_BLOCKED_MS) {
        return found(Fault::TaskMissed, format!("waits for a host: {reason}"), show);
    }
    if let Some(what) = overrun(task) {
        return found(Fault::TaskMissed, what, show);
    }
    let is_overlap = |outcome| matches!(outcome, Outcome::Skipped | Outcome::Replaced);
    let overlaps = task.ended.iter().rev().take_while(|run| is_overlap(run.outcome)).count();
    if overlaps >= TASK_OVERLAPS_MIN {
        let what = format!("has missed its last {overlaps} runs, because a run takes longer than its schedule allows");
        return found(Fault::TaskMissed, what, show);
    }
    let finished = task.ended.iter().rev().filter(|run| !is_overlap(run.outcome));
    let failed = Vec::from_iter(finished.take_while(|run| run.outcome == Outcome::Failed));
    let (last, first) = (failed.first()?, failed.last()?);
    let runs = if failed.len() == 1 { "run".to_owned() } else { format!("{} runs", failed.len()) };
    let next = format!("{show}, and `slipway log --app {app} -t task-{name}` shows their output");
    Some(found(Fault::TaskFailing, format!("failed in its last {runs}: {}", last.reason), next)?.since(first.ended_ms))
}

/// A run that lasted into the next one's time, if the schedule is too slow to wait for more of them; or frequent replacements.
fn overrun(task: &ScheduledTask) -> Option<String> {
    let recent = task.ended.iter().rev().take(2 * TASK_OVERLAPS_MIN);
    let replaced = recent.filter(|run| run.outcome == Outcome::Replaced).count();
    if replaced >= TASK_OVERLAPS_MIN {
        return Some(format!("had {replaced} recent runs replaced, because they took longer than its schedule allows"));
    }
    let period_ms = task.due_ms?.saturating_sub(task.processed_ms);
    if period_ms < TASK_RARE_MS {
        return None;
    }
    // An overlap with one run is intended where it is allowed.
    let allowed_ms = if task.overlap == Overlap::Allow { period_ms } else { 0 };
    if let Some(began_ms) = task.active_ms.filter(|began_ms| began_ms + allowed_ms < task.processed_ms) {
        return Some(format!("has a run from {} that has not ended, although a later one was due", time(began_ms)));
    }
    // A run that was started on request replaces another one at any time.
    let last = task.ended.last().filter(|run| run.outcome == Outcome::Replaced)?;
    (last.began_ms..=last.ended_ms).contains(&task.processed_ms.saturating_sub(1)).then(|| {
        format!("had its run from {} replaced, because it had not ended when the next was due", time(last.began_ms))
    })
}

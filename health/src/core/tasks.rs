//! Checks of scheduled tasks. A task that runs only on request has somebody who sees its result.

use types::Fault;
use types::cell::Outcome;
use types::condition::Severity::Warning;

use super::observation::{Objects, Observation, ScheduledTask};
use super::report::{Found, Report};
use super::time;
use crate::limits::{TASK_LATE_MS, TASK_OVERLAPS_MIN};

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.skip("task/") };
    for found in objects.tasks.iter().filter_map(|task| of_task(objects, task, seen.now_ms)) {
        report.add(found);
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

//! Assigns process types to custom schedulers, and hands them back. The built-in scheduler reads the assignments from the cell.
//!
//! An assignment is no part of a release, so handing back needs no deployment, and a rollback does not undo it.

use api::cell::{ASSIGNMENTS, FORMATIONS, TROUBLE};
use api::controller::{self as endpoints, AppSchedulers, Restored};
use store_client::StoreClient;
use types::app::{App, Strategy};
use types::scheduling::{ASSIGNMENTS_MAX, Assignment, BUILT_IN};
use types::{ApiError, AppId, AppName, Fault, ProcessType};

use crate::records::change::{Caller, Change, json};
use crate::records::cluster::hosts;
use crate::records::jobs::known_type;
use crate::records::lookup::{find_app_by_id, no_such_app};
use crate::records::state::Controller;

/// The assignments that one transaction of a hand-back deletes, each with an event.
const HAND_BACK_BATCH: usize = 10;

pub(crate) fn all(store: &StoreClient) -> Result<Vec<Assignment>, ApiError> {
    Ok(ASSIGNMENTS.list(store, &[])?.0.into_iter().map(|row| row.value).collect())
}

/// The process types that an app schedules, as `APP/TYPE`. Those of deleted apps are left out.
fn scheduled_by(store: &StoreClient, scheduler: &AppId) -> Result<Vec<String>, ApiError> {
    let mut found = Vec::new();
    for assignment in all(store)?.into_iter().filter(|one| one.scheduler == *scheduler) {
        if let Some(app) = find_app_by_id(store, &assignment.app)? {
            found.push(format!("{}/{}", app.value.name, assignment.process_type));
        }
    }
    found.sort();
    Ok(found)
}

pub(crate) fn of_app(store: &StoreClient, app: &App) -> Result<AppSchedulers, ApiError> {
    let mut found = AppSchedulers { schedules: scheduled_by(store, &app.id)?, ..AppSchedulers::default() };
    for row in ASSIGNMENTS.list(store, &[app.id.as_str()])?.0 {
        let Assignment { process_type, scheduler, scheduler_name, .. } = row.value;
        let name = find_app_by_id(store, &scheduler)?.map_or(scheduler_name, |row| row.value.name);
        found.processes.insert(process_type, name);
    }
    Ok(found)
}

pub(crate) fn assign(
    controller: &Controller,
    caller: &Caller,
    (app, process_type): (&App, &str),
    scheduler: &App,
) -> Result<(), ApiError> {
    hosts::need_placement(&controller.store, "custom schedulers")?;
    check_kind(app, "have a custom scheduler")?;
    let release = controller.release_of(app, endpoints::CURRENT)?.value;
    let process_type = known_type(&release, process_type)?;
    if release.processes[&process_type].omni {
        return Err(
            Fault::Validation.error(format!("{process_type} runs on every host, so there is no host to choose"))
        );
    }
    let step = || Ok((put(&controller.store, &app.id, &process_type, &scheduler.id)?, ()));
    controller.writer.commit(caller, step).map(drop)
}

/// Refuse an app that the platform places or ends by itself.
fn check_kind(app: &App, what: &str) -> Result<(), ApiError> {
    let kind = match app {
        _ if app.is_system() => "a part of the platform",
        _ if app.datastore().is_some() => "a datastore",
        _ if app.is_temporary() => "temporary",
        _ => return Ok(()),
    };
    Err(Fault::Validation.error(format!("{} is {kind}, and cannot {what}", app.name)))
}

fn put(store: &StoreClient, app: &AppId, process_type: &ProcessType, scheduler: &AppId) -> Result<Change, ApiError> {
    let find =
        |id: &AppId| Ok::<_, ApiError>(find_app_by_id(store, id)?.ok_or_else(|| no_such_app(id.as_str()))?.value);
    let (app, scheduler) = (find(app)?, find(scheduler)?);
    check_kind(&scheduler, "be a scheduler")?;
    let all = all(store)?;
    // After the loss of its host, a scheduler must start without the help of one.
    let rule = "a scheduler's own jobs are placed by the built-in scheduler";
    if app.id == scheduler.id || all.iter().any(|one| one.scheduler == app.id) {
        let error = Fault::Conflict.error(format!("{} would be a scheduler and have one; {rule}", app.name));
        return Err(error.hint("run the scheduler as an app of its own"));
    }
    if let Some(own) = all.iter().find(|one| one.app == scheduler.id) {
        let error = Fault::Conflict.error(format!("{} has a custom scheduler itself; {rule}", scheduler.name));
        let command =
            format!("slipway process set {} --scheduler {BUILT_IN} --app {}", own.process_type, scheduler.name);
        return Err(error.hint(format!("`{command}` hands it back")));
    }
    let is_new = !all.iter().any(|one| one.app == app.id && one.process_type == *process_type);
    if is_new && all.len() >= ASSIGNMENTS_MAX {
        let text = format!("{ASSIGNMENTS_MAX} process types have a custom scheduler already, which is the limit");
        return Err(Fault::OverLimit.error(text));
    }
    let assignment = Assignment {
        app: app.id.clone(),
        process_type: process_type.clone(),
        scheduler: scheduler.id,
        scheduler_name: scheduler.name,
    };
    Ok(Change::new()
        .with(|txn| ASSIGNMENTS.put_in(txn, &[app.id.as_str(), process_type.as_str()], &assignment))
        .detailed(format!("{process_type}: {}", assignment.scheduler_name))
        .tell(Some(&app.id), "scheduler", process_type.as_str(), json(&assignment)))
}

fn delete(change: Change, assignment: &Assignment) -> Change {
    let Assignment { app, process_type, .. } = assignment;
    let change = change.with(|txn| txn.delete(&ASSIGNMENTS.key(&[app.as_str(), process_type.as_str()])));
    change.tell(Some(app), "scheduler_deletion", process_type.as_str(), json(assignment))
}

/// Hand one process type back. It need not be in the current release.
pub(crate) fn unassign(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    process_type: &str,
) -> Result<(), ApiError> {
    let step = || {
        let own = ASSIGNMENTS.list(&controller.store, &[app.id.as_str()])?.0;
        let Some(row) = own.iter().find(|row| row.value.process_type.as_str() == process_type) else {
            known_type(&controller.release_of(app, endpoints::CURRENT)?.value, process_type)?;
            return Ok((Change::new(), ()));
        };
        Ok((delete(Change::new().detailed(process_type.to_owned()), &row.value), ()))
    };
    controller.writer.commit(caller, step).map(drop)
}

/// Hand back everything that an app schedules, and return it as `APP/TYPE`.
pub(crate) fn hand_back(controller: &Controller, caller: &Caller, scheduler: &App) -> Result<Vec<String>, ApiError> {
    let handed = scheduled_by(&controller.store, &scheduler.id)?;
    let step = || {
        let mut own = all(&controller.store)?;
        own.retain(|one| one.scheduler == scheduler.id);
        let change = own.iter().take(HAND_BACK_BATCH).fold(Change::new(), delete);
        Ok((change, own.len() > HAND_BACK_BATCH))
    };
    while controller.writer.commit(caller, step)?.0 {}
    Ok(handed)
}

/// Refuse the deletion of an app that others need as their scheduler. Apps in the trash lose it, and come back with the built-in one.
pub(crate) fn retire(store: &StoreClient, change: Change, app: &App) -> Result<Change, ApiError> {
    let mut own = all(store)?;
    own.retain(|one| one.scheduler == app.id);
    let scheduled = scheduled_by(store, &app.id)?;
    let first = match scheduled.first() {
        None if own.len() <= HAND_BACK_BATCH => {
            let key = |one: &Assignment| ASSIGNMENTS.key(&[one.app.as_str(), one.process_type.as_str()]);
            return Ok(own.iter().fold(change, |change, one| change.with(|txn| txn.delete(&key(one)))));
        }
        None => "apps in the trash",
        Some(first) => first,
    };
    let more = if scheduled.len() > 1 { format!(" and {} more", scheduled.len() - 1) } else { String::new() };
    let error = Fault::Conflict.error(format!("app {} is the scheduler of {first}{more}", app.name));
    Err(error.hint(format!("first run `slipway process hand-back --app {}`", app.name)))
}

/// Refuse a deployment that would stop jobs first, while their scheduler could place neither their successors nor a rollback.
pub(crate) fn check_strategy(store: &StoreClient, app: &App, strategy: Strategy) -> Result<(), ApiError> {
    if !matches!(strategy, Strategy::OneDownOneUp | Strategy::LeaderLast) {
        return Ok(());
    }
    let formations = FORMATIONS.list(store, &[app.id.as_str()])?.0;
    for Assignment { process_type: kind, scheduler, .. } in
        ASSIGNMENTS.list(store, &[app.id.as_str()])?.0.into_iter().map(|row| row.value)
    {
        // A job with a volume returns to that host without a choice.
        let mut wants = formations.iter().filter_map(|row| row.value.processes.get(&kind));
        let needs_choice =
            wants.any(|want| want.count > 0 && want.template.spec.volumes.iter().all(|mount| mount.each_host));
        if needs_choice && let Some(name) = silent(store, &scheduler)? {
            let text = format!(
                "this strategy stops jobs first, and the scheduler of {kind}, the app {name}, places no new ones"
            );
            let hint =
                format!("`slipway process set {kind} --scheduler {BUILT_IN} --app {}` hands them back", app.name);
            return Err(Fault::SchedulerSilent.error(text).hint(hint));
        }
    }
    Ok(())
}

/// The name of a scheduler if it is down, or has left a job of any app waiting for too long.
fn silent(store: &StoreClient, scheduler: &AppId) -> Result<Option<AppName>, ApiError> {
    let mut assigned = all(store)?;
    assigned.retain(|one| one.scheduler == *scheduler);
    for trouble in TROUBLE.select(store, |row| Some(row.value))? {
        for assignment in assigned.iter().filter(|one| one.app == trouble.app) {
            if let Some(process) = trouble.processes.get(&assignment.process_type)
                && let Some(seen) = &process.scheduler
                && (seen.is_down || process.blocked > 0)
            {
                return Ok(Some(seen.name.clone()));
            }
        }
    }
    Ok(None)
}

/// Restore an assignment, unless the process type has one.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    saved: &Assignment,
) -> Result<Restored, ApiError> {
    let store = &controller.store;
    let step = || {
        if ASSIGNMENTS.get(store, &[app.id.as_str(), saved.process_type.as_str()])?.is_some() {
            return Ok((Change::new(), Restored::default()));
        }
        match put(store, &app.id, &saved.process_type, &saved.scheduler) {
            Ok(change) => Ok((change, Restored::default())),
            Err(error) if error.retryable => Err(error),
            Err(error) => {
                let warning = format!(
                    "the built-in scheduler places {}/{}, not {}: {}",
                    app.name, saved.process_type, saved.scheduler_name, error.message
                );
                Ok((Change::new(), Restored { warning: Some(warning) }))
            }
        }
    };
    Ok(controller.writer.commit(caller, step)?.0)
}

//! `process set --scheduler` and `process hand-back`: the app that chooses the hosts of a process type.

use anyhow::Result;
use api::controller::{self as endpoints, AppSchedulers, NewScheduler};
use rpc::Client;
use types::ProcessType;
use types::app::App;
use types::scheduling::BUILT_IN;

use crate::support::context::{Context, named};
use crate::support::term::{self, Format};

/// The custom schedulers of an app. A cluster of an earlier version has none.
pub(super) fn of_app(controller: &Client, app: &App) -> Result<AppSchedulers> {
    if controller.call(&endpoints::STATUS, &[], &())?.data.store_format < types::host::PLACEMENT_FORMAT {
        return Ok(AppSchedulers::default());
    }
    Ok(controller.call(&endpoints::SCHEDULERS, &[app.id.as_str()], &())?)
}

pub(super) fn set(context: &Context, controller: &Client, (app, kind): (&App, &ProcessType), name: &str) -> Result<()> {
    let path = [app.id.as_str(), kind.as_str()];
    if name == BUILT_IN {
        let schedulers = controller.call(&endpoints::SCHEDULER_DELETE, &path, &())?;
        if context.format == Format::Json {
            return term::json(&schedulers);
        }
        term::out(&format!("The built-in scheduler places {kind}; it may move jobs to spread them"));
        return Ok(());
    }
    let scheduler = controller.call(&endpoints::APP, &[name], &()).map_err(|error| named(error, "app", name))?;
    let is_first = of_app(controller, &scheduler)?.schedules.is_empty();
    let jobs = controller.call(&endpoints::JOBS, &[scheduler.id.as_str()], &())?;
    let new = NewScheduler { scheduler: scheduler.id.to_string() };
    let schedulers = controller.call(&endpoints::SCHEDULER_SET, &path, &new)?;
    let name = &scheduler.name;
    if !jobs.iter().any(|job| job.state == "up") {
        term::note(&format!(
            "warning: {name} has no job that is up; until it has, deployments of {} and replacements of its {kind} jobs wait",
            app.name
        ));
    } else if is_first {
        term::note(&format!("{name} gets the scheduler's socket; any of its jobs that lacks it is replaced"));
    }
    if context.format == Format::Json {
        return term::json(&schedulers);
    }
    term::out(&format!("{name} chooses the hosts of new {kind} jobs; running jobs stay where they are"));
    Ok(())
}

/// Warn if other apps depend on one that has been scaled to no jobs.
pub(super) fn warn_of_stop(controller: &Client, app: &App) -> Result<()> {
    let schedules = of_app(controller, app)?.schedules.join(", ");
    if !schedules.is_empty() {
        term::note(&format!(
            "warning: without {0}, new jobs of {schedules} wait for a host; `slipway process hand-back --app {0}` gives them to the built-in scheduler",
            app.name
        ));
    }
    Ok(())
}

pub(super) fn hand_back(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let handed = controller.call(&endpoints::HAND_BACK, &[app.id.as_str()], &())?;
    if context.format == Format::Json {
        return term::json(&handed);
    }
    if !handed.is_empty() {
        term::out(&format!("The built-in scheduler places {}; it may move jobs to spread them", handed.join(", ")));
        return Ok(());
    }
    term::out(&format!("{} is not the scheduler of any process type", app.name));
    if let Some((kind, scheduler)) = of_app(controller, app)?.processes.first_key_value() {
        term::note(&format!(
            "its own {kind} is placed by {scheduler}; `slipway process set {kind} --scheduler {BUILT_IN}` hands that back"
        ));
    }
    Ok(())
}

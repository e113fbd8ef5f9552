//! Stops or removes the services of a project, group by group.

use std::time::Duration;

use api::controller::ComposeDown;
use controller_core::compose;
use types::ApiError;

use super::execute::{Executor, of_service};
use super::observe;
use super::progress::Progress;
use crate::records::change::Caller;
use crate::records::state::Controller;

const POLL: Duration = Duration::from_millis(100);

pub(super) fn step(
    controller: &Controller,
    caller: &Caller,
    project: &str,
    down: &mut ComposeDown,
    progress: &mut Progress<'_>,
) -> Result<Duration, ApiError> {
    let Some(group) = down.groups.first() else { return Ok(progress.end()) };
    if progress.0.wait.is_none() {
        let cluster = observe::with_tasks(controller, project)?;
        for plan in compose::down(&cluster, down.removes).services {
            let service = &plan.change.service;
            // Another app may have become that service since the request.
            for (_, step) in plan.steps.iter().filter(|_| group.get(service) == Some(&cluster.members[service].app.id))
            {
                let taken = Executor { controller, caller, run: None, accepts_worse: false }.execute(
                    &cluster,
                    &plan.change,
                    step,
                );
                taken.map_err(|error| of_service(service, error))?;
            }
        }
        progress.begin_wait("exit", Duration::from_millis(down.exit_ms));
    }
    for change in &mut down.plan.services {
        let Some(app) = group.get(&change.service) else { continue };
        if observe::has_jobs(controller, app)? {
            if !progress.is_overdue() {
                return Ok(POLL);
            }
            change
                .notes
                .push("a job has not reported its exit; `slipway status` shows whether its host is up".to_owned());
        }
    }
    down.groups.remove(0);
    Ok(progress.go_on())
}

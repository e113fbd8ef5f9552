//! Applies the tasks and job counts of a single app's `app.json` or import, with the steps of a project.

use api::controller::Declared;
use controller_core::compose::{self, Cluster, Member, Step};
use types::ApiError;

use super::execute::Executor;
use super::{items, observe};
use crate::records::change::Caller;
use crate::records::state::Controller;

/// A step that fails does not stop the others. Returns those failures.
pub(crate) fn apply(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    mut declared: Declared,
) -> Result<Vec<String>, ApiError> {
    let member = observe::member(controller, controller.app(app)?.value, false)?;
    let member = Member { items: items::tasks_of(controller, &member.app)?, ..member };
    for task in declared.settings.tasks.values_mut() {
        task.schedule = calendar::timetable::canonical(&task.schedule);
    }
    let plan = compose::plan_declared(&member, &declared.settings, &declared.prefixes)?;
    let cluster = Cluster { members: [(plan.change.service.clone(), member)].into(), ..Cluster::default() };
    let failure = |(_, step): &(_, Step)| {
        let error = Executor { controller, caller, run: None, accepts_worse: false }
            .execute(&cluster, &plan.change, step)
            .err()?;
        Some(match step {
            Step::Set(item) => format!("{} was not set: {}", item.key(), error.told()),
            Step::Unset(item) => format!("{} was not removed: {}", item.key(), error.told()),
            _ => format!("the job counts were not set: {}", error.told()),
        })
    };
    Ok(plan.steps.iter().filter_map(failure).collect())
}

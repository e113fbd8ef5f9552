//! Holds a project's run to the harms that were accepted.

use controller_core::compose::{Item, Member, Step};
use types::app::App;
use types::harm::HarmKind::{Controls, Destroys};
use types::{ApiError, Code, ResourceId};

use crate::records::change::Caller;
use crate::records::harms::Finding;
use crate::records::harms::data;
use crate::records::state::Controller;
use crate::records::{protection, users};

/// The data that one step destroys.
pub(crate) fn of_step(controller: &Controller, member: &Member, step: &Step) -> Result<Option<Finding>, ApiError> {
    let app = &member.app;
    let resource = |id: &ResourceId| member.resources.iter().find(|resource| resource.id == *id);
    let action = match step {
        _ if app.preview.is_some() => return Ok(None),
        Step::Remove => {
            return Ok(Some(
                Finding::of_app(Destroys, app, format!("delete app {}", app.name)).remarked("deleted the app"),
            ));
        }
        Step::Adopt(_) => {
            return Ok(Some(Finding::of_app(Controls, app, format!("add app {} to the project", app.name))));
        }
        Step::Deprovision(id) => {
            let Some(resource) = resource(id) else { return Ok(None) };
            let action = format!("remove {} of {}", data::resource_name(controller, resource)?, app.name);
            return Ok(Some(Finding::of_apps(Destroys, protection::find(&controller.store, &resource.apps)?, action)));
        }
        Step::Detach(id) => {
            let Some(resource) = resource(id) else { return Ok(None) };
            format!("detach {} from {}", data::resource_name(controller, resource)?, app.name)
        }
        Step::Unset(Item::Standby(volume, _)) => format!("remove the standby of the volume {volume} of {}", app.name),
        Step::Set(Item::Keep(keep)) => {
            return data::shorter_history(controller, app, &App { keep: *keep, ..app.clone() });
        }
        Step::Unset(Item::Keep(_)) => {
            return data::shorter_history(
                controller,
                app,
                &App { keep: types::retention::Retention::default(), ..app.clone() },
            );
        }
        _ => return Ok(None),
    };
    Ok(Some(Finding::of_app(Destroys, app, action)))
}

/// The caller of one step of a run. The plan is made again before each step, so it can have a harm that nobody has seen.
pub(crate) fn admit_step(
    controller: &Controller,
    caller: &Caller,
    member: Option<&Member>,
    step: &Step,
) -> Result<Caller, ApiError> {
    let found = member.map(|member| of_step(controller, member, step)).transpose()?.flatten();
    let Some(finding) = found else { return Ok(caller.with_harms(Vec::new())) };
    let origin = &caller.principal.origin;
    if let Some(user) = &origin.ownership.user_id {
        users::get(&controller.store, user)?;
    }
    if !origin.harms.contains(&finding.harm) && !finding.protected(&controller.store, &caller.principal)?.is_empty() {
        let text = format!("the project has changed during the run, which would now {}", finding.harm.action);
        return Err(
            ApiError::new(Code::Conflict, text).hint("run the command again, so that a person can confirm that")
        );
    }
    Ok(caller.with_harms(vec![finding.harm]))
}

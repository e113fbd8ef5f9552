//! Sets and removes autoscaling rules.

use controller_core::validate;
use types::app::{App, Autoscale, ScaleTarget};
use types::{ApiError, Code, Fault, ReleaseId};

use crate::changes::apps::settings::change_app;
use crate::changes::formations;
use crate::records::change::Caller;
use crate::records::state::Controller;
use crate::records::{self, jobs};

/// Set a rule. It is checked against the `first` release while the app has no current one.
pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    kind: &str,
    rule: &Autoscale,
    first: Option<&ReleaseId>,
) -> Result<App, ApiError> {
    validate::autoscale(rule)?;
    change_app(controller, caller, app, |app| {
        let Some(release) = app.release.as_ref().or(first) else {
            return Err(Fault::NothingToRun.error(format!("{} has nothing to run yet", app.name)));
        };
        let release = controller.release(release.as_str())?.value;
        let kind = check(controller, app, &release, kind, rule)?;
        app.autoscale.insert(kind, *rule);
        Ok(())
    })
}

/// The process type of a rule that fits a release.
pub(crate) fn check(
    controller: &Controller,
    app: &App,
    release: &types::app::Release,
    kind: &str,
    rule: &Autoscale,
) -> Result<types::ProcessType, ApiError> {
    let kind = jobs::known_type(release, kind)?;
    formations::check_counts(app, release, &[(kind.clone(), rule.max)].into())?;
    if matches!(rule.target, ScaleTarget::Requests(_)) && records::formations::service_of(app, release, &kind).is_none()
    {
        let error = ApiError::new(Code::Validation, format!("{kind} of {} receives no requests", app.name));
        return Err(error.hint("scale it by CPU usage: slipway autoscale set TYPE --max 5 --cpu 70"));
    }
    records::previews::check_jobs(&controller.store, app, rule.max as usize, "jobs")?;
    Ok(kind)
}

/// Remove a rule. The count stays as it is from now on.
pub(crate) fn remove(controller: &Controller, caller: &Caller, app: &str, name: &str) -> Result<App, ApiError> {
    change_app(controller, caller, app, |app| {
        let kind = app.autoscale.keys().find(|kind| kind.as_str() == name).cloned();
        let kind = kind.ok_or_else(|| {
            let error = ApiError::not_found("autoscaling of process type", name);
            error.hint("`slipway autoscale` lists the autoscaled process types")
        })?;
        app.autoscale.remove(&kind);
        Ok(())
    })
}

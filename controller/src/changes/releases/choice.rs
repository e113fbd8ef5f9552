//! Makes a release current without a deployment.

use api::objects::{ACTIVE_DEPLOYMENTS, APPS, FORMATIONS};
use types::app::{App, Release};
use types::{ApiError, Code};

use crate::changes::{self};
use crate::records::change::Caller;
use crate::records::change::{Change, json, now_text};
use crate::records::flynn;
use crate::records::jobs::tasks;
use crate::records::lookup::deployment_under_way;
use crate::records::state::Controller;

/// Make a release current without a deployment: for an app of which nothing runs.
pub(crate) fn choose(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    release: &str,
) -> Result<(App, Release), ApiError> {
    let ((app, release), _) = controller.writer.commit(caller, || {
        let mut app = controller.app(app)?.value;
        let release = controller.release_of(&app, release)?.value;
        changes::deployments::new::refuse_project(controller, &app, &release)?;
        changes::shared_volumes::check_start(controller, &caller.principal, &app, &release)?;
        if let Some(active) = ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])? {
            return Err(deployment_under_way(&app, active.value.as_str()));
        }
        let (formations, _) = FORMATIONS.list(&controller.store, &[app.id.as_str()])?;
        if formations.iter().any(|row| row.value.processes.values().any(|count| *count > 0)) {
            let error = ApiError::new(Code::Conflict, format!("app {} has jobs of another release", app.name));
            return Err(error.hint("deploy the release instead, which replaces them"));
        }
        let before = app.release.replace(release.id.clone());
        app.updated_at = Some(now_text());
        let change = Change::new().with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app));
        tasks::follow(controller, &app, &release)?;
        let shown = json(&flynn::app_release(&release, before.as_ref()));
        Ok((change.tell(Some(&app.id), "app_release", release.id.as_str(), shown), (app, release)))
    })?;
    Ok((app, release))
}

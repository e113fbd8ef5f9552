//! Checks and changes the settings in an app's record.

use api::controller::NewApp;
use controller_core::{retention, validate};
use types::ApiError;
use types::app::{App, Map};
use types::retention::ClusterRetention;
use types::rollout::Rollout;

use crate::records::apps::{self, system};
use crate::records::change::Caller;
use crate::records::change::{Change, json, now_text};
use crate::records::protection;
use crate::records::state::Controller;

pub(crate) fn check(new: &NewApp) -> Result<(), ApiError> {
    if let Some(meta) = &new.meta {
        validate::meta("meta", meta)?;
    }
    if let Some(rollout) = &new.rollout {
        validate::rollout(&rollout.over(&Rollout::default()), new.strategy.unwrap_or_default())?;
    }
    if let Some(seconds) = new.deploy_timeout {
        validate::deploy_timeout(seconds)?;
    }
    if let Some(keep) = new.keep {
        retention::check(&ClusterRetention { apps: keep, ..ClusterRetention::default() })?;
    }
    Ok(())
}

/// Validate metadata: the API cannot set or remove the marks of a system app, and keys that the platform reads must parse.
pub(crate) fn check_meta(meta: Option<&Map>, app: Option<&App>) -> Result<(), ApiError> {
    let Some(meta) = meta else { return Ok(()) };
    retention::check_meta(meta)?;
    for key in
        [types::app::META_SYSTEM_APP, system::META_CRITICAL, system::META_INSTALLED, types::datastore::META_DATASTORE]
    {
        let now = app.and_then(|app| app.meta.get(key));
        if meta.get(key) != now {
            return Err(ApiError::invalid(&format!("meta.{key}"), "can be set only by the platform"));
        }
    }
    Ok(())
}

/// Change an app with `edit`, and emit an event.
pub(crate) fn change_app(
    controller: &Controller,
    caller: &Caller,
    app: &str,
    edit: impl Fn(&mut App) -> Result<(), ApiError>,
) -> Result<App, ApiError> {
    let (app, _) = controller.writer.commit(caller, || {
        let mut app = controller.app(app)?.value;
        let old = app.clone();
        edit(&mut app)?;
        // Its own mark protects it in the trash, when the rest of its environment is gone.
        if app.meta.get(types::compose::META_PROJECT) != old.meta.get(types::compose::META_PROJECT) {
            app.protected = protection::is_protected(&controller.store, &app)?;
        }
        app.updated_at = Some(now_text());
        let mut change = Change::new().compared(&old, &app);
        if app.previews != old.previews {
            let [before, after] = [&old, &app].map(|one| one.previews.as_ref()?.password_sha256.as_ref());
            change = change.authored("previews", String::new(), Some(&app.id)).with_password(&app.id, before, after);
        }
        let change = change.with(|txn| apps::put(txn, &app)).tell(Some(&app.id), "app", app.id.as_str(), json(&app));
        Ok((change, app))
    })?;
    Ok(app)
}

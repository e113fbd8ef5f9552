//! Endpoints that list, change and delete apps.

pub(crate) mod garbage;
pub(crate) mod links;
pub(crate) mod rename;
pub(crate) mod summaries;

use api::controller::{Deleted, MetaUpdate, NewApp};
use controller_core::validate;
use rpc_server::serve::Call;
use types::access::{Grant, Role};
use types::app::{App, Map};
use types::{ApiError, Fault};

use crate::changes;
use crate::changes::apps::settings::{change_app, check, check_meta};
use crate::changes::container::META_PREFIX;
use crate::records::change::Caller;
use crate::records::jobs::template::is_system;
use crate::records::resources::datastores;
use crate::records::state::Controller;

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<App>, ApiError> {
    let is_system_wanted = match call.query("system") {
        Some("only") => Some(true),
        Some("none") => Some(false),
        None | Some("" | "all") => None,
        Some(_) => return Err(ApiError::invalid("system", "must be only, none or all")),
    };
    let is_wanted =
        |app: &App| is_system_wanted.is_none_or(|wanted| wanted == (is_system(app) || app.datastore().is_some()));
    let mut apps =
        crate::records::permissions::apps_of(&controller.store, &call.by().grant, |app| Some(app).filter(is_wanted))?;
    apps.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(apps)
}

/// The metadata of Compose gives an app the secrets and the ports of a project, so changing it needs the role that creates one.
fn check_compose_meta(call: &Call, meta: &Map, app: &App) -> Result<(), ApiError> {
    let by = call.by();
    let is_changed = |key: &&String| key.starts_with(META_PREFIX) && meta.get(*key) != app.meta.get(*key);
    let is_allowed = by.grant.includes(&Grant::new(Role::AppAdmin, []));
    let Some(key) = meta.keys().chain(app.meta.keys()).find(is_changed).filter(|_| !is_allowed) else { return Ok(()) };
    let text = format!("changing meta.{key} needs the role app-admin for all apps, which {} does not have", by.name);
    Err(Fault::RoleTooSmall.error(text).hint("send those keys back unchanged; `slipway project up` maintains them"))
}

pub(crate) fn update(controller: &Controller, call: &Call, new: &NewApp) -> Result<App, ApiError> {
    check(new)?;
    change_app(controller, &Caller::of(call), call.param(0), |app| {
        check_meta(new.meta.as_ref(), Some(app))?;
        if new.name.as_deref().is_some_and(|name| !name.is_empty() && name != app.name.as_str()) {
            return Err(ApiError::invalid("name", "cannot be changed here: use POST /apps/APP/rename"));
        }
        app.strategy = new.strategy.unwrap_or(app.strategy);
        app.deploy_timeout = new.deploy_timeout.unwrap_or(app.deploy_timeout);
        if let Some(change) = &new.rollout {
            app.rollout = change.over(&app.rollout);
        }
        validate::rollout(&app.rollout, app.strategy)?;
        app.keep = new.keep.unwrap_or_default().over(&app.keep);
        if let Some(meta) = &new.meta {
            check_compose_meta(call, meta, app)?;
            app.meta.clone_from(meta);
        }
        Ok(())
    })
}

pub(crate) fn meta_after(app: &App, new: &MetaUpdate) -> Map {
    let mut meta = if new.change.is_some() { app.meta.clone() } else { new.meta.clone() };
    for (name, value) in new.change.iter().flatten() {
        match value {
            Some(value) => drop(meta.insert(name.clone(), value.clone())),
            None => drop(meta.remove(name)),
        }
    }
    meta
}

pub(crate) fn set_meta(controller: &Controller, call: &Call, new: &MetaUpdate) -> Result<App, ApiError> {
    change_app(controller, &Caller::of(call), call.param(0), |app| {
        let meta = meta_after(app, new);
        validate::meta("meta", &meta)?;
        check_meta(Some(&meta), Some(app))?;
        check_compose_meta(call, &meta, app)?;
        app.meta = meta;
        Ok(())
    })
}

/// The first transaction hides the app and removes its desired state. Further ones move the rest to the trash or
/// remove it, the name last. The leader finishes them if this controller dies in between.
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let app = controller.app(call.param(0))?.value;
    if api::objects::RESOURCES.get(&controller.store, &[app.id.as_str()])?.is_some() {
        datastores::refuse(&app, "resource remove")?;
    }
    if app.preview.is_some() {
        return changes::previews::end(controller, call.into(), &app, "it was deleted");
    }
    let mut warnings = changes::routes::paths_of_others(controller, &app)?;
    if !call.flag("purge") {
        let mut deleted = changes::trash::delete::unshared_app(controller, call.into(), &app)?;
        deleted.warnings.append(&mut warnings);
        return Ok(deleted);
    }
    let resources = changes::trash::purge::resources_of(&controller.store, &app)?;
    let deleted = changes::apps::remove(controller, call.into(), &app)?;
    changes::trash::purge::belongings(controller, call.into(), &app.id)?;
    warnings.extend(changes::trash::purge::at_providers(controller, &resources));
    Ok(Deleted { warnings, ..deleted })
}

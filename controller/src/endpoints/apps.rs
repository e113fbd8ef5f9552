//! Creates apps with their name and default route, and deletes them with all their dependents.

pub(crate) mod garbage;
pub(crate) mod links;
pub(crate) mod rename;
pub(crate) mod summaries;

use api::controller::{Deleted, MetaUpdate, NewApp};
use api::objects::{APP_NAMES, SERVICES};
use controller_core::{names, retention, validate};
use rpc_server::serve::Call;
use stdx::Rng;
use store_client::StoreClient;
use types::access::{Grant, Role};
use types::app::{App, Map};
use types::retention::ClusterRetention;
use types::rollout::Rollout;
use types::{ApiError, AppId, AppName, Fault, ServiceName};

use crate::changes;
use crate::changes::container::META_PREFIX;
use crate::records::apps::{self, services, system};
use crate::records::change::{Change, json, now_text};
use crate::records::jobs::template::{is_system, service_name};
use crate::records::protection;
use crate::records::resources::datastores;
use crate::records::routes;
use crate::records::state::Controller;

/// Made names are tried this often before the rest of the name is made unique.
const NAME_TRIES: usize = 8;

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

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewApp) -> Result<App, ApiError> {
    create_with(controller, call, new, |change, _| Ok(change))
}

/// Check the caller's permission and the settings of a new app. Returns its name, if one is given.
pub(crate) fn check_new(call: &Call, new: &NewApp) -> Result<Option<AppName>, ApiError> {
    if !call.by().grant.apps.is_empty() {
        let text = format!("{} is limited to specific apps and cannot create apps", call.by().name);
        return Err(Fault::AppsAreGiven.error(text));
    }
    let given = new.name.as_deref().filter(|name| !name.is_empty());
    let given = given.map(apps::names::parse).transpose()?;
    check(new)?;
    check_meta(new.meta.as_ref(), None)?;
    Ok(given)
}

/// Create an app. `extend` adds to the same transaction.
pub(crate) fn create_with(
    controller: &Controller,
    call: &Call,
    new: &NewApp,
    extend: impl Fn(Change, &App) -> Result<Change, ApiError>,
) -> Result<App, ApiError> {
    let given = check_new(call, new)?;
    let visitors = new.visitors.clone().unwrap_or_default();
    crate::records::audience::check(controller, &visitors)?;
    let id = AppId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let mut rng = Rng::new(os::entropy::seed());
    let (app, _) = controller.writer.commit(call, || {
        let name = match &given {
            Some(name) => name.clone(),
            None => free_name(&controller.store, &mut rng)?,
        };
        apps::names::check_free(controller, &name, None)?;
        let service_prefix = apps::names::service_prefix(&controller.store, &id, &name)?;
        let usual = apps::blank(id.clone(), name);
        let app = App {
            meta: new.meta.clone().unwrap_or_default(),
            strategy: new.strategy.unwrap_or(usual.strategy),
            deploy_timeout: new.deploy_timeout.unwrap_or(usual.deploy_timeout),
            rollout: new.rollout.clone().unwrap_or_default().over(&usual.rollout),
            keep: new.keep.unwrap_or_default().over(&usual.keep),
            service_prefix,
            visitors: visitors.clone(),
            ..usual
        };
        let app = App { protected: protection::is_protected(&controller.store, &app)?, ..app };
        let change = apps::add(&app);
        let web = service_name(&app, "web");
        if let Some(owner) = web.as_ref().map(|web| owner_of(&controller.store, web)).transpose()?.flatten() {
            let text = format!("app name {} is unavailable: {}-web is a service of app {owner}", app.name, app.name);
            return Err(Fault::NameTaken.error(text));
        }
        let change = services::claim(&controller.store, change, &app, web)?;
        Ok((extend(routes::add_default(controller, change, &app)?, &app)?, app))
    })?;
    log::info!(app:% = app.name, id:% = app.id; "app created");
    Ok(app)
}

fn owner_of(store: &StoreClient, service: &ServiceName) -> Result<Option<String>, ApiError> {
    services::owned_by_another(store, None, service)
}

fn free_name(store: &StoreClient, rng: &mut Rng) -> Result<AppName, ApiError> {
    for _ in 0..NAME_TRIES {
        let name = names::generate(rng);
        let web = SERVICES.get(store, &[&format!("{name}-web")])?;
        if web.is_none() && APP_NAMES.get(store, &[name.as_str()])?.is_none() {
            return Ok(name);
        }
    }
    let name = format!("app-{:08x}", rng.below(1 << 32));
    Ok(AppName::parse(&name).expect("letters, a dash and digits are a name"))
}

fn check(new: &NewApp) -> Result<(), ApiError> {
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

/// The metadata of Compose gives an app the secrets and the ports of a project, so changing it needs the role that creates one.
fn check_compose_meta(call: &Call, meta: &Map, app: &App) -> Result<(), ApiError> {
    let by = call.by();
    let is_changed = |key: &&String| key.starts_with(META_PREFIX) && meta.get(*key) != app.meta.get(*key);
    let is_allowed = by.grant.includes(&Grant::new(Role::AppAdmin, []));
    let Some(key) = meta.keys().chain(app.meta.keys()).find(is_changed).filter(|_| !is_allowed) else { return Ok(()) };
    let text = format!("changing meta.{key} needs the role app-admin for all apps, which {} does not have", by.name);
    Err(Fault::RoleTooSmall.error(text).hint("send those keys back unchanged; `slipway compose up` maintains them"))
}

/// Change an app with `edit`, and emit an event.
pub(crate) fn change_app(
    controller: &Controller,
    call: &Call,
    edit: impl Fn(&mut App) -> Result<(), ApiError>,
) -> Result<App, ApiError> {
    let (app, _) = controller.writer.commit(call, || {
        let mut app = controller.app(call.param(0))?.value;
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

pub(crate) fn update(controller: &Controller, call: &Call, new: &NewApp) -> Result<App, ApiError> {
    check(new)?;
    change_app(controller, call, |app| {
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
    change_app(controller, call, |app| {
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
    if !call.flag("purge") {
        return changes::trash::delete::unshared_app(controller, call.into(), &app);
    }
    let resources = changes::trash::purge::resources_of(&controller.store, &app)?;
    let deleted = changes::apps::remove(controller, call.into(), &app)?;
    changes::trash::purge::belongings(controller, call.into(), &app.id)?;
    Ok(Deleted { warnings: changes::trash::purge::at_providers(controller, &resources), ..deleted })
}

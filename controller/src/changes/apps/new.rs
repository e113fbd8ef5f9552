//! Creates an app with its name and its default route.

use stdx::Rng;

use api::controller::NewApp;
use api::objects::{APP_NAMES, SERVICES};
use controller_core::names;
use store_client::StoreClient;
use types::app::App;
use types::{ApiError, AppId, AppName, Fault, ServiceName};

use super::settings::{check, check_meta};
use crate::records::apps::{self, services};
use crate::records::change::Caller;
use crate::records::change::Change;
use crate::records::jobs::template::service_name;
use crate::records::protection;
use crate::records::routes;
use crate::records::state::Controller;

/// Made names are tried this often before the rest of the name is made unique.
const NAME_TRIES: usize = 8;

pub(crate) fn create(controller: &Controller, caller: &Caller, new: &NewApp) -> Result<App, ApiError> {
    create_with(controller, caller, new, |change, _| Ok(change))
}

/// Check the caller's permission and the settings of a new app. Returns its name, if one is given.
pub(crate) fn check_new(caller: &Caller, new: &NewApp) -> Result<Option<AppName>, ApiError> {
    if !caller.principal.grant.apps.is_empty() {
        let text = format!("{} is limited to specific apps and cannot create apps", caller.principal.name);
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
    caller: &Caller,
    new: &NewApp,
    extend: impl Fn(Change, &App) -> Result<Change, ApiError>,
) -> Result<App, ApiError> {
    let given = check_new(caller, new)?;
    let visitors = new.visitors.clone().unwrap_or_default();
    crate::records::audience::check(controller, &visitors)?;
    let id = AppId::parse(&os::entropy::uuid()).expect("a UUID is an id");
    let mut rng = Rng::new(os::entropy::seed());
    let (app, _) = controller.writer.commit(caller, || {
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

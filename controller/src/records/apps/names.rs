//! The names that an app may take, and the host names that belong to the platform.

use api::objects::{APP_NAMES, APPS, SERVICES};
use store_client::StoreClient;
use types::app::App;
use types::{ApiError, AppId, AppName, Fault};

use crate::records::routes;
use crate::records::state::Controller;

/// The names below the cluster's domain at which clients expect the platform itself.
const PLATFORM_HOSTS: [&str; 2] = [api::controller::SERVICE, api::receiver::HOST];

/// Whether a host name is the cluster's domain or one of the platform's names below it.
pub(crate) fn is_reserved(host: &str, cluster_domain: &str) -> bool {
    let label = host.strip_suffix(cluster_domain).and_then(|start| start.strip_suffix('.'));
    host == cluster_domain || label.is_some_and(|label| PLATFORM_HOSTS.contains(&label))
}

pub(crate) fn parse(name: &str) -> Result<AppName, ApiError> {
    AppName::parse(name)
        .map_err(|error| Fault::NameInvalid.error(format!("name {name:?} is not valid: {}", error.rule)))
}

/// Refuse a name that another app has, that is reserved, or whose URL an app other than `app` answers.
pub(crate) fn check_free(controller: &Controller, name: &AppName, app: Option<&App>) -> Result<(), ApiError> {
    if let Some(taken) = APP_NAMES.get(&controller.store, &[name.as_str()])? {
        let error = Fault::NameTaken.error(format!("app name {name} is taken"));
        let is_gone = APPS.get(&controller.store, &[taken.value.as_str()])?.is_none();
        return Err(if is_gone {
            error.hint("the app of that name is being deleted: try again shortly")
        } else {
            error
        });
    }
    if PLATFORM_HOSTS.contains(&name.as_str()) {
        return Err(Fault::NameTaken.error(format!("app name {name} is reserved for the platform")));
    }
    // A name is looked up before an id, so this one would capture the requests for another app.
    if APPS.get(&controller.store, &[name.as_str()])?.is_some() {
        return Err(Fault::NameTaken.error(format!("app name {name} is the id of an app")));
    }
    let domain = format!("{name}.{}", controller.domain()?);
    let own = app.map(routes::parent_of);
    // A route below the name would share its cookies with the app.
    let mut all = routes::within(&controller.store, &domain)?.into_iter().map(|row| row.value);
    if let Some(route) = all.find(|route| Some(&route.parent_ref) != own.as_ref()) {
        let error =
            Fault::NameTaken.error(format!("app name {name} is taken: another app has a route for {}", route.domain));
        return Err(error.hint("choose another name, or have that app's admin remove the route"));
    }
    Ok(())
}

/// The service prefix for a new app. It needs one of its own if a renamed app has kept the services of its name.
pub(crate) fn service_prefix(store: &StoreClient, id: &AppId, name: &AppName) -> Result<Option<AppName>, ApiError> {
    let Some(owner) = SERVICES.get(store, &[&format!("{name}-web")])? else { return Ok(None) };
    let owner = APPS.get(store, &[owner.value.as_str()])?;
    if owner.is_none_or(|owner| owner.value.service_prefix() != name) {
        return Ok(None);
    }
    parse(&format!("{:.20}-{:.6}", name.as_str(), id.as_str()).replace("--", "-")).map(Some)
}

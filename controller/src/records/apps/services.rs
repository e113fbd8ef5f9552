//! Service name ownership: the first app that claims a name owns it until the app is deleted.
//!
//! `APP-TYPE` alone does not identify the owner: `shop-api-web` is the type `api-web` of `shop` and the type `web` of
//! `shop-api`. Instances are found by this name alone, so two owners would share their traffic.

use api::indexes::SERVICES_BY_APP;
use api::objects::{APPS, SERVICES};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::app::{App, Release};
use types::{ApiError, Fault, ServiceName};

use crate::limits::SERVICE_NAMES_MAX;
use crate::records::change::Change;
use crate::records::index::Lookup;
use crate::records::jobs::template;

/// The app that has a name, unless it is `app` itself.
pub(crate) fn owned_by_another(
    store: &StoreClient,
    app: Option<&App>,
    name: &ServiceName,
) -> Result<Option<String>, ApiError> {
    let row = SERVICES.get(store, &[name.as_str()])?;
    let Some(owner) = row.map(|row| row.value).filter(|owner| app.is_none_or(|app| app.id != *owner)) else {
        return Ok(None);
    };
    let app = APPS.get(store, &[owner.as_str()])?;
    Ok(Some(app.map_or_else(|| "that is being deleted".to_owned(), |row| row.value.name.to_string())))
}

/// Claim services for an app as a part of a change.
pub(crate) fn claim(
    store: &StoreClient,
    mut change: Change,
    app: &App,
    names: impl IntoIterator<Item = ServiceName>,
) -> Result<Change, ApiError> {
    let mut claimed = None;
    for name in names.into_iter().into_set() {
        if let Some(owner) = owned_by_another(store, Some(app), &name)? {
            let text = format!("service {name} belongs to app {owner}");
            return Err(Fault::NameTaken
                .error(text)
                .hint("use another process type or service name, or another app name"));
        }
        let key = SERVICES.key(&[name.as_str()]);
        if SERVICES.get(store, &[name.as_str()])?.is_none() {
            let count =
                || Lookup::new(store, &SERVICES, &SERVICES_BY_APP)?.entries(&[app.id.as_str()]).map(|all| all.len());
            if *claimed.insert(claimed.map_or_else(count, Ok)? + 1) > SERVICE_NAMES_MAX {
                let text = format!("app {} has used {SERVICE_NAMES_MAX} service names, which is the limit", app.name);
                return Err(Fault::OverLimit.error(text).hint("reuse the name of an earlier process type or service"));
            }
            change = change.with(|txn| SERVICES.put_in(txn.if_absent(&key), &[name.as_str()], &app.id));
        }
    }
    Ok(change)
}

/// The services that the jobs of a release offer.
pub(crate) fn of_release<'a>(app: &'a App, release: &'a Release) -> impl Iterator<Item = ServiceName> + 'a {
    let services = release.processes.iter().filter_map(|(one, spec)| template::service(app, one, spec));
    services.map(|service| service.name)
}

/// Whether an app may claim a name that nobody has.
pub(crate) fn may_claim(app: &App, name: &ServiceName) -> bool {
    let under = name.as_str().strip_prefix(app.service_prefix().as_str()).is_some_and(|rest| rest.starts_with('-'));
    under || ((app.is_system() || app.datastore().is_some()) && name.as_str() == app.name.as_str())
}

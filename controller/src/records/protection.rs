//! Decides which requests need a person's confirmation, and keeps those that wait for one.
//!
//! A refused request leaves a row. Once a person has confirmed that row in a browser, the same credential can make the same request.
//! The rows are no changes of an object, so they are written without the writer, and these checks can run anywhere.

use api::controller::Confirmation;
use api::dashboard::CONFIRM_PATH;
use api::indexes::{NO_APP, PROTECTED_APPS};
use api::objects::{APPS, CONFIRMATIONS, RESOURCES};
use store_client::StoreClient;
use types::access::Principal;
use types::app::App;
use types::compose::META_PROJECT;
use types::{ApiError, AppId, Fault};

use crate::limits::{CONFIRMATION_LASTS_MS, CONFIRMATIONS_MAX};
use crate::records::ids::digest;
use crate::records::index::Lookup;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{apps, dashboard};

/// An app with the others of its environment, which may share its volumes and databases.
pub(crate) fn environment(store: &StoreClient, app: &App) -> Result<Vec<App>, ApiError> {
    let members = app.meta.get(META_PROJECT).map(|name| apps::of_project(store, name)).transpose()?;
    Ok([app.clone()].into_iter().chain(members.into_iter().flatten().filter(|other| other.id != app.id)).collect())
}

/// Those of these apps that are protected. The app of a datastore stands for the apps that use it.
pub(crate) fn protected(store: &StoreClient, all: &[App]) -> Result<Vec<App>, ApiError> {
    let mut found: Vec<App> = Vec::new();
    for app in all {
        let resource = app.datastore().map(|_| RESOURCES.get(store, &[app.id.as_str()])).transpose()?.flatten();
        let users = resource.map(|row| find(store, &row.value.apps)).transpose()?;
        for user in users.unwrap_or_else(|| vec![app.clone()]) {
            if found.iter().all(|other| other.id != user.id) && is_protected(store, &user)? {
                found.push(user);
            }
        }
    }
    Ok(found)
}

/// Whether an app, or another of its environment, is protected.
pub(crate) fn is_protected(store: &StoreClient, app: &App) -> Result<bool, ApiError> {
    Ok(environment(store, app)?.iter().any(|member| member.protected))
}

/// Those of these apps that exist.
pub(crate) fn find(store: &StoreClient, ids: &[AppId]) -> Result<Vec<App>, ApiError> {
    ids.iter().filter_map(|id| find_app_by_id(store, id).transpose()).map(|row| Ok(row?.value)).collect()
}

/// Require a confirmation if one of these apps is protected. `action` must name everything that the request destroys.
pub(crate) fn check(controller: &Controller, by: &Principal, apps: &[App], action: &str) -> Result<(), ApiError> {
    if by.origin.is_person {
        return Ok(());
    }
    let apps = protected(&controller.store, apps)?;
    let ids = Vec::from_iter(apps.iter().map(|app| app.id.clone()));
    apps.first().map_or(Ok(()), |app| require(controller, by, (app, ids), action))
}

/// The same for one app. The action is followed by its name.
pub(crate) fn check_app(controller: &Controller, by: &Principal, app: &App, action: &str) -> Result<(), ApiError> {
    check(controller, by, std::slice::from_ref(app), &format!("{action} {}", app.name))
}

/// The same for the apps of a resource.
pub(crate) fn check_users(
    controller: &Controller,
    by: &Principal,
    apps: &[AppId],
    action: &str,
) -> Result<(), ApiError> {
    let apps = find(&controller.store, apps)?;
    let names = Vec::from_iter(apps.iter().map(|app| app.name.as_str())).join(", ");
    check(controller, by, &apps, &format!("{action}, which {names} uses"))
}

/// Require a cluster admin's confirmation if any app is protected. This is for settings that all apps rely on, and for everything
/// by which a token could become root on a host, or a person.
pub(crate) fn check_cluster(controller: &Controller, by: &Principal, action: &str) -> Result<(), ApiError> {
    if by.origin.is_person {
        return Ok(());
    }
    let protected =
        Lookup::new(&controller.store, &APPS, &PROTECTED_APPS)?.find(NO_APP, |row| Ok(row.value.protected))?;
    protected.map_or(Ok(()), |row| require(controller, by, (&row.value, Vec::new()), action))
}

/// The start of the ids of a caller's rows.
pub(crate) fn prefix(by: &Principal) -> String {
    digest(by.origin.credential.as_ref().map_or(&by.name, |id| id.as_str()))[..12].to_owned()
}

/// `app` is named in the error, and an admin of all `apps` can confirm.
fn require(
    controller: &Controller,
    by: &Principal,
    (app, apps): (&App, Vec<AppId>),
    action: &str,
) -> Result<(), ApiError> {
    let (store, now_ms) = (&controller.store, os::clock::wall().unix_millis());
    let id = format!("{}{:.20}", prefix(by), digest(&format!("{apps:?} {action}")));
    let mut rows = CONFIRMATIONS.rows(store.scan(&CONFIRMATIONS.key(&[&prefix(by)]))).collect::<Result<Vec<_>, _>>()?;
    match rows.iter().find(|row| row.id == id && now_ms < row.value.expires_ms) {
        Some(row) if row.value.confirmed_by.is_some() => return Ok(()),
        Some(_) => {}
        None => {
            rows.sort_by_key(|row| std::cmp::Reverse(row.value.expires_ms));
            rows.iter()
                .skip(CONFIRMATIONS_MAX - 1)
                .try_for_each(|row| CONFIRMATIONS.delete(store, &[&row.id]).map(drop))?;
            let confirmation = Confirmation {
                id: id.clone(),
                action: os::text::printable(action, 1_000),
                apps,
                requested_by: by.name.clone(),
                confirmed_by: None,
                expires_ms: now_ms + CONFIRMATION_LASTS_MS,
            };
            CONFIRMATIONS.put(store, &[&id], &confirmation, None)?;
        }
    }
    let action = os::text::printable(action, 300);
    let error = Fault::ConfirmationRequired
        .error(format!("app {} is protected, so a person has to confirm this: {action}", app.name));
    Err(error.hint(match dashboard::address(controller) {
        Ok(address) => format!(
            "confirm it at {}{CONFIRM_PATH}{id} and repeat the request, or run it as root on a host",
            address.origin
        ),
        Err(_) => "this cluster has no dashboard, so run it as root on a host".to_owned(),
    }))
}

/// Delete the rows that have expired.
pub(crate) fn expire(store: &StoreClient) -> Result<(), ApiError> {
    let now_ms = os::clock::wall().unix_millis();
    let expired = CONFIRMATIONS.select(store, |row| (row.value.expires_ms <= now_ms).then_some(row.id))?;
    Ok(expired.iter().try_for_each(|id| CONFIRMATIONS.delete(store, &[id]).map(drop))?)
}

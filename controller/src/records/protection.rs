//! Finds the apps that are protected. `harms` decides what a request may do to them.

use api::indexes::{NO_APP, PROTECTED_APPS};
use api::objects::{APPS, RESOURCES, SETTINGS, STRICT_SETTING, Setting};
use store_client::StoreClient;
use types::app::App;
use types::compose::META_PROJECT;
use types::{ApiError, AppId};

use crate::records::apps;
use crate::records::change::Change;
use crate::records::index::Lookup;
use crate::records::lookup::find_app_by_id;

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

/// One protected app, if there is any.
pub(crate) fn any(store: &StoreClient) -> Result<Option<App>, ApiError> {
    Ok(Lookup::new(store, &APPS, &PROTECTED_APPS)?.find(NO_APP, |row| Ok(row.value.protected))?.map(|row| row.value))
}

/// Whether the cluster refuses what releases have allowed to tokens and to the role `app-preview`. A new one does.
pub(crate) fn is_strict(store: &StoreClient) -> Result<bool, ApiError> {
    Ok(SETTINGS.get(store, &[STRICT_SETTING])?.is_some())
}

pub(crate) fn set_strictness(change: Change, wanted: &api::controller::Strictness) -> Change {
    change.with(|txn| match wanted.strict {
        true => SETTINGS.put_in(txn, &[STRICT_SETTING], &Setting { value: "yes".to_owned() }),
        false => txn.delete(&SETTINGS.key(&[STRICT_SETTING])),
    })
}

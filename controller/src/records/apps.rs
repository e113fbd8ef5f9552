//! App records.

pub(crate) mod names;
pub(crate) mod services;
pub(crate) mod system;

use std::collections::BTreeMap;

use api::indexes::{PROJECT_APPS, project_key};
use api::objects::{APP_NAMES, APPS};
use store_client::StoreClient;
use store_client::Txn;
use types::ApiError;
use types::app::{App, Map};
use types::compose::META_PROJECT;
use types::retention::Retention;
use types::rollout::Rollout;
use types::{AppId, AppName};

use crate::records::change::{Change, json, now_text};
use crate::records::index;

/// A new app with default settings.
pub(crate) fn blank(id: AppId, name: AppName) -> App {
    let now = Some(now_text());
    App {
        id,
        name,
        meta: Map::new(),
        strategy: types::app::Strategy::default(),
        release: None,
        deploy_timeout: 120,
        wake: BTreeMap::new(),
        autoscale: BTreeMap::new(),
        tags: BTreeMap::new(),
        rollout: Rollout::default(),
        keep: Retention::default(),
        replaced_volumes: BTreeMap::new(),
        service_prefix: None,
        protected: false,
        detected_ports: [].into(),
        visitors: types::audience::Audience::default(),
        previews: None,
        preview: None,
        created_at: now.clone(),
        updated_at: now,
    }
}

/// The change that makes an app and gives it its name.
pub(crate) fn add(app: &App) -> Change {
    add_to(Change::new(), app)
}

/// The same as a part of another change.
pub(crate) fn add_to(change: Change, app: &App) -> Change {
    let change = if app.visitors.is_default() { change } else { publish_visitors(change, app) };
    change.with(|txn| put(txn, app)).with(|txn| APP_NAMES.put_in(txn, &[app.name.as_str()], &app.id)).tell(
        Some(&app.id),
        "app",
        app.id.as_str(),
        json(app),
    )
}

/// Add the routers' rows to the change that writes an app with new visitors.
pub(crate) fn publish_visitors(change: Change, app: &App) -> Change {
    let change = change.with(|txn| api::router::VISITORS.put_in(txn, &[app.id.as_str()], &app.visitors));
    if app.visitors.login { super::logins::put_app(change, app) } else { change }
}

pub(crate) fn put(txn: Txn, app: &App) -> Txn {
    APPS.put_in(txn, &[app.id.as_str()], app)
}

/// The apps whose metadata names a Compose project.
pub(crate) fn of_project(store: &StoreClient, name: &str) -> Result<Vec<App>, ApiError> {
    let apps = index::rows(store, &APPS, &PROJECT_APPS, &project_key(name))?.into_iter().map(|row| row.value);
    Ok(apps.filter(|app| app.meta.get(META_PROJECT).is_some_and(|own| own == name)).collect())
}

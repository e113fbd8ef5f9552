//! The indexes of the controller's tables, by which a request finds the rows that concern it.
//!
//! An earlier version writes rows without their entries. The controller notices that, repairs the indexes, and scans the tables
//! until it has.

use store_client::index::Index;
use store_client::{StoreClient, StoreError};
use types::AppId;
use types::access::{Grant, Ownership, Role};
use types::app::{App, Artifact, Event, ImageScope, SshKey};
use types::compose::{META_ENVIRONMENT, META_PROJECT, base_name};
use types::provider::Resource;
use types::route::Route;
use types::sink::Sink;
use types::trash::TrashRecord;

use crate::objects::{self, PushedLayer, TokenRecord};
use crate::releases::RELEASE_ROWS;
pub use crate::releases::{RELEASES_BY_ARTIFACT, RELEASES_BY_MOUNT};

/// The key of rows that belong to no single app.
pub const NO_APP: &str = "-";

/// The key of TCP routes in [`ROUTES_BY_ZONE`].
pub const TCP: &str = ":tcp";

/// The first part of the keys of [`IMAGES`], and the key of the images whose names any app may resolve.
pub const ALL_IMAGES: &str = "named";
/// See [`ALL_IMAGES`].
pub const OPEN_IMAGES: &str = "named/open";

/// The size of an event's data from which it is in [`LARGE_EVENTS`].
pub const LARGE_EVENT_BYTES: usize = 4 << 10;

/// An upload for more apps than this is found under [`NO_APP`].
const UPLOAD_APPS_MAX: usize = 16;

/// Previews by their parent, and by their group.
pub const PREVIEWS: Index<App> = Index::new("objects/index/previews/", |app| {
    app.preview
        .iter()
        .flat_map(|preview| [&preview.parent].into_iter().chain(&preview.group))
        .map(ToString::to_string)
        .collect()
});

/// Apps by the [`project_key`] of their Compose project, and those of a named environment also by its [`environments_key`].
pub const PROJECT_APPS: Index<App> = Index::new("objects/index/project-apps/", project_keys);

fn project_keys(app: &App) -> Vec<String> {
    let Some(name) = app.meta.get(META_PROJECT) else { return Vec::new() };
    let base = Some(base_name(name, app.meta.get(META_ENVIRONMENT).map(String::as_str))).filter(|base| base != name);
    base.map(environments_key).into_iter().chain([project_key(name)]).collect()
}

/// Protected apps, under [`NO_APP`].
pub const PROTECTED_APPS: Index<App> =
    Index::new("objects/index/protected-apps/", |app| Vec::from_iter(app.protected.then(|| NO_APP.to_owned())));

/// Routes by their app.
pub const ROUTES_BY_APP: Index<Route> =
    Index::new("objects/index/app-routes/", |route| Vec::from_iter(route.app().map(String::from)));

/// Routes by the [`zone_key`] of their domain, so that a lookup finds a name and all names below it.
pub const ROUTES_BY_ZONE: Index<Route> =
    Index::new("objects/index/zone-routes/", |route| vec![zone_key(&route.domain)]);

/// Resources by the apps that use them or are linked to them.
pub const RESOURCES_BY_APP: Index<Resource> = Index::new("objects/index/app-resources/", |resource| {
    let linked = resource.linked.iter().filter(|app| !resource.apps.contains(app));
    resource.apps.iter().chain(linked).map(AppId::to_string).collect()
});

/// Service names by their owner.
pub const SERVICES_BY_APP: Index<AppId> = Index::new("objects/index/app-services/", |app| vec![app.to_string()]);

/// Artifacts by their layers.
pub const ARTIFACTS_BY_LAYER: Index<Artifact> =
    Index::new("objects/index/layer-artifacts/", |artifact| artifact.layers.iter().map(ToString::to_string).collect());

/// Artifacts by the first of their apps.
pub const ARTIFACTS_BY_APP: Index<Artifact> =
    Index::new("objects/index/app-artifacts/", |artifact| Vec::from_iter(artifact.apps.first().map(AppId::to_string)));

/// Named images: under [`images_key`] if only their own apps resolve their names, and otherwise under [`OPEN_IMAGES`].
pub const IMAGES: Index<Artifact> = Index::new("objects/index/images/", |artifact| match &artifact.image {
    _ if !artifact.is_named_image() => Vec::new(),
    Some(image) if image.scope == ImageScope::Apps && !artifact.apps.is_empty() => {
        artifact.apps.iter().map(images_key).collect()
    }
    _ => vec![OPEN_IMAGES.to_owned()],
});

/// Uploads by the apps whose quota they count against.
pub const UPLOADS_BY_APP: Index<PushedLayer> =
    Index::new("objects/index/app-uploads/", |pushed| match pushed.apps.len() {
        1..=UPLOAD_APPS_MAX => pushed.apps.iter().map(AppId::to_string).collect(),
        _ => vec![NO_APP.to_owned()],
    });

/// Tokens by their [`holders`].
pub const TOKENS_BY_HOLDER: Index<TokenRecord> =
    Index::new("objects/index/holder-tokens/", |record| holders(&record.token.grant, &record.token.ownership));

/// SSH keys by their [`holders`].
pub const KEYS_BY_HOLDER: Index<SshKey> =
    Index::new("objects/index/holder-keys/", |key| holders(&key.grant, &key.ownership));

/// Log sinks by their app, or [`NO_APP`].
pub const SINKS_BY_APP: Index<Sink> = Index::new("objects/index/app-sinks/", |sink| vec![app_key(sink.app.as_ref())]);

/// Alert destinations by their id alone.
pub const DESTINATIONS_BY_ID: Index<crate::alerts::DestinationRecord> =
    Index::new("objects/index/destinations/", |record| vec![record.id.clone()]);

/// Records of the trash by the ids of their owners and of their resource. A deleted app is also under its keys of [`PROJECT_APPS`].
pub const TRASH_BY_OBJECT: Index<TrashRecord> = Index::new("objects/index/object-trash/", |record| {
    let resource = record.resource.iter().map(|resource| resource.id.to_string());
    let projects = record.app.iter().flat_map(|deleted| project_keys(&deleted.app));
    record.owners.iter().map(|app| app.id.to_string()).chain(resource).chain(projects).collect()
});

/// The first part of the keys of [`LARGE_EVENTS`].
pub const ALL_EVENTS: &str = "of";

/// Large events by [`ALL_EVENTS`] and their app, or [`NO_APP`].
pub const LARGE_EVENTS: Index<Event> = Index::new("objects/index/large-events/", |event| {
    Vec::from_iter(
        (event.data.len() >= LARGE_EVENT_BYTES).then(|| format!("{ALL_EVENTS}/{}", app_key(event.app.as_ref()))),
    )
});

/// The key of an app, or [`NO_APP`].
#[must_use]
pub fn app_key(app: Option<&AppId>) -> String {
    app.map_or(NO_APP, AppId::as_str).to_owned()
}

/// The key of a Compose project. Its name is metadata, and so any text.
#[must_use]
pub fn project_key(name: &str) -> String {
    format!("={}", name.chars().take(100).collect::<String>().replace('/', "_"))
}

/// The key of the environments of a project, other than production.
#[must_use]
pub fn environments_key(name: &str) -> String {
    format!("+{}", project_key(name))
}

/// The key of an app's own images.
#[must_use]
pub fn images_key(app: &AppId) -> String {
    format!("{ALL_IMAGES}/apps/{app}")
}

/// A domain's labels from the top down; [`TCP`] for no domain.
#[must_use]
pub fn zone_key(domain: &str) -> String {
    if domain.is_empty() { TCP.to_owned() } else { Vec::from_iter(domain.rsplit('.')).join("/") }
}

/// The party whose limits a credential counts against: its first app, those with a role for all apps, or the operators.
#[must_use]
pub fn holder(grant: &Grant) -> String {
    match grant.apps.first() {
        _ if grant.role == Role::ClusterAdmin || grant.is_metrics() => ":cluster".to_owned(),
        app => app_key(app),
    }
}

/// The key of the credentials that end with a user or a token.
#[must_use]
pub fn owner(ownership: &Ownership) -> Option<String> {
    let user = ownership.user_id.as_ref().map(|id| format!(":user:{id}"));
    user.or_else(|| ownership.parent_token.as_ref().map(|id| format!(":token:{id}")))
}

/// The keys of a credential: its [`owner`], and its [`holder`] unless it is a user's.
#[must_use]
pub fn holders(grant: &Grant, ownership: &Ownership) -> Vec<String> {
    owner(ownership).into_iter().chain(ownership.user_id.is_none().then(|| holder(grant))).collect()
}

/// Repair all indexes; returns the number of entries that were added or deleted.
///
/// # Errors
/// When the store does not answer.
pub fn repair(store: &StoreClient) -> Result<usize, StoreError> {
    Ok(objects::APPS.repair_indexes(store)?
        + objects::ARTIFACTS.repair_indexes(store)?
        + objects::EVENTS.repair_indexes(store)?
        + objects::PUSHED.repair_indexes(store)?
        + objects::RESOURCES.repair_indexes(store)?
        + objects::ROUTES.repair_indexes(store)?
        + objects::SERVICES.repair_indexes(store)?
        + objects::SINKS.repair_indexes(store)?
        + objects::SSH_KEYS.repair_indexes(store)?
        + objects::TOKENS.repair_indexes(store)?
        + objects::TRASH.repair_indexes(store)?
        + crate::alerts::DESTINATIONS.repair_indexes(store)?
        + RELEASE_ROWS.repair_indexes(store)?)
}

//! Datastore records: the desired state and the state that the members report.

use api::datastore::{self, ARCHIVE, WANTED, WANTED_ID};
use api::objects::{GARBAGE, PROVIDERS};
use store_client::{Repeat, StoreClient, Txn};
use types::app::{App, Release};
use types::datastore::{Datastore, Kind, Member, View};
use types::preview::META_TEMPORARY;
use types::provider::{Provider, Resource};
use types::{ApiError, AppId, ArtifactId, Fault};

use crate::records::apps;
use crate::records::change::{By, Change, Writer, now_text};
use crate::records::ids::uuid_of;
use crate::records::lookup::find_app_by_id;
use crate::records::previews;
use crate::records::state::Controller;

/// Variables of a datastore's release.
pub(crate) const SECRET: &str = "DATASTORE_SECRET";
pub(crate) const BACKUP_URL: &str = "BACKUP_URL";
pub(crate) const BACKUP_KEY: &str = "BACKUP_KEY";

/// Rows of an archive removed in one transaction, with two writes each.
const OBJECTS_PER_TXN: usize = 60;

/// The name of a built-in provider while a user's provider has the engine's name.
pub(crate) fn second_name(kind: Kind) -> String {
    format!("slipway-{}", kind.as_str())
}

/// Register the built-in providers that are missing.
///
/// # Errors
/// When the store write fails.
pub fn install_providers(store: &StoreClient) -> Result<(), ApiError> {
    let installed = Writer::new(store.clone()).commit(By::Platform, || {
        let known = PROVIDERS.list(store, &[])?.0;
        let missing = Kind::ALL.into_iter().filter(|kind| known.iter().all(|row| row.value.built_in() != Some(*kind)));
        let txn = missing.fold(Txn::new(), |txn, kind| {
            let name = kind.as_str();
            let is_taken = known.iter().any(|row| row.value.name == name);
            // The same id in every cluster, so that resources of a backup find it.
            let (id, now) = (uuid_of(name).parse().expect("a UUID is an id"), Some(now_text()));
            let provider = Provider {
                id,
                name: if is_taken { second_name(kind) } else { name.to_owned() },
                url: format!("{}{name}", Provider::BUILT_IN),
                created_at: now.clone(),
                updated_at: now,
            };
            PROVIDERS.put_in(txn, &[provider.id.as_str()], &provider)
        });
        Ok((Change::new().with(|_| txn), ()))
    });
    installed.map(drop)
}

/// Reject an operation for ordinary apps if the app is a datastore.
pub(crate) fn refuse(app: &App, instead: &str) -> Result<(), ApiError> {
    let error = || {
        Fault::PartOfPlatform
            .error(format!("app {} is a datastore", app.name))
            .hint(format!("use `slipway {instead}` in an app that has it"))
    };
    app.datastore().map_or(Ok(()), |_| Err(error()))
}

pub(crate) fn view(controller: &Controller, id: &str) -> Result<View, ApiError> {
    datastore::view(&controller.store, id)?.ok_or_else(|| ApiError::not_found("datastore", id))
}

/// The app of a datastore, and its release with the values sealed.
pub(crate) fn running(controller: &Controller, id: &AppId) -> Result<(App, Release), ApiError> {
    let app =
        find_app_by_id(&controller.store, id)?.ok_or_else(|| ApiError::not_found("datastore", id.as_str()))?.value;
    let release = controller.release_of(&app, api::controller::CURRENT)?.value;
    Ok((app, release))
}

pub(crate) fn want(change: Change, wanted: &Datastore) -> Change {
    change.with(|txn| WANTED.put_in(txn, &[wanted.app.as_str(), WANTED_ID], wanted))
}

/// Keep previews and other apps from sharing a resource, and make the datastore of a preview temporary.
pub(crate) fn follow_owner(
    controller: &Controller,
    change: Change,
    resource: &Resource,
    app: &App,
) -> Result<Change, ApiError> {
    let store = &controller.store;
    let view = datastore::view(store, resource.id.as_str())?;
    let mut is_temporary = view.as_ref().is_some_and(|view| view.wanted.temporary);
    let mut is_shared = false;
    for user in &resource.apps {
        let user = find_app_by_id(store, user)?.map(|row| row.value);
        is_temporary |= user.as_ref().is_some_and(|user| user.preview.is_some());
        // The services of one preview end together.
        is_shared |=
            previews::group_of(app).is_none_or(|group| user.as_ref().and_then(previews::group_of) != Some(group));
    }
    if (is_temporary && app.preview.is_none()) || (is_shared && app.preview.is_some()) {
        return Err(not_for_previews());
    }
    let Some(view) = view.filter(|_| app.preview.is_some() && !is_temporary) else { return Ok(change) };
    let mut own = running(controller, &view.wanted.app)?.0;
    own.meta.insert(META_TEMPORARY.to_owned(), "true".to_owned());
    Ok(want(change.with(|txn| apps::put(txn, &own)), &Datastore { temporary: true, ..view.wanted }))
}

pub(crate) fn not_for_previews() -> ApiError {
    Fault::Conflict
        .error("a preview cannot share a resource with another app")
        .hint("`slipway resource add` gives an app one of its own")
}

/// Remove the rows of one that is being deleted, and its backups unless they are in a bucket.
pub(crate) fn remove_rest(store: &StoreClient, app: &App) -> Result<(), ApiError> {
    let Some(kind) = app.datastore() else { return Ok(()) };
    let names = Datastore::new(app.id.clone(), app.name.clone(), kind).services();
    let txn =
        names.iter().fold(Txn::new(), |txn, (name, _)| txn.delete(&api::discovery::SERVICES.key(&[name.as_str()])));
    store.txn(txn.delete_prefix(&datastore::prefix(app.id.as_str())), Repeat::Harmless)?;
    for rows in ARCHIVE.list(store, &[app.id.as_str()])?.0.chunks(OBJECTS_PER_TXN) {
        let txn = rows.iter().fold(Txn::new(), |txn, row| {
            GARBAGE.put_in(txn.delete(&ARCHIVE.key(&[&row.id])), &[row.value.as_str()], &0)
        });
        store.txn(txn, Repeat::Harmless)?;
    }
    Ok(())
}

pub(crate) fn not_now(view: &View, why: &str) -> ApiError {
    let hint = format!("`slipway {} info` shows the state of each member", view.wanted.kind.engine().command);
    Fault::DatastoreNotReady.error(format!("{} {why}", view.wanted.name)).hint(hint)
}

pub(crate) fn serving(view: &View) -> Result<&Member, ApiError> {
    view.serving().ok_or_else(|| not_now(view, "has no primary that accepts writes"))
}

/// Whether these are the artifacts of a datastore that an app uses.
pub(crate) fn lends(
    controller: &Controller,
    app: &types::app::App,
    artifacts: &[ArtifactId],
) -> Result<bool, ApiError> {
    let links = api::cell::LINKS.get(&controller.store, &[app.id.as_str()])?.map(|row| row.value).unwrap_or_default();
    let mut linked = links.iter().filter_map(|id| running(controller, id).ok());
    Ok(linked.any(|(other, release)| other.datastore().is_some() && release.artifacts == artifacts))
}

/// Whether an app is a datastore whose members move by replication, and not with their volumes.
pub(crate) fn replicates(store: &store_client::StoreClient, app: &App) -> Result<bool, ApiError> {
    if app.datastore().is_none() {
        return Ok(false);
    }
    let wanted = api::datastore::WANTED.get(store, &[app.id.as_str(), api::datastore::WANTED_ID])?;
    Ok(wanted.is_some_and(|row| row.value.replicates()))
}

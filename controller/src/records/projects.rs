//! Reads the records of projects, their revisions, and the files of those.

use api::objects::{PROJECTS, REVISION_FILES, REVISION_FILES_OWNER, REVISIONS, TRASH};
use controller_core::compose::{self, Cluster};
use store_client::StoreClient;
use store_client::table::Row;
use types::app::App;
use types::compose::ComposeProject;
use types::project::{Project, Revision};
use types::trash::{TrashRecord, TrashState};
use types::{ApiError, AppId};

use crate::records::change::event_key;
use crate::records::sealed_json::SealedJson;
use crate::records::state::Controller;
use crate::records::trash;

pub(crate) const FILES: SealedJson = SealedJson { table: REVISION_FILES, owner: REVISION_FILES_OWNER };

/// The record of the project that these apps are. One that shares no app with them is of an earlier project of that name, which may
/// have been somebody else's.
pub(crate) fn of(store: &StoreClient, name: &str, cluster: &Cluster) -> Result<Option<Project>, ApiError> {
    if cluster.members.is_empty() {
        return Ok(None);
    }
    let record = PROJECTS.get(store, &[name])?.map(|row| row.value);
    Ok(record.filter(|record| cluster.members.values().any(|member| record.apps.contains(&member.app.id))))
}

pub(crate) fn revision(store: &StoreClient, name: &str, number: u64) -> Result<Option<Revision>, ApiError> {
    Ok(REVISIONS.get(store, &[name, &event_key(number)])?.map(|row| row.value))
}

/// The revision that runs.
pub(crate) fn latest(store: &StoreClient, name: &str, cluster: &Cluster) -> Result<Option<Revision>, ApiError> {
    match of(store, name, cluster)? {
        Some(record) => revision(store, name, record.revision),
        None => Ok(None),
    }
}

/// The revisions of a project, oldest first.
pub(crate) fn revisions(store: &StoreClient, name: &str) -> Result<Vec<Revision>, ApiError> {
    Ok(REVISIONS.list(store, &[name])?.0.into_iter().map(|row| row.value).collect())
}

/// The file of a revision, unless the key that sealed it is lost.
pub(crate) fn file(
    controller: &Controller,
    store: &StoreClient,
    name: &str,
    number: u64,
) -> Result<Option<ComposeProject>, ApiError> {
    FILES.get(controller, store, [name, &event_key(number)])
}

/// The app of a service in the trash, with its record, unless it has data. Only a person brings that back.
pub(crate) fn deleted_service(store: &StoreClient, id: &AppId) -> Result<Option<(Row<TrashRecord>, App)>, ApiError> {
    let Some(row) = TRASH.get(store, &[id.as_str()])? else { return Ok(None) };
    let Some(app) = row.value.app.as_ref().map(|deleted| deleted.app.clone()) else { return Ok(None) };
    let has_data = compose::is_managed(&app)
        || row.value.volumes.iter().any(|volume| !volume.within(id).starts_with("build-cache"))
        || trash::of_owner(store, id)?.iter().any(|other| other.value.follows_app);
    let is_kept = matches!(row.value.state, TrashState::Kept | TrashState::Deleting);
    Ok(if is_kept && !has_data { Some((row, app)) } else { None })
}

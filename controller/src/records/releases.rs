//! Release records.

pub(crate) mod bases;
pub(crate) mod builds;

use std::collections::{BTreeMap, BTreeSet};

use api::objects::APP_RELEASES;
use api::releases::{RELEASE_ROWS, Reader, StoredRelease};
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::Row;
use types::app::{App, Map, Release};
use types::secret::hide;
use types::{ApiError, AppId, ArtifactId, ReleaseId};

use crate::records::change::{Change, json};
use crate::records::lookup;

/// The release as events tell of it: the names of its environment, not the values.
pub(crate) fn without_secrets(release: &Release) -> Release {
    let mut shown = release.clone();
    shown.env = hide(&shown.env);
    for spec in shown.processes.values_mut() {
        spec.env = hide(&spec.env);
    }
    shown
}

/// The number and the id of an app's latest release, which may have been deleted.
fn latest(store: &StoreClient, app: &AppId) -> Result<Option<(u64, ReleaseId)>, ApiError> {
    let numbers = store.scan(&APP_RELEASES.key(&[app.as_str(), ""])).backwards().expecting(1);
    let row = APP_RELEASES.rows(numbers).next().transpose()?;
    Ok(row.and_then(|row| Some((row.id.rsplit('/').next()?.parse().ok()?, row.value))))
}

/// The number that an app's next release gets.
pub(crate) fn next_version(store: &StoreClient, app: &App) -> Result<u64, ApiError> {
    Ok(latest(store, &app.id)?.map_or(0, |(version, _)| version) + 1)
}

/// Add a release to a change.
pub(crate) fn add(store: &StoreClient, change: Change, release: &Release) -> Result<Change, ApiError> {
    let (app, id) = (release.app_id.as_str(), release.id.as_str());
    let previous = latest(store, &release.app_id)?.map(|(_, id)| id);
    Ok(bases::write(store, change, release, previous.as_ref())?
        .with(|txn| APP_RELEASES.put_in(txn, &[app, &lookup::version_key(release.version)], &release.id))
        .tell(Some(&release.app_id), "release", id, json(&without_secrets(release))))
}

/// The rows of an app's releases, newest first, read one at a time.
pub(crate) fn rows<'a>(
    store: &'a StoreClient,
    app: &AppId,
) -> impl Iterator<Item = Result<Row<StoredRelease>, ApiError>> + use<'a> {
    let numbers = APP_RELEASES.rows(store.scan(&APP_RELEASES.key(&[app.as_str(), ""])).backwards());
    let row = |number: Row<ReleaseId>| RELEASE_ROWS.get(store, &[number.value.as_str()]);
    numbers.filter_map(move |number| number.and_then(row).map_err(ApiError::from).transpose())
}

/// An app's releases, newest first, read one at a time: together they can take hundreds of megabytes.
pub(crate) fn of_app<'a>(
    store: &'a StoreClient,
    app: &App,
) -> impl Iterator<Item = Result<Release, ApiError>> + use<'a> {
    let mut reader = Reader::new(store);
    let mut whole = move |row| Ok(reader.complete(row)?.map(|row| row.value));
    rows(store, &app.id).filter_map(move |row| row.and_then(&mut whole).transpose())
}

/// The same without variables, files, metadata and process types.
pub(crate) fn outlines(store: &StoreClient, app: &AppId) -> Result<Vec<Release>, ApiError> {
    rows(store, app).map(|row| Ok(outline(row?.value.own))).collect()
}

pub(crate) fn outline(release: Release) -> Release {
    Release { env: Map::new(), files: Map::new(), meta: Map::new(), processes: BTreeMap::new(), ..release }
}

/// The artifacts of an app's releases.
pub(crate) fn artifacts(store: &StoreClient, app: &AppId) -> Result<BTreeSet<ArtifactId>, ApiError> {
    Ok(outlines(store, app)?.into_iter().flat_map(|release| release.artifacts).into_set())
}

/// The newest release of an app whose outline is wanted.
pub(crate) fn find(
    store: &StoreClient,
    app: &App,
    is_wanted: impl Fn(&Release) -> bool,
) -> Result<Option<Release>, ApiError> {
    let found = rows(store, &app.id).find(|row| row.as_ref().map_or(true, |row| is_wanted(&row.value.own)));
    let Some(row) = found.transpose()? else { return Ok(None) };
    Ok(Reader::new(store).complete(row)?.map(|row| row.value))
}

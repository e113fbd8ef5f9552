//! The destination of the cluster's scheduled backups, as a place for archives. Its credentials never reach a member.

use std::sync::{Arc, Mutex, PoisonError};

use api::backup_tables::{self, OWNER};
use api::controller::BackupDestination;
use api::datastore::DRILL_BUCKET;
use bucket::Bucket;
use types::host::Claim;
use types::{ApiError, AppId, Fault};

use super::MemberApi;

/// The last destination that was opened, with its connections.
#[derive(Default)]
pub(super) struct Cache(Mutex<Option<(BackupDestination, Arc<Bucket>)>>);

/// One archive in a bucket.
pub(super) struct Remote {
    pub(super) bucket: Arc<Bucket>,
    pub(super) folder: String,
    pub(super) is_writable: bool,
}

/// The name prefix of a datastore's archive at the destination.
#[must_use]
pub fn folder_of(app: &str) -> String {
    format!("datastores/{app}/")
}

pub(super) fn failed(error: bucket::Error) -> ApiError {
    Fault::BackupFailed.error(format!("{}: {}", backup_tables::DESTINATION_FAILED, os::text::chain(&error)))
}

/// The archive of `app` outside the cluster, if there is one. A drill reads it from the datastore's own bucket, if it has one.
pub(super) fn remote(member_api: &MemberApi, app: &AppId, drill: Option<&Claim>) -> Result<Option<Remote>, ApiError> {
    if let Some(url) = drill.and_then(|claim| claim.spec.env.get(DRILL_BUCKET)) {
        let bucket = Bucket::open(&member_api.host.open(app.as_str(), url)?, "").map_err(failed)?;
        return Ok(Some(Remote { bucket: Arc::new(bucket), folder: String::new(), is_writable: false }));
    }
    let Some(settings) = backup_tables::settings(&member_api.store)? else { return Ok(None) };
    let mut cached = member_api.destination.0.lock().unwrap_or_else(PoisonError::into_inner);
    let bucket = match cached.as_ref().filter(|(known, _)| *known == settings.destination) {
        Some((_, bucket)) => Arc::clone(bucket),
        None => {
            let url = member_api.host.open(OWNER, &settings.destination.url.0)?;
            let bucket = Arc::new(Bucket::open(&url, &settings.destination.ca).map_err(failed)?);
            Arc::clone(&cached.insert((settings.destination, bucket)).1)
        }
    };
    Ok(Some(Remote { bucket, folder: folder_of(app.as_str()), is_writable: !settings.read_only }))
}

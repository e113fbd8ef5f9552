//! Marks the volumes that were deleted before records had the field `blank`. Their records look like those of lost volumes.
//!
//! This happens once per host. The marker lies beside the directory of the volumes, so that it is not lost with them.

use std::io::ErrorKind;
use std::path::PathBuf;

use host_api::cell::{CLAIMS, VOLUMES};
use host_types::cell::VolumeHome;
use host_types::{ApiError, Code, HostId, VolumeName};
use os::file::Durability;
use store_client::StoreClient;

use super::{Volumes, homes};

/// The file in the data directory that records the end of the upgrade.
const MARKER: &str = "volumes.upgraded";

/// The next step of the upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upgrade {
    MarkDeleted,
    WriteMarker,
    Done,
}

fn marker(volumes: &Volumes) -> PathBuf {
    volumes.dir.with_file_name(MARKER)
}

impl Upgrade {
    pub(super) fn first(volumes: &Volumes) -> Upgrade {
        match marker(volumes).try_exists() {
            // The host is new, or the disk of its volumes is not mounted.
            Ok(false) if volumes.was_empty => Upgrade::WriteMarker,
            Ok(false) => Upgrade::MarkDeleted,
            Ok(true) | Err(_) => Upgrade::Done,
        }
    }

    /// Run the remaining steps. A later call resumes after a failure.
    pub(super) fn advance(&mut self, volumes: &Volumes, store: &StoreClient, host: &HostId) -> Result<(), ApiError> {
        if *self == Upgrade::MarkDeleted {
            mark_deleted(volumes, store, host)?;
            *self = Upgrade::WriteMarker;
        }
        if *self == Upgrade::WriteMarker {
            let written = os::file::replace(&marker(volumes), b"", 0o600, Durability::Synced);
            written.map_err(|error| ApiError::new(Code::Internal, os::text::chain(&error)))?;
            *self = Upgrade::Done;
        }
        Ok(())
    }
}

fn mark_deleted(volumes: &Volumes, store: &StoreClient, host: &HostId) -> Result<(), ApiError> {
    let rows = VOLUMES.select(store, Some)?;
    let claims = CLAIMS.list(store, &[host.as_str()])?.0;
    for row in rows.iter().filter(|row| row.value == VolumeHome::on(host.clone())) {
        let Ok(volume) = VolumeName::parse(&row.id) else { continue };
        let is_absent =
            volumes.path(&volume).symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        let is_claimed = claims.iter().flat_map(|row| &row.value.spec.volumes).any(|mount| mount.volume == volume);
        if !is_absent || is_claimed {
            continue;
        }
        if !homes::replace(store, row, &VolumeHome { blank: true, ..row.value.clone() })? {
            return Err(ApiError::retryable(Code::Conflict, format!("the record of volume {volume} has changed")));
        }
        log::warn!(volume:% = volume; "a volume had no directory at the upgrade; it counts as deleted");
    }
    Ok(())
}

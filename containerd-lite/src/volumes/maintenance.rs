//! Reconciles this host's volumes with the store: records that a directory exists, and removes the copies that moves
//! have left.

use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};

use api::cell::VOLUMES;
use api::objects::VOLUME_MOVES;
use os::signal::Shutdown;
use store_client::StoreClient;
use store_client::table::Row;
use types::cell::VolumeHome;
use types::{ApiError, AppId, HostId, VolumeName};

use super::upgrade::Upgrade;
use super::{Volumes, homes};
use crate::limits::VOLUME_CHECK_PERIOD;

/// Returns whether a job of this host uses a volume.
type IsUsed = Box<dyn Fn(&VolumeName) -> Result<bool, ApiError> + Send>;

pub(crate) struct Maintenance {
    pub(crate) volumes: Volumes,
    pub(crate) store: StoreClient,
    pub(crate) host: HostId,
    pub(crate) is_used: IsUsed,
}

impl Maintenance {
    /// Run until `shutdown`.
    pub(crate) fn start(self, shutdown: &Shutdown) -> io::Result<()> {
        let (sender, inbox) = sync_channel(16);
        let mut watch = VOLUMES.watch(&self.store, &[], shutdown);
        os::thread::spawn("watch-volumes", move || watch.try_for_each(|event| sender.send(event).map_err(drop)))?;
        let shutdown = shutdown.clone();
        let body = move || {
            let mut rows = BTreeMap::new();
            let mut upgrade = Upgrade::first(&self.volumes);
            while !shutdown.asked() {
                if let Err(error) = upgrade.advance(&self.volumes, &self.store, &self.host) {
                    log::warn!(error:% = error; "records of volumes not upgraded; retrying");
                }
                match inbox.recv_timeout(VOLUME_CHECK_PERIOD) {
                    Ok(event) => {
                        std::iter::once(event).chain(inbox.try_iter()).for_each(|event| _ = event.apply(&mut rows))
                    }
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
                let records = rows.values().map(|row| self.reconcile(row));
                let incoming = self.volumes.incoming_apps().into_iter().map(|app| self.remove_incoming(&app));
                for error in records.chain(incoming).filter_map(Result::err) {
                    log::warn!(error:% = error; "volume not reconciled; retrying");
                }
            }
        };
        os::thread::spawn("volumes", body).map(drop)
    }

    fn reconcile(&self, row: &Row<VolumeHome>) -> Result<(), ApiError> {
        let mut home = row.value.clone();
        let Ok(volume) = VolumeName::parse(&row.id) else { return Ok(()) };
        if home.host == self.host && (home.blank || home.missing) && self.volumes.path(&volume).is_dir() {
            homes::set_present(&mut home);
        } else if self.is_stale(&home) && self.remove_stale_copy(&volume, row)? {
            home.stale_copies.retain(|host| *host != self.host);
        } else {
            return Ok(());
        }
        // A record that has changed is reconciled again.
        homes::replace(&self.store, row, &home).map(drop)
    }

    fn is_stale(&self, home: &VolumeHome) -> bool {
        home.host != self.host && home.stale_copies.contains(&self.host)
    }

    fn remove_stale_copy(&self, volume: &VolumeName, row: &Row<VolumeHome>) -> Result<bool, ApiError> {
        let removed = self.volumes.remove_stale_copy(volume, &|| {
            // In this order: a move that brings the volume here changes the record when it ends.
            let moves = VOLUME_MOVES.list(&self.store, &[])?.0;
            let mut moves = moves.iter().map(|row| &row.value).filter(|one| one.phase.is_in_transit());
            let is_arriving = moves.any(|one| one.to == self.host && one.volumes.contains(volume));
            let is_current = VOLUMES.get(&self.store, &[&row.id])?.is_some_and(|now| now.revision == row.revision);
            Ok(!is_arriving && is_current && !(self.is_used)(volume)?)
        })?;
        if removed {
            log::info!(volume:% = volume, host:% = row.value.host; "removed the copy of a volume that is on another host");
        }
        Ok(removed)
    }

    /// Remove an incoming directory that no move needs.
    fn remove_incoming(&self, app: &AppId) -> Result<(), ApiError> {
        let Some(incoming) = self.volumes.try_incoming(app) else { return Ok(()) };
        let moves = VOLUME_MOVES.list(&self.store, &[app.as_str()])?.0;
        let is_needed = moves.iter().any(|row| row.value.to == self.host && row.value.phase.is_in_transit());
        if is_needed { Ok(()) } else { incoming.remove() }
    }
}

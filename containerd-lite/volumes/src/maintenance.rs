//! Reconciles this host's volumes with the store: records that a directory exists, and removes the copies that moves
//! have left. A copy stays while the volume's own host is unreachable or removed, because it may be the last one.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};

use host_api::cell::{HOSTS, PRESENCE, VOLUMES};
use host_api::objects::VOLUME_MOVES;
use host_api::standbys::{STANDBYS, Standby};
use host_types::cell::VolumeHome;
use host_types::{ApiError, AppId, HostId, VolumeName};
use os::signal::Shutdown;
use store_client::StoreClient;
use store_client::table::Row;

use super::upgrade::Upgrade;
use super::{Volumes, homes};
use crate::limits::VOLUME_CHECK_PERIOD;

/// Returns whether a job of this host uses a volume.
pub type IsUsed = Box<dyn Fn(&VolumeName) -> Result<bool, ApiError> + Send>;

/// The thread that reconciles them.
pub struct Maintenance {
    /// This host's volumes.
    pub volumes: Volumes,
    /// The store.
    pub store: StoreClient,
    /// This host.
    pub host: HostId,
    /// The check for jobs, which only the agent knows.
    pub is_used: IsUsed,
}

impl Maintenance {
    /// Run until `shutdown`.
    pub fn start(self, shutdown: &Shutdown) -> io::Result<()> {
        let (sender, inbox) = sync_channel(16);
        let mut watch = VOLUMES.watch(&self.store, &[], shutdown);
        os::thread::spawn("watch-volumes", move || watch.try_for_each(|event| sender.send(event).map_err(drop)))?;
        let shutdown = shutdown.clone();
        let body = move || {
            let mut rows = BTreeMap::new();
            let mut logged = BTreeSet::new();
            let mut upgrade = Upgrade::first(&self.volumes);
            while !shutdown.asked() {
                if let Err(error) = upgrade.advance(&self.volumes, &self.store, &self.host) {
                    log::warn!(error:% = error; "records of volumes not upgraded; retrying");
                }
                match inbox.recv_timeout(os::clock::until_turn(VOLUME_CHECK_PERIOD)) {
                    Ok(event) => {
                        std::iter::once(event).chain(inbox.try_iter()).for_each(|event| _ = event.apply(&mut rows))
                    }
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                }
                let present = BTreeSet::from_iter(self.volumes.list().unwrap_or_default());
                let records = rows.values().map(|row| self.reconcile(row, &present));
                let incoming =
                    self.volumes.incoming_apps().into_iter().map(|app| self.remove_incoming(&app, &mut logged));
                for error in records.chain(incoming).filter_map(Result::err) {
                    log::warn!(error:% = error; "volume not reconciled; retrying");
                }
            }
        };
        os::thread::spawn("volumes", body).map(drop)
    }

    fn reconcile(&self, row: &Row<VolumeHome>, present: &BTreeSet<VolumeName>) -> Result<(), ApiError> {
        let mut home = row.value.clone();
        let Ok(volume) = VolumeName::parse(&row.id) else { return Ok(()) };
        if home.host == self.host && (home.blank || home.missing) && self.volumes.path(&volume).is_dir() {
            homes::set_present(&mut home);
        } else if self.is_stale(&home) && self.remove_stale_copy(&volume, row)? {
            home.stale_copies.retain(|host| *host != self.host);
        } else if self.is_other_copy(row, present.contains(&volume)) != home.other_copies.contains(&self.host) {
            let is_listed = home.other_copies.contains(&self.host);
            home.other_copies.retain(|host| *host != self.host);
            home.other_copies.extend((!is_listed).then(|| self.host.clone()));
        } else {
            return Ok(());
        }
        // A record that has changed is reconciled again.
        homes::replace(&self.store, row, &home).map(drop)
    }

    /// Whether this host has a directory of another host's volume that is not passing through.
    fn is_other_copy(&self, row: &Row<VolumeHome>, has_directory: bool) -> bool {
        let home = &row.value;
        has_directory
            && home.host != self.host
            && home.held.is_none()
            && !self.is_stale(home)
            && !home.is_disposable(&row.id)
    }

    fn is_stale(&self, home: &VolumeHome) -> bool {
        home.host != self.host && home.stale_copies.contains(&self.host)
    }

    fn remove_stale_copy(&self, volume: &VolumeName, row: &Row<VolumeHome>) -> Result<bool, ApiError> {
        let removed = self.volumes.remove_stale_copy(volume, &|| {
            // In this order: a move that brings the volume here changes the record when it ends.
            let moves = VOLUME_MOVES.select(&self.store, Some)?;
            let mut moves = moves.iter().map(|row| &row.value).filter(|one| one.phase.is_in_transit());
            let is_arriving = moves.any(|one| one.to == self.host && one.volumes.contains(volume));
            let is_current = VOLUMES.get(&self.store, &[&row.id])?.is_some_and(|now| now.revision == row.revision);
            let is_unused = !is_arriving && is_current && !(self.is_used)(volume)?;
            let is_here =
                |standby: &Standby| standby.to.as_ref() == Some(&self.host) && standby.volumes.contains(volume);
            if is_unused && self.has_lost_host(&row.value)? {
                self.volumes.set_aside(volume)?;
            } else if is_unused
                && let Some(standby) = STANDBYS.select(&self.store, |row| Some(row.value).filter(is_here))?.pop()
            {
                self.volumes.standby_copy(&standby.id)?.reuse(volume)?;
            }
            Ok(is_unused)
        })?;
        if removed {
            log::info!(volume:% = volume, host:% = row.value.host; "released the copy of a volume that is on another host");
        }
        Ok(removed)
    }

    /// Whether a volume is wanted, and its host is unreachable or removed.
    fn has_lost_host(&self, home: &VolumeHome) -> Result<bool, ApiError> {
        let id = [home.host.as_str()];
        Ok(!home.unwanted && (HOSTS.get(&self.store, &id)?.is_none() || PRESENCE.get(&self.store, &id)?.is_none()))
    }

    /// Remove an incoming directory that no move needs, unless it may have the last copy of a volume. `logged` has the
    /// directories that were reported as such.
    fn remove_incoming(&self, app: &AppId, logged: &mut BTreeSet<AppId>) -> Result<(), ApiError> {
        let Some(incoming) = self.volumes.try_incoming(app) else { return Ok(()) };
        let moves = VOLUME_MOVES.list(&self.store, &[app.as_str()])?.0;
        let is_needed = moves.iter().any(|row| row.value.to == self.host && row.value.phase.is_in_transit());
        if is_needed {
            return Ok(());
        }
        let mut last_copies = Vec::new();
        for (volume, path) in incoming.copies()? {
            let Some(row) = VOLUMES.get(&self.store, &[volume.as_str()])? else { continue };
            if self.has_lost_host(&row.value)? {
                last_copies.push((volume, path));
            }
        }
        if last_copies.is_empty() {
            logged.remove(app);
            return incoming.remove();
        }
        if logged.insert(app.clone()) {
            for (volume, path) in last_copies {
                log::warn!(volume:% = volume, path:% = path.display(); "the host of a volume is gone; keeping a copy, which may be incomplete");
            }
        }
        Ok(())
    }
}

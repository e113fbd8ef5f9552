//! The data of a host that returns after its volume's standby was promoted. It becomes a snapshot on the volume's new host, and the
//! volume's earlier snapshots go along.

use std::ffi::CString;
use std::fs;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::PoisonError;
use std::time::Duration;

use data_dir::stored::{StoredSnapshot, VERSION};
use data_dir::{disk, tree};
use host_types::{ApiError, HostId, VolumeName};
use os::file::Durability;

use crate::Volumes;
use crate::limits::STANDBY_SILENCE_MAX;
use crate::moves::{failed, make_dir, sync_dir};
use crate::snapshots::entries;
use crate::transfer::{Sender, Wire, receive_whole};

/// The start of the snapshot's name. A number follows.
const PREFIX: &str = "before-promotion-";

/// The name of the tree of snapshots in a transfer.
const ROOT: &str = "snapshots";

/// Move the snapshots in `from` to `to`. One whose name another has there gets a suffix, and one that is there already is left.
fn merge(from: &Path, to: &Path) -> Result<(), ApiError> {
    make_dir(to)?;
    for name in entries(from)?.iter().filter(|name| !name.starts_with('.')) {
        let about = |dir: &Path| fs::read(dir.join("about.json")).ok();
        let source = from.join(name);
        let names = std::iter::once(name.clone()).chain((2..1_000).map(|number| format!("{name:.40}-{number}")));
        let place = names.map(|name| to.join(name)).find(|place| !place.exists() || about(place) == about(&source));
        if let Some(place) = place.filter(|place| !place.exists()) {
            fs::rename(&source, place).map_err(failed("move", &source))?;
        }
    }
    sync_dir(to)?;
    disk::remove_tree(from).map_err(failed("remove", from))
}

impl Volumes {
    /// Turn this host's directory of another host's volume into a snapshot, if `is_unused` allows it, and put it aside with the
    /// volume's other snapshots.
    pub fn give_back(&self, volume: &VolumeName, is_unused: &dyn Fn() -> Result<(), ApiError>) -> Result<(), ApiError> {
        let returned = self.standby_dir("returned").join(volume.as_str());
        let path = self.path(volume);
        if path.is_dir() {
            let created_ms = os::clock::wall().unix_millis();
            let about =
                StoredSnapshot { version: VERSION, created_ms, bytes: tree::size(&path).unwrap_or(0), still_ms: 0 };
            let _nobody_new = self.still.lock().unwrap_or_else(PoisonError::into_inner);
            is_unused()?;
            let place = returned.join(format!("{PREFIX}{}", created_ms / 1_000));
            make_dir(&place)?;
            let written = os::file::replace(
                &place.join("about.json"),
                serde_json::json!(about).to_string().as_bytes(),
                0o600,
                Durability::Synced,
            );
            written
                .map_err(|error| error.source)
                .and_then(|()| fs::rename(&path, place.join("tree")))
                .map_err(failed("move", &path))?;
            [&place, &self.dir].into_iter().try_for_each(|dir| sync_dir(dir))?;
        }
        let snapshots = self.snapshots_of(volume);
        if snapshots.exists() { merge(&snapshots, &returned) } else { Ok(()) }
    }

    /// The volumes that have snapshots for another host here.
    pub fn returned(&self) -> Vec<VolumeName> {
        self.standby_entries("returned").iter().filter_map(|name| VolumeName::parse(name).ok()).collect()
    }

    /// Send those snapshots to the volume's host, and remove them once it has them.
    pub fn send_returned(&self, volume: &VolumeName, wire: Wire, go_on: &dyn Fn() -> bool) -> Result<(), ApiError> {
        let dir = self.standby_dir("returned");
        let text = |name: &str| CString::new(name).expect("the name of a volume has no NUL");
        let bytes = tree::size(&dir.join(volume.as_str())).unwrap_or(0);
        let sender = Sender::open(wire.timeout(STANDBY_SILENCE_MAX)?, bytes, &mut |_| go_on())?;
        sender
            .pass((&dir, &[(text(ROOT), text(volume.as_str()))].into()), i64::MIN, &mut |_| go_on())?
            .commit(Duration::ZERO)?;
        self.drop_returned(volume)
    }

    /// Keep them, because the volume is on this host again.
    pub fn keep_returned(&self, volume: &VolumeName) -> Result<(), ApiError> {
        merge(&self.standby_dir("returned").join(volume.as_str()), &self.snapshots_of(volume))
    }

    /// Remove them.
    pub fn drop_returned(&self, volume: &VolumeName) -> Result<(), ApiError> {
        let dir = self.standby_dir("returned").join(volume.as_str());
        // Renamed first, so that no partial snapshot is sent after a crash.
        let gone = self.dir.join(format!(".gone-{}", os::entropy::uuid()));
        fs::rename(&dir, &gone).and_then(|()| disk::remove_tree(&gone)).map_err(failed("remove", &dir))
    }

    /// Receive snapshots of one of this host's volumes. They get their names if `is_wanted` allows it.
    pub fn receive_returned(
        &self,
        volume: &VolumeName,
        (stream, early): (UnixStream, Vec<u8>),
        host: &HostId,
        is_wanted: &dyn Fn() -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        let staged = self.stage(0)?;
        let install = || is_wanted().and_then(|()| merge(&staged.path().join(ROOT), &self.snapshots_of(volume)));
        Ok(receive_whole(Wire::new(stream, early)?.timeout(STANDBY_SILENCE_MAX)?, staged.path(), host, &install)?)
    }
}

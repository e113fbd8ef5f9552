//! The digest of each file version that a standby's source has sent. This record outlasts a connection.
//!
//! A new connection starts from the target's listing. Without this record, it could not tell a damaged file from a changed one, and
//! would send the damage.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;

use serde::{Deserialize, Serialize};

use super::blocks::{self, Blocks, Hash};
use super::mirror::{Mirror, Version};

/// The damaged files that are remembered.
const DAMAGED_MAX: usize = 1_000;

/// A file that has changed on the source without a write, and that the copy has as it was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Damage {
    path: Vec<CString>,
    version: Version,
    digest: Hash,
}

/// The record of one standby.
#[derive(Debug, Default)]
pub struct Sent {
    digests: BTreeMap<Version, Hash>,
    /// The versions of which the next pass sends only the blocks that a comparison has marked.
    pub(super) repairs: BTreeSet<Version>,
    damaged: Vec<Damage>,
}

/// The digest of a file with these blocks. Blocks of zeros are left out, since the target has holes in their place.
pub(super) fn digest(hashes: &[(u64, Hash)], file: Blocks<'_>) -> Hash {
    let mut zeros = (0, [0; 2]);
    let mut bytes = Vec::new();
    for (index, hash) in hashes {
        let len = file.range(*index).1;
        if len != zeros.0 {
            zeros = (len, blocks::hash(&vec![0; usize::try_from(len).unwrap_or(0)]));
        }
        if *hash != zeros.1 {
            bytes.extend([*index, hash[0], hash[1]].into_iter().flat_map(u64::to_le_bytes));
        }
    }
    blocks::hash(&bytes)
}

/// The name of a file within its volume.
pub(super) fn shown(path: &[CString]) -> String {
    let below_the_volume = path.iter().skip(1).map(|name| name.to_string_lossy());
    os::text::printable(&Vec::from_iter(below_the_volume).join("/"), 200)
}

impl Sent {
    /// Whether the target has this version of a file, but for the blocks that are marked for a repair.
    pub(super) fn has_arrived(&mut self, version: Version, hashes: &[(u64, Hash)], file: Blocks<'_>) -> bool {
        self.repairs.remove(&version) || self.digests.get(&version).is_some_and(|sent| *sent == digest(hashes, file))
    }

    pub(super) fn record(&mut self, version: Version, digest: Hash) {
        self.digests.insert(version, digest);
    }

    pub(super) fn note_damage(&mut self, path: &[CString], version: Version) {
        let is_new = self.damaged.len() < DAMAGED_MAX && self.damaged.iter().all(|damage| damage.path != path);
        if is_new && let Some(digest) = self.digests.get(&version) {
            self.damaged.push(Damage { path: path.to_vec(), version, digest: *digest });
        }
    }

    /// After a pass ahead over so many entries: forget the versions that are gone.
    pub(super) fn prune(&mut self, mirror: &Mirror, entries: u64) {
        self.repairs.clear();
        self.damaged.retain(|damage| {
            mirror.find(&damage.path).is_some_and(|known| known.version == Some(damage.version))
                && self.digests.get(&damage.version) == Some(&damage.digest)
        });
        if self.digests.len() as u64 > entries + entries / 4 + 1_000 {
            let present = BTreeSet::from_iter(mirror.dirs.values().flatten().filter_map(|(_, known)| known.version));
            self.digests.retain(|version, _| present.contains(version));
        }
    }

    pub(crate) fn damaged(&self) -> &[Damage] {
        &self.damaged
    }

    /// Take over the findings of an earlier daemon.
    pub(crate) fn adopt(&mut self, damaged: Vec<Damage>) {
        self.digests.extend(damaged.iter().map(|damage| (damage.version, damage.digest)));
        self.damaged = damaged;
    }
}

impl Damage {
    pub(crate) fn name(&self) -> String {
        shown(&self.path)
    }
}

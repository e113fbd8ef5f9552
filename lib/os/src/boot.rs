//! Stamps for caches that are never synced. After a power failure their files can be empty under valid names, so such a cache is
//! valid only until the next boot.

use std::fs;
use std::path::Path;

use crate::file::{self, Durability, FileError};

/// The boot in which a stamp was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stamp {
    /// This boot, or the system does not identify its boots.
    Current,
    /// An earlier boot, or one of another machine.
    Stale,
    /// There is no readable stamp.
    Missing,
}

fn boot_id() -> Option<Vec<u8>> {
    fs::read("/proc/sys/kernel/random/boot_id").ok()
}

/// Read the stamp at `path`.
#[must_use]
pub fn read_stamp(path: &Path) -> Stamp {
    match (boot_id(), fs::read(path)) {
        (None, _) => Stamp::Current,
        (Some(_), Err(_)) => Stamp::Missing,
        (Some(id), Ok(stamp)) if id == stamp => Stamp::Current,
        (Some(_), Ok(_)) => Stamp::Stale,
    }
}

/// Durably write the stamp of this boot, unless `path` has it.
///
/// # Errors
/// If it cannot be written.
pub fn write_stamp(path: &Path) -> Result<(), FileError> {
    match boot_id() {
        Some(id) if read_stamp(path) != Stamp::Current => file::replace(path, &id, 0o644, Durability::Synced),
        _ => Ok(()),
    }
}

//! The thresholds of a disk's free space.

use crate::limits::{
    DISK_MARGIN_BYTES_MAX, DISK_MARGIN_BYTES_MIN, DISK_MARGIN_PERCENT, DISK_RESERVE_BYTES_MAX, DISK_RESERVE_PERCENT,
};

/// Free and total space of a disk, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// Free bytes.
    pub free: u64,
    /// Total bytes.
    pub all: u64,
}

impl DiskSpace {
    /// Bytes reserved for the platform. With less free space than this, nothing new starts.
    #[must_use]
    pub fn reserve(self) -> u64 {
        (self.all / 100 * DISK_RESERVE_PERCENT).min(DISK_RESERVE_BYTES_MAX)
    }

    /// The band above the reserve in which one app is evicted so that the others keep running.
    #[must_use]
    pub fn margin(self) -> u64 {
        (self.all / 100 * DISK_MARGIN_PERCENT).clamp(DISK_MARGIN_BYTES_MIN, DISK_MARGIN_BYTES_MAX)
    }

    /// Free bytes required for tenants' volume copies and for one-off jobs of an evicted app, which could otherwise
    /// fill the disk.
    #[must_use]
    pub fn tenant_reserve(self) -> u64 {
        self.reserve() + self.margin() / 2
    }

    /// Whether free space is low enough to start measuring each app's usage.
    #[must_use]
    pub fn is_low(self) -> bool {
        self.free < (self.reserve() + self.margin()) * 2
    }

    /// Whether the trash must free space. This begins a little before any app can be evicted or a write refused.
    #[must_use]
    pub fn needs_trash(self) -> bool {
        self.free < self.reserve() + self.margin() + self.margin() / 4
    }

    /// The recent growth allowed per app once the disk is nearly full: half of the remaining space, since the same
    /// again would use the rest.
    #[must_use]
    pub fn share(self) -> Option<u64> {
        let left = self.free.saturating_sub(self.reserve());
        (self.free < self.reserve() + self.margin()).then(|| (left / 2).max(self.margin() / 16))
    }
}

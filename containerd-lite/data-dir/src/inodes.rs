//! The thresholds of a disk's inodes, which mirror those of its bytes in [`DiskSpace`].

use crate::limits::{DISK_RESERVE_PERCENT, INODE_MARGIN_MAX, INODE_MARGIN_PERCENT, INODE_RESERVE_MAX};
use crate::space::DiskSpace;

/// Free and total inodes of a disk. A file system without a limit reports none, and then reaches no threshold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inodes {
    /// Free inodes.
    pub free: u64,
    /// All inodes.
    pub all: u64,
}

impl Inodes {
    /// Inodes reserved for the platform. With fewer than this, nothing new starts.
    #[must_use]
    pub fn reserve(self) -> u64 {
        (self.all / 100 * DISK_RESERVE_PERCENT).min(INODE_RESERVE_MAX)
    }

    /// The band above the reserve in which one app is evicted so that the others keep running.
    #[must_use]
    pub fn margin(self) -> u64 {
        (self.all / 100 * INODE_MARGIN_PERCENT).min(INODE_MARGIN_MAX)
    }

    /// Free inodes required for tenants' volume copies.
    #[must_use]
    pub fn tenant_reserve(self) -> u64 {
        self.reserve() + self.margin() / 2
    }

    /// The number of free inodes below which the host warns and purges the trash.
    #[must_use]
    pub fn warning_level(self) -> u64 {
        self.reserve() + self.margin() + self.margin() / 4
    }

    /// Whether to count each app's files. This begins early, because a program can cross the margin in a second.
    #[must_use]
    pub fn is_low(self) -> bool {
        self.free < (self.reserve() + self.margin()) * 3
    }

    /// The recent growth allowed per app once inodes are nearly used up. See [`DiskSpace::share`].
    #[must_use]
    pub fn share(self) -> Option<u64> {
        let left = self.free.saturating_sub(self.reserve());
        (self.free < self.reserve() + self.margin()).then(|| (left / 2).max(self.margin() / 16))
    }
}

/// Both resources of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// Its bytes.
    pub space: DiskSpace,
    /// Its inodes.
    pub inodes: Inodes,
}

impl Disk {
    /// Whether the usage of apps must be measured.
    #[must_use]
    pub fn is_low(self) -> bool {
        self.space.is_low() || self.inodes.is_low()
    }

    /// Whether the trash must be purged.
    #[must_use]
    pub fn needs_trash(self) -> bool {
        self.space.needs_trash() || self.inodes.free < self.inodes.warning_level()
    }

    /// Whether an app can be evicted.
    #[must_use]
    pub fn is_nearly_full(self) -> bool {
        self.space.share().is_some() || self.inodes.share().is_some()
    }

    /// Whether the platform's reserve is in use.
    #[must_use]
    pub fn is_full(self) -> bool {
        self.space.free < self.space.reserve() || self.inodes.free < self.inodes.reserve()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inodes_are_counted_then_purged_then_evicted_then_refused() {
        let mut rng = stdx::Rng::new(28);
        let space = DiskSpace { free: 1 << 40, all: 1 << 41 };
        let mut full = 0;
        for _ in 0..10_000 {
            let all = 1_000 << rng.below(16);
            let disk = Disk { space, inodes: Inodes { free: rng.below(all.min(2_000_000)), all } };
            let stages = [disk.is_low(), disk.needs_trash(), disk.is_nearly_full(), disk.is_full()];
            assert!(stages.is_sorted_by(|earlier, later| earlier >= later), "{disk:?}: {stages:?}");
            full += u32::from(disk.is_full());
        }
        assert!(full > 0);
        let unlimited = Disk { space, inodes: Inodes::default() };
        assert!(!unlimited.is_low() && !unlimited.needs_trash() && !unlimited.is_nearly_full() && !unlimited.is_full());
    }
}

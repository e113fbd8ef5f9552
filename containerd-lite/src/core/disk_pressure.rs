//! Disk-pressure eviction: choosing the app to stop when a disk is nearly full.
//!
//! Volumes have no quota, so usage is not measured while the disk has enough free space. When space is low, each app's
//! volumes and job root file systems are measured periodically. When the disk is nearly full, the app with the largest
//! recent growth is stopped, if the same growth again would use all remaining space. Before that point, deleted apps,
//! resources and volumes are purged from the trash. Inodes are treated in the same way, with the thresholds of
//! [`super::inodes`].

use std::collections::{BTreeMap, BTreeSet};

use host_types::{JobId, VolumeName};
use stdx::{Instant, IntoTree as _};

pub use data_dir::space::DiskSpace;

use crate::limits::GROWTH_PERIOD;

/// A location in which an app uses disk space.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Storage {
    /// A persistent volume.
    Volume(VolumeName),
    /// The writable layer of a job's root file system, removed with the job.
    Root(JobId),
}

#[derive(Clone, Copy, Debug)]
struct Size {
    before: u64,
    now: u64,
}

impl Size {
    fn growth(self) -> u64 {
        self.now.saturating_sub(self.before)
    }
}

/// The writes of evicted jobs between the measurement that led to the eviction and their exit. They must not count against a
/// later job, such as the command that deletes the files.
#[derive(Debug, PartialEq, Eq)]
enum LastWrites {
    /// No measurement has begun since the jobs ended. The set has those that still run.
    Unknown(BTreeSet<JobId>),
    /// The measurement under way has them all.
    Counting,
    Counted,
}

/// One app's disk usage, in bytes or in inodes, and its growth over roughly the last [`GROWTH_PERIOD`].
#[derive(Debug)]
pub struct AppUsage {
    sizes: BTreeMap<Storage, Size>,
    since: Instant,
    counted: Instant,
    /// The growth at the time of eviction.
    stopped: Option<u64>,
    last_writes: LastWrites,
}

impl AppUsage {
    /// Create a record with no measurements.
    #[must_use]
    pub fn new(now: Instant) -> AppUsage {
        AppUsage { sizes: BTreeMap::new(), since: now, counted: now, stopped: None, last_writes: LastWrites::Counted }
    }

    /// The locations measured so far.
    pub fn storages(&self) -> impl Iterator<Item = &Storage> {
        self.sizes.keys()
    }

    /// Note that a measurement begins, whose result goes to [`AppUsage::count`].
    pub fn begin_count(&mut self) {
        if matches!(&self.last_writes, LastWrites::Unknown(running) if running.is_empty()) {
            self.last_writes = LastWrites::Counting;
        }
    }

    /// Record measured sizes in bytes. A location's first measurement does not count as growth.
    pub fn count(&mut self, now: Instant, found: BTreeMap<Storage, u64>) {
        if self.stopped.is_none() && now.since(self.since) >= GROWTH_PERIOD {
            self.sizes.values_mut().for_each(|size| size.before = size.now);
            // A location that stays empty may have been removed.
            self.sizes.retain(|storage, size| size.now > 0 || found.get(storage).is_some_and(|bytes| *bytes > 0));
            self.since = self.counted;
        }
        for (storage, bytes) in found {
            self.sizes.entry(storage).or_insert(Size { before: bytes, now: bytes }).now = bytes;
        }
        self.counted = now;
        if self.last_writes != LastWrites::Counted {
            self.stopped = self.stopped.map(|_| self.growth());
        }
        if self.last_writes == LastWrites::Counting {
            self.last_writes = LastWrites::Counted;
        }
        self.gave_back();
    }

    /// Forget a location that was removed, freeing its space.
    pub fn forget(&mut self, storage: &Storage) {
        self.sizes.remove(storage);
        if let (Storage::Root(job), LastWrites::Unknown(running)) = (storage, &mut self.last_writes) {
            running.remove(job);
        }
        self.gave_back();
    }

    /// Space freed after an eviction must not be used again.
    fn gave_back(&mut self) {
        let growth = self.growth();
        self.stopped = self.stopped.map(|stopped| stopped.min(growth));
    }

    fn growth(&self) -> u64 {
        let sum = |of: fn(&Size) -> u64| self.sizes.values().map(of).sum::<u64>();
        sum(|size| size.now).saturating_sub(sum(|size| size.before))
    }

    /// Growth in bytes; for an evicted app, growth since the eviction.
    #[must_use]
    pub fn taken(&self) -> u64 {
        self.growth().saturating_sub(self.stopped.unwrap_or(0))
    }

    /// The locations that account for a significant share of the growth.
    pub fn grown(&self) -> impl Iterator<Item = &Storage> {
        let part = (self.growth() / 8).max(1);
        self.sizes.iter().filter(move |(_, size)| size.growth() >= part).map(|(storage, _)| storage)
    }

    /// Mark the app as evicted, with the jobs that are being ended.
    pub fn stop(&mut self, jobs: &[JobId]) {
        self.stopped = Some(self.growth());
        if !jobs.is_empty() {
            self.last_writes = LastWrites::Unknown(jobs.iter().cloned().into_set());
        }
    }

    /// Whether the app is evicted and must not run.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    /// Lift the eviction if the disk has free space again or the app has freed enough, and return whether it was
    /// lifted. Freeing half of the growth is not enough: the app would be evicted again immediately.
    /// `share` is that of [`DiskSpace::share`].
    pub fn try_lift_eviction(&mut self, share: Option<u64>) -> bool {
        let may = share.is_none_or(|share| self.growth() < share / 2);
        may && self.stopped.take().is_some()
    }

    /// The reason for the eviction, shown to the app's users.
    #[must_use]
    pub fn reason(&self, now: Instant, unit: Unit) -> String {
        let volumes = self.sizes.iter().filter(|(storage, _)| matches!(storage, Storage::Volume(_)));
        let is_volumes = volumes.map(|(_, size)| size.growth()).sum::<u64>() >= self.growth() / 2;
        let (what, hint) = if is_volumes {
            ("volumes", "; `slipway run --volume NAME:/mnt COMMAND` can delete unneeded files")
        } else {
            ("jobs' own roots", "")
        };
        let minutes = now.since(self.since).as_secs().div_ceil(60).max(1);
        let (state, grown) = match unit {
            Unit::Bytes => ("full", host_types::units::format_binary_size(self.growth())),
            Unit::Inodes => ("out of inodes", format!("{} files", self.growth())),
        };
        format!(
            "the host's disk is nearly {state}, and this app's {what} grew by {grown} since {minutes} min ago{hint}"
        )
    }
}

/// The resource that an [`AppUsage`] measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unit {
    /// Disk space.
    Bytes,
    /// Files and directories.
    Inodes,
}

/// The app to evict, if any. `share` is that of [`DiskSpace::share`].
pub fn app_to_evict<'a, K: Ord>(
    apps: impl Iterator<Item = (&'a K, &'a AppUsage)>,
    share: Option<u64>,
) -> Option<&'a K> {
    let share = share?;
    let taken = apps.map(|(app, usage)| (usage.taken(), app));
    taken.filter(|(taken, _)| *taken >= share).max().map(|(_, app)| app)
}

/// The data of an entry of the trash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrashUsage {
    /// Deletion time, in Unix milliseconds.
    pub deleted_ms: u64,
    /// The number of its volumes on all hosts.
    pub volumes: usize,
    /// The number of its volumes on this disk.
    pub local_volumes: usize,
    /// Whether it has slugs or backups in a blob store on this host.
    pub has_local_blobs: bool,
}

/// The entry to purge next, if any has data on this disk. Entries with volumes here go first, then those with only blobs, and
/// last those that would lose volumes on other hosts. Within each group, the oldest goes first.
pub fn trash_to_evict<K>(entries: impl Iterator<Item = (K, TrashUsage)>) -> Option<K> {
    let local = entries.filter(|(_, usage)| usage.local_volumes > 0 || usage.has_local_blobs);
    let order = |usage: &TrashUsage| {
        (usage.local_volumes == 0, usage.local_volumes == 0 && usage.volumes > 0, usage.deleted_ms)
    };
    local.min_by_key(|(_, usage)| order(usage)).map(|(key, _)| key)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const GIB: u64 = 1 << 30;

    fn volume(name: &str, bytes: u64) -> BTreeMap<Storage, u64> {
        BTreeMap::from([(Storage::Volume(VolumeName::parse(name).unwrap()), bytes)])
    }

    fn space(free: u64) -> DiskSpace {
        DiskSpace { free, all: 100 * GIB }
    }

    fn minutes(count: u64) -> Instant {
        Instant::START.after(Duration::from_secs(count * 60))
    }

    /// An app that grew from `before` to `now` bytes.
    fn usage(before: u64, now: u64) -> AppUsage {
        let mut usage = AppUsage::new(Instant::START);
        usage.count(minutes(1), volume("v", before));
        usage.count(minutes(2), volume("v", now));
        usage
    }

    #[test]
    fn who_fills_the_disk_is_stopped_and_not_who_has_most() {
        let apps = BTreeMap::from([
            ("large", usage(50 * GIB, 50 * GIB)),
            ("slow", usage(GIB, GIB + GIB / 2)),
            ("greedy", usage(0, 3 * GIB)),
        ]);
        assert_eq!(app_to_evict(apps.iter(), space(6 * GIB).share()), None, "there is room");
        assert_eq!(app_to_evict(apps.iter(), space(4 * GIB).share()), Some(&"greedy"));
        let calm = BTreeMap::from([("slow", usage(GIB, GIB + GIB / 2))]);
        assert_eq!(app_to_evict(calm.iter(), space(4 * GIB).share()), None, "as much again leaves a gigabyte");
        assert_eq!(app_to_evict(calm.iter(), space(GIB + GIB / 2).share()), Some(&"slow"));
        let idle = BTreeMap::from([("idle", usage(GIB, GIB + (10 << 20)))]);
        assert_eq!(app_to_evict(idle.iter(), space(GIB / 2).share()), None, "it was somebody else");
    }

    #[test]
    fn trash_is_needed_before_any_app_or_write_is_refused() {
        let mut rng = stdx::Rng::new(26);
        for _ in 0..10_000 {
            let all = GIB << rng.below(12);
            let space = DiskSpace { free: rng.below(all.min(8 * GIB)), all };
            let is_refusing = space.share().is_some() || space.free < space.tenant_reserve();
            assert!(space.needs_trash() || !is_refusing, "{space:?}");
            assert!(space.is_low() || !space.needs_trash(), "{space:?}");
        }
    }

    #[test]
    fn trash_goes_by_its_use_of_this_disk_and_then_by_age() {
        let usage = |deleted_ms, volumes, local_volumes, has_local_blobs| TrashUsage {
            deleted_ms,
            volumes,
            local_volumes,
            has_local_blobs,
        };
        let mut left = BTreeMap::from([
            ("elsewhere", usage(1, 2, 0, false)),
            ("remote database", usage(2, 3, 0, true)),
            ("slug", usage(3, 0, 0, true)),
            ("old volume", usage(4, 3, 1, true)),
            ("new volume", usage(5, 1, 1, false)),
        ]);
        for expected in ["old volume", "new volume", "slug", "remote database"] {
            assert_eq!(trash_to_evict(left.clone().into_iter()), Some(expected));
            left.remove(expected);
        }
        assert_eq!(trash_to_evict(left.into_iter()), None);
    }

    #[test]
    fn stopped_app_goes_on_when_it_has_made_room_or_others_have() {
        let mut greedy = usage(0, 3 * GIB);
        greedy.stop(&[]);
        assert!(greedy.reason(minutes(3), Unit::Bytes).contains("this app's volumes grew by 3 GB since 3 min ago"));
        assert!(!greedy.try_lift_eviction(space(4 * GIB).share()), "nothing has changed");
        assert_eq!(greedy.taken(), 0, "a command that makes room is let be");
        greedy.count(minutes(200), volume("v", 2 * GIB));
        assert!(!greedy.try_lift_eviction(space(4 * GIB).share()), "time alone does not free a disk");
        greedy.count(minutes(201), volume("v", 4 * GIB));
        assert_eq!(greedy.taken(), 2 * GIB, "what was given back is not taken once more");
        greedy.count(minutes(202), volume("v", GIB / 2));
        assert!(greedy.try_lift_eviction(space(4 * GIB).share()) && !greedy.is_stopped());
        let mut greedy = usage(0, 3 * GIB);
        greedy.stop(&[]);
        assert!(greedy.try_lift_eviction(space(6 * GIB).share()), "somebody else has made room");
    }

    #[test]
    fn last_writes_of_an_evicted_job_do_not_count_against_the_next() {
        let job = JobId::parse("h-1").unwrap();
        let mut greedy = usage(0, 3 * GIB);
        greedy.stop(std::slice::from_ref(&job));
        // The first measurement overlaps the job's life, and may miss some of its files.
        greedy.begin_count();
        greedy.forget(&Storage::Root(job));
        greedy.count(minutes(3), volume("v", 4 * GIB));
        assert_eq!(greedy.taken(), 0);
        greedy.begin_count();
        greedy.count(minutes(4), volume("v", 5 * GIB));
        assert_eq!(greedy.taken(), 0);
        greedy.begin_count();
        greedy.count(minutes(5), volume("v", 6 * GIB));
        assert_eq!(greedy.taken(), GIB, "a later job wrote this");
    }

    #[test]
    fn what_grows_slowly_or_goes_with_its_job_is_forgiven() {
        let mut slow = AppUsage::new(Instant::START);
        for hour in 0..100 {
            slow.count(minutes(hour * 60), volume("v", hour * (50 << 20)));
            assert!(slow.taken() <= 100 << 20, "hour {hour}: {}", slow.taken());
        }
        let root = Storage::Root(JobId::parse("h-1").unwrap());
        slow.count(minutes(6_001), BTreeMap::from([(root.clone(), 0)]));
        slow.count(minutes(6_002), BTreeMap::from([(root.clone(), 3 * GIB)]));
        assert!(slow.taken() >= 3 * GIB && slow.reason(minutes(6_002), Unit::Bytes).contains("own roots grew by 3"));
        assert_eq!(slow.grown().collect::<Vec<_>>(), [&root]);
        slow.forget(&root);
        assert!(slow.taken() <= 100 << 20);
    }
}

//! Measures each app's disk usage while free space is low. [`crate::core::disk_pressure`] chooses the app to evict.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use data_dir::inodes::Disk;
use data_dir::jobdir::JobDir;
use data_dir::tree::{TreeError, Usage};
use data_dir::{disk, process, tree};
use host_types::job::{JobSpec, Lifecycle};
use host_types::{ApiError, AppId, Fault, JobId, VolumeName};
use runtime::cgroup::{Cgroup, CgroupSpec};
use stdx::Instant;
use stdx::IntoTree as _;

use super::{Order, State};
use crate::core::disk_pressure::{self, AppUsage, Storage, Unit};
use crate::core::scratch::Count;
use crate::limits::{COUNT_HASTE, COUNT_SHARE, COUNT_STOPPED, COUNTS_AT_ONCE, GROWTH_PERIOD};

/// The app and volumes of a tenant's job.
#[derive(Clone, Debug)]
pub(crate) struct AppVolumes {
    pub(crate) app: AppId,
    pub(crate) volumes: Vec<VolumeName>,
}

/// Apps evicted for filling the disk, with the reasons. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stopped(Arc<Mutex<BTreeMap<AppId, String>>>);

impl Stopped {
    fn apps(&self) -> MutexGuard<'_, BTreeMap<AppId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reject a job that would keep filling the disk under `path`. One-off jobs may start while some space is free, so
    /// that users can delete files from their volumes.
    pub(crate) fn check(&self, spec: &JobSpec, path: &Path) -> Result<(), ApiError> {
        let apps = self.apps();
        let Some(reason) = apps.get(&spec.app).filter(|_| !spec.volumes.is_empty()) else { return Ok(()) };
        let may_tidy = || disk::space(path).is_ok_and(|space| space.free >= space.tenant_reserve());
        if spec.lifecycle == Lifecycle::Batch && may_tidy() {
            return Ok(());
        }
        Err(ApiError { hint: None, ..Fault::stamped(reason).unwrap_or(Fault::DiskFull).error(reason.clone()) })
    }
}

/// The measurement state of one app.
#[derive(Debug)]
pub(super) struct AppState {
    bytes: AppUsage,
    inodes: AppUsage,
    count: Count,
    /// The disk's free inodes when the last measurement began.
    inodes_free: u64,
    /// Whether the app has a location that was never measured.
    is_new: bool,
    is_counting: bool,
}

/// Measured sizes, or the reason that the app's files cannot be measured.
pub(super) type Found = Result<BTreeMap<Storage, Usage>, String>;

struct CountTarget {
    storage: Storage,
    path: PathBuf,
    /// The cgroup whose open files are included.
    group: Option<CgroupSpec>,
}

impl AppState {
    fn new(now: Instant, written: u64) -> AppState {
        AppState {
            bytes: AppUsage::new(now),
            inodes: AppUsage::new(now),
            count: Count::nothing(now, written),
            inodes_free: 0,
            is_new: true,
            is_counting: false,
        }
    }

    fn usage(&mut self, unit: Unit) -> &mut AppUsage {
        match unit {
            Unit::Bytes => &mut self.bytes,
            Unit::Inodes => &mut self.inodes,
        }
    }

    fn is_stopped(&self) -> bool {
        self.bytes.is_stopped() || self.inodes.is_stopped()
    }

    fn is_due(&self, now: Instant, disk: Disk, written: u64) -> bool {
        let since = now.since(self.count.at);
        if self.is_counting || since < self.count.took * COUNT_SHARE {
            return false;
        }
        let may_be_over = |share| {
            let count = Count { bytes: self.bytes.taken(), ..self.count };
            count.is_old(now, share, count.cpu, written)
        };
        // Files are created faster than they are counted, so their owner must be known before the margin is reached.
        let created = self.inodes_free.saturating_sub(disk.inodes.free);
        let step = disk.inodes.share().map_or(disk.inodes.margin() / 4, |share| share / 2);
        self.is_new
            || since >= GROWTH_PERIOD
            || (self.is_stopped() && since >= COUNT_STOPPED)
            || disk.space.share().is_some_and(may_be_over)
            || (disk.inodes.is_low() && created > step)
    }
}

/// The growth allowed per app, for each resource of a disk.
fn shares(disk: Disk) -> [(Unit, Option<u64>); 2] {
    [(Unit::Bytes, disk.space.share()), (Unit::Inodes, disk.inodes.share())]
}

impl State {
    pub(super) fn look_at_apps(&mut self, now: Instant, disk: Disk, written: u64) {
        if !disk.is_low() {
            self.apps.clear();
            self.stopped.apps().clear();
            return;
        }
        let mut worked: BTreeMap<AppId, Duration> = BTreeMap::new();
        for monitored in self.runs.values() {
            if let Some(app_volumes) = &monitored.watched.app_volumes {
                *worked.entry(app_volumes.app.clone()).or_default() += monitored.cpu;
            }
        }
        for app in worked.keys().filter(|app| !self.apps.contains_key(*app)).cloned().collect::<Vec<_>>() {
            self.apps.insert(app, AppState::new(now, written));
        }
        // Keep the recent growth of an app without jobs; it counts when the app runs again.
        self.apps.retain(|app, app_state| {
            worked.contains_key(app) || app_state.is_stopped() || now.since(app_state.count.at) < GROWTH_PERIOD
        });
        self.relieve(now, disk);
        let mut due: Vec<(Duration, AppId)> = Vec::new();
        for (app, app_state) in self.apps.iter().filter(|(_, app_state)| app_state.is_due(now, disk, written)) {
            let cpu = worked.get(app).copied().unwrap_or_default();
            due.push((cpu.saturating_sub(app_state.count.cpu), app.clone()));
        }
        // The app that uses the most CPU is the likeliest writer.
        due.sort_unstable_by(|one, other| other.cmp(one));
        let counting = self.apps.values().filter(|app_state| app_state.is_counting).count();
        for (_, app) in due.into_iter().take(COUNTS_AT_ONCE.saturating_sub(counting)) {
            let cpu = worked.get(&app).copied().unwrap_or_default();
            self.count_app(&app, cpu, written, disk.inodes.free);
        }
    }

    /// Note that a job of this app has started.
    pub(super) fn has_begun(&mut self, app_volumes: Option<&AppVolumes>) {
        if let Some(app_state) = app_volumes.and_then(|app_volumes| self.apps.get_mut(&app_volumes.app)) {
            app_state.is_new = true;
        }
    }

    /// A job has ended, and its root is gone.
    pub(super) fn has_ended(&mut self, job: &JobId, app_volumes: Option<&AppVolumes>) {
        if let Some(app_state) = app_volumes.and_then(|app_volumes| self.apps.get_mut(&app_volumes.app)) {
            app_state.bytes.forget(&Storage::Root(job.clone()));
            app_state.inodes.forget(&Storage::Root(job.clone()));
            // The job may have been a one-off command that freed space.
            app_state.is_new |= app_state.is_stopped();
        }
    }

    /// Handle a worker's measurement of an app.
    pub(super) fn measured(&mut self, app: &AppId, found: Found, count: Count) {
        let (now, runs) = (os::clock::now(), &self.runs);
        let Some(app_state) = self.apps.get_mut(app) else { return };
        (app_state.is_counting, app_state.count) = (false, count);
        let Ok(disk) = disk::sample(&self.jobs) else { return };
        match found {
            Ok(mut found) => {
                found.retain(|storage, _| !matches!(storage, Storage::Root(job) if !runs.contains_key(job)));
                let sizes = |of: fn(&Usage) -> u64| -> BTreeMap<Storage, u64> {
                    found.iter().map(|(storage, usage)| (storage.clone(), of(usage))).into_map()
                };
                app_state.bytes.count(now, sizes(|usage| usage.bytes));
                app_state.inodes.count(now, sizes(|usage| usage.inodes));
                self.relieve(now, disk);
            }
            // An app must not escape eviction by making its files unmeasurable.
            Err(reason) => {
                if let Some((unit, _)) = shares(disk).into_iter().find(|(_, share)| share.is_some()) {
                    let users = self.users(app, |_| true);
                    self.stop(app, &users, unit, &format!("the host's disk is nearly full, and {reason}"));
                }
            }
        }
    }

    /// Evict the app that fills the disk, and lift evictions that are not needed any more.
    fn relieve(&mut self, now: Instant, disk: Disk) {
        for (unit, share) in shares(disk) {
            for (app, app_state) in &mut self.apps {
                if app_state.usage(unit).try_lift_eviction(share) && !app_state.is_stopped() {
                    log::info!(app:% = app; "lifted an app's disk-pressure eviction");
                    self.stopped.apps().remove(app);
                }
            }
            if self.reclaimer.goes_first(disk) {
                continue;
            }
            let usages = self.apps.iter_mut().map(|(app, app_state)| (app, &*app_state.usage(unit)));
            let Some(app) = disk_pressure::app_to_evict(usages, share).cloned() else { continue };
            let Some(usage) = self.apps.get_mut(&app).map(|app_state| app_state.usage(unit)) else { continue };
            let reason = usage.reason(now, unit);
            let grown: BTreeSet<Storage> = usage.grown().cloned().into_set();
            let users = self.users(&app, |storage| grown.contains(storage));
            self.stop(&app, &users, unit, &reason);
        }
    }

    /// Jobs of an app that use something of this kind.
    fn users(&self, app: &AppId, is_meant: impl Fn(&Storage) -> bool) -> Vec<JobId> {
        let uses = |job: &JobId, app_volumes: &AppVolumes| {
            let volumes = app_volumes.volumes.iter().cloned().map(Storage::Volume);
            volumes.chain([Storage::Root(job.clone())]).any(|storage| is_meant(&storage))
        };
        let runs = self.runs.iter().filter_map(|(job, monitored)| Some((job, monitored.watched.app_volumes.as_ref()?)));
        runs.filter(|(job, app_volumes)| app_volumes.app == *app && uses(job, app_volumes))
            .map(|(job, _)| job.clone())
            .collect()
    }

    fn stop(&mut self, app: &AppId, jobs: &[JobId], unit: Unit, reason: &str) {
        let reason = if unit == Unit::Bytes { Fault::DiskFull } else { Fault::InodesExhausted }.stamp(reason);
        log::warn!(app:% = app, jobs = jobs.len(), reason:% = reason; "an app fills the disk");
        if let Some(app_state) = self.apps.get_mut(app) {
            app_state.usage(unit).stop(jobs);
        }
        for job in jobs {
            if let Some(monitored) = self.runs.get_mut(job) {
                monitored.end(&reason, &self.emit);
            }
        }
        self.stopped.apps().insert(app.clone(), reason);
    }

    fn count_app(&mut self, app: &AppId, cpu: Duration, written: u64, inodes_free: u64) {
        let Some(app_state) = self.apps.get_mut(app) else { return };
        app_state.inodes_free = inodes_free;
        app_state.bytes.begin_count();
        app_state.inodes.begin_count();
        (app_state.is_counting, app_state.is_new) = (true, false);
        let mut groups: BTreeMap<Storage, Option<CgroupSpec>> =
            app_state.bytes.storages().chain(app_state.inodes.storages()).map(|one| (one.clone(), None)).into_map();
        for (job, monitored) in &self.runs {
            let Some(app_volumes) =
                monitored.watched.app_volumes.as_ref().filter(|app_volumes| app_volumes.app == *app)
            else {
                continue;
            };
            groups.extend(app_volumes.volumes.iter().map(|volume| (Storage::Volume(volume.clone()), None)));
            groups.insert(Storage::Root(job.clone()), Some(monitored.watched.group.clone()));
        }
        let target = |(storage, group)| {
            let path = match &storage {
                Storage::Volume(name) => self.volumes.path(name),
                Storage::Root(job) => JobDir::of(&self.jobs, job).scratch().join("upper"),
            };
            CountTarget { storage, path, group }
        };
        let targets: Vec<CountTarget> = groups.into_iter().map(target).collect();
        let (app, jobs, orders) = (app.clone(), self.jobs.clone(), self.orders.clone());
        self.slow.push(move || {
            let begun = os::clock::now();
            let found = count(&jobs, targets);
            let at = os::clock::now();
            // Urgent: skip the normal interval between measurements.
            let count = Count { bytes: 0, at, took: at.since(begun) / COUNT_HASTE, cpu, written };
            let _ = orders.send(Order::Measured { app, found, count });
        });
    }
}

/// Measure the targets that are on the same disk as `jobs`.
fn count(jobs: &Path, targets: Vec<CountTarget>) -> Found {
    let Ok(disk) = fs::metadata(jobs).map(|meta| meta.dev()) else { return Ok(BTreeMap::new()) };
    let mut found = BTreeMap::new();
    for CountTarget { storage, path, group } in targets {
        let named = match fs::metadata(&path) {
            Ok(meta) if meta.dev() == disk => match tree::usage(&path) {
                Ok(usage) => usage,
                Err(error @ TreeError::TooDeep) => {
                    return Err(format!("this app's disk usage cannot be measured: {}", os::text::chain(&error)));
                }
                // It stays as it was.
                Err(TreeError::Read { .. }) => continue,
            },
            Err(error) if error.kind() != io::ErrorKind::NotFound => continue,
            _ => Usage::default(),
        };
        let pids = group.and_then(|group| Cgroup::open(&group).ok()).map(|group| group.pids()).unwrap_or_default();
        let beside = if let Storage::Root(job) = &storage { JobDir::of(jobs, job).network_files_growth() } else { 0 };
        let bytes = named.bytes + beside + process::nameless_bytes(&pids, Some(disk));
        found.insert(storage, Usage { bytes, ..named });
    }
    Ok(found)
}

//! The logs of this host's jobs and their ends, polled once for all sinks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use containerd_lite::logs::{JobLog, Logs};
use containerd_lite::segments::{Position, Reader};
use stdx::Instant;
use stdx::IntoTree as _;
use types::{AppId, JobId};

/// Interval between listings of the jobs.
const LIST_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between polls of the logs of ended jobs, and between checks whether jobs have ended.
const SLOW_INTERVAL: Duration = Duration::from_secs(30);

/// The time for which an archived log stays listed, so that a sender in a long delivery does not miss it.
const ARCHIVED_TIME: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) log: JobLog,
    /// The furthest end that was seen.
    pub(super) end: Position,
    /// The index's version at its last change.
    pub(super) version: u64,
    has_ended: bool,
    pub(super) archived_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Index {
    pub(super) logs: Logs,
    pub(super) entries: BTreeMap<JobId, Entry>,
    /// Counts the changes. The other versions are its value at the last change of an app's logs, and of the routers'.
    version: u64,
    app_versions: BTreeMap<AppId, u64>,
    router_version: u64,
    list_at: Instant,
    slow_at: Instant,
}

impl Index {
    pub(super) fn new(logs: Logs) -> Index {
        let entries = BTreeMap::new();
        Index {
            logs,
            entries,
            version: 0,
            app_versions: BTreeMap::new(),
            router_version: 0,
            list_at: Instant::START,
            slow_at: Instant::START,
        }
    }

    /// A number that changes with any log that a sink of this app, or of all apps, reads.
    pub(super) fn version(&self, app: Option<&AppId>) -> u64 {
        app.map_or(self.version, |app| self.app_versions.get(app).copied().unwrap_or(0).max(self.router_version))
    }

    /// Poll the logs that the sinks of `apps` read. `None` stands for all apps.
    pub(super) fn refresh<'a>(&mut self, now: Instant, apps: impl Iterator<Item = Option<&'a AppId>>) {
        let apps: BTreeSet<Option<&AppId>> = apps.into_set();
        let mut changed = if now >= self.list_at { self.list(now) } else { Vec::new() };
        let is_slow = now >= self.slow_at;
        if is_slow {
            self.slow_at = now.after(SLOW_INTERVAL);
        }
        for (job, entry) in &mut self.entries {
            let is_read = entry.log.is_router || apps.contains(&None) || apps.contains(&Some(&entry.log.app));
            if !is_read || (entry.has_ended && !is_slow) {
                continue;
            }
            entry.has_ended = entry.has_ended || (is_slow && entry.log.has_ended());
            let dir = entry.log.dir();
            if !Reader::is_end(dir, entry.end) {
                // A log whose files were deleted has no end any more. A shim's restart can cut off a torn record.
                let end = Reader::end(dir).ok().filter(|end| *end != entry.end && (end.offset > 0 || *end > entry.end));
                entry.end = end.unwrap_or(entry.end);
                changed.extend(end.map(|_| job.clone()));
            }
        }
        for job in changed {
            let Some(entry) = self.entries.get_mut(&job) else { continue };
            self.version += 1;
            entry.version = self.version;
            self.app_versions.insert(entry.log.app.clone(), self.version);
            if entry.log.is_router {
                self.router_version = self.version;
            }
        }
    }

    /// Returns the jobs that are new or have lost their directory.
    fn list(&mut self, now: Instant) -> Vec<JobId> {
        self.list_at = now.after(LIST_INTERVAL);
        let Ok(jobs) = self.logs.jobs() else { return Vec::new() };
        let mut changed = Vec::new();
        for (job, entry) in &mut self.entries {
            if entry.archived_at.is_none() && jobs.binary_search(job).is_err() {
                entry.archived_at = Some(now);
                changed.push(job.clone());
            }
        }
        let count = self.entries.len();
        self.entries.retain(|_, entry| entry.archived_at.is_none_or(|at| now.since(at) < ARCHIVED_TIME));
        if self.entries.len() < count {
            let apps: BTreeSet<&AppId> = self.entries.values().map(|entry| &entry.log.app).into_set();
            self.app_versions.retain(|app, _| apps.contains(app));
        }
        for job in jobs {
            if !self.entries.contains_key(&job)
                && let Some(log) = self.logs.of_job(&job)
            {
                let end = Position { number: 1, offset: 0 };
                self.entries.insert(job.clone(), Entry { log, end, version: 0, has_ended: false, archived_at: None });
                changed.push(job);
            }
        }
        changed
    }
}

//! Counts how each release answers, by path, for the verdict on a new one.
//!
//! Clients choose the paths, so every table is bounded. Paths that begin with a rejection have a bound of their own, and a scanner
//! cannot push out those that work.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use core::net::IpAddr;
use core::time::Duration;

use stdx::Instant;
use types::outcomes::{OTHER_PATHS, PathCounts, ReleaseCounts};
use types::path_group::path_group;
use types::{ReleaseId, ServiceName};

use crate::{Backend, Record, subscriber};

/// The wait for a response's head after which a request counts as timed out, whatever becomes of it.
const RESPONSE_LATE: Duration = Duration::from_secs(10);

/// The wait after which a client that leaves counts as timed out. Browsers cancel requests sooner all the time.
const CLIENT_WAIT_MIN: Duration = Duration::from_secs(1);

/// The size from which a request's body may be the cause of a wait.
const UPLOAD_BYTES_MIN: u64 = 64 << 10;

/// The paths of one release that began with a response or a failure, and those that began with a rejection.
const PATHS_MAX: usize = 192;
const REJECTED_PATHS_MAX: usize = 64;

/// The paths in one directory that are counted apart. Further ones are pages with names, such as articles, and share `DIRECTORY/*`.
const SIBLINGS_MAX: usize = 12;

/// The paths of all releases together, which take about 2 MB. Beyond that, a release gets only a few.
const ALL_PATHS_MAX: usize = 8_192;
const PATHS_MIN: usize = 8;

/// The releases of a service that are kept: the running one, a canary, and a few that followed each other during their watches.
const RELEASES_MAX: usize = 5;

/// The groups into which clients are hashed. A verdict asks only whether misses come from more than one.
const CLIENT_GROUPS: u8 = 32;

/// The latest requests of a path that are remembered, one in each bit.
const LATEST_MAX: u64 = u8::BITS as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Served,
    Denied,
    Redirected,
    Rejected,
    Failed,
    TimedOut,
    ServedLate,
}

impl Outcome {
    /// `None` if the exchange says nothing about the app.
    fn of(record: &Record) -> Option<Outcome> {
        let is_upload = record.bytes_in >= UPLOAD_BYTES_MIN;
        let waited = record
            .responded
            .unwrap_or(record.service + record.unanswered_after)
            .saturating_sub(record.connect.unwrap_or_default());
        match (record.status, record.code) {
            _ if record.method.is_none() => None,
            (_, Some("backend_timeout")) => Some(Outcome::TimedOut),
            (..400, None) if is_late(waited, record.bytes_in) => Some(Outcome::ServedLate),
            _ if is_late(waited, record.bytes_in) => Some(Outcome::TimedOut),
            (499, _) if waited >= CLIENT_WAIT_MIN && !is_upload => Some(Outcome::TimedOut),
            (_, Some(code)) if code.starts_with("backend_") => Some(Outcome::Failed),
            // The router has answered by itself, or the client has left.
            (_, Some(_)) if record.responded.is_none() => None,
            (500.., _) => Some(Outcome::Failed),
            (400 | 404 | 405 | 410, _) => Some(Outcome::Rejected),
            (401 | 403, _) => Some(Outcome::Denied),
            (301..=303 | 307 | 308, _) => Some(Outcome::Redirected),
            _ => Some(Outcome::Served),
        }
    }
}

/// Neighbouring addresses get different groups.
fn client_group(client: IpAddr) -> u8 {
    subscriber(client).to_le_bytes().into_iter().fold(0, u8::wrapping_add) % CLIENT_GROUPS
}

#[derive(Clone, Debug, Default)]
struct Path {
    counts: PathCounts,
    latest_failed: u8,
    latest_rejected: u8,
}

impl Path {
    fn count(&mut self, outcome: Outcome, client: IpAddr) {
        let counts = &mut self.counts;
        let is_late = matches!(outcome, Outcome::TimedOut | Outcome::ServedLate);
        match outcome {
            Outcome::Served | Outcome::Denied | Outcome::Redirected => counts.served += 1,
            Outcome::Rejected => *counts.rejected.by_client.entry(client_group(client)).or_default() += 1,
            Outcome::Failed | Outcome::TimedOut | Outcome::ServedLate => {
                *counts.failed.by_client.entry(client_group(client)).or_default() += 1
            }
        }
        counts.denied += u64::from(outcome == Outcome::Denied);
        counts.redirected += u64::from(outcome == Outcome::Redirected);
        counts.timeouts += u64::from(is_late);
        counts.served_late += u64::from(outcome == Outcome::ServedLate);
        counts.latest = (counts.latest + 1).min(LATEST_MAX);
        self.latest_failed = self.latest_failed << 1 | u8::from(is_late || outcome == Outcome::Failed);
        self.latest_rejected = self.latest_rejected << 1 | u8::from(outcome == Outcome::Rejected);
    }
}

#[derive(Clone, Debug)]
struct Release {
    service: ServiceName,
    paths: BTreeMap<String, Path>,
    rejected_paths: usize,
    used_at: Instant,
}

impl Release {
    /// The name under which a path is counted.
    fn group_of(&self, path: &str, outcome: Outcome) -> String {
        let group = path_group(path);
        if outcome == Outcome::Rejected || self.paths.contains_key(&group) {
            return group;
        }
        let directory = &group[..=group.rfind('/').unwrap_or(0)];
        let rest = format!("{directory}*");
        let below =
            self.paths.iter().filter(|(name, _)| name.strip_prefix(directory).is_some_and(|own| !own.contains('/')));
        let mut siblings = below.filter(|(_, path)| path.counts.rejected.by_client.is_empty());
        if self.paths.contains_key(&rest) || siblings.nth(SIBLINGS_MAX - 1).is_some() { rest } else { group }
    }

    /// `has_space` is whether the bound of all releases allows another path. Returns whether one was added.
    fn count(&mut self, record: &Record, outcome: Outcome, has_space: bool) -> bool {
        // Most paths are their own group, which saves an allocation.
        if let Some(path) = self.paths.get_mut(&record.path) {
            path.count(outcome, record.client);
            return false;
        }
        let mut group = self.group_of(&record.path, outcome);
        if let Some(path) = self.paths.get_mut(&group) {
            path.count(outcome, record.client);
            return false;
        }
        let before = self.paths.len();
        let is_rejected = outcome == Outcome::Rejected;
        let (taken, most) = match is_rejected {
            true => (self.rejected_paths, REJECTED_PATHS_MAX),
            false => (before - self.rejected_paths, PATHS_MAX),
        };
        if taken < if has_space { most } else { PATHS_MIN } {
            self.rejected_paths += usize::from(is_rejected);
        } else {
            group = OTHER_PATHS.into();
        }
        self.paths.entry(group).or_default().count(outcome, record.client);
        self.paths.len() > before
    }
}

/// The counts of one worker.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    releases: BTreeMap<ReleaseId, Release>,
    paths: usize,
}

impl Outcomes {
    /// Count an exchange for the release of its backend.
    pub(crate) fn record(&mut self, now: Instant, backend: &Backend, record: &Record) {
        let (Some(id), Some(outcome)) = (&backend.release, Outcome::of(record)) else { return };
        let has_space = self.paths < ALL_PATHS_MAX;
        if let Some(release) = self.releases.get_mut(id) {
            release.used_at = now;
            self.paths += usize::from(release.count(record, outcome, has_space));
            return;
        }
        let of_service = || self.releases.iter().filter(|(_, release)| release.service == backend.service);
        if of_service().count() >= RELEASES_MAX {
            let oldest = of_service().min_by_key(|(_, release)| release.used_at).map(|(id, _)| id.clone());
            self.retain(|id, _| Some(id) != oldest.as_ref());
        }
        let release =
            Release { service: backend.service.clone(), paths: BTreeMap::new(), rejected_paths: 0, used_at: now };
        self.releases.insert(id.clone(), release);
        self.record(now, backend, record);
    }

    /// Drop the counts of the services that should have no backends.
    pub(crate) fn forget_all_but(&mut self, wanted: &BTreeSet<ServiceName>) {
        self.retain(|_, release| wanted.contains(&release.service));
    }

    fn retain(&mut self, keeps: impl Fn(&ReleaseId, &Release) -> bool) {
        self.releases.retain(|id, release| keeps(id, release));
        self.paths = self.releases.values().map(|release| release.paths.len()).sum();
    }

    /// The counts of a release. Its `late` requests, which still wait, are counted as they will be when they end.
    pub(crate) fn of<'a>(&self, id: &ReleaseId, late: impl Iterator<Item = &'a Record>) -> ReleaseCounts {
        let release = self.releases.get(id);
        let mut paths = release.map(|release| release.paths.clone()).unwrap_or_default();
        for record in late {
            let mut group = match release {
                Some(release) => release.group_of(&record.path, Outcome::TimedOut),
                None => path_group(&record.path),
            };
            if !paths.contains_key(&group) && paths.len() >= PATHS_MAX + REJECTED_PATHS_MAX {
                group = OTHER_PATHS.into();
            }
            paths.entry(group).or_default().count(Outcome::TimedOut, record.client);
        }
        let mut all = ReleaseCounts::default();
        for (name, Path { mut counts, latest_failed, latest_rejected }) in paths {
            counts.failed.latest = latest_failed.count_ones().into();
            counts.failed_last = latest_failed.trailing_ones().into();
            counts.rejected.latest = latest_rejected.count_ones().into();
            all.paths.insert(name, counts);
        }
        all
    }
}

/// Whether a request that has waited this long for its response's head counts as timed out.
pub(crate) fn is_late(waited: Duration, body_bytes: u64) -> bool {
    waited >= RESPONSE_LATE && body_bytes < UPLOAD_BYTES_MIN
}

#[cfg(test)]
mod tests;

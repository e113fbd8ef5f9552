//! Records of ended jobs: their retention, and the crash counts derived from them.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use host_types::host::{ENDED_PER_APP_MAX, EndCause, EndedJob};
use host_types::job::DownReason;
use host_types::{AppId, Fault, HostId, JobId, ProcessType, ReleaseId};
use stdx::Instant;

use super::claims::GroupKey;
use crate::limits::STABLE_AFTER;

/// Consecutive crashes, with no stable period between them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Crashes {
    /// The number of crashes.
    pub count: u32,
    /// When this scheduler saw the last crash. After a scheduler restart this is the restart time, so a restart may
    /// lengthen a backoff but never shortens it.
    pub last: Option<Instant>,
    /// The time of the last crash, in Unix milliseconds.
    pub last_ms: u64,
    /// The [fault of its host](DownReason::host_fault) that has caused the last one.
    pub host_fault: Option<Fault>,
}

impl Crashes {
    /// Count one more, which ended at `ended_ms` and was learnt of at `now`.
    pub(crate) fn add(&mut self, now: Instant, ended_ms: u64, host_fault: Option<Fault>) {
        let gap = Duration::from_millis(ended_ms.saturating_sub(self.last_ms));
        if gap >= STABLE_AFTER {
            self.count = 0;
        }
        self.count = self.count.saturating_add(1);
        self.last = Some(self.last.map_or(now, |last| last.max(now)));
        if ended_ms >= self.last_ms {
            self.last_ms = ended_ms;
            self.host_fault = host_fault;
        }
    }
}

/// Whether such an end counts as a crash.
pub(crate) fn is_crash(cause: EndCause, reason: &DownReason) -> bool {
    cause == EndCause::Unasked && *reason != DownReason::Lost
}

#[derive(Debug)]
struct Record {
    release: Option<ReleaseId>,
    process_type: ProcessType,
    crash: bool,
    host_fault: Option<Fault>,
    restart_of: Option<JobId>,
    restarts: u32,
    learnt: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Ended {
    /// In the order in which they ended.
    apps: BTreeMap<AppId, BTreeMap<(u64, JobId), Record>>,
}

impl Ended {
    pub(super) fn put(&mut self, now: Instant, ended: &EndedJob) {
        let record = Record {
            release: ended.release.clone(),
            process_type: ended.process_type.clone(),
            crash: is_crash(ended.cause, &ended.reason),
            host_fault: ended.reason.host_fault(),
            restart_of: ended.history.restart_of.clone(),
            restarts: ended.history.restarts,
            learnt: now,
        };
        let app = self.apps.entry(ended.app.clone()).or_default();
        app.insert((ended.ended_ms, ended.job.clone()), record);
    }

    pub(super) fn drop_record(&mut self, app: &AppId, job: &JobId) {
        if let Some(records) = self.apps.get_mut(app) {
            records.retain(|(_, other), _| other != job);
            if records.is_empty() {
                self.apps.remove(app);
            }
        }
    }

    pub(super) fn ended_ms(&self, app: &AppId, job: &JobId) -> Option<u64> {
        self.apps.get(app)?.keys().find(|(_, other)| other == job).map(|(ended_ms, _)| *ended_ms)
    }

    pub(super) fn last_of_other_release(&self, key: &GroupKey) -> Option<&JobId> {
        let is_other = |record: &Record| record.process_type == key.process_type && record.release != key.release;
        self.apps.get(&key.app)?.iter().rfind(|(_, record)| is_other(record)).map(|((_, job), _)| job)
    }

    pub(super) fn crashes(&self, key: &GroupKey) -> Crashes {
        let mut crashes = Crashes::default();
        for ((ended_ms, _), record) in self.apps.get(&key.app).into_iter().flatten() {
            if record.crash && record.release == key.release && record.process_type == key.process_type {
                crashes.add(record.learnt, *ended_ms, record.host_fault);
            }
        }
        crashes
    }

    pub(super) fn crashed_on(&self, key: &GroupKey, host: &HostId) -> Option<u64> {
        let is_own = |record: &Record| record.release == key.release && record.process_type == key.process_type;
        let last = self.apps.get(&key.app)?.iter().rfind(|((_, job), record)| {
            record.crash && record.host_fault.is_none() && is_own(record) && job.host().as_ref() == Some(host)
        });
        last.map(|((ended_ms, _), _)| *ended_ms)
    }

    /// Oldest first.
    pub(super) fn unanswered(&self, key: &GroupKey, now: Instant) -> Vec<(JobId, u32)> {
        let records = self.apps.get(&key.app).into_iter().flatten();
        let mut found = Vec::new();
        for ((_, job), record) in records {
            if record.release == key.release && record.process_type == key.process_type {
                found.retain(|(crashed, _)| record.restart_of.as_ref() != Some(crashed));
                if record.crash && now.since(record.learnt) < STABLE_AFTER {
                    found.push((job.clone(), record.restarts));
                }
            }
        }
        found
    }

    pub(super) fn surplus(&self, app: &AppId, more: usize) -> Vec<JobId> {
        let Some(records) = self.apps.get(app) else { return Vec::new() };
        let over = (records.len() + more).saturating_sub(ENDED_PER_APP_MAX as usize);
        // A task may end a thousand jobs; how often a service crashed must not be forgotten for that.
        // So may the polling of a repository.
        let is_part = |record: &Record| {
            record.process_type.as_str().starts_with("task-")
                || record.process_type.as_str() == host_types::job::FORGE_TYPE
        };
        let (parts, others): (Vec<_>, Vec<_>) = records.iter().partition(|(_, record)| is_part(record));
        parts.into_iter().chain(others).take(over).map(|((_, job), _)| job.clone()).collect()
    }
}

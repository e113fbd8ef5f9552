//! Deletes the segments that exceed the retention: by age, by the size of an app's logs, and by the size of all logs.
//!
//! When all logs together are too large, the largest apps are cut to a common size, so one app cannot displace another's lines.
//! An app's request logs count apart from its output, so that a flood of requests does not displace that either.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use data_dir::disk;
use data_dir::space::DiskSpace;
use host_api::logs::LogRetention;
use host_types::AppId;
use os::file::{Durability, FileError};
use stdx::IntoTree as _;

use super::{JobLog, Logs};
use crate::limits::{LOG_SEGMENT_BYTES, LOG_SEGMENTS};
use crate::segments::{self, SegmentError};

/// The least size that a segment counts as. It limits the inodes that the logs of many short jobs use.
const CHARGE_BYTES_MIN: u64 = 32 * 1024;

/// Logs give way this much earlier than the trash, whose purge loses more.
const HEADROOM_BYTES: u64 = 256 << 20;

/// The size of an app's logs that a nearly full disk leaves.
const FLOOR_BYTES: u64 = LOG_SEGMENTS * LOG_SEGMENT_BYTES;

/// The logs that share one limit of size.
enum Account {
    /// The output of an app, with the logs of its jobs that have a directory.
    Output(AppId, Vec<JobLog>),
    Requests(AppId),
}

/// A segment on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stored {
    /// The index of its log.
    log: usize,
    number: u64,
    /// The time of the last write to it or to an earlier segment, so that the segments of a log go in order.
    modified_ms: u64,
    bytes: u64,
    /// Whether a shim may still write to it.
    is_open: bool,
}

/// The segments of one app that must go.
fn surplus(mut stored: Vec<Stored>, bytes_max: u64, oldest_ms: u64) -> Vec<Stored> {
    stored.sort_by_key(|segment| (segment.modified_ms, segment.number));
    let mut total: u64 = stored.iter().map(|segment| segment.bytes).sum();
    stored.retain(|segment| {
        let goes = !segment.is_open && (total > bytes_max || segment.modified_ms < oldest_ms);
        total -= if goes { segment.bytes } else { 0 };
        goes
    });
    stored
}

/// The largest size per app with which all apps together fit into `budget`.
fn fair_share(mut sizes: Vec<u64>, mut budget: u64) -> u64 {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = budget / (sizes.len() - index) as u64;
        if *size > share {
            return share;
        }
        budget -= size;
    }
    u64::MAX
}

fn is_short(space: DiskSpace) -> bool {
    DiskSpace { free: space.free.saturating_sub(HEADROOM_BYTES), all: space.all }.needs_trash()
}

fn disk_share(retention: &LogRetention, space: Option<DiskSpace>) -> u64 {
    space.map_or(u64::MAX, |space| space.all / 100 * u64::from(retention.disk_percent))
}

/// The number of segments that one job may keep, given that it has `count`. Its log does not grow on a nearly full disk.
fn segments_max(retention: &LogRetention, space: Option<DiskSpace>, count: u64) -> u64 {
    let allowed = (retention.app_bytes.min(disk_share(retention, space)) / LOG_SEGMENT_BYTES).max(2);
    if space.is_some_and(is_short) { allowed.min(count.max(LOG_SEGMENTS)) } else { allowed }
}

impl Logs {
    fn retention_file(&self) -> PathBuf {
        self.data_dir.join("log-retention.json")
    }

    fn saved_retention(&self) -> Option<LogRetention> {
        serde_json::from_slice(&os::file::read_if_exists(&self.retention_file()).ok()??).ok()
    }

    /// This host's copy of the retention setting.
    #[must_use]
    pub fn retention(&self) -> LogRetention {
        self.saved_retention().unwrap_or_default()
    }

    /// Update this host's copy of the retention setting.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn set_retention(&self, retention: &LogRetention) -> Result<(), FileError> {
        if self.saved_retention() == Some(*retention) {
            return Ok(());
        }
        os::file::replace(
            &self.retention_file(),
            &serde_json::to_vec(retention).unwrap_or_default(),
            0o600,
            Durability::Synced,
        )
    }

    pub(crate) fn segments_max(&self, count: u64) -> u64 {
        segments_max(&self.retention(), disk::space(&self.data_dir).ok(), count)
    }

    /// Whether the disk is so full that logs must give way.
    #[must_use]
    pub fn is_disk_short(&self) -> bool {
        disk::space(&self.data_dir).is_ok_and(is_short)
    }

    /// Delete the segments that exceed `retention`, and more while the disk is nearly full.
    ///
    /// # Errors
    /// If the logs cannot be listed. A failure within one app's logs is logged, and the other apps are still trimmed.
    pub fn trim(&self, retention: &LogRetention, now_ms: u64) -> Result<(), SegmentError> {
        let budget = disk_share(retention, disk::space(&self.data_dir).ok());
        self.trim_to(retention, budget, now_ms, &|| self.is_disk_short())
    }

    pub(super) fn trim_to(
        &self,
        retention: &LogRetention,
        budget: u64,
        now_ms: u64,
        is_disk_short: &dyn Fn() -> bool,
    ) -> Result<(), SegmentError> {
        let mut apps: BTreeMap<AppId, Vec<JobLog>> =
            self.archived_apps()?.into_iter().map(|app| (app, Vec::new())).into_map();
        for log in self.jobs()?.iter().filter_map(|job| self.of_job(job)) {
            apps.entry(log.app.clone()).or_default().push(log);
        }
        let mut accounts = Vec::from_iter(apps.into_iter().map(|(app, current)| Account::Output(app, current)));
        accounts.extend(self.apps_with_requests()?.into_iter().map(Account::Requests));
        let oldest_ms = retention.oldest_ms(now_ms);
        let mut sizes = vec![u64::MAX; accounts.len()];
        let cut = |sizes: &mut [u64], bytes_max: u64| {
            for (account, size) in accounts.iter().zip(sizes).filter(|(_, size)| **size > bytes_max) {
                *size = self.trim_account(account, bytes_max, oldest_ms).unwrap_or_else(|error| {
                    let (Account::Output(app, _) | Account::Requests(app)) = account;
                    log::warn!(app:% = app, error:% = os::text::chain(&error); "cannot delete old logs");
                    0
                });
            }
        };
        cut(&mut sizes, retention.app_bytes);
        let share = fair_share(sizes.clone(), budget);
        cut(&mut sizes, share);
        let before: u64 = sizes.iter().sum();
        let mut bytes_max = sizes.iter().copied().max().unwrap_or(0);
        while bytes_max > FLOOR_BYTES && is_disk_short() {
            bytes_max = (bytes_max / 4 * 3).max(FLOOR_BYTES);
            cut(&mut sizes, bytes_max);
        }
        let freed = before.saturating_sub(sizes.iter().sum());
        if freed > 0 {
            log::warn!(freed_bytes = freed, app_bytes = bytes_max; "the disk is nearly full; deleted the oldest logs early");
        }
        Ok(())
    }

    fn logs_of(&self, account: &Account) -> Result<Vec<JobLog>, SegmentError> {
        match account {
            Account::Output(app, current) => {
                let mut logs = self.archived(app)?;
                logs.retain(|log| current.iter().all(|other| other.job != log.job));
                logs.extend_from_slice(current);
                Ok(logs)
            }
            Account::Requests(app) => self.request_logs(app),
        }
    }

    /// Returns the size that remains.
    fn trim_account(&self, account: &Account, bytes_max: u64, oldest_ms: u64) -> Result<u64, SegmentError> {
        let logs = self.logs_of(account)?;
        let mut stored = Vec::new();
        for (index, log) in logs.iter().enumerate() {
            let dir = log.dir();
            let numbers = segments::numbers(dir)?;
            if numbers.is_empty() {
                Logs::remove_if_empty(log);
            }
            let mut modified_ms = 0;
            for &number in &numbers {
                let Ok(file) = segments::path(dir, number).metadata() else { continue };
                modified_ms =
                    modified_ms.max(u64::try_from(file.mtime()).unwrap_or(0).saturating_add(1).saturating_mul(1_000));
                // A router's shim closes the request log of an idle app.
                let is_idle = log.is_request_log && modified_ms < oldest_ms;
                let is_open = numbers.last() == Some(&number) && !log.has_ended() && !is_idle;
                stored.push(Stored {
                    log: index,
                    number,
                    modified_ms,
                    bytes: file.len().max(CHARGE_BYTES_MIN),
                    is_open,
                });
            }
        }
        let mut size: u64 = stored.iter().map(|segment| segment.bytes).sum();
        for segment in surplus(stored, bytes_max, oldest_ms) {
            let log = &logs[segment.log];
            segments::remove(log.dir(), segment.number)?;
            Logs::remove_if_empty(log);
            size -= segment.bytes;
        }
        Ok(size)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_segments_go_first_and_an_open_one_never() {
        let segment = |log, number, modified_ms, is_open| Stored { log, number, modified_ms, bytes: 10, is_open };
        let stored =
            vec![segment(0, 1, 5, true), segment(1, 1, 20, false), segment(1, 2, 40, true), segment(2, 7, 10, false)];
        for (bytes_max, oldest_ms, expected) in [
            (40, 10, &[][..]),
            (39, 0, &[(2, 7)]),
            (40, 11, &[(2, 7)]),
            (0, 0, &[(2, 7), (1, 1)]),
            (40, 99, &[(2, 7), (1, 1)]),
        ] {
            let gone = surplus(stored.clone(), bytes_max, oldest_ms);
            assert_eq!(Vec::from_iter(gone.iter().map(|segment| (segment.log, segment.number))), expected);
        }
    }

    #[test]
    fn fair_share_is_the_largest_size_that_fits() {
        testkit::sweep("fair_share", |seed| {
            let mut rng = stdx::Rng::new(seed);
            let sizes: Vec<u64> = (0..rng.below(6)).map(|_| rng.below(100)).collect();
            let budget = rng.below(300);
            let total = |share: u64| sizes.iter().map(|size| share.min(*size)).sum::<u64>();
            let share = fair_share(sizes.clone(), budget);
            assert!(total(share) <= budget);
            assert!(share == u64::MAX || total(share + 1) > budget, "{sizes:?} {budget} {share}");
        });
    }

    #[test]
    fn a_log_grows_to_its_limits_but_not_on_a_nearly_full_disk() {
        let retention = LogRetention::default();
        let space = |free: u64, all: u64| Some(DiskSpace { free: free << 30, all: all << 30 });
        assert_eq!(segments_max(&retention, space(50, 100), 3), 128);
        assert_eq!(segments_max(&LogRetention { disk_percent: 1, ..retention }, space(9, 10), 3), 102);
        assert_eq!(segments_max(&retention, space(1, 100), 3), LOG_SEGMENTS);
        assert_eq!(segments_max(&retention, space(1, 100), 40), 40);
    }
}

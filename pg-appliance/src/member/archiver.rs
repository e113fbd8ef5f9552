//! On the primary: ships the log, takes backups when they are due, and logs durability warnings.

use std::sync::Arc;
use std::thread::JoinHandle;

use api::controller::Tool;
use os::clock::WallTime;
use stdx::Instant;
use types::datastore::Status;

use super::{FailureLog, Latest, SharedState};
use crate::appliance::{Appliance, Shipped};
use crate::archive::{Archive, Whose};
use crate::error::{Result, Tried as _};
use crate::limits::{ARCHIVE_CHECK_INTERVAL, BACKUP_CHECK_INTERVAL, BACKUP_EVERY, OUTPUT_BYTES_MAX, SHIP_EVERY};
use crate::site::Site;
use crate::tools;

/// The generation and the epoch in which this member is the primary, and the latest mark.
fn duty(latest: &Latest) -> Option<(u64, u64, u64)> {
    let report = latest.report.as_ref().filter(|report| matches!(report.status, Status::Holding | Status::Serving))?;
    let wanted = &latest.view.as_ref().filter(|view| !view.wanted.temporary)?.wanted;
    Some((report.generation, report.position?.epoch, wanted.mark_ms))
}

/// The archiving of one duty.
struct Archiver<'a, A> {
    site: &'a Site,
    archive: Archive,
    appliance: A,
    is_marked: bool,
    /// The time of the next check for whether a backup is due.
    check_at: Instant,
    /// The time at which the archive's content is next read again.
    forget_at: Instant,
    /// Backups that began before this time lack a part of their log.
    gap_ms: u64,
    backup: Option<JoinHandle<bool>>,
    /// The start of the latest backup of this duty's epoch, as of the last check.
    backup_ms: Option<u64>,
    warnings: Vec<Vec<String>>,
}

pub(super) fn run<A: Appliance>(shared: &Arc<SharedState>, site: &Site) -> Result<()> {
    let first = loop {
        if let Some(view) = shared.take(site, SHIP_EVERY, |latest| latest.view.is_some()).view {
            break view;
        }
    };
    let mut archiver = Archiver {
        site,
        archive: crate::archive::own(site, &first)?,
        appliance: A::new(site.clone()),
        is_marked: false,
        check_at: Instant::START,
        forget_at: Instant::START,
        gap_ms: 0,
        backup: None,
        backup_ms: None,
        warnings: Vec::new(),
    };
    let mut known = None;
    let mut failures = FailureLog::default();
    loop {
        let latest = shared.take(site, SHIP_EVERY, |latest| duty(latest) != known);
        if std::mem::replace(&mut known, duty(&latest)) != known {
            // Its session may be one with a server that has ended.
            archiver.forget();
            archiver.check_at = Instant::START;
            archiver.backup_ms = None;
        }
        if let (Some((_, epoch, mark_ms)), Some(view)) = (known, &latest.view) {
            failures.note("the archive", archiver.step(view, epoch, mark_ms));
            failures.keep(&site.failure_files()[0]);
        }
        if let Err(error) = crate::forks::remove_abandoned(site) {
            log::warn!(error:% = os::text::chain(&error); "cannot remove the copy of an interrupted fork");
        }
        let read = |path| std::fs::read_to_string(path).ok().filter(|why| !why.is_empty());
        let error = known.and_then(|_| site.failure_files().into_iter().find_map(read));
        let error = error.map(|why| os::text::printable(&why, OUTPUT_BYTES_MAX));
        let backup_ms = archiver.backup_ms;
        if latest.report.is_some_and(|report| report.backup_error != error || report.backup_ms != backup_ms) {
            shared.post(|latest| {
                if let Some(report) = &mut latest.report {
                    report.backup_error = error;
                    report.backup_ms = backup_ms;
                }
            });
        }
    }
}

impl<A: Appliance> Archiver<'_, A> {
    /// Assume nothing about the archive's content.
    fn forget(&mut self) {
        self.appliance = A::new(self.site.clone());
        self.is_marked = false;
        self.forget_at = os::clock::now().after(ARCHIVE_CHECK_INTERVAL);
    }

    fn step(&mut self, view: &types::datastore::View, epoch: u64, mark_ms: u64) -> Result<()> {
        if let Some(ended) = self.backup.take_if(|thread| thread.is_finished())
            && ended.join().expect("a panic aborts")
        {
            self.check_at = Instant::START;
        }
        let is_idle = self.backup.is_none();
        let checks = is_idle && os::clock::now() >= self.check_at && view.serving().is_some();
        let last =
            if checks { self.archive.backups()?.into_iter().rfind(|backup| backup.epoch == epoch) } else { None };
        if checks {
            self.backup_ms = last.as_ref().map(|backup| backup.begun_ms);
        }
        if checks && (last.is_none() || os::clock::now() >= self.forget_at) {
            // The archive may have moved, or have lost objects.
            self.forget();
        }
        if !self.is_marked {
            self.archive.mark(view, epoch)?;
            self.is_marked = true;
        }
        if self.appliance.ship(&self.archive, epoch, mark_ms)? == Shipped::AfterGap {
            self.gap_ms = os::clock::wall().unix_millis();
            self.check_at = Instant::START;
        }
        if !checks {
            return Ok(());
        }
        self.check_at = os::clock::now().after(BACKUP_CHECK_INTERVAL);
        self.warn();
        let is_current = |begun_ms| {
            begun_ms >= self.gap_ms && os::clock::wall().since(WallTime::from_unix_millis(begun_ms)) < BACKUP_EVERY
        };
        if last.is_some_and(|last| is_current(last.begun_ms)) {
            FailureLog::default().keep(&self.site.failure_files()[1]);
            return Ok(());
        }
        let site = self.site.clone();
        let history = view.wanted.history;
        let body = move || {
            let mut failures = FailureLog::default();
            let made = failures.note("the backup", back_up::<A>(&site, history, epoch));
            failures.keep(&site.failure_files()[1]);
            made.is_some()
        };
        self.backup = Some(os::thread::spawn("backup", body).tried("start a thread")?);
        Ok(())
    }

    fn warn(&mut self) {
        let mut found = self.appliance.inspect(Tool::Summary).unwrap_or_default().rows;
        found.retain(|row| row[0] == tools::WARNING);
        for row in found.iter().filter(|row| !self.warnings.contains(*row)) {
            log::warn!(warning:% = row[1]; "durability is weakened");
        }
        self.warnings = found;
    }
}

fn back_up<A: Appliance>(site: &Site, history: u64, epoch: u64) -> Result<()> {
    let backup =
        Archive::open(site, Whose::Own, history)?.back_up(site, epoch, |out| A::new(site.clone()).backup(out))?;
    log::info!(bytes = backup.bytes, millis = backup.ended_ms.saturating_sub(backup.begun_ms); "backup created");
    Ok(())
}

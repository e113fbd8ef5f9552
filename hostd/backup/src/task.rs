//! One operation as its host runs it: progress, steps on other hosts, and the result.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::Duration;

use api::backup_tables::{OPERATIONS, OperationRecord};
use api::cell::PRESENCE;
use api::controller::{BackupWork, HostStep};
use os::signal::Shutdown;
use rpc::Client;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Repeat, Txn};
use types::{ApiError, Code, HostId};

use crate::context::{Options, Result, now_ms, transient};
use crate::save::Histories;

/// Interval between checks of a condition that an operation waits for.
const POLL: Duration = Duration::from_millis(250);

/// Maximum progress lines, and warnings, in an operation's row.
const LINES_MAX: usize = 200;

/// Maximum length of one.
pub(crate) const LINE_CHARS_MAX: usize = 1_000;

pub(crate) struct Task<'a> {
    pub(crate) options: &'a Options,
    /// The histories of this host's last backup.
    pub(crate) histories: &'a Mutex<Histories>,
    shutdown: &'a Shutdown,
    /// The row as it was when this attempt began.
    pub(crate) record: OperationRecord,
}

/// The hosts that hold their leases.
pub(crate) fn present(options: &Options) -> Result<BTreeSet<HostId>> {
    Ok(PRESENCE.list(&options.store, &[])?.0.into_iter().map(|row| row.value.host).into_set())
}

fn add_line(lines: &mut Vec<String>, text: &str) {
    let text = os::text::printable(text, LINE_CHARS_MAX);
    if lines.contains(&text) {
        return;
    }
    match lines.len().cmp(&LINES_MAX) {
        std::cmp::Ordering::Less => lines.push(text),
        std::cmp::Ordering::Equal => lines.push("further lines are only in `slipway host log`".to_owned()),
        std::cmp::Ordering::Greater => {}
    }
}

impl<'a> Task<'a> {
    pub(crate) fn new(
        options: &'a Options,
        histories: &'a Mutex<Histories>,
        shutdown: &'a Shutdown,
        record: OperationRecord,
    ) -> Task<'a> {
        Task { options, histories, shutdown, record }
    }

    pub(crate) fn id(&self) -> &str {
        &self.record.operation.id
    }

    /// The controller, with the operation's requester in the audit log.
    pub(crate) fn controller(&self) -> Client {
        self.options.controller().header(api::controller::BY, self.record.by.clone())
    }

    fn row(&self) -> Result<Row<OperationRecord>> {
        let is_ours = |row: &Row<OperationRecord>| {
            let operation = &row.value.operation;
            operation.ended_ms.is_none()
                && operation.host.as_ref() == Some(&self.options.id)
                && operation.created_ms == self.record.operation.created_ms
        };
        let row = OPERATIONS.get(&self.options.store, &[self.id()])?.filter(is_ours).filter(|_| !self.shutdown.asked());
        row.ok_or_else(|| ApiError::new(Code::Conflict, "the operation was cancelled, or another host continues it"))
    }

    /// Fail unless this host is still to run the operation.
    pub(crate) fn check(&self) -> Result<()> {
        self.row().map(drop)
    }

    /// Change the row, together with the writes of `txn`. Returns false if a condition failed.
    fn try_change(&self, txn: Txn, change: &dyn Fn(&mut OperationRecord)) -> Result<bool> {
        let mut row = self.row()?;
        change(&mut row.value);
        let txn = txn.if_unchanged(&OPERATIONS.key(&[self.id()]), row.revision);
        Ok(self.options.store.txn(OPERATIONS.put_in(txn, &[self.id()], &row.value), Repeat::Harmless)?.succeeded)
    }

    pub(crate) fn change(&self, change: impl Fn(&mut OperationRecord)) -> Result<()> {
        while !self.try_change(Txn::new(), &change)? {}
        Ok(())
    }

    /// Commit a transaction only while this host runs the operation. Returns whether its conditions held.
    pub(crate) fn commit(&self, txn: Txn) -> Result<bool> {
        self.try_change(txn, &|_| {})
    }

    pub(crate) fn step(&self, text: &str) -> Result<()> {
        log::info!(operation = self.id(), text; "backup operation proceeds");
        self.change(|record| {
            add_line(&mut record.operation.steps, text);
            record.operation.error = None;
        })
    }

    /// Record the reason for which it waits, or that there is none.
    pub(crate) fn waits_for(&self, reason: Option<&ApiError>) -> Result<()> {
        if self.row()?.value.operation.error.as_ref() == reason {
            return Ok(());
        }
        self.change(|record| record.operation.error = reason.cloned())
    }

    pub(crate) fn warn(&self, text: &str) -> Result<()> {
        log::warn!(operation = self.id(), text; "backup operation has a warning");
        self.change(|record| add_line(&mut record.operation.warnings, text))
    }

    pub(crate) fn warnings(&self) -> Result<Vec<String>> {
        Ok(self.row()?.value.operation.warnings)
    }

    /// Record a decision or a finished part, for later attempts.
    pub(crate) fn remember(&self, name: &str, value: &str) -> Result<()> {
        self.change(|record| _ = record.done.insert(format!("{name}={value}")))
    }

    /// The value that an earlier attempt has recorded.
    pub(crate) fn recall(&self, name: &str) -> Option<&str> {
        self.record.done.iter().find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
    }

    /// End the operation, together with the writes of `txn`, and remove its steps. Returns false if a condition failed.
    pub(crate) fn finish(&self, txn: Txn, error: Option<&ApiError>) -> Result<bool> {
        self.try_change(txn.delete_prefix(&self.step_key("")), &|record| {
            record.destination = None;
            record.operation.ended_ms = Some(now_ms());
            record.operation.error = error.cloned();
        })
    }

    /// Poll until `ready` has a result, without a timeout.
    pub(crate) fn wait<T>(&self, mut ready: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        loop {
            if let Some(result) = ready()? {
                return Ok(result);
            }
            self.shutdown.wait_for(POLL);
            self.check()?;
        }
    }

    fn step_key(&self, name: &str) -> String {
        OPERATIONS.key(&[&format!("{}.{name}", self.id())])
    }

    fn step_row(&self, name: &str) -> Result<Option<OperationRecord>> {
        Ok(OPERATIONS.get(&self.options.store, &[&format!("{}.{name}", self.id())])?.map(|row| row.value))
    }

    /// The host of a step that has succeeded, or that a live host is running.
    pub(crate) fn host_of_step(&self, name: &str) -> Result<Option<HostId>> {
        let Some(step) = self.step_row(name)?.map(|record| record.operation) else { return Ok(None) };
        let hosts = present(self.options)?;
        Ok(step.host.filter(|host| if step.ended_ms.is_some() { step.error.is_none() } else { hosts.contains(host) }))
    }

    /// Have a host run a step, unless an earlier attempt has started it. `destination` is sealed.
    pub(crate) fn start_step(
        &self,
        name: &str,
        host: &HostId,
        step: HostStep,
        destination: Option<&api::controller::BackupDestination>,
    ) -> Result<()> {
        let mut record = OperationRecord::new(format!("{}.{name}", self.id()), BackupWork::Step(step), &self.record.by);
        record.operation.host = Some(host.clone());
        record.destination = destination.cloned();
        while self.host_of_step(name)?.is_none()
            && !self.commit(OPERATIONS.put_in(Txn::new(), &[&record.operation.id], &record))?
        {}
        Ok(())
    }

    /// The reason of the first step that waits for a job to leave a volume. Only the user can shorten such a wait.
    fn first_volume_in_use(&self) -> Result<Option<ApiError>> {
        let prefix = format!("{}.", self.id());
        let all = OPERATIONS.list(&self.options.store, &[])?.0.into_iter().map(|row| row.value.operation);
        let running = all.filter(|step| step.id.starts_with(&prefix) && step.ended_ms.is_none());
        Ok(running.filter_map(|step| step.error).find(is_in_use))
    }

    /// The result of a step, once it has one. Its warnings become this operation's.
    pub(crate) fn step_result(&self, name: &str) -> Result<Option<Result<()>>> {
        let Some(step) = self.step_row(name)?.map(|record| record.operation) else {
            return Ok(Some(Err(transient("a step was removed"))));
        };
        let host = step.host.unwrap_or_else(|| self.options.id.clone());
        if step.error.iter().chain(&self.row()?.value.operation.error).any(is_in_use) {
            self.waits_for(self.first_volume_in_use()?.as_ref())?;
        }
        if step.ended_ms.is_none() {
            let is_gone = !present(self.options)?.contains(&host);
            return Ok(is_gone.then(|| Err(transient(format!("host {host} is unreachable")))));
        }
        step.warnings.iter().try_for_each(|warning| self.warn(warning))?;
        Ok(Some(
            step.error
                .map_or(Ok(()), |error| Err(ApiError { message: format!("on {host}: {}", error.message), ..error })),
        ))
    }
}

fn is_in_use(error: &ApiError) -> bool {
    error.fault() == types::Fault::VolumeInUse
}

/// One error for the failures of several parts. It is retryable if any of them is.
pub(crate) fn combined(mut errors: Vec<ApiError>) -> Result<()> {
    const SHOWN: usize = 5;
    let retryable = errors.iter().any(|error| error.retryable);
    let mut texts = Vec::from_iter(errors.iter().map(|error| os::text::printable(&error.message, LINE_CHARS_MAX)));
    texts.dedup();
    let more = texts.len().saturating_sub(SHOWN);
    texts.truncate(SHOWN);
    texts.extend((more > 0).then(|| format!("and {more} more")));
    errors.truncate(1);
    errors.pop().map_or(Ok(()), |first| Err(ApiError { message: texts.join("; "), retryable, ..first }))
}

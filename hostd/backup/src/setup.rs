//! Turns on scheduled backups, after every host has tested the destination.

use std::collections::BTreeSet;
use std::path::Path;

use api::backup_tables::{self, RESULTS, SAVED_DATASTORES, SAVED_VOLUMES, SETTINGS, Settings};
use api::cell::HOSTS;
use api::controller::{BackupDestination, BackupResults, BackupSchedule, HostStep};
use api::keyring::Confidential;
use api::objects::LATEST;
use data_encoding::BASE32_NOPAD;
use store_client::Txn;
use types::{ApiError, Code, Fault};

use crate::context::{Options, Result, failed, now_ms};
use crate::task::{self, Task, combined};

/// Time for a host to answer. One of an older version never does.
const PROBE_MAX: std::time::Duration = std::time::Duration::from_mins(3);

/// 160 random bits, in groups that can be written down.
fn new_key() -> Confidential {
    let mut bytes = [0; 20];
    os::entropy::fill(&mut bytes);
    let text = BASE32_NOPAD.encode(&bytes);
    Confidential(Vec::from_iter((0..text.len()).step_by(4).map(|at| &text[at..at + 4])).join("-"))
}

/// The id of a new history.
pub(crate) fn new_history() -> String {
    format!("{:.8}", os::entropy::uuid())
}

/// The requested destination, completed from the current one. It is stored, so that a repeated attempt has the same key.
fn destination(task: &Task<'_>, current: Option<&Settings>) -> Result<BackupDestination> {
    let options = task.options;
    let mut new = options.opened(task.record.destination.as_ref().unwrap_or(&BackupDestination::default()))?;
    let current = current.map(|settings| options.opened(&settings.destination)).transpose()?.unwrap_or_default();
    if new.ca.is_empty() && (new.url.0.is_empty() || bucket::shown(&new.url.0) == bucket::shown(&current.url.0)) {
        new.ca = current.ca;
    }
    if new.url.0.is_empty() {
        new.url = current.url;
    }
    if new.key.0.is_empty() {
        new.key = if current.key.0.is_empty() { new_key() } else { current.key };
    }
    let sealed = options.sealed(&new)?;
    task.change(|record| record.destination = Some(sealed.clone()))?;
    Ok(new)
}

/// Refuse a directory that is deleted with this host.
fn check_directory(options: &Options, url: &str) -> Result<()> {
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    if url.starts_with('/') && resolved(Path::new(url)).starts_with(resolved(&options.data_dir)) {
        let error =
            ApiError::invalid("the directory", "is inside the host's data directory, and would be lost with it");
        return Err(error.hint("choose a directory on another disk or machine, or a bucket"));
    }
    Ok(())
}

pub(crate) fn run(task: &Task<'_>, schedule: BackupSchedule) -> Result<()> {
    let options = task.options;
    let alive = &|| task.check();
    let current = backup_tables::settings(&options.store)?;
    let destination = destination(task, current.as_ref())?;
    let shown = bucket::shown(&destination.url.0);
    check_directory(options, &destination.url.0)?;
    let sealed = options.sealed(&destination)?;
    let repository = options.open_repository(destination)?;
    let unchanged = |error: ApiError| error.also("nothing was changed");
    task.step(&format!("Testing {shown}: write, list, read and delete"))?;
    repository.bucket.prepare().and_then(|()| repository.bucket.probe()).map_err(failed(&shown)).map_err(unchanged)?;
    let is_new = repository.create(alive).map_err(|error| match error.code {
        Code::Validation => {
            let error = Fault::NameTaken.error(format!("{shown} holds backups that have another recovery key"));
            error.hint("choose an empty folder, or pass that key with --key-file")
        }
        _ => unchanged(error),
    })?;
    if repository.is_on_data_disk() {
        task.warn(&format!("{shown} is on the same file system as the host's data: one disk failure would lose both"))?;
    }
    if repository.bucket.keeps_old_versions().map_err(failed(&shown)).map_err(unchanged)? {
        task.warn(&format!(
            "{shown} keeps old versions of deleted objects, so it grows without limit unless a lifecycle rule expires noncurrent \
             versions; no such rule could be read"
        ))?;
    }
    let present = task::present(options)?;
    for host in HOSTS.list(&options.store, &[])?.0.iter().filter(|row| !present.contains(&row.value.id)) {
        task.warn(&format!("host {} is unreachable, and has not tested the destination", host.id))?;
    }
    if let Err(error) = probe_from(task, &present, &sealed) {
        if is_new {
            repository.remove_if_empty(alive)?;
        }
        return Err(unchanged(error));
    }
    let (history, ancestors) = match &current {
        Some(current) => (current.history.clone(), current.ancestors.clone()),
        None => (new_history(), Vec::new()),
    };
    if let Some(old) = current.as_ref().map(|current| &current.shown).filter(|old| **old != shown) {
        task.warn(&format!(
            "this cluster can no longer return to a time before now; the earlier backups stay at {old}, and can be restored \
             into another cluster"
        ))?;
    }
    let mut txn = Txn::new();
    if current.is_none_or(|current| current.shown != shown) {
        // The schedule pauses, so that it does not duplicate the first backup if the client requests one.
        txn = RESULTS
            .put_in(txn, &[LATEST], &BackupResults { attempt_ms: now_ms(), ..BackupResults::default() })
            .delete_prefix(SAVED_VOLUMES.prefix())
            .delete_prefix(SAVED_DATASTORES.prefix());
    }
    let settings =
        Settings { destination: sealed, shown, schedule, history, ancestors, read_only: false, since_ms: now_ms() };
    task.finish(SETTINGS.put_in(txn, &[LATEST], &settings), None).map(drop)
}

fn probe_from(task: &Task<'_>, hosts: &BTreeSet<types::HostId>, sealed: &BackupDestination) -> Result<()> {
    let others = Vec::from_iter(hosts.iter().filter(|host| **host != task.options.id));
    others.iter().try_for_each(|host| task.start_step(host.as_str(), host, HostStep::Probe, Some(sealed)))?;
    let deadline = os::clock::now().after(PROBE_MAX);
    let mut errors = Vec::new();
    for host in others {
        let late =
            || Err(Fault::VersionsDiffer.error(format!("host {host} has not answered; it may run an older version")));
        errors.extend(
            task.wait(|| Ok(task.step_result(host.as_str())?.or((os::clock::now() > deadline).then(late))))?.err(),
        );
    }
    combined(errors)
}

/// The test of one more host. Opening the repository shows that a directory is the same on both.
pub(crate) fn probe(task: &Task<'_>) -> Result<()> {
    let destination = task.options.opened(task.record.destination.as_ref().unwrap_or(&BackupDestination::default()))?;
    check_directory(task.options, &destination.url.0)?;
    let shown = bucket::shown(&destination.url.0);
    let repository = task.options.open_repository(destination)?;
    repository.bucket.probe().map_err(failed(&shown))?;
    repository.catalog(&|| task.check()).map(drop)
}

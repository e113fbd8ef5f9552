//! One backup: the volumes on their hosts, the datastores, the cluster's objects, and then retention.

mod datastores;
mod histories;
mod objects;

use std::collections::BTreeSet;

use api::backup_tables::{self, OPERATIONS, SAVED_VOLUMES, Settings};
use api::cell::HOSTS;
use api::controller::{BackupWork, HostStep};
use stdx::IntoTree as _;
use types::{ApiError, Fault};

pub(crate) use self::histories::Histories;
pub(crate) use self::objects::fingerprint;
use crate::context::{Result, failed, now_ms};
use crate::core::schedule;
use crate::restic::Repository;
use crate::task::{Task, combined};
use crate::volumes;

/// Minimum time between removals of unused data, which download and rewrite parts of the repository.
const PRUNE_EVERY_MS: u64 = 86_400_000;

/// Warnings in the results.
const WARNINGS_MAX: usize = 20;

pub(crate) fn run(task: &Task<'_>, since_ms: u64) -> Result<()> {
    let options = task.options;
    let settings = options.settings()?;
    let is_new_interval = since_ms != backup_tables::results(&options.store)?.complete_ms;
    let done = options.repository(&settings.destination).and_then(|repository| {
        let saved = save(task, &repository, &settings, since_ms);
        // A part that keeps failing must not fill the destination. Its last backup is kept.
        let is_written = backup_tables::results(&options.store)?.latest.is_some_and(|latest| latest.at_ms >= since_ms);
        if is_new_interval
            && is_written
            && let Err(error) = expire(task, &repository, &settings)
        {
            task.warn(&format!("old backups were not removed: {error}"))?;
        }
        saved
    });
    let mut warnings = task.warnings()?;
    warnings.truncate(WARNINGS_MAX);
    options.change_results(&settings, |results| {
        schedule::record(results, since_ms, done.as_ref().err().map(|error| error.message.clone()), now_ms());
        results.warnings.clone_from(&warnings);
    })?;
    done
}

/// A part that fails does not keep the others from being saved.
fn save(task: &Task<'_>, repository: &Repository, settings: &Settings, since_ms: u64) -> Result<()> {
    let store = &task.options.store;
    repository.reach()?;
    let mut hosts = BTreeSet::new();
    let mut errors = Vec::<ApiError>::new();
    for volume in volumes::covered(store)?.into_iter().filter(|volume| !volume.is_given_up) {
        if HOSTS.get(store, &[volume.host.as_str()])?.is_none() {
            let text = format!("{volume} was on the removed host {}; its last backup is kept", volume.host);
            errors.push(Fault::VolumeMissing.error(text));
        } else if SAVED_VOLUMES.get(store, &[volume.name.as_str()])?.is_none_or(|row| row.value.interval_ms != since_ms)
        {
            hosts.insert(volume.host);
        }
    }
    for host in &hosts {
        task.step(&format!("Backing up the volumes on {host}"))?;
        task.start_step(host.as_str(), host, HostStep::SaveVolumes(since_ms), None)?;
    }
    let pause_ms = schedule::change_pause_ms(&backup_tables::results(store)?);
    let mut due_ms = now_ms() + pause_ms;
    // Large volumes and datastores take hours, and a new datastore's key must not wait for them.
    let mut meanwhile = || {
        if now_ms() >= due_ms {
            let _ = objects::save_if_changed(task, repository, settings);
            due_ms = now_ms() + pause_ms;
        }
    };
    errors.extend(std::thread::scope(|scope| {
        let save = || datastores::save(task, repository, settings, since_ms);
        let thread = os::thread::scoped(scope, "backup-stores", save).map_err(failed("start a thread"))?;
        task.wait(|| {
            meanwhile();
            Ok(thread.is_finished().then_some(()))
        })?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?);
    for host in &hosts {
        let result = task.wait(|| {
            meanwhile();
            task.step_result(host.as_str())
        })?;
        errors.extend(result.err());
    }
    task.step("Backing up apps, releases, secrets, slugs, images and repositories")?;
    // A retry adds no snapshot if nothing has changed, but a new interval always does.
    let results = backup_tables::results(store)?;
    let is_new = results.interval_ms != since_ms || results.latest.is_none_or(|latest| latest.at_ms < since_ms);
    errors.extend(objects::save(task, repository, settings, is_new).err());
    combined(errors)
}

fn expire(task: &Task<'_>, repository: &Repository, settings: &Settings) -> Result<()> {
    let options = task.options;
    let alive = &|| task.check();
    let is_reading =
        OPERATIONS.list(&options.store, &[])?.0.into_iter().map(|row| row.value.operation).any(|operation| {
            operation.ended_ms.is_none() && !matches!(operation.work, BackupWork::Backup(_) | BackupWork::Step(_))
        });
    if is_reading {
        return Ok(());
    }
    datastores::expire(task, repository, settings)?;
    let saved = SAVED_VOLUMES.select(&options.store, Some)?;
    let pinned = saved.iter().map(|row| row.value.snapshot.as_str()).into_set();
    let catalog = repository.catalog(alive)?;
    let expired = catalog.expired(&settings.history, settings.schedule.keep_days, &pinned, now_ms());
    repository.forget(&Vec::from_iter(expired.iter().map(|snapshot| snapshot.id.as_str())), alive)?;
    let results = backup_tables::results(&options.store)?;
    if results.first_ms > 0 && now_ms().abs_diff(results.pruned_ms.max(results.first_ms)) >= PRUNE_EVERY_MS {
        task.step("Removing the data of expired backups")?;
        repository.prune(alive)?;
        options.change_results(settings, |results| results.pruned_ms = now_ms())?;
    }
    Ok(())
}

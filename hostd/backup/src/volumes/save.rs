//! Backs up the volumes of this host.
//!
//! A volume that does not change meanwhile is read in place, and restic skips its unchanged files. Any other is read from a
//! crash-consistent copy.

use std::path::Path;
use std::time::Duration;

use api::backup_tables::{SAVED_VOLUMES, SavedVolume, Settings};
use containerd_lite::volumes::staging::Survey;
use store_client::Txn;
use types::{ApiError, Code, Fault};

use super::Volume;
use crate::context::{Result, now_ms, transient};
use crate::core::catalog::VOLUME;
use crate::restic::Repository;
use crate::task::{Task, combined};

/// A volume that has changed within this time is likely to change again, and is copied at once.
const BUSY: Duration = Duration::from_secs(60);

/// restic reads every hole of a sparse file. Files larger than this many disks would keep all other volumes waiting.
const DISKS_MAX: u64 = 4;

pub(crate) fn run(task: &Task<'_>, since_ms: u64) -> Result<()> {
    let options = task.options;
    let settings = options.settings()?;
    let repository = options.repository(&settings.destination)?;
    repository.reach()?;
    let mut errors = Vec::new();
    for volume in
        super::covered(&options.store)?.iter().filter(|volume| volume.host == options.id && !volume.is_given_up)
    {
        let id = [volume.name.as_str()];
        if SAVED_VOLUMES.get(&options.store, &id)?.is_some_and(|row| row.value.interval_ms == since_ms) {
            continue;
        }
        match save(task, &repository, &settings, volume).map(|saved| SavedVolume { interval_ms: since_ms, ..saved }) {
            Ok(saved) => while !options.commit_for(&settings, SAVED_VOLUMES.put_in(Txn::new(), &id, &saved))? {},
            // It may have been deleted or moved meanwhile.
            Err(_) if super::covered(&options.store)?.iter().all(|other| other.name != volume.name) => {}
            Err(error) => errors.push(ApiError { message: format!("{volume}: {}", error.message), ..error }),
        }
        task.check()?;
    }
    combined(errors)
}

fn save(task: &Task<'_>, repository: &Repository, settings: &Settings, volume: &Volume) -> Result<SavedVolume> {
    let agent = &task.options.agent;
    let Survey { path, bytes, disk_bytes, changed_ms } = agent.survey_volume(&volume.name)?;
    if bytes > DISKS_MAX * disk_bytes {
        let size = types::units::format_size(bytes);
        return Err(Fault::OverLimit.error(format!("its sparse files have a size of {size}, far more than the disk")));
    }
    let upload = |tree: &Path, more: Option<&str>| {
        let at_ms = now_ms();
        let mut tags = vec![
            format!("kind={VOLUME}"),
            format!("history={}", settings.history),
            format!("at={at_ms}"),
            task.options.order_tag()?,
            format!("volume={}", volume.name),
            format!("name={}/{}", volume.app, volume.short),
            format!("bytes={bytes}"),
        ];
        tags.extend(more.map(str::to_owned));
        let saved = repository.save(tree, volume.name.as_str(), &tags, &|| task.check())?;
        Ok::<_, ApiError>(SavedVolume {
            snapshot: saved.id,
            at_ms,
            interval_ms: 0,
            bytes,
            added_bytes: saved.added_bytes,
            inconsistent: saved.unread,
        })
    };
    let mut added_bytes = 0;
    if crate::context::time(now_ms()).since(crate::context::time(changed_ms)) >= BUSY {
        let saved = upload(&path, None)?;
        if agent.survey_volume(&volume.name)?.changed_ms == changed_ms {
            return saved.inconsistent.clone().map_or(Ok(saved), |why| Err(transient(why)));
        }
        added_bytes = saved.added_bytes;
    }
    let copied = task.wait(|| {
        Ok(match agent.copy_volume(&volume.name) {
            // Another copy is running.
            Err(error) if error.code == Code::RateLimited => None,
            copied => Some(copied),
        })
    })?;
    let saved = match copied {
        Ok(copy) => {
            let saved = upload(&copy.tree(), None)?;
            saved.inconsistent.clone().map_or(Ok(saved), |why| Err(transient(why)))?
        }
        // On a full disk, a backup of files from different moments is better than none.
        Err(error) => SavedVolume { inconsistent: Some(error.message), ..upload(&path, Some("files=inconsistent"))? },
    };
    Ok(SavedVolume { added_bytes: added_bytes + saved.added_bytes, ..saved })
}

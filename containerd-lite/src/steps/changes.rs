//! The changes of a build step, from its start until they become a layer.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use data_dir::disk;
use data_dir::jobdir::JobDir;
use host_types::{ApiError, Code, JobId};
use serde::{Deserialize, Serialize};

use crate::limits::STEP_CHANGES_AGE;

/// The file beside the upper directory that has the [`Start`]. Only steps have one.
const START: &str = "start.json";

/// The state of a step before its program runs.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Start {
    /// The host's id for the step's root user.
    pub(crate) user_base: u32,
    /// The mount points that the runtime created, and the directories above them, by inode.
    pub(crate) mount_points: BTreeMap<u64, Attributes>,
}

/// The mode, owner and group of a file.
pub(crate) type Attributes = (u32, u32, u32);

/// The changes of a step that succeeded.
pub(crate) struct Changes {
    dir: PathBuf,
    pub(crate) start: Start,
}

fn save(scratch: &Path, start: &Start) -> io::Result<()> {
    fs::write(scratch.join(START), serde_json::to_vec(start)?)
}

fn load(scratch: &Path) -> io::Result<Start> {
    Ok(serde_json::from_slice(&fs::read(scratch.join(START))?)?)
}

/// Marks the run with this upper directory as a step. Returns an empty directory beside it.
pub(super) fn begin(upper: &Path, user_base: u32) -> io::Result<PathBuf> {
    let empty = upper.with_file_name("empty");
    fs::create_dir_all(&empty)?;
    fs::set_permissions(&empty, fs::Permissions::from_mode(0o755))?;
    save(upper.parent().unwrap_or(upper), &Start { user_base, ..Start::default() })?;
    Ok(empty)
}

/// Records the files of a step whose container exists and whose program has not started. They are not the step's changes.
pub(crate) fn note_mount_points(job: &JobDir) -> Result<(), ApiError> {
    let scratch = job.scratch();
    let note = || {
        let mut start = match load(&scratch) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            start => start?,
        };
        let mut directories = vec![scratch.join("upper")];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                let meta = entry.metadata()?;
                start.mount_points.insert(meta.ino(), (meta.mode(), meta.uid(), meta.gid()));
                directories.extend(meta.is_dir().then(|| entry.path()));
            }
        }
        save(&scratch, &start)
    };
    note().map_err(|error| ApiError::new(Code::StartFailed, format!("list the step's mount points: {error}")))
}

/// Moves the changes of a step out of its job's directory, into the directory `all`.
pub(crate) fn keep(dir: &JobDir, all: &Path, job: &JobId) -> io::Result<()> {
    disk::touch(&dir.scratch());
    fs::rename(dir.scratch(), all.join(job.as_str()))
}

/// The changes in `all` that no builder has asked for in time.
pub(crate) fn abandoned(all: &Path) -> Vec<PathBuf> {
    let is_old = |entry: &fs::DirEntry| {
        let modified = entry.metadata().and_then(|meta| meta.modified());
        modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > STEP_CHANGES_AGE))
    };
    fs::read_dir(all).into_iter().flatten().flatten().filter(is_old).map(|entry| entry.path()).collect()
}

impl Changes {
    /// Takes the changes of a job from `all`. Only one caller gets them.
    pub(crate) fn take(all: &Path, job: &JobId) -> io::Result<Changes> {
        let dir = all.join(format!("{job}.taken"));
        fs::rename(all.join(job.as_str()), &dir)?;
        disk::touch(&dir);
        let start = load(&dir)?;
        Ok(Changes { dir, start })
    }

    /// The overlay's upper directory.
    pub(crate) fn upper(&self) -> PathBuf {
        self.dir.join("upper")
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        if let Err(error) = disk::remove_tree(&self.dir) {
            log::warn!(path:% = self.dir.display(), error:% = error; "changes of a build step not removed");
        }
    }
}

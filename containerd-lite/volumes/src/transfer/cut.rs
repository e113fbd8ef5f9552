//! The additions to a pass that a standby needs: freezing its jobs for a bounded time, and cloning large files meanwhile.

use std::ffi::CString;
use std::fs::File;
use std::path::Path;
use std::time::Duration;

use nix::sys::stat::{FileStat, fstat};
use rustix::fs::{Mode, OFlags};
use stdx::Instant;

use super::Attributes;
use super::mirror::{changed_ns, settled};
use crate::snapshots::Frozen;

/// The purpose of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The caller has synced the file system, or the jobs have stopped.
    Move,
    /// The jobs run, and the pass leaves little for the cut that follows.
    Ahead,
    /// The jobs are frozen.
    Cut,
}

/// The observations of a pass.
#[derive(Debug, Default)]
pub(crate) struct Walked {
    /// Whether anything may differ from the target's copy before the pass.
    pub(crate) has_changes: bool,
    /// The time of the walk, which a cut spends with its jobs frozen.
    pub(crate) took: Duration,
    /// For a cut: whether the jobs stayed frozen until its end.
    pub(crate) is_cut: bool,
    /// The number of entries. A cut counts only those that it visits, also for the size of the model.
    pub(crate) entries: u64,
    /// The size and the name of the largest file that the target had, and that was read again in place.
    pub(crate) largest: Option<(u64, CString)>,
    /// The time before which the pass has trusted change times, at its end.
    pub(crate) settled: i64,
    /// The size of the model.
    pub(crate) memory_bytes: u64,
}

/// Frozen jobs, and the time at which they are thawed in any case.
pub(super) struct Freeze<'a> {
    pub(super) jobs: Box<dyn Frozen + 'a>,
    pub(super) until: Instant,
}

/// A file as it was while its jobs were frozen. It is compared after they have been thawed.
pub(super) struct Cloned {
    /// The directories that lead to it, and the key of the last in the model.
    pub(super) path: Vec<CString>,
    pub(super) key: u64,
    pub(super) name: CString,
    pub(super) file: File,
    pub(super) stat: FileStat,
    pub(super) attributes: Attributes,
}

/// Wait until the change of `file` that `stat` shows has settled, so that no cut has to read the file. Returns
/// the time that is settled then, or `None` after `limit` and as soon as the file changes again.
pub(super) fn await_settling((file, stat): (&File, &FileStat), dir: &Path, limit: Duration) -> Option<i64> {
    let changed = changed_ns(stat);
    let outcome = os::clock::wait_for(limit, || {
        let settled = settled(dir).ok();
        if !fstat(file).is_ok_and(|stat| changed_ns(&stat) == changed) {
            return Some(None);
        }
        match settled {
            Some(settled) if changed >= settled => None,
            settled => Some(settled),
        }
    });
    outcome.flatten()
}

/// A file without a name in `dir` that shares the blocks of `source`.
pub(super) fn clone_file(dir: &Path, source: &File) -> Option<File> {
    let clone = File::from(rustix::fs::open(dir, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR).ok()?);
    rustix::fs::ioctl_ficlone(&clone, source).ok().map(|()| clone)
}

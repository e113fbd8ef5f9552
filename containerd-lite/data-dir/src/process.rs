//! Process information from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, statfs};

use crate::stored::StoredProcess;

/// A process's start time in clock ticks since boot. With the pid, it identifies the process until the next boot.
/// `None` if the process has exited or is a zombie.
#[must_use]
pub fn started(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The name may hold anything, so fields are counted from its closing parenthesis: state is the third.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let is_zombie = matches!(*fields.first()?, "Z" | "X");
    if is_zombie { None } else { fields.get(19)?.parse().ok() }
}

/// Whether exactly this process still runs.
#[must_use]
pub fn is_alive(process: StoredProcess) -> bool {
    process.pid > 0 && started(process.pid) == Some(process.started)
}

/// The number of files that a process has open; 0 if it has exited.
#[must_use]
pub fn open_files(pid: i32) -> u64 {
    let path = format!("/proc/{pid}/fd");
    match fs::metadata(&path).map(|folder| folder.len()) {
        // Kernels before 6.2 report size 0, so count the entries.
        Ok(0) => fs::read_dir(&path).map_or(0, |entries| entries.count() as u64),
        Ok(count) => count,
        Err(_) => 0,
    }
}

/// The soft limit on a process's open files; `None` if it has exited.
#[must_use]
pub fn open_files_limit(pid: i32) -> Option<u64> {
    let limits = fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    limits.lines().find_map(|line| line.strip_prefix("Max open files"))?.split_whitespace().next()?.parse().ok()
}

/// Bytes of deleted files that these processes still have open or mapped on the job's root file system and, if given,
/// on device `disk`.
#[must_use]
pub fn nameless_bytes(pids: &[i32], disk: Option<u64>) -> u64 {
    let mut found = BTreeMap::new();
    for (pid, what) in pids.iter().flat_map(|pid| [(pid, "fd"), (pid, "map_files")]) {
        let Ok(entries) = fs::read_dir(format!("/proc/{pid}/{what}")) else { continue };
        for path in entries.flatten().map(|entry| entry.path()) {
            // Follow the link rather than parse its text.
            let Ok(meta) = fs::metadata(&path) else { continue };
            let on_root = || statfs(&path).is_ok_and(|disk| disk.filesystem_type() == OVERLAYFS_SUPER_MAGIC);
            if meta.is_file() && meta.nlink() == 0 && (disk == Some(meta.dev()) || on_root()) {
                found.insert((meta.dev(), meta.ino()), meta.blocks() * 512);
            }
        }
    }
    found.into_values().sum()
}

/// A process's limit on open files.
#[must_use]
pub fn files_max(pid: i32) -> Option<u64> {
    let limits = fs::read_to_string(format!("/proc/{pid}/limits")).ok()?;
    limits.lines().find_map(|line| line.strip_prefix("Max open files"))?.split_whitespace().next()?.parse().ok()
}

/// Raise the open file limit of this process and its children to `count`, or as far as the host permits.
pub fn allow_files(count: u64) {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(soft, hard)| {
        let wanted = count.min(hard);
        if soft >= wanted { Ok(()) } else { setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) }
    });
    if let Err(error) = raised {
        log::warn!(error:% = error; "the open file limit is low");
    }
}

/// The path of `name` in an open directory, however long the directory's own path is.
#[must_use]
pub fn by_descriptor(dir: &impl AsFd, name: &str) -> PathBuf {
    let fd: BorrowedFd<'_> = dir.as_fd();
    PathBuf::from(format!("/proc/self/fd/{}/{name}", fd.as_raw_fd()))
}

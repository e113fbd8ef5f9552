//! Databases and uploads that jobs have written outside their volumes.
//!
//! A job's writable layer ends with the job. That of a replaced job is kept for some minutes, and for a day if it has such data, so
//! that a new volume can start with its files. It goes first when the disk runs low.

use std::cell::LazyCell;
use std::collections::{BTreeSet, VecDeque};
use std::ffi::CString;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use data_dir::jobdir::{self, JobDir};
use data_dir::{disk, tree};
use host_api::cell::VOLUMES;
use host_types::cell::{STRAY_DATA_HOURS, StrayData};
use nix::dir::Dir;
use nix::fcntl::{AtFlags, OFlag, openat};
use nix::sys::stat::{Mode, SFlag, fstatat};
use store_client::StoreClient;

use crate::limits::{REPLACED_FILES_KEPT, STRAY_NAMES_MAX, STRAY_PATHS_MAX};

/// Directories whose files are expected to go with the job.
const TEMPORARY: [&str; 12] = [
    "tmp",
    "run",
    "cache",
    ".cache",
    "log",
    "logs",
    "framework",
    "sessions",
    "node_modules",
    "__pycache__",
    ".pki",
    ".npm",
];

/// Directories in which frameworks keep the files of an app's users.
const UPLOADS: [&str; 6] = ["uploads", "upload", "media", "storage", "attachments", "uploaded_files"];

/// Files of PostgreSQL, MySQL, Redis and MongoDB.
const DATABASE_FILES: [&str; 4] = ["PG_VERSION", "ibdata1", "dump.rdb", "WiredTiger"];

/// The first bytes of the files of SQLite and H2.
const DATABASE_HEADERS: [&[u8]; 2] = [b"SQLite format 3\0", b"H:2,"];

/// A directory that is still to be searched: its parent, its name and path, and the directory of uploads that it is in.
struct Pending {
    parent: Rc<Dir>,
    name: CString,
    path: String,
    uploads: Option<String>,
}

/// The data in a writable layer that has changed since `since_ms`. The job may be changing the layer, and the search is bounded.
pub(crate) fn find(upper: &Path, since_ms: u64) -> Vec<StrayData> {
    let Ok(top) = tree::open(upper) else { return Vec::new() };
    let mut found = BTreeSet::new();
    // Breadth first: one large directory must not hide the others.
    let mut pending =
        VecDeque::from([Pending { parent: Rc::new(top), name: c".".into(), path: String::new(), uploads: None }]);
    let mut names_left = STRAY_NAMES_MAX;
    let mut open = 0;
    while let Some(Pending { parent, name, path, uploads }) =
        pending.pop_front().filter(|_| found.len() < STRAY_PATHS_MAX)
    {
        let Ok(Some(mut dir)) = tree::enter(&parent, &name, 1) else { continue };
        let names = Vec::from_iter(dir.iter().flatten().take(names_left).map(|entry| entry.file_name().to_owned()));
        names_left -= names.len();
        let dir = Rc::new(dir);
        for name in names.into_iter().filter(|name| !matches!(name.as_bytes(), b"." | b"..")) {
            let Ok(stat) = fstatat(&*dir, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW) else { continue };
            let text = name.to_string_lossy().into_owned();
            let own = format!("{path}/{text}");
            let kind = SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT;
            // A file that was only opened for writing is copied into the layer with its old time.
            let is_written =
                stat.st_size > 0 && u64::try_from(stat.st_mtime).is_ok_and(|time| time + 1 >= since_ms / 1_000);
            if kind == SFlag::S_IFDIR && !TEMPORARY.contains(&text.as_str()) && open < OPEN_MAX {
                let uploads = uploads.clone().or_else(|| UPLOADS.contains(&text.as_str()).then(|| own.clone()));
                pending.push_back(Pending { parent: Rc::clone(&dir), name, path: own, uploads });
            } else if kind == SFlag::S_IFREG && is_written {
                let is_database = DATABASE_FILES.contains(&text.as_str()) || has_database_header(&dir, &name);
                let upload = || uploads.clone().filter(|_| !text.starts_with('.') && !text.ends_with(".log"));
                found.extend(is_database.then_some(own).or_else(upload).map(|path| StrayData { path, is_database }));
            }
        }
        open += usize::from(Rc::strong_count(&dir) > 1);
        open = open.saturating_sub(usize::from(Rc::strong_count(&parent) == 1));
    }
    found.into_iter().take(STRAY_PATHS_MAX).collect()
}

/// The directories that a search keeps open.
const OPEN_MAX: usize = 256;

fn has_database_header(dir: &Dir, name: &CString) -> bool {
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let mut header = [0; 16];
    let file = openat(dir, name.as_c_str(), flags, Mode::empty()).map(File::from);
    file.is_ok_and(|mut file| file.read_exact(&mut header).is_ok())
        && DATABASE_HEADERS.iter().any(|known| header.starts_with(known))
}

/// Remove the kept files of replaced jobs whose time is over, or all of them, except those that a new volume is waiting for. Returns
/// whether there were any.
pub(crate) fn remove_kept(store: &StoreClient, jobs: &Path, all: bool) -> bool {
    let mut has_removed = false;
    let sources = LazyCell::new(|| {
        let rows = VOLUMES.select(store, Some).ok()?;
        let waiting = rows.into_iter().filter(|row| row.value.blank && !row.value.unwanted);
        Some(Vec::from_iter(waiting.filter_map(|row| Some(row.value.copy_of?.job))))
    });
    for id in jobdir::all(jobs).unwrap_or_default() {
        let dir = JobDir::of(jobs, &id);
        let kept = dir.kept();
        let Some(state) = fs::symlink_metadata(&kept).ok().and_then(|_| dir.state().ok().flatten()) else { continue };
        let age = Duration::from_millis(os::clock::wall().unix_millis().saturating_sub(state.ended_ms));
        let is_recent = state.ended_ms == 0 || age < REPLACED_FILES_KEPT;
        let has_data = || age < Duration::from_hours(STRAY_DATA_HOURS) && !find(&kept, state.started_ms).is_empty();
        if (all || !(is_recent || has_data())) && sources.as_ref().is_some_and(|sources| !sources.contains(&id)) {
            let removed = disk::remove_tree(&kept);
            has_removed |= removed
                .inspect_err(|error| log::warn!(job:% = id, error:% = error; "cannot remove a job's files"))
                .is_ok();
        }
    }
    has_removed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_and_uploads_are_found_and_temporary_files_are_not() {
        let dir = testkit::TempDir::new("stray");
        let sqlite = "SQLite format 3\0 and pages";
        for (path, text) in [
            ("upper/app/data/notes", sqlite),
            ("upper/app/public/uploads/2026/a.png", "x"),
            ("upper/app/public/uploads/b.png", "x"),
            ("upper/var/lib/redis/dump.rdb", "x"),
            ("upper/app/storage/logs/laravel.log", "x"),
            ("upper/app/storage/framework/views/a.php", "x"),
            ("upper/app/media/.keep", "x"),
            ("upper/app/notes.db", "a file of some other kind"),
            ("upper/app/shipped.db", sqlite),
            ("upper/tmp/scratch.db", sqlite),
            ("outside/host.db", sqlite),
        ] {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let upper = dir.path().join("upper");
        File::open(upper.join("app/shipped.db")).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        std::os::unix::fs::symlink(dir.path().join("outside"), upper.join("app/link")).unwrap();
        std::os::unix::fs::symlink(dir.path().join("outside/host.db"), upper.join("app/link.db")).unwrap();
        let found = Vec::from_iter(find(&upper, 60_000).into_iter().map(|data| (data.path, data.is_database)));
        let wanted = [("/app/data/notes", true), ("/app/public/uploads", false), ("/var/lib/redis/dump.rdb", true)];
        assert_eq!(found, wanted.map(|(path, is_database)| (path.to_owned(), is_database)));
    }
}

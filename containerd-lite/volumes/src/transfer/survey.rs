//! The first step of a cut: several threads inspect the frozen trees, so that the walk has little left to do.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use data_dir::tree;
use nix::dir::Dir;
use nix::fcntl::AtFlags;
use nix::sys::stat::{FileStat, SFlag, fstatat};
use stdx::Instant;

use super::blocks::{self, Blocks, Hash};
use super::mirror::{self, Entries, Kind, Known, Version};
use super::send::{self, Roots};

/// The entries between two looks at the clock.
const ENTRIES_PER_CHECK: usize = 256;

/// The differences between a directory and its model. Every entry that is not named here is unchanged.
#[derive(Debug, Default)]
pub(super) struct Surveyed {
    /// The entries that the walk must visit, in the order of the directory.
    pub(super) names: Vec<CString>,
    /// The entries that only the model has.
    pub(super) gone: Vec<CString>,
    /// The blocks of small files that may have changed.
    pub(super) hashes: BTreeMap<CString, Vec<(u64, Hash)>>,
}

/// The input of a survey.
#[derive(Clone, Copy)]
pub(super) struct Survey<'a> {
    pub(super) model: &'a BTreeMap<u64, Entries>,
    pub(super) settled: i64,
    pub(super) block_bytes: u64,
    /// Larger files are left to the walk, which clones them or hashes them with all threads.
    pub(super) file_bytes_max: u64,
    pub(super) until: Instant,
}

/// A directory of the model that has not been inspected. It is opened late, which bounds the open descriptors.
struct Task {
    parent: Arc<Mutex<Dir>>,
    name: CString,
    key: u64,
    depth: usize,
}

#[derive(Default)]
struct Work {
    tasks: Vec<Task>,
    running: usize,
    found: BTreeMap<u64, Surveyed>,
}

impl Survey<'_> {
    /// The differences of the directories, by their keys in the model. A directory is left out after an error and when the time
    /// is over, so the walk reads it in full.
    pub(super) fn run(self, top: Dir, roots: &Roots) -> BTreeMap<u64, Surveyed> {
        let top = Arc::new(Mutex::new(top));
        let task = |(name, path): (&CString, &CString)| match self.model.get(&0)?.get(name)?.kind {
            Kind::Dir(key) => Some(Task { parent: Arc::clone(&top), name: path.clone(), key, depth: 1 }),
            _ => None,
        };
        let work = Mutex::new(Work { tasks: roots.iter().filter_map(task).collect(), ..Work::default() });
        let changed = Condvar::new();
        std::thread::scope(|scope| {
            for _ in 1..blocks::threads() {
                // This thread does the share of one that cannot be started.
                let _ = os::thread::scoped(scope, "standby-survey", || self.work(&work, &changed));
            }
            self.work(&work, &changed);
        });
        work.into_inner().unwrap_or_else(PoisonError::into_inner).found
    }

    fn work(self, work: &Mutex<Work>, changed: &Condvar) {
        let lock = || work.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let waited = changed.wait_while(lock(), |work| work.tasks.is_empty() && work.running > 0);
            let mut state = waited.unwrap_or_else(PoisonError::into_inner);
            if os::clock::now() >= self.until {
                state.tasks.clear();
            }
            let Some(task) = state.tasks.pop() else { return };
            state.running += 1;
            drop(state);
            let found = self.directory(&task, &|below| {
                lock().tasks.push(below);
                changed.notify_one();
            });
            let mut state = lock();
            state.found.extend(found.map(|found| (task.key, found)));
            state.running -= 1;
            if state.running == 0 {
                changed.notify_all();
            }
        }
    }

    fn directory(self, task: &Task, add: &dyn Fn(Task)) -> Option<Surveyed> {
        let model = self.model.get(&task.key)?;
        let enter = || {
            let parent = task.parent.lock().unwrap_or_else(PoisonError::into_inner);
            mirror::enter(&parent, &task.name, task.depth).ok()?
        };
        let mut dir = enter()?;
        let names = tree::names(&mut dir).ok()?;
        let mut shared = None;
        let mut found = Surveyed::default();
        let mut files = Vec::new();
        let mut known_count = 0;
        for (nth, name) in names.iter().enumerate() {
            if nth % ENTRIES_PER_CHECK == 0 && os::clock::now() >= self.until {
                return None;
            }
            let known = model.get(name);
            known_count += usize::from(known.is_some());
            match known {
                Some(Known { kind: Kind::Dir(key), .. }) => {
                    let parent =
                        if let Some(parent) = &shared { parent } else { shared.insert(Arc::new(Mutex::new(enter()?))) };
                    add(Task { parent: Arc::clone(parent), name: name.clone(), key: *key, depth: task.depth + 1 });
                }
                Some(known) => {
                    let stat = fstatat(&dir, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW).ok()?;
                    if self.is_unchanged(known, &stat) {
                        continue;
                    }
                    if self.is_worth_hashing(known, &stat) {
                        files.push(name);
                    }
                }
                None => {}
            }
            found.names.push(name.clone());
        }
        if known_count < model.len() {
            let present = BTreeSet::from_iter(&names);
            found.gone = model.keys().filter(|name| !present.contains(name)).cloned().collect();
        }
        let files = files.into_iter().take_while(|_| os::clock::now() < self.until);
        found.hashes = files.filter_map(|name| Some((name.clone(), self.hashes(&dir, name)?))).collect();
        Some(found)
    }

    fn has_version(self, known: &Known, stat: &FileStat) -> bool {
        known.version.is_some() && known.version == Version::of(stat, self.settled)
    }

    /// The names of a file with several depend on each other, so the walk visits them all.
    fn is_unchanged(self, known: &Known, stat: &FileStat) -> bool {
        self.has_version(known, stat) && stat.st_nlink == 1 && !matches!(known.kind, Kind::Link(_))
    }

    fn is_worth_hashing(self, known: &Known, stat: &FileStat) -> bool {
        let is_small_file = tree::kind(stat) == SFlag::S_IFREG && stat.st_size.cast_unsigned() <= self.file_bytes_max;
        is_small_file && matches!(known.kind, Kind::File(_)) && !self.has_version(known, stat)
    }

    fn hashes(self, dir: &Dir, name: &CString) -> Option<Vec<(u64, Hash)>> {
        let (file, stat) = send::open(dir, name).ok()??;
        let blocks = Blocks { file: &file, len: stat.st_size.cast_unsigned(), block_bytes: self.block_bytes };
        let indexes = blocks.with_data(0).ok()?;
        let hashes = blocks.hashes(&indexes, 1).ok()?;
        Some(indexes.into_iter().zip(hashes).collect())
    }
}

#[cfg(test)]
mod tests;

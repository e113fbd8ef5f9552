//! The source's model of the target's copy, and the listing from which it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::path::Path;

use data_dir::tree;
use nix::dir::Dir;
use nix::fcntl::{AtFlags, OFlag, openat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstatat};
use serde::{Deserialize, Serialize};

use super::blocks::{Blocks, Hash, threads};
use super::{Listed, TransferError, Wire, failed};
use crate::limits::SETTLING_NS;

/// The levels above a volume's files in the deepest case: the snapshots of a volume, one snapshot, and its tree.
const LEVELS_ABOVE: usize = 3;

/// Identifies one state of an entry: every change of its content or attributes sets its change time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version {
    inode: u64,
    changed: (i64, i64),
}

impl Version {
    /// `None` if the entry changed at the nanosecond `settled` or later, when another change might not alter its time.
    pub(super) fn of(stat: &FileStat, settled: i64) -> Option<Version> {
        (changed_ns(stat) < settled)
            .then_some(Version { inode: stat.st_ino, changed: (stat.st_ctime, stat.st_ctime_nsec) })
    }
}

/// The change time of an entry, in nanoseconds.
pub(super) fn changed_ns(stat: &FileStat) -> i64 {
    stat.st_ctime.saturating_mul(1_000_000_000).saturating_add(stat.st_ctime_nsec)
}

/// The time of a second ago, in nanoseconds, by the clock of the file system of `dir`. The second allows for direct writes, which end
/// some time after they have set a file's times. The clock is read without using space: a full disk is a reason to move.
pub(crate) fn settled(dir: &Path) -> io::Result<i64> {
    data_dir::disk::touch(dir);
    Ok(changed_ns(&nix::sys::stat::stat(dir)?) - SETTLING_NS)
}

/// An entry of the target's copy.
#[derive(Debug)]
pub(super) struct Known {
    /// The state of the source that was sent, if it is known.
    pub(super) version: Option<Version>,
    pub(super) kind: Kind,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// A directory, with its key in [`Mirror::dirs`].
    Dir(u64),
    /// A file, with the hashes of its blocks that are not holes, in order.
    File(Vec<(u64, Hash)>),
    /// A further name of a file, with a hash of the path of the first.
    Link(Hash),
    Other,
}

pub(super) type Entries = BTreeMap<CString, Known>;

/// The directories of the target's copy. The map is flat, because the tree's owner controls its depth.
#[derive(Debug, Default)]
pub(super) struct Mirror {
    /// The top directory has the key 0.
    pub(super) dirs: BTreeMap<u64, Entries>,
    last_key: u64,
}

impl Mirror {
    pub(super) fn new_key(&mut self) -> u64 {
        self.last_key += 1;
        self.last_key
    }

    pub(super) fn find(&self, path: &[CString]) -> Option<&Known> {
        let (name, above) = path.split_last()?;
        let below = |key, name| match self.dirs.get(&key)?.get(name)?.kind {
            Kind::Dir(below) => Some(below),
            _ => None,
        };
        self.dirs.get(&above.iter().try_fold(0, below)?)?.get(name)
    }

    /// Have the next pass send the symbolic links again, of which the model has no contents.
    pub(super) fn forget_links(&mut self) {
        for known in self.dirs.values_mut().flat_map(Entries::values_mut) {
            if matches!(known.kind, Kind::Other) {
                known.version = None;
            }
        }
    }

    /// Read the target's listing. `go_on` is called for each line, and can cancel.
    pub(super) fn read(wire: &mut Wire, go_on: &mut dyn FnMut() -> bool) -> Result<Mirror, TransferError> {
        let mut mirror = Mirror::default();
        let mut path = vec![0];
        let mut file = None;
        while go_on() {
            let key = *path.last().ok_or(TransferError::Protocol("the listing leaves its top directory"))?;
            let (name, kind) = match wire.expect()? {
                Listed::End => return Ok(mirror),
                Listed::Leave => {
                    path.pop();
                    continue;
                }
                Listed::Block(index, hash) => {
                    let known = file.as_ref().and_then(|name| mirror.dirs.get_mut(&key)?.get_mut(name));
                    let Some(Known { kind: Kind::File(blocks), .. }) = known else {
                        return Err(TransferError::Protocol("a block has no file"));
                    };
                    blocks.push((index, hash));
                    continue;
                }
                Listed::Enter(name) => {
                    let below = mirror.new_key();
                    path.push(below);
                    (name, Kind::Dir(below))
                }
                Listed::File(name) => {
                    file = Some(name.clone());
                    (name, Kind::File(Vec::new()))
                }
                Listed::Other(name) => (name, Kind::Other),
            };
            mirror.dirs.entry(key).or_default().insert(name, Known { version: None, kind });
        }
        Err(TransferError::Cancelled)
    }
}

/// Open a directory below `depth` open ones. `None` if it is gone, or is no directory.
pub(super) fn enter(dir: &Dir, name: &CString, depth: usize) -> Result<Option<Dir>, TransferError> {
    Ok(tree::enter(dir, name, depth.saturating_sub(LEVELS_ABOVE))?)
}

/// Write the listing of the target's copy.
pub(super) fn list(mut top: Dir, block_bytes: u64, wire: &mut Wire) -> Result<(), TransferError> {
    let mut linked = BTreeSet::new();
    let names = tree::names(&mut top)?.into_iter();
    let mut levels = vec![(top, names)];
    loop {
        let depth = levels.len();
        let Some((dir, names)) = levels.last_mut() else { return wire.send(&Listed::End) };
        let Some(name) = names.next() else {
            levels.pop();
            if depth > 1 {
                wire.write(&Listed::Leave)?;
            }
            continue;
        };
        let stat = fstatat(&*dir, name.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW).map_err(failed("inspect", &name))?;
        if tree::kind(&stat) == SFlag::S_IFREG && (stat.st_nlink == 1 || linked.insert(stat.st_ino)) {
            let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
            let file = File::from(openat(&*dir, name.as_c_str(), flags, Mode::empty()).map_err(failed("open", &name))?);
            list_file(&name, Blocks { file: &file, len: stat.st_size.cast_unsigned(), block_bytes }, wire)?;
        } else if let Some(mut below) = enter(dir, &name, depth)? {
            wire.write(&Listed::Enter(name))?;
            let names = tree::names(&mut below)?.into_iter();
            levels.push((below, names));
        } else {
            wire.write(&Listed::Other(name))?;
        }
    }
}

fn list_file(name: &CString, blocks: Blocks<'_>, wire: &mut Wire) -> Result<(), TransferError> {
    wire.write(&Listed::File(name.clone()))?;
    let mut next = 0;
    loop {
        let indexes = blocks.with_data(next).map_err(failed("read", name))?;
        let Some(last) = indexes.last() else { return Ok(()) };
        next = last + 1;
        for (index, hash) in indexes.iter().zip(blocks.hashes(&indexes, threads()).map_err(failed("read", name))?) {
            wire.write(&Listed::Block(*index, hash))?;
        }
    }
}

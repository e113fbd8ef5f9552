//! The source of a transfer: compares its trees with its model of the target's copy, and sends the differences.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{CStr, CString};
use std::os::unix::ffi::OsStringExt;
use std::path::Path;
use std::time::Duration;

use data_dir::tree;
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, readlinkat};
use nix::sys::stat::{FileStat, SFlag, fstat, fstatat};
use stdx::IntoTree as _;

use super::blocks::{self, Hash};
use super::compare::{self, Compared, Cursor};
use super::cut::{Cloned, Freeze, Purpose, Walked};
use super::mirror::{self, Entries, Kind, Known, Mirror, Version};
use super::sent::Sent;
use super::survey::{Survey, Surveyed};
use super::{Attributes, Hello, Op, TransferError, Wire, failed};
use crate::limits::{
    MOVE_BLOCK_BYTES, MOVE_BLOCKS_WANTED, MOVE_MEMORY_SHARE, MOVE_STEP_BYTES, MOVE_XATTR_BYTES_MAX,
    STANDBY_CLONE_BYTES_MIN, STANDBY_LARGE_BYTES, STANDBY_SPOOL_BYTES_MAX,
};
use crate::snapshots::Frozen;

mod files;

pub(super) use files::open;

/// The unit in which runs of zeros become holes.
const PAGE: [u8; 4096] = [0; 4096];

/// The approximate memory that the model needs for an entry besides its name, and for a block.
const ENTRY_BYTES: u64 = 160;
const BLOCK_BYTES: u64 = 48;

/// The trees to send: the name of each at the target, and its path below the source's directory.
pub type Roots = BTreeMap<CString, CString>;

/// Receives the number of bytes sent since its last call, and returns whether to continue.
type Progress<'a> = dyn FnMut(u64) -> bool + 'a;

/// The source's end of a transfer.
#[derive(Debug)]
pub struct Sender {
    wire: Wire,
    block_bytes: u64,
    pub(super) mirror: Mirror,
    /// It stays empty in a move.
    pub(crate) sent: Sent,
    /// The limit of the model's size, in bytes.
    pub(crate) memory_bytes: u64,
    /// Whether a standby's cut can clone files.
    pub(crate) has_reflinks: bool,
    /// The time for which passes ahead may still wait for large files to settle.
    pub(crate) patience: Duration,
}

impl Sender {
    /// Begin or resume the transfer of trees that use `total_bytes` of disk.
    pub fn open(mut wire: Wire, total_bytes: u64, progress: &mut Progress<'_>) -> Result<Sender, TransferError> {
        let block_bytes = (total_bytes / MOVE_BLOCKS_WANTED).next_power_of_two();
        let block_bytes = block_bytes.clamp(*MOVE_BLOCK_BYTES.start(), *MOVE_BLOCK_BYTES.end());
        wire.request(&Hello { block_bytes, total_bytes })?;
        let mirror = Mirror::read(&mut wire, &mut || progress(0))?;
        let memory_bytes = os::memory::total_bytes().unwrap_or(1 << 30) / MOVE_MEMORY_SHARE;
        Ok(Sender {
            wire,
            block_bytes,
            mirror,
            sent: Sent::default(),
            memory_bytes,
            has_reflinks: false,
            patience: Duration::ZERO,
        })
    }

    /// Send all changes, and wait until the target has synced them. Entries that changed at the nanosecond `settled` or
    /// later are read again by the next pass.
    pub fn pass(
        mut self,
        (dir, roots): (&Path, &Roots),
        settled: i64,
        progress: &mut Progress<'_>,
    ) -> Result<Sender, TransferError> {
        self.walk((dir, roots), (Purpose::Move, settled), None, progress)?;
        self.wire.request(&Op::Sync)?;
        Ok(self)
    }

    /// Send a standby the changes so far, while the jobs run.
    pub(crate) fn ahead(
        &mut self,
        trees: (&Path, &Roots),
        settled: i64,
        progress: &mut Progress<'_>,
    ) -> Result<Walked, TransferError> {
        let walked = self.walk(trees, (Purpose::Ahead, settled), None, progress)?;
        self.sent.prune(&self.mirror, walked.entries);
        self.wire.send(&Op::Next).map(|()| walked)
    }

    /// Send a standby the state in which `jobs` are frozen, if they need not stay so for longer than `pause`. Otherwise they are thawed, and
    /// the pass continues without being a cut.
    pub(crate) fn cut(
        &mut self,
        trees: (&Path, &Roots),
        settled: i64,
        (jobs, pause): (Box<dyn Frozen + '_>, Duration),
        progress: &mut Progress<'_>,
    ) -> Result<Walked, TransferError> {
        let until = os::clock::now().after(pause);
        self.wire.spool = Some(Vec::new());
        let walked = self.walk(trees, (Purpose::Cut, settled), Some(Freeze { jobs, until }), progress)?;
        self.wire.send(&Op::Next).map(|()| walked)
    }

    /// Have the target make the passes so far its state of `age` ago.
    pub(crate) fn commit(&mut self, age: Duration) -> Result<(), TransferError> {
        self.wire.request(&Op::Commit { age_ms: u64::try_from(age.as_millis()).unwrap_or(u64::MAX) })
    }

    /// Compare about `bytes` more of a standby's committed copy and of its source in `dir`.
    pub(crate) fn compare(&mut self, dir: &Path, cursor: &mut Cursor, bytes: u64) -> Result<Compared, TransferError> {
        compare::step(&mut self.wire, (&mut self.mirror, &mut self.sent, self.block_bytes), (dir, cursor), bytes)
    }

    /// Have the next pass send the entries again that a comparison cannot check.
    pub(crate) fn resend_links(&mut self) {
        self.mirror.forget_links();
    }

    /// Fail if the target has.
    pub(crate) fn check(&mut self) -> Result<(), TransferError> {
        self.wire.request(&Op::Check)
    }

    fn walk(
        &mut self,
        (dir, roots): (&Path, &Roots),
        (purpose, settled): (Purpose, i64),
        freeze: Option<Freeze<'_>>,
        progress: &mut Progress<'_>,
    ) -> Result<Walked, TransferError> {
        let began = os::clock::now();
        let before = std::mem::take(&mut self.mirror.dirs);
        let mut surveyed = BTreeMap::new();
        if let Some(Freeze { until, .. }) = freeze {
            let file_bytes_max = if self.has_reflinks { STANDBY_CLONE_BYTES_MIN - 1 } else { STANDBY_LARGE_BYTES / 2 };
            let survey = Survey { model: &before, settled, block_bytes: self.block_bytes, file_bytes_max, until };
            surveyed = survey.run(tree::open(dir)?, roots);
        }
        let mut pass = Pass {
            sender: self,
            before,
            surveyed,
            levels: Vec::new(),
            links: BTreeMap::new(),
            settled,
            unchecked_bytes: 0,
            progress,
            purpose,
            dir,
            freeze,
            clones: Vec::new(),
            waited: Duration::ZERO,
            walked: Walked::default(),
        };
        pass.walk(tree::open(dir)?, roots)?;
        pass.walked.is_cut = pass.freeze.as_ref().is_some_and(|freeze| freeze.jobs.holds());
        pass.walked.took = os::clock::now().since(began).saturating_sub(pass.waited);
        pass.walked.settled = pass.settled;
        pass.thaw()?;
        std::mem::take(&mut pass.clones).into_iter().try_for_each(|clone| pass.send_clone(clone))?;
        Ok(pass.walked)
    }
}

/// A directory that is being compared.
struct Level {
    dir: Dir,
    name: CString,
    key: u64,
    names: std::vec::IntoIter<CString>,
    /// The target's entries. Each is taken out while it is visited.
    entries: Entries,
    /// The blocks of files that a survey has hashed.
    hashes: BTreeMap<CString, Vec<(u64, Hash)>>,
    /// Whether the target has entered it. Unchanged directories cause no messages.
    is_entered: bool,
}

/// The first name of a file that has several.
struct FirstName {
    path: Vec<CString>,
    is_changed: bool,
}

struct Pass<'a, 'p, 'f> {
    sender: &'a mut Sender,
    before: BTreeMap<u64, Entries>,
    surveyed: BTreeMap<u64, Surveyed>,
    levels: Vec<Level>,
    /// By inode.
    links: BTreeMap<u64, FirstName>,
    settled: i64,
    unchecked_bytes: u64,
    progress: &'a mut Progress<'p>,
    purpose: Purpose,
    /// The directory of the trees.
    dir: &'a Path,
    freeze: Option<Freeze<'f>>,
    clones: Vec<Cloned>,
    /// The time spent on work that a cut does not repeat.
    waited: Duration,
    walked: Walked,
}

impl Pass<'_, '_, '_> {
    /// Iterative, because the tree's owner controls its depth and could overflow the stack.
    fn walk(&mut self, top: Dir, roots: &Roots) -> Result<(), TransferError> {
        let all = self.compared(0, roots.keys().cloned().collect());
        self.push(top, CString::default(), 0, all)?;
        loop {
            let depth = self.levels.len();
            let Some(level) = self.levels.last_mut() else { return Ok(()) };
            let Some(name) = level.names.next() else {
                self.pop()?;
                continue;
            };
            let known = level.entries.remove(&name);
            self.walked.entries += 1;
            let path = roots.get(&name).filter(|_| depth == 1).unwrap_or(&name);
            let stat = match fstatat(&level.dir, path.as_c_str(), AtFlags::AT_SYMLINK_NOFOLLOW) {
                Ok(stat) => Some(stat),
                Err(Errno::ENOENT) => None,
                Err(error) => return Err(failed("inspect", &name)(error)),
            };
            let below =
                if stat.as_ref().is_some_and(tree::is_dir) { mirror::enter(&level.dir, path, depth)? } else { None };
            self.advance(0, ENTRY_BYTES + name.as_bytes().len() as u64)?;
            match (below, stat) {
                (Some(below), _) => self.directory(name, below, known)?,
                (None, Some(stat)) if depth > 1 => {
                    let known = self.entry(&name, &stat, known)?;
                    self.level().entries.extend(known.map(|known| (name, known)));
                }
                _ => self.remove(&name, known)?,
            }
        }
    }

    fn level(&mut self) -> &mut Level {
        self.levels.last_mut().expect("entries are visited within a directory")
    }

    /// The work for a directory with these names that no survey has covered.
    fn compared(&self, key: u64, names: Vec<CString>) -> Surveyed {
        let wanted: BTreeSet<&CString> = names.iter().into_set();
        let known = self.before.get(&key).into_iter().flat_map(Entries::keys);
        let gone = known.filter(|name| !wanted.contains(name)).cloned().collect();
        Surveyed { names, gone, hashes: BTreeMap::new() }
    }

    /// Begin a directory, first removing the entries that the source lacks.
    fn push(&mut self, dir: Dir, name: CString, key: u64, work: Surveyed) -> Result<(), TransferError> {
        let Surveyed { names, gone, hashes } = work;
        let mut entries = self.before.remove(&key).unwrap_or_default();
        for name in &gone {
            entries.remove(name);
        }
        let is_entered = self.levels.is_empty();
        self.levels.push(Level { dir, name, key, names: names.into_iter(), entries, hashes, is_entered });
        gone.into_iter().try_for_each(|name| self.send(&Op::Remove(name)))
    }

    fn pop(&mut self) -> Result<(), TransferError> {
        let Some(level) = self.levels.pop() else { return Ok(()) };
        if level.is_entered && !self.levels.is_empty() {
            let attributes = attributes(&level.dir, &level.name)?;
            self.send(&Op::Leave(attributes))?;
        }
        self.sender.mirror.dirs.insert(level.key, level.entries);
        Ok(())
    }

    /// Have the target enter the current directory.
    fn enter(&mut self) -> Result<(), TransferError> {
        for level in self.levels.iter_mut().filter(|level| !level.is_entered) {
            level.is_entered = true;
            self.walked.has_changes = true;
            self.sender.wire.write(&Op::Enter(level.name.clone()))?;
        }
        Ok(())
    }

    fn send(&mut self, op: &Op) -> Result<(), TransferError> {
        self.enter()?;
        self.walked.has_changes = true;
        self.unchecked_bytes += PAGE.len() as u64;
        self.sender.wire.write(op)
    }

    /// Let the jobs continue, and send the changes that were kept back.
    fn thaw(&mut self) -> Result<(), TransferError> {
        self.freeze = None;
        let spool = self.sender.wire.spool.take().unwrap_or_default();
        self.sender.wire.write_bytes(&spool)
    }

    /// Count sent bytes and memory, and check the limits, the target and the caller.
    fn advance(&mut self, sent_bytes: u64, memory_bytes: u64) -> Result<(), TransferError> {
        let is_spool_full = self.sender.wire.spool.as_ref().is_some_and(|spool| spool.len() > STANDBY_SPOOL_BYTES_MAX);
        if is_spool_full || self.freeze.as_ref().is_some_and(|freeze| os::clock::now() >= freeze.until) {
            self.thaw()?;
        }
        self.walked.memory_bytes += memory_bytes;
        if self.walked.memory_bytes > self.sender.memory_bytes {
            return Err(TransferError::TooManyFiles(self.sender.memory_bytes));
        }
        self.unchecked_bytes += sent_bytes;
        if self.unchecked_bytes >= MOVE_STEP_BYTES && self.sender.wire.spool.is_none() {
            self.unchecked_bytes = 0;
            self.sender.wire.request(&Op::Check)?;
        }
        if (self.progress)(sent_bytes) { Ok(()) } else { Err(TransferError::Cancelled) }
    }

    fn remove(&mut self, name: &CStr, known: Option<Known>) -> Result<(), TransferError> {
        known.map_or(Ok(()), |_| self.send(&Op::Remove(name.to_owned())))
    }

    fn directory(&mut self, name: CString, mut dir: Dir, known: Option<Known>) -> Result<(), TransferError> {
        let version = Version::of(&fstat(&dir).map_err(failed("inspect", &name))?, self.settled);
        let (key, is_same) = match known {
            Some(Known { kind: Kind::Dir(key), version: sent }) => (key, sent.is_some() && sent == version),
            other => {
                self.remove(&name, other)?;
                (self.sender.mirror.new_key(), false)
            }
        };
        self.level().entries.insert(name.clone(), Known { version, kind: Kind::Dir(key) });
        let work = match self.surveyed.remove(&key) {
            Some(work) => work,
            None => self.compared(key, tree::names(&mut dir)?),
        };
        self.push(dir, name, key, work)?;
        if is_same { Ok(()) } else { self.enter() }
    }

    /// Send anything but a directory. Returns the target's entry afterwards.
    fn entry(&mut self, name: &CString, stat: &FileStat, known: Option<Known>) -> Result<Option<Known>, TransferError> {
        let version = Version::of(stat, self.settled);
        let is_same = version.is_some() && known.as_ref().is_some_and(|known| known.version == version);
        if tree::kind(stat) == SFlag::S_IFREG {
            return self.regular(name, stat, known, is_same);
        }
        if is_same {
            return Ok(known);
        }
        self.remove(name, known)?;
        let attributes = Attributes::of_stat(stat);
        let op = match tree::kind(stat) {
            SFlag::S_IFIFO => Op::Fifo(name.clone(), attributes),
            SFlag::S_IFLNK => match readlinkat(&self.level().dir, name.as_c_str()) {
                Ok(target) => {
                    let target = CString::new(target.into_vec()).map_err(failed("read", name))?;
                    Op::Symlink(name.clone(), target, attributes)
                }
                Err(Errno::ENOENT | Errno::EINVAL) => return Ok(None),
                Err(error) => return Err(failed("read", name)(error)),
            },
            _ => return Ok(None),
        };
        self.send(&op)?;
        Ok(Some(Known { version, kind: Kind::Other }))
    }

    /// Each file of the target has one name of the kind `File`, through which it is changed. Its other names are
    /// linked again whenever that one has changed, so a name never keeps content that was meant for another.
    fn regular(
        &mut self,
        name: &CString,
        stat: &FileStat,
        known: Option<Known>,
        is_same: bool,
    ) -> Result<Option<Known>, TransferError> {
        if let Some(first) = self.links.get(&stat.st_ino).filter(|_| stat.st_nlink > 1) {
            let path: Vec<u8> = first.path.iter().flat_map(|part| part.as_bytes_with_nul()).copied().collect();
            let path_hash = blocks::hash(&path);
            let is_linked = matches!(known, Some(Known { kind: Kind::Link(hash), .. }) if hash == path_hash);
            if is_same && is_linked && !first.is_changed {
                return Ok(known);
            }
            let op = Op::Link(name.clone(), first.path.clone());
            self.remove(name, known)?;
            self.send(&op)?;
            return Ok(Some(Known { version: Version::of(stat, self.settled), kind: Kind::Link(path_hash) }));
        }
        let (known, is_changed) = match known {
            Some(Known { kind: Kind::File(blocks), version }) if is_same => {
                self.advance(0, blocks.len() as u64 * BLOCK_BYTES)?;
                (Some(Known { kind: Kind::File(blocks), version }), false)
            }
            Some(Known { kind: Kind::File(blocks), .. }) => (self.file(name, Some(&blocks))?, true),
            other => {
                self.remove(name, other)?;
                (self.file(name, None)?, true)
            }
        };
        if stat.st_nlink > 1 && known.is_some() {
            let path: Vec<CString> = self.levels[1..].iter().map(|level| &level.name).chain([name]).cloned().collect();
            self.advance(0, path.iter().map(|part| BLOCK_BYTES + part.as_bytes().len() as u64).sum())?;
            self.links.insert(stat.st_ino, FirstName { path, is_changed });
        }
        Ok(known)
    }
}

/// The attributes of an open entry, which must fit into a message.
fn attributes(entry: &impl std::os::fd::AsFd, name: &CStr) -> Result<Attributes, TransferError> {
    let attributes = Attributes::read(entry).map_err(failed("inspect", name))?;
    if attributes.extended_bytes() > MOVE_XATTR_BYTES_MAX {
        let error = std::io::Error::other(format!("its extended attributes exceed {MOVE_XATTR_BYTES_MAX} bytes"));
        return Err(failed("inspect", name)(error));
    }
    Ok(attributes)
}

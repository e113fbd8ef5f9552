//! The part of a pass that reads regular files, and sends their changed blocks.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use data_dir::tree;
use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{FileStat, Mode, SFlag, fstat};
use nix::unistd::{Whence, lseek};

use super::{BLOCK_BYTES, PAGE, Pass, attributes};
use crate::limits::{STANDBY_CLONE_BYTES_MIN, STANDBY_CLONES_MAX, STANDBY_LARGE_BYTES};
use crate::transfer::blocks::{self, Blocks, Hash};
use crate::transfer::compare::UNKNOWN;
use crate::transfer::cut::{Cloned, Purpose, await_settling, clone_file};
use crate::transfer::mirror::{Kind, Known, Version};
use crate::transfer::{Op, TransferError, failed, sent};

/// The least that a wait takes of a round's patience, which bounds their number.
const WAIT_COST_MIN: Duration = Duration::from_millis(20);

impl Pass<'_, '_, '_> {
    /// Send a file, of which the target may have the blocks `before`.
    pub(super) fn file(
        &mut self,
        name: &CString,
        before: Option<&[(u64, Hash)]>,
    ) -> Result<Option<Known>, TransferError> {
        let Some((file, stat)) = open(&self.level().dir, name)? else {
            before.map_or(Ok(()), |_| self.send(&Op::Remove(name.clone())))?;
            return Ok(None);
        };
        let len = stat.st_size.cast_unsigned();
        let is_recent = Version::of(&stat, self.settled).is_none();
        if self.purpose == Purpose::Ahead && is_recent && len >= STANDBY_LARGE_BYTES && !self.sender.patience.is_zero()
        {
            let began = os::clock::now();
            let settled = await_settling((&file, &stat), self.dir, self.sender.patience);
            let waited = os::clock::now().since(began);
            self.sender.patience = self.sender.patience.saturating_sub(waited.max(WAIT_COST_MIN));
            self.waited += waited;
            if let Some(settled) = settled {
                // The write that has set its times may have changed its length since.
                self.settled = settled;
                return self.file(name, before);
            }
        }
        // A cut does not wait for the writeback that makes a version trustworthy.
        let version = Version::of(&stat, self.settled).filter(|_| self.purpose != Purpose::Cut);
        let is_cloned = self.sender.has_reflinks && len >= STANDBY_CLONE_BYTES_MIN;
        let is_left_to_cut = self.purpose == Purpose::Ahead && is_cloned && version.is_none() && before.is_some();
        if self.purpose == Purpose::Ahead && (version.is_some() || is_cloned) {
            let began = os::clock::now();
            crate::sys::start_writeback(&file).map_err(failed("sync", name))?;
            self.waited += os::clock::now().since(began);
        }
        let clone = (is_cloned && self.freeze.is_some() && self.clones.len() < STANDBY_CLONES_MAX)
            .then(|| clone_file(self.dir, &file));
        let clone = clone.flatten();
        if is_left_to_cut || clone.is_some() {
            self.walked.has_changes = true;
            if let Some(clone) = clone {
                // Its other names need it to exist. Its length is set later, because the model has its present blocks.
                if before.is_none() {
                    self.send(&Op::Open(name.clone(), 0))?;
                    self.send(&Op::Close(attributes(&file, name)?))?;
                }
                let path = self.levels[1..].iter().map(|level| level.name.clone()).collect();
                let key = self.level().key;
                self.clones.push(Cloned {
                    path,
                    key,
                    name: name.clone(),
                    file: clone,
                    stat,
                    attributes: attributes(&file, name)?,
                });
            }
            return Ok(Some(Known { version: None, kind: Kind::File(before.unwrap_or_default().to_vec()) }));
        }
        if before.is_some() && self.walked.largest.as_ref().is_none_or(|(largest, _)| *largest < len) {
            self.walked.largest = Some((len, name.clone()));
        }
        let before = before.unwrap_or_default();
        let blocks = Blocks { file: &file, len, block_bytes: self.sender.block_bytes };
        let standby_version = if self.purpose == Purpose::Ahead { version } else { None };
        let has_arrived = standby_version.is_some_and(|version| self.sender.sent.has_arrived(version, before, blocks));
        // The jobs keep half of the cores, unless the time of this pass must predict that of a cut.
        let threads = if standby_version.is_some() { blocks::threads().div_ceil(2) } else { blocks::threads() };
        let surveyed = self.level().hashes.remove(name).unwrap_or_default();
        let after = self.content(name, blocks, (before, has_arrived), (&surveyed, threads))?;
        if let Some(version) = standby_version {
            self.sender.sent.record(version, sent::digest(&after, blocks));
        }
        self.send(&Op::Close(attributes(&file, name)?))?;
        Ok(Some(Known { version, kind: Kind::File(after) }))
    }

    pub(super) fn send_clone(
        &mut self,
        Cloned { path, key, name, file, stat, attributes }: Cloned,
    ) -> Result<(), TransferError> {
        let known = self.sender.mirror.dirs.get_mut(&key).and_then(|entries| entries.remove(&name));
        let Some(Known { kind: Kind::File(before), .. }) = known else { return Ok(()) };
        path.iter().try_for_each(|dir| self.send(&Op::Enter(dir.clone())))?;
        let blocks = Blocks { file: &file, len: stat.st_size.cast_unsigned(), block_bytes: self.sender.block_bytes };
        let after = self.content(&name, blocks, (&before, false), (&[], blocks::threads().div_ceil(2)))?;
        self.send(&Op::Close(attributes))?;
        self.sender.mirror.dirs.entry(key).or_default().insert(name, Known { version: None, kind: Kind::File(after) });
        path.iter().try_for_each(|_| self.send(&Op::Up))
    }

    /// Open a file on the target, and send the blocks that differ from `before`. Returns the blocks that it then has. If this
    /// version `has_arrived`, a difference would be damage to the source, so only the blocks that the target lacks are sent. Blocks are hashed
    /// by so many `threads`, unless they are `surveyed`.
    fn content(
        &mut self,
        name: &CString,
        blocks: Blocks<'_>,
        (before, has_arrived): (&[(u64, Hash)], bool),
        (surveyed, threads): (&[(u64, Hash)], usize),
    ) -> Result<Vec<(u64, Hash)>, TransferError> {
        self.send(&Op::Open(name.clone(), blocks.len))?;
        let mut after: Vec<(u64, Hash)> = Vec::new();
        let mut buffer = Vec::new();
        loop {
            let next = after.last().map_or(0, |(index, _)| index + 1);
            let indexes = blocks.with_data(next).map_err(failed("read", name))?;
            if indexes.is_empty() {
                break;
            }
            let is_new = before.last().is_none_or(|(last, _)| *last < next);
            let hashes = if is_new || has_arrived {
                Vec::new()
            } else if let Some(hashes) = indexes.iter().map(|index| find(surveyed, *index)).collect() {
                hashes
            } else {
                blocks.hashes(&indexes, threads).map_err(failed("read", name))?
            };
            self.advance(0, indexes.len() as u64 * BLOCK_BYTES)?;
            for (at, index) in indexes.into_iter().enumerate() {
                let sent = find(before, index);
                let is_there = |sent: &Hash| if has_arrived { *sent != UNKNOWN } else { hashes.get(at) == Some(sent) };
                if let Some(sent) = sent.filter(is_there) {
                    after.push((index, sent));
                    continue;
                }
                // The block may have changed again, and the model must have the hash of the bytes that are sent.
                blocks.read(index, &mut buffer).map_err(failed("read", name))?;
                after.push((index, blocks::hash(&buffer)));
                self.block(blocks.range(index).0, &buffer, sent)?;
            }
        }
        for (index, _) in before.iter().filter(|(index, _)| find(&after, *index).is_none()) {
            if let (at, len @ 1..) = blocks.range(*index) {
                self.send(&Op::Zero { at, len })?;
            }
        }
        after.shrink_to_fit();
        Ok(after)
    }

    /// Send a block. Pages of zeros become holes, so that a sparse file does not grow.
    fn block(&mut self, mut at: u64, data: &[u8], sent: Option<Hash>) -> Result<(), TransferError> {
        let is_zero = |page: &[u8]| *page == PAGE[..page.len()];
        let mut rest = data;
        while let Some(first) = rest.chunks(PAGE.len()).next() {
            let is_hole = is_zero(first);
            let run = rest.chunks(PAGE.len()).take_while(|page| is_zero(page) == is_hole).map(<[u8]>::len).sum();
            let len = run as u64;
            if !is_hole {
                self.send(&Op::Write { at, len })?;
                self.sender.wire.write_bytes(&rest[..run])?;
                self.advance(len, 0)?;
            } else if sent.is_some() {
                self.send(&Op::Zero { at, len })?;
            }
            at += len;
            rest = &rest[run..];
        }
        Ok(())
    }
}

fn find(blocks: &[(u64, Hash)], index: u64) -> Option<Hash> {
    blocks.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| blocks[at].1)
}

/// Open a regular file. `None` if it is gone, or is something else by now.
pub(in crate::transfer) fn open(dir: &Dir, name: &CStr) -> Result<Option<(File, FileStat)>, TransferError> {
    // The file may have been replaced by a FIFO, so the open must not block.
    let flags = OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let file = match openat(dir, name, flags, Mode::empty()) {
        Ok(file) => File::from(file),
        Err(Errno::ENOENT | Errno::ELOOP | Errno::ENXIO) => return Ok(None),
        Err(error) => return Err(failed("open", name)(error)),
    };
    // A write sets the times before it changes the content and the length. These calls wait for one that is in progress: the first on
    // ext4 and btrfs, the second on XFS. They fail for what is no regular file.
    let _ = lseek(&file, 0, Whence::SeekData);
    let _ = file.read_at(&mut [0], 0);
    let stat = fstat(&file).map_err(failed("inspect", name))?;
    Ok((tree::kind(&stat) == SFlag::S_IFREG).then_some((file, stat)))
}

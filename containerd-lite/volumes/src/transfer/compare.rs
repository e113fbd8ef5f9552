//! Finds damage in a standby's copy and in its source, by reading both and comparing them with the model.
//!
//! The model has the hash of each block as it was sent, so it decides which side has changed. A block that differs in the copy is
//! sent again. A block that differs in a source file that nothing has written to is only reported: its jobs have the file open,
//! and the copy keeps the good block for a promotion.

use std::ffi::CString;
use std::fs::File;
use std::ops::Bound;
use std::path::Path;

use data_dir::tree;
use host_types::ApiError;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use nix::sys::stat::{FileStat, fstat};
use serde::{Deserialize, Serialize};

use super::blocks::{Blocks, Hash};
use super::mirror::{self, Kind, Known, Mirror, Version};
use super::sent::{Sent, shown};
use super::{Op, TransferError, Wire, send};
use crate::limits::{COMPARE_FILE_BYTES, MOVE_STEP_BYTES};

/// The hash of no block, which makes the next pass send the block that has it.
pub(super) const UNKNOWN: Hash = [0, 0];

/// A range of a file, with the contents that it should have.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Part {
    path: Vec<CString>,
    /// The file's length, unless the file has changed since it was sent.
    len: Option<u64>,
    /// The first block, and the one after the last.
    range: (u64, u64),
    /// The blocks of that range that are not holes.
    blocks: Vec<(u64, Hash)>,
}

/// The target's response: for each part that differs, its place in the request and the blocks that differ.
pub(super) type Differences = Vec<(usize, Vec<u64>)>;

/// The place that a comparison has reached.
#[derive(Debug)]
pub(crate) struct Cursor {
    /// The open directories, each with its key in the model and the entry that was reached in it.
    levels: Vec<(u64, Option<CString>)>,
    /// The next block of that entry, if it is a file that is partly compared.
    block: Option<u64>,
}

/// The result of one step of a comparison.
#[derive(Debug, Default)]
pub(crate) struct Compared {
    /// The files of the copy that the next pass repairs.
    pub(crate) repaired: Vec<String>,
    /// The bytes that each side has read, with an allowance for each file.
    pub(crate) bytes: u64,
    /// Whether it has reached the last file.
    pub(crate) is_complete: bool,
}

impl Cursor {
    pub(crate) fn new() -> Cursor {
        Cursor { levels: vec![(0, None)], block: None }
    }

    /// The next part of at most `count` blocks, with the key of its directory and the version of its file.
    fn next(&mut self, mirror: &Mirror, count: usize) -> Option<(Part, u64, Option<Version>)> {
        loop {
            let (key, reached) = self.levels.last_mut()?;
            let key = *key;
            let from = match (&*reached, self.block) {
                (None, _) => Bound::Unbounded,
                (Some(name), Some(_)) => Bound::Included(name),
                (Some(name), None) => Bound::Excluded(name),
            };
            // A directory that a pass has removed meanwhile has no entries.
            let entries = mirror.dirs.get(&key);
            let next = entries.and_then(|entries| entries.range::<CString, _>((from, Bound::Unbounded)).next());
            let resumed = self.block.take();
            let Some((name, known)) = next else {
                self.levels.pop();
                continue;
            };
            let first = if reached.as_ref() == Some(name) { resumed.unwrap_or(0) } else { 0 };
            *reached = Some(name.clone());
            match &known.kind {
                Kind::Dir(below) => self.levels.push((*below, None)),
                Kind::File(all) => {
                    let rest = &all[all.partition_point(|(index, _)| *index < first)..];
                    self.block = rest.get(count).map(|(index, _)| *index);
                    let part = Part {
                        path: self.levels.iter().filter_map(|(_, name)| name.clone()).collect(),
                        len: None,
                        range: (first, self.block.unwrap_or(u64::MAX)),
                        blocks: rest[..rest.len().min(count)].to_vec(),
                    };
                    return Some((part, key, known.version));
                }
                Kind::Link(_) | Kind::Other => {}
            }
        }
    }
}

fn open(top: &Path, path: &[CString]) -> Result<Option<(File, FileStat)>, TransferError> {
    let (name, above) = path.split_last().ok_or(TransferError::Protocol("a part has no file"))?;
    let mut dir = tree::open(top)?;
    for (depth, part) in above.iter().enumerate() {
        super::receive::plain(part)?;
        match mirror::enter(&dir, part, depth + 1)? {
            Some(below) => dir = below,
            None => return Ok(None),
        }
    }
    send::open(&dir, super::receive::plain(name)?)
}

/// The blocks of a part that differ in a file. One that cannot be read differs too.
fn differing(part: &Part, blocks: Blocks<'_>) -> Vec<u64> {
    let mut found = Vec::new();
    let mut buffer = Vec::new();
    for (index, hash) in &part.blocks {
        if blocks.read(*index, &mut buffer).is_err() || super::blocks::hash(&buffer) != *hash {
            found.push(*index);
        }
    }
    let (mut next, end) = part.range;
    while next < end {
        let with_data = blocks.with_data(next).unwrap_or_default();
        let Some(last) = with_data.last() else { break };
        next = last + 1;
        for index in with_data.into_iter().filter(|index| *index < end) {
            let is_hole = part.blocks.binary_search_by_key(&index, |(index, _)| *index).is_err();
            if is_hole && (blocks.read(index, &mut buffer).is_err() || buffer.iter().any(|byte| *byte != 0)) {
                found.push(index);
            }
        }
    }
    found
}

/// On the target: compare parts with the copy in `top`.
pub(super) fn check_copy(top: &Path, parts: &[Part], block_bytes: u64) -> Result<Differences, TransferError> {
    let mut differences = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        let Some((file, stat)) = open(top, &part.path)? else {
            differences.push((at, part.blocks.iter().map(|(index, _)| *index).collect()));
            continue;
        };
        // The cache would hide the state of the disk. Without this advice, it only hides it for longer.
        let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
        let len = stat.st_size.cast_unsigned();
        let blocks = differing(part, Blocks { file: &file, len, block_bytes });
        if !blocks.is_empty() || part.len.is_some_and(|expected| expected != len) {
            differences.push((at, blocks));
        }
    }
    Ok(differences)
}

/// On the source: whether a file differs from a part although it is the `version` that was sent. Fills in the part's length.
fn is_damaged(top: &Path, part: &mut Part, version: Version, block_bytes: u64) -> Result<bool, TransferError> {
    let is_unchanged = |stat: &FileStat| Version::of(stat, i64::MAX) == Some(version);
    let Some((file, stat)) = open(top, &part.path)? else { return Ok(false) };
    if !is_unchanged(&stat) {
        return Ok(false);
    }
    let len = stat.st_size.cast_unsigned();
    part.len = Some(len);
    let differs = !differing(part, Blocks { file: &file, len, block_bytes }).is_empty();
    Ok(differs && fstat(&file).is_ok_and(|after| is_unchanged(&after)))
}

/// Have the next pass send these blocks of a file again.
fn forget(known: &mut Known, sent: &mut Sent, indexes: &[u64]) {
    let Kind::File(blocks) = &mut known.kind else { return };
    sent.repairs.extend(known.version.take());
    for index in indexes {
        match blocks.binary_search_by_key(index, |(index, _)| *index) {
            Ok(at) => blocks[at].1 = UNKNOWN,
            Err(at) => blocks.insert(at, (*index, UNKNOWN)),
        }
    }
}

/// Compare about `bytes` more of the trees in `top`. The target must have applied all passes.
pub(super) fn step(
    wire: &mut Wire,
    (mirror, sent, block_bytes): (&mut Mirror, &mut Sent, u64),
    (top, cursor): (&Path, &mut Cursor),
    bytes: u64,
) -> Result<Compared, TransferError> {
    let bytes = bytes.min(MOVE_STEP_BYTES);
    let mut compared = Compared::default();
    let mut parts = Vec::new();
    let mut keys = Vec::new();
    let mut name_bytes = 0;
    // A deep tree has long paths, and the request must fit into one message.
    while compared.bytes < bytes && name_bytes < crate::limits::MOVE_LINE_BYTES_MAX / 16 {
        let count = usize::try_from((bytes - compared.bytes).div_ceil(block_bytes)).unwrap_or(1);
        let Some((mut part, key, version)) = cursor.next(mirror, count) else {
            compared.is_complete = true;
            break;
        };
        if let Some(version) = version
            && is_damaged(top, &mut part, version, block_bytes)?
        {
            sent.note_damage(&part.path, version);
        }
        let data_bytes = part.blocks.len() as u64 * block_bytes;
        compared.bytes += COMPARE_FILE_BYTES + data_bytes.min(part.len.unwrap_or(u64::MAX));
        name_bytes += part.path.iter().map(|name| name.as_bytes().len() as u64 + 1).sum::<u64>();
        keys.push((key, part.path.last().cloned().unwrap_or_default(), shown(&part.path)));
        parts.push(part);
    }
    wire.send(&Op::Compare(parts))?;
    for (at, indexes) in wire.expect::<Result<Differences, ApiError>>()?.map_err(TransferError::Refused)? {
        let (key, name, shown) = keys.get(at).ok_or(TransferError::Protocol("a difference has no part"))?;
        if let Some(known) = mirror.dirs.get_mut(key).and_then(|entries| entries.get_mut(name)) {
            forget(known, sent, &indexes);
            compared.repaired.push(shown.clone());
        }
    }
    Ok(compared)
}

#[cfg(test)]
pub(super) mod tests;

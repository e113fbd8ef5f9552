//! Disk faults: a full disk, and corruption of the log of a stopped store member. [`device`] has the disks themselves.
//!
//! Relies only on the log's framing: a length and a checksum of 4 bytes each, then that many bytes; zeros follow the last frame.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use stdx::Rng;

pub(crate) mod device;

const HEADER_BYTES: usize = 8;

/// The file that fills a disk.
pub(crate) fn ballast(path: &Path) -> PathBuf {
    path.join("ballast")
}

/// Leave no byte.
pub(crate) fn fill(path: &Path) {
    let mut file = File::options().create(true).append(true).open(ballast(path)).unwrap();
    while nix::fcntl::posix_fallocate(&file, file.metadata().unwrap().len().cast_signed(), 64 << 20).is_ok() {}
    // Ever smaller pieces, until not one byte fits.
    for bytes in [1 << 20, 4 << 10, 1] {
        let piece = vec![1; bytes];
        while file.write_all(&piece).is_ok() {}
    }
}

/// Segments in their order, each with its frames: where they begin, and last where the next one would.
fn segments(data_dir: &Path) -> Result<Vec<(PathBuf, Vec<usize>)>, String> {
    let entries = fs::read_dir(data_dir).map_err(|error| format!("no folder: {error}"))?;
    let is_segment = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        name.starts_with("wal-") && name.ends_with(".log")
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_segment).collect();
    paths.sort();
    let frames = |path: PathBuf| {
        let bytes = fs::read(&path).unwrap();
        let mut frames = vec![0];
        let mut at = 0;
        while let Some(length) = bytes.get(at..at + 4) {
            let length = u32::from_le_bytes(length.try_into().expect("4 bytes")) as usize;
            if length == 0 || at + HEADER_BYTES + length > bytes.len() {
                break;
            }
            at += HEADER_BYTES + length;
            frames.push(at);
        }
        (path, frames)
    };
    Ok(paths.into_iter().map(frames).collect())
}

/// Write the beginning of a frame behind the last one, as if the power had gone during the write.
pub(crate) fn tear(data_dir: &Path, rng: &mut Rng) -> Result<String, String> {
    let segments = segments(data_dir)?;
    // A segment may have been made for later and not begun.
    let Some((path, frames)) = segments.iter().rev().find(|(_, frames)| frames.len() > 1) else {
        return Err("no log to tear".to_owned());
    };
    let end = frames.last().copied().unwrap_or(0);
    let room = usize::try_from(fs::metadata(path).unwrap().len()).unwrap_or(0).saturating_sub(end);
    let mut torn: Vec<u8> = u32::to_le_bytes(5_000).to_vec();
    torn.extend((0..rng.below(4_000)).map(|_| rng.next_u64().to_le_bytes()[0]));
    torn.truncate(room);
    File::options().write(true).open(path).unwrap().write_all_at(&torn, end as u64).unwrap();
    Ok(format!("{} bytes behind {end}", torn.len()))
}

/// Change one bit of a frame that others follow: only so can it be told from a write that was under way.
pub(crate) fn flip(data_dir: &Path, rng: &mut Rng) -> Result<String, String> {
    let segments = segments(data_dir)?;
    let begun: Vec<_> = segments.iter().filter(|(_, frames)| frames.len() > 2).collect();
    let Some((path, frames)) = begun.get(rng.index(begun.len())) else { return Err("no log to spoil".to_owned()) };
    let at = rng.index(frames[frames.len() - 2]);
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at as u64).unwrap();
    byte[0] ^= 1 << rng.below(8);
    file.write_all_at(&byte, at as u64).unwrap();
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    Ok(format!("a bit of byte {at} in {name}"))
}

#[cfg(test)]
mod tests;

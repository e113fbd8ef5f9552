//! Files as sequences of blocks: finding the blocks that have data, and hashing them.

use std::fs::File;
use std::io;
use std::num::NonZero;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use sha2::{Digest as _, Sha256};

use crate::limits::{MOVE_HASH_THREADS_MAX, MOVE_STEP_BYTES};

/// Half of a block's SHA-256. A CRC would miss changes to database pages that end with their own CRC.
pub(super) type Hash = [u64; 2];

/// Bytes below which hashing is not worth another thread.
const BYTES_PER_THREAD_MIN: u64 = 2 << 20;

pub(super) fn hash(data: &[u8]) -> Hash {
    let digest = Sha256::digest(data);
    let word = |at: usize| u64::from_le_bytes(digest[at..at + 8].try_into().expect("a range of eight bytes"));
    [word(0), word(8)]
}

/// The number of threads that share work for which jobs wait.
pub(super) fn threads() -> usize {
    static CORES: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, NonZero::get));
    CORES.min(MOVE_HASH_THREADS_MAX)
}

/// An open file, with the length that it had when it was opened.
#[derive(Clone, Copy)]
pub(super) struct Blocks<'a> {
    pub(super) file: &'a File,
    pub(super) len: u64,
    pub(super) block_bytes: u64,
}

impl Blocks<'_> {
    /// The offset and the length of a block. The length is 0 beyond the end of the file.
    pub(super) fn range(self, index: u64) -> (u64, u64) {
        let at = index.saturating_mul(self.block_bytes);
        (at, self.len.saturating_sub(at).min(self.block_bytes))
    }

    /// The next blocks from `first` on that are not holes, at most [`MOVE_STEP_BYTES`] of them. None are left if the
    /// list is empty.
    pub(super) fn with_data(self, first: u64) -> io::Result<Vec<u64>> {
        let most = usize::try_from(MOVE_STEP_BYTES / self.block_bytes).unwrap_or(1).max(1);
        let mut found = Vec::new();
        let mut next = first;
        while found.len() < most {
            let (at, len) = self.range(next);
            if len == 0 {
                break;
            }
            let begin = match lseek(self.file, at.cast_signed(), Whence::SeekData) {
                Ok(begin) => begin,
                Err(Errno::ENXIO) => break,
                Err(error) => return Err(error.into()),
            };
            let end = match lseek(self.file, begin, Whence::SeekHole) {
                Ok(end) => end.max(begin + 1).cast_unsigned().min(self.len),
                // The file has become shorter.
                Err(Errno::ENXIO) => break,
                Err(error) => return Err(error.into()),
            };
            next = end.div_ceil(self.block_bytes);
            found.extend((begin.cast_unsigned() / self.block_bytes..next).take(most - found.len()));
        }
        Ok(found)
    }

    /// Read a block into `buffer`. Bytes that the file has lost since it was opened are zeros.
    pub(super) fn read(self, index: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
        let (at, len) = self.range(index);
        let len = usize::try_from(len).map_err(io::Error::other)?;
        buffer.resize(len, 0);
        let mut done = 0;
        while done < len {
            match self.file.read_at(&mut buffer[done..], at + done as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        buffer[done..].fill(0);
        Ok(())
    }

    /// The hashes of blocks, computed by at most so many threads.
    pub(super) fn hashes(self, indexes: &[u64], threads: usize) -> io::Result<Vec<Hash>> {
        let wanted = usize::try_from(indexes.len() as u64 * self.block_bytes / BYTES_PER_THREAD_MIN).unwrap_or(1);
        if wanted.min(threads) < 2 {
            return self.hash_each(indexes);
        }
        let share = indexes.len().div_ceil(wanted.min(threads));
        std::thread::scope(|scope| {
            let start = |part| os::thread::scoped(scope, "move-hash", move || self.hash_each(part));
            let threads = indexes.chunks(share).map(start).collect::<io::Result<Vec<_>>>()?;
            let mut all = Vec::with_capacity(indexes.len());
            for thread in threads {
                all.extend(thread.join().map_err(|_| io::Error::other("a thread panicked"))??);
            }
            Ok(all)
        })
    }

    fn hash_each(self, indexes: &[u64]) -> io::Result<Vec<Hash>> {
        let mut buffer = Vec::new();
        indexes.iter().map(|index| self.read(*index, &mut buffer).map(|()| hash(&buffer))).collect()
    }
}

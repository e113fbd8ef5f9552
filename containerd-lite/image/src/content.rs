//! Verifies a layer while it is read: a reader that reaches the end has the bytes that the image names.
//!
//! ```text
//! source -> Content::read -> the caller             hashes the compressed bytes
//!              |  pipe
//!              v
//!           a thread: decompress -> hash -> entries  the end is reported only if this passes too
//! ```

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::thread::JoinHandle;

use host_types::Digest;
use sha2::{Digest as _, Sha256};

use crate::accounts::Traces;
use crate::archive::{self, ArchiveError, TarLimits};
use crate::decode;
use crate::find::Layer;
use crate::limits::TAIL_BYTES_MAX;

/// The reason that a layer is rejected.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    /// Reading failed.
    #[error("read its bytes")]
    Read {
        /// The cause.
        source: io::Error,
    },
    /// The compressed bytes do not match the manifest's digest.
    #[error("it does not match the manifest's digest: got {}", got.short())]
    OtherBytes {
        /// Their digest.
        got: Digest,
    },
    /// The tar does not match the configuration's digest.
    #[error("its tar does not match the configuration's digest: got {}", got.short())]
    OtherContent {
        /// The digest of the tar.
        got: Digest,
    },
    /// The tar is corrupt, or unsafe to unpack.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A pipe or a thread could not be created.
    #[error("start the verification")]
    Start {
        /// The cause.
        source: io::Error,
    },
}

/// The findings for a layer that was read to its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The size of the uncompressed tar in bytes.
    pub bytes: u64,
    /// Its changes to the image's users and groups.
    pub accounts: Traces,
}

/// The bytes of one layer. Reading reaches the end only if they pass verification; otherwise it fails, and [`Content::finish`]
/// gives the reason.
#[expect(missing_debug_implementations, reason = "a reader has none")]
pub struct Content<'a> {
    source: Box<dyn Read + Send + 'a>,
    digest: Digest,
    hash: Sha256,
    check: Option<Check>,
    /// An error that the check found before the end.
    found: Option<Result<Checked, LayerError>>,
    outcome: Option<Result<Checked, LayerError>>,
}

struct Check {
    pipe: PipeWriter,
    thread: JoinHandle<Result<Checked, LayerError>>,
}

impl Check {
    /// Signal the end of input and wait for the result.
    fn end(self) -> Result<Checked, LayerError> {
        drop(self.pipe);
        self.thread.join().unwrap_or_else(|_| Err(LayerError::Start { source: io::ErrorKind::Other.into() }))
    }
}

impl<'a> Content<'a> {
    /// Verify `source` against the layer's digests.
    ///
    /// # Errors
    /// If a pipe or a thread cannot be created.
    pub fn new(layer: &Layer, source: Box<dyn Read + Send + 'a>) -> Result<Content<'a>, LayerError> {
        let start = |source| LayerError::Start { source };
        let (reader, pipe) = io::pipe().map_err(start)?;
        let diff_id = layer.diff_id().clone();
        let thread = os::thread::spawn("layer-check", move || check(reader, &diff_id)).map_err(start)?;
        let (digest, hash, check) = (layer.digest().clone(), Sha256::new(), Some(Check { pipe, thread }));
        Ok(Content { source, digest, hash, check, found: None, outcome: None })
    }

    /// The result; `None` if the layer was not read to its end.
    ///
    /// # Errors
    /// If the layer is rejected.
    pub fn finish(self) -> Result<Option<Checked>, LayerError> {
        self.outcome.transpose()
    }

    fn pass(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
        // It reads to the end unless it found something. That counts only if these are the layer's bytes at all.
        if self.check.as_mut().is_some_and(|check| check.pipe.write_all(bytes).is_err()) {
            self.found = self.check.take().map(Check::end);
        }
    }

    fn end(&mut self) -> Result<Checked, LayerError> {
        let found = self.found.take().or_else(|| self.check.take().map(Check::end));
        let got = crate::digest(std::mem::take(&mut self.hash).finalize().as_slice());
        if got != self.digest {
            return Err(LayerError::OtherBytes { got });
        }
        found.unwrap_or_else(|| Err(LayerError::Start { source: io::ErrorKind::BrokenPipe.into() }))
    }
}

impl Read for Content<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let refused = || io::Error::new(io::ErrorKind::InvalidData, "the layer failed verification");
        if let Some(outcome) = &self.outcome {
            return if outcome.is_ok() { Ok(0) } else { Err(refused()) };
        }
        let outcome = match self.source.read(out) {
            Ok(0) if !out.is_empty() => self.end(),
            Ok(got) => {
                self.pass(&out[..got]);
                return Ok(got);
            }
            Err(source) if source.kind() == io::ErrorKind::Interrupted => return Err(source),
            Err(source) => Err(LayerError::Read { source }),
        };
        let end = if outcome.is_ok() { Ok(0) } else { Err(refused()) };
        self.outcome = Some(outcome);
        end
    }
}

/// Read the layer as the unpacker will.
fn check(mut bytes: PipeReader, diff_id: &Digest) -> Result<Checked, LayerError> {
    let read = |source| ArchiveError::Read { source };
    let limits = TarLimits::STANDARD;
    let plain = decode::decoded(&mut bytes).map_err(read)?;
    let mut plain = Hashed { content: plain, hash: Sha256::new(), bytes: 0 };
    let mut accounts = Traces::default();
    archive::read_layer(&mut plain, limits, |entry| accounts.look(entry))?;
    let tail = io::copy(&mut plain.by_ref().take(TAIL_BYTES_MAX + 1), &mut io::sink()).map_err(read)?;
    if tail > TAIL_BYTES_MAX {
        return Err(ArchiveError::TooLarge { limit: TAIL_BYTES_MAX, unit: "bytes after its end" }.into());
    }
    let got = crate::digest(plain.hash.finalize().as_slice());
    if got != *diff_id {
        return Err(LayerError::OtherContent { got });
    }
    Ok(Checked { bytes: plain.bytes, accounts })
}

/// A reader that hashes its input.
struct Hashed<R> {
    content: R,
    hash: Sha256,
    bytes: u64,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let got = self.content.read(out)?;
        self.hash.update(&out[..got]);
        self.bytes += got as u64;
        Ok(got)
    }
}

#[cfg(test)]
mod tests;

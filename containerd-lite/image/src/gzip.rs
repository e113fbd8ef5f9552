//! Parallel compression: each block is a separate gzip member, and decompressors read the concatenated members as one stream.

use std::io::{self, Write};
use std::num::NonZero;

use flate2::Compression;
use flate2::write::GzEncoder;

/// Large enough that the lost history between blocks costs a percent.
const BLOCK_BYTES: usize = 1 << 20;

/// Beyond this the way to the blob store is slower than compression.
const THREADS_MAX: usize = 8;

/// A writer that compresses a layer.
#[expect(missing_debug_implementations, reason = "a writer has none")]
pub struct Gzip<'a> {
    out: &'a mut dyn Write,
    plain: Vec<u8>,
    batch_bytes: usize,
}

impl<'a> Gzip<'a> {
    /// Compresses into `out`.
    pub fn new(out: &'a mut dyn Write) -> Gzip<'a> {
        let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
        Gzip { out, plain: Vec::new(), batch_bytes: threads * BLOCK_BYTES }
    }

    /// Writes the last blocks.
    ///
    /// # Errors
    /// If the write fails.
    pub fn finish(mut self) -> io::Result<()> {
        self.flush()
    }
}

fn member(block: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(block)?;
    encoder.finish()
}

impl Write for Gzip<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.plain.len() == self.batch_bytes {
            self.flush()?;
        }
        let taken = bytes.len().min(self.batch_bytes - self.plain.len());
        self.plain.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        std::thread::scope(|scope| {
            let start = |block| os::thread::scoped(scope, "gzip", move || member(block));
            let threads = self.plain.chunks(BLOCK_BYTES).map(start).collect::<io::Result<Vec<_>>>()?;
            threads.into_iter().try_for_each(|thread| self.out.write_all(&thread.join().expect("a panic aborts")?))
        })?;
        self.plain.clear();
        Ok(())
    }
}

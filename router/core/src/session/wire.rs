//! One side of a session: its input and output buffers, and the transfer of a body between sides.

use alloc::boxed::Box;
use alloc::vec::Vec;

use http1::{BodyLength, BodyReader, Error, Limits};

use super::gzip::Gzip;
use crate::limits::{COPY_BYTES_MAX, OUTPUT_BYTES_MAX};
use crate::{Buffer, BufferPool};

/// One connection's buffers.
#[derive(Debug, Default)]
pub(super) struct Wire {
    pub(super) input: Buffer,
    /// The peer sends no more.
    pub(super) eof: bool,
    /// Bytes of our own making to be written, from `written` on.
    output: Vec<u8>,
    written: usize,
    /// After them, this many bytes from the front of the other side's input.
    passed: usize,
    /// After those, the line end of a chunk.
    chunk_open: bool,
    /// Bytes that wait for this side in a pipe of the shell. Nothing else waits beside them.
    pub(super) piped: usize,
    /// The peer's last bytes came many at once.
    pub(super) is_bulk: bool,
}

/// How content is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coding {
    /// As it is; its length was announced, or the end of the connection ends it.
    Plain,
    /// In chunks.
    Chunked,
}

/// A body on its way from one side to the other.
#[derive(Debug)]
pub(super) struct Flow {
    reader: BodyReader,
    coding: Coding,
    pub(super) gzip: Option<Box<Gzip>>,
    /// Whether the last chunk was written, where there is one.
    ended: bool,
    /// Whether its receiver knows its end by nothing but the end of the connection.
    pub(super) is_unframed: bool,
    /// Bytes of content moved.
    pub(super) bytes: u64,
}

impl Wire {
    /// Returns the bytes to write, in order. `other` is the input of the other side.
    pub(super) fn pending<'a>(&'a self, other: &'a Buffer) -> [&'a [u8]; 2] {
        [&self.output[self.written..], &other.filled()[..self.passed]]
    }

    /// Whether everything was written.
    pub(super) fn is_flushed(&self) -> bool {
        self.written == self.output.len() && self.passed == 0 && self.piped == 0
    }

    /// Marks `n` pending bytes as written.
    pub(super) fn wrote(&mut self, n: usize, other: &mut Buffer) {
        if self.piped > 0 {
            self.piped = self.piped.saturating_sub(n);
            return;
        }
        let own = n.min(self.output.len() - self.written);
        self.written += own;
        let passed = (n - own).min(self.passed);
        self.passed -= passed;
        other.consume(passed);
        if self.written == self.output.len() {
            self.output.clear();
            self.written = 0;
        }
        self.close_chunk();
    }

    /// Add bytes of our own. Only while nothing is passed through: they would overtake it.
    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        debug_assert!(self.passed == 0 && !self.chunk_open, "output behind a passed run");
        &mut self.output
    }

    /// Nothing more can be written here.
    pub(super) fn discard_output(&mut self, other: &mut Buffer) {
        other.consume(self.passed);
        self.output.clear();
        (self.written, self.passed, self.piped, self.chunk_open) = (0, 0, 0, false);
    }

    /// The position of the next byte of output.
    pub(super) fn position(&self) -> usize {
        self.output.len()
    }

    /// Drops the output from a [`Wire::position`] on. Nothing may have been written since that was taken.
    pub(super) fn take_back(&mut self, position: usize, other: &mut Buffer) {
        other.consume(self.passed);
        self.output.truncate(position);
        (self.passed, self.piped, self.chunk_open) = (0, 0, false);
    }

    /// Whether a run waits to be written from the other side's input.
    pub(super) fn is_passing(&self) -> bool {
        self.passed > 0
    }

    /// Bytes of the other side's input that belong to a run.
    pub(super) fn passing(&self) -> usize {
        self.passed
    }

    /// Takes a recently used output buffer, which is likely in the CPU cache.
    pub(super) fn prepare(&mut self, pool: &mut BufferPool) {
        if self.output.capacity() == 0 {
            self.output = pool.take_output();
        }
    }

    /// Returns spare memory to the pool while the connection is idle.
    pub(super) fn release(&mut self, pool: &mut BufferPool) {
        self.input.release(pool);
        if self.output.is_empty() && self.output.capacity() > 0 {
            pool.give_output(core::mem::take(&mut self.output));
        }
    }

    /// Bytes of memory that its buffers have.
    pub(super) fn held_bytes(&self) -> usize {
        self.input.held_bytes() + self.output.capacity() + self.piped
    }

    fn close_chunk(&mut self) {
        if self.chunk_open && self.passed == 0 {
            self.output.extend_from_slice(b"\r\n");
            self.chunk_open = false;
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.passed == 0 && self.output.len() < OUTPUT_BYTES_MAX
    }

    /// Returns the other side's input that can be passed through now and has not been yet, as in a tunnel.
    pub(super) fn unpassed<'a>(&self, other: &'a Buffer) -> &'a [u8] {
        if self.written == self.output.len() { &other.filled()[self.passed..] } else { &[] }
    }

    /// Pass `n` bytes of that through.
    pub(super) fn pass(&mut self, n: usize) {
        self.passed += n;
    }

    fn add_content(&mut self, from: &mut Buffer, len: usize, coding: Coding) {
        if coding == Coding::Chunked {
            http1::encode_chunk_head(len, &mut self.output);
            self.chunk_open = true;
        }
        if len <= COPY_BYTES_MAX {
            self.output.extend_from_slice(&from.filled()[..len]);
            from.consume(len);
        } else {
            self.passed = len;
        }
        self.close_chunk();
    }
}

impl Flow {
    pub(super) fn new(length: BodyLength, coding: Coding, limits: &Limits) -> Flow {
        let reader = BodyReader::new(length, limits);
        let ended = length == BodyLength::None;
        let is_unframed = coding == Coding::Plain && reader.bytes_left().is_none();
        Flow { reader, coding, gzip: None, ended, is_unframed, bytes: 0 }
    }

    /// Content bytes so far, plus the announced remainder.
    pub(super) fn bytes_known(&self) -> u64 {
        self.bytes + self.reader.bytes_left().unwrap_or(0)
    }

    /// Bytes that are still to come and go on as they are.
    pub(super) fn plain_bytes_left(&self) -> u64 {
        self.reader.bytes_left().filter(|_| self.coding == Coding::Plain).unwrap_or(0)
    }

    /// So many of them went on unseen.
    pub(super) fn skip(&mut self, n: u64, limits: &Limits) {
        self.reader = BodyReader::new(BodyLength::Length(self.plain_bytes_left().saturating_sub(n)), limits);
        self.bytes += n;
    }

    /// Whether its framing was only tolerated.
    pub(super) fn is_irregular(&self) -> bool {
        self.reader.is_irregular()
    }

    /// Whether all of it was read from its sender.
    pub(super) fn is_read(&self) -> bool {
        self.reader.is_done()
    }

    /// Whether all of it is with the receiver's side, perhaps not yet written.
    pub(super) fn is_moved(&self) -> bool {
        self.ended
    }

    /// Moves as much of the body as possible. Trailers are forwarded only if `passes` accepts their names.
    pub(super) fn pump(&mut self, from: &mut Wire, to: &mut Wire, passes: impl Fn(&str) -> bool) -> Result<(), Error> {
        while to.has_room() && !self.reader.is_done() {
            let step = self.reader.read(from.input.filled())?;
            if step.consumed == 0 {
                break;
            }
            from.input.consume(step.content.start);
            let framing_after = step.consumed - step.content.end;
            let len = step.content.len();
            if len == 0 {
                from.input.consume(step.consumed - step.content.start);
            } else {
                debug_assert_eq!(framing_after, 0, "content ends a step");
                self.bytes += len as u64;
                if let Some(gzip) = &mut self.gzip {
                    http1::encode_chunk(&gzip.take(&from.input.filled()[..len]), to.out());
                    from.input.consume(len);
                } else {
                    to.add_content(&mut from.input, len, self.coding);
                }
            }
        }
        if let Some(mut gzip) = self.gzip.take_if(|_| self.reader.is_done()) {
            http1::encode_chunk(&gzip.finish(), to.out());
        } else if let Some(gzip) = self.gzip.as_mut().filter(|_| from.input.is_empty()) {
            http1::encode_chunk(&gzip.flush(), to.out());
        }
        if self.reader.is_done() && !self.ended && !to.is_passing() {
            if self.coding == Coding::Chunked {
                let mut trailers = self.reader.trailers().cloned().unwrap_or_default();
                trailers.retain(|name, _| passes(name));
                http1::encode_last_chunk(Some(&trailers), to.out());
            }
            self.ended = true;
        }
        Ok(())
    }

    /// The sender has closed.
    pub(super) fn end_of_input(&mut self) -> Result<(), Error> {
        self.reader.end_of_input()
    }
}

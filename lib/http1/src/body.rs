//! Incremental body parsing, from a caller-owned buffer that grows or is refilled.

mod chunked;

use alloc::boxed::Box;
use core::ops::Range;

use self::chunked::Chunked;
use crate::{BodyLength, Error, Headers, Limits};

/// The result of one read from the front of a buffer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BodyStep {
    /// The number of bytes consumed from the front of the buffer; they include the content.
    pub consumed: usize,
    /// The range of the content in the buffer. Often all consumed bytes; empty if only framing was read.
    pub content: Range<usize>,
    /// Whether the body ended here. Any further bytes belong to the next message.
    pub done: bool,
}

/// Reads one body. Pass the buffered input, use the content, drop the consumed bytes, and repeat until the body is
/// done. A call that consumes nothing needs more input.
#[derive(Debug)]
pub struct BodyReader {
    state: State,
    is_irregular: bool,
}

#[derive(Debug)]
enum State {
    Length(u64),
    /// Boxed, as are the trailers: most messages have neither, and a proxy keeps two readers for each request.
    Chunked(Box<Chunked>),
    UntilClose,
    Done(Option<Box<Headers>>),
}

impl BodyReader {
    /// A reader for a body of the given length.
    #[must_use]
    pub fn new(length: BodyLength, limits: &Limits) -> BodyReader {
        let state = match length {
            BodyLength::None | BodyLength::Length(0) => State::Done(None),
            BodyLength::Length(bytes) => State::Length(bytes),
            BodyLength::Chunked => State::Chunked(Box::new(Chunked::new(limits))),
            BodyLength::UntilClose => State::UntilClose,
        };
        BodyReader { state, is_irregular: false }
    }

    /// Whether its framing was accepted only through [`Limits::is_tolerant`]. The connection must then not be reused.
    #[must_use]
    pub const fn is_irregular(&self) -> bool {
        self.is_irregular
    }

    /// Whether the whole body was read.
    #[must_use]
    pub const fn is_done(&self) -> bool {
        matches!(self.state, State::Done(_))
    }

    /// Whether the next byte is content, and not framing.
    #[must_use]
    pub const fn is_in_content(&self) -> bool {
        match &self.state {
            State::Length(_) | State::UntilClose => true,
            State::Chunked(chunked) => chunked.is_in_content(),
            State::Done(_) => false,
        }
    }

    /// Read the next run of content.
    ///
    /// # Errors
    /// If the chunk framing or trailers are invalid; the reader must not be used afterwards.
    pub fn read(&mut self, buffer: &[u8]) -> Result<BodyStep, Error> {
        match &mut self.state {
            State::Done(_) => Ok(BodyStep { consumed: 0, content: 0..0, done: true }),
            State::UntilClose => Ok(BodyStep { consumed: buffer.len(), content: 0..buffer.len(), done: false }),
            State::Length(left) => {
                let take = usize::try_from(*left).unwrap_or(usize::MAX).min(buffer.len());
                *left -= take as u64;
                let done = *left == 0;
                if done {
                    self.state = State::Done(None);
                }
                Ok(BodyStep { consumed: take, content: 0..take, done })
            }
            State::Chunked(chunked) => {
                let step = chunked.read(buffer)?;
                self.is_irregular = chunked.is_irregular;
                if step.done {
                    self.state = State::Done(chunked.take_trailers().map(Box::new));
                }
                Ok(step)
            }
        }
    }

    /// The sender has closed its side.
    ///
    /// # Errors
    /// [`Error::Truncated`] if the body does not end with the connection.
    pub fn end_of_input(&mut self) -> Result<(), Error> {
        match self.state {
            State::Done(_) => Ok(()),
            State::UntilClose => {
                self.state = State::Done(None);
                Ok(())
            }
            State::Length(_) | State::Chunked(_) => Err(Error::Truncated),
        }
    }

    /// The number of content bytes remaining, if known.
    #[must_use]
    pub const fn bytes_left(&self) -> Option<u64> {
        match self.state {
            State::Length(left) => Some(left),
            State::Done(_) => Some(0),
            State::Chunked(_) | State::UntilClose => None,
        }
    }

    /// The trailer fields of a chunked body that is done, if it had any.
    #[must_use]
    pub fn trailers(&self) -> Option<&Headers> {
        match &self.state {
            State::Done(trailers) => trailers.as_deref(),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;

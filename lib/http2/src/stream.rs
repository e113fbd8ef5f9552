//! The state of one stream: unread input, and the progress of the outgoing message.

use alloc::vec::Vec;

use http1::{BodyReader, HeadParser, Headers, Method};
use stdx::Instant;

use crate::Violation;
use crate::frame::{self, StreamId, Then};
use crate::limits::{STREAM_WINDOW_BYTES, WINDOW_STEP_BYTES};
use crate::message::Framing;

/// How much a peer may send.
#[derive(Debug)]
pub(crate) struct Window {
    left: u32,
    /// Bytes read but not yet returned to the peer's window.
    freed: u32,
}

impl Window {
    pub(crate) const fn new(bytes: u32) -> Window {
        Window { left: bytes, freed: 0 }
    }

    /// Whether it was allowed.
    pub(crate) fn take(&mut self, bytes: u32) -> bool {
        self.left.checked_sub(bytes).map(|left| self.left = left).is_some()
    }

    pub(crate) fn free(&mut self, id: StreamId, bytes: u32, out: &mut Vec<u8>) {
        self.freed += bytes;
        if self.freed >= WINDOW_STEP_BYTES.min(self.left).max(1) {
            frame::encode(frame::WINDOW_UPDATE, 0, id, &self.freed.to_be_bytes(), out);
            self.left += core::mem::take(&mut self.freed);
        }
    }
}

/// The peer's message.
#[derive(Debug, Default)]
pub(crate) struct Inbound {
    /// None until the head is there.
    pub(crate) framing: Option<Framing>,
    /// HTTP/1.1 that is ready to be read, from `at` on; `framed` bytes of it are content.
    pub(crate) text: Vec<u8>,
    at: usize,
    framed: usize,
    /// Content that comes after it. It is framed when it is read, so that a byte costs a byte however small the frames are.
    content: Vec<u8>,
    /// The last chunk and trailers, which follow the content.
    last_chunk: Vec<u8>,
    pub(crate) has_ended: bool,
}

impl Inbound {
    /// Append content. Returns whether it matches the announced framing.
    pub(crate) fn add(&mut self, content: &[u8], then: Then, trailers: Option<&Headers>) -> bool {
        match &mut self.framing {
            None => return false,
            Some(Framing::Tunnel) if trailers.is_some() => return false,
            Some(Framing::Length(left)) => match left.checked_sub(content.len() as u64) {
                Some(rest) if rest == 0 || then == Then::More => *left = rest,
                _ => return false,
            },
            Some(Framing::Chunked) if then == Then::End => http1::encode_last_chunk(trailers, &mut self.last_chunk),
            Some(Framing::Chunked | Framing::Tunnel) => {}
        }
        self.content.extend_from_slice(content);
        self.has_ended = then == Then::End;
        true
    }

    /// Frame the received content for reading, once all earlier text has been read.
    pub(crate) fn frame(&mut self) {
        if !self.text.is_empty() {
            return;
        }
        let content = core::mem::take(&mut self.content);
        self.framed = content.len();
        if self.framing == Some(Framing::Chunked) {
            http1::encode_chunk(&content, &mut self.text);
            self.text.append(&mut self.last_chunk);
        } else {
            self.text = content;
        }
    }

    /// How many bytes were put into `space`, and by how many the windows open.
    pub(crate) fn read(&mut self, space: &mut [u8]) -> (usize, u32) {
        let n = space.len().min(self.text.len() - self.at);
        space[..n].copy_from_slice(&self.text[self.at..self.at + n]);
        self.at += n;
        if self.at < self.text.len() {
            return (n, 0);
        }
        (self.text, self.at) = (Vec::new(), 0);
        (n, frame::narrow(core::mem::take(&mut self.framed)))
    }

    /// Content that takes a part of the windows.
    pub(crate) fn unread(&self) -> u32 {
        frame::narrow(self.framed + self.content.len())
    }
}

/// Our own message.
#[derive(Debug)]
pub(crate) enum Outbound {
    /// With the partial head, if it takes several writes.
    Head(HeadParser, Vec<u8>),
    Body(BodyReader),
    Ended,
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) method: Method,
    pub(crate) begun: Instant,
    /// It has the larger window.
    pub(crate) is_wide: bool,
    pub(crate) inbound: Inbound,
    pub(crate) outbound: Outbound,
    pub(crate) window: Window,
    /// The send window. It is negative if the peer has shrunk all windows.
    pub(crate) credit: i64,
    pub(crate) has_sent_interim: bool,
    /// A tunnel was asked for and agreed to.
    pub(crate) is_tunnel: bool,
    pub(crate) is_reset: bool,
    /// The reason why the peer's message was refused.
    pub(crate) violation: Option<Violation>,
    /// By the peer, with `CANCEL`.
    pub(crate) is_cancelled: bool,
    /// An event for the stream is queued.
    pub(crate) has_event: bool,
    /// The stream is waiting for connection capacity.
    pub(crate) is_queued: bool,
}

impl Stream {
    pub(crate) fn new(begun: Instant, credit: u32) -> Stream {
        Stream {
            method: Method::Get,
            begun,
            is_wide: false,
            inbound: Inbound::default(),
            outbound: Outbound::Head(HeadParser::new(), Vec::new()),
            window: Window::new(STREAM_WINDOW_BYTES),
            credit: credit.into(),
            has_sent_interim: false,
            is_tunnel: false,
            is_reset: false,
            violation: None,
            is_cancelled: false,
            has_event: false,
            is_queued: false,
        }
    }

    /// Whether the final head of our own message was sent.
    pub(crate) const fn is_answered(&self) -> bool {
        !matches!(self.outbound, Outbound::Head(..))
    }

    pub(crate) const fn is_sent(&self) -> bool {
        matches!(self.outbound, Outbound::Ended)
    }
}

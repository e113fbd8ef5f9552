//! Encodes an HTTP/1.1 message as HTTP/2 frames.

use alloc::vec::Vec;

use http1::{BodyLength, BodyReader, HeadParser, Limits, Parsed, ResponseHead};

use super::{Connection, Reset, Role};
use crate::frame::{self, StreamId, Then, narrow};
use crate::limits::{FRAME_BYTES_MAX, OUTPUT_BYTES_MAX};
use crate::message::{self, Framing};
use crate::stream::{Outbound, Stream};
use crate::{Code, hpack};

/// Limits for a head that a proxy has accepted, plus the fields that it adds.
const OWN: Limits = Limits {
    head_bytes_max: 2 * Limits::STANDARD.head_bytes_max,
    header_line_bytes_max: 2 * Limits::STANDARD.head_bytes_max,
    trailer_bytes_max: 2 * Limits::STANDARD.trailer_bytes_max,
    first_line_bytes_max: 2 * Limits::STANDARD.head_bytes_max,
    ..Limits::TOLERANT
};

/// The frames that a peer may send in reply to one message frame: two window updates and a ping, or a priority.
const ANSWERS_PER_FRAME: u32 = 4;

impl Connection {
    /// Write our own message as HTTP/1.1, split at any point. Returns the number of bytes accepted; after a short
    /// write, an event signals when the stream is writable again.
    ///
    /// # Errors
    /// If the stream was reset or its message is complete. Input that is not one HTTP/1.1 message resets the stream.
    pub fn write(&mut self, id: StreamId, bytes: &[u8]) -> Result<usize, Reset> {
        if self.streams.get(&id).is_none_or(|stream| stream.is_reset || stream.is_sent()) {
            return Err(Reset);
        }
        let mut stream = self.streams.remove(&id).ok_or(Reset)?;
        let (mut rest, was_tunnel) = (bytes, stream.is_tunnel);
        let result = loop {
            let step = match stream.outbound {
                _ if rest.is_empty() => Ok(0),
                Outbound::Head(..) => self.write_head(id, &mut stream, rest),
                Outbound::Body(_) | Outbound::Ended => self.write_body(id, &mut stream, rest),
            };
            match step {
                Ok(0) => break Ok(bytes.len() - rest.len()),
                Ok(n) => rest = &rest[n..],
                Err(_) => break Err(Reset),
            }
        };
        // Either change affects the result of the next read.
        let needs_event = stream.is_sent() || stream.is_tunnel != was_tunnel;
        self.streams.insert(id, stream);
        if needs_event {
            self.notify(id);
        }
        result.inspect_err(|Reset| self.reset(id, Code::Internal))
    }

    /// Close the write side of the stream. This ends a tunnel or a body without a length; any other message is aborted.
    pub fn end(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_reset && !stream.is_sent()) else {
            return;
        };
        if let Outbound::Body(reader) = &mut stream.outbound
            && reader.end_of_input().is_ok()
        {
            stream.outbound = Outbound::Ended;
            frame::encode(frame::DATA, frame::END_STREAM, id, &[], &mut self.output);
            self.notify(id);
        } else {
            self.reset(id, Code::Internal);
        }
    }

    fn write_head(&mut self, id: StreamId, stream: &mut Stream, bytes: &[u8]) -> Result<usize, http1::Error> {
        // No window holds heads back, and a server may send any number of interim responses.
        if stream.has_sent_interim && self.pending().len() >= OUTPUT_BYTES_MAX {
            self.queue(id, stream);
            return Ok(0);
        }
        let fresh = Outbound::Head(HeadParser::new(), Vec::new());
        let Outbound::Head(mut parser, mut so_far) = core::mem::replace(&mut stream.outbound, fresh) else {
            return Ok(0);
        };
        let before = so_far.len();
        if before > 0 {
            so_far.extend_from_slice(bytes);
        }
        let text = if before > 0 { &so_far } else { bytes };
        if self.role == Role::Server {
            if let Parsed::Complete { head, consumed } = parser.response(text, &OWN)? {
                self.send_response(id, stream, &head)?;
                return Ok(consumed - before);
            }
        } else if let Parsed::Complete { head, consumed } = parser.request(text, &OWN)? {
            let then = begin_body(stream, http1::request_body(&head)?);
            self.send_fields(id, then, |block| message::encode_request(&head, block));
            stream.method = head.method;
            return Ok(consumed - before);
        }
        stream.outbound = Outbound::Head(parser, if before > 0 { so_far } else { bytes.to_vec() });
        Ok(bytes.len())
    }

    fn send_response(&mut self, id: StreamId, stream: &mut Stream, head: &ResponseHead) -> Result<(), http1::Error> {
        let length = http1::response_body(head, &stream.method)?;
        let (status, then) = match (head.status, stream.inbound.framing) {
            (101, Some(Framing::Tunnel)) => {
                stream.is_tunnel = true;
                (200, begin_body(stream, BodyLength::UntilClose))
            }
            (101, _) => return Err(http1::Error::StatusLine),
            // The upgrade was passed over, and a success would say that the tunnel is there (RFC 8441 5).
            (200..300, Some(Framing::Tunnel)) => (502, begin_body(stream, length)),
            (status @ ..200, _) => (status, Then::More),
            (status, _) => (status, begin_body(stream, length)),
        };
        stream.has_sent_interim = status < 200;
        self.send_fields(id, then, |block| message::encode_response(status, &head.headers, block));
        self.budget.earn(ANSWERS_PER_FRAME);
        Ok(())
    }

    fn write_body(&mut self, id: StreamId, stream: &mut Stream, bytes: &[u8]) -> Result<usize, http1::Error> {
        let Outbound::Body(reader) = &mut stream.outbound else { return Ok(0) };
        let own = usize::try_from(stream.credit).unwrap_or(0);
        let room = match own.min(self.room()).min(FRAME_BYTES_MAX) {
            // The last chunk needs no window.
            0 if !reader.is_in_content() => 1,
            0 => {
                if own > 0 {
                    self.queue(id, stream);
                }
                return Ok(0);
            }
            room => room,
        };
        let step = reader.read(&bytes[..room.min(bytes.len())])?;
        let content = &bytes[step.content];
        let then = if step.done && reader.trailers().is_none() { Then::End } else { Then::More };
        if !content.is_empty() || then == Then::End {
            frame::encode(frame::DATA, then.flags(), id, content, &mut self.output);
            stream.credit -= i64::from(narrow(content.len()));
            self.sent_bytes += content.len() as u64;
            self.credit -= i64::from(narrow(content.len()));
            self.budget.earn(ANSWERS_PER_FRAME);
        }
        if let Some(trailers) = reader.trailers() {
            self.send_fields(id, Then::End, |block| message::encode_headers(trailers, block));
        }
        if step.done {
            stream.outbound = Outbound::Ended;
        }
        Ok(step.consumed)
    }

    /// Makes a stream wait for connection capacity.
    fn queue(&mut self, id: StreamId, stream: &mut Stream) {
        if !core::mem::replace(&mut stream.is_queued, true) {
            self.queued.push_back(id);
        }
    }

    pub(super) fn send_fields(&mut self, id: StreamId, then: Then, encode: impl FnOnce(&mut Vec<u8>)) {
        let mut block = Vec::with_capacity(512);
        if core::mem::take(&mut self.owes_table_size) {
            block.push(hpack::NO_TABLE);
        }
        encode(&mut block);
        frame::encode_fields(id, &block, then, &mut self.output);
    }
}

fn begin_body(stream: &mut Stream, length: BodyLength) -> Then {
    if length == BodyLength::None {
        stream.outbound = Outbound::Ended;
        return Then::End;
    }
    stream.outbound = Outbound::Body(BodyReader::new(length, &OWN));
    Then::More
}

//! Applies received frames to the connection and its streams (RFC 9113 5, 6).

use alloc::boxed::Box;
use alloc::vec::Vec;

use http1::Headers;
use stdx::Instant;

use super::{Awaited, Connection, Phase, Role, StreamEvent};
use crate::frame::{self, Frame, NUMBER_MAX, Opening, StreamId, Then, narrow};
use crate::limits::{
    BLOCK_BYTES_MAX, FIELDS_BYTES_MAX, PIECE_BYTES_MIN, REFUSALS_KEPT, RESET_COST, STREAMS_MAX, YOUNG,
};
use crate::message::{self, Fields, WRONG_LENGTH, require};
use crate::stream::{Outbound, Stream};
use crate::{Code, Error, Violation};

const OVERFLOW: Error = Code::FlowControl.because("a window beyond 2^31");

impl Connection {
    /// Process input from the socket, split at any point.
    ///
    /// # Errors
    /// On a connection error. All streams are reset, a GOAWAY with the reason is queued, and further input is dropped.
    pub fn receive(&mut self, now: Instant, input: &[u8]) -> Result<(), Error> {
        if self.phase == Phase::Failed {
            return Ok(());
        }
        self.now = now;
        self.budget.refill(now);
        self.take_all(input).inspect_err(|error| {
            self.phase = Phase::Failed;
            frame::encode_goaway(self.last_of_peer(), *error, &mut self.output);
            self.streams_after(StreamId::CONNECTION).into_iter().for_each(|id| self.break_off(id));
        })
    }

    fn take_all(&mut self, mut input: &[u8]) -> Result<(), Error> {
        if let Awaited::Preface(rest) = self.awaited {
            let n = rest.len().min(input.len());
            if input[..n] != rest[..n] {
                return Err(Code::Protocol.because("no preface of HTTP/2"));
            }
            self.awaited = if n < rest.len() { Awaited::Preface(&rest[n..]) } else { Awaited::Settings };
            input = &input[n..];
        }
        while !input.is_empty() {
            if self.partial.is_empty()
                && let Some(whole) = input.split_off(..frame::length(input)?)
            {
                self.take(whole)?;
                continue;
            }
            let n = input.len().min(frame::length(&self.partial)? - self.partial.len());
            self.partial.extend_from_slice(&input[..n]);
            input = &input[n..];
            if self.partial.len() == frame::length(&self.partial)? {
                let whole = core::mem::take(&mut self.partial);
                self.take(&whole)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let (id, frame) = frame::parse(bytes)?;
        let is_idle = id.0 > self.last || (id.0 % 2 == 0 && id != StreamId::CONNECTION);
        match (core::mem::replace(&mut self.awaited, Awaited::Any), frame) {
            (Awaited::Fields(of, opening, so_far), Frame::Fields { opening: None, piece, block }) if of == id => {
                self.piece(id, opening, so_far, piece, block)
            }
            (Awaited::Fields(..), _) => Err(Code::Protocol.because("a frame in the middle of a head")),
            (_, Frame::Settings(settings)) => self.settings(settings),
            (Awaited::Preface(_) | Awaited::Settings, _) => Err(Code::Protocol.because("no settings at the start")),
            (_, Frame::Fields { opening: Some(opening), piece, block: Then::End }) => self.fields(id, opening, piece),
            (_, Frame::Fields { opening: Some(opening), piece, block }) => {
                self.piece(id, opening, Vec::new(), piece, block)
            }
            (_, Frame::Fields { .. }) => Err(Code::Protocol.because("the rest of a head that was not begun")),
            (_, Frame::Ignored) => self.budget.spend(1),
            _ if is_idle => Err(Code::Protocol.because("a frame on a stream that was not begun")),
            (_, Frame::Content { content, counted, then }) => self.content(id, content, counted, then),
            (_, Frame::Reset(code)) => self.peer_reset(id, code),
            (_, Frame::WindowUpdate(bytes)) => self.window_update(id, bytes),
            (_, Frame::Ping(payload)) => {
                frame::encode(frame::PING, frame::ACK, id, payload, &mut self.output);
                self.budget.spend(1)
            }
            (_, Frame::Pong) => {
                if self.phase == Phase::Warned {
                    self.go_away();
                }
                self.budget.spend(1)
            }
            (_, Frame::GoAway(last)) => {
                // A client that sends GOAWAY closes the connection itself once it has its responses.
                if self.role == Role::Client {
                    self.phase = Phase::Closing;
                    self.streams_after(last).into_iter().for_each(|id| self.break_off(id));
                }
                self.budget.spend(1)
            }
        }
    }

    fn settings(&mut self, settings: &[u8]) -> Result<(), Error> {
        self.budget.spend(1 + narrow(settings.len() / 6))?;
        for [a, b, value @ ..] in settings.as_chunks::<6>().0 {
            match (u16::from_be_bytes([*a, *b]), u32::from_be_bytes(*value)) {
                (frame::HEADER_TABLE_SIZE, _) => self.owes_table_size = true,
                (frame::MAX_CONCURRENT_STREAMS, count) => self.peer_streams_max = STREAMS_MAX.min(count as usize),
                (frame::INITIAL_WINDOW_SIZE, bytes) => self.resize_windows(bytes)?,
                (frame::ENABLE_PUSH, 1) if self.role == Role::Server => {}
                (frame::ENABLE_PUSH, 1..)
                | (frame::ENABLE_CONNECT_PROTOCOL, 2..)
                | (frame::MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => {
                    return Err(Code::Protocol.because("a setting out of its range"));
                }
                _ => {}
            }
        }
        frame::encode(frame::SETTINGS, frame::ACK, StreamId::CONNECTION, &[], &mut self.output);
        Ok(())
    }

    fn resize_windows(&mut self, bytes: u32) -> Result<(), Error> {
        let more = i64::from(bytes) - i64::from(core::mem::replace(&mut self.first_credit, bytes));
        self.streams.values_mut().for_each(|stream| stream.credit += more);
        if bytes > NUMBER_MAX || self.streams.values().any(|stream| stream.credit > NUMBER_MAX.into()) {
            return Err(OVERFLOW);
        }
        self.streams_after(StreamId::CONNECTION).into_iter().for_each(|id| self.notify(id));
        Ok(())
    }

    fn window_update(&mut self, id: StreamId, bytes: u32) -> Result<(), Error> {
        self.budget.spend(1)?;
        let credit = match self.streams.get_mut(&id) {
            Some(stream) if !stream.is_reset => &mut stream.credit,
            None if id == StreamId::CONNECTION => &mut self.credit,
            _ => return Ok(()),
        };
        let was_shut = *credit <= 0;
        *credit += i64::from(bytes);
        let error = match bytes {
            0 => Code::Protocol.because("a window that opens by nothing"),
            _ if *credit > NUMBER_MAX.into() => OVERFLOW,
            _ => {
                if was_shut {
                    self.notify(id);
                }
                return Ok(());
            }
        };
        if id == StreamId::CONNECTION { Err(error) } else { self.refuse(id, error.code) }
    }

    fn peer_reset(&mut self, id: StreamId, code: u32) -> Result<(), Error> {
        match self.streams.get_mut(&id) {
            None => self.budget.spend(1),
            // A server that has answered needs no more of the request, and its answer counts (8.1).
            Some(stream) if self.role == Role::Client && stream.inbound.has_ended => {
                stream.outbound = Outbound::Ended;
                self.notify(id);
                self.budget.spend(1)
            }
            Some(stream) => {
                let is_free = !stream.is_reset && self.now.since(stream.begun) >= YOUNG;
                stream.is_cancelled = code == Code::Cancel as u32;
                stream.violation.get_or_insert(Violation::Reset(code));
                self.break_off(id);
                self.budget.spend(if is_free { 0 } else { RESET_COST })
            }
        }
    }

    /// Reset a stream for a stream error of the peer.
    fn refuse(&mut self, id: StreamId, code: Code) -> Result<(), Error> {
        self.reset(id, code);
        self.budget.spend(RESET_COST)
    }

    fn content(&mut self, id: StreamId, content: &[u8], counted: u32, then: Then) -> Result<(), Error> {
        if !self.window.take(counted) {
            return Err(Code::FlowControl.because("content beyond the window"));
        }
        let code = match self.streams.get_mut(&id).filter(|stream| !stream.is_reset && !stream.inbound.has_ended) {
            None => Code::StreamClosed,
            Some(stream) => match stream.window.take(counted) {
                true if stream.inbound.add(content, then, None) => {
                    let kept = narrow(content.len());
                    self.unread += kept;
                    stream.window.free(id, counted - kept, &mut self.output);
                    self.window.free(StreamId::CONNECTION, counted - kept, &mut self.output);
                    if self.role == Role::Server && then == Then::End && stream.is_sent() && !stream.is_tunnel {
                        // curl 7.88 notices that it has closed the stream only with the next frame.
                        let code = (Code::NoError as u32).to_be_bytes();
                        frame::encode(frame::RST_STREAM, 0, id, &code, &mut self.output);
                    }
                    self.notify(id);
                    return self.budget.spend(u32::from(kept == 0 && then == Then::More));
                }
                // curl ends its upload in this way when it sees an error status, and then reads the rest of the response.
                true if self.role == Role::Server
                    && then == Then::End
                    && stream.is_answered()
                    && content.is_empty() =>
                {
                    stream.inbound.has_ended = true;
                    if !stream.is_sent() {
                        self.window.free(StreamId::CONNECTION, counted, &mut self.output);
                        return Ok(());
                    }
                    // curl 7.88 needs a next frame here too.
                    Code::NoError
                }
                true => {
                    stream.violation = Some(WRONG_LENGTH);
                    Code::Protocol
                }
                false => {
                    stream.violation = Some(Violation::Rule("content beyond the stream's window"));
                    Code::FlowControl
                }
            },
        };
        self.window.free(StreamId::CONNECTION, counted, &mut self.output);
        if self.resets.contains(&id) { self.budget.spend(content.is_empty().into()) } else { self.refuse(id, code) }
    }

    fn piece(
        &mut self,
        id: StreamId,
        opening: Opening,
        mut so_far: Vec<u8>,
        piece: &[u8],
        block: Then,
    ) -> Result<(), Error> {
        if so_far.len() + piece.len() > BLOCK_BYTES_MAX {
            return Err(Code::EnhanceYourCalm.because("a head without an end"));
        }
        so_far.extend_from_slice(piece);
        if block == Then::End {
            return self.fields(id, opening, &so_far);
        }
        self.awaited = Awaited::Fields(id, opening, so_far);
        self.budget.spend(u32::from(piece.len() < PIECE_BYTES_MIN))
    }

    fn fields(&mut self, id: StreamId, opening: Opening, block: &[u8]) -> Result<(), Error> {
        // Also of a stream that is refused: later blocks refer to this one.
        let mut fields = Fields::default();
        let decoded = self.decoder.decode(block, |name, value| fields.take(name, value));
        decoded.ok_or(Code::Compression.because("fields that cannot be read, or are far too large"))?;
        let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_reset) else {
            return match id.0 {
                new if self.role == Role::Server && new > self.last && new % 2 == 1 => {
                    self.request(id, opening, fields)
                }
                _ if self.resets.contains(&id) => self.budget.spend(RESET_COST),
                old if old == self.last => Err(Code::StreamClosed.because("a head on a stream that is closed")),
                _ => Err(Code::Protocol.because("a stream with an id that is not the next")),
            };
        };
        let inbound = &mut stream.inbound;
        if inbound.has_ended {
            return self.refuse(id, Code::StreamClosed);
        }
        let taken = if inbound.framing.is_some() {
            let trailers = fields.trailers(opening.then);
            trailers.and_then(|trailers| inbound.add(&[], Then::End, Some(&trailers)).then_some(()).ok_or(WRONG_LENGTH))
        } else {
            fields.response(&stream.method, opening.then).and_then(|(head, framing)| {
                http1::encode_response(&head, &mut inbound.text);
                (inbound.framing, inbound.has_ended) = (framing, opening.then == Then::End);
                // No window holds interim responses back.
                require(
                    inbound.text.len() <= 2 * FIELDS_BYTES_MAX,
                    "interim responses faster than the client reads them",
                )
            })
        };
        stream.violation = taken.err();
        self.notify(id);
        if taken.is_ok() { Ok(()) } else { self.refuse(id, Code::Protocol) }
    }

    fn request(&mut self, id: StreamId, opening: Opening, mut fields: Fields) -> Result<(), Error> {
        self.last = id.0;
        // The client no longer counts those that it has reset; their users have not closed them yet.
        let is_full = self.streams.len() >= STREAMS_MAX
            && (self.streams.len() >= 2 * STREAMS_MAX
                || self.streams.values().filter(|stream| !stream.is_reset).count() >= STREAMS_MAX);
        if is_full && self.refusals.len() < REFUSALS_KEPT {
            self.refusals.push_back(fields.refused(Violation::Rule("too many concurrent streams")));
            return self.refuse(id, Code::RefusedStream);
        }
        if is_full || self.phase == Phase::Closing {
            return self.refuse(id, Code::RefusedStream);
        }
        let request = require(!opening.depends_on_itself, "stream that depends on itself");
        let request = request.and_then(|()| fields.request(opening.then));
        if let Err(violation) = request
            && self.refusals.len() < REFUSALS_KEPT
        {
            self.refusals.push_back(fields.refused(violation));
        }
        match request {
            Ok((head, framing)) => {
                let mut stream = Box::new(Stream::new(self.now, self.first_credit));
                http1::encode_request(&head, &mut stream.inbound.text);
                (stream.inbound.framing, stream.inbound.has_ended) = (Some(framing), opening.then == Then::End);
                (stream.method, stream.has_event) = (head.method, true);
                self.streams.insert(id, stream);
                self.events.push_back(StreamEvent::Opened(id));
                Ok(())
            }
            Err(Violation::TooLarge) => {
                self.send_fields(id, Then::End, |block| message::encode_response(431, &Headers::new(), block));
                if opening.then == Then::More { self.refuse(id, Code::NoError) } else { self.budget.spend(RESET_COST) }
            }
            Err(_) => self.refuse(id, Code::Protocol),
        }
    }
}

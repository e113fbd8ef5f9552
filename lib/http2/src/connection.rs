//! The API of one connection and its streams.

mod receive;
mod send;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use stdx::Instant;

use crate::budget::Budget;
use crate::frame::{self, FIRST_WINDOW, NUMBER_MAX, Opening, PREFACE, StreamId, narrow};
use crate::hpack::Decoder;
use crate::limits::{
    CONNECTION_WINDOW_BYTES, FIELDS_BYTES_MAX, OUTPUT_BYTES_MAX, RESETS_KEPT, STREAM_WINDOW_BYTES, STREAMS_MAX,
    WIDE_STREAMS_MAX, WIDER_BYTES,
};
use crate::message::Framing;
use crate::stream::{Outbound, Stream, Window};
use crate::{Code, RefusedRequest, Violation};

/// A stream event that the connection's owner must handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEvent {
    /// The client opened a stream, and its request can be read. The stream must eventually be
    /// [closed](Connection::close).
    Opened(StreamId),
    /// The stream is readable or writable.
    Ready(StreamId),
    /// The stream was reset, and must be closed.
    Reset(StreamId),
}

/// The result of reading from a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Read {
    /// This many bytes were read.
    Bytes(usize),
    /// No input until the stream's next event.
    Wait,
    /// End of input. A server gets this only after its response is complete, as from a client that closes after one
    /// exchange.
    End,
}

/// The stream was reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stream was reset")]
pub struct Reset;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Server,
    Client,
}

/// The input that must come next.
#[derive(Debug)]
enum Awaited {
    /// This rest of it.
    Preface(&'static [u8]),
    Settings,
    Any,
    /// The rest of the fields of a stream.
    Fields(StreamId, Opening, Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Open,
    /// The first GOAWAY was sent. Streams that cross it on the wire are still served.
    Warned,
    /// No more streams.
    Closing,
    Failed,
}

/// One end of a connection.
#[derive(Debug)]
pub struct Connection {
    role: Role,
    phase: Phase,
    awaited: Awaited,
    /// The start of a frame.
    partial: Vec<u8>,
    decoder: Decoder,
    budget: Budget,
    /// When the last input came.
    now: Instant,
    wide_streams: u32,
    sent_bytes: u64,
    streams: BTreeMap<StreamId, Box<Stream>>,
    /// The highest id in use so far.
    last: u32,
    /// The last stream id sent in a GOAWAY. A later GOAWAY must not raise it (RFC 9113 6.8).
    announced: u32,
    resets: VecDeque<StreamId>,
    events: VecDeque<StreamEvent>,
    refusals: VecDeque<RefusedRequest>,
    /// Streams waiting for connection capacity, in service order.
    queued: VecDeque<StreamId>,
    window: Window,
    /// Content in streams that nobody has read yet.
    unread: u32,
    /// The send window of the connection, and the initial send window of a stream.
    credit: i64,
    first_credit: u32,
    peer_streams_max: usize,
    /// The peer changed the size of our table, and the next block must acknowledge it.
    owes_table_size: bool,
    output: Vec<u8>,
    written: usize,
}

impl Connection {
    /// A server connection, which expects the [`PREFACE`].
    #[must_use]
    pub fn server() -> Connection {
        let settings = [(frame::MAX_CONCURRENT_STREAMS, narrow(STREAMS_MAX)), (frame::ENABLE_CONNECT_PROTOCOL, 1)];
        Connection::new(Role::Server, Awaited::Preface(PREFACE), Vec::new(), &settings)
    }

    /// A client connection.
    #[must_use]
    pub fn client() -> Connection {
        Connection::new(Role::Client, Awaited::Settings, PREFACE.to_vec(), &[(frame::ENABLE_PUSH, 0)])
    }

    fn new(role: Role, awaited: Awaited, mut output: Vec<u8>, own: &[(u16, u32)]) -> Connection {
        let both = [
            (frame::INITIAL_WINDOW_SIZE, STREAM_WINDOW_BYTES),
            (frame::MAX_HEADER_LIST_SIZE, narrow(FIELDS_BYTES_MAX)),
        ];
        frame::encode_settings(&[own, &both].concat(), &mut output);
        let mut window = Window::new(FIRST_WINDOW);
        window.free(StreamId::CONNECTION, CONNECTION_WINDOW_BYTES - FIRST_WINDOW, &mut output);
        Connection {
            role,
            phase: Phase::Open,
            awaited,
            partial: Vec::new(),
            decoder: Decoder::new(),
            budget: Budget::default(),
            now: Instant::START,
            wide_streams: 0,
            sent_bytes: 0,
            streams: BTreeMap::new(),
            last: 0,
            announced: NUMBER_MAX,
            resets: VecDeque::new(),
            events: VecDeque::new(),
            refusals: VecDeque::new(),
            queued: VecDeque::new(),
            window,
            unread: 0,
            credit: FIRST_WINDOW.into(),
            first_credit: FIRST_WINDOW,
            peer_streams_max: STREAMS_MAX,
            owes_table_size: false,
            output,
            written: 0,
        }
    }

    /// Whether to read from the socket. False while too much output is pending, as for a peer that sends but never
    /// reads.
    #[must_use]
    pub fn wants_read(&self) -> bool {
        self.pending().len() < 2 * OUTPUT_BYTES_MAX
    }

    /// The output to write to the socket. It is only ever appended to.
    #[must_use]
    pub fn pending(&self) -> &[u8] {
        &self.output[self.written..]
    }

    /// Record that `n` pending bytes were written.
    pub fn wrote(&mut self, n: usize) {
        self.written += n;
        if self.written == self.output.len() || self.written >= OUTPUT_BYTES_MAX {
            self.output.drain(..core::mem::take(&mut self.written));
        }
        if self.output.is_empty() && self.streams.is_empty() {
            self.output = Vec::new();
        }
    }

    /// The next stream event. Call this until it returns `None`, after [`Connection::receive`] and
    /// [`Connection::wrote`].
    pub fn next_event(&mut self) -> Option<StreamEvent> {
        while let Some(event @ (StreamEvent::Opened(id) | StreamEvent::Ready(id) | StreamEvent::Reset(id))) =
            self.events.pop_front()
        {
            let Some(stream) = self.streams.get_mut(&id) else { continue };
            stream.has_event = false;
            match (event, stream.is_reset) {
                // The owner has not seen this stream, so it needs no event.
                (StreamEvent::Opened(_), true) => self.close(id),
                (_, true) => return Some(StreamEvent::Reset(id)),
                (_, false) => return Some(event),
            }
        }
        if self.room() == 0 {
            return None;
        }
        let id = self.queued.pop_front()?;
        self.streams.get_mut(&id)?.is_queued = false;
        Some(StreamEvent::Ready(id))
    }

    /// The next request that was refused without a stream event.
    pub fn next_refusal(&mut self) -> Option<RefusedRequest> {
        self.refusals.pop_front()
    }

    /// The reason why a stream was reset, if the peer caused it.
    #[must_use]
    pub fn violation(&self, id: StreamId) -> Option<Violation> {
        self.streams.get(&id)?.violation
    }

    /// Whether a client can begin another stream.
    #[must_use]
    pub fn can_open(&self) -> bool {
        (self.role, self.phase) == (Role::Client, Phase::Open)
            && self.streams.len() < self.peer_streams_max
            && self.last < NUMBER_MAX
    }

    /// Begin a stream as a client. The head of its request must be written before that of the next.
    pub fn open(&mut self) -> Option<StreamId> {
        self.can_open().then(|| {
            self.last = (self.last + 1) | 1;
            self.streams.insert(StreamId(self.last), Box::new(Stream::new(self.now, self.first_credit)));
            StreamId(self.last)
        })
    }

    /// Read the peer's message as HTTP/1.1 into `space`, which must not be empty.
    ///
    /// # Errors
    /// If the stream was reset.
    pub fn read(&mut self, id: StreamId, space: &mut [u8]) -> Result<Read, Reset> {
        let stream = self.streams.get_mut(&id).filter(|stream| !stream.is_reset).ok_or(Reset)?;
        let has_upload = !stream.inbound.has_ended && stream.inbound.framing != Some(Framing::Tunnel);
        if self.role == Role::Server && stream.is_sent() && !stream.is_tunnel && !has_upload {
            return Ok(Read::End);
        }
        let mut filled = 0;
        loop {
            // If the tunnel is refused, data sent into it early would be parsed as the next request.
            if stream.is_tunnel || stream.inbound.framing != Some(Framing::Tunnel) {
                stream.inbound.frame();
            }
            let (n, freed) = stream.inbound.read(&mut space[filled..]);
            if n == 0 {
                break;
            }
            filled += n;
            self.unread -= freed;
            self.window.free(StreamId::CONNECTION, freed, &mut self.output);
            if !stream.inbound.has_ended {
                let widens = freed >= narrow(crate::limits::FRAME_BYTES_MAX) / 2
                    && !stream.is_wide
                    && self.wide_streams < WIDE_STREAMS_MAX;
                (stream.is_wide, self.wide_streams) = (stream.is_wide || widens, self.wide_streams + u32::from(widens));
                stream.window.free(id, freed + u32::from(widens) * WIDER_BYTES, &mut self.output);
            }
        }
        Ok(match filled {
            0 if stream.inbound.has_ended && (self.role == Role::Client || stream.is_tunnel) => Read::End,
            0 => Read::Wait,
            n => Read::Bytes(n),
        })
    }

    /// Cancel a stream. It must still be closed.
    pub fn cancel(&mut self, id: StreamId) {
        if self.streams.get(&id).is_some_and(|stream| !stream.is_reset) {
            self.reset(id, Code::Cancel);
        }
    }

    /// Whether the peer reset the stream with `CANCEL`.
    #[must_use]
    pub fn is_cancelled(&self, id: StreamId) -> bool {
        self.streams.get(&id).is_some_and(|stream| stream.is_cancelled)
    }

    /// Release a stream. It is reset if either of its messages is incomplete.
    pub fn close(&mut self, id: StreamId) {
        let Some(stream) = self.streams.remove(&id) else { return };
        if stream.is_queued {
            self.queued.retain(|other| *other != id);
        }
        self.unread -= stream.inbound.unread();
        self.wide_streams -= u32::from(stream.is_wide);
        if self.phase == Phase::Failed {
            return;
        }
        self.window.free(StreamId::CONNECTION, stream.inbound.unread(), &mut self.output);
        match (self.role, &stream.outbound) {
            _ if stream.is_reset => {}
            (_, Outbound::Ended) if stream.inbound.has_ended => {}
            // The server has not seen this stream.
            (Role::Client, Outbound::Head(..)) => {}
            (Role::Client, _) => self.reset(id, Code::Cancel),
            // The response counts, and the rest of the request is not needed (RFC 9113 8.1).
            (Role::Server, Outbound::Ended) => self.reset(id, Code::NoError),
            (Role::Server, _) => self.reset(id, Code::Internal),
        }
    }

    /// Start a graceful shutdown with GOAWAY. No request is lost: the last stream id is sent only after a round trip
    /// (RFC 9113 6.8), or when this is called a second time.
    pub fn go_away(&mut self) {
        let why = Code::NoError.because("");
        match self.phase {
            Phase::Open => {
                self.phase = Phase::Warned;
                frame::encode_goaway(NUMBER_MAX, why, &mut self.output);
                frame::encode(frame::PING, 0, StreamId::CONNECTION, b"goodbye.", &mut self.output);
            }
            Phase::Warned => {
                (self.phase, self.announced) = (Phase::Closing, self.last);
                frame::encode_goaway(self.last_of_peer(), why, &mut self.output);
            }
            Phase::Closing | Phase::Failed => {}
        }
    }

    /// Whether the connection is finished, once its pending output is written.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.phase == Phase::Failed || (self.phase == Phase::Closing && self.streams.is_empty())
    }

    /// Streams that were not closed yet.
    #[must_use]
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// The number of content bytes sent on all streams.
    #[must_use]
    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Whether a stream has data and a send window, but is queued behind other streams.
    #[must_use]
    pub fn awaits_turn(&self, id: StreamId) -> bool {
        self.streams.get(&id).is_some_and(|stream| stream.is_queued)
    }

    /// The approximate memory usage, in bytes.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let block = if let Awaited::Fields(.., block) = &self.awaited { block.capacity() } else { 0 };
        self.output.capacity() + self.partial.capacity() + block + self.decoder.held_bytes() + self.unread as usize
    }

    /// The bytes of content that the connection can currently send.
    fn room(&self) -> usize {
        usize::try_from(self.credit).unwrap_or(0).min(OUTPUT_BYTES_MAX.saturating_sub(self.pending().len()))
    }

    fn last_of_peer(&self) -> u32 {
        if self.role == Role::Server { self.last.min(self.announced) } else { 0 }
    }

    fn notify(&mut self, id: StreamId) {
        if self.streams.get_mut(&id).is_some_and(|stream| !core::mem::replace(&mut stream.has_event, true)) {
            self.events.push_back(StreamEvent::Ready(id));
        }
    }

    fn reset(&mut self, id: StreamId, code: Code) {
        // Without our head the server knows no such stream (RFC 9113 6.4).
        if self.role == Role::Client
            && self.streams.get(&id).is_some_and(|stream| matches!(stream.outbound, crate::stream::Outbound::Head(..)))
        {
            return self.break_off(id);
        }
        frame::encode(frame::RST_STREAM, 0, id, &(code as u32).to_be_bytes(), &mut self.output);
        if self.resets.len() == RESETS_KEPT {
            self.resets.pop_front();
        }
        self.resets.push_back(id);
        self.break_off(id);
    }

    fn break_off(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.is_reset = true;
            self.notify(id);
        }
    }

    fn streams_after(&self, last: StreamId) -> Vec<StreamId> {
        self.streams.keys().copied().filter(|id| *id > last).collect()
    }
}

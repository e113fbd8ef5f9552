//! HTTP/2 clients: moves the frames of their connections and runs a session for each stream.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use http2::{RefusedRequest, StreamEvent, StreamId, Violation};
use mio::Interest;
use router_core::h2_connection::Step;
use router_core::session::Carrier;
use router_core::{Buffer, Event, H2Connection, Peer, Record, Side};

use super::{Client, Source, Transport, Worker};
use crate::budget::{Cost, Flow, Upstream};
use crate::limits::ROUNDS_MAX;
use crate::link::{Link, stream_error};

/// An HTTP/2 connection with its socket and sessions.
pub(super) struct Multiplexed {
    pub(super) link: Link,
    pub(super) h2: H2Connection,
    pub(super) peer: Peer,
    sessions: BTreeMap<StreamId, usize>,
    /// Whether it is driven before the iteration ends, so that the output of all its streams leaves in one write.
    is_due: bool,
    pub(super) cost: usize,
}

impl Worker {
    /// Converts a session's connection to HTTP/2. `more` holds bytes read after the session's buffered input.
    pub(super) fn multiplex(&mut self, index: usize, more: &[u8]) {
        let Some(session) = self.downs.get(index).map(|down| &down.session) else { return };
        let (mut h2, peer) =
            (H2Connection::new(Arc::clone(&self.settings)), Peer { carrier: Carrier::Stream, ..session.peer() });
        if let Err(error) = h2.receive(self.now, &[session.unread(), more].concat()) {
            self.refuse_h2(&peer, error);
        }
        let Some(Transport::Link(mut link)) = self.remove_down(index) else { return };
        let token = Source::Client(Client::H2(self.h2_clients.vacant_key())).token();
        if let Err(error) =
            self.registry.reregister(&mut link.socket.stream, token, Interest::READABLE | Interest::WRITABLE)
        {
            log::warn!(error:% = error; "cannot register connection for polling");
            self.counts.open -= 1;
            return;
        }
        let key =
            self.h2_clients.insert(Multiplexed { link, h2, peer, sessions: BTreeMap::new(), is_due: false, cost: 0 });
        self.wake_h2(key);
    }

    pub(super) fn wake_h2(&mut self, key: usize) {
        if self.h2_clients.get_mut(key).is_some_and(|multiplexed| !std::mem::replace(&mut multiplexed.is_due, true)) {
            self.due.push_back(Client::H2(key));
        }
    }

    pub(super) fn drive_h2(&mut self, key: usize) {
        for _ in 0..ROUNDS_MAX {
            let has_moved = match self.move_frames(key) {
                Ok(has_moved) => has_moved,
                Err(error) => {
                    self.note_h2_error(key, &error);
                    return self.close_h2(key);
                }
            };
            let Some(multiplexed) = self.h2_clients.get_mut(key) else { return };
            match multiplexed.h2.step(self.now) {
                Step::Wait(until) if !has_moved => {
                    multiplexed.is_due = false;
                    self.timers.arm(Client::H2(key).key(), until);
                    return self.count_h2(key);
                }
                Step::Wait(_) | Step::Write => {}
                Step::ShutdownWrite => multiplexed.link.end(),
                Step::Close => return self.close_h2(key),
            }
        }
        self.count_h2(key);
        self.due.push_back(Client::H2(key));
    }

    /// Read, serve the streams, write. Whether anything moved.
    fn move_frames(&mut self, key: usize) -> io::Result<bool> {
        let has_read = self.read_frames(key).or_else(has_moved)?;
        while let Some(news) =
            self.h2_clients.get_mut(key).and_then(|multiplexed| multiplexed.h2.connection.next_event())
        {
            let session = |id| self.h2_clients[key].sessions.get(&id).copied();
            match news {
                StreamEvent::Opened(id) => self.open_stream(key, id),
                StreamEvent::Ready(id) => session(id).into_iter().for_each(|index| self.drive(index)),
                StreamEvent::Reset(id) => {
                    let Some(index) = session(id) else { continue };
                    self.note_error(index, Side::Down, &stream_error(&self.h2_clients[key].h2.connection, id));
                    self.feed(index, Event::Failed(Side::Down));
                }
            }
        }
        while let Some(Multiplexed { h2, peer, .. }) = self.h2_clients.get_mut(key)
            && let Some(RefusedRequest { authority, path, violation }) = h2.connection.next_refusal()
        {
            let status = if violation == Violation::TooLarge { 431 } else { 400 };
            let cause = format!("HTTP/2: {violation}");
            let mut record = Record::refused(peer, (&authority, &path), status, cause, &mut self.rng);
            self.record(&mut record);
        }
        let Some(Multiplexed { link, h2, .. }) = self.h2_clients.get_mut(key) else { return Ok(false) };
        if self.finish_by.is_some() {
            h2.leave(self.now);
        }
        let written = link.write(self.now, [h2.connection.pending(), &[]]).inspect(|n| h2.wrote(*n));
        Ok(written.map(|n| n > 0).or_else(has_moved)? || has_read)
    }

    fn read_frames(&mut self, key: usize) -> io::Result<bool> {
        let Some(Multiplexed { link, h2, peer, .. }) = self.h2_clients.get_mut(key) else { return Ok(false) };
        if !link.may_read() || !h2.connection.wants_read() {
            return Ok(false);
        }
        let mut scratch = Buffer::default();
        let space = scratch.space(&mut self.buffers);
        let read = link.read(self.now, space, &mut self.buffers);
        if let Ok(n) = read
            && let Err(error) = h2.receive(self.now, &space[..n])
        {
            let peer = *peer;
            self.note_h2_error(key, &io::Error::other(format!("HTTP/2: {error}")));
            self.refuse_h2(&peer, error);
        }
        scratch.recycle(&mut self.buffers);
        if read? == 0 { Err(ErrorKind::UnexpectedEof.into()) } else { Ok(true) }
    }

    /// Keeps the cause of a connection's failure for each of its requests.
    fn note_h2_error(&mut self, key: usize, error: &io::Error) {
        let sessions =
            Vec::from_iter(self.h2_clients.get(key).into_iter().flat_map(|client| client.sessions.values().copied()));
        sessions.into_iter().for_each(|index| self.note_error(index, Side::Down, error));
    }

    /// Counts and logs a connection that ends for a protocol error.
    fn refuse_h2(&mut self, peer: &Peer, error: http2::Error) {
        self.counts.h2_refused += 1;
        let mut record = Record::refused(peer, ("", ""), 400, format!("HTTP/2: {error}"), &mut self.rng);
        self.record(&mut record);
    }

    fn open_stream(&mut self, key: usize, id: StreamId) {
        // Marked as used first, so that it is not shed.
        self.h2_clients[key].h2.used();
        let pressure = self.shed_to_budget();
        let Some(peer) = self.h2_clients.get(key).map(|multiplexed| multiplexed.peer) else { return };
        let index = self.add_down(Transport::Stream(key, id), peer, pressure);
        self.h2_clients[key].sessions.insert(id, index);
        self.drive(index);
    }

    pub(super) fn close_stream(&mut self, key: usize, id: StreamId) {
        if let Some(multiplexed) = self.h2_clients.get_mut(key) {
            multiplexed.sessions.remove(&id);
            multiplexed.h2.connection.close(id);
            self.count_h2(key);
            self.wake_h2(key);
        }
    }

    pub(super) fn close_h2(&mut self, key: usize) {
        let Some(multiplexed) = self.h2_clients.try_remove(key) else { return };
        self.timers.cancel(Client::H2(key).key());
        multiplexed.link.close();
        self.cost -= multiplexed.cost;
        self.counts.open -= 1;
        multiplexed.sessions.into_values().for_each(|index| self.feed(index, Event::Failed(Side::Down)));
    }

    fn count_h2(&mut self, key: usize) {
        let Some(Multiplexed { link, h2, cost, .. }) = self.h2_clients.get_mut(key) else { return };
        let flow = if h2.is_stalled() { Flow::Stalled } else { Flow::Free };
        let now = Cost { held: link.held_bytes() + h2.connection.held_bytes(), upstream: Upstream::None, flow }.bytes();
        self.cost = self.cost - std::mem::replace(cost, now) + now;
    }
}

fn has_moved(error: io::Error) -> io::Result<bool> {
    match error.kind() {
        ErrorKind::WouldBlock => Ok(false),
        ErrorKind::Interrupted => Ok(true),
        _ => Err(error),
    }
}

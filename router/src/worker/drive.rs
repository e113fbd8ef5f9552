//! Drives a session: performs its reads, writes and effects.

use std::io::{self, ErrorKind};

use nix::errno::Errno;
use router_core::{Effect, Event, Record, Reuse, Side};
use slab::Slab;
use stdx::Machine;

use super::{Client, Down, Multiplexed, Transport, Upstream, Worker};
use crate::limits::ROUNDS_MAX;
use crate::link::{Link, Socket, read_stream, write_stream};

/// One side of a session.
enum End<'a> {
    Link(&'a mut Link),
    Stream(&'a mut http2::Connection, http2::StreamId),
}

impl<'a> End<'a> {
    /// That side and the other, as far as they are there.
    fn pair(
        side: Side,
        transport: &'a mut Transport,
        up: Option<&'a mut Upstream>,
        h2_clients: &'a mut Slab<Multiplexed>,
    ) -> [Option<End<'a>>; 2] {
        let down = match transport {
            Transport::Link(link) => Some(End::Link(link)),
            Transport::Stream(key, id) => {
                h2_clients.get_mut(*key).map(|multiplexed| End::Stream(&mut multiplexed.h2.connection, *id))
            }
        };
        let up = up.filter(|up| up.is_connected()).map(|up| End::Link(&mut up.link));
        if side == Side::Down { [down, up] } else { [up, down] }
    }

    fn bare(&mut self) -> Option<&mut Socket> {
        if let End::Link(link) = self { link.bare() } else { None }
    }
}

impl Worker {
    /// Move bytes for a session until nothing moves, or others should have their turn.
    pub(super) fn drive(&mut self, index: usize) {
        // Writing comes before the next read of the other side: memory is freed before it is taken.
        let has_more = (0..ROUNDS_MAX).all(|_| {
            self.read(index, Side::Down)
                | self.write(index, Side::Up)
                | self.read(index, Side::Up)
                | self.write(index, Side::Down)
        });
        let Some(down) = self.downs.get_mut(index) else { return };
        if has_more && !std::mem::replace(&mut down.is_due, true) {
            self.due.push_back(Client::Down(index));
        }
        down.session.release(&mut self.buffers);
        self.timers.arm(Client::Down(index).key(), down.session.deadline());
        match down.transport {
            Transport::Stream(key, _) => self.wake_h2(key),
            Transport::Link(ref mut link) => link.socket.push(),
        }
        self.count(index);
    }

    /// Continues a session that yielded with work left.
    pub(super) fn resume(&mut self, index: usize) {
        if self.downs.get_mut(index).is_some_and(|down| std::mem::take(&mut down.is_due)) {
            self.drive(index);
        }
    }

    fn read(&mut self, index: usize, side: Side) -> bool {
        let Some(Down { transport, session, up, pipes, awaits_preamble, .. }) = self.downs.get_mut(index) else {
            return false;
        };
        if *awaits_preamble {
            return side == Side::Down && self.read_preamble(index);
        }
        let [Some(mut from), to] =
            End::pair(side, transport, up.and_then(|key| self.ups.get_mut(key)), &mut self.h2_clients)
        else {
            return false;
        };
        if matches!(&from, End::Link(link) if !link.may_read()) || !session.wants_read(side) {
            return false;
        }
        let result = if let most @ 1.. = session.pipeable(side)
            && let Some(socket) = from.bare().filter(|_| to.is_some_and(|mut to| to.bare().is_some()))
            && let Some(mut pipe) = self.pipes.take()
        {
            let filled = pipe.fill(socket, most);
            pipes[side.other() as usize].replace(pipe).into_iter().for_each(|old| self.pipes.give(old));
            filled.map(|n| Event::Piped { side, n })
        } else {
            let space = session.space(side, &mut self.buffers);
            let read = match &mut from {
                // Buffered data must be written first.
                _ if space.is_empty() => return false,
                End::Link(link) => link.read(self.now, space, &mut self.buffers),
                End::Stream(connection, id) => read_stream(connection, *id, space),
            };
            match (&from, &read) {
                (End::Link(link), Ok(n @ 1..)) if link.protocol() == Some(http2::ALPN) => {
                    let first = space[..*n].to_vec();
                    self.multiplex(index, &first);
                    return false;
                }
                (End::Link(link), Err(_)) if link.is_cancelled() => Ok(Event::Cancelled),
                _ => read.map(|n| Event::Filled { side, n }),
            }
        };
        let ended = |event| {
            if let Event::Filled { n: 0, .. } | Event::Piped { n: 0, .. } = event { Event::Eof(side) } else { event }
        };
        self.report(index, side, result.map(ended), Event::Failed)
    }

    fn write(&mut self, index: usize, side: Side) -> bool {
        let Some(Down { transport, session, up, pipes, .. }) = self.downs.get_mut(index) else { return false };
        let pipe = &mut pipes[side as usize];
        if let Some(done) = pipe.take_if(|_| session.piped(side) == 0) {
            self.pipes.give(done);
        }
        let [Some(mut to), from] =
            End::pair(side, transport, up.and_then(|key| self.ups.get_mut(key)), &mut self.h2_clients)
        else {
            return false;
        };
        let is_followed = side == Side::Down && matches!(from, Some(End::Link(link)) if link.socket.is_readable);
        let result = match (to.bare(), pipe, session.pending(side)) {
            (Some(socket), Some(pipe), _) => pipe.drain(socket),
            (Some(_), None, [[], []]) => return false,
            (Some(socket), None, parts) if is_followed || (side == Side::Down && session.ends_with_pending()) => {
                socket.write_more(parts)
            }
            (.., parts) => match to {
                End::Link(link) => link.write(self.now, parts),
                End::Stream(connection, id) => write_stream(connection, id, parts),
            },
        };
        !matches!(result, Ok(0))
            && self.report(index, side, result.map(|n| Event::Wrote { side, n }), Event::Unwritable)
    }

    /// Passes the result of a read or write to a session. Returns whether there was progress.
    fn report(&mut self, index: usize, side: Side, result: io::Result<Event>, failure: fn(Side) -> Event) -> bool {
        match result {
            Ok(event) => self.feed(index, event),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => {
                self.note_error(index, side, &error);
                self.feed(index, failure(side));
            }
        }
        true
    }

    /// Keeps the cause of a connection's failure for the log. A refusal by TLS before any request gets a line of its own.
    #[cold]
    pub(super) fn note_error(&mut self, index: usize, side: Side, error: &io::Error) {
        let Some(Down { session, transport, .. }) = self.downs.get_mut(index) else { return };
        if let (Transport::Link(link), Side::Down, true) = (transport, side, session.is_idle())
            && let Some((name, cause)) = link.tls_refusal(error)
        {
            let mut record = Record::refused(&session.peer(), (name, "/"), 400, cause, &mut self.rng);
            return self.record(&mut record);
        }
        let text = error.raw_os_error().map_or_else(|| error.to_string(), |code| Errno::from_raw(code).desc().into());
        session.note_error(side, text);
    }

    /// Delivers an event to a session and executes its effects. All effects of one event run before the next event.
    pub(super) fn feed(&mut self, index: usize, event: Event) {
        let (mut effects, mut next) = (std::mem::take(&mut self.effects), Some(event));
        while let Some(event) = next {
            if let Some(down) = self.downs.get_mut(index) {
                down.session.handle(self.now, event, &mut effects);
            }
            effects.drain(..).for_each(|effect| self.execute(index, effect));
            next = self.events.pop_front();
        }
        self.effects = effects;
    }

    /// Answers go into `events`. No other session is fed from here.
    fn execute(&mut self, index: usize, effect: Effect) {
        let Some(Down { transport, session, up, .. }) = self.downs.get_mut(index) else { return };
        match effect {
            Effect::Multiplex => self.multiplex(index, &[]),
            Effect::Route => {
                self.events.extend(session.route_query().map(|wanted| Event::Routed(self.routing.find(wanted))))
            }
            Effect::Open(connection) => self.open(index, connection),
            Effect::Queue => {
                let queued = session.backend_query().map(|ask| self.routing.queue(self.now, ask.route, index));
                self.events.extend(queued.map(|queued| queued.map_or_else(Event::NotQueued, |()| Event::Queued)));
            }
            Effect::Abandon => self.abandon(index),
            Effect::Release(reuse) => self.detach(index, reuse),
            Effect::ShutdownWrite(side) => {
                match End::pair(side, transport, up.and_then(|key| self.ups.get_mut(key)), &mut self.h2_clients) {
                    [Some(End::Link(link)), _] => link.end(),
                    [Some(End::Stream(connection, id)), _] => connection.end(id),
                    [None, _] => {}
                }
            }
            Effect::Reset(side) => {
                match End::pair(side, transport, up.and_then(|key| self.ups.get_mut(key)), &mut self.h2_clients) {
                    [Some(End::Link(link)), _] => link.reset(),
                    [Some(End::Stream(connection, id)), _] => connection.cancel(id),
                    [None, _] => {}
                }
            }
            Effect::Record(mut record) => {
                self.routing.unqueue(self.now, index);
                self.record(&mut record);
            }
            Effect::Close => match self.remove_down(index) {
                Some(Transport::Stream(key, id)) => self.close_stream(key, id),
                Some(Transport::Link(link)) => {
                    link.close();
                    self.counts.open -= 1;
                }
                None => {}
            },
        }
    }

    /// Counts and logs a finished exchange.
    pub(super) fn record(&mut self, record: &mut Record) {
        record.count(&mut self.counts.all);
        self.routing.record(self.now, record);
        self.access.add(self.now, record, &self.routing, &mut self.rng);
    }

    /// Removes a session, releases its resources and returns its transport.
    pub(super) fn remove_down(&mut self, index: usize) -> Option<Transport> {
        self.detach(index, Reuse::Close);
        let mut down = self.downs.try_remove(index)?;
        down.session.recycle(&mut self.buffers);
        down.pipes.into_iter().flatten().for_each(|pipe| self.pipes.give(pipe));
        self.timers.cancel(Client::Down(index).key());
        self.cost -= down.cost;
        Some(down.transport)
    }
}

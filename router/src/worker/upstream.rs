//! Backend connections: connecting, in use and idle.

use std::collections::BTreeMap;
use std::io;

use mio::Interest;
use mio::net::TcpStream;
use nix::errno::Errno;
use nix::sys::socket::{setsockopt, sockopt};
use router_core::{BackendId, BackendProtocol, Choice, Connection, Event, Outcome, Reuse, Side, Unroutable};
use stdx::Instant;

use super::{Source, Worker};
use crate::limits::{IDLE_PER_BACKEND_MAX, IDLE_UPSTREAM, UPSTREAM_KEEPALIVE_SECONDS, UPSTREAM_KEEPALIVE_TRIES};
use crate::link::{Link, LivenessCheck, Socket};

/// Connections that can stand in for one another.
type Pool = (BackendId, BackendProtocol);

/// A connection to a backend.
pub(super) struct Upstream {
    pub(super) link: Link,
    pool: Pool,
    use_: Use,
}

impl Upstream {
    pub(super) fn is_connected(&self) -> bool {
        !matches!(self.use_, Use::Connecting(_))
    }
}

/// State of a backend connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// Connecting for this session.
    Connecting(usize),
    /// In use by this session.
    Session(usize),
    /// Idle since this time.
    Idle(Instant),
}

/// Idle connections, the one used last at the end.
#[derive(Default)]
pub(super) struct Idle {
    pools: BTreeMap<Pool, Vec<usize>>,
    /// Time of the next expiry check.
    look_at: Option<Instant>,
}

impl Idle {
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.look_at
    }
}

impl Worker {
    /// Find the session's request a backend and a connection.
    pub(super) fn open(&mut self, index: usize, allowed: Connection) {
        let down = &mut self.downs[index];
        let Some(found) = down.session.backend_query().map(|ask| self.routing.open(self.now, ask)) else { return };
        if found != Err(Unroutable::Starting) {
            self.routing.unqueue(self.now, index);
        }
        self.events.push_back(found.map_or_else(Event::Unroutable, Event::Chosen));
        let Ok(choice) = found else { return };
        down.placed = Some(choice.backend);
        let (backend_protocol, check) = (
            down.session.backend_protocol(),
            if down.session.is_repeatable() { LivenessCheck::Cached } else { LivenessCheck::Fresh },
        );
        if allowed == Connection::Reused
            && let Some(key) = self.take_idle((choice.backend, backend_protocol), check)
        {
            (self.downs[index].up, self.ups[key].use_) = (Some(key), Use::Session(index));
            self.counts.reused += 1;
            self.events.push_back(Event::Opened(Connection::Reused));
        } else if let Err(error) = self.connect(index, choice, backend_protocol) {
            self.note_error(index, Side::Up, &error);
            // Our own shortage must not have a healthy backend ejected.
            let is_ours = matches!(
                error.raw_os_error().map(Errno::from_raw),
                Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOBUFS | Errno::ENOMEM | Errno::EADDRNOTAVAIL)
            );
            if let Some(backend) = self.downs[index].placed.take_if(|_| is_ours) {
                self.routing.close(self.now, backend, Outcome::Done);
            }
            self.abandon(index);
            self.events.push_back(Event::Refused);
        }
    }

    fn connect(&mut self, index: usize, choice: Choice, backend_protocol: BackendProtocol) -> io::Result<()> {
        let mut stream = TcpStream::connect(choice.addr)?;
        let _ = stream.set_nodelay(true);
        // A host that lost power sends no reset: web sockets to it would hang until their idle timeout.
        let _ = setsockopt(&stream, sockopt::KeepAlive, &true);
        let _ = setsockopt(&stream, sockopt::TcpKeepIdle, &UPSTREAM_KEEPALIVE_SECONDS);
        let _ = setsockopt(&stream, sockopt::TcpKeepInterval, &UPSTREAM_KEEPALIVE_SECONDS);
        let _ = setsockopt(&stream, sockopt::TcpKeepCount, &UPSTREAM_KEEPALIVE_TRIES);
        self.registry.register(
            &mut stream,
            Source::Up(self.ups.vacant_key()).token(),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        let link = Link::up(Socket::new(stream), backend_protocol);
        self.downs[index].up = Some(self.ups.insert(Upstream {
            link,
            pool: (choice.backend, backend_protocol),
            use_: Use::Connecting(index),
        }));
        self.counts.connects += 1;
        Ok(())
    }

    pub(super) fn upstream_event(&mut self, key: usize) {
        let Some(up) = self.ups.get_mut(key) else { return };
        match up.use_ {
            Use::Session(index) => self.drive(index),
            Use::Connecting(index) => self.connecting(index, key),
            Use::Idle(_) if up.link.is_sound(self.now, LivenessCheck::Cached) => {}
            Use::Idle(_) => {
                self.idle.pools.entry(up.pool).and_modify(|keys| keys.retain(|other| *other != key));
                self.ups.remove(key);
            }
        }
    }

    fn connecting(&mut self, index: usize, key: usize) {
        let up = &mut self.ups[key];
        let stream = &up.link.socket.stream;
        if stream.peer_addr().is_ok() {
            up.use_ = Use::Session(index);
            self.routing.connected(up.pool.0);
            self.deliver(&[index], &Event::Opened(Connection::Fresh));
        } else if let Ok(Some(error)) | Err(error) = stream.take_error() {
            // Without an error it was an event that came before the connection did.
            self.note_error(index, Side::Up, &error);
            self.abandon(index);
            self.deliver(&[index], &Event::Refused);
        }
    }

    /// The session's request has left its backend.
    pub(super) fn detach(&mut self, index: usize, reuse: Reuse) {
        self.routing.unqueue(self.now, index);
        let Some(down) = self.downs.get_mut(index) else { return };
        let is_up = down.placed.take().is_some_and(|backend| self.routing.close(self.now, backend, Outcome::Done));
        let Some(key) = down.up.take() else { return };
        let up = &mut self.ups[key];
        if reuse == Reuse::Keep
            && is_up
            && up.link.is_sound(self.now, LivenessCheck::Cached)
            && let Some(pool) =
                Some(self.idle.pools.entry(up.pool).or_default()).filter(|pool| pool.len() < IDLE_PER_BACKEND_MAX)
        {
            pool.push(key);
            up.use_ = Use::Idle(self.now);
            self.idle.look_at.get_or_insert_with(|| self.now.after(IDLE_UPSTREAM));
        } else {
            self.ups.remove(key);
        }
    }

    /// The attempt under way has failed, or took too long.
    pub(super) fn abandon(&mut self, index: usize) {
        let down = &mut self.downs[index];
        if let Some(key) = down.up.take() {
            self.ups.remove(key);
        }
        if let Some(backend) = down.placed.take() {
            self.counts.refusals += 1;
            self.routing.close(self.now, backend, Outcome::Refused);
        }
    }

    fn take_idle(&mut self, pool: Pool, check: LivenessCheck) -> Option<usize> {
        while let Some(key) = self.idle.pools.get_mut(&pool)?.pop() {
            if self.ups[key].link.is_sound(self.now, check) {
                return Some(key);
            }
            self.ups.remove(key);
        }
        None
    }

    /// Close the idle connections to a backend that gets no more requests.
    pub(super) fn close_idle(&mut self, backend: BackendId) {
        let pools = [BackendProtocol::Plain, BackendProtocol::H2c]
            .map(|backend_protocol| self.idle.pools.remove(&(backend, backend_protocol)));
        pools.into_iter().flatten().flatten().for_each(|key| drop(self.ups.remove(key)));
    }

    /// Closes all idle connections, to free their file descriptors.
    pub(super) fn close_all_idle(&mut self) {
        std::mem::take(&mut self.idle).pools.into_values().flatten().for_each(|key| drop(self.ups.remove(key)));
    }

    /// Closes connections that exceeded the idle timeout.
    pub(super) fn expire_idle(&mut self) {
        if self.idle.look_at.take_if(|at| *at <= self.now).is_none() {
            return;
        }
        let end =
            |up: &Upstream| if let Use::Idle(since) = up.use_ { since.after(IDLE_UPSTREAM) } else { Instant::START };
        self.idle.pools.retain(|_, keys| {
            let old = keys.partition_point(|key| end(&self.ups[*key]) <= self.now);
            keys.drain(..old).for_each(|key| drop(self.ups.remove(key)));
            !keys.is_empty()
        });
        self.idle.look_at = self.idle.pools.values().map(|keys| end(&self.ups[keys[0]])).min();
    }
}

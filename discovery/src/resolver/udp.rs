//! DNS over UDP: one thread, one poll loop.

use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use os::signal::Shutdown;
use stdx::Instant;

use super::aliases::Aliases;
use super::forward::{Forward, Progress};
use super::upstreams::Upstreams;
use crate::core::dns::{Outcome, Scope, Transport, conclude, name_error, question_bytes, server_failure};
use crate::limits::{
    FORWARDS_MAX, FORWARDS_PER_CLIENT_MAX, HELD_QUERIES_MAX, HOLD_RETRY, HOLD_TIMEOUT, SHUTDOWN_CHECK, UDP_LINGER,
};
use crate::watch::View;

/// Questions taken in a row before answers of others are looked at.
const QUESTIONS_PER_TURN: usize = 64;

/// The largest query that may wait. Real ones have under 300 bytes.
const HELD_BYTES_MAX: usize = 1_024;

/// A query that waits for the view, or for a free forward just after the view was loaded.
struct Held {
    query: Vec<u8>,
    client: SocketAddr,
    until: Instant,
    needs_view: bool,
}

pub(super) struct Server {
    socket: UdpSocket,
    view: View,
    aliases: Aliases,
    upstreams: Upstreams,
    shutdown: Shutdown,
    forwards: Vec<Forward>,
    held: VecDeque<Held>,
    /// The time at which held queries are tried again.
    retry_at: Instant,
    buffer: Vec<u8>,
}

impl Server {
    pub(super) fn new(
        socket: UdpSocket,
        view: View,
        aliases: Aliases,
        upstreams: Upstreams,
        shutdown: Shutdown,
    ) -> Server {
        let buffer = vec![0; usize::from(u16::MAX)];
        Server {
            socket,
            view,
            aliases,
            upstreams,
            shutdown,
            forwards: Vec::new(),
            held: VecDeque::new(),
            retry_at: Instant::START,
            buffer,
        }
    }

    pub(super) fn run(mut self) {
        let mut end = None;
        while end.is_none_or(|end| os::clock::now() < end) {
            let ready = self.wait(end.is_some());
            if ready.first().copied().unwrap_or(true) {
                self.take_questions();
            }
            self.take_answers(ready.get(1..).unwrap_or_default());
            self.retry_held();
            end = end.or_else(|| self.shutdown.asked().then(|| os::clock::now().after(UDP_LINGER)));
        }
    }

    /// Returns the readiness of each socket: the server's first, then each forward's.
    fn wait(&self, is_lingering: bool) -> Vec<bool> {
        let now = os::clock::now();
        let retry = (!self.held.is_empty()).then_some(HOLD_RETRY);
        let next = self.forwards.iter().map(|forward| forward.deadline.since(now)).chain(retry).min();
        // The shutdown's descriptor stays readable, so it cannot be polled while the server lingers.
        let shutdown = (!is_lingering).then(|| self.shutdown.as_fd());
        let longest = if is_lingering { SHUTDOWN_CHECK } else { Duration::MAX };
        let sleep = next.unwrap_or(longest).min(longest).as_micros().div_ceil(1000);
        let timeout = PollTimeout::from(u16::try_from(sleep).unwrap_or(u16::MAX));
        let sockets = self.forwards.iter().filter_map(|forward| forward.socket.as_ref());
        let sockets = std::iter::once(&self.socket).chain(sockets).map(AsFd::as_fd);
        let mut fds = Vec::from_iter(sockets.chain(shutdown).map(|fd| PollFd::new(fd, PollFlags::POLLIN)));
        let sockets = fds.len() - usize::from(shutdown.is_some());
        match poll(&mut fds, timeout) {
            Ok(_) => fds[..sockets].iter().map(|fd| fd.any().unwrap_or(true)).collect(),
            Err(_) => Vec::new(),
        }
    }

    fn take_questions(&mut self) {
        for _ in 0..QUESTIONS_PER_TURN {
            match self.socket.recv_from(&mut self.buffer) {
                Ok((length, client)) => {
                    let query = self.buffer[..length].to_vec();
                    self.take_question(query, client, os::clock::now().after(HOLD_TIMEOUT));
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return,
            }
        }
    }

    /// Answers, forwards or holds a query. `until` is the end of its wait.
    fn take_question(&mut self, query: Vec<u8>, client: SocketAddr, until: Instant) {
        // Read first: the view may be loaded right after the answer was made.
        let is_loaded = self.view.is_loaded();
        match self.aliases.answer(&self.view, client.ip(), &query, Transport::Udp) {
            Outcome::Drop(why) => log::debug!(client:% = client, why; "packet dropped"),
            Outcome::Reply(bytes) if is_loaded => self.reply(&bytes, client),
            Outcome::Forward(scope) if is_loaded || scope == Scope::Outside => {
                self.forward(query, scope, client, until)
            }
            Outcome::Reply(_) | Outcome::Forward(_) => self.hold(Held { query, client, until, needs_view: true }),
        }
    }

    fn hold(&mut self, held: Held) {
        if self.held.len() < HELD_QUERIES_MAX && held.query.len() <= HELD_BYTES_MAX {
            self.held.push_back(held);
        }
    }

    fn retry_held(&mut self) {
        let now = os::clock::now();
        if self.held.is_empty() || now < self.retry_at {
            return;
        }
        let is_loaded = self.view.is_loaded();
        for held in std::mem::take(&mut self.held).into_iter().filter(|held| now < held.until) {
            if held.needs_view && !is_loaded {
                self.held.push_back(held);
            } else {
                self.take_question(held.query, held.client, held.until);
            }
        }
        self.retry_at = os::clock::now().after(HOLD_RETRY);
    }

    fn forward(&mut self, query: Vec<u8>, scope: Scope, client: SocketAddr, until: Instant) {
        if scope != Scope::Outside && self.has_come_back(&query, client) {
            self.send(name_error(&query), client);
            return;
        }
        let of_client = self.forwards.iter().filter(|forward| forward.client.ip() == client.ip()).count();
        if self.forwards.len() >= FORWARDS_MAX || of_client >= FORWARDS_PER_CLIENT_MAX {
            if self.view.is_new() {
                self.hold(Held { query, client, until, needs_view: false });
            } else {
                // Fail immediately, so that the client does not have to wait.
                self.send(server_failure(&query), client);
            }
            return;
        }
        let now = os::clock::now();
        let mut forward = Forward::new(client, query, scope, now);
        if forward.try_next(self.upstreams.list(), now) {
            self.forwards.push(forward);
        } else {
            self.finish(&forward, None);
        }
    }

    /// Whether the host sent back a query that is being forwarded: its resolver may be set up to send `.internal` here.
    fn has_come_back(&self, query: &[u8], client: SocketAddr) -> bool {
        let is_same = |forward: &Forward| question_bytes(forward.query()) == question_bytes(query);
        self.forwards.iter().any(is_same) && self.socket.local_addr().is_ok_and(|own| own.ip() == client.ip())
    }

    /// `ready` has one flag per forward, in order: whether its socket is readable.
    fn take_answers(&mut self, ready: &[bool]) {
        let now = os::clock::now();
        let upstreams = self.upstreams.list().to_vec();
        let mut kept = Vec::with_capacity(self.forwards.len());
        for (at, mut forward) in std::mem::take(&mut self.forwards).into_iter().enumerate() {
            let mut progress = Progress::Waits;
            if ready.get(at).copied().unwrap_or(false) {
                progress = forward.receive(&mut self.buffer, upstreams.len());
            }
            if progress == Progress::Waits && now >= forward.deadline {
                progress = Progress::Next;
            }
            match progress {
                Progress::Waits => kept.push(forward),
                Progress::Done(reply) => self.finish(&forward, Some(reply)),
                Progress::Next if forward.try_next(&upstreams, now) => kept.push(forward),
                Progress::Next => self.finish(&forward, None),
            }
        }
        self.forwards = kept;
    }

    fn finish(&self, forward: &Forward, upstream: Option<Vec<u8>>) {
        self.send(conclude(forward.query(), forward.scope, upstream), forward.client);
    }

    fn send(&self, reply: Option<Vec<u8>>, client: SocketAddr) {
        if let Some(bytes) = reply {
            self.reply(&bytes, client);
        }
    }

    /// A failed send is only logged: the client retries.
    fn reply(&self, bytes: &[u8], client: SocketAddr) {
        if let Err(error) = self.socket.send_to(bytes, client) {
            log::debug!(client:% = client, error:% = error; "response not sent");
        }
    }
}

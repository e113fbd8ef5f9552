//! Accepting client connections.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::sync::Arc;

use mio::Interest;
use mio::net::TcpStream;
use mio::unix::SourceFd;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use router_core::limits::PREAMBLE_BYTES_MAX;
use router_core::session::{Carrier, Proto};
use router_core::{Ends, Event, Peer, Preamble, Record, Side, preamble};
use slab::Slab;
use stdx::Instant;

use super::{Client, Down, Source, Transport, Worker};
use crate::Listen;
use crate::budget::Pressure;
use crate::limits::{ACCEPT_BATCH, ACCEPT_PAUSE, BACKLOG};
use crate::link::{Link, Socket, is_wait};
use crate::listener::Listener;

#[derive(Default)]
pub(super) struct Listeners {
    all: Slab<Listener>,
    /// Listeners that may have more connections queued.
    ready: BTreeSet<usize>,
    paused_until: Instant,
}

impl Listeners {
    pub(super) fn mark_ready(&mut self, index: usize) {
        self.ready.insert(index);
    }

    pub(super) fn due(&self) -> Option<Instant> {
        (!self.ready.is_empty()).then_some(self.paused_until)
    }
}

impl Worker {
    pub(super) fn set_listeners(&mut self, mut new: Vec<Listener>) -> io::Result<()> {
        let secure = new
            .iter()
            .find(|listener| listener.listen.proto == Proto::Https)
            .map(|listener| listener.listen.addr.port());
        if let Some(port) = secure.filter(|port| *port != self.settings.https_port) {
            self.change_settings(|settings| settings.https_port = port);
        }
        let mut gone = Vec::new();
        for (index, listener) in &self.listeners.all {
            match new.iter().position(|other| Arc::ptr_eq(&other.socket, &listener.socket)) {
                Some(same) => drop(new.remove(same)),
                None => gone.push(index),
            }
        }
        for index in gone {
            // Connections in the accept queue would be reset when the listener closes.
            self.accept(index, BACKLOG.unsigned_abs() as usize);
            // A successor may have it too, and then closing does not take it out of the poll.
            self.registry.deregister(&mut SourceFd(&self.listeners.all.remove(index).socket.as_raw_fd()))?;
        }
        for listener in new {
            let socket = listener.socket.as_raw_fd();
            self.registry.register(
                &mut SourceFd(&socket),
                Source::Listener(self.listeners.all.insert(listener)).token(),
                Interest::READABLE,
            )?;
        }
        Ok(())
    }

    pub(super) fn accept_all(&mut self) {
        if self.listeners.due().is_some_and(|due| due <= self.now) {
            let mut ready = std::mem::take(&mut self.listeners.ready);
            ready.retain(|index| self.accept(*index, ACCEPT_BATCH));
            self.listeners.ready = ready;
        }
    }

    /// Accepts at most `most` connections. Returns whether more may be queued.
    fn accept(&mut self, index: usize, most: usize) -> bool {
        for nth in 0..most {
            let Some(listener) = self.listeners.all.get(index) else { return false };
            // An accept on an empty queue allocates and frees a socket; a poll costs a fraction of that.
            if nth > 0
                && poll(&mut [PollFd::new(listener.socket.as_fd(), PollFlags::POLLIN)], PollTimeout::ZERO) == Ok(0)
            {
                return false;
            }
            let listen = listener.listen;
            match listener.socket.accept().and_then(|(stream, client)| self.admit(stream, client, listen)) {
                Ok(()) => {}
                Err(error) if is_wait(&error) => return false,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    log::warn!(error:% = error; "connection not accepted");
                    self.listeners.paused_until = self.now.after(ACCEPT_PAUSE);
                    break;
                }
            }
        }
        true
    }

    fn admit(&mut self, stream: TcpStream, client: SocketAddr, Listen { addr, proto }: Listen) -> io::Result<()> {
        let pressure = self.shed_to_budget();
        if pressure == Pressure::Over {
            // An answer would need the very memory that is missing.
            self.counts.shed += 1;
            return Ok(());
        }
        let server = if addr.ip().is_unspecified() { stream.local_addr()? } else { addr };
        let [client, server] = [client, server].map(|end| SocketAddr::new(end.ip().to_canonical(), end.port()));
        let mut link =
            Link::down(Socket::new(stream), (proto == Proto::Https).then_some(&self.tls)).map_err(io::Error::other)?;
        // The kernel immediately reports the socket as writable, and with that event whether it is readable.
        let token = Source::Client(Client::Down(self.downs.vacant_key())).token();
        self.registry.register(&mut link.socket.stream, token, Interest::READABLE | Interest::WRITABLE)?;
        self.counts.accepted += 1;
        self.counts.open += 1;
        let peer = Peer { ends: Ends { client, server }, port: addr.port(), proto, carrier: Carrier::Connection };
        let index = self.add_down(Transport::Link(link), peer, pressure);
        self.drive(index);
        Ok(())
    }

    /// Reads the PROXY header and no byte more, since TLS may follow. Returns whether it made progress.
    pub(super) fn read_preamble(&mut self, index: usize) -> bool {
        let Some(Down { transport: Transport::Link(Link { socket, .. }), session, awaits_preamble, .. }) =
            self.downs.get_mut(index)
        else {
            return false;
        };
        let mut bytes = [0; PREAMBLE_BYTES_MAX];
        let event = match socket.take(0, |stream| stream.peek(&mut bytes)).map(|n| preamble::parse(&bytes[..n])) {
            Err(error) if is_wait(&error) => return false,
            Ok(Preamble::Incomplete) if !socket.is_closed => return false,
            Ok(Preamble::Whole(len, ends)) if socket.read_exact(&mut bytes[..len]).is_ok() => {
                *awaits_preamble = false;
                ends.into_iter().for_each(|ends| session.locate(ends));
                Event::Begin
            }
            // A load balancer's health check connects and closes.
            Ok(Preamble::Incomplete) | Err(_) => Event::Failed(Side::Down),
            Ok(_) => {
                let cause = "no valid PROXY header from an address in proxy_protocol_from".to_owned();
                let mut record = Record::refused(&session.peer(), ("", ""), 400, cause, &mut self.rng);
                self.record(&mut record);
                Event::Failed(Side::Down)
            }
        };
        self.feed(index, event);
        true
    }
}

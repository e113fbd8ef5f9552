//! DNS over TCP, for answers that are too long for UDP. Uses one thread per connection, for a small number of connections.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use os::signal::Shutdown;

use super::aliases::Aliases;
use super::upstreams::Upstreams;
use crate::core::dns::{Outcome, Scope, Transport, conclude, server_failure};
use crate::core::upstream::{answers, is_refusal, timeout};
use crate::limits::{
    HELD_CONNECTIONS_MAX, HOLD_RETRY, HOLD_TIMEOUT, SHUTDOWN_CHECK, TCP_CONNECTIONS_MAX,
    TCP_CONNECTIONS_PER_CLIENT_MAX, TCP_IDLE, TCP_QUESTIONS_MAX,
};
use crate::watch::View;

pub(super) struct Server {
    listener: TcpListener,
    view: View,
    aliases: Aliases,
    upstreams: Upstreams,
    shutdown: Shutdown,
    clients: Clients,
    /// Connections over a limit, while the view is new.
    held: VecDeque<(TcpStream, SocketAddr)>,
}

impl Server {
    pub(super) fn new(
        listener: TcpListener,
        view: View,
        aliases: Aliases,
        upstreams: Upstreams,
        shutdown: Shutdown,
    ) -> Server {
        Server { listener, view, aliases, upstreams, shutdown, clients: Clients::default(), held: VecDeque::new() }
    }

    pub(super) fn run(mut self) {
        while !self.shutdown.asked() {
            let _ = self
                .shutdown
                .wait_readable(self.listener.as_fd(), if self.held.is_empty() { TCP_IDLE } else { HOLD_RETRY });
            for (stream, client) in std::mem::take(&mut self.held) {
                self.serve(stream, client);
            }
            // Also after the shutdown: closing the listener would reset the connections in its backlog.
            for _ in 0..TCP_CONNECTIONS_MAX {
                match self.listener.accept() {
                    Ok((stream, client)) => self.serve(stream, client),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) => {
                        // Out of descriptors, mostly: without a pause this would spin until some are free.
                        log::warn!(error:% = error; "DNS connection not accepted");
                        os::clock::pause(SHUTDOWN_CHECK);
                        break;
                    }
                }
            }
        }
    }

    /// One connection too many is closed unanswered, except in the burst after a start.
    fn serve(&mut self, stream: TcpStream, client: SocketAddr) {
        let Some(slot) = self.clients.enter(client.ip()) else {
            if self.view.is_new() && self.held.len() < HELD_CONNECTIONS_MAX {
                self.held.push_back((stream, client));
            }
            return;
        };
        let mut connection =
            Connection { view: self.view.clone(), aliases: self.aliases.clone(), upstreams: self.upstreams.clone() };
        let served = os::thread::spawn("dns-client", move || {
            let _slot = slot;
            // If the daemon exits meanwhile, the client gets a reset. glibc retries after that, but not after an orderly close.
            let set_reset = |l_onoff| setsockopt(&stream, sockopt::Linger, &nix::libc::linger { l_onoff, l_linger: 0 });
            let _ = set_reset(1);
            if let Err(error) = connection.serve(&stream, client.ip()) {
                log::debug!(client:% = client, error:% = error; "DNS connection ended");
            }
            let _ = set_reset(0);
        });
        if let Err(error) = served {
            log::warn!(error:% = error; "no thread for a DNS connection");
        }
    }
}

struct Connection {
    view: View,
    aliases: Aliases,
    upstreams: Upstreams,
}

impl Connection {
    fn serve(&mut self, stream: &TcpStream, client: IpAddr) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(TCP_IDLE))?;
        stream.set_write_timeout(Some(TCP_IDLE))?;
        for _ in 0..TCP_QUESTIONS_MAX {
            let Some(query) = read_message(stream)? else { return Ok(()) };
            let outcome = os::clock::wait_for(HOLD_TIMEOUT, || {
                let is_loaded = self.view.is_loaded();
                let outcome = self.aliases.answer(&self.view, client, &query, Transport::Tcp);
                (is_loaded || matches!(outcome, Outcome::Drop(_) | Outcome::Forward(Scope::Outside))).then_some(outcome)
            });
            let reply = match outcome {
                Some(Outcome::Reply(bytes)) => Some(bytes),
                Some(Outcome::Drop(_)) => None,
                Some(Outcome::Forward(scope)) => conclude(&query, scope, self.forward(&query, scope)),
                None => server_failure(&query),
            };
            let Some(reply) = reply else { return Ok(()) };
            write_message(stream, &reply)?;
        }
        Ok(())
    }

    fn forward(&mut self, query: &[u8], scope: Scope) -> Option<Vec<u8>> {
        let mut refusal = None;
        for upstream in self.upstreams.list().to_vec() {
            match ask(upstream, query, timeout(scope)) {
                Ok(reply) if !is_refusal(&reply) => return Some(reply),
                Ok(reply) => refusal = Some(reply),
                Err(error) => log::debug!(upstream:% = upstream, error:% = error; "resolver did not answer"),
            }
        }
        refusal
    }
}

fn ask(upstream: SocketAddr, query: &[u8], timeout: Duration) -> io::Result<Vec<u8>> {
    let stream = TcpStream::connect_timeout(&upstream, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    write_message(&stream, query)?;
    let reply = read_message(&stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    if !answers(query, &reply) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it answered another question"));
    }
    Ok(reply)
}

/// `None` at an orderly end.
pub(super) fn read_message(mut stream: impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 2];
    match stream.read_exact(&mut length) {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => return Err(error),
    }
    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut message)?;
    Ok(Some(message))
}

/// In one write, so that it is one segment: some clients read the length and expect the rest at once.
pub(super) fn write_message(mut stream: &TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let mut bytes = length.to_be_bytes().to_vec();
    bytes.extend_from_slice(message);
    stream.write_all(&bytes)
}

/// Connection counts by client.
#[derive(Clone, Debug, Default)]
pub(super) struct Clients {
    connected: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// A connection slot, released on drop.
pub(super) struct Slot {
    clients: Clients,
    client: IpAddr,
}

impl Clients {
    pub(super) fn enter(&self, client: IpAddr) -> Option<Slot> {
        let mut connected = self.lock();
        let of_client = connected.get(&client).copied().unwrap_or(0);
        if connected.values().sum::<usize>() >= TCP_CONNECTIONS_MAX || of_client >= TCP_CONNECTIONS_PER_CLIENT_MAX {
            return None;
        }
        connected.insert(client, of_client + 1);
        Some(Slot { clients: self.clone(), client })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut connected = self.clients.lock();
        if let Some(count) = connected.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                connected.remove(&self.client);
            }
        }
    }
}

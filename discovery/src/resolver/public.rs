//! The name server of the cluster's public domains, on one address. It answers from memory and forwards nothing.

use std::io;
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use os::signal::Shutdown;

use super::tcp::{Clients, read_message, write_message};
use super::{ResolverError, Sockets};
use crate::core::dns::Transport;
use crate::core::dns::public::{RateLimit, Zones, answer};
use crate::limits::{DNS_UDP_BYTES_MAX, SHUTDOWN_CHECK, TCP_IDLE, TCP_QUESTIONS_MAX};

/// The longest wait for a query. A shutdown ends it.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The time after which a TCP connection is closed, so that slow clients do not keep the few that there are.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The data that name servers answer from. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct NameServer(Arc<RwLock<Zones>>);

impl NameServer {
    /// Replace the data.
    pub fn set(&self, zones: Zones) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = zones;
    }

    /// Answer on these sockets until `shutdown`.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn serve(&self, sockets: Sockets, shutdown: &Shutdown) -> Result<(), ResolverError> {
        let Sockets { udp, tcp, .. } = sockets;
        let failed = |source| ResolverError::Thread { source };
        let (server, until) = (self.clone(), shutdown.clone());
        os::thread::spawn("names-udp", move || server.serve_udp(&udp, &until)).map_err(failed)?;
        let (server, until) = (self.clone(), shutdown.clone());
        os::thread::spawn("names-tcp", move || server.accept(&tcp, &until)).map(drop).map_err(failed)
    }

    fn answer(&self, message: &[u8], transport: Transport, is_limited: bool) -> Option<Vec<u8>> {
        answer(&self.0.read().unwrap_or_else(PoisonError::into_inner), message, transport, is_limited)
    }

    fn serve_udp(&self, socket: &UdpSocket, shutdown: &Shutdown) {
        let mut limit = RateLimit::new(os::entropy::seed());
        let mut buffer = [0; DNS_UDP_BYTES_MAX];
        while !shutdown.asked() {
            let Ok((length, client)) = socket.recv_from(&mut buffer) else {
                let _ = shutdown.wait_readable(socket.as_fd(), IDLE_TIMEOUT);
                continue;
            };
            let is_limited = !limit.admits(os::clock::now().millis() / 1_000, client.ip());
            if let Some(reply) = self.answer(&buffer[..length], Transport::Udp, is_limited) {
                // The client repeats a query whose reply is lost.
                let _ = socket.send_to(&reply, client);
            }
        }
    }

    fn accept(&self, listener: &TcpListener, shutdown: &Shutdown) {
        let clients = Clients::default();
        while !shutdown.asked() {
            match listener.accept() {
                Ok((stream, client)) => {
                    let Some(slot) = clients.enter(client.ip()) else { continue };
                    let server = self.clone();
                    // Without a thread, the connection is closed unanswered.
                    let _ = os::thread::spawn("names-client", move || drop((server.serve_tcp(&stream), slot)));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    let _ = shutdown.wait_readable(listener.as_fd(), IDLE_TIMEOUT);
                }
                Err(_) => os::clock::pause(SHUTDOWN_CHECK),
            }
        }
    }

    fn serve_tcp(&self, stream: &TcpStream) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        stream.set_write_timeout(Some(TCP_IDLE))?;
        let mut reader = Deadline { stream, until: os::clock::now().after(CONNECTION_TIMEOUT) };
        for _ in 0..TCP_QUESTIONS_MAX {
            let Some(reply) = read_message(&mut reader)?.and_then(|query| self.answer(&query, Transport::Tcp, false))
            else {
                break;
            };
            write_message(stream, &reply)?;
        }
        Ok(())
    }
}

/// A stream whose reads fail from a given time on.
struct Deadline<'a> {
    stream: &'a TcpStream,
    until: stdx::Instant,
}

impl io::Read for Deadline<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A timeout of zero is an error.
        self.stream.set_read_timeout(Some(self.until.since(os::clock::now())))?;
        self.stream.read(buffer)
    }
}

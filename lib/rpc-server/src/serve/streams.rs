//! HTTP/2, for gRPC. The connection's thread moves bytes; each stream is handled on its own thread, as one HTTP/1.1 exchange over a
//! socket pair.
//!
//! An unauthenticated client cannot hold a stream open: only gRPC methods are reachable, and a refusal is a single head, which flow
//! control cannot delay.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use http2::limits::FRAME_BYTES_MAX;
use http2::{Connection, Read, StreamEvent, StreamId};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use os::signal::Shutdown;
use rpc::wire::Wire;
use stdx::Instant;

use super::exchange::WRITE_STALL;
use super::{CONNECTIONS_MAX, Exchange, IDLE_TIMEOUT, Service};
use crate::accept::Connections;

/// Streams count as connections, and are refused early enough to leave capacity for those.
const OPEN_MAX: usize = CONNECTIONS_MAX / 4 * 3;

/// The response to a refused stream; gRPC clients retry on it.
const BUSY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n";

/// How long a client may still open streams after GOAWAY.
const LEAVE_WAIT: Duration = Duration::from_secs(1);

/// Serve a connection whose preface is in `wire`, until it ends.
pub(super) fn serve<S: Send + Sync + 'static>(
    service: &Arc<Service<S>>,
    wire: Wire<UnixStream>,
    connections: &Connections,
    shutdown: &Shutdown,
) {
    let start = || {
        if connections.open() >= OPEN_MAX {
            return None;
        }
        let (ours, theirs) = UnixStream::pair().ok()?;
        ours.set_nonblocking(true).and_then(|()| theirs.set_read_timeout(Some(IDLE_TIMEOUT))).ok()?;
        let service = Arc::clone(service);
        let handler = move || {
            answer(&service, theirs);
            Ok(())
        };
        connections.spawn(handler).ok().map(|()| ours)
    };
    let (socket, early) = wire.into_parts();
    let mut bridge = Bridge { socket, connection: Connection::server(), pipes: BTreeMap::new() };
    bridge.receive(&early);
    if let Err(error) = bridge.run(start, shutdown) {
        log::debug!(error:% = error; "HTTP/2 connection lost");
    }
}

fn answer<S: Send + Sync + 'static>(service: &Service<S>, socket: UnixStream) {
    let Ok(input) = socket.try_clone() else { return };
    let mut wire = Wire::new(socket);
    let Ok(Some(Ok(head))) = wire.request() else { return };
    let mut wire = Some(wire);
    let Ok(mut exchange) = Exchange::new(&mut wire, &head) else { return };
    match exchange.grpc {
        Some(_) => service.answer_or_fail(head, &mut exchange),
        None => exchange.whole(505, "text/plain", b""),
    }
    // The connection discards the rest of the request, and no thread has to wait for it.
    let _ = input.shutdown(std::net::Shutdown::Read);
    exchange.finish();
}

struct Bridge {
    socket: UnixStream,
    connection: Connection,
    pipes: BTreeMap<StreamId, Pipe>,
}

impl Bridge {
    /// `start` gives the socket on which a new stream is answered.
    fn run(&mut self, start: impl Fn() -> Option<UnixStream>, shutdown: &Shutdown) -> io::Result<()> {
        self.socket.set_nonblocking(true)?;
        let mut space = vec![0; FRAME_BYTES_MAX];
        let (mut used_at, mut warned_at) = (os::clock::now(), None::<Instant>);
        loop {
            let now = os::clock::now();
            if !self.pipes.is_empty() {
                used_at = now;
            }
            if warned_at
                .map_or(shutdown.asked() || now.since(used_at) >= IDLE_TIMEOUT, |at| now.since(at) >= LEAVE_WAIT)
            {
                self.connection.go_away();
                warned_at = Some(now);
            }
            if !self.connection.pending().is_empty() {
                let written = unless_blocked(self.socket.write(self.connection.pending()))?;
                self.connection.wrote(written.unwrap_or(0));
            }
            let is_flushed = self.connection.pending().is_empty();
            if self.connection.is_over() && (is_flushed || now.since(used_at) >= WRITE_STALL) {
                return Ok(());
            }
            if self.connection.wants_read() {
                match unless_blocked(self.socket.read(&mut space))? {
                    Some(0) => return Ok(()),
                    Some(got) => self.receive(&space[..got]),
                    None => {}
                }
            }
            self.carry(&start, &mut space);
            match warned_at {
                None => self.wait(Some(shutdown), WRITE_STALL)?,
                Some(_) => self.wait(None, LEAVE_WAIT)?,
            }
        }
    }

    fn receive(&mut self, bytes: &[u8]) {
        if let Err(error) = self.connection.receive(os::clock::now(), bytes) {
            log::debug!(error:% = error; "HTTP/2 protocol error");
        }
    }

    /// Move what can be moved of all streams.
    fn carry(&mut self, start: impl Fn() -> Option<UnixStream>, space: &mut [u8]) {
        let Bridge { connection, pipes, .. } = self;
        while let Some(news) = connection.next_event() {
            match news {
                StreamEvent::Opened(id) => match start() {
                    Some(socket) => drop(pipes.insert(id, Pipe::new(socket))),
                    None => {
                        // It is closed whether or not it takes this.
                        let _ = connection.write(id, BUSY);
                        connection.close(id);
                    }
                },
                StreamEvent::Reset(id) => {
                    pipes.remove(&id);
                    connection.close(id);
                }
                StreamEvent::Ready(_) => {}
            }
        }
        pipes.retain(|id, pipe| {
            let goes_on =
                pipe.reply(connection, *id, space).and_then(|()| pipe.request(connection, *id, space)).is_some();
            if !goes_on {
                connection.close(*id);
            }
            goes_on
        });
    }

    fn wait(&self, shutdown: Option<&Shutdown>, limit: Duration) -> io::Result<()> {
        let wire = (self.socket.as_fd(), self.connection.wants_read(), !self.connection.pending().is_empty());
        let pipes =
            self.pipes.values().map(|pipe| (pipe.socket.as_fd(), pipe.reply.is_empty(), !pipe.request.is_empty()));
        let all = pipes.chain([wire]).chain(shutdown.map(|shutdown| (shutdown.as_fd(), true, false)));
        let flag = |flag, is_wanted| if is_wanted { flag } else { PollFlags::empty() };
        // One of which nothing is wanted is left out: that it is closed would be told again and again.
        let mut fds: Vec<PollFd<'_>> = all
            .filter(|(_, read, write)| *read || *write)
            .map(|(fd, read, write)| PollFd::new(fd, flag(PollFlags::POLLIN, read) | flag(PollFlags::POLLOUT, write)))
            .collect();
        match poll(&mut fds, PollTimeout::try_from(limit).unwrap_or(PollTimeout::MAX)) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// The socket to a stream's thread, which sees a disconnect when this is dropped.
struct Pipe {
    socket: UnixStream,
    /// Bytes read from one side and not yet written to the other. Reading pauses until they are.
    request: Vec<u8>,
    reply: Vec<u8>,
    /// When `reply` was read.
    replied_at: Instant,
}

impl Pipe {
    fn new(socket: UnixStream) -> Pipe {
        Pipe { socket, request: Vec::new(), reply: Vec::new(), replied_at: os::clock::now() }
    }

    /// Pass on some of the reply; `None` when the stream is over.
    fn reply(&mut self, connection: &mut Connection, id: StreamId, space: &mut [u8]) -> Option<()> {
        if self.reply.is_empty() {
            match unless_blocked(self.socket.read(space)).ok()? {
                Some(0) => return None,
                Some(got) => (self.reply, self.replied_at) = (space[..got].to_vec(), os::clock::now()),
                None => return Some(()),
            }
        }
        let taken = connection.write(id, &self.reply).ok()?;
        self.reply.drain(..taken);
        (os::clock::now().since(self.replied_at) < WRITE_STALL).then_some(())
    }

    /// Pass on what there is of the request; `None` when the stream is over.
    fn request(&mut self, connection: &mut Connection, id: StreamId, space: &mut [u8]) -> Option<()> {
        loop {
            if self.request.is_empty() {
                match connection.read(id, space).ok()? {
                    Read::Bytes(got) => self.request.extend_from_slice(&space[..got]),
                    Read::Wait => return Some(()),
                    Read::End => return None,
                }
            }
            match unless_blocked(self.socket.write(&self.request)) {
                Ok(Some(taken)) => drop(self.request.drain(..taken)),
                Ok(None) => return Some(()),
                // Who reads no further may have said why.
                Err(_) => self.request.clear(),
            }
        }
    }
}

fn unless_blocked(moved: io::Result<usize>) -> io::Result<Option<usize>> {
    match moved {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
        other => other.map(Some),
    }
}

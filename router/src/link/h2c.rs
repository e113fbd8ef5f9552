//! HTTP/2 between a session and a backend's socket.
//!
//! A connection carries one stream at a time, and is pooled like an HTTP/1.1 connection: one client's slowness or resets do not affect
//! another, and a backend is drained in the same way.

use std::io::{self, ErrorKind, Read as _, Write as _};

use http2::{Connection, StreamId};
use router_core::limits::BUFFER_BYTES;
use stdx::Instant;

use super::{Socket, is_wait, or_later, read_stream, write_stream};
use crate::limits::ROUNDS_MAX;

pub(super) struct H2c {
    connection: Connection,
    stream: Option<StreamId>,
}

impl H2c {
    pub(super) fn new() -> Box<H2c> {
        Box::new(H2c { connection: Connection::client(), stream: None })
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.connection.held_bytes()
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.stream.is_some_and(|id| self.connection.is_cancelled(id))
    }

    pub(super) fn read(&mut self, socket: &mut Socket, now: Instant, space: &mut [u8]) -> io::Result<usize> {
        let id = self.stream()?;
        match read_stream(&mut self.connection, id, space) {
            // The response carries its own framing, and the connection stays open.
            Ok(0) => Err(ErrorKind::WouldBlock.into()),
            Err(error) if is_wait(&error) => self.receive(socket, now, space).and(Err(ErrorKind::Interrupted.into())),
            read => read,
        }
    }

    pub(super) fn write(&mut self, socket: &mut Socket, now: Instant, parts: [&[u8]; 2]) -> io::Result<usize> {
        or_later(self.flush(socket))?;
        let taken = self.stream().and_then(|id| write_stream(&mut self.connection, id, parts))?;
        // Window updates and pings are read even while the session is not reading the response.
        if taken == 0 && socket.is_readable && !socket.is_closed {
            return self.receive(socket, now, &mut [0; BUFFER_BYTES]).and(Err(ErrorKind::Interrupted.into()));
        }
        // The next round sends it, with whatever else there is by then.
        Ok(taken)
    }

    /// Closes the stream and processes pending frames. Returns whether the connection can open another stream.
    pub(super) fn rest(&mut self, socket: &mut Socket, now: Instant) -> bool {
        if let Some(id) = self.stream.take() {
            self.connection.close(id);
        }
        let end = (0..ROUNDS_MAX).find_map(|_| self.receive(socket, now, &mut [0; 512]).err());
        end.is_some_and(|error| is_wait(&error)) && self.flush(socket).is_ok() && self.connection.can_open()
    }

    fn stream(&mut self) -> io::Result<StreamId> {
        self.stream = self.stream.or_else(|| self.connection.open());
        self.stream.ok_or(ErrorKind::ConnectionReset.into())
    }

    fn receive(&mut self, socket: &mut Socket, now: Instant, scratch: &mut [u8]) -> io::Result<()> {
        if !self.connection.wants_read() {
            return Err(ErrorKind::WouldBlock.into());
        }
        match socket.read(scratch)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            n => self.connection.receive(now, &scratch[..n]).map_err(|error| {
                io::Error::other(format!("HTTP/2: {error}; the route has h2c=on, so the app must speak HTTP/2"))
            })?,
        }
        // The one stream is looked at anyway.
        while self.connection.next_event().is_some() {}
        Ok(())
    }

    fn flush(&mut self, socket: &mut Socket) -> io::Result<()> {
        while !self.connection.pending().is_empty() {
            let n = socket.write(self.connection.pending())?;
            self.connection.wrote(n);
        }
        Ok(())
    }
}

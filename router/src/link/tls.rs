//! TLS between a client's socket and its session.

use std::io::{self, ErrorKind, IoSlice, Read as _, Write as _};
use std::net::Shutdown;
use std::sync::Arc;

use router_core::{Buffer, BufferPool};
use rustls::{ServerConfig, ServerConnection};

use super::{Socket, is_wait, or_later};
use crate::limits::{TLS_BUFFER_BYTES, TLS_SESSION_BYTES};

pub(super) struct Tls {
    session: ServerConnection,
    /// Records not yet passed to rustls, which by itself would read only 4 KiB at a time.
    input: Buffer,
    /// Bytes may be left here, where the kernel knows nothing of them.
    pub(super) may_have_more: bool,
    /// Bytes that have come since the last plain one: rustls keeps them until a record or a message of the handshake is whole.
    unfinished: usize,
    /// Plain bytes that were taken, whose records the kernel does not have in full. They count as written when it has: a connection
    /// that is closed after its last answer must not take the end of it along.
    owed: usize,
    /// Whether to shut down the sending side after the pending output.
    ends: bool,
}

impl Tls {
    pub(super) fn new(settings: &Arc<ServerConfig>) -> Result<Box<Tls>, rustls::Error> {
        let mut session = ServerConnection::new(Arc::clone(settings))?;
        session.set_buffer_limit(Some(TLS_BUFFER_BYTES));
        Ok(Box::new(Tls {
            session,
            input: Buffer::default(),
            may_have_more: false,
            unfinished: 0,
            owed: 0,
            ends: false,
        }))
    }

    pub(super) fn protocol(&self) -> Option<&[u8]> {
        self.session.alpn_protocol()
    }

    pub(super) fn server_name(&self) -> Option<&str> {
        self.session.server_name()
    }

    pub(super) fn held_bytes(&self) -> usize {
        TLS_SESSION_BYTES + self.input.held_bytes() + self.unfinished + self.owed
    }

    pub(super) fn read(&mut self, socket: &mut Socket, space: &mut [u8], pool: &mut BufferPool) -> io::Result<usize> {
        let result = self.decrypt(socket, space, pool);
        self.may_have_more = !self.input.is_empty() || !result.as_ref().is_err_and(is_wait);
        self.input.release(pool);
        result
    }

    fn decrypt(&mut self, socket: &mut Socket, space: &mut [u8], pool: &mut BufferPool) -> io::Result<usize> {
        let mut has_asked = false;
        loop {
            match self.session.reader().read(space) {
                Err(error) if is_wait(&error) => {}
                taken => return taken.inspect(|_| self.unfinished = 0),
            }
            if self.input.is_empty() {
                // Records that hold nothing for the session must not keep the others from their turn.
                if std::mem::replace(&mut has_asked, true) || !socket.is_readable {
                    return Err(if socket.is_readable { ErrorKind::Interrupted } else { ErrorKind::WouldBlock }.into());
                }
                match socket.read(self.input.space(pool))? {
                    // EOF without `close_notify` is accepted, because HTTP frames its own messages.
                    0 => return Ok(0),
                    n => self.input.fill(n),
                }
            }
            let taken = self.session.read_tls(&mut self.input.filled())?;
            self.input.consume(taken);
            self.unfinished += taken;
            if let Err(error) = self.session.process_new_packets() {
                // Send the alert, which carries the reason.
                or_later(self.flush(socket))?;
                return Err(io::Error::new(ErrorKind::InvalidData, error));
            }
        }
    }

    pub(super) fn write(&mut self, socket: &mut Socket, parts: [&[u8]; 2]) -> io::Result<usize> {
        if self.owed == 0 && parts.iter().any(|part| !part.is_empty()) {
            self.owed = self.session.writer().write_vectored(&parts.map(IoSlice::new))?;
        }
        self.flush(socket)?;
        Ok(std::mem::take(&mut self.owed))
    }

    pub(super) fn end(&mut self, socket: &mut Socket) -> io::Result<()> {
        self.ends = true;
        self.say_goodbye(socket)
    }

    pub(super) fn say_goodbye(&mut self, socket: &mut Socket) -> io::Result<()> {
        self.session.send_close_notify();
        self.flush(socket)
    }

    fn flush(&mut self, socket: &mut Socket) -> io::Result<()> {
        while self.session.wants_write() {
            if self.session.write_tls(socket)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        if std::mem::take(&mut self.ends) { socket.stream.shutdown(Shutdown::Write) } else { Ok(()) }
    }
}

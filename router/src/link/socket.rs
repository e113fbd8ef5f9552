//! A socket that remembers what the kernel last said of it, so that no call is made in vain.
//!
//! Bytes move by plain system calls: those of the C library make each a point of cancellation, with two atomic operations.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use mio::net::TcpStream;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, recv, send, sendmsg};

pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    pub(crate) is_readable: bool,
    is_writable: bool,
    /// The peer has closed: a short read does not mean that there is no more.
    pub(crate) is_closed: bool,
    /// The kernel waits for more before it sends the last bytes.
    holds_back: bool,
}

impl Socket {
    pub(crate) fn new(stream: TcpStream) -> Socket {
        Socket { stream, is_readable: false, is_writable: true, is_closed: false, holds_back: false }
    }

    /// Only a hint, as it may be of an earlier socket with the same token: the next call says what is so.
    pub(crate) fn note(&mut self, event: &mio::event::Event) {
        self.is_closed |= event.is_read_closed() || event.is_error();
        self.is_readable |= event.is_readable() || self.is_closed;
        self.is_writable |= event.is_writable() || event.is_error();
    }

    /// Take bytes by `call`. Fewer than `room` were all that there was (epoll(7)).
    pub(crate) fn take(
        &mut self,
        room: usize,
        call: impl FnOnce(&TcpStream) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if !self.is_readable {
            return Err(ErrorKind::WouldBlock.into());
        }
        let result = call(&self.stream);
        self.is_readable = matches!(result, Ok(n) if n >= room || self.is_closed);
        result
    }

    /// Give bytes by `call`. Fewer than `all` have left the kernel no room for more.
    pub(crate) fn give(&mut self, all: usize, call: impl FnOnce(&TcpStream) -> io::Result<usize>) -> io::Result<usize> {
        if !self.is_writable {
            return Err(ErrorKind::WouldBlock.into());
        }
        let result = call(&self.stream);
        self.is_writable = matches!(result, Ok(n) if n >= all);
        self.holds_back &= result.is_err();
        result
    }

    /// Write what more bytes or the end of the connection are about to follow, so that they share a packet.
    pub(crate) fn write_more(&mut self, parts: [&[u8]; 2]) -> io::Result<usize> {
        self.send_all(&parts.map(IoSlice::new), SendFlags::MORE).inspect(|_| self.holds_back = true)
    }

    fn send_all(&mut self, parts: &[IoSlice<'_>], flags: SendFlags) -> io::Result<usize> {
        let all = parts.iter().map(|part| part.len()).sum();
        self.give(all, |stream| {
            Ok(sendmsg(stream, parts, &mut SendAncillaryBuffer::default(), flags | SendFlags::NOSIGNAL)?)
        })
    }

    /// Send what was held back, if nothing has followed it after all (tcp(7), `TCP_NODELAY`).
    pub(crate) fn push(&mut self) {
        if std::mem::take(&mut self.holds_back) {
            let _ = self.stream.set_nodelay(true);
        }
    }
}

impl Read for Socket {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.take(space.len(), |stream| Ok(recv(stream, space, RecvFlags::empty())?.0))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.give(bytes.len(), |stream| Ok(send(stream, bytes, SendFlags::NOSIGNAL)?))
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match parts {
            [only] => self.write(only),
            _ => self.send_all(parts, SendFlags::empty()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

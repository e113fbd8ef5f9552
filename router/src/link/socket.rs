//! A socket that remembers what the kernel last said of it, so that no call is made in vain.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::AsRawFd as _;

use mio::net::TcpStream;
use nix::sys::socket::{MsgFlags, send};

pub(crate) struct Socket {
    pub(crate) stream: TcpStream,
    pub(crate) is_readable: bool,
    is_writable: bool,
    /// The peer has closed: a short read does not mean that there is no more.
    pub(crate) is_closed: bool,
}

impl Socket {
    pub(crate) fn new(stream: TcpStream) -> Socket {
        Socket { stream, is_readable: false, is_writable: true, is_closed: false }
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
        result
    }

    /// Write what the end of the connection follows at once: both leave in one packet.
    pub(crate) fn write_last(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let flags = MsgFlags::MSG_NOSIGNAL | MsgFlags::from_bits_retain(nix::libc::MSG_MORE);
        self.give(bytes.len(), |stream| Ok(send(stream.as_raw_fd(), bytes, flags)?))
    }
}

impl Read for Socket {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        self.take(space.len(), |mut stream| stream.read(space))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.give(bytes.len(), |mut stream| stream.write(bytes))
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match parts {
            [only] => self.write(only),
            _ => self.give(parts.iter().map(|part| part.len()).sum(), |mut stream| stream.write_vectored(parts)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

//! A session's view of a connection: a two-way byte stream, independent of the wire protocol.

mod h2c;
mod socket;
mod tls;

use std::io::{self, IoSlice, Read as _, Write as _};
use std::net::Shutdown;
use std::sync::Arc;

use nix::sys::socket::{setsockopt, sockopt};
use router_core::{BackendProtocol, BufferPool};
use rustls::ServerConfig;
use stdx::Instant;

use self::h2c::H2c;
pub(crate) use self::socket::Socket;
use self::tls::Tls;

/// A non-blocking connection to a client or a backend. An operation that cannot proceed returns `WouldBlock`.
pub(crate) struct Link {
    pub(crate) socket: Socket,
    layer: Layer,
}

enum Layer {
    None,
    Tls(Box<Tls>),
    H2c(Box<H2c>),
}

/// How thoroughly to check an idle connection, depending on the cost of finding it dead.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LivenessCheck {
    /// Rely on the readiness events received so far.
    Cached,
    /// Read from the socket to be sure.
    Fresh,
}

impl Link {
    /// To a client; it speaks TLS when there are settings for that.
    pub(crate) fn down(socket: Socket, tls: Option<&Arc<ServerConfig>>) -> Result<Link, rustls::Error> {
        Ok(Link { socket, layer: tls.map(Tls::new).transpose()?.map_or(Layer::None, Layer::Tls) })
    }

    /// To a backend.
    pub(crate) fn up(socket: Socket, backend_protocol: BackendProtocol) -> Link {
        Link {
            socket,
            layer: if backend_protocol == BackendProtocol::H2c { Layer::H2c(H2c::new()) } else { Layer::None },
        }
    }

    /// The socket, if the session's bytes go over it as they are.
    pub(crate) fn bare(&mut self) -> Option<&mut Socket> {
        matches!(self.layer, Layer::None).then_some(&mut self.socket)
    }

    /// Returns the protocol negotiated by ALPN.
    pub(crate) fn protocol(&self) -> Option<&[u8]> {
        if let Layer::Tls(tls) = &self.layer { tls.protocol() } else { None }
    }

    /// Returns the requested server name and the cause, if `error` is a refusal by this side's TLS.
    pub(crate) fn tls_refusal(&self, error: &io::Error) -> Option<(&str, String)> {
        let Layer::Tls(tls) = &self.layer else { return None };
        match error.get_ref()?.downcast_ref()? {
            rustls::Error::AlertReceived(_) => None,
            error => Some((tls.server_name().unwrap_or(""), format!("TLS: {error}"))),
        }
    }

    /// Whether a read may succeed, so that a buffer is worth allocating.
    pub(crate) fn may_read(&self) -> bool {
        match &self.layer {
            Layer::None => self.socket.is_readable,
            Layer::Tls(tls) => self.socket.is_readable || tls.may_have_more,
            Layer::H2c(_) => true,
        }
    }

    /// Reads bytes; 0 is end of stream. `Interrupted` means that the layer made progress without yielding bytes.
    pub(crate) fn read(&mut self, now: Instant, space: &mut [u8], pool: &mut BufferPool) -> io::Result<usize> {
        match &mut self.layer {
            Layer::None => self.socket.read(space),
            Layer::Tls(tls) => tls.read(&mut self.socket, space, pool),
            Layer::H2c(h2c) => h2c.read(&mut self.socket, now, space),
        }
    }

    /// Writes as many bytes as are accepted, along with the layer's own output. After `WouldBlock` the next call must begin with
    /// the same bytes.
    pub(crate) fn write(&mut self, now: Instant, parts: [&[u8]; 2]) -> io::Result<usize> {
        match (&mut self.layer, parts) {
            (Layer::None, [[], []]) => Ok(0),
            (Layer::None, [only, []] | [[], only]) => self.socket.write(only),
            (Layer::None, _) => self.socket.write_vectored(&parts.map(IoSlice::new)),
            (Layer::Tls(tls), _) => tls.write(&mut self.socket, parts),
            (Layer::H2c(h2c), _) => h2c.write(&mut self.socket, now, parts),
        }
    }

    /// Shuts down the sending side. This fails only if the peer is gone, which the next read reports too.
    pub(crate) fn end(&mut self) {
        let _ = match &mut self.layer {
            Layer::Tls(tls) => tls.end(&mut self.socket),
            Layer::None | Layer::H2c(_) => self.socket.stream.shutdown(Shutdown::Write),
        };
    }

    /// Closes the connection. With TLS it sends `close_notify` if the socket buffer has space (RFC 8446 6.1).
    pub(crate) fn close(mut self) {
        if let Layer::Tls(tls) = &mut self.layer {
            let _ = tls.say_goodbye(&mut self.socket);
        }
    }

    /// Makes the close send a reset, so that the peer detects the truncation. Nothing may be written afterwards.
    pub(crate) fn reset(&mut self) {
        self.socket.push();
        self.layer = Layer::None;
        let _ = setsockopt(&self.socket.stream, sockopt::Linger, &nix::libc::linger { l_onoff: 1, l_linger: 0 });
    }

    /// Whether a read has failed because the backend called the request off.
    pub(crate) fn is_cancelled(&self) -> bool {
        matches!(&self.layer, Layer::H2c(h2c) if h2c.is_cancelled())
    }

    /// Whether an idle backend connection can carry a request. One that sent unsolicited data cannot.
    pub(crate) fn is_sound(&mut self, now: Instant, check: LivenessCheck) -> bool {
        self.socket.is_readable |= check == LivenessCheck::Fresh;
        match &mut self.layer {
            Layer::H2c(h2c) => h2c.rest(&mut self.socket, now),
            Layer::None | Layer::Tls(_) => self.socket.read(&mut [0]).is_err_and(|error| is_wait(&error)),
        }
    }

    /// Bytes of memory that it takes beside the session's buffers.
    pub(crate) fn held_bytes(&self) -> usize {
        match &self.layer {
            Layer::None => 0,
            Layer::Tls(tls) => tls.held_bytes(),
            Layer::H2c(h2c) => h2c.held_bytes(),
        }
    }
}

pub(crate) fn is_wait(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::WouldBlock
}

/// Ignores `WouldBlock`, for writes that can happen later.
fn or_later(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if is_wait(&error) { Ok(()) } else { Err(error) })
}

/// Read a stream of HTTP/2 as a socket is read.
pub(crate) fn read_stream(
    connection: &mut http2::Connection,
    id: http2::StreamId,
    space: &mut [u8],
) -> io::Result<usize> {
    match connection.read(id, space) {
        Ok(http2::Read::Bytes(n)) => Ok(n),
        Ok(http2::Read::End) => Ok(0),
        Ok(http2::Read::Wait) => Err(io::ErrorKind::WouldBlock.into()),
        Err(http2::Reset) => Err(stream_error(connection, id)),
    }
}

/// The cause of a stream's reset.
pub(crate) fn stream_error(connection: &http2::Connection, id: http2::StreamId) -> io::Error {
    let cause = connection.violation(id).map_or("the stream was reset".into(), |violation| violation.to_string());
    io::Error::new(io::ErrorKind::ConnectionReset, format!("HTTP/2: {cause}"))
}

/// Write to one as much of the first part as it takes, which may be nothing.
pub(crate) fn write_stream(
    connection: &mut http2::Connection,
    id: http2::StreamId,
    parts: [&[u8]; 2],
) -> io::Result<usize> {
    match parts {
        [[], []] => Ok(0),
        [[], part] | [part, _] => connection.write(id, part).map_err(|http2::Reset| stream_error(connection, id)),
    }
}

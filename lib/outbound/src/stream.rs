//! A TCP or TLS connection for protocols other than HTTP, such as syslog. It never uses a proxy.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use rustls::ClientConnection;

use crate::client::CONNECT_TIMEOUT;
use crate::core::proxy::split_port;
use crate::{Error, Trust, resolver, tls};

/// A connection to a server.
#[derive(Debug)]
pub struct Stream {
    socket: TcpStream,
    session: Option<ClientConnection>,
}

impl Stream {
    /// Connect to `HOST:PORT`, with TLS if `trust` is given. Each write may take up to `stall_timeout`.
    ///
    /// # Errors
    /// If no address of the host accepts the connection, or the handshake fails.
    pub fn connect(address: &str, trust: Option<&Trust>, stall_timeout: Duration) -> Result<Stream, Error> {
        let (host, Some(port)) = split_port(address) else {
            return Err(Error::invalid("address", "expected HOST:PORT"));
        };
        let config = trust.map(Trust::config).transpose()?;
        let connected = dial(host, port).and_then(|socket| {
            socket.set_nodelay(true)?;
            socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
            socket.set_write_timeout(Some(stall_timeout))?;
            Ok(socket)
        });
        let mut socket = connected.map_err(|source| Error::Connect { host: address.to_owned(), source })?;
        let session = config.map(|config| tls::handshake(config, host, &mut socket)).transpose();
        Ok(Stream { session: session.map_err(|error| Error::of_io(address.to_owned(), error))?, socket })
    }

    /// Continue a plain connection to `HOST:PORT` with TLS, as after STARTTLS.
    ///
    /// # Errors
    /// If the handshake fails.
    pub fn start_tls(&mut self, address: &str, trust: &Trust) -> Result<(), Error> {
        let session = tls::handshake(trust.config()?, split_port(address).0, &mut self.socket);
        self.session = Some(session.map_err(|error| Error::of_io(address.to_owned(), error))?);
        Ok(())
    }

    /// Receive some bytes; 0 at the end of the stream.
    ///
    /// # Errors
    /// If the connection breaks or stalls.
    pub fn receive(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.session {
            Some(session) => rustls::Stream::new(session, &mut self.socket).read(into),
            None => self.socket.read(into),
        }
    }

    /// The socket, for setting options.
    #[must_use]
    pub fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Send all of `bytes`.
    ///
    /// # Errors
    /// If the connection breaks or stalls.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let Some(session) = &mut self.session else { return self.socket.write_all(bytes) };
        let mut stream = rustls::Stream::new(session, &mut self.socket);
        stream.write_all(bytes).and_then(|()| stream.flush())
    }

    /// Close the connection in order, and wait up to `limit` for the server to close its side, by which it has read everything.
    pub fn close(mut self, limit: Duration) {
        let _ = self.socket.set_write_timeout(Some(limit));
        if let Some(session) = &mut self.session {
            session.send_close_notify();
            let _ = session.write_tls(&mut self.socket);
        }
        let _ = self.socket.shutdown(Shutdown::Write).and_then(|()| self.socket.set_read_timeout(Some(limit)));
        let deadline = os::clock::now().after(limit);
        while os::clock::now() < deadline && self.socket.read(&mut [0; 512]).is_ok_and(|count| count > 0) {}
    }

    /// Whether the server has closed the connection; the first write after that would seem to succeed. Discards pending input.
    pub fn is_closed(&mut self) -> bool {
        let read = self.socket.set_nonblocking(true).and_then(|()| match &mut self.session {
            Some(session) => rustls::Stream::new(session, &mut self.socket).read(&mut [0; 512]),
            None => self.socket.read(&mut [0; 512]),
        });
        let is_open = read.map_or_else(|error| error.kind() == ErrorKind::WouldBlock, |count| count > 0);
        self.socket.set_nonblocking(false).is_err() || !is_open
    }
}

/// Try each address of the host, with an equal share of the connect timeout.
fn dial(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses = resolver::resolve(host, port)?;
    let timeout = CONNECT_TIMEOUT / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
    let mut result = Err(io::Error::new(ErrorKind::NotFound, "host not found"));
    for address in &addresses {
        result = result.or_else(|_| TcpStream::connect_timeout(address, timeout));
    }
    result
}

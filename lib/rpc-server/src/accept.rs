//! The accept loop of every blocking server: one thread per connection, up to a limit, until shutdown.

use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use os::signal::Shutdown;

/// Time between checks for a free slot under [`Limit::Queue`].
const FULL_PAUSE: Duration = Duration::from_millis(5);

/// Pause after a failed accept. The cause is a lack of descriptors or memory, and the client stays in the backlog.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// A source of connections. It must be non-blocking; accepted sockets are blocking all the same.
pub trait Listener: AsFd {
    /// An accepted connection.
    type Connection;

    /// Accept one connection, or fail with `WouldBlock`.
    fn accept(&self) -> io::Result<Self::Connection>;
}

impl Listener for UnixListener {
    type Connection = UnixStream;

    fn accept(&self) -> io::Result<UnixStream> {
        UnixListener::accept(self).map(|(stream, _)| stream)
    }
}

impl Listener for TcpListener {
    type Connection = (TcpStream, SocketAddr);

    fn accept(&self) -> io::Result<Self::Connection> {
        os::socket::accept(self)
    }
}

/// The maximum number of open connections, and the treatment of further ones.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    /// No limit, or one that the caller enforces.
    None,
    /// Further connections wait in the kernel's backlog.
    Queue(usize),
    /// Further connections are closed at once.
    Close(usize),
}

/// The threads that serve a listener's connections. Clones share the count.
#[derive(Clone, Debug)]
pub struct Connections {
    thread_name: &'static str,
    limit: Limit,
    open: Arc<AtomicUsize>,
}

impl Connections {
    /// An empty set. `thread_name` also identifies the server in log lines.
    #[must_use]
    pub fn new(thread_name: &'static str, limit: Limit) -> Connections {
        Connections { thread_name, limit, open: Arc::default() }
    }

    /// Accept connections until `shutdown`; open ones are not waited for.
    ///
    /// `admit` runs on this thread. It returns the handler to run on a new thread, or `None` to close the connection.
    pub fn accept<L: Listener, H>(
        &self,
        listener: &L,
        shutdown: &Shutdown,
        mut admit: impl FnMut(L::Connection) -> Option<H>,
    ) where
        H: FnOnce() -> io::Result<()> + Send + 'static,
    {
        let server = self.thread_name;
        while !shutdown.asked() {
            if !shutdown.wait_readable(listener.as_fd(), Duration::from_secs(3_600)) {
                continue;
            }
            if matches!(self.limit, Limit::Queue(max) if self.open() >= max) {
                shutdown.wait_for(FULL_PAUSE);
                continue;
            }
            let started = listener.accept().and_then(|connection| match self.limit {
                Limit::Close(max) if self.open() >= max => Ok(()),
                _ => admit(connection).map_or(Ok(()), |handler| self.spawn(handler)),
            });
            if let Some(error) = started.err().filter(|error| error.kind() != io::ErrorKind::WouldBlock) {
                log::warn!(server, error:% = error; "failed to accept a connection");
                shutdown.wait_for(ERROR_PAUSE);
            }
        }
    }

    /// The number of open connections.
    #[must_use]
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Run `handler` on a thread that counts as an open connection.
    pub(crate) fn spawn(&self, handler: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
        self.open.fetch_add(1, Ordering::Relaxed);
        let Connections { thread_name: server, open, .. } = self.clone();
        let started = os::thread::spawn(server, move || {
            if let Err(error) = handler() {
                log::debug!(server, error:% = error; "connection failed");
            }
            open.fetch_sub(1, Ordering::Relaxed);
        });
        started.map(drop).map_err(|error| {
            self.open.fetch_sub(1, Ordering::Relaxed);
            // The kernel reports a lack of threads as EAGAIN, which must not pass for an empty backlog.
            io::Error::other(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    /// Two clients of an echo server that has a limit of one. The first has been served and is still connected.
    fn two_clients(limit: Limit, shutdown: &Shutdown) -> [TcpStream; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let clients = [(); 2].map(|()| TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        let shutdown = shutdown.clone();
        let echo = |(stream, _): (TcpStream, _)| Some(move || io::copy(&mut &stream, &mut &stream).map(drop));
        os::thread::spawn("accept", move || Connections::new("echo", limit).accept(&listener, &shutdown, echo))
            .unwrap();
        (&clients[0]).write_all(b"1").unwrap();
        (&clients[0]).read_exact(&mut [0]).unwrap();
        clients
    }

    #[test]
    fn connection_over_the_limit_is_closed_or_queued() {
        let shutdown = Shutdown::new();
        let [_first, mut closed] = two_clients(Limit::Close(1), &shutdown);
        assert_eq!(closed.read(&mut [0]).unwrap(), 0);
        let [first, mut queued] = two_clients(Limit::Queue(1), &shutdown);
        queued.write_all(b"2").unwrap();
        drop(first);
        assert_eq!(queued.read(&mut [0]).unwrap(), 1);
        shutdown.ask();
    }
}

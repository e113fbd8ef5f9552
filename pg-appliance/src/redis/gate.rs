//! The apps' port on a replicated primary. It relays their connections to the server, but only while the [`Window`] is open.
//!
//! Redis's own `min-replicas-max-lag` counts whole seconds and any replica, and is evaluated once a second. A primary that resumes
//! from a pause would acknowledge writes until then.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use mio::net::{TcpListener, TcpStream, UnixStream};
use mio::{Events, Interest, Poll, Token, Waker};
use nix::sys::socket::{setsockopt, sockopt};
use pg_appliance_core::window::Window;

use crate::error::{Result, Tried as _};
use crate::limits::AGAIN;

const LISTENER: Token = Token(usize::MAX);
const WAKER: Token = Token(usize::MAX - 1);
const BUFFER_BYTES: usize = 16 << 10;

/// Reads of one connection after which the others are served.
const READS_MAX: usize = 16;

/// Idle seconds before a client is probed, as in Redis.
const KEEPALIVE_SECONDS: u32 = 300;

/// A window that threads share. It is `None` once the member has stopped being primary.
#[derive(Debug)]
pub(super) struct SharedWindow(Mutex<Option<Window>>, Condvar);

impl SharedWindow {
    pub(super) fn new(window: Window) -> Arc<SharedWindow> {
        Arc::new(SharedWindow(Mutex::new(Some(window)), Condvar::new()))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Window>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Window)) {
        if let Some(window) = &mut *self.lock() {
            change(window);
        }
        self.1.notify_all();
    }

    /// Wait until the window is open. Fails if it never will be.
    fn wait(&self) -> io::Result<()> {
        let mut window = self.lock();
        while !window.as_ref().ok_or(io::ErrorKind::ConnectionAborted)?.is_open(os::clock::now()) {
            window = self.1.wait_timeout(window, AGAIN / 4).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(())
    }
}

/// The listening port. Dropping it closes the window and every connection.
#[derive(Debug)]
pub(super) struct Gate {
    pub(super) window: Arc<SharedWindow>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl Gate {
    pub(super) fn open(listener: std::net::TcpListener, server: &Path, window: Window) -> Result<Gate> {
        let window = SharedWindow::new(window);
        let start = || {
            listener.set_nonblocking(true)?;
            let mut listener = TcpListener::from_std(listener);
            let poll = Poll::new()?;
            poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
            let waker = Waker::new(poll.registry(), WAKER)?;
            let relay = Relay {
                poll,
                listener,
                server: server.to_owned(),
                window: Arc::clone(&window),
                pairs: BTreeMap::new(),
                accepted: 0,
            };
            Ok::<_, io::Error>((waker, os::thread::spawn("gate", move || relay.run())?))
        };
        let (waker, thread) = start().tried("listen for clients")?;
        Ok(Gate { window, waker, thread: Some(thread) })
    }

    pub(super) fn listen(port: u16) -> Result<std::net::TcpListener> {
        // Each client needs two descriptors.
        let _ = os::file::allow_open();
        os::socket::listen_tcp((Ipv4Addr::UNSPECIFIED, port)).tried("listen for clients")
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        *self.window.lock() = None;
        if self.waker.wake().is_ok() {
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

/// One direction of a connection.
#[derive(Default)]
struct Flow {
    /// Bytes that the destination has not taken yet.
    pending: Vec<u8>,
    has_ended: bool,
}

impl Flow {
    /// Copy until a socket would block or the source ends. Returns whether more may be ready.
    fn pump(
        &mut self,
        mut from: impl Read,
        mut to: impl Write,
        buffer: &mut [u8],
        window: &SharedWindow,
    ) -> io::Result<bool> {
        for _ in 0..READS_MAX {
            while !self.pending.is_empty() {
                // After the read, so that the command ran before the window was found open.
                window.wait()?;
                match to.write(&self.pending) {
                    Ok(count) => drop(self.pending.drain(..count)),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                    Err(error) => return Err(error),
                }
            }
            self.pending = Vec::new();
            match from.read(buffer) {
                Ok(0) => {
                    self.has_ended = true;
                    return Ok(false);
                }
                Ok(count) => self.pending.extend(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

struct Pair {
    client: TcpStream,
    server: UnixStream,
    requests: Flow,
    replies: Flow,
}

impl Pair {
    /// Returns whether more may be ready. An error ends the connection.
    fn pump(&mut self, buffer: &mut [u8], window: &SharedWindow) -> io::Result<bool> {
        let mut has_more = false;
        if !self.requests.has_ended {
            // A server that has closed the connection may have left a last reply.
            let pumped = self.requests.pump(&self.client, &self.server, buffer, window);
            self.requests.has_ended |= pumped.is_err();
            has_more = pumped.unwrap_or(false);
            if self.requests.has_ended {
                let _ = self.server.shutdown(Shutdown::Write);
            }
        }
        has_more |= self.replies.pump(&self.server, &self.client, buffer, window)?;
        if self.replies.has_ended { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(has_more) }
    }
}

struct Relay {
    poll: Poll,
    listener: TcpListener,
    server: PathBuf,
    window: Arc<SharedWindow>,
    pairs: BTreeMap<Token, Pair>,
    accepted: usize,
}

impl Relay {
    fn run(mut self) {
        let mut events = Events::with_capacity(256);
        let mut ready = Vec::new();
        let mut buffer = vec![0; BUFFER_BYTES];
        while self.window.lock().is_some() {
            // An interrupted wait returns no events.
            let _ = self.poll.poll(&mut events, (!ready.is_empty()).then_some(Duration::ZERO));
            ready.extend(events.iter().map(mio::event::Event::token));
            ready.sort_unstable();
            ready.dedup();
            for token in std::mem::take(&mut ready) {
                let outcome = match self.pairs.get_mut(&token) {
                    Some(pair) => pair.pump(&mut buffer, &self.window),
                    None if token == LISTENER => Ok(self.accept()),
                    None => continue,
                };
                match outcome {
                    Ok(has_more) => ready.extend(has_more.then_some(token)),
                    Err(_) => drop(self.pairs.remove(&token)),
                }
            }
        }
    }

    /// Accept one client. Returns whether another may be waiting.
    fn accept(&mut self) -> bool {
        let result = self.listener.accept().and_then(|(mut client, _)| {
            client.set_nodelay(true)?;
            setsockopt(&client, sockopt::KeepAlive, &true)?;
            setsockopt(&client, sockopt::TcpKeepIdle, &KEEPALIVE_SECONDS)?;
            // Blocking, so that a burst of clients waits for the server's backlog.
            let server = std::os::unix::net::UnixStream::connect(&self.server)?;
            server.set_nonblocking(true)?;
            let mut server = UnixStream::from_std(server);
            self.accepted += 1;
            let token = Token(self.accepted);
            self.poll.registry().register(&mut client, token, Interest::READABLE | Interest::WRITABLE)?;
            self.poll.registry().register(&mut server, token, Interest::READABLE | Interest::WRITABLE)?;
            self.pairs.insert(token, Pair { client, server, requests: Flow::default(), replies: Flow::default() });
            Ok(())
        });
        match result {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => false,
            Err(error) => {
                log::warn!(error:% = error; "failed to accept a client");
                os::clock::pause(AGAIN);
                true
            }
            Ok(()) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use pg_appliance_core::Commits;

    use super::*;

    /// A gate in front of a socket, and both ends of a connection through it.
    fn connected(dir: &Path) -> (Gate, std::net::TcpStream, std::os::unix::net::UnixStream) {
        let server = std::os::unix::net::UnixListener::bind(dir.join("server")).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let gate = Gate::open(listener, &dir.join("server"), Window::new(None)).unwrap();
        gate.window.change(|window| window.set(Commits::Alone));
        (gate, std::net::TcpStream::connect(address).unwrap(), server.accept().unwrap().0)
    }

    #[test]
    fn large_transfers_and_a_half_close_pass_unchanged() {
        let dir = testkit::TempDir::new("gate");
        let (_gate, client, server) = connected(dir.path());
        let text = "0123456789".repeat(500_000);
        std::thread::scope(|scope| {
            let send = || (&client).write_all(text.as_bytes()).and_then(|()| client.shutdown(Shutdown::Write)).unwrap();
            os::thread::scoped(scope, "client", send).unwrap();
            os::thread::scoped(scope, "echo", move || io::copy(&mut &server, &mut &server).unwrap()).unwrap();
            assert!(io::read_to_string(&client).unwrap() == text);
        });
    }

    #[test]
    fn reply_is_never_sent_after_commits_are_held() {
        let dir = testkit::TempDir::new("gate");
        let (gate, mut client, mut server) = connected(dir.path());
        server.write_all(b"1").unwrap();
        client.read_exact(&mut [0]).unwrap();
        gate.window.change(|window| window.set(Commits::Held));
        server.write_all(b"2").unwrap();
        drop(gate);
        assert_eq!(io::read_to_string(client).unwrap_or_default(), "");
    }
}

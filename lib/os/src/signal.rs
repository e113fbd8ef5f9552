//! Graceful shutdown, requested by SIGTERM, SIGINT or the program itself, and awaited without polling.

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::stream::{self, BorrowedFd, LocalStream, PollFd, PollFlags, poll};

/// The shutdown flag. Cheap to clone and to check; its descriptor is readable once it is set.
#[derive(Clone, Debug)]
pub struct Shutdown {
    asked: Arc<AtomicBool>,
    /// The first is readable once a byte was written to the second. Nobody ever reads it.
    pair: Arc<(LocalStream, LocalStream)>,
}

impl Default for Shutdown {
    fn default() -> Shutdown {
        Shutdown::new()
    }
}

impl Shutdown {
    /// Create an unset flag.
    ///
    /// # Panics
    /// If the socket pair cannot be created, since orderly startup and shutdown are impossible without it.
    #[must_use]
    pub fn new() -> Shutdown {
        let pair = stream::pair().expect("a pair of descriptors for the shutdown");
        // A full pipe is readable already, which is all that is wanted of it.
        pair.1.set_nonblocking(true).expect("a socket can be non-blocking");
        Shutdown { asked: Arc::default(), pair: Arc::new(pair) }
    }

    /// Request shutdown.
    pub fn ask(&self) {
        self.asked.store(true, Ordering::SeqCst);
        let _ = (&self.pair.1).write(&[1]);
    }

    /// Whether shutdown was requested.
    #[must_use]
    pub fn asked(&self) -> bool {
        self.asked.load(Ordering::SeqCst)
    }

    /// Request shutdown on SIGTERM and SIGINT.
    ///
    /// # Errors
    /// If the signal handlers cannot be installed.
    #[cfg(unix)]
    pub fn on_signals(&self) -> std::io::Result<()> {
        for signal in [signal_hook::consts::SIGTERM, signal_hook::consts::SIGINT] {
            signal_hook::flag::register(signal, Arc::clone(&self.asked))?;
            // After the flag, so that whoever is woken finds it set.
            signal_hook::low_level::pipe::register(signal, self.pair.1.try_clone()?)?;
        }
        Ok(())
    }

    /// Wait until shutdown is requested.
    pub fn wait(&self) {
        while !self.wait_for(Duration::from_secs(3_600)) {}
    }

    /// Wait until this shutdown or `other` is requested.
    pub fn wait_either(&self, other: &Shutdown) {
        while !self.asked() && !other.asked() {
            let mut fds = [PollFd::new(&self.pair.0, PollFlags::IN), PollFd::new(&other.pair.0, PollFlags::IN)];
            let _ = poll(&mut fds, Some(Duration::from_secs(3_600)));
        }
    }

    /// Wait at most `limit` for a shutdown request; returns whether there was one.
    pub fn wait_for(&self, limit: Duration) -> bool {
        if !self.asked() {
            let mut fds = [PollFd::new(&self.pair.0, PollFlags::IN)];
            // An interrupted wait is only a short one.
            let _ = poll(&mut fds, Some(limit));
        }
        self.asked()
    }

    /// Wait until `fd` is readable or closed, shutdown is requested, or `limit` has passed; returns whether `fd` is ready.
    #[must_use]
    pub fn wait_readable(&self, fd: BorrowedFd<'_>, limit: Duration) -> bool {
        let mut fds = [PollFd::new(&fd, PollFlags::IN), PollFd::new(&self.pair.0, PollFlags::IN)];
        let _ = poll(&mut fds, Some(limit));
        !self.asked() && !fds[0].revents().is_empty()
    }
}

#[cfg(unix)]
impl std::os::fd::AsFd for Shutdown {
    /// Readable once shutdown was requested.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pair.0.as_fd()
    }
}

#[cfg(test)]
mod tests;

//! Watches all shims of this host on one thread.

use std::collections::BTreeMap;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use host_types::JobId;
use nix::poll::{PollFd, PollFlags, PollTimeout};

use crate::shim::wire::State;

/// An event from a shim.
#[derive(Clone, Debug)]
pub(crate) enum ShimEvent {
    /// The job's current state.
    State(State),
    /// The connection has closed.
    Gone { run: u32 },
}

/// The connection to one watched shim.
struct ShimConn {
    job: JobId,
    run: u32,
    stream: UnixStream,
    text: Vec<u8>,
}

/// The handle for adding shims to the watcher thread.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    new: Arc<Mutex<Vec<(JobId, u32, UnixStream)>>>,
    wake: Arc<PipeWriter>,
}

/// Longer than any state message; a shim that exceeds it is broken.
const LINE_BYTES_MAX: usize = 1 << 20;

impl Follower {
    pub(crate) fn start(tell: impl Fn(&JobId, ShimEvent) + Send + 'static) -> io::Result<Follower> {
        let (woken, wake) = io::pipe()?;
        let follower = Follower { new: Arc::default(), wake: Arc::new(wake) };
        let new = Arc::clone(&follower.new);
        os::thread::spawn("shims", move || run(woken, &new, &tell))?;
        Ok(follower)
    }

    /// Listen to a shim that is watched on `stream`.
    pub(crate) fn follow(&self, job: &JobId, run: u32, stream: UnixStream) {
        lock(&self.new).push((job.clone(), run, stream));
        // The other end is as long-lived as this one.
        let _ = (&*self.wake).write_all(&[0]);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run(mut woken: PipeReader, new: &Mutex<Vec<(JobId, u32, UnixStream)>>, tell: &dyn Fn(&JobId, ShimEvent)) {
    let mut conns: BTreeMap<u64, ShimConn> = BTreeMap::new();
    let mut next = 0;
    loop {
        let ready: Vec<Option<u64>> = {
            let woken: BorrowedFd<'_> = woken.as_fd();
            let keys: Vec<Option<u64>> = std::iter::once(None).chain(conns.keys().copied().map(Some)).collect();
            let fds = std::iter::once(woken).chain(conns.values().map(|conn| conn.stream.as_fd()));
            let mut set: Vec<PollFd<'_>> = fds.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
            // A signal only causes another iteration.
            let _ = nix::poll::poll(&mut set, PollTimeout::NONE);
            let happened = |polled: &PollFd<'_>| polled.any().unwrap_or(false);
            keys.into_iter().zip(&set).filter(|(_, polled)| happened(polled)).map(|(key, _)| key).collect()
        };
        for key in ready {
            let Some(key) = key else {
                match woken.read(&mut [0; 64]) {
                    // The last handle was dropped.
                    Ok(0) => return,
                    _ => {
                        for (job, run, stream) in std::mem::take(&mut *lock(new)) {
                            conns.insert(next, ShimConn { job, run, stream, text: Vec::new() });
                            next += 1;
                        }
                    }
                }
                continue;
            };
            if let Some(conn) = conns.get_mut(&key)
                && !listen(conn, tell)
            {
                tell(&conn.job, ShimEvent::Gone { run: conn.run });
                conns.remove(&key);
            }
        }
    }
}

/// Read the available messages. Returns whether the connection is still open.
fn listen(conn: &mut ShimConn, tell: &dyn Fn(&JobId, ShimEvent)) -> bool {
    let mut chunk = [0; 4096];
    match conn.stream.read(&mut chunk) {
        Ok(0) => return false,
        Ok(count) => conn.text.extend_from_slice(&chunk[..count]),
        Err(error) => return error.kind() == io::ErrorKind::Interrupted,
    }
    while let Some(end) = conn.text.iter().position(|b| *b == b'\n') {
        let line: Vec<u8> = conn.text.drain(..=end).collect();
        match serde_json::from_slice::<State>(&line) {
            Ok(state) if state.run == conn.run => tell(&conn.job, ShimEvent::State(state)),
            Ok(_) => {}
            Err(error) => log::warn!(job:% = conn.job, error:% = error; "unexpected message from a shim"),
        }
    }
    conn.text.len() <= LINE_BYTES_MAX
}

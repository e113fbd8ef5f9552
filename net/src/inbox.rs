//! A queue of calls whose receiver can wait for sockets at the same time.

use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::Duration;

use os::stream::{PollFd, PollFlags, poll};

/// The sending side. Each call is followed by one byte on a socket, which closes with the last sender.
pub(crate) struct Outbox<T>(Arc<(SyncSender<T>, UnixStream)>);

impl<T> std::fmt::Debug for Outbox<T> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Outbox")
    }
}

impl<T> Clone for Outbox<T> {
    fn clone(&self) -> Outbox<T> {
        Outbox(Arc::clone(&self.0))
    }
}

pub(crate) struct Inbox<T> {
    calls: Receiver<T>,
    socket: UnixStream,
}

/// A queue in which senders wait while it has `capacity` calls.
pub(crate) fn queue<T>(capacity: usize) -> io::Result<(Outbox<T>, Inbox<T>)> {
    let ((sender, calls), (near, socket)) = (sync_channel(capacity), UnixStream::pair()?);
    socket.set_nonblocking(true)?;
    Ok((Outbox(Arc::new((sender, near))), Inbox { calls, socket }))
}

impl<T> Outbox<T> {
    /// Returns false if the receiver has ended.
    pub(crate) fn send(&self, call: T) -> bool {
        self.0.0.send(call).is_ok() && (&self.0.1).write_all(&[0]).is_ok()
    }
}

impl<T> Inbox<T> {
    /// Wait at most `limit` for a call or for one of `others`. Returns whether one of those is readable.
    pub(crate) fn wait(&self, others: &[BorrowedFd<'_>], limit: Duration) -> bool {
        let all = others.iter().copied().chain([self.socket.as_fd()]);
        let mut all = Vec::from_iter(all.map(|socket| PollFd::from_borrowed_fd(socket, PollFlags::IN)));
        // An interrupted wait is only a short one.
        let _ = poll(&mut all, Some(limit));
        all[..others.len()].iter().any(|socket| !socket.revents().is_empty())
    }

    pub(crate) fn take(&self) -> Result<T, TryRecvError> {
        match (&self.socket).read(&mut [0]) {
            Ok(0) => Err(TryRecvError::Disconnected),
            Ok(_) => self.calls.try_recv(),
            Err(_) => Err(TryRecvError::Empty),
        }
    }
}

//! Tells a loop that rows have changed, so that it neither polls the store nor keeps a copy of them.

use std::io;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use os::signal::Shutdown;

use super::StoreClient;

/// Notes changes under some prefixes. The start of the watch counts as one, and so does a gap in it.
#[derive(Debug)]
pub struct Changed(Receiver<()>);

impl StoreClient {
    /// Note the changes under these prefixes until `shutdown`.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn changed(&self, prefixes: &[&str], shutdown: &Shutdown) -> io::Result<Changed> {
        let (sender, changes) = sync_channel(1);
        for prefix in prefixes {
            let (watch, sender) = (self.watch(prefix, shutdown).without_state_of(prefix), sender.clone());
            os::thread::spawn("changes", move || watch.for_each(|_| _ = sender.try_send(())))?;
        }
        Ok(Changed(changes))
    }
}

impl Changed {
    /// Whether there was a change since the last call. Read the rows after this call, not before it.
    #[must_use]
    pub fn take(&self) -> bool {
        self.0.try_recv().is_ok()
    }

    /// The same, after waiting at most `limit` for a change. It returns at once after the shutdown.
    #[must_use]
    pub fn wait(&self, limit: Duration) -> bool {
        self.0.recv_timeout(limit).is_ok()
    }
}

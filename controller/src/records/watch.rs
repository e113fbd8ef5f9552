//! Forwards a store watch to a loop's inbox.

use std::sync::mpsc::SyncSender;

use os::signal::Shutdown;

/// Forward a watch's events from a thread of its own.
pub(crate) fn forward<M: Send + 'static>(
    name: &str,
    events: impl Iterator<Item = M> + Send + 'static,
    tell: SyncSender<M>,
    shutdown: &Shutdown,
) -> std::io::Result<()> {
    let shutdown = shutdown.clone();
    let body = move || {
        for event in events {
            if tell.send(event).is_err() || shutdown.asked() {
                return;
            }
        }
    };
    os::thread::spawn(name, body).map(drop)
}

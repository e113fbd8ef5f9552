//! Merges the events of several store tables into one queue.

use std::io;
use std::sync::mpsc::SyncSender;

use os::signal::Shutdown;
use serde::Serialize;
use serde::de::DeserializeOwned;
use store_client::StoreClient;
use store_client::table::{Table, TableEvent};

/// Sends the events of a table to `sender` until `shutdown`.
pub(crate) fn follow<T: Serialize + DeserializeOwned + Send + 'static, E: Send + 'static>(
    table: &Table<T>,
    wrap: fn(TableEvent<T>) -> E,
    store: &StoreClient,
    sender: &SyncSender<E>,
    shutdown: &Shutdown,
) -> io::Result<()> {
    let (events, sender) = (table.watch(store, &[], shutdown), sender.clone());
    os::thread::spawn("table-watch", move || {
        for event in events {
            if sender.send(wrap(event)).is_err() {
                return;
            }
        }
    })
    .map(drop)
}

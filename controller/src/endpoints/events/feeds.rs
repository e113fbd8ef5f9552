//! Streamed lists for Flynn's clients: all current objects, an empty object, then each object again when it changes.
//!
//! Watch threads send the ids of changed rows, and the stream then reads those rows, so consecutive changes are coalesced.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};

use os::clock::WallTime;
use os::signal::Shutdown;
use rpc_server::serve::{Call, Exchange};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::{RowChange, Table, TableEvent};
use types::{ApiError, Code};

use super::{COMMENT, HEARTBEAT};
use crate::records::events::LOOK;
use crate::records::state::Controller;

/// Changes that wait for a slow client; then the watches wait, too.
const QUEUED_MAX: usize = 64;

/// Whether a client wants a list as a stream.
pub(crate) fn is_wanted(call: &Call) -> bool {
    call.header("accept").is_some_and(|accept| accept.contains("text/event-stream"))
}

/// A notification from a table watch.
enum Notification {
    /// The ids of all rows.
    All(BTreeSet<String>),
    /// Those that changed or went.
    Some(BTreeSet<String>),
}

/// Which rows of a table are of interest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rows {
    /// Those that are there, and then those that change.
    All,
    /// Those that change.
    Changed,
}

/// Receives the ids of changed rows. Its watch threads stop when it is dropped.
pub(crate) struct Feed {
    heard: Receiver<Notification>,
    tell: SyncSender<Notification>,
    enough: Shutdown,
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.enough.ask();
    }
}

impl Feed {
    pub(crate) fn new() -> Feed {
        let (tell, heard) = sync_channel(QUEUED_MAX);
        Feed { heard, tell, enough: Shutdown::new() }
    }

    /// Also watch this table.
    pub(crate) fn follow<T: Serialize + DeserializeOwned + 'static>(
        self,
        store: &StoreClient,
        table: &Table<T>,
        rows: Rows,
    ) -> Result<Feed, ApiError> {
        let (mut watch, tell) = (table.watch(store, &[], &self.enough), self.tell.clone());
        let listen = move || {
            let mut known = BTreeMap::new();
            let first = watch.next().map(|event| changed(&mut known, event));
            let Some(first) = first else { return };
            if rows == Rows::All && tell.send(Notification::All(first)).is_err() {
                return;
            }
            for event in watch {
                if tell.send(Notification::Some(changed(&mut known, event))).is_err() {
                    return;
                }
            }
        };
        os::thread::spawn("feed", listen).map_err(|error| {
            ApiError::retryable(Code::Unavailable, format!("failed to start a watch thread: {error}"))
        })?;
        Ok(self)
    }
}

/// The ids of rows that are not as they were known. `known` has their revisions.
fn changed<T>(known: &mut BTreeMap<String, u64>, event: TableEvent<T>) -> BTreeSet<String> {
    match event {
        TableEvent::Reset { rows, .. } => {
            let now: BTreeMap<String, u64> = rows.into_iter().map(|(id, row)| (id, row.revision)).into_map();
            let gone = known.keys().filter(|id| !now.contains_key(*id));
            let new = now.iter().filter(|(id, revision)| known.get(*id) != Some(*revision)).map(|(id, _)| id);
            let ids = gone.chain(new).cloned().into_set();
            *known = now;
            ids
        }
        TableEvent::Changes { changes, .. } => {
            let id = |change| match change {
                RowChange::Put(row) => {
                    known.insert(row.id.clone(), row.revision);
                    row.id
                }
                RowChange::Deleted { id, .. } => {
                    known.remove(&id);
                    id
                }
            };
            changes.into_iter().map(id).into_set()
        }
    }
}

fn event(data: &Value) -> String {
    format!("data: {data}\n\n")
}

/// Stream the result of `read` for each row of a feed, omitting rows that the client may not see.
pub(crate) fn stream(
    controller: &Controller,
    call: &Call,
    exchange: &mut Exchange<'_>,
    feed: &Feed,
    read: impl Fn(&BTreeSet<String>) -> Result<Vec<Value>, ApiError>,
) -> Result<(), ApiError> {
    let invalid = |error: calendar::moment::MomentError| ApiError::invalid("since", &error.to_string());
    let since = call.query("since").filter(|text| !text.is_empty());
    let since = since.map(calendar::moment::parse).transpose().map_err(invalid)?.map(|moment| moment.time);
    let is_older = |value: &Value| {
        let changed = value["updated_at"].as_str().and_then(WallTime::parse);
        changed.zip(since).is_some_and(|(changed, since)| changed < since)
    };
    drop(exchange.stream("text/event-stream"));
    let mut is_current = false;
    let mut told = os::clock::now();
    let mut text = COMMENT.to_owned();
    while !controller.shutdown.asked() && !exchange.client_gone() {
        if !text.is_empty() {
            told = os::clock::now();
            if exchange.resume_stream().write_all(text.as_bytes()).is_err() {
                break;
            }
            text.clear();
        }
        let (ids, is_first) = match feed.heard.recv_timeout(LOOK) {
            Ok(Notification::All(ids)) => (ids, true),
            // They are among all, which come yet.
            Ok(Notification::Some(ids)) => (if is_current { ids } else { BTreeSet::new() }, false),
            Err(RecvTimeoutError::Timeout) => (BTreeSet::new(), false),
            Err(RecvTimeoutError::Disconnected) => break,
        };
        match if ids.is_empty() { Ok(Vec::new()) } else { read(&ids) } {
            Ok(values) => {
                let wanted = values.iter().filter(|value| !is_first || !is_older(value));
                wanted.for_each(|value| text.push_str(&event(value)));
            }
            Err(error) => {
                // The client begins anew, and misses nothing.
                let words = error.to_string().replace('\n', " ");
                let _ = write!(exchange.resume_stream(), "event: error\ndata: {words}\n\n");
                return Ok(());
            }
        }
        if is_first {
            is_current = true;
            text.push_str(&event(&json!({})));
        }
        if text.is_empty() && os::clock::now().since(told) >= HEARTBEAT {
            text.push_str(COMMENT);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use store_client::table::Row;

    use super::*;

    #[test]
    fn rows_are_told_again_only_when_they_are_others() {
        let row = |id: &str, revision| Row { id: id.to_owned(), value: (), revision, created: 1 };
        let all = |rows: Vec<Row<()>>| TableEvent::Reset {
            rows: rows.into_iter().map(|row| (row.id.clone(), row)).collect(),
            revision: 9,
        };
        let mut known = BTreeMap::new();
        let mut ids = |event| changed(&mut known, event).into_iter().collect::<Vec<_>>().join(" ");
        assert_eq!(ids(all(vec![row("a", 1), row("b", 2)])), "a b");
        let changes = vec![RowChange::Put(row("c", 3)), RowChange::Deleted { id: "a".to_owned(), revision: 4 }];
        assert_eq!(ids(TableEvent::Changes { changes, revision: 4 }), "a c");
        // Some changes were missed.
        assert_eq!(ids(all(vec![row("b", 2), row("c", 5), row("d", 6)])), "c d");
        assert_eq!(ids(all(vec![row("c", 5)])), "b d");
    }
}

//! Streams a build's output and result as JSON lines, and cancels the build when the client disconnects.

use std::io::Write;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::Duration;

use builder::Sink;
use builder::error::failed;
use rpc_server::serve::Exchange;
use serde::Serialize;
use types::ApiError;

use crate::gate::lock;

/// Events between the build and its client. A slow client slows the build down.
const EVENTS_QUEUED_MAX: usize = 16;

/// The time after which the response starts without output. Until then, an error has its own HTTP status.
const FIRST_EVENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The keep-alive interval. Behind a proxy, only a failed write reveals a disconnect.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The JSON of `api::controller::BuildEvent` and `PullEvent`, which differ only in their result.
#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Event {
    Output(String),
    Result(serde_json::Value),
}

type Item = Result<Event, ApiError>;

/// Turns build output into events.
pub(crate) struct EventSink {
    sender: SyncSender<Item>,
    /// The start of a UTF-8 sequence that the next write completes.
    incomplete: Mutex<Vec<u8>>,
}

/// The events that have not been sent yet.
pub(crate) struct Queue(mpsc::Receiver<Item>);

pub(crate) fn channel() -> (EventSink, Queue) {
    let (sender, receiver) = mpsc::sync_channel(EVENTS_QUEUED_MAX);
    (EventSink { sender, incomplete: Mutex::default() }, Queue(receiver))
}

impl Sink for EventSink {
    fn send(&self, text: &[u8]) {
        let mut bytes = lock(&self.incomplete);
        bytes.extend(text);
        let tail = bytes.utf8_chunks().last().map_or(&[][..], |chunk| chunk.invalid());
        let is_incomplete = std::str::from_utf8(tail).is_err_and(|error| error.error_len().is_none());
        let end = bytes.len() - if is_incomplete { tail.len() } else { 0 };
        // The queue is dropped when the client disconnects.
        let _ = self.sender.send(Ok(Event::Output(String::from_utf8_lossy(&bytes[..end]).into_owned())));
        bytes.drain(..end);
    }

    /// The result has the error.
    fn send_failure(&self, _: &[u8]) {}
}

/// Runs `build` on another thread, and responds with its events. A disconnect calls `cancel`.
pub(crate) fn stream<T: Serialize>(
    exchange: &mut Exchange<'_>,
    cancel: impl FnOnce(),
    sink: &EventSink,
    queue: Queue,
    build: impl FnOnce() -> Result<T, ApiError> + Send,
) -> Result<(), ApiError> {
    std::thread::scope(|scope| {
        let run = || drop(sink.sender.send(build().map(|result| Event::Result(serde_json::json!(result)))));
        os::thread::scoped(scope, "build", run).map_err(failed("start a thread"))?;
        let outcome = respond(exchange, &queue);
        // This has no effect on a build that has ended.
        cancel();
        drop(queue);
        outcome
    })
}

/// Returns after the result, after an error, or when the client has disconnected.
fn respond(exchange: &mut Exchange<'_>, queue: &Queue) -> Result<(), ApiError> {
    let next = |timeout| match queue.0.recv_timeout(timeout) {
        Ok(item) => item,
        Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => Ok(Event::Output(String::new())),
    };
    let mut event = next(FIRST_EVENT_TIMEOUT)?;
    let mut out = exchange.stream("application/x-ndjson");
    loop {
        let line = serde_json::to_string(&event).expect("an event is plain JSON") + "\n";
        if out.write_all(line.as_bytes()).is_err() || matches!(event, Event::Result(_)) {
            return Ok(());
        }
        event = next(KEEP_ALIVE_INTERVAL)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn character_that_is_split_across_writes_stays_whole() {
        let (sink, queue) = channel();
        [&b"a\xe2"[..], b"\x82", b"\xac\xff", b"b"].into_iter().for_each(|bytes| sink.send(bytes));
        let expected = ["a", "", "\u{20ac}\u{fffd}", "b"].map(|text| Ok(Event::Output(text.to_owned())));
        assert_eq!(Vec::from_iter(queue.0.try_iter()), expected);
    }
}

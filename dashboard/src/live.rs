//! Keeps a page up to date with server-sent events.
//!
//! The page is rendered again after each event of the controller, and at an interval for the data that has no events. It is sent if
//! it differs. Every stream starts with the whole content, so a browser that reconnects has missed nothing.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::controller::{self as endpoints, Event};
use os::signal::Shutdown;
use rpc::client::{LineReader, Polled};
use rpc_server::serve::Exchange;
use stdx::Instant;
use types::{ApiError, Code};

use crate::limits::{STREAMS_MAX, STREAMS_PER_USER_MAX};
use crate::request::Request;

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// The longest time between two messages. The script takes five times that much silence for a lost connection.
pub(crate) const TICK: Duration = Duration::from_secs(2);

/// The same for the page of a build, whose output has no events.
const BUILD_TICK: Duration = Duration::from_millis(300);

/// The pause after rendering, in which further events are collected.
const PAUSE: Duration = Duration::from_millis(150);

/// The open streams of each user.
pub(crate) struct Streams {
    counts: Mutex<BTreeMap<String, usize>>,
    pub(crate) shutdown: Shutdown,
}

/// The sending end of one stream.
pub(crate) struct Stream<'a, 'b> {
    exchange: &'a mut Exchange<'b>,
    shutdown: &'a Shutdown,
}

impl Stream<'_, '_> {
    /// Sends an event with JSON data. Returns false if the stream is over.
    pub(crate) fn send(&mut self, event: &str, data: &serde_json::Value) -> bool {
        let message = format!("event: {event}\ndata: {data}\n\n");
        self.exchange.resume_stream().write_all(message.as_bytes()).is_ok() && !self.shutdown.asked()
    }

    pub(crate) fn ping(&mut self) -> bool {
        self.send("ping", &serde_json::Value::Null)
    }
}

impl Streams {
    pub(crate) fn new(shutdown: &Shutdown) -> Streams {
        Streams { counts: Mutex::default(), shutdown: shutdown.clone() }
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<String, usize>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn admit(&self, user: &str) -> Result<(), ApiError> {
        let mut counts = self.counts();
        if counts.values().sum::<usize>() >= STREAMS_MAX || counts.get(user) >= Some(&STREAMS_PER_USER_MAX) {
            return Err(ApiError::retryable(Code::RateLimited, "too many pages are open"));
        }
        *counts.entry(user.to_owned()).or_default() += 1;
        Ok(())
    }

    fn release(&self, user: &str) {
        let mut counts = self.counts();
        counts.entry(user.to_owned()).and_modify(|count| *count -= 1);
        counts.retain(|_, count| *count > 0);
    }

    /// Runs `follow` as a stream. Its error is the last event, because a browser cannot read the body of a failed stream.
    pub(crate) fn serve(
        &self,
        exchange: &mut Exchange<'_>,
        request: Result<Request<'_>, ApiError>,
        follow: impl FnOnce(&Request<'_>, &mut Stream<'_, '_>) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        drop(exchange.stream(EVENT_STREAM));
        let mut stream = Stream { exchange, shutdown: &self.shutdown };
        let followed = request.and_then(|mut request| {
            request.is_live = true;
            self.admit(&request.user.name)?;
            let followed = follow(&request, &mut stream);
            self.release(&request.user.name);
            followed
        });
        match followed {
            Ok(()) => {}
            // The page itself has the explanation, or leads to the sign-in.
            Err(error) if matches!(error.code, Code::Unauthorized | Code::Forbidden | Code::NotFound) => {
                stream.send("reload", &serde_json::Value::Null);
            }
            Err(error) => _ = stream.send("stale", &error.told().into()),
        }
        Ok(())
    }
}

pub(crate) fn follow(
    request: &Request<'_>,
    stream: &mut Stream<'_, '_>,
    render: impl Fn() -> Result<String, ApiError>,
) -> Result<(), ApiError> {
    let query = [("stream", "lines"), ("app_id", request.app().unwrap_or(""))];
    // Before the first rendering, so that no change falls between the two.
    let mut events = request.api.lines(&endpoints::EVENT_LINES, &[], &query, &())?;
    let tick = if request.call.path().contains("/builds/") { BUILD_TICK } else { TICK };
    let mut sent = serde_json::Value::Null;
    loop {
        let content = render()?.into();
        if !(if content == sent { stream.ping() } else { stream.send("content", &content) }) {
            return Ok(());
        }
        sent = content;
        let now = os::clock::now();
        wait_for_change(&mut events, now.after(PAUSE), now.after(tick))?;
    }
}

/// Reads events until `earliest` if there is one by then, and otherwise until the next one or `latest`.
fn wait_for_change(events: &mut LineReader<Event>, earliest: Instant, latest: Instant) -> Result<(), ApiError> {
    let mut until = latest;
    loop {
        let left = until.since(os::clock::now());
        if left.is_zero() {
            return Ok(());
        }
        match events.next_within(left)? {
            Polled::Item(_) => until = earliest,
            Polled::Quiet => {}
            Polled::End => return Err(ApiError::retryable(Code::Unavailable, "the controller closed the connection")),
        }
    }
}

//! The access log: one line per exchange, in batches, by a thread that may lag but never blocks a worker.

use std::io::{self, Write as _};
use std::sync::Weak;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;

use router_core::{Record, RoutingState};
use serde::Deserialize;
use stdx::{Instant, Rng};
use types::RouteId;
use types::traffic::Access;

use self::line::Line;
use crate::limits::{LOG_BATCH_BYTES, LOG_BATCHES_MAX, LOG_DELAY};

mod line;

/// How requests are written to standard error, which is the job's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLog {
    /// The logfmt format of all other log lines.
    #[default]
    Logfmt,
    /// One JSON object per line.
    Json,
    /// No access log.
    Off,
}

/// A subscription to the requests of a route.
#[derive(Clone, Debug)]
pub(crate) struct Tap {
    pub(crate) route: RouteId,
    pub(crate) to: SyncSender<Access>,
    /// Alive as long as the subscriber is connected.
    pub(crate) watcher: Weak<()>,
}

/// A worker's end of the log.
#[derive(Debug)]
pub(crate) struct Writer {
    form: AccessLog,
    taps: Vec<Tap>,
    queue: Option<SyncSender<Vec<u8>>>,
    batch: Vec<u8>,
    lines: u64,
    /// Lines dropped since the last report.
    lost: u64,
    time: String,
    /// When the batch is to be handed over at the latest: each one costs the waking of a thread.
    due: Option<Instant>,
    /// The round that `time` is of.
    round: Option<Instant>,
}

/// Start the thread that writes. It ends with the last writer.
pub(crate) fn start(log: AccessLog, workers: usize) -> io::Result<(Vec<Writer>, Option<JoinHandle<()>>)> {
    let (queue, thread) = match log {
        AccessLog::Off => (None, None),
        AccessLog::Logfmt | AccessLog::Json => {
            let (queue, batches) = sync_channel(LOG_BATCHES_MAX);
            (Some(queue), Some(os::thread::spawn("access-log", move || write_all(&batches))?))
        }
    };
    let writer = || Writer {
        queue: queue.clone(),
        form: log,
        taps: Vec::new(),
        batch: Vec::new(),
        lines: 0,
        lost: 0,
        time: String::new(),
        due: None,
        round: None,
    };
    Ok(((0..workers).map(|_| writer()).collect(), thread))
}

fn write_all(batches: &Receiver<Vec<u8>>) {
    for batch in batches {
        // Nowhere is left to report a stderr that is gone.
        let _ = io::stderr().lock().write_all(&batch);
    }
}

impl Writer {
    pub(crate) fn tap(&mut self, tap: Tap) {
        self.taps.push(tap);
    }

    pub(crate) fn add(&mut self, now: Instant, record: &Record, routing: &RoutingState, rng: &mut Rng) {
        let route = record.entry.as_ref().map(|entry| entry.route());
        let sample =
            route.and_then(|route| route.policy.log_percent).filter(|_| record.code.is_none() && record.status < 500);
        let is_logged = self.form != AccessLog::Off && sample.is_none_or(|percent| rng.chance(percent.into(), 100));
        let mut taps = self.taps.iter().filter(|tap| route.is_some_and(|route| route.id == tap.route)).peekable();
        if !is_logged && taps.peek().is_none() {
            return;
        }
        if self.round != Some(now) {
            // One reading per round of the loop.
            self.round = Some(now);
            self.time = os::clock::wall().to_string();
        }
        let instance = record.backend.and_then(|id| routing.backend(id)).map(|backend| backend.instance.as_str());
        let line = Line { time: &self.time, record, instance, log_percent: None };
        // A slow subscriber misses some requests.
        taps.for_each(|tap| drop(tap.to.try_send(line.to_access())));
        if !is_logged {
            return;
        }
        let line = Line { log_percent: sample, ..line };
        let app = route.and_then(|route| route.parent_ref.rsplit_once('/')).map(|(_, app)| app);
        if self.form == AccessLog::Json || route.is_some_and(|route| route.policy.log_json) {
            line.write_json(app, &mut self.batch);
        } else {
            line.write_logfmt(app.unwrap_or("-"), &mut self.batch);
        }
        self.batch.push(b'\n');
        self.due.get_or_insert(now.after(LOG_DELAY));
        self.lines += 1;
        if self.batch.len() >= LOG_BATCH_BYTES {
            self.hand_over();
        }
    }

    /// When [`Writer::flush`] has something to do.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Flushes a batch that is due. Returns the number of lines dropped because the log thread is too far behind.
    pub(crate) fn flush(&mut self, now: Instant) -> u64 {
        self.taps.retain(|tap| tap.watcher.strong_count() > 0);
        if self.due.is_some_and(|due| due <= now) {
            self.hand_over();
        }
        std::mem::take(&mut self.lost)
    }

    /// Flushes the remaining lines.
    pub(crate) fn finish(&mut self) {
        self.hand_over();
    }

    fn hand_over(&mut self) {
        self.due = None;
        let Some(queue) = self.queue.as_ref().filter(|_| !self.batch.is_empty()) else { return };
        let lines = std::mem::take(&mut self.lines);
        // The next batch is probably as long, and growing to that size would copy it several times.
        let next = Vec::with_capacity(self.batch.len() + self.batch.len() / 16);
        if queue.try_send(std::mem::replace(&mut self.batch, next)).is_err() {
            self.lost += lines;
        }
    }
}

#[cfg(test)]
mod tests;

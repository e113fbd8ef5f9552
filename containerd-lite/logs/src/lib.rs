//! Writes and reads the logs on this host, and keeps them within their retention.
//!
//! `lines` turns a job's output into records, and `segments` stores them. `catalog` finds the logs, `scan` turns records into matching lines, `search` merges the retained lines of several logs, and
//! [`Tail`] reads the new lines of one. [`read`] combines them for a request. `retention` deletes.
//!
//! A router's log has the requests of all apps. `request_log` copies each into a log of its app, and `breakdown` sums those.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

use std::ops::ControlFlow;
use std::sync::Arc;

use host_api::logs::LogCursor;
use host_api::logs::{LogMessage, LogStream};
use host_types::{AppId, HostId};

use crate::lines::Source;
use crate::segments::{Position, Reader, SegmentError};

mod breakdown;
mod catalog;
pub mod limits;
pub mod lines;
mod request;
mod request_log;
mod retention;
mod scan;
mod search;
mod segment_file;
pub mod segments;

pub use breakdown::breakdown;
pub use catalog::{JobLog, Logs, is_router};
pub use request::{LogQuery, read};
pub use request_log::RequestLogs;
use scan::{Filter, Scanner};

/// The streams to include.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Streams {
    /// Standard output.
    pub stdout: bool,
    /// Standard error.
    pub stderr: bool,
    /// Platform messages.
    pub init: bool,
}

impl Streams {
    /// All streams.
    pub const ALL: Streams = Streams { stdout: true, stderr: true, init: true };

    /// Parse a list such as `stdout,init`. Returns `None` for an unknown stream.
    #[must_use]
    pub fn parse(list: &str) -> Option<Streams> {
        let mut streams = Streams { stdout: false, stderr: false, init: false };
        for word in list.split(',').filter(|word| !word.is_empty()) {
            match word {
                "stdout" => streams.stdout = true,
                "stderr" => streams.stderr = true,
                "init" => streams.init = true,
                _ => return None,
            }
        }
        Some(streams)
    }

    fn takes(self, source: Source) -> bool {
        match source {
            Source::Out => self.stdout,
            Source::Err => self.stderr,
            Source::System => self.init,
        }
    }
}

/// A job's log, and the part of it that is read.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The host.
    pub host: HostId,
    /// The log.
    pub log: JobLog,
    /// The streams.
    pub streams: Streams,
    /// For a router's log: read only the requests for this app.
    pub requests_of: Option<AppId>,
}

impl Origin {
    /// All of a job's log.
    #[must_use]
    pub fn of(host: &HostId, log: JobLog) -> Origin {
        Origin { host: host.clone(), log, streams: Streams::ALL, requests_of: None }
    }

    /// Restrict a router's log to the requests for `app`. Returns `None` if the job is not a router.
    #[must_use]
    pub fn for_requests(self, app: &AppId) -> Option<Origin> {
        self.log.is_router.then(|| Origin { requests_of: Some(app.clone()), ..self })
    }

    /// The line that ends at `end`.
    fn line(&self, time_ms: u64, source: Source, end: Position, text: &[u8]) -> Line {
        let (stream, author) = match source {
            _ if self.requests_of.is_some() => (LogStream::Stdout, "slipway"),
            Source::Out | Source::Err if self.log.is_request_log => (LogStream::Stdout, "slipway"),
            Source::Out => (LogStream::Stdout, "app"),
            Source::Err => (LogStream::Stderr, "app"),
            Source::System => (LogStream::Init, "slipway"),
        };
        let cursor = LogCursor { time_ms, job: self.log.job.clone(), segment: end.number, offset: end.offset };
        let message = LogMessage {
            host_id: self.host.to_string(),
            job_id: self.log.job.to_string(),
            msg: String::from_utf8_lossy(text).into_owned(),
            process_type: if self.requests_of.is_some() { "router".to_owned() } else { self.log.process_type.clone() },
            source: author.to_owned(),
            stream,
            timestamp: os::clock::WallTime::from_unix_millis(time_ms).to_string(),
            cursor: Some(cursor.to_string()),
        };
        Line { time_ms, message }
    }
}

/// A line of a log.
#[derive(Clone, Debug)]
pub struct Line {
    /// Its time, in Unix milliseconds.
    pub time_ms: u64,
    /// The line.
    pub message: LogMessage,
}

/// A reader of a job's new lines. It follows the log into the archive. A clone continues from the same place.
#[derive(Clone, Debug)]
pub struct Tail {
    origin: Arc<Origin>,
    filter: Arc<Filter>,
    reader: Reader,
    scanner: Scanner,
}

impl Tail {
    /// A reader of all lines after a saved position.
    #[must_use]
    pub fn open_from(origin: Origin, position: Position) -> Tail {
        let reader = Reader::at(origin.log.dir(), position);
        Tail { origin: Arc::new(origin), filter: Arc::default(), reader, scanner: Scanner::default() }
    }

    /// A reader of the matching lines that end after `position`.
    fn after(origin: Arc<Origin>, filter: &Arc<Filter>, position: Position) -> Result<Tail, SegmentError> {
        let scanner = segment_file::scanner_at(&origin, position)?;
        let reader = Reader::exactly_at(origin.log.dir(), position);
        Ok(Tail { origin, filter: Arc::clone(filter), reader, scanner })
    }

    /// The log that is read.
    #[must_use]
    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The position up to which records were read.
    #[must_use]
    pub fn position(&self) -> Position {
        self.reader.position()
    }

    /// Whether no line is unfinished, so that a new reader could continue at [`Tail::position`].
    #[must_use]
    pub fn is_between_lines(&self) -> bool {
        self.scanner.is_between_lines()
    }

    /// Approximate bytes rotated away unread since the last call.
    pub fn take_lost(&mut self) -> u64 {
        self.reader.take_lost()
    }

    /// Read a bounded batch of new lines; empty if there are none. With the position at which a clone's batch ended as `stop`, the
    /// batch is the same.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn read_on(&mut self, stop: Option<Position>) -> Result<Vec<Line>, SegmentError> {
        self.reader.move_to(self.origin.log.dir());
        let mut found = Vec::new();
        while found.is_empty() {
            let records = self.reader.read_until(stop)?;
            if records.is_empty() {
                break;
            }
            let end = self.reader.position();
            let start = end.offset - records.len() as u64;
            self.scanner.scan(&self.origin, &self.filter, &records, &mut |hit| {
                let end = Position { offset: start + hit.end as u64, ..end };
                found.push(self.origin.line(hit.time_ms, hit.source, end, hit.text));
                ControlFlow::Continue(())
            });
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests;

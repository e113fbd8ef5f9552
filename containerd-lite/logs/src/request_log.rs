//! Request logs: a router's shim copies each line of the access log into a log of the line's app.
//!
//! All apps share the rate limit and the retention of the router's own log. A request log has its own, so a flood of requests to
//! one app costs no other app a line. The text of a record is a weight, a space, and the request's fields. The weight is the
//! number of requests that the line stands for.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use host_types::{AppId, HostId, JobId};
use memchr::memchr;
use stdx::{Instant, Rng};

use self::sampler::Sampler;
use crate::limits::LOG_LINE_BYTES;
use crate::lines::{Lines, RECORD_OVERHEAD};
use crate::segments::{Position, Reader, SegmentError, Writer, failed};
use crate::{JobLog, Logs, Origin};

mod sampler;

/// With more apps than this, each file is closed after a write, since a shim has few file descriptors.
const OPEN_FILES_MAX: usize = 128;

/// The most apps whose state is in memory. Beyond that, all are forgotten, and their logs are opened again when needed.
const APPS_MAX: usize = 16_384;

/// The least time between two notices that a log is sampled, and between two warnings about failed writes.
const NOTICE_INTERVAL: Duration = Duration::from_secs(60);

/// The interval at which the logs without new lines are closed, so that the retention can delete them.
const IDLE_INTERVAL: Duration = Duration::from_secs(20);

/// The writer of all request logs of one router.
#[derive(Debug)]
pub struct RequestLogs {
    logs: Logs,
    router: JobId,
    /// The beginning of a line whose end has not been read.
    partial: Vec<u8>,
    /// By app id.
    apps: BTreeMap<Vec<u8>, AppLog>,
    rng: Rng,
    warning_at: Instant,
    swept_at: Instant,
}

#[derive(Debug)]
struct AppLog {
    log: JobLog,
    writer: Option<Writer>,
    sampler: Sampler,
    notice_at: Instant,
    used_at: Instant,
    /// The records that are not written yet.
    records: Vec<u8>,
}

impl RequestLogs {
    /// Start copying the requests of a router. Returns `None` if its log already has lines that were not copied, as after a restart
    /// in place under a newer binary. Its requests are then read from its own log.
    ///
    /// # Errors
    /// If the router's log cannot be read or marked.
    pub fn open(logs: &Logs, router: &JobId, rng: Rng) -> Result<Option<RequestLogs>, SegmentError> {
        let Some(log) = logs.of_job(router) else { return Ok(None) };
        if !log.has_copied_requests() {
            if Reader::end(log.dir())? != (Position { number: 1, offset: 0 }) {
                return Ok(None);
            }
            log.mark_requests_copied()?;
        }
        Ok(Some(RequestLogs {
            logs: logs.clone(),
            router: router.clone(),
            partial: Vec::new(),
            apps: BTreeMap::new(),
            rng,
            warning_at: Instant::START,
            swept_at: Instant::START,
        }))
    }

    /// Consume the router's standard error. Lines that cannot be written, as on a full disk, are lost.
    pub fn push(&mut self, now: Instant, wall_ms: u64, mut bytes: &[u8]) {
        if self.apps.len() >= APPS_MAX {
            self.apps.clear();
        }
        if now.since(self.swept_at) >= IDLE_INTERVAL {
            self.swept_at = now;
            self.apps.retain(|_, app| now.since(app.used_at) < IDLE_INTERVAL);
        }
        let mut changed = Vec::new();
        while let Some(end) = memchr(b'\n', bytes) {
            if self.partial.is_empty() {
                self.add_line(now, wall_ms, &bytes[..end], &mut changed);
            } else {
                let mut line = std::mem::take(&mut self.partial);
                line.extend_from_slice(&bytes[..end]);
                self.add_line(now, wall_ms, &line, &mut changed);
            }
            bytes = &bytes[end + 1..];
        }
        if self.partial.len() <= LOG_LINE_BYTES {
            self.partial.extend_from_slice(bytes);
        }
        let has_many_files = self.apps.len() > OPEN_FILES_MAX;
        for id in changed {
            let Some(app) = self.apps.get_mut(&id) else { continue };
            if let Err(error) = app.flush(&self.logs)
                && now >= self.warning_at
            {
                self.warning_at = now.after(NOTICE_INTERVAL);
                log::warn!(app:% = app.log.app, error:% = os::text::chain(&error); "request log not written");
            }
            if has_many_files && let Some(writer) = &mut app.writer {
                writer.close();
            }
        }
    }

    /// Add a line to its app's records, and the app's id to `changed` if it had none.
    fn add_line(&mut self, now: Instant, wall_ms: u64, line: &[u8], changed: &mut Vec<Vec<u8>>) {
        if line.len() > LOG_LINE_BYTES {
            return;
        }
        let Some((id, fields)) = host_api::services::request_in(line) else { return };
        let app = match self.apps.get_mut(id) {
            Some(app) => app,
            None => {
                let Some(log) = parse_app(id).map(|app| self.logs.request_log(&self.router, &app)) else { return };
                let app = AppLog {
                    log,
                    writer: None,
                    sampler: Sampler::new(now),
                    notice_at: now,
                    used_at: now,
                    records: Vec::new(),
                };
                self.apps.entry(id.to_vec()).or_insert(app)
            }
        };
        app.used_at = now;
        let Some(weight) = app.sampler.admit(now, fields.len() as u64 + RECORD_OVERHEAD, &mut self.rng) else { return };
        if app.records.is_empty() {
            changed.push(id.to_vec());
        }
        if weight > 1 && now >= app.notice_at {
            app.notice_at = now.after(NOTICE_INTERVAL);
            let text = "too many requests to log them all: this is a random sample, which `slipway top --by` scales up";
            Lines::note(wall_ms, text, &mut app.records);
        }
        write!(app.records, "{wall_ms} eF {weight} ").expect("a Vec takes every write");
        app.records.extend_from_slice(fields);
        app.records.push(b'\n');
    }
}

impl AppLog {
    fn flush(&mut self, logs: &Logs) -> Result<(), SegmentError> {
        let records = std::mem::take(&mut self.records);
        let mut writer = match self.writer.take() {
            Some(writer) => writer,
            None => {
                let root = logs.requests_dir();
                os::file::make_dir_unsynced(&root, 0o700)
                    .map_err(|error| failed("create the directory of", &root)(std::io::Error::other(error)))?;
                Writer::open(self.log.dir())?.retaining(logs.clone())
            }
        };
        // After a failure the log is opened again, in case its directory was removed.
        writer.append(&records)?;
        self.writer = Some(writer);
        Ok(())
    }
}

/// `None` for a request that matched no route.
fn parse_app(id: &[u8]) -> Option<AppId> {
    if id == b"-" {
        return None;
    }
    AppId::parse(str::from_utf8(id).ok()?).ok()
}

/// The weight and the fields in the text of a record.
pub(super) fn split_weight(text: &[u8]) -> Option<(u64, &[u8])> {
    let space = memchr(b' ', text)?;
    Some((str::from_utf8(&text[..space]).ok()?.parse().ok()?, &text[space + 1..]))
}

/// The place of an app's requests at a router: its request log, or else the router's own log.
pub(super) fn origin(logs: &Logs, host: &HostId, router: JobLog, app: &AppId) -> Origin {
    if router.has_copied_requests() {
        return Origin::of(host, logs.request_log(&router.job, app));
    }
    Origin { requests_of: Some(app.clone()), ..Origin::of(host, router) }
}

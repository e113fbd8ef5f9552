//! Streams an app's log in batches of rendered lines. A batch has a limit, so no app can write faster than a browser draws.

use std::collections::VecDeque;
use std::time::Duration;

use api::controller::{self as endpoints, LogMessage};
use os::clock::WallTime;
use rpc::client::{LineReader, Polled};
use serde_json::json;
use types::{ApiError, Code};

use crate::limits::{LOG_LINE_CHARS_MAX, LOG_LINES_FIRST, LOG_LINES_PER_BATCH};
use crate::live::{Stream, TICK};
use crate::render::{error_data, render};
use crate::request::Request;

const BATCH_TIME: Duration = Duration::from_millis(100);

/// The wait for a line of one service, before the next has its turn.
const TURN: Duration = Duration::from_millis(10);

/// A period before now, such as `2h`, or a time, as `slipway log` takes them.
fn time(field: &str, text: &str) -> Result<String, ApiError> {
    let is_period = text.ends_with(['s', 'm', 'h', 'd']);
    let time = match types::units::millis(text).ok().filter(|_| is_period) {
        Some(millis) => WallTime::from_unix_millis(os::clock::wall().unix_millis().saturating_sub(millis)),
        None => calendar::moment::parse(text).map_err(|error| ApiError::invalid(field, &error.to_string()))?.time,
    };
    Ok(time.to_string())
}

/// The log of one app. Its lines get the name of its service, if that is shown among others.
struct Source {
    service: Option<String>,
    lines: LineReader<LogMessage>,
}

/// The log of the app in the path, or those of its project's services.
fn open(request: &Request<'_>) -> Result<Vec<Source>, ApiError> {
    let given = |name| Some(request.query(name)).filter(|text| !text.is_empty());
    let mut query = vec![("lines", LOG_LINES_FIRST.to_string())];
    query.extend(given("grep").map(|pattern| ("grep", format!("(?i){pattern}"))));
    query.extend(given("type").map(|kind| ("process_type", kind.to_owned())));
    query.extend(given("job").map(|job| ("job_id", job.to_owned())));
    query.extend(given("requests").map(|_| ("requests", "1".to_owned())));
    query.extend(given("until").is_none().then(|| ("follow", "true".to_owned())));
    for name in ["since", "until"] {
        query.extend(given(name).map(|text| time(name, text)).transpose()?.map(|time| (name, time)));
    }
    let query = Vec::from_iter(query.iter().map(|(name, value)| (*name, value.as_str())));
    let app = request.api.call(&endpoints::APP, &[request.param(0)], &())?;
    let mut apps = Vec::new();
    if let Some(project) = types::compose::home_of(&app) {
        let services = request.api.call(&endpoints::COMPOSE, &[project], &())?;
        apps.extend(services.into_iter().filter(|one| one.state != "managed").map(|one| (Some(one.service), one.app)));
    }
    if apps.is_empty() {
        apps.push((None, app.name));
    }
    let mut sources = Vec::new();
    for (service, app) in apps {
        sources.push(Source { service, lines: request.api.lines(&endpoints::LOG, &[app.as_str()], &query, &())? });
    }
    Ok(sources)
}

/// The newest lines of a short time.
#[derive(Default)]
struct Batch {
    lines: VecDeque<LogMessage>,
    skipped: usize,
    /// Whether a source has ended.
    has_ended: bool,
}

impl Batch {
    /// A source that has ended is removed.
    fn read(sources: &mut Vec<Source>, lines_max: usize) -> Result<Batch, ApiError> {
        let mut batch = Batch::default();
        let mut end = os::clock::now().after(TICK);
        let turn = if sources.len() > 1 { TURN } else { TICK };
        let mut index = 0;
        while let Some(left) = Some(end.since(os::clock::now())).filter(|left| !left.is_zero() && !sources.is_empty()) {
            index %= sources.len();
            match sources[index].lines.next_within(left.min(turn))? {
                Polled::Item(mut line) => {
                    end = end.min(os::clock::now().after(BATCH_TIME));
                    if let Some(service) = &sources[index].service {
                        line.process_type = format!("{service}/{}", line.process_type);
                    }
                    batch.lines.push_back(line);
                    if batch.lines.len() > lines_max {
                        batch.skipped += batch.lines.pop_front().iter().count();
                    }
                }
                Polled::Quiet => index += 1,
                Polled::End => {
                    sources.remove(index);
                    batch.has_ended = true;
                }
            }
        }
        if turn == TURN {
            batch.lines.make_contiguous().sort_by_cached_key(|line| WallTime::parse(&line.timestamp));
        }
        // The next batch begins with another, so that a busy service cannot hide the others.
        let first = usize::from(sources.len() > 1);
        sources.rotate_left(first);
        Ok(batch)
    }

    fn render(mut self) -> Result<String, ApiError> {
        for line in &mut self.lines {
            line.msg = os::text::plain(&line.msg);
            if let Some((end, _)) = line.msg.char_indices().nth(LOG_LINE_CHARS_MAX) {
                line.msg.replace_range(end.., " [cut]");
            }
        }
        render("log-lines", &json!({ "lines": self.lines, "skipped": self.skipped }))
    }
}

/// Sends `clear`, then `lines` for each batch, and `end` if the log is not followed.
pub(crate) fn follow(request: &Request<'_>, stream: &mut Stream<'_, '_>) -> Result<(), ApiError> {
    let mut log = match open(request) {
        Err(error) if matches!(error.code, Code::Validation | Code::NotFound) => {
            // A process type or a job that is gone spoils only the log. Without the app, the page is loaded again.
            request.of_app(&endpoints::APP)?;
            stream.send("end", &render("error", &json!({ "error": error_data(&error) }))?.into());
            return Ok(());
        }
        opened => opened?,
    };
    let mut is_open = stream.send("clear", &serde_json::Value::Null);
    let (mut count, first_lines) = (0, LOG_LINES_FIRST * log.len());
    while is_open {
        // The lines of the past are few, and none of them is skipped.
        let lines_max = LOG_LINES_PER_BATCH + first_lines.saturating_sub(count);
        let batch = Batch::read(&mut log, lines_max)?;
        let has_ended = batch.has_ended;
        count += batch.lines.len();
        is_open = if batch.lines.is_empty() { stream.ping() } else { stream.send("lines", &batch.render()?.into()) };
        if has_ended && request.query("until").is_empty() {
            return Err(ApiError::retryable(Code::Unavailable, "the controller closed the connection"));
        } else if log.is_empty() {
            stream.send("end", &"".into());
            break;
        }
    }
    Ok(())
}

//! A request for logs: its retained lines in order, and then, if it follows, new lines as they arrive.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use host_api::logs::{LogSearch, SearchEvent, is_set};
use host_types::{ApiError, AppId, Code, HostId, JobId};

use super::scan::{Filter, Pattern};
use super::search::{Criteria, Search, Step};
use super::{JobLog, Logs, Origin, Streams, Tail};
use crate::limits::LOG_LINES_MAX;
use crate::request_log;
use crate::segments::{Position, SegmentError};

/// Poll interval of a followed log: too short for users to notice, and an idle follower costs almost nothing.
const POLL: Duration = Duration::from_millis(100);

/// Polls between searches for new jobs of a followed app.
const POLLS_PER_LISTING: u32 = 10;

/// The queries of a request for logs.
#[derive(Clone, Debug)]
pub struct LogQuery {
    /// The app, by id or name. Without one, the jobs of all apps are candidates.
    pub app: Option<AppId>,
    /// The job, by its id or a prefix of its UUID.
    pub job: Option<String>,
    /// Whether new lines are followed.
    pub follow: bool,
    process_type: Option<String>,
    /// Whether to include the routers' lines for the app's requests.
    has_requests: bool,
    /// Whether to omit the output of build jobs.
    hides_builds: bool,
    hides_scrub: bool,
    lines: Option<usize>,
    streams: Streams,
    search: LogSearch,
    pattern: Option<Pattern>,
}

impl LogQuery {
    /// Read the queries of the host API through `query`.
    ///
    /// # Errors
    /// Names the query that is invalid.
    pub fn parse<'a>(app: Option<AppId>, query: impl Fn(&str) -> Option<&'a str>) -> Result<LogQuery, ApiError> {
        let text = |name: &str| query(name).filter(|value| !value.is_empty());
        let search = LogSearch::parse(&query)?;
        let pattern = search.grep.as_deref().map(Pattern::new).transpose().map_err(|why| {
            let error = ApiError::invalid("grep", &format!("is not a valid regular expression: {why}"));
            error.hint("--fixed-strings searches for the text as it is")
        })?;
        let lines = query("lines").map(str::parse::<u64>).transpose();
        let lines = lines.map_err(|_| ApiError::invalid("lines", "is not a number"))?;
        let lines = lines.map(|count| usize::try_from(count).unwrap_or(usize::MAX).min(LOG_LINES_MAX));
        let streams = text("stream_types").map_or(Some(Streams::ALL), Streams::parse);
        Ok(LogQuery {
            app,
            job: text("job_id").map(str::to_owned),
            follow: is_set(query("follow")),
            process_type: text("process_type").map(str::to_owned),
            has_requests: is_set(query("requests")),
            hides_builds: is_set(query("hide_builds")),
            hides_scrub: is_set(query("hide_scrub")),
            // The clients of a plain read may hold all of its lines.
            lines: lines.or(search.is_empty().then_some(LOG_LINES_MAX)),
            streams: streams
                .ok_or_else(|| ApiError::invalid("stream_types", "is a list of stdout, stderr and init"))?,
            search,
            pattern,
        })
    }

    /// Whether the request may read everything that is retained.
    #[must_use]
    pub fn is_search(&self) -> bool {
        !self.search.is_empty()
    }

    fn names(&self, job: &JobId) -> bool {
        self.job
            .as_ref()
            .is_none_or(|name| job.as_str() == name || (!name.is_empty() && job.uuid().starts_with(name.as_str())))
    }

    fn origin(&self, logs: &Logs, host: &HostId, log: JobLog) -> Option<Origin> {
        let is_of_app = |app: &AppId| log.app == *app || log.app_name.as_deref() == Some(app.as_str());
        let is_chosen = self.app.as_ref().is_none_or(is_of_app)
            && self.process_type.as_ref().is_none_or(|kind| log.process_type == *kind);
        let is_hidden =
            (self.hides_builds && log.process_type == "build") || (self.hides_scrub && log.process_type == "scrub");
        let streams = if is_hidden { Streams { stdout: false, stderr: false, ..self.streams } } else { self.streams };
        let origin = match self.requests_of() {
            _ if is_chosen => Origin::of(host, log),
            Some(app) if log.is_router => request_log::origin(logs, host, log, app),
            _ => return None,
        };
        Some(Origin { streams, ..origin })
    }

    /// The app whose requests are read too.
    fn requests_of(&self) -> Option<&AppId> {
        if self.has_requests { self.app.as_ref() } else { None }
    }

    /// The logs to read among those of jobs with a directory that are not `known` yet.
    fn current(&self, logs: &Logs, host: &HostId, known: &mut BTreeSet<JobId>) -> Result<Vec<Origin>, SegmentError> {
        let jobs = logs.jobs()?.into_iter().filter(|job| self.names(job) && !known.contains(job));
        let found: Vec<JobLog> = jobs.filter_map(|job| logs.of_job(&job)).collect();
        known.extend(found.iter().map(|log| log.job.clone()));
        Ok(found.into_iter().filter_map(|log| self.origin(logs, host, log)).collect())
    }

    /// All logs to read. The archive is listed last, so that a log that moves there meanwhile is found.
    fn all(&self, logs: &Logs, host: &HostId, known: &mut BTreeSet<JobId>) -> Result<Vec<Origin>, SegmentError> {
        let mut origins = self.current(logs, host, known)?;
        for app in logs.archived_apps()? {
            if self.app.as_ref().is_none_or(|wanted| *wanted == app) || (self.has_requests && logs.is_router(&app)) {
                let archived = logs.archived(&app)?.into_iter();
                let archived = archived.filter(|log| self.names(&log.job) && !known.contains(&log.job));
                origins.extend(archived.filter_map(|log| self.origin(logs, host, log)));
            }
        }
        if let Some(app) = self.requests_of() {
            // A request log can outlast the log of its router.
            for log in logs.request_logs(app)? {
                if self.names(&log.job) && origins.iter().all(|origin| origin.log.job != log.job) {
                    origins.push(Origin { streams: self.streams, ..Origin::of(host, log) });
                }
            }
        }
        Ok(origins)
    }

    /// The logs that have the requests of an app.
    pub(super) fn request_origins(logs: &Logs, host: &HostId, app: &AppId) -> Result<Vec<Origin>, ApiError> {
        let query = LogQuery { has_requests: true, ..LogQuery::parse(Some(app.clone()), |_| None)? };
        let mut origins = query.all(logs, host, &mut BTreeSet::new()).map_err(|error| internal(&error))?;
        origins.retain(|origin| origin.log.is_request_log || origin.requests_of.is_some());
        Ok(origins)
    }

    /// Whether this host has a log that the request reads.
    ///
    /// # Errors
    /// If the logs cannot be listed.
    pub fn has_log(&self, logs: &Logs, host: &HostId) -> Result<bool, ApiError> {
        Ok(!self.all(logs, host, &mut BTreeSet::new()).map_err(|error| internal(&error))?.is_empty())
    }
}

pub(super) fn internal(error: &SegmentError) -> ApiError {
    ApiError::new(Code::Internal, os::text::chain(error))
}

/// Pass the events of a request to `emit`, until it returns false or, unless the request follows, the retained lines end. Expired
/// lines are left out, even if their file still exists. [`SearchEvent::Working`] comes many times a second while nothing matches.
///
/// # Errors
/// If a log cannot be read.
pub fn read(
    logs: &Logs,
    host: &HostId,
    query: &LogQuery,
    emit: &mut dyn FnMut(SearchEvent) -> bool,
) -> Result<(), ApiError> {
    let oldest_ms = logs.retention().oldest_ms(os::clock::wall().unix_millis());
    let filter = Filter {
        since_ms: query.search.since_ms.unwrap_or(0).max(oldest_ms),
        until_ms: query.search.until_ms,
        pattern: query.pattern.clone(),
    };
    let mut request = Request { logs, host, query, filter: Arc::new(filter), known: BTreeSet::new(), emit };
    request.run().map_err(|error| internal(&error))
}

struct Request<'a> {
    logs: &'a Logs,
    host: &'a HostId,
    query: &'a LogQuery,
    filter: Arc<Filter>,
    /// The jobs with a directory that were considered.
    known: BTreeSet<JobId>,
    emit: &'a mut dyn FnMut(SearchEvent) -> bool,
}

impl Request<'_> {
    fn run(&mut self) -> Result<(), SegmentError> {
        let LogSearch { after, before, .. } = self.query.search.clone();
        let criteria = Criteria { filter: Arc::clone(&self.filter), after, before };
        let mut search = Search::new(self.query.all(self.logs, self.host, &mut self.known)?, criteria)?;
        if !(self.retained(&mut search)? && (self.emit)(SearchEvent::CaughtUp) && self.query.follow) {
            return Ok(());
        }
        let open = search.ends().filter(|(origin, _)| self.known.contains(&origin.log.job));
        let tails: Result<Vec<Tail>, _> =
            open.map(|(origin, end)| Tail::after(Arc::clone(origin), &self.filter, end)).collect();
        drop(search);
        self.follow(tails?)
    }

    /// Emit the retained lines. Returns whether the client wants more.
    fn retained(&mut self, search: &mut Search) -> Result<bool, SegmentError> {
        let mut left = usize::MAX;
        match (self.query.lines, &self.query.search.after) {
            (Some(count), None) => {
                let Some(count) = search.keep_last(count, &mut || (self.emit)(SearchEvent::Working))? else {
                    return Ok(false);
                };
                if !(self.emit)(SearchEvent::Count(count as u64)) {
                    return Ok(false);
                }
            }
            // A follower would miss the lines between a page and the new ones.
            (Some(count), Some(_)) if !self.query.follow => left = count,
            _ => {}
        }
        while left > 0 {
            let event = match search.step()? {
                Step::Line(line) => SearchEvent::Line(Box::new(line.message)),
                Step::Working => SearchEvent::Working,
                Step::End => break,
            };
            left -= usize::from(event != SearchEvent::Working);
            if !(self.emit)(event) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn follow(&mut self, mut tails: Vec<Tail>) -> Result<(), SegmentError> {
        let mut polls = 0_u32;
        while (self.emit)(SearchEvent::Working) {
            let mut fresh = Vec::new();
            for tail in &mut tails {
                fresh.extend(tail.read_on(None)?);
            }
            if fresh.is_empty() {
                os::clock::pause(POLL);
            }
            fresh.sort_by_key(|line| line.time_ms);
            let is_idle = fresh.is_empty();
            if !fresh.into_iter().all(|line| (self.emit)(SearchEvent::Line(Box::new(line.message)))) {
                break;
            }
            polls = polls.wrapping_add(1);
            if polls.is_multiple_of(POLLS_PER_LISTING) {
                // An archived log gets no more lines.
                tails.retain(|tail| !is_idle || !tail.origin.log.is_archived());
                for origin in self.query.current(self.logs, self.host, &mut self.known)? {
                    tails.push(Tail::after(Arc::new(origin), &self.filter, Position { number: 1, offset: 0 })?);
                }
            }
        }
        Ok(())
    }
}

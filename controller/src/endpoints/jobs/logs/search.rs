//! A search of an app's retained logs. Each host filters its part and sends it in order, and the parts are merged as they stream.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use api::controller::LogMessage;
use api::logs::{HOST_SEARCH, LogCursor, LogSearch, SearchEvent};
use os::signal::Shutdown;
use rpc::client::Polled;
use rpc::{CallError, Client};
use rpc_server::serve::{Call, LineWriter};
use types::app::App;
use types::{ApiError, AppId, Code, HostId};

use super::{AGAIN, Hidden, Hosts, LOOK, missing, notice, passed_on};
use crate::limits::LOG_WAIT;
use crate::records::cluster::hosts;
use crate::records::state::Controller;

/// Lines of each host that wait for their turn.
const LINES_QUEUED_MAX: usize = 64;

/// Poll interval for new lines.
const POLL: Duration = Duration::from_millis(50);

type Out<'o, 'e, 'a> = &'o mut LineWriter<'e, 'a, LogMessage>;

/// A report of a host's reader.
enum Report {
    /// The number of retained lines that will follow.
    Count(u64),
    Line(LogCursor, Box<LogMessage>),
    /// The end of the retained lines, with a notice if some are missing. A followed host may report it again.
    End(Option<Box<LogMessage>>),
    Failed(ApiError),
}

/// Whether any host has a line of the job and process type that the request names.
pub(super) fn has_lines(controller: &Controller, app: &App, call: &Call) -> bool {
    let named = passed_on(call);
    let named = named.iter().filter(|(name, _)| matches!(*name, "job_id" | "process_type"));
    let query: Vec<(&str, &str)> = named.map(|(name, value)| (*name, value.as_str())).chain([("lines", "1")]).collect();
    hosts::hosts(controller, LOG_WAIT).unwrap_or_default().into_iter().any(|(_, client)| {
        let events = client.lines(&HOST_SEARCH, &[app.id.as_str()], &query, &()).into_iter().flatten();
        events.map_while(Result::ok).any(|event| matches!(event, SearchEvent::Line(_)))
    })
}

pub(super) fn run(
    controller: &Controller,
    call: &Call,
    app: &App,
    hosts: Hosts,
    out: Out<'_, '_, '_>,
) -> Result<(), ApiError> {
    let mut query = passed_on(call);
    query.extend(LogSearch::QUERIES.into_iter().filter_map(|name| Some((name, call.query(name)?.to_owned()))));
    let hidden = Hidden::from(call, app);
    if hidden.builds {
        query.push(("hide_builds", "true".to_owned()));
    }
    if hidden.scrub && app.preview.as_ref().is_some_and(|preview| !preview.settings.scrub.is_empty()) {
        // Only a host can leave lines out without their number showing what a pattern has matched.
        crate::records::cluster::hosts::need_visitors(controller, "who may search the output of a scrub")?;
        query.push(("hide_scrub", "true".to_owned()));
    }
    let request = Request { app: app.id.clone(), query, follow: call.flag("follow"), enough: Shutdown::new() };
    let mut merge =
        Merge { controller, request, known: BTreeSet::new(), readers: Vec::new(), count: 0, notices: Vec::new() };
    merge.notices.extend(hosts.absent.iter().map(|host| missing(host, merge.request.follow)));
    merge.start(hosts.live)?;
    let is_forward = call.query("after").is_some_and(|cursor| !cursor.is_empty());
    let lines = call.number("lines")?;
    merge.retained(lines.filter(|_| !is_forward), lines.filter(|_| is_forward && !call.flag("follow")), out)?;
    merge.notices.iter().try_for_each(|line| out.send(line))?;
    if merge.request.follow { merge.follow(out) } else { Ok(()) }
}

struct Merge<'a> {
    controller: &'a Controller,
    request: Request,
    known: BTreeSet<HostId>,
    readers: Vec<Receiver<Report>>,
    /// The sum of the hosts' counts.
    count: u64,
    notices: Vec<LogMessage>,
}

impl Drop for Merge<'_> {
    fn drop(&mut self) {
        self.request.enough.ask();
    }
}

impl Merge<'_> {
    /// Start a reader for each host that has none.
    fn start(&mut self, hosts: Vec<(HostId, Client)>) -> Result<(), ApiError> {
        for (host, client) in hosts.into_iter().filter(|(host, _)| self.known.insert(host.clone())) {
            let (reports, reader) = sync_channel(LINES_QUEUED_MAX);
            let request = self.request.clone();
            let host = HostReader { request, host, client, reports, last: None, left: None, is_caught_up: false };
            os::thread::spawn("log-reader", move || host.run()).map_err(|error| {
                ApiError::retryable(Code::Unavailable, format!("failed to start a log reader thread: {error}"))
            })?;
            self.readers.push(reader);
        }
        Ok(())
    }

    fn is_over(&self, out: &LineWriter<'_, '_, LogMessage>) -> bool {
        self.controller.shutdown.asked() || out.client_gone()
    }

    /// The next retained line of a reader.
    fn next(&mut self, reader: usize, out: Out<'_, '_, '_>) -> Result<Option<(LogCursor, Box<LogMessage>)>, ApiError> {
        loop {
            match self.readers[reader].recv_timeout(LOOK) {
                Ok(Report::Count(count)) => self.count += count,
                Ok(Report::Line(cursor, line)) => return Ok(Some((cursor, line))),
                Ok(Report::End(notice)) => {
                    self.notices.extend(notice.map(|notice| *notice));
                    return Ok(None);
                }
                Ok(Report::Failed(error)) => return Err(error),
                Err(RecvTimeoutError::Timeout) if !self.is_over(out) => {}
                Err(_) => return Err(ApiError::retryable(Code::Unavailable, "the search was interrupted")),
            }
        }
    }

    /// Send the retained lines in order: only the `last` or the `first` ones, if a number is given.
    fn retained(&mut self, last: Option<u64>, first: Option<u64>, out: Out<'_, '_, '_>) -> Result<(), ApiError> {
        let mut heads = Vec::new();
        for reader in 0..self.readers.len() {
            heads.push(self.next(reader, out)?);
        }
        // Every host has sent its count, and its own last lines follow. The earliest of them are surplus.
        let surplus = last.map_or(0, |last| self.count.saturating_sub(last));
        for index in 0..first.unwrap_or(u64::MAX) {
            let cursors = heads.iter().enumerate().filter_map(|(reader, head)| Some((&head.as_ref()?.0, reader)));
            let Some((_, reader)) = cursors.min() else { break };
            if let Some((_, line)) = heads[reader].take().filter(|_| index >= surplus) {
                out.send(&line)?;
            }
            heads[reader] = self.next(reader, out)?;
        }
        Ok(())
    }

    /// Send new lines as they arrive, also from hosts that come up later.
    fn follow(&mut self, out: Out<'_, '_, '_>) -> Result<(), ApiError> {
        let mut list_at = os::clock::now().after(AGAIN);
        while !self.is_over(out) {
            out.begin();
            if os::clock::now() >= list_at {
                list_at = os::clock::now().after(AGAIN);
                self.start(hosts::hosts(self.controller, LOG_WAIT).unwrap_or_default())?;
            }
            let mut is_idle = true;
            for report in self.readers.iter().flat_map(|reader| reader.try_iter().take(LINES_QUEUED_MAX)) {
                is_idle = false;
                match report {
                    Report::Line(_, line) | Report::End(Some(line)) => out.send(&line)?,
                    Report::Failed(error) => return Err(error),
                    Report::Count(_) | Report::End(None) => {}
                }
            }
            if is_idle {
                os::clock::pause(POLL);
            }
        }
        Ok(())
    }
}

/// The request that every host gets.
#[derive(Clone)]
struct Request {
    app: AppId,
    query: Vec<(&'static str, String)>,
    follow: bool,
    enough: Shutdown,
}

/// Reads one host's part. It resumes after the last line if the connection breaks, as it does when a daemon restarts, or when the
/// host's lines have waited too long for their turn.
struct HostReader {
    request: Request,
    host: HostId,
    client: Client,
    reports: SyncSender<Report>,
    /// The latest line that was passed on.
    last: Option<LogCursor>,
    /// The lines that remain of the host's count.
    left: Option<u64>,
    is_caught_up: bool,
}

/// The reason why a host's response ended.
enum Ended {
    /// Nothing more is to be read.
    Done,
    Unreachable,
    TooOld,
}

impl HostReader {
    fn run(mut self) {
        let mut is_reported = false;
        while !self.request.enough.asked() {
            let before = (self.last.clone(), self.is_caught_up);
            let ended = match self.read() {
                Ok(ended) => ended,
                Err(CallError::Refused(error)) if error.code == Code::NoSuchEndpoint => Ended::TooOld,
                Err(CallError::Refused(error)) if !error.retryable || error.code == Code::RateLimited => {
                    let _ = self.reports.send(Report::Failed(error));
                    return;
                }
                Err(_) => Ended::Unreachable,
            };
            let host = &self.host;
            let line = match ended {
                Ended::Done => return,
                Ended::Unreachable if before != (self.last.clone(), self.is_caught_up) => {
                    is_reported = false;
                    continue;
                }
                Ended::Unreachable => missing(host, self.request.follow),
                Ended::TooOld => notice(
                    host,
                    format!("{host} runs a version that cannot search logs: its part is missing until it is upgraded"),
                ),
            };
            let is_gone = !is_reported && self.reports.send(Report::End(Some(Box::new(line)))).is_err();
            if is_gone || !self.request.follow {
                return;
            }
            is_reported = true;
            let _ = self.request.enough.wait_for(AGAIN);
        }
    }

    /// The queries for the lines that were not read yet.
    fn query(&self) -> Vec<(&'static str, String)> {
        let mut query = self.request.query.clone();
        if let Some(last) = &self.last {
            query.retain(|(name, _)| *name != "after" && (*name != "lines" || self.left.is_none()));
            query.push(("after", last.to_string()));
            query.extend(self.left.map(|left| ("lines", left.to_string())));
        }
        query
    }

    fn read(&mut self) -> Result<Ended, CallError> {
        let query = self.query();
        let query: Vec<(&str, &str)> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mut events = self.client.lines(&HOST_SEARCH, &[self.request.app.as_str()], &query, &())?;
        let mut silence = Duration::ZERO;
        while !self.request.enough.asked() {
            let event = match events.next_within(LOOK)? {
                Polled::Item(event) => event,
                Polled::Quiet if silence < LOG_WAIT => {
                    silence += LOOK;
                    continue;
                }
                Polled::Quiet | Polled::End => return Ok(Ended::Unreachable),
            };
            silence = Duration::ZERO;
            let Some(report) = self.report(event) else { continue };
            if self.reports.send(report).is_err() || (self.is_caught_up && !self.request.follow) {
                break;
            }
        }
        Ok(Ended::Done)
    }

    fn report(&mut self, event: SearchEvent) -> Option<Report> {
        match event {
            SearchEvent::Working => None,
            SearchEvent::Count(count) => {
                self.left = Some(count);
                Some(Report::Count(count))
            }
            SearchEvent::Line(line) => {
                let cursor = LogCursor::parse(line.cursor.as_deref()?)?;
                self.last = self.last.take().max(Some(cursor.clone()));
                self.left = self.left.map(|left| left.saturating_sub(1));
                Some(Report::Line(cursor, line))
            }
            SearchEvent::CaughtUp => {
                self.is_caught_up = true;
                Some(Report::End(None))
            }
        }
    }
}

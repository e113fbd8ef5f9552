//! Logs over the host API.

use std::time::Duration;

use host_api::breakdown::{HostBreakdown, Table};
use host_api::logs::LogMessage;
use host_api::logs::SearchEvent;
use host_types::{ApiError, AppId, Code};
use logs::{self, LogQuery, Logs};
use rpc_server::serve::{Call, LineWriter};
use serde::Serialize;

use super::searches::CORES;
use super::streams::{FOLLOWED, SEARCHED};
use crate::agent::Agent;

/// Interval of the signs of life in a search that finds nothing.
const HEARTBEAT: Duration = Duration::from_secs(1);

fn app(call: &Call) -> Result<AppId, ApiError> {
    AppId::parse(call.param(0)).map_err(|error| ApiError::invalid("app", error.rule))
}

fn app_query(call: &Call) -> Result<LogQuery, ApiError> {
    LogQuery::parse(Some(app(call)?), |name| call.query(name))
}

fn shutting_down() -> ApiError {
    ApiError::retryable(Code::Unavailable, "the host agent is shutting down")
}

fn only_lines(event: SearchEvent) -> Option<LogMessage> {
    if let SearchEvent::Line(line) = event { Some(*line) } else { None }
}

pub(super) fn of_job(agent: &Agent, call: &Call, out: &mut LineWriter<'_, '_, LogMessage>) -> Result<(), ApiError> {
    let mut query = LogQuery::parse(None, |name| call.query(name))?;
    query.job = Some(call.param(0).to_owned());
    let options = &agent.shared.options;
    if !query.has_log(&Logs::of(&options.data_dir), &options.host)? {
        return Err(ApiError::not_found("job", call.param(0)));
    }
    stream(agent, &query, out, only_lines)
}

pub(super) fn of_app(agent: &Agent, call: &Call, out: &mut LineWriter<'_, '_, LogMessage>) -> Result<(), ApiError> {
    stream(agent, &app_query(call)?, out, only_lines)
}

pub(super) fn search(agent: &Agent, call: &Call, out: &mut LineWriter<'_, '_, SearchEvent>) -> Result<(), ApiError> {
    let mut sent_at = os::clock::now();
    stream(agent, &app_query(call)?, out, |event| {
        let now = os::clock::now();
        let is_due = event != SearchEvent::Working || now.since(sent_at) >= HEARTBEAT;
        sent_at = if is_due { now } else { sent_at };
        is_due.then_some(event)
    })
}

/// A breakdown reads as much as a search, so it shares their limits.
pub(super) fn breakdown(agent: &Agent, call: &Call, query: &HostBreakdown) -> Result<Table, ApiError> {
    let app = app(call)?;
    let _slot = SEARCHED.open(Some(&app))?;
    let options = &agent.shared.options;
    let mut permit = None;
    let table = logs::breakdown(&Logs::of(&options.data_dir), &options.host, &app, query, &mut || {
        drop(permit.take());
        permit = Some(CORES.acquire());
        !options.shutdown.asked()
    })?;
    table.ok_or_else(shutting_down)
}

/// Send the items that `item` makes of the request's events.
fn stream<R: Serialize>(
    agent: &Agent,
    query: &LogQuery,
    out: &mut LineWriter<'_, '_, R>,
    mut item: impl FnMut(SearchEvent) -> Option<R>,
) -> Result<(), ApiError> {
    // Before the first line: after it nothing can be refused.
    let slot = query.follow.then(|| FOLLOWED.open(query.app.as_ref())).transpose();
    // A log forwarder would retry forever without showing the reason.
    let _slot = slot.map_err(|refusal| ApiError { retryable: false, ..refusal })?;
    let mut searching = query.is_search().then(|| SEARCHED.open(query.app.as_ref())).transpose()?;
    let mut permit = searching.as_ref().map(|_| CORES.acquire());
    let options = &agent.shared.options;
    let mut is_complete = false;
    logs::read(&Logs::of(&options.data_dir), &options.host, query, &mut |event| {
        // A slow client holds no core.
        drop(permit.take());
        match event {
            SearchEvent::CaughtUp => {
                is_complete = true;
                drop(searching.take());
                out.begin();
            }
            SearchEvent::Working if options.shutdown.asked() || out.client_gone() => return false,
            _ => {}
        }
        let is_sent = item(event).is_none_or(|item| out.send(&item).is_ok());
        permit = searching.as_ref().map(|_| CORES.acquire());
        is_sent
    })?;
    if is_complete { Ok(()) } else { Err(shutting_down()) }
}

//! Runs a tool in a member of a datastore.

use std::io::{Cursor, Read as _};
use std::time::Duration;

use api::controller::{Rows, Tool};
use api::host::Exec;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame};
use rpc::wire::BODY_BYTES_MAX;
use types::app::Map;
use types::datastore::{Member, View};
use types::{ApiError, Code, HostId, JobId};

use crate::records::change::json;
use crate::records::cluster::hosts;
use crate::records::jobs::template;
use crate::records::state::Controller;

/// The error of a member that does not know the tool, or that died.
pub(crate) const NO_RESULT: &str = "its member exited without a result";

/// Run a tool with these variables on top of the member's; returns its result or its error.
pub(crate) fn run(
    controller: &Controller,
    view: &View,
    member: &Member,
    tool: Tool,
    env: Map,
) -> Result<Result<Rows, String>, ApiError> {
    run_within(controller, view, member, tool, env, None)
}

/// The same, with [`NO_RESULT`] if the tool is silent for `timeout`.
pub(super) fn run_within(
    controller: &Controller,
    view: &View,
    member: &Member,
    tool: Tool,
    env: Map,
    timeout: Option<Duration>,
) -> Result<Result<Rows, String>, ApiError> {
    let host = &view.wanted.seats[&member.report.id.seat].host;
    let args = [template::BINARY, "member", "tool", &json(&tool)].map(str::to_owned).into();
    let answer =
        output(controller, (host, &member.job), &Exec { args, env, tty: false, rows: 0, columns: 0 }, timeout)?;
    Ok(serde_json::from_slice(&answer).unwrap_or_else(|_| Err(NO_RESULT.to_owned())))
}

/// Run a program in a job, and return its output up to its exit, or until it is silent for `timeout`.
pub(crate) fn output(
    controller: &Controller,
    (host, job): (&HostId, &JobId),
    wish: &Exec,
    timeout: Option<Duration>,
) -> Result<Vec<u8>, ApiError> {
    let mut client = hosts::client(controller, host);
    if timeout.is_some() {
        client = client.timeout(timeout);
    }
    let begun = client.upgrade(&api::host::EXEC, &[job.as_str()], &[], PROTOCOL, wish);
    let (stream, early) = begun.map_err(|error| hosts::told(host, error))?;
    stream.set_read_timeout(timeout).map_err(|error| ApiError::retryable(Code::Unavailable, error.to_string()))?;
    let (mut frames, mut answer) = (Cursor::new(early).chain(stream), Vec::new());
    while answer.len() as u64 <= BODY_BYTES_MAX {
        match read_frame(&mut frames) {
            Ok(Some(Frame::Bytes(Stream::Stdout, bytes))) => answer.extend(bytes),
            Ok(None | Some(Frame::Exit(_))) | Err(_) => break,
            Ok(Some(_)) => {}
        }
    }
    Ok(answer)
}

//! Runs a tool in a member of a datastore.

use std::io::{Cursor, Read as _};
use std::time::Duration;

use api::controller::{Rows, Tool};
use api::host::Exec;
use rpc::attach::{Frame, PROTOCOL, Stream, read_frame};
use rpc::wire::BODY_BYTES_MAX;
use types::ApiError;
use types::app::Map;
use types::datastore::{Member, View};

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
    let wish = Exec { args, env, tty: false, rows: 0, columns: 0 };
    let begun = hosts::client(controller, host).upgrade(&api::host::EXEC, &[member.job.as_str()], &[], PROTOCOL, &wish);
    let (stream, early) = begun.map_err(|error| hosts::told(host, error))?;
    if let Err(error) = stream.set_read_timeout(timeout) {
        return Ok(Err(error.to_string()));
    }
    let (mut frames, mut answer) = (Cursor::new(early).chain(stream), Vec::new());
    while answer.len() as u64 <= BODY_BYTES_MAX {
        match read_frame(&mut frames) {
            Ok(Some(Frame::Bytes(Stream::Stdout, bytes))) => answer.extend(bytes),
            Ok(None | Some(Frame::Exit(_))) | Err(_) => break,
            Ok(Some(_)) => {}
        }
    }
    Ok(serde_json::from_slice(&answer).unwrap_or_else(|_| Err(NO_RESULT.to_owned())))
}

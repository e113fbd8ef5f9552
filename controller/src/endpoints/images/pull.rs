//! Pulls by the cluster. The git receiver runs them in a job of the app, and the controller relays the progress.

use std::io::{BufRead, BufReader, Write};

use api::controller::NewPull;
use rpc::client::Body;
use rpc_server::serve::{Call, Exchange};
use types::{ApiError, Code};

use crate::endpoints::releases::builds::start::forward;
use crate::records::audit;
use crate::records::change::json;
use crate::records::state::Controller;

/// `POST /apps/:app/images`. Dropping the receiver's response cancels the pull.
pub(crate) fn start(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let new: NewPull = exchange.json_body()?;
    if new.name.is_empty() {
        return Err(ApiError::invalid("name", "is required: an image such as nginx:1.27"));
    }
    let app = controller.app(call.param(0))?.value;
    let path = api::receiver::PULL.fill(&[app.name.as_str()]);
    let response = forward(controller, call, &path, Body::Bytes(json(&new).as_bytes()))?;
    audit::note(controller, call, Some(&app.id), format!("pull of {}", os::text::printable(&new.name, 200)));
    let mut out = exchange.stream("application/x-ndjson");
    for line in BufReader::new(response).lines() {
        let line = line.map_err(|error| {
            ApiError::retryable(Code::Unavailable, format!("the connection to the git receiver was lost: {error}"))
                .hint("try again")
        })?;
        if out.write_all((line + "\n").as_bytes()).is_err() {
            break;
        }
    }
    Ok(())
}

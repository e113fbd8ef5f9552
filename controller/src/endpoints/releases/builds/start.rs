//! The endpoints that start a build. The git receiver runs it, and the controller relays the request and the output.

use std::io::{self, BufRead, BufReader, Read, Write};

use api::controller::NewBuild;
use api::receiver;
use rpc::client::{Body, Response, with_query};
use rpc::{CallError, Client};
use rpc_server::serve::{Call, Exchange};
use types::app::App;
use types::git_url::GitUrl;
use types::{ApiError, Code};

use crate::records::audit;
use crate::records::state::Controller;

/// The most that is read and discarded of a rejected upload. Many clients read no response until they have sent the body.
const DISCARDED_BYTES_MAX: u64 = 1 << 30;

/// `POST /apps/:app/builds`
pub(crate) fn from_commit(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let new: NewBuild = exchange.json_body()?;
    let app = controller.app(call.param(0))?.value;
    if new.from.is_some() && new.git_url.is_some() {
        return Err(ApiError::invalid("from", "must be absent with git_url"));
    }
    let source = match (&new.git_url, &new.commit) {
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid("commit", "must be absent with git_url, which takes #COMMIT"));
        }
        (Some(url), None) => os::text::printable(&GitUrl::parse(&url.0)?.to_string(), 200),
        (None, Some(name)) => os::text::printable(name, 200),
        (None, None) => "the current source".to_owned(),
    };
    let origin = new.from.as_ref().map(|from| format!(" of app {}", os::text::printable(from, 64)));
    let source = source + &origin.unwrap_or_default();
    let json = serde_json::to_vec(&new).expect("a request is plain JSON");
    let response = forward(controller, call, &receiver::BUILD.fill(&[app.name.as_str()]), Body::Bytes(&json))?;
    relay(controller, call, &app, &source, response, exchange)
}

/// `POST /apps/:app/builds/upload`
pub(crate) fn from_upload(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let path = with_query(receiver::UPLOAD.fill(&[app.name.as_str()]), &Vec::from_iter(call.queries()));
    let mut body = exchange.body().take(u64::MAX);
    let response = forward(controller, call, &path, Body::Reader(&mut body));
    if response.is_err() && body.limit() < u64::MAX {
        let _ = io::copy(&mut body.by_ref().take(DISCARDED_BYTES_MAX), &mut io::sink());
    }
    drop(body);
    relay(controller, call, &app, "an upload", response?, exchange)
}

/// Sends the request with the user's credentials, so that the build has the user's permissions and no others.
pub(crate) fn forward(controller: &Controller, call: &Call, path: &str, body: Body<'_>) -> Result<Response, ApiError> {
    let names = receiver::TOKEN_HEADERS.into_iter().chain(receiver::INTERNAL_HEADERS);
    let headers = Vec::from_iter(names.filter_map(|name| Some((name, call.header(name)?))));
    let client = Client::service(&controller.run_dir, receiver::SERVICE);
    client.request(&receiver::BUILD.method, path, &headers, body).map_err(|error| match error {
        CallError::Connect { .. } => ApiError::retryable(
            Code::Unavailable,
            format!("the git receiver is unreachable: {}", os::text::chain(&error)),
        )
        .hint("try again in a moment; `slipway ps --app gitd` shows its state"),
        error => error.into(),
    })
}

/// Copies whole lines, so that an error can follow as a line of its own. Dropping `response` cancels the build.
fn relay(
    controller: &Controller,
    call: &Call,
    app: &App,
    source: &str,
    response: Response,
    exchange: &mut Exchange<'_>,
) -> Result<(), ApiError> {
    audit::note(controller, call, Some(&app.id), format!("build of {source}"));
    let mut out = exchange.stream("application/x-ndjson");
    for line in BufReader::new(response).lines() {
        let line = line.map_err(|error| {
            ApiError::retryable(Code::Unavailable, format!("the connection to the git receiver was lost: {error}"))
                .hint("`slipway builds` shows how the build ended")
        })?;
        if out.write_all((line + "\n").as_bytes()).is_err() {
            break;
        }
    }
    Ok(())
}

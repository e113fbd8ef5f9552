//! Serves [`api::operator`]: the work of API requests that the controller has no permission or network for.

use std::time::Duration;

use api::controller::Invitation;
use api::keyring::Confidential;
use api::operator::{self as endpoints, Fetch, Fetched};
use containerd_lite::Agent;
use rpc_server::Service;
use store_client::StoreClient;
use types::{ApiError, Code, Fault};

use crate::config::Config;
use crate::membership::{drain, invitations};

const INVITATION_MINUTES: u64 = 60;

/// A user waits for the OpenID provider's response.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Enough for an ID token with thousands of groups.
const FETCHED_BYTES_MAX: u64 = 512 << 10;

/// Add the endpoints to the host API.
pub(crate) fn serve(service: Service<Agent>, config: &Config, store: &StoreClient) -> Service<Agent> {
    let [invite_with, drain_with, undrain_with, check_with] = [(); 4].map(|()| (config.clone(), store.clone()));
    service
        .on(&endpoints::INVITE, move |_, _, ()| invite(&invite_with.0, &invite_with.1))
        .on(&endpoints::DRAIN, move |_, call, ()| {
            drain::start(&drain_with.0, &drain_with.1, call.param(0)).map(drop).map_err(api_error)
        })
        .on(&endpoints::UNDRAIN, move |_, call, ()| drain::stop(&undrain_with.1, call.param(0)).map_err(api_error))
        .on(&endpoints::DNS_CHECK, move |_, _, ()| {
            crate::entry::check::run(&check_with.0, &check_with.1).map_err(api_error)
        })
        .on(&endpoints::FETCH, |_, _, request| fetch(&request))
}

fn api_error(error: anyhow::Error) -> ApiError {
    error.downcast().unwrap_or_else(|error: anyhow::Error| Fault::Unavailable.error(format!("{error:#}")))
}

fn invite(config: &Config, store: &StoreClient) -> Result<Invitation, ApiError> {
    if config.port.is_none() {
        let error = ApiError::new(Code::Conflict, "this host is standalone: it has no port for other hosts yet");
        return Err(error.hint("run `slipway invite` on it once, which opens the port"));
    }
    let (token, expires_ms) = invitations::add(config, store, INVITATION_MINUTES).map_err(api_error)?;
    Ok(Invitation { token: Confidential(token), expires_ms })
}

fn fetch(request: &Fetch) -> Result<Fetched, ApiError> {
    let failed = |error: &dyn std::error::Error| {
        ApiError::new(
            Code::PreconditionFailed,
            format!(
                "{} is unreachable: {}",
                request.url.split('/').nth(2).unwrap_or("the server"),
                os::text::chain(error)
            ),
        )
        .hint("check its URL, and that the hosts can connect to it; a private CA must be given with it")
    };
    let options = outbound::Options {
        trust: outbound::Trust::System { extra: request.ca.clone().into_bytes() },
        total_timeout: Some(FETCH_TIMEOUT),
        ..outbound::Options::default()
    };
    let mut headers = vec![("Accept", "application/json")];
    headers.extend(request.authorization.iter().map(|value| ("Authorization", value.0.as_str())));
    headers.extend(request.form.iter().map(|_| ("Content-Type", "application/x-www-form-urlencoded")));
    headers.extend(request.json.iter().map(|_| ("Content-Type", "application/json")));
    let body = request.form.as_ref().map(|form| &form.0).or(request.json.as_ref());
    let (method, body) = body.map_or(("GET", ""), |body| ("POST", body));
    let sent =
        outbound::Client::new(options).and_then(|client| client.send(method, &request.url, &headers, body.as_bytes()));
    let mut response = sent.map_err(|error| failed(&error))?;
    let body = response.body(FETCHED_BYTES_MAX).map_err(|error| failed(&error))?;
    Ok(Fetched { status: response.status, body: Confidential(String::from_utf8_lossy(&body).into_owned()) })
}

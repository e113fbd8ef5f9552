//! The pages of releases, builds and deployments.

use api::controller as endpoints;
use rpc::client::Body;
use serde_json::{Map, Value, json};
use types::ApiError;

use super::app::items;
use crate::limits::{BUILD_LOG_BYTES_MAX, PAGE_ROWS};
use crate::request::{Request, optional};

/// A release with its differences from the one before, or from the one in the query `from`.
pub(super) fn one(request: &Request<'_>) -> Result<Value, ApiError> {
    let name = request.param(1);
    let releases = items(request.of_app(&endpoints::APP_RELEASES)?);
    let version = |release: &Value| format!("v{}", release["version"]);
    let at = releases.iter().position(|release| version(release) == name);
    let at = at.ok_or_else(|| ApiError::not_found("release", name))?;
    let from = request.call.query("from").map(str::to_owned).or_else(|| releases.get(at + 1).map(version));
    let changes =
        from.map(|from| request.get(&endpoints::CHANGES, &[request.param(0)], &[("from", &from), ("to", name)]));
    Ok(json!({ "release": releases[at], "changes": changes.transpose()? }))
}

/// The latest deployments, and the version of each release by its id.
pub(super) fn deployments(request: &Request<'_>) -> Result<Value, ApiError> {
    let releases = items(request.of_app(&endpoints::APP_RELEASES)?);
    let versions =
        releases.iter().filter_map(|release| Some((release["id"].as_str()?.to_owned(), release["version"].clone())));
    let mut deployments = items(request.of_app(&endpoints::DEPLOYMENTS)?);
    deployments.truncate(PAGE_ROWS);
    Ok(json!({ "deployments": deployments, "versions": Map::from_iter(versions) }))
}

pub(super) fn build(request: &Request<'_>) -> Result<Value, ApiError> {
    let name = request.param(1);
    let is_meant = |build: &Value| build["id"].as_str().is_some_and(|id| id.starts_with(name));
    let build = items(request.of_app(&endpoints::BUILDS)?).into_iter().find(is_meant);
    let build = build.ok_or_else(|| ApiError::not_found("build", name))?;
    let log = match build["status"].as_str() {
        Some("running") => log(request)?,
        _ => request.reused("log", || log(request)),
    };
    Ok(json!({ "build": build, "log": log }))
}

/// The end of a build's output; null if it has none that the user may read.
fn log(request: &Request<'_>) -> Result<Value, ApiError> {
    let endpoint = &endpoints::BUILD_LOG;
    let path = endpoint.fill(&[request.param(0), request.param(1)]);
    let Some(mut response) = optional(request.api.request(&endpoint.method, &path, &[], Body::None))? else {
        return Ok(Value::Null);
    };
    let bytes = rpc::wire::read_bounded(&mut response, rpc::wire::BODY_BYTES_MAX)?;
    let text = String::from_utf8_lossy(&bytes);
    let start = text.ceil_char_boundary(text.len().saturating_sub(BUILD_LOG_BYTES_MAX));
    Ok(json!({ "text": text[start..], "is_cut": start > 0 }))
}

/// The connection without its secret, and its open pull requests with the newest first.
pub(super) fn repository(request: &Request<'_>) -> Result<Value, ApiError> {
    let connection =
        optional(request.api.call_query(&endpoints::CONNECTION, &[request.param(0)], crate::request::NO_VALUES, &()))?;
    let heads = connection.iter().flat_map(|connection| connection.state.pull_requests.iter().rev());
    let open = Vec::from_iter(heads.filter(|(_, head)| head.status != endpoints::HeadStatus::Closed));
    Ok(json!({ "pull_requests": open, "connection": connection }))
}

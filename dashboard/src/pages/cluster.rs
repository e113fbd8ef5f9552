//! The pages of hosts, alerts and the audit log.

use api::controller as endpoints;
use serde_json::{Value, json};
use types::ApiError;
use types::reservation::{APP_PREFIX, RESERVED_FOR};
use types::stack_update::{StackUpdate, UpdateReport, UpdateStep};

use super::app::{graphs, history_query, items, job_rows};
use crate::core::github;
use crate::limits::PAGE_ROWS;
use crate::request::Request;

pub(super) fn hosts(request: &Request<'_>) -> Result<Value, ApiError> {
    let updates = request.reused("updates", || Ok(updates(&request.api.call(&endpoints::STACK_UPDATES, &[], &())?)));
    Ok(json!({ "hosts": request.get(&endpoints::HOSTS, &[], &[])?, "updates": updates }))
}

/// The report of what is out of date, with its parts in words.
fn updates(report: &UpdateReport) -> Value {
    let step = |step: &UpdateStep| json!({ "title": step.title(), "reason": step.reason, "state": step.state.word(), "detail": step.detail, "interrupts": step.interrupts });
    let running = report.latest.as_ref().filter(|update| update.ended_ms.is_none());
    let layers = report.check.layers.iter().filter(|layer| layer.packages > 0);
    let layers =
        layers.map(|layer| json!({ "text": layer.describe(), "is_security": layer.found.has_security_update() }));
    let code = report.code.iter().map(|age| {
        json!({ "app": age.app_name, "languages": age.describe_languages(), "image": age.image, "stored_ms": age.stored_ms })
    });
    json!({
        "settings": report.settings,
        "next_window_ms": report.next_window_ms,
        "checked_ms": report.check.checked_ms,
        "unknown": report.check.unknown,
        "layers": Vec::from_iter(layers),
        "code": Vec::from_iter(code),
        "notes": report.notes,
        "is_running": running.is_some(),
        "waiting": running.and_then(|update| update.waiting.as_ref()),
        "steps": Vec::from_iter(running.map_or(&report.plan, |update| &update.steps).iter().map(step)),
        "last": report.latest.as_ref().filter(|_| running.is_none()).map(StackUpdate::summary),
        "last_ms": report.latest.as_ref().and_then(|update| update.ended_ms),
    })
}

pub(super) fn host(request: &Request<'_>) -> Result<Value, ApiError> {
    let name = request.param(0);
    let hosts = items(request.get(&endpoints::HOSTS, &[], &[])?);
    let host = hosts.iter().find(|host| host["id"] == name).ok_or_else(|| ApiError::not_found("host", name))?;
    let mut host = host.clone();
    if let Some(purposes) = host["tags"][RESERVED_FOR].as_str() {
        let named = |word: &str| {
            let app = request.get(&endpoints::APP, &[word.strip_prefix(APP_PREFIX)?], &[]).ok()?;
            Some(format!("{APP_PREFIX}{}", app["name"].as_str()?))
        };
        let words = purposes.split(',').map(|word| named(word).unwrap_or_else(|| word.to_owned()));
        host["tags"][RESERVED_FOR] = Vec::from_iter(words).join(",").into();
    }
    let history = request.reused("history", || {
        let query = [&history_query(request)[..], &[("host", name)]].concat();
        Ok(graphs(&request.api.call_query(&endpoints::CLUSTER_METRICS, &[], &query, &())?))
    });
    let jobs = items(request.get(&endpoints::ACTIVE_JOBS, &[], &[("host", name)])?);
    // Its router runs until the host stops.
    let is_drained = host["state"] == "draining" && jobs.iter().all(|job| job["app_name"] == "router");
    Ok(json!({
        "host": host,
        "is_only": hosts.len() == 1,
        "is_drained": is_drained,
        "history": history,
        "jobs": job_rows(jobs.into_iter()),
    }))
}

pub(super) fn alerts(request: &Request<'_>) -> Result<Value, ApiError> {
    Ok(json!({
        "conditions": request.get(&endpoints::CONDITIONS, &[], &[])?,
        "destinations": request.get(&endpoints::ALERT_DESTINATIONS, &[], &[])?,
    }))
}

pub(super) fn audit(request: &Request<'_>) -> Result<Value, ApiError> {
    let count = (2 * PAGE_ROWS).to_string();
    let filters = ["app", "by", "before"].map(|name| (name, request.query(name)));
    let query = Vec::from_iter(filters.into_iter().filter(|(_, value)| !value.is_empty()).chain([("count", &*count)]));
    Ok(json!({ "entries": request.get(&endpoints::AUDIT, &[], &query)?, "page_rows": 2 * PAGE_ROWS }))
}

/// The GitHub App, or the step of its creation that the query stands for.
pub(super) fn github(request: &Request<'_>) -> Result<Value, ApiError> {
    let status = request.api.call(&endpoints::GITHUB_APP, &[], &())?;
    let start = github::server(request.query("server")).map(|server| {
        let url = github::form_url(&server, request.query("organization"), &github::state(&request.csrf_token, &server));
        json!({ "server": server, "url": url, "manifest": github::manifest(&request.origin(), &status.webhook_url).to_string() })
    });
    Ok(
        json!({ "github": status.app, "start": start, "returned_from": github::server_in(request.query("state"), &request.csrf_token) }),
    )
}

//! The pages of an app's jobs, graphs, requests, variables and domains.

use api::controller as endpoints;
use api::metrics::MetricsHistory;
use os::clock::WallTime;
use serde_json::{Value, json};
use types::ApiError;
use types::access::Role;

use super::releases;
use crate::core::graph;
use crate::limits::JOB_ROWS_MAX;
use crate::request::{Request, optional};

/// The ended jobs that are listed.
const ENDED_ROWS: usize = 5;

/// The paths or clients that are listed.
const REQUEST_GROUPS: &str = "50";

/// The current release without the values of its variables; null if there is none.
pub(super) fn release(request: &Request<'_>) -> Result<Value, ApiError> {
    Ok(optional(request.get(&endpoints::APP_RELEASE, &[request.param(0)], &[("values", "no")]))?.unwrap_or_default())
}

/// The query for the history of the period that the user has chosen.
pub(super) fn history_query(request: &Request<'_>) -> [(&'static str, &'static str); 2] {
    let (range, step) = match request.query("range") {
        "6h" => ("21600", "180"),
        "24h" => ("86400", "720"),
        "7d" => ("604800", "3600"),
        _ => ("3600", "60"),
    };
    [("range", range), ("step", step)]
}

pub(super) fn graphs(history: &MetricsHistory) -> Value {
    json!({ "graphs": graph::graphs(history), "from_ms": history.from_ms, "missing": history.missing })
}

/// The first jobs, with those that are not up before the others, and the number of all.
pub(super) fn job_rows(jobs: impl Iterator<Item = Value>) -> Value {
    let mut jobs = Vec::from_iter(jobs);
    jobs.sort_by_cached_key(|job| (job["state"] == "up", job["app_name"].to_string(), job["type"].to_string()));
    json!({ "total": jobs.len(), "rows": jobs[..jobs.len().min(JOB_ROWS_MAX)] })
}

pub(super) fn items(list: Value) -> Vec<Value> {
    if let Value::Array(items) = list { items } else { Vec::new() }
}

pub(super) fn overview(request: &Request<'_>) -> Result<Value, ApiError> {
    let app = request.param(0);
    let release = release(request)?;
    let formation = release["id"].as_str().map(|id| optional(request.get(&endpoints::FORMATION, &[app, id], &[])));
    let (ended, active): (Vec<_>, Vec<_>) =
        items(request.of_app(&endpoints::JOBS)?).into_iter().partition(|job| job["state"] == "down");
    let mut up = serde_json::Map::new();
    for kind in active.iter().filter(|job| job["state"] == "up").filter_map(|job| job["type"].as_str()) {
        up.insert(kind.to_owned(), json!(up.get(kind).and_then(Value::as_u64).unwrap_or(0) + 1));
    }
    let mut data = releases::deployments(request)?;
    let history = request.reused("history", || {
        let history = request.api.call_query(&endpoints::APP_METRICS, &[app], &history_query(request), &())?;
        let complete = data["deployments"].as_array().into_iter().flatten().filter(|one| one["status"] == "complete");
        let releases = complete.filter_map(|deployment| {
            let version = data["versions"][deployment["new_release"].as_str()?].as_u64()?;
            Some((WallTime::parse(deployment["created_at"].as_str()?)?.unix_millis(), version))
        });
        let mut shown = graphs(&history);
        shown["markers"] = json!(graph::markers(&history, releases));
        Ok(shown)
    });
    data["history"] = history;
    data["conditions"] = request.of_app(&endpoints::APP_CONDITIONS)?;
    data["host_loss"] = request.reused("host-loss", || request.of_app(&endpoints::APP_HOST_LOSS));
    data["schedulers"] = request.reused("schedulers", || request.of_app(&endpoints::SCHEDULERS));
    data["operations"] = request.of_app(&endpoints::OPERATIONS)?;
    data["build"] = request.of_app(&endpoints::BUILDS)?[0].clone();
    data["counts"] = formation.transpose()?.flatten().unwrap_or_default()["processes"].clone();
    data["release"] = release;
    data["up"] = up.into();
    data["jobs"] = job_rows(active.into_iter());
    data["ended"] = json!(ended[..ended.len().min(ENDED_ROWS)]);
    Ok(data)
}

/// One job, or the jobs of a process type that wait for a host.
pub(super) fn job(request: &Request<'_>) -> Result<Value, ApiError> {
    let params = [request.param(0), request.param(1)];
    let decisions = optional(request.get(&endpoints::JOB_WHY, &params, &[]))?;
    let job = optional(request.get(&endpoints::JOB, &params, &[]))?;
    if decisions.is_none() && job.is_none() {
        return Err(ApiError::not_found("job", params[1]));
    }
    Ok(json!({ "name": params[1], "job": job, "decisions": decisions.unwrap_or_else(|| json!([])) }))
}

pub(super) fn requests(request: &Request<'_>) -> Result<Value, ApiError> {
    let [range, _] = history_query(request);
    let by = if request.query("by") == "client" { "client" } else { "path" };
    let query = [range, ("by", by), ("limit", REQUEST_GROUPS)];
    Ok(json!({ "breakdown": request.get(&endpoints::REQUEST_BREAKDOWN, &[request.param(0)], &query)? }))
}

pub(super) fn config(request: &Request<'_>) -> Result<Value, ApiError> {
    Ok(json!({ "variables": optional(request.of_app(&endpoints::VARIABLES))?.unwrap_or_else(|| json!([])) }))
}

pub(super) fn domains(request: &Request<'_>) -> Result<Value, ApiError> {
    let cluster = request.api.call(&endpoints::STATUS, &[], &())?.data;
    let routes = request.api.call(&endpoints::ROUTES, &[request.param(0)], &())?;
    let row = |route: &types::route::Route| {
        json!({
            "route": route,
            "name": route.to_string().trim_end_matches('/'),
            "url": route.url(cluster.http_port, cluster.https_port),
            "is_below_cluster": route.domain.ends_with(&format!(".{}", cluster.domain)),
            "is_local": api::dashboard::is_localhost(&route.domain),
        })
    };
    let hosts = request.has_role(Role::ClusterAdmin).then(|| request.get(&endpoints::HOSTS, &[], &[]));
    let addresses = items(hosts.transpose()?.unwrap_or_default()).into_iter().map(|host| host["address"].clone());
    let is_public =
        |address: &Value| address.as_str().is_some_and(|text| !text.is_empty() && !text.starts_with("127."));
    Ok(json!({
        "guards": request.get(&endpoints::VISITORS, &[request.param(0)], &[])?,
        "routes": Vec::from_iter(routes.iter().map(row)),
        "domain": Some(&cluster.domain).filter(|domain| !api::dashboard::is_localhost(domain)),
        "addresses": Vec::from_iter(addresses.filter(is_public).take(3)),
        "acme": request.get(&endpoints::ACME, &[], &[])?,
    }))
}

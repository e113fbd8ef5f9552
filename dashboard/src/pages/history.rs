//! The builds, releases and deployments of an app as one list.

use api::controller as endpoints;
use os::clock::WallTime;
use serde_json::{Map, Value, json};
use types::ApiError;
use types::compose::is_internal;

use super::app::items;
use crate::limits::PAGE_ROWS;
use crate::request::Request;

/// One row for each release, with its build and its first deployment. A build without a release and a later deployment, as of a
/// rollback, have their own. All lists have the newest first.
fn rows(releases: Vec<Value>, mut builds: Vec<Value>, mut deployments: Vec<Value>) -> Vec<Value> {
    let mut rows = Vec::new();
    for release in releases {
        let build = builds.iter().position(|build| build["version"] == release["version"]).map(|at| builds.remove(at));
        let first =
            deployments.iter().rposition(|one| one["new_release"] == release["id"]).map(|at| deployments.remove(at));
        rows.push(json!({ "at": release["created_at"], "release": release, "build": build, "deployment": first }));
    }
    rows.extend(builds.into_iter().map(|build| json!({ "at": build["created_at"], "build": build })));
    rows.extend(deployments.into_iter().map(|one| json!({ "at": one["created_at"], "deployment": one })));
    rows.sort_by_cached_key(|row| {
        std::cmp::Reverse(row["at"].as_str().and_then(WallTime::parse).map(WallTime::unix_millis))
    });
    rows
}

/// `part` selects the rows that have a `build` or a `deployment`.
pub(super) fn load(request: &Request<'_>, part: Option<&str>) -> Result<Value, ApiError> {
    let (internal, releases): (Vec<_>, Vec<_>) =
        request.api.call(&endpoints::APP_RELEASES, &[request.param(0)], &())?.into_iter().partition(is_internal);
    let releases = items(json!(releases));
    let version = |release: &Value| Some((release["id"].as_str()?.to_owned(), release["version"].clone()));
    let versions = Map::from_iter(releases.iter().filter_map(version));
    let mut builds = items(request.of_app(&endpoints::BUILDS)?);
    let has_builds = !builds.is_empty();
    // The build of a service belongs to the first release that has its code.
    for build in &mut builds {
        let Some(code) = internal.iter().find(|code| build["id"] == code.id.as_str()) else { continue };
        if let Some(release) = releases.iter().rfind(|release| release["artifacts"] == json!(code.artifacts)) {
            build["version"] = release["version"].clone();
        }
    }
    let mut rows = rows(releases, builds, items(request.of_app(&endpoints::DEPLOYMENTS)?));
    rows.retain(|row| part.is_none_or(|part| !row[part].is_null()));
    let (total, offset) = (rows.len(), request.query("offset").parse().unwrap_or(0).min(rows.len()));
    let rows = &rows[offset..total.min(offset + PAGE_ROWS)];
    Ok(
        json!({ "rows": rows, "versions": versions, "has_builds": has_builds, "total": total, "offset": offset, "page_rows": PAGE_ROWS }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_has_its_build_and_first_deployment_and_a_rollback_its_own_row() {
        let at = |minute: u32| format!("2026-01-01T00:0{minute}:00Z");
        let releases = [(2, 3), (1, 1)]
            .map(|(version, minute)| json!({ "id": version, "version": version, "created_at": at(minute) }));
        let builds = vec![
            json!({ "id": "failed", "created_at": at(2) }),
            json!({ "id": "first", "version": 1, "created_at": at(0) }),
        ];
        let deployments = [("back", 1, 4), ("two", 2, 3), ("one", 1, 1)];
        let deployments = deployments
            .map(|(id, release, minute)| json!({ "id": id, "new_release": release, "created_at": at(minute) }));
        let ids = |row: Value| json!([row["release"]["id"], row["build"]["id"], row["deployment"]["id"]]);
        let rows = Value::from_iter(rows(releases.into(), builds, deployments.into()).into_iter().map(ids));
        assert_eq!(rows, json!([[null, null, "back"], [2, null, "two"], [null, "failed", null], [1, "first", "one"]]));
    }
}

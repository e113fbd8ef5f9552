//! The first page: conditions, apps, hosts and recent activity.

use std::collections::{BTreeMap, BTreeSet};

use api::controller as endpoints;
use compose::catalog::Listing;
use serde_json::{Value, json};
use types::ApiError;
use types::access::Role;

use crate::limits::PAGE_ROWS;
use crate::request::{Request, optional};

/// The events that count as activity.
const ACTIVITY_TYPES: &str =
    "deployment,build,scale_request,app_deletion,route,route_deletion,resource_operation,app_maintenance";

const ACTIVITY_ROWS: usize = 8;

pub(super) fn load(request: &Request<'_>) -> Result<Value, ApiError> {
    let offset = request.query("offset").parse::<usize>().unwrap_or(0);
    let query = [
        ("search", request.query("search")),
        ("system", request.call.query("system").unwrap_or("0")),
        ("offset", &offset.to_string()),
        ("count", &PAGE_ROWS.to_string()),
        ("traffic", "1"),
    ];
    let hosts = request.has_role(Role::ClusterAdmin).then(|| request.get(&endpoints::HOSTS, &[], &[]));
    Ok(json!({
        "conditions": request.get(&endpoints::CONDITIONS, &[], &[])?,
        "list": request.get(&endpoints::APP_SUMMARIES, &[], &query)?,
        "offset": offset,
        "page_rows": PAGE_ROWS,
        "hosts": hosts.transpose()?,
        "activity": activity(request)?,
    }))
}

/// The latest event of each object that has changed recently, with the name of its app and the user who began the change.
fn activity(request: &Request<'_>) -> Result<Vec<Value>, ApiError> {
    let events = request.get(&endpoints::EVENT_LIST, &[], &[("object_types", ACTIVITY_TYPES), ("count", "60")])?;
    let events = events.as_array().map_or(&[][..], Vec::as_slice);
    let mut seen = BTreeSet::new();
    let mut names = BTreeMap::new();
    let mut rows = Vec::new();
    let latest =
        events.iter().filter(|event| seen.insert((event["object_type"].as_str(), event["object_id"].as_str())));
    for event in latest {
        if rows.len() == ACTIVITY_ROWS {
            break;
        }
        let id = event["app"].as_str().unwrap_or_default();
        if !names.contains_key(id) {
            names.insert(id, optional(request.get(&endpoints::APP, &[id], &[]))?.map(|app| app["name"].clone()));
        }
        let same = events.iter().filter(|other| other["object_id"] == event["object_id"]);
        let by = same
            .flat_map(|other| [&other["by"], &other["data"]["created_by"]])
            .find(|by| by.as_str().is_some_and(|by| !by.is_empty()));
        // The platform deploys its own apps at each upgrade, and a deleted app has one row.
        let is_routine = by.is_none() && id.starts_with("system-") && event["data"]["status"] != "failed";
        if !is_routine && (names[id].is_some() || event["object_type"] == "app_deletion") {
            let name = names[id].as_ref().unwrap_or(&event["data"]["app_name"]);
            rows.push(json!({ "event": event, "app": name, "by": by }));
        }
    }
    Ok(rows)
}

pub(super) fn new_app(request: &Request<'_>) -> Result<Value, ApiError> {
    if !request.user.grant.apps.is_empty() {
        return Err(types::Fault::RoleTooSmall.error("creating an app needs the role app-admin for all apps"));
    }
    Ok(json!({ "domain": request.get(&endpoints::DOMAIN, &[], &[])?["domain"] }))
}

/// The same with the repositories of the GitHub App, if the page offers them.
pub(super) fn new_from_source(request: &Request<'_>) -> Result<Value, ApiError> {
    let mut data = new_app(request)?;
    if matches!(request.query("from"), "" | "repository") {
        data["github"] = request.get(&endpoints::GITHUB_APP, &[], &[])?["app"].take();
    }
    if data["github"].is_object() {
        data["repositories"] =
            request.reused("repositories", || request.get(&endpoints::GITHUB_REPOSITORIES, &[], &[]));
    }
    Ok(data)
}

pub(super) fn catalog(request: &Request<'_>) -> Result<Value, ApiError> {
    new_app(request)?;
    let found = crate::catalog::read(request).map(|(catalog, _)| {
        let mut listings = catalog.search(request.query("words"));
        let mut categories = std::collections::BTreeMap::<String, usize>::new();
        for listing in listings.iter().filter(|listing| !listing.category.is_empty()) {
            *categories.entry(listing.category.clone()).or_default() += 1;
        }
        let category = request.query("category");
        listings.retain(|listing| category.is_empty() || listing.category == category);
        let offset = request.query("offset").parse().unwrap_or(0).min(listings.len());
        let row = |one: &Listing| json!({ "listing": one, "project": compose::catalog::project_name(&one.name) });
        let rows = Vec::from_iter(listings.iter().skip(offset).take(PAGE_ROWS).map(row));
        json!({ "credit": catalog.credit, "categories": categories, "rows": rows, "total": listings.len(), "offset": offset, "page_rows": PAGE_ROWS })
    });
    Ok(found.unwrap_or_else(|error| json!({ "error": crate::render::error_data(&error) })))
}

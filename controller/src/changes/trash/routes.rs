//! Puts a route of an undeleted app back, with its certificate.

use api::certificates::{CERTIFICATES, CertificateRecord};
use controller_core::trash::{ExistingRoute, RouteConflict, route_conflict, with_prefix};
use stdx::IntoTree as _;
use types::ApiError;
use types::access::{Grant, Role};
use types::app::App;
use types::route::{Route, RouteKind};
use types::trash::DeletedApp;

use crate::records::apps::services;
use crate::records::change::Change;
use crate::records::routes;
use crate::records::state::Controller;

/// An app that is being undeleted.
pub(super) struct Target<'a> {
    pub(super) controller: &'a Controller,
    /// The app as it is now.
    pub(super) app: &'a App,
    pub(super) deleted: &'a DeletedApp,
    /// The permissions of the caller of the undelete.
    pub(super) grant: &'a Grant,
    /// The store's revision at the deletion.
    pub(super) deleted_revision: u64,
}

/// The change that puts a route back, and a note for each route that is left out.
pub(super) fn restore(
    target: &Target<'_>,
    mut route: Route,
    certificate: Option<&CertificateRecord>,
) -> Result<(Change, Vec<String>), ApiError> {
    let Target { controller, app, deleted, .. } = target;
    let renamed = |service| with_prefix(service, deleted.app.service_prefix().as_str(), app.service_prefix().as_str());
    let weights = route.policy.weights.iter().map(|(service, weight)| (renamed(service), *weight)).into_map();
    let service = renamed(&route.service);
    route.policy.weights = weights;
    route.service = service;
    let names = route.policy.weights.keys().chain([&route.service]).cloned();
    let mut change = match services::claim(&controller.store, Change::new(), app, names) {
        Err(error) if !error.retryable => {
            return Ok((Change::new(), vec![format!("route {route} was left out: {}", error.message)]));
        }
        claimed => claimed?,
    };
    let domain = controller.domain()?;
    let mut notes = Vec::new();
    for candidate in candidates(target, &route, &domain) {
        let existing = related(target, &candidate)?;
        let is_own = |other: &Route| other.parent_ref == route.parent_ref && other.to_string() == candidate.to_string();
        if existing.iter().any(|other| is_own(&other.route)) {
            continue;
        }
        let reason = match route_conflict(&candidate, &existing, &domain) {
            Some(RouteConflict::Taken) => "another app has it",
            Some(RouteConflict::NoDomain) => "its domain has no route",
            Some(RouteConflict::Overlaps) => "another app has taken a related route",
            None if is_published(controller, &candidate)? => "another app publishes that port",
            None => {
                change = routes::put(change, app, &candidate);
                if let Some(certificate) = certificate.filter(|_| candidate.domain == route.domain) {
                    change = change.with(|txn| CERTIFICATES.put_in(txn, &[&route.domain], certificate));
                }
                continue;
            }
        };
        notes.push(format!("route {candidate} was left out: {reason}"));
    }
    Ok((change, notes))
}

/// The routes that take the place of `route`. A default route follows a new name of the app and a new domain of the cluster.
fn candidates(target: &Target<'_>, route: &Route, domain: &str) -> Vec<Route> {
    let old = &target.deleted.app.name;
    let default = format!("{}.{domain}", target.app.name);
    if route.domain != format!("{old}.{}", target.deleted.domain) || route.domain == default {
        return vec![route.clone()];
    }
    let original = (*old == target.app.name).then(|| route.clone());
    original.into_iter().chain([routes::twin(route, default)]).collect()
}

/// The routes that may conflict with `route`: those at or below its name, and those for the names and wildcards above it.
fn related(target: &Target<'_>, route: &Route) -> Result<Vec<ExistingRoute>, ApiError> {
    let Target { controller, grant, .. } = target;
    let (store, zone) = (&controller.store, route.domain.trim_start_matches("*."));
    let mut rows = routes::within(store, zone)?;
    for (dot, _) in zone.match_indices('.') {
        let above = &zone[dot + 1..];
        rows.extend(routes::rows_named(store, &format!("{above}/"))?);
        rows.extend(routes::rows_named(store, &format!("*.{above}/"))?);
    }
    rows.extend(routes::rows_named(store, "*/")?);
    let is_managed =
        |route: &Route| routes::owner(controller, route).is_some_and(|app| grant.allows(Role::AppAdmin, &app));
    let existing = rows.into_iter().map(|row| ExistingRoute {
        is_foreign: row.created > target.deleted_revision && !is_managed(&row.value),
        route: row.value,
    });
    Ok(existing.collect())
}

/// Whether an app publishes the port of a TCP route as a port of its hosts.
fn is_published(controller: &Controller, route: &Route) -> Result<bool, ApiError> {
    if route.kind != RouteKind::Tcp {
        return Ok(false);
    }
    Ok(routes::ports::published(&controller.store)?.contains(&route.port))
}

//! Ownership of host names.

use store_client::StoreClient;
use types::access::Role;
use types::app::App;
use types::route::Route;
use types::{ApiError, Fault};

use crate::records::change::Caller;
use crate::records::routes::within;
use crate::records::routes::{of_domain, owner};
use crate::records::state::Controller;
use crate::records::{apps, permissions};

/// Common second-level labels of country code domains, as in `co.uk`.
const REGISTRIES: [&str; 9] = ["ac", "co", "com", "edu", "gov", "ne", "net", "or", "org"];

/// Apps that share a domain share its cookies and its certificate: only who administers both may bring them together.
pub(super) fn check(controller: &Controller, caller: &Caller, app: &App, route: &Route) -> Result<(), ApiError> {
    let Route { domain, path, .. } = route;
    let mut others = of_domain(&controller.store, domain)?;
    if let Some(taken) = others.iter().find(|other| other.path == *path) {
        return Err(duplicate(controller, caller, taken));
    }
    // A path joins the domain's own route; that one joins the paths that an app left behind when it was deleted.
    if route.owns_domain() {
        let own = controller.domain()?;
        if apps::names::is_reserved(domain, &own) {
            permissions::need_cluster_admin(
                &caller.principal,
                &format!("{domain}, which is reserved for the platform,"),
            )?;
        }
        match domain.strip_prefix("*.") {
            Some(zone) if is_shared(zone, &own) => {
                permissions::need_cluster_admin(&caller.principal, &format!("the wildcard {domain}"))?
            }
            // It would keep the apps that are there from adding further names.
            Some(zone) => others.extend(within(&controller.store, zone)?.into_iter().map(|row| row.value)),
            None => {}
        }
        // Below an app's name in the cluster's domain no DNS of its owner stands in the way of a stranger.
        if let Some((_, name)) = domain.strip_suffix(&format!(".{own}")).and_then(|start| start.rsplit_once('.')) {
            let above = of_domain(&controller.store, &format!("{name}.{own}"))?;
            if above.is_empty() {
                permissions::need_cluster_admin(
                    &caller.principal,
                    &format!("a name below {name}.{own}, which has no route,"),
                )?;
            }
            others.extend(above);
        }
        others.extend(wildcard_above(&controller.store, domain, &own)?);
    } else {
        others.retain(Route::owns_domain);
        if others.is_empty() {
            let error = ApiError::invalid("path", &format!("{path} needs a route for {domain} itself"));
            return Err(error.hint(format!("slipway route add {domain} --app {}", app.name)));
        }
    }
    let may =
        |other: &Route| owner(controller, other).is_some_and(|app| caller.principal.grant.allows(Role::AppAdmin, &app));
    let Some(other) = others.iter().find(|other| !may(other)) else { return Ok(()) };
    let error = Fault::RouteTaken.error(format!("{} is used by another app", other.domain));
    Err(error.hint("somebody who administers both apps can add this route"))
}

/// Whether all tenants have names below a domain: it is a registry's, or the cluster's `own` or above it.
fn is_shared(domain: &str, own: &str) -> bool {
    domain.split_once('.').is_none_or(|(first, top)| top.len() == 2 && REGISTRIES.contains(&first))
        || is_within(own, domain)
}

fn is_within(name: &str, zone: &str) -> bool {
    name.strip_suffix(zone).is_some_and(|start| start.is_empty() || start.ends_with('.'))
}

/// The routes that a new route for a domain would take requests from.
fn wildcard_above(store: &StoreClient, domain: &str, own: &str) -> Result<Vec<Route>, ApiError> {
    let mut name = domain.trim_start_matches("*.");
    while let Some((_, above)) = name.split_once('.').filter(|(_, above)| !is_shared(above, own)) {
        let routes = of_domain(store, &format!("*.{above}"))?;
        if !routes.is_empty() {
            return Ok(routes);
        }
        name = above;
    }
    Ok(Vec::new())
}

pub(super) fn duplicate(controller: &Controller, caller: &Caller, route: &Route) -> ApiError {
    let owner = crate::records::routes::owner(controller, route)
        .filter(|app| caller.principal.grant.allows(Role::AppRead, app));
    let owner = owner.map(|app| format!(" by app {}", app.name)).unwrap_or_default();
    Fault::RouteTaken.error(format!("Duplicate route: {route} is used{owner}"))
}

//! Adds the routes that apps need under a new domain of the cluster.

use std::collections::BTreeMap;

use api::controller::DomainMigration;
use api::objects::{ROUTE_NAMES, ROUTES};
use types::ApiError;
use types::route::Policy;

use crate::records::apps::names;
use crate::records::change::Change;
use crate::records::routes::{self, acme};
use crate::records::state::Controller;

/// Routes that are added in one transaction.
const ROUTES_PER_TXN: usize = 20;

/// Give some routes below the old domain a twin below the new one; whether there are more.
pub(crate) fn some_routes(controller: &Controller, migration: &DomainMigration) -> Result<(Change, bool), ApiError> {
    // Its name is reserved, so it gets no twin below.
    if let Some(change) =
        routes::receiver::add(&controller.store, &format!("{}.{}", api::receiver::HOST, migration.domain))?
    {
        return Ok((change, true));
    }
    let below = format!(".{}", migration.old_domain);
    if migration.old_domain.is_empty() || migration.old_domain == migration.domain {
        return Ok((Change::new(), false));
    }
    // Where the new domain lies below the old one, so does each twin, and it must not get one of its own.
    let below_new = format!(".{}", migration.domain);
    let is_twin = |domain: &str| below_new.ends_with(&below) && domain.ends_with(&below_new);
    let (mut change, mut left) = (Change::new(), ROUTES_PER_TXN);
    let mut rows = ROUTES.select(&controller.store, Some)?;
    // Those of a path need that of their domain.
    rows.sort_by(|a, b| (&a.value.domain, &a.value.path).cmp(&(&b.value.domain, &b.value.path)));
    let acme = acme::current(&controller.store)?;
    let mut owners = BTreeMap::new();
    for route in rows.iter().map(|row| &row.value) {
        owners.entry(&route.domain).or_insert(&route.parent_ref);
    }
    for route in rows.iter().map(|row| &row.value) {
        let Some(name) = route.domain.strip_suffix(&below).filter(|_| !is_twin(&route.domain)) else { continue };
        let mut twin = routes::twin(route, format!("{name}.{}", migration.domain));
        // A route that could have redirected and does not has opted out.
        twin.policy.https_only |= acme.redirects(&twin.domain) && !acme.can_certify(&route.domain);
        let is_anothers = owners.get(&twin.domain).is_some_and(|owner| Some(owner) != owners.get(&route.domain));
        if is_anothers
            || names::is_reserved(&twin.domain, &migration.domain)
            || ROUTE_NAMES.get(&controller.store, &[&routes::name_key(&twin)])?.is_some()
        {
            continue;
        }
        let Some(app) = routes::owner(controller, route) else { continue };
        if left == 0 {
            return Ok((change, true));
        }
        // A policy can be large: a transaction has one at most.
        left = if route.policy == Policy::default() { left - 1 } else { 0 };
        change = routes::put(change, &app, &twin);
    }
    Ok((change, false))
}

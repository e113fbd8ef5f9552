//! The share of the routers and the store that one app's routes may take. A cluster administrator may exceed it.

use api::controller::NewRoute;
use types::ApiError;
use types::access::Role;
use types::app::App;
use types::route::Route;

use super::certificates;
use crate::limits::{CERTIFICATES_BYTES_MAX, POLICIES_BYTES_MAX, RATES_MAX, ROUTES_MAX};
use crate::records::change::Caller;
use crate::records::change::json;
use crate::records::state::Controller;
use crate::records::{permissions, previews, routes};

/// Check a new or changed route, and the certificate that comes with it.
pub(super) fn check(
    controller: &Controller,
    caller: &Caller,
    app: &App,
    route: &Route,
    new: &NewRoute,
) -> Result<(), ApiError> {
    if caller.principal.grant.role == Role::ClusterAdmin {
        return Ok(());
    }
    let mut all = routes::of_app(&controller.store, app)?;
    for other in previews::siblings(&controller.store, app)? {
        all.extend(routes::of_app(&controller.store, &other)?);
    }
    let all = Vec::from_iter(&all);
    check_totals(caller, &all, std::slice::from_ref(route))?;
    let others = all.iter().copied().filter(|other| other.id != route.id);
    if let given @ 1.. = certificates::given_bytes(new)
        && given + certificates::uploaded_bytes(&controller.store, others)? > CERTIFICATES_BYTES_MAX
    {
        return exceeded(caller, CERTIFICATES_BYTES_MAX, "bytes of certificates of one app");
    }
    Ok(())
}

/// Check the routes that an app has after `written` are added to `before` or replace some of them.
pub(crate) fn check_totals(caller: &Caller, before: &[&Route], written: &[Route]) -> Result<(), ApiError> {
    let kept = before.iter().copied().filter(|old| written.iter().all(|route| route.id != old.id));
    let after = Vec::from_iter(kept.chain(written));
    if after.len() > ROUTES_MAX.max(before.len()) {
        return exceeded(caller, ROUTES_MAX, "routes of one app");
    }
    let policy_bytes = |routes: &[&Route]| routes.iter().map(|route| json(&route.policy).len()).sum::<usize>();
    if policy_bytes(&after) > POLICIES_BYTES_MAX.max(policy_bytes(before)) {
        return exceeded(caller, POLICIES_BYTES_MAX, "bytes of policies of one app");
    }
    let rates_before = before.iter().filter(|route| route.policy.rate.is_some()).count();
    if after.iter().filter(|route| route.policy.rate.is_some()).count() > RATES_MAX.max(rates_before) {
        return exceeded(caller, RATES_MAX, "routes of one app with a rate");
    }
    Ok(())
}

fn exceeded(caller: &Caller, limit: usize, unit: &str) -> Result<(), ApiError> {
    permissions::need_cluster_admin(&caller.principal, &format!("more than {limit} {unit}"))
}

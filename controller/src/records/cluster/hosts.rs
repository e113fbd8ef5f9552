//! Direct requests to hosts, for state that is not in the cell.

use std::time::Duration;

use api::cell::PRESENCE;
use api::discovery::OBSERVERS;
use api::paths::host_socket_of;
use api::releases::CONTROLLER_FORMATS;
use rpc::{CallError, Client};
use types::host::{PLACEMENT_FORMAT, VISITORS_FORMAT};
use types::{ApiError, Fault, HostId};

use crate::records::state::Controller;

/// The API of a host.
pub(crate) fn client(controller: &Controller, host: &HostId) -> Client {
    Client::socket(&api::paths::host_socket_of(&controller.run_dir, host))
}

/// The error of a host request: the host's own, if it responded.
pub(crate) fn told(host: &HostId, error: CallError) -> ApiError {
    match error {
        CallError::Refused(refusal) => refusal,
        CallError::Decode { .. } => error.into(),
        CallError::Connect { .. } | CallError::Lost { .. } => {
            log::warn!(host:% = host, error:% = os::text::chain(&error); "host is unreachable");
            ApiError { retryable: true, ..Fault::HostAbsent.error(format!("host {host} is unreachable")) }
        }
    }
}

/// Clients of the live hosts, with the timeout `wait`. Unfit hosts come last.
pub(crate) fn hosts(controller: &Controller, wait: Duration) -> Result<Vec<(HostId, Client)>, ApiError> {
    let (mut present, _) = PRESENCE.list(&controller.store, &[])?;
    present.sort_by_key(|row| row.value.unfit.is_some());
    let client = |host: &HostId| Client::socket(&host_socket_of(&controller.run_dir, host)).timeout(Some(wait));
    Ok(present.into_iter().map(|row| (row.value.host.clone(), client(&row.value.host))).collect())
}

/// The live hosts to choose from for new volumes. See [`api::cell::fittest`].
pub(crate) fn fittest(store: &store_client::StoreClient) -> Result<std::collections::BTreeSet<HostId>, ApiError> {
    Ok(api::cell::fittest(PRESENCE.list(store, &[])?.0.iter().map(|row| &row.value)))
}

/// Refuse `feature` while a live host runs a version without [`api::cell::Presence::has_failover`].
pub(crate) fn need_failover(store: &store_client::StoreClient, feature: &str) -> Result<(), ApiError> {
    need(store, feature, |presence| presence.has_failover)
}

/// The same for [`api::cell::Presence::has_users`]. An earlier version would ignore the limits that such a feature sets.
pub(crate) fn need_users(store: &store_client::StoreClient, feature: &str) -> Result<(), ApiError> {
    need(store, feature, |presence| presence.has_users)
}

/// Refuse `feature` until every host, router and controller reads [`VISITORS_FORMAT`]. A host that is down counts, since it would
/// return with a router that admits everybody.
pub(crate) fn need_visitors(controller: &Controller, feature: &str) -> Result<(), ApiError> {
    let store = &controller.store;
    let mut earlier = api::cell::HOSTS
        .select(store, |row| (row.value.store_format < VISITORS_FORMAT).then(|| format!("host {}", row.id)))?;
    earlier.extend(
        OBSERVERS
            .select(store, |row| (row.value.store_format < VISITORS_FORMAT).then(|| format!("router {}", row.id)))?,
    );
    earlier.extend(controller_before(controller, VISITORS_FORMAT)?.map(|job| format!("controller {job}")));
    match earlier.first() {
        Some(part) => {
            let error = Fault::VersionsDiffer.error(format!("{part} has a version that would ignore {feature}"));
            Err(error.hint(
                "finish the upgrade of the cluster first; a host that is gone for good needs `slipway host remove`",
            ))
        }
        None => Ok(()),
    }
}

/// Refuse `feature` until every host reads [`PLACEMENT_FORMAT`].
pub(crate) fn need_placement(store: &store_client::StoreClient, feature: &str) -> Result<(), ApiError> {
    match api::cell::HOSTS.list(store, &[])?.0.iter().find(|row| row.value.store_format < PLACEMENT_FORMAT) {
        Some(row) => {
            let error = Fault::VersionsDiffer.error(format!("host {} has a version without {feature}", row.id));
            Err(error.hint("finish the upgrade of the cluster first"))
        }
        None => Ok(()),
    }
}

/// The job of a running controller that does not read `format`.
pub(crate) fn controller_before(controller: &Controller, format: u32) -> Result<Option<String>, ApiError> {
    for job in CONTROLLER_FORMATS.select(&controller.store, |row| (row.value < format).then_some(row.id))? {
        if controller.view.all(&controller.store)?.iter().any(|running| running.id.as_str() == job) {
            return Ok(Some(job));
        }
    }
    Ok(None)
}

fn need(
    store: &store_client::StoreClient,
    feature: &str,
    has: fn(&api::cell::Presence) -> bool,
) -> Result<(), ApiError> {
    match PRESENCE.list(store, &[])?.0.iter().find(|row| !has(&row.value)) {
        Some(row) => {
            let error = Fault::VersionsDiffer.error(format!("host {} runs a version without {feature}", row.id));
            Err(error.hint("finish the upgrade of the cluster first"))
        }
        None => Ok(()),
    }
}

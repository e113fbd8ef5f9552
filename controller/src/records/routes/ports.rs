//! Checks a release's ports against the TCP routes.

use types::app::Release;
use types::{ApiError, Fault};

use super::named;
use crate::records::state::Controller;

/// Refuse a release that would publish the port of a route, and so take its connections.
pub(crate) fn check_release(controller: &Controller, release: &Release) -> Result<(), ApiError> {
    for port in release.processes.values().flat_map(|spec| &spec.ports).filter_map(|port| port.host_port) {
        if named(&controller.store, &format!("tcp:{port}"))?.iter().any(|route| route.port == port) {
            let error = Fault::RouteTaken.error(format!("host port {port} is used by a TCP route"));
            return Err(error.hint("publish another port, or remove that route"));
        }
    }
    Ok(())
}

/// The ports of hosts that apps publish.
pub(crate) fn published(store: &store_client::StoreClient) -> Result<std::collections::BTreeSet<u16>, ApiError> {
    let mut ports = std::collections::BTreeSet::new();
    for row in api::cell::FORMATIONS.scan(store) {
        ports
            .extend(row?.value.processes.values().flat_map(|want| &want.template.spec.published).map(|port| port.host));
    }
    Ok(ports)
}

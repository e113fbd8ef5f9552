//! Checks a release's host ports against the TCP routes, and against the caller's role.

use api::controller::HostPortRule;
use api::objects::{HOST_PORTS_SETTING, SETTINGS, Setting};
use store_client::StoreClient;
use types::access::{Guarded as _, Principal, Role};
use types::app::{App, Release};
use types::{ApiError, Fault};

use super::named;
use crate::limits::TCP_PORTS;
use crate::records::change::Change;
use crate::records::state::Controller;

/// Refuse a release that would publish the port of a route, and so take its connections.
pub(crate) fn check_release(controller: &Controller, release: &Release) -> Result<(), ApiError> {
    for port in host_ports(release) {
        if named(&controller.store, &format!("tcp:{port}"))?.iter().any(|route| route.port == port) {
            let error = Fault::RouteTaken.error(format!("host port {port} is used by a TCP route"));
            return Err(error.hint("publish another port, or remove that route"));
        }
    }
    Ok(())
}

/// The ports of hosts that apps publish.
pub(crate) fn published(store: &StoreClient) -> Result<std::collections::BTreeSet<u16>, ApiError> {
    let mut ports = std::collections::BTreeSet::new();
    for row in api::cell::FORMATIONS.scan(store) {
        ports
            .extend(row?.value.processes.values().flat_map(|want| &want.template.spec.published).map(|port| port.host));
    }
    Ok(ports)
}

pub(crate) fn host_ports(release: &Release) -> impl Iterator<Item = u16> {
    release.processes.values().flat_map(|spec| &spec.ports).filter_map(|port| port.host_port)
}

pub(crate) fn rule(store: &StoreClient) -> Result<HostPortRule, ApiError> {
    Ok(HostPortRule { restricted: SETTINGS.get(store, &[HOST_PORTS_SETTING])?.is_some() })
}

pub(crate) fn set_rule(change: Change, rule: &HostPortRule) -> Change {
    change.with(|txn| match rule.restricted {
        true => SETTINGS.put_in(txn, &[HOST_PORTS_SETTING], &Setting { value: "yes".to_owned() }),
        false => txn.delete(&SETTINGS.key(&[HOST_PORTS_SETTING])),
    })
}

/// Require the role of a TCP route for each host port that a release adds. The job gets the port's traffic, even if a program of the
/// host listens there later.
pub(crate) fn check_role(
    store: &StoreClient,
    by: &Principal,
    app: &App,
    release: &Release,
    before: Option<&Release>,
) -> Result<(), ApiError> {
    for port in host_ports(release).filter(|port| !before.into_iter().flat_map(host_ports).any(|old| old == *port)) {
        if app.is_restricted() {
            let text = format!("a preview of the role app-preview cannot publish the host port {port}");
            return Err(Fault::RoleTooSmall.error(text).hint("its URL reaches it over HTTP"));
        }
        let role = if TCP_PORTS.contains(&port) { Role::AppAdmin } else { Role::ClusterAdmin };
        if !by.grant.allows(role, app) && rule(store)?.restricted {
            let error =
                Fault::RoleTooSmall.error(format!("host port {port} needs the role {role}, as a TCP route there does"));
            return Err(error.hint(format!(
                "app-admin is enough from {} to {}; HTTP needs no host port",
                TCP_PORTS.start(),
                TCP_PORTS.end()
            )));
        }
    }
    Ok(())
}

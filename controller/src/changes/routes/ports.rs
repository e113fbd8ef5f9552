//! The ports of TCP routes. Every router opens them, so no host may need them for anything else.

use std::collections::BTreeMap;

use api::cell::HOSTS;
use stdx::IntoTree as _;
use types::app::App;
use types::{ApiError, Fault};

use super::names::duplicate;
use crate::limits::{TCP_PORTS, TCP_ROUTES_MAX};
use crate::records::change::Caller;
use crate::records::permissions::need_cluster_admin;
use crate::records::routes::{named, parent_of};
use crate::records::state::Controller;

/// Ports that the platform may use in any configuration: DNS, HTTP, HTTPS, the TLS gateway and the store.
const RESERVED: [u16; 5] = [53, 80, 443, 7400, 7401];

/// The port that is asked for if it can be had; for 0 the lowest that is free.
pub(super) fn choose(controller: &Controller, caller: &Caller, app: &App, asked: u16) -> Result<u16, ApiError> {
    let (routes, used) = (named(&controller.store, "tcp:")?, used(controller)?);
    let range = format!("{} to {}", TCP_PORTS.start(), TCP_PORTS.end());
    // The admins of an app are those of its previews too.
    let owner = app.preview.as_ref().map_or(&app.id, |preview| &preview.parent);
    let previews = crate::records::previews::of_app(&controller.store, owner)?.into_iter().map(|(preview, _)| preview);
    // A project's plan checks the route of an app that does not exist yet.
    let parent = if *owner == app.id { app.clone() } else { controller.app(owner.as_str())?.value };
    let family = previews.chain([parent]).map(|app| parent_of(&app)).into_set();
    if routes.iter().filter(|route| family.contains(&route.parent_ref)).count() >= TCP_ROUTES_MAX {
        need_cluster_admin(&caller.principal, &format!("giving an app more than {TCP_ROUTES_MAX} TCP routes"))?;
    }
    let route_at = |port: u16| routes.iter().find(|route| route.port == port);
    if asked == 0 {
        let free = TCP_PORTS.into_iter().find(|port| route_at(*port).is_none() && !used.contains_key(port));
        return free.ok_or_else(|| {
            let error = Fault::RouteTaken.error(format!("all ports from {range} are used"));
            error.hint("remove a route, or have a cluster-admin choose another port")
        });
    }
    if !TCP_PORTS.contains(&asked) {
        need_cluster_admin(&caller.principal, &format!("a port outside {range}"))?;
    }
    match (route_at(asked), used.get(&asked)) {
        (Some(route), _) => Err(duplicate(controller, caller, route)),
        (None, Some(how)) => {
            Err(Fault::RouteTaken.error(format!("port {asked} is {how}")).hint("leave the port out to get a free one"))
        }
        (None, None) => Ok(asked),
    }
}

/// Ports that hosts need for something else than routes.
fn used(controller: &Controller) -> Result<BTreeMap<u16, &'static str>, ApiError> {
    let (hosts, _) = HOSTS.list(&controller.store, &[])?;
    let doors =
        hosts.iter().filter_map(|row| row.value.port).flat_map(|listener| [listener, listener.saturating_add(1)]);
    let own = [controller.http_port, controller.ssh_port].into_iter().chain(controller.https_port);
    let own = own.chain(RESERVED).chain(doors).map(|port| (port, "reserved for the platform"));
    let published = crate::records::routes::ports::published(&controller.store)?.into_iter();
    Ok(published.map(|port| (port, "published by an app as a port of its hosts")).chain(own).into_map())
}

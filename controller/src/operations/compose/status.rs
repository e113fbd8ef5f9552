//! The state of a project's services, for users.

use controller_core::compose::Cluster;
use types::ApiError;
use types::compose::{ComposeAddress, ComposeStatus};
use types::route::{Route, RouteKind};

use super::observe::jobs_up;
use crate::changes::routes;
use crate::records::state::Controller;

/// The port of a web process type that has none of its own.
const WEB_PORT: u16 = 8080;

pub(crate) fn of(controller: &Controller, cluster: &Cluster) -> Result<Vec<ComposeStatus>, ApiError> {
    let domain = controller.domain()?;
    let mut all = Vec::new();
    for (service, member) in cluster.services() {
        let up = jobs_up(controller, member)?;
        let desired = member.jobs();
        let state = match member.process() {
            _ if member.is_busy => "deploying",
            _ if member.database().is_some() => "managed",
            None => "not deployed",
            _ if member.release.as_ref().is_some_and(|release| release.artifacts.is_empty()) => "not deployed",
            _ if member.has_completed() => "completed",
            _ if desired == 0 && member.exit_status().is_some_and(|status| status != 0) => "exited",
            _ if desired == 0 => "stopped",
            _ if up < desired => "degraded",
            _ => "running",
        };
        let image = member.release.as_ref().and_then(|release| cluster.images.get(release.artifacts.first()?));
        let image = member.database().map(|(kind, _)| kind).or(image.map(|image| image.name.as_str()));
        let port = member.process().and_then(|(_, spec)| spec.ports.first()).map(|port| port.port);
        let port = port.or(member.is_native().then_some(WEB_PORT));
        let address = |route: &Route| {
            let url = match route.kind {
                RouteKind::Http => route.url(controller.http_port, controller.https_port),
                RouteKind::Tcp => format!("tcp://{}.{domain}:{}", member.app.name, route.port),
            };
            Some(ComposeAddress { url, target: route.policy.target_port.or(port)? })
        };
        all.push(ComposeStatus {
            service: service.clone(),
            app: member.app.name.clone(),
            state: state.to_owned(),
            image: image.unwrap_or_default().to_owned(),
            version: member.release.as_ref().map_or(0, |release| release.version),
            up,
            desired,
            addresses: routes::list(controller, &member.app)?.iter().filter_map(address).collect(),
        });
    }
    Ok(all)
}

//! The state of a project's services, for users.

use controller_core::compose::{Cluster, Member};
use types::compose::{ComposeAddress, ComposeStatus};
use types::route::{Route, RouteKind};
use types::{ApiError, ReleaseId};

use super::observe::jobs_up;
use crate::changes::routes;
use crate::records::state::Controller;
use api::objects::RELEASES;
use types::project::Revision;

/// The port of a web process type that has none of its own.
const WEB_PORT: u16 = 8080;

pub(crate) fn of(
    controller: &Controller,
    cluster: &Cluster,
    latest: Option<&Revision>,
) -> Result<Vec<ComposeStatus>, ApiError> {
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
            Some(ComposeAddress {
                url,
                target: route.policy.target_port.or(port)?,
                maintenance: route.policy.maintenance,
            })
        };
        let recorded = latest.and_then(|latest| latest.services.values().find(|one| one.app == member.app.id));
        let (has_code, is_recorded) = match recorded.map(|one| one.release.as_ref()) {
            Some(Some(release)) => compare(controller, member, release)?,
            found => (found.is_some(), found.is_some()),
        };
        all.push(ComposeStatus {
            revision: if is_recorded { latest.map(|latest| latest.number) } else { None },
            has_other_settings: has_code && !is_recorded,
            is_held: member.is_held(),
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

/// Whether a service has the code of this release, and whether it has all of its content, as also after a restart.
fn compare(controller: &Controller, member: &Member, id: &ReleaseId) -> Result<(bool, bool), ApiError> {
    let Some(current) = &member.release else { return Ok((false, false)) };
    if current.id == *id {
        return Ok((true, true));
    }
    let Some(row) = RELEASES.get(&controller.store, &[id.as_str()])? else { return Ok((false, false)) };
    let (release, has_code) = (&row.value, row.value.artifacts == current.artifacts);
    let has_settings =
        (&release.env, &release.files, &release.processes) == (&current.env, &current.files, &current.processes);
    Ok((has_code, has_code && has_settings))
}

//! Reads the apps of a project from the store.

use api::cell::{ENDED, LINKS};
use api::objects::ARTIFACTS;
use controller_core::compose::{self, Cluster, Member, is_member};
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::app::App;
use types::app::Deployment;
use types::compose::{ComposeAddress, ComposeProject, ComposeStatus};
use types::host::EndCause;
use types::job::DownReason;
use types::route::{Route, RouteKind};
use types::{ApiError, AppId, ReleaseId, VolumeName};

use crate::changes::deployments::queue;
use crate::changes::exits;
use crate::endpoints::routes;
use crate::records::deployments;
use crate::records::lookup::find_app_by_id;
use crate::records::resources::{self, operation};
use crate::records::state::Controller;
use crate::records::{jobs, secrets};

/// Whether a deployment or a resource operation of the app is in progress.
pub(crate) fn is_busy(controller: &Controller, app: &App) -> Result<bool, ApiError> {
    let is_operating = operation::of_app(&controller.store, &app.id)?.iter().any(|one| !one.phase.is_final());
    Ok(is_operating || queue::of(controller, app)?.first().is_some() || exits::is_pending(controller, &app.id)?)
}

/// Whether a job of the app's service is on a host and has not exited.
pub(crate) fn has_jobs(controller: &Controller, app: &AppId) -> Result<bool, ApiError> {
    let jobs = controller.view.jobs(&controller.store, app)?;
    Ok(jobs.iter().any(|job| job.state != "down" && compose::is_long_running(&job.process_type)))
}

/// With a `request`, the values of variables are opened, and its images are read too.
pub(crate) fn cluster(
    controller: &Controller,
    name: &str,
    request: Option<&ComposeProject>,
) -> Result<Cluster, ApiError> {
    let store = &controller.store;
    // Before everything else: an app that is not busy then has the result of its last deployment.
    let mut apps = Vec::new();
    for app in crate::records::apps::of_project(store, name)? {
        if let Some(service) = is_member(name, &app) {
            apps.push((service.clone(), is_busy(controller, &app)?, app.id.clone()));
        }
    }
    let mut volumes = Vec::new();
    for (_, _, id) in &apps {
        let homes = api::cell::volumes_of(store, id)?.into_iter().filter(|(_, row)| !row.value.unwanted);
        volumes.extend(homes.map(|(name, row)| (name, row.value)));
    }
    let mut cluster = Cluster::default();
    for (service, is_busy, id) in apps {
        let Some(app) = find_app_by_id(store, &id)?.map(|row| row.value) else { continue };
        let mut release =
            app.release.as_ref().map(|id| controller.release(id.as_str())).transpose()?.map(|row| row.value);
        let formation = release.as_ref().map(|release| controller.formation(&app, release)).transpose()?.flatten();
        let mut resources = Vec::from_iter(resources::of_app(store, &id)?.into_iter().map(|row| row.value));
        if request.is_some() {
            release = release.map(|release| secrets::open(controller, release)).transpose()?;
            resources =
                resources.into_iter().map(|one| secrets::open_resource(controller, one)).collect::<Result<_, _>>()?;
        }
        let cache = VolumeName::build_cache(&id).ok();
        let own = volumes.iter().filter(|(volume, _)| volume.is_of(&id) && Some(volume) != cache.as_ref());
        let found = own.clone().filter(|(_, home)| !home.missing);
        cluster.homes.extend(found.map(|(volume, home)| (volume.clone(), home.host.clone())));
        cluster.blank.extend(own.clone().filter(|(_, home)| home.blank).map(|(volume, _)| volume.clone()));
        let mut member = Member {
            counts: formation.map(|row| row.value.processes).unwrap_or_default(),
            links: LINKS.get(store, &[id.as_str()])?.map(|row| row.value).unwrap_or_default(),
            volumes: own
                .map(|(volume, _)| volume.within(&id).to_owned())
                .filter(|name| !name.starts_with("build-cache"))
                .into_set(),
            has_jobs: has_jobs(controller, &id)?,
            app,
            release,
            is_busy,
            is_late: false,
            resources,
        };
        member.is_late = !member.volumes.is_empty() && left_running(controller, &member)?.is_some();
        cluster.members.insert(service, member);
    }
    let current = cluster.members.values().flat_map(|member| &member.release).flat_map(|release| &release.artifacts);
    let requested =
        request.into_iter().flat_map(|project| project.services.values()).flat_map(|service| &service.artifact);
    for id in current.chain(requested).cloned().into_set() {
        let image = ARTIFACTS.get(store, &[id.as_str()])?.and_then(|row| row.value.image);
        cluster.images.extend(image.map(|image| (id, image)));
    }
    Ok(cluster)
}

/// Whether jobs of a release have ended by themselves, and all with status 0.
pub(crate) fn has_exited_cleanly(
    controller: &Controller,
    member: &Member,
    release: &ReleaseId,
) -> Result<bool, ApiError> {
    let ended = ENDED.list(&controller.store, &[member.app.id.as_str()])?.0.into_iter().map(|row| row.value);
    let mut own =
        ended.filter(|job| job.release.as_ref() == Some(release) && job.cause == EndCause::Unasked).peekable();
    Ok(own.peek().is_some() && own.all(|job| job.reason == DownReason::Exited { code: 0 }))
}

/// The last deployment of a service, if it left a job running that is still not up.
pub(crate) fn left_running(controller: &Controller, member: &Member) -> Result<Option<Deployment>, ApiError> {
    if member.is_busy || jobs_up(controller, member)? >= member.jobs() {
        return Ok(None);
    }
    Ok(deployments::of_app(controller, &member.app)?.into_iter().next().filter(Deployment::was_left_running))
}

/// The number of a service's jobs that are up.
pub(crate) fn jobs_up(controller: &Controller, member: &Member) -> Result<u32, ApiError> {
    let kind = member.process().map(|(kind, _)| kind);
    let jobs = jobs::of_app(controller, &member.app, false)?;
    Ok(jobs.iter().filter(|job| job.state == "up" && Some(&job.process_type) == kind).map(|_| 1).sum())
}

pub(crate) fn status(controller: &Controller, call: &Call, cluster: &Cluster) -> Result<Vec<ComposeStatus>, ApiError> {
    let domain = controller.domain()?;
    let mut all = Vec::new();
    for (service, member) in &cluster.members {
        let up = jobs_up(controller, member)?;
        let desired = member.jobs();
        let state = match member.process() {
            _ if member.is_busy => "deploying",
            _ if member.database().is_some() => "managed",
            None => "not deployed",
            _ if member.has_completed() => "completed",
            _ if desired == 0 && member.exit_status().is_some_and(|status| status != 0) => "exited",
            _ if desired == 0 => "stopped",
            _ if up < desired => "degraded",
            _ => "running",
        };
        let image = member.release.as_ref().and_then(|release| cluster.images.get(release.artifacts.first()?));
        let image = member.database().map(|(kind, _)| kind).or(image.map(|image| image.name.as_str()));
        let port = member.process().and_then(|(_, spec)| spec.ports.first()).map(|port| port.port);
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
            addresses: routes::list(controller, &call.with_params(&[member.app.id.as_str()]))?
                .iter()
                .filter_map(address)
                .collect(),
        });
    }
    Ok(all)
}

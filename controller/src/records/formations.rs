//! Formation records and their specs in the cell.

use std::collections::BTreeMap;

use api::cell;
use api::controller::{ScaleRequest, ScaleState};
use api::discovery::WANTED;
use api::objects::{ARTIFACTS, FORMATIONS, SCALES};
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{StoreClient, Txn};
use types::app::{App, Artifact, Deployment, Formation, Release};
use types::cell::FormationSpec;
use types::listening::ranked_ports;
use types::readiness::RedirectRoute;
use types::route::{Route, RouteKind};
use types::{ApiError, ProcessType, ServiceName};

use crate::records::change::{Change, json, now_text};
use crate::records::jobs::template;
use crate::records::state::Controller;
use crate::records::{deployments, flynn, routes};

pub(crate) type Counts = BTreeMap<ProcessType, u32>;

/// The domains of a service on which redirects are followed, and the routes of each. Every job's claim has a copy of them.
const REDIRECT_DOMAINS_MAX: usize = 8;
const REDIRECT_ROUTES_MAX: usize = 16;

/// Set the desired counts of a release, in both the objects and the cell.
pub(crate) fn put(
    store: &StoreClient,
    change: Change,
    app: &App,
    release: &Release,
    artifacts: &[Artifact],
    counts: &Counts,
) -> Result<Change, ApiError> {
    put_spec(store, change, app, release, counts, &template::formation(app, release, artifacts, counts))
}

/// The same, with an explicit spec for the cell.
pub(crate) fn put_spec(
    store: &StoreClient,
    change: Change,
    app: &App,
    release: &Release,
    counts: &Counts,
    spec: &FormationSpec,
) -> Result<Change, ApiError> {
    let id = [app.id.as_str(), release.id.as_str()];
    let spec = with_detected_ports(store, app, release, spec.clone())?;
    let spec = &with_usual_answers(store, app, with_routes(store, app, spec)?)?;
    let before = FORMATIONS.get(store, &id)?.and_then(|row| row.value.created_at.or(row.value.updated_at));
    let formation = Formation {
        app: app.id.clone(),
        release: release.id.clone(),
        processes: counts.clone(),
        tags: flynn::tags(app, release),
        created_at: before.or_else(|| Some(now_text())),
        updated_at: Some(now_text()),
    };
    let change = change.with(|txn| FORMATIONS.put_in(txn, &id, &formation));
    let wants = spec.processes.values().filter(|want| want.count > 0);
    let services = wants.filter_map(|want| want.template.spec.service.as_ref().map(|service| service.name.clone()));
    // What sleeps is to have instances as soon as somebody asks: routers let requests for it wait.
    let is_asleep = |kind: &&ProcessType| app.is_sleeping_preview() || app.wake.contains_key(*kind);
    let asleep = release.processes.keys().filter(is_asleep).filter_map(|kind| service_of(app, release, kind));
    let wanted = services.chain(asleep).into_set();
    Ok(change.with(|txn| WANTED.put_in(cell::FORMATIONS.put_in(txn, &id, spec), &id, &wanted)))
}

/// Give the cell an app's new name, which its next jobs and the schedulers show. A formation without jobs gets it with its next count.
pub(crate) fn rename(store: &StoreClient, mut change: Change, app: &App) -> Result<Change, ApiError> {
    for row in cell::FORMATIONS.list(store, &[app.id.as_str()])?.0 {
        let mut spec = row.value;
        if spec.processes.values().any(|want| want.count > 0) {
            spec.app_name = app.name.clone();
            spec.processes.values_mut().for_each(|want| want.template.spec.app_name = app.name.clone());
            change = change.with(|txn| cell::FORMATIONS.put_in(txn, &[app.id.as_str(), spec.release.as_str()], &spec));
        }
    }
    Ok(change)
}

/// Have the jobs of a deployment's new release compared with those that they replace.
pub(crate) fn compare_with_old(spec: &mut FormationSpec, deployment: &Deployment) {
    for (kind, want) in &mut spec.processes {
        let service = want.template.spec.service.as_mut();
        let Some(request) = service.and_then(|service| service.first_request.as_mut()) else { continue };
        request.accepts_worse = deployment.rollout.accept_worse;
        if deployment.progress.compares {
            request.replaces.clone_from(&deployment.old_release);
            request.earlier_answer = deployment.progress.earlier_answers.get(kind).copied();
        }
    }
}

/// Keep the jobs of an image on the port that its deployment found. Otherwise a slow start would send visitors to whichever port opens
/// first, which may be one for staff. Another image that exposes the same ports only prefers that one.
pub(crate) fn with_detected_ports(
    store: &StoreClient,
    app: &App,
    release: &Release,
    mut spec: FormationSpec,
) -> Result<FormationSpec, ApiError> {
    for (kind, detected) in &app.detected_ports {
        let Some(run) = spec.processes.get_mut(kind).and_then(|want| want.template.spec.image.as_mut()) else {
            continue;
        };
        if run.ports.is_empty() || release.processes.get(kind).is_none_or(|process| !process.ports.is_empty()) {
            continue;
        }
        if release.artifacts.first() != Some(&detected.artifact) {
            let image = ARTIFACTS.get(store, &[detected.artifact.as_str()])?.and_then(|row| row.value.image);
            if image.is_some_and(|image| ranked_ports(&image) == run.ports) {
                run.ports.sort_by_key(|port| *port != detected.port);
            }
        } else if run.any_port {
            // It exposes no port, so a variable may choose another.
            run.ports.retain(|port| *port != detected.port);
            run.ports.insert(0, detected.port);
        } else {
            // An image with one exposed port has no other that could open first.
            run.is_port_known |= run.ports.len() > 1;
            run.ports = vec![detected.port];
        }
    }
    Ok(spec)
}

/// Tell the jobs that can wake how their release answers, since they find no other job to ask. Without that, a job whose home page
/// always answers 503 counts as still starting, for longer than a router holds a request.
fn with_usual_answers(store: &StoreClient, app: &App, mut spec: FormationSpec) -> Result<FormationSpec, ApiError> {
    let mut requests = Vec::new();
    for (kind, want) in &mut spec.processes {
        let can_wake = app.preview.is_some() || app.wake.contains_key(kind);
        if let Some(request) = want.template.spec.service.as_mut().and_then(|service| service.first_request.as_mut())
            && can_wake
            && want.count > 0
        {
            requests.push((kind, request));
        }
    }
    if !requests.is_empty() {
        let answers = deployments::answers(store, &app.id, &spec.release)?;
        for (kind, request) in requests {
            request.usual_answer = answers.get(kind).copied();
        }
    }
    Ok(spec)
}

/// Address the first requests of new jobs as visitors do. The app's own domains come first, since it may accept no other name.
fn with_routes(store: &StoreClient, app: &App, mut spec: FormationSpec) -> Result<FormationSpec, ApiError> {
    let services = spec.processes.values_mut().filter_map(|want| want.template.spec.service.as_mut());
    let requests = Vec::from_iter(services.filter_map(|one| Some((&one.name, one.first_request.as_mut()?))));
    let routes = if requests.is_empty() { Vec::new() } else { routes::of_app(store, app)? };
    for (service, request) in requests {
        let http = routes.iter().filter(|route| route.service == *service && route.kind == RouteKind::Http);
        let is_generated = |route: &Route| route.domain.starts_with(&format!("{}.", app.name));
        let mut named = Vec::from_iter(http.filter(|route| route.domain != "*"));
        named.sort_by_key(|route| (route.path != "/", is_generated(route), route.domain.starts_with('*')));
        let Some(first) = named.first() else { continue };
        request.host = first.domain.replacen('*', "www", 1);
        request.path.clone_from(&first.path);
        request.https = first.policy.https_only;
        request.routes.clear();
        for domain in named.iter().take(REDIRECT_DOMAINS_MAX).map(|route| &route.domain).into_set() {
            // Another app may have a path of the domain.
            let all = routes::of_domain(store, domain)?;
            if all.len() <= REDIRECT_ROUTES_MAX {
                request.routes.extend(all.into_iter().map(|route| RedirectRoute {
                    is_own: route.service == *service,
                    domain: route.domain,
                    path: route.path,
                }));
            }
        }
    }
    Ok(spec)
}

/// Keep sleeping process types asleep in another release.
pub(crate) fn carry_over(
    controller: &Controller,
    change: Change,
    app: &App,
    old: Option<&str>,
    release: &Release,
) -> Result<Change, ApiError> {
    if app.wake.is_empty() && !app.is_sleeping_preview() {
        return Ok(change);
    }
    let change = change.with(|txn| old.into_iter().fold(txn, |txn, old| remove(txn, app, old)));
    let counts = app.wake.keys().filter(|kind| release.processes.contains_key(*kind)).map(|kind| (kind.clone(), 0));
    put(&controller.store, change, app, release, &controller.artifacts(release)?, &counts.into_map())
}

/// Remove the formation of a release.
pub(crate) fn remove(txn: Txn, app: &App, release: &str) -> Txn {
    let id = [app.id.as_str(), release];
    txn.delete(&FORMATIONS.key(&id)).delete(&cell::FORMATIONS.key(&id)).delete(&WANTED.key(&id))
}

/// Give up the changes of counts of an app that wait for their jobs.
pub(crate) fn cancel(controller: &Controller, change: Change, app: &str) -> Result<Change, ApiError> {
    let rows = SCALES.list(&controller.store, &[app])?.0.into_iter();
    Ok(rows.fold(change, |change, row| tell_cancelled(change.with(|txn| txn.delete(&SCALES.key(&[&row.id]))), row)))
}

pub(crate) fn tell_cancelled(change: Change, row: Row<ScaleRequest>) -> Change {
    let cancelled = ScaleRequest { state: ScaleState::Cancelled, updated_at: Some(now_text()), ..row.value };
    change.tell(Some(&cancelled.app), "scale_request_cancelation", &cancelled.id, json(&cancelled))
}

/// The service by which requests find a process type, if any do.
pub(crate) fn service_of(app: &App, release: &Release, kind: &ProcessType) -> Option<ServiceName> {
    let spec = release.processes.get(kind)?;
    template::service(app, kind, spec).map(|service| service.name)
}

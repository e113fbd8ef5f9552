//! Reads the cluster for the checks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::acme;
use api::cell::{FORMATIONS, TASK_PROGRESS, TASKS};
use api::certificates::CERTIFICATES;
use api::discovery::OBSERVERS;
use api::objects::{ACTIVE_DEPLOYMENTS, APPS, RESOURCES, ROUTES, SINK_STATES, SINKS};
use api::overview::{ANSWER_MAX, ClusterStatus, ask_all};
use rpc::{CallError, Client};
use store_client::{StoreClient, StoreError};
use types::cell::FormationSpec;
use types::host::Host;
use types::route::Route;
use types::{AppId, HostId, JobId};

use crate::core::observation::{AppState, Domain, FailingDelivery, Objects, Observation, ScheduledTask, Traffic};

/// Observe the cluster from the host with this run directory. `known` lists the expected hosts.
///
/// # Errors
/// If the local store member does not respond, or has a leader but cannot be read.
pub fn observe<E: From<CallError> + From<StoreError>>(
    run_dir: &Path,
    store: &StoreClient,
    known: BTreeSet<HostId>,
) -> Result<Observation, E> {
    let cluster = ClusterStatus::look::<E>(run_dir, known)?;
    let objects = cluster.store.leader.is_some().then(|| objects(run_dir, store, &cluster)).transpose()?;
    Ok(Observation { objects, ..Observation::new(os::clock::wall().unix_millis(), cluster) })
}

fn objects(run_dir: &Path, store: &StoreClient, cluster: &ClusterStatus) -> Result<Objects, StoreError> {
    let start = os::clock::now();
    let deploying = BTreeSet::from_iter(ACTIVE_DEPLOYMENTS.list(store, &[])?.0.into_iter().map(|row| row.id));
    let read_ms = u64::try_from(os::clock::now().since(start).as_millis()).unwrap_or(u64::MAX);
    let formations = Vec::from_iter(FORMATIONS.list(store, &[])?.0.into_iter().map(|row| row.value));
    let routes = Vec::from_iter(ROUTES.list(store, &[])?.0.into_iter().map(|row| row.value));
    let hosts = Vec::from_iter(cluster.hosts.iter().filter_map(|host| Some(&host.status.as_ref()?.host)));
    let controller = Client::service(run_dir, api::controller::SERVICE).timeout(Some(ANSWER_MAX));
    let alerts = api::alerts::failing(store)?.into_iter();
    Ok(Objects {
        read_ms,
        apps: apps(store, &formations, &deploying)?,
        controller_error: controller.call(&api::controller::PING, &[], &()).err().map(|error| error.to_string()),
        without_router: without_router(store, &formations, &hosts)?,
        // A daemon of an earlier version does not let the controller read these rows.
        has_interrupted_upgrade: api::upgrade::is_interrupted(store).unwrap_or(false),
        datastores: api::datastore::views(store)?,
        tasks: tasks(store)?,
        domains: domains(store, &routes)?,
        traffic: traffic(run_dir, &hosts, &routes),
        sinks: sinks(store)?,
        alerts: alerts
            .map(|alert| FailingDelivery { id: alert.id.to_string(), app: alert.app, error: alert.error })
            .collect(),
    })
}

fn apps(
    store: &StoreClient,
    formations: &[FormationSpec],
    deploying: &BTreeSet<String>,
) -> Result<BTreeMap<AppId, AppState>, StoreError> {
    let mut apps = BTreeMap::new();
    for row in APPS.list(store, &[])?.0 {
        let resource = row.value.datastore().map(|_| RESOURCES.get(store, &[&row.id])).transpose()?.flatten();
        let state = AppState {
            name: row.value.name,
            release: row.value.release,
            running: BTreeSet::new(),
            is_deploying: deploying.contains(&row.id),
            user: resource.and_then(|resource| resource.value.apps.into_iter().next()),
        };
        apps.insert(row.value.id, state);
    }
    for formation in formations {
        if let Some(app) = apps.get_mut(&formation.app).filter(|app| app.release.as_ref() == Some(&formation.release)) {
            let running = formation.processes.iter().filter(|(_, process)| process.count > 0);
            app.running = running.map(|(process_type, _)| process_type.clone()).collect();
        }
    }
    Ok(apps)
}

/// A router that is frozen or does not start loses its row as an observer.
fn without_router(
    store: &StoreClient,
    formations: &[FormationSpec],
    hosts: &[&Host],
) -> Result<BTreeSet<HostId>, StoreError> {
    let observers = OBSERVERS.list(store, &[])?.0;
    let reporting = BTreeSet::from_iter(observers.iter().filter_map(|row| JobId::parse(&row.id).ok()?.host()));
    let processes = formations.iter().flat_map(|formation| formation.processes.values());
    let mut routers = processes.filter(|process| process.count > 0 && process.template.is_ingress());
    // Tags can keep routers off some hosts.
    let is_everywhere =
        routers.any(|router| router.template.spec.app_name.as_str() == "router" && router.template.tags.is_empty());
    Ok(hosts.iter().map(|host| &host.id).filter(|id| is_everywhere && !reporting.contains(*id)).cloned().collect())
}

fn tasks(store: &StoreClient) -> Result<Vec<ScheduledTask>, StoreError> {
    let mut progress =
        BTreeMap::from_iter(TASK_PROGRESS.list(store, &[])?.0.into_iter().map(|row| (row.id, row.value)));
    let scheduled = TASKS.list(store, &[])?.0.into_iter().filter(|row| !row.value.schedule.is_empty());
    let all = scheduled.map(|row| {
        let task = row.value;
        let progress = progress.remove(&row.id).filter(|progress| progress.task_id == task.id);
        let (processed_ms, ended) = progress.map(|progress| (progress.due_ms, progress.ended)).unwrap_or_default();
        let due_ms = api::timetable::next(&task.schedule, processed_ms.max(task.since_ms));
        ScheduledTask { app: task.app, name: task.name.to_string(), due_ms, ended }
    });
    Ok(all.collect())
}

fn domains(store: &StoreClient, routes: &[Route]) -> Result<Vec<Domain>, StoreError> {
    let settings = acme::SETTINGS.get(store, &[acme::OWN])?;
    let certificates = BTreeMap::from_iter(CERTIFICATES.list(store, &[])?.0.into_iter().map(|row| (row.id, row.value)));
    let orders =
        acme::ORDERS.list(store, &[])?.0.into_iter().filter(|row| settings.is_some() && row.value.failures > 0);
    let mut errors = BTreeMap::from_iter(orders.map(|row| (row.id, row.value)));
    let all = routes.iter().filter(|route| route.owns_domain()).filter_map(|route| {
        let certificate = certificates.get(&route.domain);
        // A certificate that came after the failure, such as an uploaded one, has ended the orders.
        let order =
            errors.remove(&route.domain).filter(|order| certificate.is_none_or(|has| has.created_ms < order.ended_ms));
        (certificate.is_some() || order.is_some()).then(|| Domain {
            name: route.domain.clone(),
            app: route.app(),
            validity_ms: certificate.map(|has| (has.begins_ms, has.expires_ms)),
            is_automatic: settings.is_some() && certificate.is_some_and(|has| has.directory.is_some()),
            order_error: order.map(|order| order.error),
        })
    });
    Ok(all.collect())
}

fn traffic(run_dir: &Path, hosts: &[&Host], routes: &[Route]) -> Option<BTreeMap<AppId, Traffic>> {
    let hosts = hosts.iter().map(|host| host.id.clone());
    let answers = ask_all(run_dir, hosts, ANSWER_MAX, |host| host.call(&api::metrics::RECENT_TRAFFIC, &[], &()));
    let mut all: Option<BTreeMap<AppId, Traffic>> = None;
    for apps in answers.into_iter().filter_map(|(_, answer)| answer.ok()) {
        let all = all.get_or_insert_default();
        for app in apps {
            let sum = all.entry(app.app).or_default();
            sum.requests += app.requests;
            sum.errors += app.errors;
        }
    }
    // Maintenance mode answers with 503 on purpose.
    for app in routes.iter().filter(|route| route.policy.maintenance).filter_map(Route::app) {
        all.as_mut()?.remove(&app);
    }
    all
}

fn sinks(store: &StoreClient) -> Result<Vec<FailingDelivery>, StoreError> {
    let now_ms = os::clock::wall().unix_millis();
    let mut failing = BTreeMap::new();
    for row in SINK_STATES.list(store, &[])?.0 {
        let id = row.id.split('/').next().unwrap_or_default();
        let Some(error) = row.value.problem(now_ms).filter(|_| !failing.contains_key(id)) else { continue };
        // The row of a host that is gone is never cleared.
        if let Some(sink) = SINKS.get(store, &[id])?
            && api::cell::PRESENCE.get(store, &[row.value.host.as_str()])?.is_some()
        {
            failing.insert(id.to_owned(), FailingDelivery { id: id.to_owned(), app: sink.value.app, error });
        }
    }
    Ok(failing.into_values().collect())
}

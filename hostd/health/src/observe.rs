//! Reads the cluster for the checks.

mod repositories;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::acme;
use api::cell::{LEADERS, ONEOFFS, VOLUMES};
use api::discovery::OBSERVERS;
use api::objects::{ACTIVE_DEPLOYMENTS, LOOP_FAILURES, RESOURCES, SINK_STATES, SINKS};
use api::overview::{ANSWER_MAX, ClusterStatus, HostClients, Part};
use api::stack_updates;
use rpc::{CallError, Client};
use stdx::IntoTree as _;
use store_client::{StoreClient, StoreError};
use types::cell::{FormationSpec, OneOffState, VolumeHome};
use types::host::Host;
use types::resource_operation::{ResourceAction, ResourceOperation};
use types::route::Route;
use types::{AppId, Fault, HostId, JobId, ProcessType};

pub use self::tables::Tables;
use crate::core::observation::{
    AppState, Domain, EndedMove, FailingDelivery, Objects, Observation, Process, ScheduledTask, Traffic, Unread,
    Updates,
};

/// The checks that need the apps, with their formations and routes.
const OF_APPS: &[&str] = &[
    "crash/",
    "blocked/",
    "missing/",
    "deployment/",
    "errors/",
    "task/",
    "repository/",
    "datastore/",
    "move-in/",
    "standby/",
    "certificate/",
    "router/",
    "scheduler",
    "updates/",
];

/// The parts of an observation that could not be decoded. Any other error would repeat with each read, and ends the observation.
#[derive(Default)]
struct Gaps(Vec<Unread>);

impl Gaps {
    /// The result of a read, or an empty one and a note that `checks` cannot run.
    fn allow<T: Default>(
        &mut self,
        checks: &'static [&'static str],
        read: Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        match read {
            Err(error @ StoreError::Decode { .. }) => {
                // The cause can quote the record.
                self.0.push(Unread { checks, error: format!("cannot {error}") });
                Ok(T::default())
            }
            read => read,
        }
    }
}

/// Observe the cluster from the host of these `clients`. `known` lists the expected hosts.
///
/// # Errors
/// If the local store member does not respond, or has a leader but cannot be read.
pub fn observe<E: From<CallError> + From<StoreError>>(
    clients: &HostClients,
    store: &StoreClient,
    tables: &Tables,
    known: BTreeSet<HostId>,
) -> Result<Observation, E> {
    let mut gaps = Gaps::default();
    let formations = || tables.formations.get(store);
    let cluster = ClusterStatus::look::<E>(clients, known, formations, |part, error| {
        let checks: &[&str] = match part {
            Part::Trouble => &["blocked/", "crash/"],
            Part::Draining => &["host/"],
            Part::Backups => &["backup/"],
        };
        gaps.allow(checks, Err(error))
    })?;
    let objects =
        cluster.store.leader.is_some().then(|| objects(clients, store, tables, &cluster, &mut gaps)).transpose()?;
    Ok(Observation { objects, unread: gaps.0, ..Observation::new(os::clock::wall().unix_millis(), cluster) })
}

fn objects(
    clients: &HostClients,
    store: &StoreClient,
    tables: &Tables,
    cluster: &ClusterStatus,
    gaps: &mut Gaps,
) -> Result<Objects, StoreError> {
    let start = os::clock::now();
    let deploying = gaps.allow(OF_APPS, ACTIVE_DEPLOYMENTS.select(store, |row| Some(row.id)))?.into_iter().into_set();
    let read_ms = u64::try_from(os::clock::now().since(start).as_millis()).unwrap_or(u64::MAX);
    // After that read, this host's member has every earlier write. The connections to an external store can lead to other members.
    let store = &if cluster.store.external.is_none() { store.clone().stale() } else { store.clone() };
    let formations = gaps.allow(OF_APPS, tables.formations.get(store))?;
    let routes = gaps.allow(&["certificate/", "errors/"], tables.routes.get(store))?;
    let hosts = Vec::from_iter(cluster.hosts.iter().filter_map(|host| Some(&host.status.as_ref()?.host)));
    let controller = Client::service(clients.run_dir(), api::controller::SERVICE).timeout(Some(ANSWER_MAX));
    let alerts = gaps.allow(&["alert/"], api::alerts::failing(store))?.into_iter();
    let mut present = BTreeSet::new();
    if hosts.len() < cluster.hosts.len() {
        present.extend(gaps.allow(&["host/"], api::cell::PRESENCE.select(store, |row| Some(row.value.host)))?);
    }
    gaps.allow(&["router/"], tables.instances.get(store))?;
    let newest = tables.instances.newest_revision();
    let observers = gaps.allow(&["router/"], OBSERVERS.list(store, &[]))?.0;
    let routers =
        Vec::from_iter(observers.iter().filter_map(|row| Some((JobId::parse(&row.id).ok()?.host()?, row.value))));
    let (ended, adding): (Vec<_>, _) =
        gaps.allow(&["datastore/", "move-in/"], additions(store))?.into_iter().partition(|one| one.phase.is_final());
    let updates = gaps.allow(&["updates/"], updates(store))?;
    let mut apps = gaps.allow(OF_APPS, apps(store, tables, &formations, &routes, &deploying))?;
    note_outdated_layers(&mut apps, &formations, &updates);
    Ok(Objects {
        read_ms,
        present,
        apps,
        updates,
        controller_error: controller.call(&api::controller::PING, &[], &()).err().map(|error| error.to_string()),
        loop_failures: gaps.allow(&["loop/"], LOOP_FAILURES.select(store, |row| Some((row.id, row.value))))?,
        // A daemon of an earlier version does not let the controller read these rows.
        has_interrupted_upgrade: api::upgrade::is_interrupted(store).unwrap_or(false),
        without_router: gaps.allow(&["router/"], without_router(store, &formations, &hosts))?,
        router_behind: routers
            .iter()
            .filter(|(_, router)| router.seen < newest)
            .map(|(host, _)| host.clone())
            .into_set(),
        missing_ports: routers
            .iter()
            .filter_map(|(host, router)| Some((host.clone(), router.missing_port?)))
            .into_map(),
        lacks_scheduler: lacks_scheduler(store, &formations)?,
        datastores: gaps.allow(&["datastore/"], api::datastore::views(store))?,
        adding,
        ended_moves: ended.into_iter().filter_map(ended_move).collect(),
        standbys: gaps.allow(&["standby/"], api::standbys::STANDBYS.select(store, |row| Some(row.value)))?,
        stranded_sleepers: gaps.allow(&["blocked/"], stranded_sleepers(store, tables, &formations, cluster))?,
        tasks: gaps.allow(&["task/"], tasks(store, tables))?,
        domains: gaps.allow(&["certificate/"], domains(store, tables, &routes))?,
        traffic: traffic(clients, &hosts, &routes),
        sinks: gaps.allow(&["sink/"], sinks(store))?,
        alerts: alerts.map(FailingDelivery::of_alerts).collect(),
        repositories: gaps.allow(&["repository/"], repositories::read(store))?,
    })
}

fn updates(store: &StoreClient) -> Result<Updates, StoreError> {
    Ok(Updates {
        generation: api::objects::stack_generation(store)?,
        settings: stack_updates::settings(store)?,
        check: stack_updates::check(store)?,
        old_code: stack_updates::OLD_CODE.get(store, &[api::objects::LATEST])?.map(|row| row.value).unwrap_or_default(),
        latest: stack_updates::latest(store)?,
    })
}

fn note_outdated_layers(apps: &mut BTreeMap<AppId, AppState>, formations: &[Arc<FormationSpec>], updates: &Updates) {
    for formation in formations {
        let Some(app) = apps.get_mut(&formation.app).filter(|app| app.release.as_ref() == Some(&formation.release))
        else {
            continue;
        };
        let specs = formation.processes.values().map(|process| &process.template.spec);
        let is_used = |digest: &&types::Digest| specs.clone().any(|spec| spec.layers.contains(digest));
        let outdated = updates.check.layers.iter().map(|layer| &layer.found.digest);
        app.outdated_layers = outdated.filter(is_used).cloned().collect();
        app.is_system = specs.clone().any(|spec| spec.isolation != types::job::Isolation::Tenant);
    }
}

fn ended_move(operation: ResourceOperation) -> Option<EndedMove> {
    let unix_ms = |text: &str| Some(os::clock::WallTime::parse(text)?.unix_millis());
    let (began_ms, ended_ms) = (unix_ms(&operation.created_at)?, unix_ms(operation.finished_at.as_deref()?)?);
    Some(EndedMove { operation, began_ms, ended_ms })
}

/// The operations that are adding a resource, and the ended ones that have moved a database in.
fn additions(store: &StoreClient) -> Result<Vec<ResourceOperation>, StoreError> {
    let is_wanted =
        |one: &ResourceOperation| one.action == ResourceAction::Add && (!one.phase.is_final() || one.move_in.is_some());
    api::objects::RESOURCE_OPERATIONS.select(store, |row| Some(row.value.operation).filter(is_wanted))
}

fn apps(
    store: &StoreClient,
    tables: &Tables,
    formations: &[Arc<FormationSpec>],
    routes: &[Arc<Route>],
    deploying: &BTreeSet<String>,
) -> Result<BTreeMap<AppId, AppState>, StoreError> {
    let mut apps = BTreeMap::new();
    for app in tables.apps.get(store)? {
        let resource = app.datastore().map(|_| RESOURCES.get(store, &[app.id.as_str()])).transpose()?.flatten();
        let state = AppState {
            name: app.name.clone(),
            release: app.release.clone(),
            preview: app.preview.clone(),
            running: BTreeMap::new(),
            is_deploying: deploying.contains(app.id.as_str()),
            outdated_layers: Vec::new(),
            is_system: false,
            users: resource.map(|resource| resource.value.apps).unwrap_or_default(),
        };
        apps.insert(app.id.clone(), state);
    }
    let routed = routes.iter().map(|route| &route.service).into_set();
    for formation in formations {
        if let Some(app) = apps.get_mut(&formation.app).filter(|app| app.release.as_ref() == Some(&formation.release)) {
            let running = formation.processes.iter().filter(|(_, process)| process.count > 0);
            for (process_type, desired) in running {
                let is_routed =
                    desired.template.spec.service.as_ref().is_some_and(|service| routed.contains(&service.name));
                let process = Process { count: desired.count, is_omni: desired.template.omni, is_routed };
                app.running.insert(process_type.clone(), process);
            }
        }
    }
    Ok(apps)
}

/// The scheduler reports only jobs that are wanted now.
fn stranded_sleepers(
    store: &StoreClient,
    tables: &Tables,
    formations: &[Arc<FormationSpec>],
    cluster: &ClusterStatus,
) -> Result<BTreeMap<(AppId, ProcessType), HostId>, StoreError> {
    let absent = cluster.hosts.iter().filter(|host| host.status.is_none()).map(|host| &host.id).into_set();
    let mut stranded = BTreeMap::new();
    if absent.is_empty() {
        return Ok(stranded);
    }
    let is_lost = |home: &VolumeHome| !home.each_host && absent.contains(&home.host);
    let homes = VOLUMES.select(store, |row| is_lost(&row.value).then_some((row.id, row.value.host)))?;
    let homes = homes.into_iter().into_map();
    let apps = tables.apps.get(store)?;
    let apps = apps.iter().map(|app| (&app.id, app)).into_map();
    for formation in formations {
        let Some(app) = apps.get(&formation.app).filter(|app| app.release.as_ref() == Some(&formation.release)) else {
            continue;
        };
        for (kind, process) in &formation.processes {
            let home = process.template.spec.volumes.iter().find_map(|mount| homes.get(mount.volume.as_str()));
            if let Some(host) = home
                && process.count == 0
                && app.wake.contains_key(kind)
            {
                stranded.insert((app.id.clone(), kind.clone()), host.clone());
            }
        }
    }
    Ok(stranded)
}

/// A router that is frozen or does not start loses its row as an observer.
fn without_router(
    store: &StoreClient,
    formations: &[Arc<FormationSpec>],
    hosts: &[&Host],
) -> Result<BTreeSet<HostId>, StoreError> {
    let observers = OBSERVERS.list(store, &[])?.0;
    let reporting = observers.iter().filter_map(|row| JobId::parse(&row.id).ok()?.host()).into_set();
    let processes = formations.iter().flat_map(|formation| formation.processes.values());
    let mut routers = processes.filter(|process| process.count > 0 && process.template.is_ingress());
    // Tags can keep routers off some hosts.
    let is_everywhere =
        routers.any(|router| router.template.spec.app_name.as_str() == "router" && router.template.tags.is_empty());
    Ok(hosts.iter().map(|host| &host.id).filter(|id| is_everywhere && !reporting.contains(*id)).cloned().into_set())
}

/// A scheduler that is frozen or does not start loses its row as the leader.
fn lacks_scheduler(store: &StoreClient, formations: &[Arc<FormationSpec>]) -> Result<bool, StoreError> {
    let name = api::scheduling::SERVICE;
    let is_installed = formations.iter().any(|formation| formation.app_name.as_str() == name);
    Ok(is_installed && store.get(&LEADERS.key(&[name]))?.is_none())
}

/// The oldest shard of each task that waits for a host, by the task's id. A missing volume is a condition of its own.
fn blocked_shards(store: &StoreClient) -> Result<BTreeMap<String, (u64, String)>, StoreError> {
    let mut requests = ONEOFFS.select(store, |mut row| {
        row.value.spec.drop_values();
        Some(row.value).filter(|request| request.part.is_some())
    })?;
    requests.sort_by_key(|request| request.created_ms);
    let mut blocked = BTreeMap::new();
    for request in requests {
        if let (Some(shard), OneOffState::Blocked { reason }) = (request.part, request.state)
            && Fault::stamped(&reason) != Some(Fault::VolumeMissing)
        {
            blocked.entry(shard.task_id).or_insert((request.created_ms, reason));
        }
    }
    Ok(blocked)
}

fn tasks(store: &StoreClient, tables: &Tables) -> Result<Vec<ScheduledTask>, StoreError> {
    let mut blocked = blocked_shards(store)?;
    let scheduled = tables.tasks.get(store)?;
    let progress = tables.progress.get(store)?;
    let progress = progress.iter().map(|row| (&row.id, &row.value)).into_map();
    let all = scheduled.iter().map(|task| {
        let progress = progress.get(&task.row_id).filter(|progress| progress.task_id == task.task_id);
        let processed_ms = progress.map_or(0, |progress| progress.due_ms);
        ScheduledTask {
            app: task.app.clone(),
            name: task.name.clone(),
            due_ms: task.due_ms(processed_ms),
            processed_ms,
            overlap: task.overlap,
            active_ms: progress.and_then(|progress| progress.live.first()).map(|run| run.began_ms),
            blocked: blocked.remove(&task.task_id),
            ended: progress.map(|progress| progress.ended.clone()).unwrap_or_default(),
        }
    });
    Ok(all.collect())
}

fn domains(store: &StoreClient, tables: &Tables, routes: &[Arc<Route>]) -> Result<Vec<Domain>, StoreError> {
    let settings = acme::SETTINGS.get(store, &[acme::OWN])?;
    let certificates = tables.certificates.get(store)?;
    let certificates = certificates.iter().map(|row| (&row.id, &row.value)).into_map();
    let orders =
        acme::ORDERS.select(store, Some)?.into_iter().filter(|row| settings.is_some() && row.value.failures > 0);
    let mut errors = orders.map(|row| (row.id, row.value)).into_map();
    let routed = routes.iter().filter(|route| route.owns_domain()).map(|route| (route.domain.clone(), route.app()));
    let names =
        api::entry::EntrySettings::read(store)?.wildcards().map(|wildcard| (wildcard, None)).chain(routed).into_map();
    let all = names.into_iter().filter_map(|(name, app)| {
        let certificate = certificates.get(&name);
        // A certificate that came after the failure, such as an uploaded one, has ended the orders.
        let order = errors.remove(&name).filter(|order| certificate.is_none_or(|has| has.created_ms < order.ended_ms));
        (certificate.is_some() || order.is_some()).then(|| Domain {
            name,
            app,
            validity_ms: certificate.map(|has| (has.begins_ms, has.expires_ms)),
            is_automatic: settings.is_some() && certificate.is_some_and(|has| has.directory.is_some()),
            order_error: order.map(|order| order.error),
        })
    });
    Ok(all.collect())
}

fn traffic(clients: &HostClients, hosts: &[&Host], routes: &[Arc<Route>]) -> Option<BTreeMap<AppId, Traffic>> {
    let hosts = hosts.iter().map(|host| host.id.clone());
    let answers = clients.read_all(hosts, |host| host.call(&api::metrics::RECENT_TRAFFIC, &[], &()));
    let mut all: Option<BTreeMap<AppId, Traffic>> = None;
    for apps in answers.into_iter().filter_map(|(_, answer)| answer.ok()) {
        let all = all.get_or_insert_default();
        for app in apps {
            let sum = all.entry(app.app).or_default();
            sum.requests += app.requests;
            sum.errors += app.errors;
            sum.abandoned += app.abandoned;
        }
    }
    // Maintenance mode answers with 503 on purpose.
    for app in routes.iter().filter(|route| route.policy.maintenance).filter_map(|route| route.app()) {
        all.as_mut()?.remove(&app);
    }
    all
}

fn sinks(store: &StoreClient) -> Result<Vec<FailingDelivery>, StoreError> {
    let now_ms = os::clock::wall().unix_millis();
    let mut failing = BTreeMap::new();
    for row in SINK_STATES.scan(store) {
        let row = row?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_undecodable_record_leaves_a_gap() {
        let source = serde_json::from_str::<u8>("\"secret\"").unwrap_err();
        let mut gaps = Gaps::default();
        gaps.allow::<()>(&["task/"], Err(StoreError::Decode { key: "cell/tasks/a".to_owned(), source })).unwrap();
        gaps.allow::<()>(&["sink/"], Err(StoreError::Refused { code: 14, message: String::new() })).unwrap_err();
        assert!(matches!(&gaps.0[..], [one] if one.error == "cannot decode cell/tasks/a"));
    }
}

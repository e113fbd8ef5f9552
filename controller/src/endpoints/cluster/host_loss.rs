//! Collects the places of apps' jobs and data for [`controller_core::host_loss`].

use std::collections::{BTreeMap, BTreeSet};

use api::backup_tables::{SAVED_DATASTORES, SAVED_VOLUMES};
use api::cell::{ASSIGNMENTS, CLUSTER, FORMATIONS, HOST_TIMEOUTS, HOSTS, PRESENCE};
use api::controller as endpoints;
use api::entry::EntryStatus;
use api::standbys::{STANDBYS, StandbyStatus};
use controller_core::host_loss::{self, Cluster, Part, PartKind, StandbyCopy};
use rpc_server::serve::{Call, Service};
use stdx::IntoTree as _;
use types::app::{App, Map};
use types::host::{Host, HostTimeouts};
use types::host_loss::{HostLossReport, LossWarning};
use types::reservation::{Reservations, Work};
use types::{ApiError, AppName, Fault, HostId, ProcessType};

use crate::changes::volume_moves::with_siblings;
use crate::changes::{standbys, stray_data};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{permissions, resources};

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service.on(&endpoints::HOST_LOSS, |c, call, ()| of_all(c, call)).on(&endpoints::APP_HOST_LOSS, |c, call, ()| {
        let app = c.app(call.param(0))?.value;
        let standbys = with_siblings(&c.store, &STANDBYS, &app.id)?.into_iter().map(|row| row.value).collect();
        report(c, &[app], &standbys::statuses(c, standbys)?, true)
    })
}

fn of_all(controller: &Controller, call: &Call) -> Result<HostLossReport, ApiError> {
    let is_listed = |app: &App| !app.is_system() && app.datastore().is_none() && app.preview.is_none();
    // Metadata can be large.
    let mut apps = permissions::apps_of(&controller.store, &call.by().grant, |app| {
        is_listed(&app).then(|| App { meta: Map::new(), ..app })
    })?;
    apps.sort_by(|one, other| one.name.cmp(&other.name));
    report(
        controller,
        &apps,
        &standbys::statuses(controller, STANDBYS.select(&controller.store, |row| Some(row.value))?)?,
        call.flag("files"),
    )
}

fn report(
    controller: &Controller,
    apps: &[App],
    standbys: &[StandbyStatus],
    has_files: bool,
) -> Result<HostLossReport, ApiError> {
    let store = &controller.store;
    let entry = EntryStatus::read(store)?;
    let voters = match api::overview::store(&controller.run_dir) {
        Ok(store) if store.external.is_none() => store.voters,
        _ => Vec::new(),
    };
    let present = PRESENCE.list(store, &[])?.0.into_iter().map(|row| row.value.host).into_set();
    let cluster = Cluster {
        hosts: entry.hosts.len(),
        absent: entry.hosts.iter().map(|host| host.id.clone()).filter(|id| !present.contains(id)).collect(),
        voters: entry
            .hosts
            .iter()
            .map(|host| host.id.clone())
            .filter(|id| voters.iter().any(|voter| voter == id.as_str()))
            .collect(),
        has_backups: api::backup_tables::settings(store)?.is_some_and(|settings| !settings.read_only),
        now_ms: os::clock::wall().unix_millis(),
    };
    let mut report = HostLossReport { apps: Vec::new(), warnings: Vec::from_iter(host_loss::two_voters(&cluster)) };
    if cluster.hosts > 1 && !entry.follows_hosts() && !controller.domain()?.ends_with("localhost") {
        let message = "unless a load balancer checks the hosts, visitors keep going to a dead one".to_owned();
        report.warnings.push(LossWarning {
            code: Fault::EntryStatic,
            message,
            command: "slipway domain serve".to_owned(),
        });
    }
    let timeouts = HOST_TIMEOUTS.select(store, |row| Some((row.id, row.value)))?.into_iter().into_map();
    let hosts = HOSTS.select(store, |row| Some(row.value))?;
    // Work that falls back can use the other hosts once the reserved ones are lost.
    let places = Places { reservations: Reservations::new(&hosts, &|_| false), hosts };
    let mut answering = present.clone();
    for app in apps {
        let mut parts = parts(controller, app, standbys, &timeouts, &places)?;
        for part in &mut parts {
            let is_reachable = part.hosts.iter().all(|host| answering.contains(host));
            let may_sleep = app.wake.keys().any(|kind| kind.as_str() == part.name);
            let is_asked = matches!(part.kind, PartKind::Jobs { is_service } if is_service || may_sleep);
            if !has_files || !is_asked || part.hosts.iter().any(|host| !present.contains(host)) {
                continue;
            }
            // One timeout for each host is enough.
            if !is_reachable {
                part.kind = PartKind::Jobs { is_service: false };
                continue;
            }
            match stray_data::first_of(controller, (app, &part.name), None)? {
                Ok(None) => {}
                Ok(Some(stray)) => part.kind = PartKind::Files(stray),
                // Nothing is advised until its host answers.
                Err(_) => {
                    part.kind = PartKind::Jobs { is_service: false };
                    answering.retain(|host| !part.hosts.contains(host));
                }
            }
        }
        report.warnings.extend(parts.iter().filter_map(|part| host_loss::shared_host(&cluster, &app.name, part)));
        report.apps.extend(host_loss::of_app(&cluster, &app.name, &parts));
    }
    Ok(report)
}

/// The hosts, and the reservations that would hold after a loss.
struct Places {
    hosts: Vec<Host>,
    reservations: Reservations,
}

impl Places {
    /// See [`Part::eligible`].
    fn eligible(&self, work: Work<'_>, tags: &Map) -> Option<Vec<HostId>> {
        let has_tags = |host: &Host| tags.iter().all(|(name, value)| host.tags.get(name) == Some(value));
        let suited = self.hosts.iter().filter(|host| has_tags(host) && self.reservations.admits(&host.id, work));
        let suited = Vec::from_iter(suited.map(|host| host.id.clone()));
        if suited.len() < self.hosts.len() { Some(suited) } else { None }
    }
}

/// See [`Part::scheduler`].
fn scheduler(
    controller: &Controller,
    app: &App,
    kind: &ProcessType,
) -> Result<Option<(AppName, Vec<HostId>)>, ApiError> {
    let Some(row) = ASSIGNMENTS.get(&controller.store, &[app.id.as_str(), kind.as_str()])? else { return Ok(None) };
    let jobs = controller.view.jobs(&controller.store, &row.value.scheduler)?;
    let up = jobs.iter().filter(|job| job.state == types::job::JobState::Up.word());
    let name =
        find_app_by_id(&controller.store, &row.value.scheduler)?.map_or(row.value.scheduler_name, |app| app.value.name);
    Ok(Some((name, up.filter_map(|job| job.host_id.clone()).collect())))
}

fn parts(
    controller: &Controller,
    app: &App,
    standbys: &[StandbyStatus],
    timeouts: &BTreeMap<String, HostTimeouts>,
    places: &Places,
) -> Result<Vec<Part>, ApiError> {
    let store = &controller.store;
    let timeout_s = |id: &str| [id, CLUSTER].iter().find_map(|id| timeouts.get(*id)?.timeout_s);
    let mut parts = Vec::new();
    let mut volumes =
        api::cell::volumes_of(store, &app.id)?.into_iter().map(|(name, row)| (name, row.value)).into_map();
    let formation = app
        .release
        .as_ref()
        .map(|release| FORMATIONS.get(store, &[app.id.as_str(), release.as_str()]))
        .transpose()?
        .flatten();
    let jobs = controller.view.claims(store, &app.id)?;
    let mut mounted = BTreeSet::new();
    for (kind, process) in formation.iter().flat_map(|row| &row.value.processes) {
        let may_sleep = app.wake.contains_key(kind);
        if process.count == 0 && !may_sleep {
            continue;
        }
        let spec = &process.template.spec;
        mounted.extend(spec.volumes.iter().map(|mount| &mount.volume));
        // Its jobs are where their volumes are, which may be those of another service of its project.
        for mount in spec.volumes.iter().filter(|mount| !mount.volume.is_of(&app.id)) {
            volumes.extend(
                api::cell::VOLUMES.get(store, &[mount.volume.as_str()])?.map(|row| (mount.volume.clone(), row.value)),
            );
        }
        if process.count > 0 && spec.volumes.iter().all(|mount| mount.each_host) {
            let own = jobs.iter().filter(|job| job.process_type == *kind && job.release == app.release);
            let hosts = own.filter_map(|job| job.host_id.clone()).collect();
            let timeout_s = timeouts.get(app.id.as_str()).and_then(|own| own.of(kind)).or(timeout_s(CLUSTER));
            // The advice of a second job would also end its sleep.
            let jobs = PartKind::Jobs { is_service: spec.service.is_some() && process.count == 1 && !may_sleep };
            let memory_bytes = spec.resources.memory_bytes.unwrap_or(0);
            let eligible = places.eligible(Work::of(spec), &process.template.tags);
            let scheduler = scheduler(controller, app, kind)?;
            parts.push(Part {
                memory_bytes,
                eligible,
                scheduler,
                ..Part::new(kind.to_string(), jobs, hosts, timeout_s)
            });
        }
    }
    for (name, home) in volumes.into_iter().filter(|(name, home)| !home.is_disposable(name.as_str())) {
        let is_mounted = mounted.contains(&name);
        // It was deleted, or never had a file.
        if home.blank && !is_mounted {
            continue;
        }
        let copy = standbys.iter().find(|status| status.standby.volumes.contains(&name)).map(|status| StandbyCopy {
            lag_s: status.report.lag_ms.map(|lag_ms| lag_ms.div_ceil(1_000)),
            lag_max_s: status.standby.lag_max().as_secs(),
            max_loss_s: status.standby.max_loss_s,
        });
        let short = name.within(&app.id).to_owned();
        let part = Part::new(short, PartKind::Volume(copy), vec![home.host], timeout_s(app.id.as_str()));
        let saved_ms = SAVED_VOLUMES.get(store, &[name.as_str()])?.map(|row| row.value.at_ms);
        parts.push(Part { is_in_use: is_mounted, saved_ms, ..part });
    }
    for resource in resources::of_app(store, &app.id)? {
        let id = resource.value.id.as_str();
        let Some(view) = api::datastore::view(store, id)? else { continue };
        let hosts = view.wanted.seats.values().map(|slot| slot.host.clone()).collect();
        let saved_ms =
            SAVED_DATASTORES.get(store, &[id])?.map(|row| row.value.saved_ms).filter(|saved_ms| *saved_ms > 0);
        let formations = FORMATIONS.list(store, &[id])?.0;
        let members =
            formations.iter().flat_map(|row| row.value.processes.values()).filter(|process| process.count > 0);
        let memory_bytes =
            members.filter_map(|process| process.template.spec.resources.memory_bytes).max().unwrap_or(0);
        let part = Part::new(format!("{id:.8}"), PartKind::Datastore(Box::new(view)), hosts, timeout_s(id));
        parts.push(Part { saved_ms, memory_bytes, eligible: places.eligible(Work::Datastore, &Map::new()), ..part });
    }
    Ok(parts)
}

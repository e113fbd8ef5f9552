//! Collects the state that one scrape reports, and the caller's scope.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::backup_tables::{self, Settings};
use api::cell::{FORMATIONS, HOSTS, LEDGERS, PRESENCE};
use api::certificates::{CERTIFICATES, CertificateRecord};
use api::controller::{BackupResults, Build, BuildStatus, Job};
use api::objects::{ACTIVE_DEPLOYMENTS, APPS, BUILDS, LATEST, RESOURCES, ROUTES};
use metrics::Labels;
use os::clock::WallTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::{Row, Table};
use types::access::{Grant, Role};
use types::cell::FormationSpec;
use types::condition::Condition;
use types::datastore::View;
use types::host::{Host, Ledger};
use types::route::{Route, RouteKind};
use types::{ApiError, AppId, HostId, ProcessType};

use super::mirror::{Mirror, Rows};
use super::samples::{Sampler, Samples};
use crate::records::routes::PARENT;
use crate::records::state::Controller;

/// The state of the cluster. Parts may include apps outside the caller's scope, so every writer must look them up in `apps`.
pub(super) struct Snapshot {
    /// The apps in the caller's scope, each with its label.
    pub(super) apps: BTreeMap<AppId, Labels>,
    /// The state that belongs to no app, if the scope is the whole cluster.
    pub(super) cluster: Option<Cluster>,
    pub(super) samples: Samples,
    pub(super) jobs: Vec<Job>,
    pub(super) formations: Rows<FormationSummary>,
    pub(super) routes: Rows<RouteSummary>,
    pub(super) certificates: Rows<CertificateSummary>,
    pub(super) builds: Rows<BuildSummary>,
    /// The apps that have a deployment in progress.
    pub(super) deploying: BTreeSet<String>,
    /// The datastores that are not deleted, each with the apps that use it.
    pub(super) datastores: Vec<(View, Vec<AppId>)>,
    pub(super) conditions: Vec<Condition>,
    /// The time of the latest evaluation of conditions, in Unix milliseconds; 0 if there was none.
    pub(super) evaluated_ms: u64,
}

pub(super) struct Cluster {
    pub(super) hosts: Vec<Host>,
    pub(super) present: BTreeSet<HostId>,
    pub(super) ledgers: BTreeMap<String, Ledger>,
    pub(super) backups: Option<(Settings, BackupResults)>,
}

#[derive(Clone)]
pub(super) struct FormationSummary {
    pub(super) app: AppId,
    /// The desired jobs of each type; `None` for a type that runs on every eligible host.
    pub(super) counts: Vec<(ProcessType, Option<u32>)>,
}

#[derive(Clone)]
pub(super) struct RouteSummary {
    pub(super) app: Option<AppId>,
    /// The domain without the path, or `tcp:PORT`.
    pub(super) domain: String,
    pub(super) owns_domain: bool,
}

#[derive(Clone)]
pub(super) struct CertificateSummary {
    pub(super) expires_ms: u64,
    pub(super) is_ordered: bool,
}

#[derive(Clone)]
pub(super) struct BuildSummary {
    pub(super) app: Option<AppId>,
    /// The revision of its creation, which orders builds.
    pub(super) order: u64,
    pub(super) status: BuildStatus,
    pub(super) started_ms: u64,
    pub(super) took_ms: u64,
}

/// The caches that scrapes share.
pub(super) struct Sources {
    sampler: Sampler,
    formations: Arc<Mirror<FormationSpec, FormationSummary>>,
    routes: Arc<Mirror<Route, RouteSummary>>,
    certificates: Arc<Mirror<CertificateRecord, CertificateSummary>>,
    builds: Arc<Mirror<Build, BuildSummary>>,
}

impl Sources {
    pub(super) fn new() -> Sources {
        Sources {
            sampler: Sampler::default(),
            formations: Mirror::new(&FORMATIONS, formation),
            routes: Mirror::new(&ROUTES, route),
            certificates: Mirror::new(&CERTIFICATES, |row| CertificateSummary {
                expires_ms: row.value.expires_ms,
                is_ordered: row.value.directory.is_some(),
            }),
            builds: Mirror::new(&BUILDS, build),
        }
    }

    pub(super) fn read(&self, controller: &Controller, grant: &Grant) -> Result<Snapshot, ApiError> {
        // Each linearizable read would cost a round trip to the store's leader.
        let store = &controller.store.clone().stale().retry_timeout(Duration::from_secs(1));
        let present: BTreeSet<HostId> = values(&PRESENCE, store)?.map(|presence| presence.host).into_set();
        let pending = self.sampler.request(&controller.run_dir, &present);
        let is_cluster = grant.role == Role::ClusterAdmin || grant.is_metrics();
        let apps = values(&APPS, store)?.filter(|app| is_cluster || grant.allows(Role::AppRead, app));
        Ok(Snapshot {
            apps: apps.map(|app| (app.id, Labels::NONE.with("app", app.name))).into_map(),
            cluster: is_cluster.then(|| cluster(store, present)).transpose()?,
            jobs: controller.view.all(store)?,
            formations: self.formations.rows(controller)?,
            routes: self.routes.rows(controller)?,
            certificates: self.certificates.rows(controller)?,
            builds: self.builds.rows(controller)?,
            deploying: ACTIVE_DEPLOYMENTS.select(store, |row| Some(row.id))?.into_iter().into_set(),
            datastores: datastores(store)?,
            conditions: api::health::conditions(store)?,
            evaluated_ms: api::health::EVALUATED.get(store, &[LATEST])?.map_or(0, |row| row.value),
            // Last, so that the hosts respond while the store is read.
            samples: pending.wait(),
        })
    }
}

fn values<T: Serialize + DeserializeOwned>(
    table: &Table<T>,
    store: &StoreClient,
) -> Result<impl Iterator<Item = T> + use<T>, ApiError> {
    Ok(table.select(store, |row| Some(row.value))?.into_iter())
}

fn cluster(store: &StoreClient, present: BTreeSet<HostId>) -> Result<Cluster, ApiError> {
    let backups = match backup_tables::settings(store)?.filter(|settings| !settings.read_only) {
        Some(settings) => Some((settings, backup_tables::results(store)?)),
        None => None,
    };
    Ok(Cluster {
        hosts: values(&HOSTS, store)?.collect(),
        present,
        ledgers: LEDGERS.list(store, &[])?.0.into_iter().map(|row| (row.id, row.value)).into_map(),
        backups,
    })
}

fn datastores(store: &StoreClient) -> Result<Vec<(View, Vec<AppId>)>, ApiError> {
    let resources = values(&RESOURCES, store)?.filter(|resource| !resource.unwanted);
    let mut users: BTreeMap<String, Vec<AppId>> =
        resources.map(|resource| (resource.id.into(), resource.apps)).into_map();
    let views = api::datastore::views(store)?.into_iter();
    Ok(views.filter_map(|view| users.remove(view.wanted.app.as_str()).map(|apps| (view, apps))).collect())
}

fn formation(row: Row<FormationSpec>) -> FormationSummary {
    let counts = row.value.processes.into_iter().map(|(name, one)| (name, (!one.template.omni).then_some(one.count)));
    FormationSummary { app: row.value.app, counts: counts.collect() }
}

fn route(row: Row<Route>) -> RouteSummary {
    let route = row.value;
    RouteSummary {
        app: route.parent_ref.strip_prefix(PARENT).and_then(|id| id.parse().ok()),
        owns_domain: route.owns_domain(),
        domain: if route.kind == RouteKind::Tcp { route.to_string() } else { route.domain },
    }
}

fn build(row: Row<Build>) -> BuildSummary {
    let build = row.value;
    BuildSummary {
        app: row.id.split('/').next().and_then(|id| id.parse().ok()),
        order: row.created,
        status: build.status,
        started_ms: WallTime::parse(&build.created_at).map_or(0, WallTime::unix_millis),
        took_ms: build.phases.iter().fold(0, |sum, phase| phase.millis.saturating_add(sum)),
    }
}

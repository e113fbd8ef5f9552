//! System apps, which the bootstrap creates before the API is available.

use std::collections::BTreeMap;

use api::objects::{ACTIVE_DEPLOYMENTS, APP_NAMES, APPS, ARTIFACTS, DEPLOYMENTS, FORMATIONS, RELEASES};
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use store_client::StoreClient;
use types::app::{
    App, Artifact, ArtifactKind, Deployment, DeploymentStatus, META_SYSTEM_APP, Map, ProcessSpec, Release, Strategy,
};
use types::cell::FormationSpec;
use types::rollout::Progress;
use types::{ApiError, AppId, AppName, ArtifactId, DeploymentId, Digest, ProcessType, ReleaseId};

use crate::records::apps::system::{ID, META_CRITICAL, META_INSTALLED};
use crate::records::apps::{self, services};
use crate::records::change::{By, Change, Writer, json, now_text};
use crate::records::formations::{self, Counts};
use crate::records::jobs::template;
use crate::records::routes;
use crate::records::{dashboard, deployments, flynn, lookup, releases};

/// The bootstrap's specification of a system app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemApp {
    /// Its name, e.g. `router`.
    pub name: AppName,
    /// Whether the platform cannot be operated without it.
    pub critical: bool,
    /// The deployment strategy.
    pub strategy: Strategy,
    /// The layers of its root; none for an empty one.
    pub layers: Vec<Digest>,
    /// Its environment.
    pub env: Map,
    /// Its process types, with their full commands.
    pub processes: BTreeMap<ProcessType, ProcessSpec>,
    /// The initial job counts. Later, the counts that operators set are kept.
    pub counts: BTreeMap<ProcessType, u32>,
    /// The release's description, e.g. the version of the binary.
    pub description: String,
}

/// A failure to install a system app.
#[derive(Debug, thiserror::Error)]
#[error("install the system app {app}")]
pub struct InstallError {
    /// The app's name.
    pub app: AppName,
    /// The cause.
    pub source: ApiError,
}

/// Create or update a system app in one transaction. Idempotent.
///
/// If layers, environment or process types differ from its release, the app gets a new one. It is deployed like any app's, without
/// downtime and with rollback on failure; only the app that runs deployments switches at once. Counts, variables, limits and placement
/// that operators have set are kept. Returns the formation for the scheduler.
///
/// # Errors
/// When the store write fails, or a user's app has the name.
pub fn install_system_app(store: &StoreClient, wanted: &SystemApp) -> Result<FormationSpec, InstallError> {
    let writer = Writer::new(store.clone());
    let installed = writer.commit(By::Platform, || install(store, wanted));
    installed.map(|(spec, _)| spec).map_err(|source| InstallError { app: wanted.name.clone(), source })
}

/// Give the git receiver its route below `domain`, unless that name is taken.
///
/// # Errors
/// When the store write fails.
pub fn install_receiver_route(store: &StoreClient, domain: &str) -> Result<(), ApiError> {
    let host = format!("{}.{domain}", api::receiver::HOST);
    let add = || Ok((routes::receiver::add(store, &host)?.unwrap_or_default(), ()));
    Writer::new(store.clone()).commit(By::Platform, add).map(drop)
}

/// Give the dashboard a route below `domain`, unless it has one. An app that has its usual name keeps it.
///
/// # Errors
/// When the dashboard is not installed, or the store write fails.
pub fn install_dashboard_route(store: &StoreClient, domain: &str) -> Result<(), ApiError> {
    Writer::new(store.clone()).commit(By::Platform, || Ok((dashboard::first_route(store, domain)?, ()))).map(drop)
}

/// The app that runs deployments: the others wait for it.
const AT_ONCE: [&str; 2] = ["scheduler", "controller"];

/// The stored state of an app.
struct Known {
    release: Release,
    artifacts: Vec<Artifact>,
    /// How many jobs it is to have, also in the middle of a deployment.
    counts: Counts,
    under_way: Option<(Deployment, Option<Release>)>,
}

impl Known {
    fn read(store: &StoreClient, app: &App) -> Result<Option<Known>, ApiError> {
        let release_of = |id: &ReleaseId| Ok::<_, ApiError>(RELEASES.get(store, &[id.as_str()])?.map(|row| row.value));
        let Some(release) = app.release.as_ref().map(release_of).transpose()?.flatten() else { return Ok(None) };
        let artifacts = lookup::artifacts_of(store, &release)?;
        let active = ACTIVE_DEPLOYMENTS.get(store, &[app.id.as_str()])?;
        let active = active.map(|row| DEPLOYMENTS.get(store, &[row.value.as_str()])).transpose()?.flatten();
        let under_way = match active.map(|row| row.value) {
            Some(deployment) => {
                let coming = release_of(&deployment.new_release)?;
                Some((deployment, coming))
            }
            None => None,
        };
        let counts = match &under_way {
            // In the middle of a deployment the formation may ask for nothing.
            Some((deployment, _)) => deployment.old_processes.clone(),
            None => {
                let row = FORMATIONS.get(store, &[app.id.as_str(), release.id.as_str()])?;
                row.map(|row| row.value.processes).unwrap_or_default()
            }
        };
        Ok(Some(Known { release, artifacts, counts, under_way }))
    }
}

fn install(store: &StoreClient, wanted: &SystemApp) -> Result<(Change, FormationSpec), ApiError> {
    let mut app = match APP_NAMES.get(store, &[wanted.name.as_str()])? {
        Some(row) => lookup::find_app(store, row.value.as_str())?.value,
        None => new_app(wanted),
    };
    if !template::is_system(&app) {
        let text = format!("a user's app has the name {}", app.name);
        return Err(ApiError::new(types::Code::ObjectExists, text).hint("delete that app"));
    }
    let known = Known::read(store, &app)?;
    let mark = fingerprint(wanted);
    // Versions before this one have noted it with the app.
    let is_wanted =
        |release: &Release| release.meta.get(META_INSTALLED).or_else(|| app.meta.get(META_INSTALLED)) == Some(&mark);
    let (mut release, artifact) = new_release(store, &app, wanted)?;
    if let Some(known) = &known {
        keep_settings(store, &app, &known.release, &mut release)?;
        let coming = known.under_way.as_ref().filter(|(one, _)| one.status != DeploymentStatus::RollingBack);
        let coming = coming.and_then(|(_, coming)| coming.as_ref()).unwrap_or(&known.release);
        let grows = AT_ONCE.contains(&app.name.as_str()) && memory_bytes(&release) > memory_bytes(coming);
        if is_wanted(coming) && !grows {
            return Ok((Change::new(), template::formation(&app, &known.release, &known.artifacts, &known.counts)));
        }
    }
    release.meta.insert(META_INSTALLED.to_owned(), mark);
    // Jobs of a version that forbade an overlap cannot run beside their successors, and other hosts may still start such jobs.
    let strategy = if app.strategy == Strategy::OneDownOneUp { app.strategy } else { wanted.strategy };
    app.strategy = wanted.strategy;
    app.updated_at = Some(now_text());
    let mut change = services::claim(store, Change::new(), &app, services::of_release(&app, &release))?;
    // Only a new cluster has no controller yet.
    if known.is_none() && app.name.as_str() == api::controller::SERVICE {
        change = routes::ports::set_rule(change, &api::controller::HostPortRule { restricted: true });
        change = crate::records::protection::set_strictness(change, &api::controller::Strictness { strict: true });
    }
    let change =
        releases::add(store, change, &release)?.with(|txn| ARTIFACTS.put_in(txn, &[artifact.id.as_str()], &artifact));
    match known {
        Some(known) if !AT_ONCE.contains(&app.name.as_str()) => roll(store, change, &app, &release, strategy, known),
        known => swap(store, change, app, &release, &[artifact], wanted, known),
    }
}

fn memory_bytes(release: &Release) -> u64 {
    release.processes.values().filter_map(|process| process.resources.memory_bytes).sum()
}

/// Have the app move to a release at once; the scheduler replaces its jobs.
fn swap(
    store: &StoreClient,
    mut change: Change,
    mut app: App,
    release: &Release,
    artifacts: &[Artifact],
    wanted: &SystemApp,
    known: Option<Known>,
) -> Result<(Change, FormationSpec), ApiError> {
    let counts = known.as_ref().map_or_else(|| wanted.counts.clone(), |known| known.counts.clone());
    if let Some(known) = known {
        change = change.with(|txn| formations::remove(txn, &app, known.release.id.as_str()));
        if let Some((deployment, _)) = known.under_way {
            change = cut_short(change, &app, release, deployment)
                .with(|txn| txn.delete(&ACTIVE_DEPLOYMENTS.key(&[app.id.as_str()])));
        }
    }
    app.release = Some(release.id.clone());
    let change = change
        .with(|txn| APPS.put_in(txn, &[app.id.as_str()], &app))
        .with(|txn| APP_NAMES.put_in(txn, &[app.name.as_str()], &app.id))
        .tell(Some(&app.id), "app", app.id.as_str(), json(&app));
    let change = formations::put(store, change, &app, release, artifacts, &counts)?;
    Ok((change, template::formation(&app, release, artifacts, &counts)))
}

/// Begin the deployment of a release, in place of one that is under way.
fn roll(
    store: &StoreClient,
    mut change: Change,
    app: &App,
    release: &Release,
    strategy: Strategy,
    known: Known,
) -> Result<(Change, FormationSpec), ApiError> {
    let Known { release: old, artifacts, counts, under_way } = known;
    if let Some((deployment, _)) = under_way {
        change = cut_short(change, app, release, deployment);
        change = formations::put(store, change, app, &old, &artifacts, &counts)?;
    }
    let deployment = Deployment {
        id: DeploymentId::parse(&os::entropy::uuid()).expect("a UUID is an id"),
        app: app.id.clone(),
        old_release: Some(old.id.clone()),
        new_release: release.id.clone(),
        strategy,
        status: DeploymentStatus::Pending,
        processes: controller_core::deployment::target_counts(Some(&old), &counts, release),
        tags: flynn::tags(app, release),
        old_processes: counts.clone(),
        deploy_batch_size: 1,
        deploy_timeout: app.deploy_timeout,
        rollout: app.rollout.clone(),
        progress: Progress::default(),
        error: None,
        created_by: String::new(),
        created_at: Some(now_text()),
        finished_at: None,
    };
    let change = change
        .with(|txn| APPS.put_in(txn, &[app.id.as_str()], app))
        .with(|txn| ACTIVE_DEPLOYMENTS.put_in(txn, &[app.id.as_str()], &deployment.id));
    Ok((deployments::tell(change, &deployment), template::formation(app, &old, &artifacts, &counts)))
}

/// Carry operators' changes since the platform's last own release over to the next one.
fn keep_settings(store: &StoreClient, app: &App, now: &Release, next: &mut Release) -> Result<(), ApiError> {
    for (name, value) in &now.env {
        next.env.entry(name.clone()).or_insert_with(|| value.clone());
    }
    let made = releases::find(store, app, |release| release.created_by.is_empty())?;
    for (process_type, spec) in &mut next.processes {
        let Some(now) = now.processes.get(process_type) else { continue };
        let made = made.as_ref().and_then(|release| release.processes.get(process_type));
        keep_changed(&mut spec.resources, &now.resources, made.map(|made| &made.resources));
        keep_changed(&mut spec.tags, &now.tags, made.map(|made| &made.tags));
        keep_changed(&mut spec.stopping, &now.stopping, made.map(|made| &made.stopping));
        keep_changed(&mut spec.priority, &now.priority, made.map(|made| &made.priority));
    }
    Ok(())
}

fn keep_changed<T: Clone + PartialEq>(next: &mut T, now: &T, made: Option<&T>) {
    if made != Some(now) {
        next.clone_from(now);
    }
}

/// End a deployment that an operator began of a release that is no longer wanted.
fn cut_short(change: Change, app: &App, release: &Release, deployment: Deployment) -> Change {
    let ended = Deployment {
        status: DeploymentStatus::Failed,
        error: Some("the platform was upgraded: deploy again".to_owned()),
        finished_at: Some(now_text()),
        ..deployment
    };
    let shared = deployments::shared(app, release);
    let change = deployments::unshare(change, shared.into_values())
        .with(|txn| formations::remove(txn, app, ended.new_release.as_str()));
    deployments::tell(change, &ended)
}

/// A fingerprint of the installed spec, without the counts. A role's memory limit depends on the installing host, and a later install
/// from another host does not change it, except to raise that of the controller or the scheduler.
fn fingerprint(wanted: &SystemApp) -> String {
    let mut processes = wanted.processes.clone();
    processes.values_mut().for_each(|process| process.resources.memory_bytes = None);
    let parts = (json(&wanted.layers), json(&wanted.env), json(&processes));
    HEXLOWER.encode(&Sha256::digest(format!("{parts:?}").as_bytes()))
}

fn new_app(wanted: &SystemApp) -> App {
    let mut meta = Map::from([(META_SYSTEM_APP.to_owned(), "true".to_owned())]);
    if wanted.critical {
        meta.insert(META_CRITICAL.to_owned(), "true".to_owned());
    }
    let id = AppId::parse(&format!("{ID}{}", wanted.name)).expect("a name after a word is an id");
    App { meta, strategy: wanted.strategy, ..apps::blank(id, wanted.name.clone()) }
}

fn new_release(store: &StoreClient, app: &App, wanted: &SystemApp) -> Result<(Release, Artifact), ApiError> {
    let id = os::entropy::uuid();
    let artifact = Artifact {
        id: ArtifactId::parse(&id).expect("a UUID is an id"),
        kind: if wanted.layers.is_empty() { ArtifactKind::System } else { ArtifactKind::Stack },
        layers: wanted.layers.clone(),
        size: 0,
        image: None,
        meta: Map::new(),
        apps: [app.id.clone()].into(),
        created_at: Some(now_text()),
    };
    let release = Release {
        id: ReleaseId::parse(&id).expect("a UUID is an id"),
        app_id: app.id.clone(),
        artifacts: vec![artifact.id.clone()],
        env: wanted.env.clone(),
        files: Map::new(),
        meta: Map::new(),
        processes: wanted.processes.clone(),
        version: releases::next_version(store, app)?,
        description: wanted.description.clone(),
        copy_of: None,
        created_by: String::new(),
        created_at: Some(now_text()),
    };
    Ok((release, artifact))
}

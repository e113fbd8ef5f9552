//! Deployment records, their events and their per-app index.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::controller::Job;
use api::discovery::{SHARES, WANTED};
use api::objects::{APP_DEPLOYMENTS, DEPLOYMENTS, FORMATIONS, RELEASES};
use controller_core::deployment::{Order, target_counts};
use serde::Serialize;
use stdx::IntoTree as _;
use store_client::{Repeat, StoreClient, Txn};
use types::app::{App, Artifact, Deployment, Event, Release};
use types::job::{CheckKind, HealthCheck};
use types::readiness::Answer;
use types::{ApiError, AppId, DeploymentId, ProcessType, ReleaseId, ServiceName};

use crate::records::change::{Change, json, now_text};
use crate::records::formations::Counts;
use crate::records::jobs::template;
use crate::records::state::Controller;

/// The event for a job's new state. It is streamed, not stored.
pub(crate) fn event_of(job: &Job) -> Event {
    Event {
        id: 0,
        app: Some(job.app.clone()),
        object_type: "job".into(),
        object_id: job.id.to_string(),
        data: json(job),
        created_at: Some(now_text()),
        by: String::new(),
    }
}

/// The process type whose command runs once before anything of a new release serves.
pub(crate) const COMMAND_TYPE: &str = "release";

/// Entries of lists that are mended in one transaction.
const MENDED_PER_TXN: usize = 100;

/// An app's newest deployment.
pub(crate) fn latest(store: &StoreClient, app: &AppId) -> Result<Option<Deployment>, ApiError> {
    let listed = APP_DEPLOYMENTS.list(store, &[app.as_str()])?.0.into_iter().max_by_key(|row| row.created);
    let Some(id) = listed.as_ref().and_then(|row| row.id.rsplit('/').next()) else { return Ok(None) };
    Ok(DEPLOYMENTS.get(store, &[id])?.map(|row| row.value))
}

/// The answers with which the process types of a release last came up in a deployment.
pub(crate) fn answers(
    store: &StoreClient,
    app: &AppId,
    release: &ReleaseId,
) -> Result<BTreeMap<ProcessType, Answer>, ApiError> {
    let mut listed = APP_DEPLOYMENTS.list(store, &[app.as_str()])?.0;
    listed.sort_by_key(|row| std::cmp::Reverse(row.created));
    for id in listed.iter().filter_map(|row| row.id.rsplit('/').next()) {
        let Some(deployment) = DEPLOYMENTS.get(store, &[id])?.map(|row| row.value) else { continue };
        if deployment.new_release == *release && !deployment.progress.answers.is_empty() {
            return Ok(deployment.progress.answers);
        }
    }
    Ok(BTreeMap::new())
}

/// An app's deployments, newest first.
pub(crate) fn of_app(controller: &Controller, app: &App) -> Result<Vec<Deployment>, ApiError> {
    let ids = APP_DEPLOYMENTS.list(&controller.store, &[app.id.as_str()])?.0.into_iter();
    let ids = ids.filter_map(|row| Some(row.id.rsplit('/').next()?.to_owned()));
    // One by one: a list of all apps' would grow with the cluster.
    let found: Result<Vec<_>, _> =
        ids.filter_map(|id| DEPLOYMENTS.get(&controller.store, &[&id]).transpose()).collect();
    let mut rows = found?;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows.into_iter().map(|row| row.value).collect())
}

/// Put those on their apps' lists that a version without such lists has made, and take those off that are gone.
pub(crate) fn mend_lists(store: &StoreClient) -> Result<(), ApiError> {
    let listed: BTreeSet<String> = APP_DEPLOYMENTS.select(store, |row| Some(row.id))?.into_iter().into_set();
    let there = DEPLOYMENTS.select(store, |row| Some(format!("{}/{}", row.value.app, row.id)))?;
    let there: BTreeSet<String> = there.into_iter().into_set();
    let wrong: Vec<&String> = listed.symmetric_difference(&there).collect();
    for part in wrong.chunks(MENDED_PER_TXN) {
        let txn = part.iter().fold(Txn::new(), |txn, id| match there.contains(*id) {
            true => APP_DEPLOYMENTS.put_in(txn, &[id], &()),
            false => txn.delete(&APP_DEPLOYMENTS.key(&[id])),
        });
        store.txn(txn, Repeat::Harmless)?;
    }
    Ok(())
}

/// The keys of a deployment that is to be forgotten.
pub(crate) fn keys(app: &AppId, id: &str) -> [String; 2] {
    [DEPLOYMENTS.key(&[id]), APP_DEPLOYMENTS.key(&[app.as_str(), id])]
}

/// A deployment as its events have it: Flynn's clients look there for its id and its release under other names.
#[derive(Serialize)]
struct EventData<'a> {
    #[serde(flatten)]
    record: &'a Deployment,
    deployment: &'a DeploymentId,
    release: &'a ReleaseId,
}

/// Add a deployment's record and event to a change.
pub(crate) fn tell(change: Change, deployment: &Deployment) -> Change {
    let id = deployment.id.as_str();
    let event_data = EventData { record: deployment, deployment: &deployment.id, release: &deployment.new_release };
    let listed = |txn| APP_DEPLOYMENTS.put_in(txn, &[deployment.app.as_str(), id], &());
    change.with(|txn| DEPLOYMENTS.put_in(txn, &[id], deployment)).with(listed).tell(
        Some(&deployment.app),
        "deployment",
        id,
        json(&event_data),
    )
}

/// Record the release and counts that it starts from, and the target counts.
pub(crate) fn count(
    controller: &Controller,
    app: &App,
    release: &Release,
    deployment: &mut Deployment,
) -> Result<(), ApiError> {
    let old = match &app.release {
        Some(id) => Some(controller.release(id.as_str())?.value),
        None => None,
    };
    let formation = match &old {
        Some(old) => FORMATIONS.get(&controller.store, &[app.id.as_str(), old.id.as_str()])?,
        None => None,
    };
    deployment.old_release = old.as_ref().map(|release| release.id.clone());
    deployment.old_processes = formation.map(|row| row.value.processes).unwrap_or_default();
    deployment.processes = target_counts(old.as_ref(), &deployment.old_processes, release);
    let returns = |kind: &ProcessType| {
        release.processes.contains_key(kind) && old.as_ref().is_some_and(|old| !old.processes.contains_key(kind))
    };
    if release.processes.keys().any(returns) {
        // A commit may revert the removal of a process type. The newest count comes last.
        for earlier in of_app(controller, app)?.into_iter().rev().filter(Deployment::took_effect) {
            let counts = earlier.old_processes.into_iter().chain(earlier.processes);
            let is_open = |kind: &ProcessType| returns(kind) && release.processes[kind].initial_count.is_none();
            deployment.processes.extend(counts.filter(|(kind, _)| is_open(kind)));
        }
        deployment
            .processes
            .extend(last_counts(controller, app, release)?.into_iter().filter(|(kind, _)| returns(kind)));
    }
    Ok(())
}

/// The job counts with which a release, or the one that it is a copy of, ran until it was replaced. Empty if it never ran.
fn last_counts(controller: &Controller, app: &App, release: &Release) -> Result<Counts, ApiError> {
    for deployment in of_app(controller, app)? {
        let Some(id) = &deployment.old_release else { continue };
        let replaced = RELEASES.get(&controller.store, &[id.as_str()])?;
        if replaced.is_some_and(|row| row.value.original_version() == release.original_version()) {
            return Ok(deployment.old_processes);
        }
    }
    Ok(Counts::new())
}

/// The input of a deployment's state machine.
pub(crate) fn order(app: &App, deployment: &Deployment, release: &Release, artifacts: &[Artifact]) -> Order {
    let rollout = &deployment.rollout;
    let start_timeout = template::start_timeout(release, artifacts);
    // A job that was given more than the default time to start must not run into the deployment's timeout first.
    let usual = Duration::from_millis(HealthCheck::new(CheckKind::Tcp).start_timeout_ms);
    let least = if start_timeout > usual && app.datastore().is_none() { start_timeout + usual } else { Duration::ZERO };
    Order {
        strategy: deployment.strategy,
        batch: deployment.deploy_batch_size.max(1),
        timeout: Duration::from_secs(deployment.deploy_timeout.into()).max(least),
        limit: Duration::from_secs(rollout.limit_s.into()),
        settle: Duration::from_secs(rollout.settle_s.into()),
        warmup: Duration::from_secs(rollout.warmup_s.unwrap_or(types::rollout::WARMUP_SECS).into()),
        warms_up: deployment.progress.warms_up.clone(),
        may_be_late: deployment.progress.may_be_late.clone(),
        canary: rollout.canary.clone(),
        shared: shared(app, release).into_keys().into_set(),
        exclusive: deployment.progress.exclusive.clone(),
        is_one_way: deployment.progress.moves_in.is_some(),
        replaces_broken: deployment.progress.undoes.is_some(),
        start_timeout,
        original: deployment.old_processes.clone(),
        target: deployment.processes.clone(),
    }
}

/// The process types that answer requests, with their services.
pub(crate) fn shared(app: &App, release: &Release) -> BTreeMap<ProcessType, ServiceName> {
    let service = |(one, spec)| Some((ProcessType::clone(one), template::service(app, one, spec)?.name));
    release.processes.iter().filter_map(service).into_map()
}

/// Add to a change that all jobs of these services are alike again.
pub(crate) fn unshare(change: Change, services: impl IntoIterator<Item = ServiceName>) -> Change {
    let services: BTreeSet<ServiceName> = services.into_iter().into_set();
    services.iter().fold(change, |change, service| change.with(|txn| txn.delete(&SHARES.key(&[service.as_str()]))))
}

/// The id of an app's row of wanted services while a deployment has stopped their jobs.
pub(crate) const WANTED_ID: &str = "deployment";

/// Let routers hold the requests of a deployment's exclusive process types, which have no job for a moment.
pub(crate) fn hold_requests(change: Change, app: &App, release: &Release, deployment: &Deployment) -> Change {
    let Deployment { progress, processes, .. } = deployment;
    if progress.exclusive.is_empty() {
        return change;
    }
    let mut services = shared(app, release);
    services.retain(|kind, _| progress.exclusive.contains(kind) && processes.get(kind) > Some(&0));
    change.with(|txn| WANTED.put_in(txn, &[app.id.as_str(), WANTED_ID], &services.into_values().into_set()))
}

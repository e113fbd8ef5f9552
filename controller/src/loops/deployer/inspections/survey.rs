//! Reads what a verdict needs from the routers and the store. It runs in a thread of its own, since a router may not respond.

use std::collections::BTreeMap;

use api::cell::LINKS;
use api::router::OUTCOMES;
use controller_core::verdict::{RouterCounts, Rules, names_database};
use rpc::Client;
use stdx::IntoTree as _;
use types::app::Deployment;
use types::datastore::Report;
use types::outcomes::ReleaseCounts;
use types::{ApiError, AppId, AppName, DeploymentId, ReleaseId};

use crate::limits::OUTCOMES_WAIT;
use crate::records::deployments::COMMAND_TYPE;
use crate::records::state::Controller;
use crate::records::{resources, routes, secrets};

/// The state of each deployment that could be read.
pub(crate) struct Survey(pub(super) BTreeMap<DeploymentId, Found>);

pub(super) struct Found {
    pub(super) routers: BTreeMap<String, RouterCounts>,
    pub(super) links: Vec<Link>,
    /// Only if they were requested.
    pub(super) settings: Option<Settings>,
}

/// An app that a release's jobs may connect to.
pub(super) enum Link {
    Datastore { app: AppId, name: AppName, generation: u64, is_serving: bool, is_locked: bool },
    App(AppId),
}

/// The facts of an app that do not change during a comparison.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) rules: Rules,
    /// Whether one of its routes keeps a client with one job.
    pub(super) is_sticky: bool,
}

/// `wanted` has each deployment, with whether its settings are read too.
pub(super) fn take(controller: &Controller, wanted: &[(Deployment, bool)]) -> Survey {
    let releases = wanted
        .iter()
        .flat_map(|(record, _)| record.old_release.iter().chain([&record.new_release]).chain(baseline(record)));
    // A release can be the new one of a watch and the old one of a deployment. A router would count it twice.
    let answers = counts(controller, &Vec::from_iter(releases.cloned().into_set()));
    let mut survey = BTreeMap::new();
    for (record, needs_settings) in wanted {
        let mut routers = BTreeMap::new();
        for (router, counts) in &answers {
            let of = |release: Option<&ReleaseId>| release.and_then(|id| counts.get(id)).cloned().unwrap_or_default();
            let (old, new) = (of(record.old_release.as_ref()), of(Some(&record.new_release)));
            routers.insert(router.clone(), RouterCounts { old, new, baseline: of(baseline(record)) });
        }
        let read = || -> Result<Found, ApiError> {
            let settings = if *needs_settings { Some(settings(controller, record)?) } else { None };
            Ok(Found { routers, links: links(controller, &record.app)?, settings })
        };
        match read() {
            Ok(found) => drop(survey.insert(record.id.clone(), found)),
            Err(error) => {
                log::debug!(deployment:% = record.id, error:% = error; "failed to survey a release; retrying")
            }
        }
    }
    Survey(survey)
}

/// A canary has none: it is compared with the release that serves beside it.
fn baseline(record: &Deployment) -> Option<&ReleaseId> {
    let interrupted = record.progress.interrupts.as_ref()?;
    record.progress.share.is_none().then_some(&interrupted.baseline)
}

/// The counts of each router that responds, by its socket.
fn counts(controller: &Controller, releases: &Vec<ReleaseId>) -> Vec<(String, BTreeMap<ReleaseId, ReleaseCounts>)> {
    let sockets = routes::router_sockets(controller);
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for socket in &sockets {
            let call = move || {
                let counts = Client::socket(socket).timeout(Some(OUTCOMES_WAIT)).call(&OUTCOMES, &[], releases).ok()?;
                Some((socket.display().to_string(), counts))
            };
            threads.extend(os::thread::scoped(scope, "outcomes", call).ok());
        }
        threads.into_iter().filter_map(|thread| thread.join().ok()?).collect()
    })
}

fn links(controller: &Controller, app: &AppId) -> Result<Vec<Link>, ApiError> {
    let mut links = Vec::new();
    for app in LINKS.get(&controller.store, &[app.as_str()])?.map(|row| row.value).unwrap_or_default() {
        links.push(match api::datastore::view(&controller.store, app.as_str())? {
            Some(view) => Link::Datastore {
                app,
                generation: view.state.as_ref().map_or(0, |state| state.generation),
                is_serving: view.serving().is_some_and(|primary| !primary.report.full),
                is_locked: view.serving().is_some_and(|primary| is_locked(&primary.report)),
                name: view.wanted.name,
            },
            None => Link::App(app),
        });
    }
    Ok(links)
}

fn is_locked(primary: &Report) -> bool {
    primary.findings.activity.as_ref().is_some_and(|activity| activity.blocker.is_some())
}

fn settings(controller: &Controller, record: &Deployment) -> Result<Settings, ApiError> {
    let store = &controller.store;
    let app = controller.app(record.app.as_str())?.value;
    let mut managed = Vec::new();
    for row in resources::of_app(store, &app.id)? {
        if api::datastore::view(store, row.value.id.as_str())?.is_some() {
            managed.extend(secrets::open_resource(controller, row.value)?.env.into_values());
        }
    }
    let release = secrets::open(controller, controller.release(record.new_release.as_str())?.value)?;
    let mut variables = release.env.iter().chain(release.processes.values().flat_map(|spec| &spec.env));
    let is_managed = |value: &str| managed.iter().any(|own| own.contains(value));
    let has_outside_database = variables.any(|(name, value)| names_database(name, value) && !is_managed(value));
    Ok(Settings {
        rules: Rules {
            accepts_worse: record.rollout.accept_worse,
            has_database: !managed.is_empty(),
            has_outside_database,
            migrates: release.processes.keys().any(|kind| kind.as_str() == COMMAND_TYPE),
            has_run_before: record.progress.command.is_none(),
            is_watched_again: record.progress.is_watched_again,
        },
        is_sticky: routes::of_app(store, &app)?.iter().any(|route| route.sticky),
    })
}

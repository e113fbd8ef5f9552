//! Lists the apps, datastores and hosts that are out of date, and plans their update.

use std::collections::{BTreeMap, BTreeSet};

use api::cell::{HOSTS, PRESENCE};
use api::entry::EntryStatus;
use api::host::{HostStatus, STATUS};
use api::objects::{APPS, RESOURCES, stack_generation};
use api::overview::{ANSWER_MAX, ask_all};
use api::stack_updates;
use controller_core::stack_update::{self as core, APPS_MAX, Candidate, Progress};
use os::clock::WallTime;
use stdx::IntoTree as _;
use types::app::{App, Artifact};
use types::stack::{META_RUNTIMES, Runtime};
use types::stack_update::{
    CodeAge, OutdatedLayer, StackCheck, StackUpdate, Stage, StepKind, StepState, UpdateReport, UpdateStep, listed,
};
use types::{ApiError, AppId, Digest};

use super::{layer_names, readiness, settings};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;

/// The artifacts of an app's current release.
pub(crate) fn artifacts(controller: &Controller, app: &App) -> Result<Vec<Artifact>, ApiError> {
    let Some(release) = &app.release else { return Ok(Vec::new()) };
    controller.artifacts(&controller.release(release.as_str())?.value)
}

pub(crate) fn stack_layers(artifacts: &[Artifact]) -> Vec<Digest> {
    artifacts.iter().flat_map(|artifact| artifact.stack_layers().iter().cloned()).collect()
}

/// The image and the languages of an app that an update cannot patch, if it has any.
pub(crate) fn code_age(app: &App, artifacts: &[Artifact]) -> Option<CodeAge> {
    if app.is_system() || app.preview.is_some() {
        return None;
    }
    let today = os::clock::wall().to_string();
    // Support lasts until the end of its last month.
    let has_ended = |runtime: &Runtime| {
        runtime.end_of_life().is_some_and(|(year, month)| format!("{year:04}-{month:02}").as_str() < &today[..7])
    };
    let names = artifacts.iter().filter_map(|artifact| artifact.meta.get(META_RUNTIMES)).flat_map(|all| all.split(','));
    let end_of_life = Vec::from_iter(names.filter_map(Runtime::parse).map(Runtime::series).filter(has_ended));
    let image = artifacts.iter().find_map(|artifact| Some((artifact.image.as_ref()?, artifact.created_at.as_deref())));
    if end_of_life.is_empty() && image.is_none() {
        return None;
    }
    Some(CodeAge {
        app: app.id.clone(),
        app_name: app.name.clone(),
        end_of_life,
        image: image.map(|(image, _)| image.name.clone()),
        stored_ms: image.and_then(|(_, stored)| WallTime::parse(stored?)).map_or(0, WallTime::unix_millis),
    })
}

/// All that is out of date, with the plan of an update that has the stored consent to downtime, or this one.
pub(crate) fn report(controller: &Controller, allows_downtime: bool) -> Result<UpdateReport, ApiError> {
    let store = &controller.store;
    let settings = stack_updates::settings(store)?;
    let mut check = stack_updates::check(store)?;
    let mut notes = Vec::new();
    let statuses = statuses(controller, &mut notes)?;
    let on_old_binary = statuses.iter().flat_map(|status| status.old_binary_apps.iter().cloned()).into_set();
    let apps = APPS.select(store, |row| Some((row.value.id.clone(), row.value)))?.into_iter().into_map();
    let mut candidates = Vec::new();
    let mut code = Vec::new();
    let mut used = BTreeSet::new();
    for app in apps.values().filter(|app| !app.is_system()) {
        let artifacts = artifacts(controller, app)?;
        code.extend(code_age(app, &artifacts));
        let layers = stack_layers(&artifacts);
        let Some(mut step) = step_for(app, &check, &layers, &on_old_binary) else {
            used.extend(layers);
            continue;
        };
        if step.kind == StepKind::Datastore {
            name_datastore(controller, &mut step, app, &apps)?;
        }
        let mut readiness = readiness::of_app(controller, app)?;
        let generation = check.outdated(&layers).map(|layer| layer.found.generation).min().unwrap_or(u64::MAX);
        if !matches!(readiness, Progress::Unneeded(_)) {
            // A build goes on without a security archive that does not answer.
            if step.has_new_layers && layers.iter().any(|layer| check.unknown_layers.contains(layer)) {
                readiness = Progress::Impossible("a mirror of its layers cannot be read".to_owned());
            }
            used.extend(layers);
        }
        let has_jobs = readiness::has_jobs(controller, app)?;
        candidates.push(Candidate {
            step,
            layers: artifacts.iter().flat_map(layer_names).collect(),
            has_jobs,
            generation,
            readiness,
        });
    }
    for status in &statuses {
        let Some(need) = &status.reboot else { continue };
        let id = status.host.id.to_string();
        let step = UpdateStep {
            kind: StepKind::Host,
            name: id.clone(),
            id,
            reason: need.reason.clone(),
            ..UpdateStep::default()
        };
        let readiness = readiness::of_host(controller, status)?;
        candidates.push(Candidate { step, layers: Vec::new(), has_jobs: true, generation: 0, readiness });
    }
    let postponed = core::postpone(&mut candidates);
    if postponed > 0 {
        notes.push(postponement(postponed));
    }

    let generation = stack_generation(store)?;
    check.layers.retain(|layer| layer.found.generation == generation || used.contains(&layer.found.digest));
    let for_builds =
        Vec::from_iter(check.layers.iter().filter(|one| one.found.generation == generation && one.packages > 0));
    let for_builds = if check.unknown.is_empty() { reason(&for_builds) } else { None };
    let plan = core::plan(candidates, for_builds, allows_downtime || settings.allows_downtime);
    let reboots = plan.iter().any(|step| step.kind == StepKind::Host && step.state == StepState::Pending);
    if reboots && statuses.len() > 1 && !EntryStatus::read(store)?.follows_hosts() {
        notes.push(
            "visitors who are sent to a rebooting host get no answer, unless a load balancer checks the hosts; \
             `slipway domain serve` sends them to the others"
                .to_owned(),
        );
    }
    let latest = stack_updates::latest(store)?;
    if let Some(latest) = &latest
        && let Some(why) = hold(controller, latest)?
    {
        notes.push(format!("no window installs new layers: {why}"));
    }
    code.sort_by(|one, other| one.app_name.cmp(&other.app_name));
    let next_window_ms = settings::next_window(store, &settings)?;
    Ok(UpdateReport { settings, next_window_ms, check, plan, postponed, notes, code, latest })
}

/// The reason why a window installs no layers, while the app that an update has rolled back still has the same build.
pub(crate) fn hold(controller: &Controller, latest: &StackUpdate) -> Result<Option<String>, ApiError> {
    let Some(suspect) = &latest.suspect else { return Ok(None) };
    let Some(app) = find_app_by_id(&controller.store, &suspect.app)?.map(|row| row.value) else { return Ok(None) };
    let Some(release) = &app.release else { return Ok(None) };
    if controller.release(release.as_str())?.value.artifacts != suspect.artifacts {
        return Ok(None);
    }
    Ok(Some(format!(
        "{} has done worse on new layers, and a window may have no requests to show that again; \
         push a fix to it, or run `slipway stack update --all` while it has visitors",
        app.name
    )))
}

pub(crate) fn postponement(apps: usize) -> String {
    format!("{apps} more apps are out of date: one update takes the {APPS_MAX} on the oldest layers")
}

/// The status of each host that answers.
fn statuses(controller: &Controller, notes: &mut Vec<String>) -> Result<Vec<HostStatus>, ApiError> {
    let present = PRESENCE.select(&controller.store, |row| Some(row.value.host))?;
    let answers = ask_all(&controller.run_dir, present, ANSWER_MAX, |host| host.call(&STATUS, &[], &()));
    let statuses = Vec::from_iter(answers.into_iter().filter_map(|(_, answer)| answer.ok()));
    for host in HOSTS.select(&controller.store, |row| Some(row.value.id))? {
        if statuses.iter().all(|status| status.host.id != host) {
            notes.push(format!("{host} does not answer: its needs are unknown, and an update stops until it is back"));
        }
    }
    Ok(statuses)
}

fn reason(layers: &[&OutdatedLayer]) -> Option<String> {
    let secure = Vec::from_iter(layers.iter().filter(|layer| layer.found.has_security_update()).copied());
    let (words, named) = if secure.is_empty() { ("updates", layers) } else { ("security updates", &secure[..]) };
    let names = Vec::from_iter(named.iter().map(|layer| layer.found.name.label()).into_set());
    if names.is_empty() { None } else { Some(format!("{words} for {}", listed(&names))) }
}

/// The step for an app or a datastore with these layers, if it needs one.
fn step_for(app: &App, check: &StackCheck, layers: &[Digest], on_old_binary: &BTreeSet<AppId>) -> Option<UpdateStep> {
    let of_layers = reason(&Vec::from_iter(check.outdated(layers)));
    let has_new_layers = of_layers.is_some();
    let reason = match of_layers {
        Some(reason) => reason,
        None if on_old_binary.contains(&app.id) => "it runs on an earlier Slipway binary".to_owned(),
        None => return None,
    };
    Some(UpdateStep {
        kind: if app.datastore().is_some() { StepKind::Datastore } else { StepKind::App },
        id: app.id.to_string(),
        name: app.name.to_string(),
        stage: core::stage(app),
        reason,
        has_new_layers,
        ..UpdateStep::default()
    })
}

/// Give the step of a datastore the name of an app that uses it, and the highest stage of those apps.
fn name_datastore(
    controller: &Controller,
    step: &mut UpdateStep,
    datastore: &App,
    apps: &BTreeMap<AppId, App>,
) -> Result<(), ApiError> {
    let ids = RESOURCES.get(&controller.store, &[datastore.id.as_str()])?.map(|row| row.value.apps).unwrap_or_default();
    let users = Vec::from_iter(ids.iter().filter_map(|id| apps.get(id)));
    step.stage = users.iter().map(|app| core::stage(app)).max().unwrap_or(Stage::Production);
    if let Some(user) = users.first() {
        step.name = format!("{} of {}", datastore.name, user.name);
    }
    Ok(())
}

//! Prepares a new preview: its datastores, its volumes, its config, and the scrubbing of forked data.
//!
//! Every step can be repeated, so another controller can continue. No job of the preview's own code can start before the last one.

use std::collections::BTreeSet;

use api::cell::VOLUMES;
use api::controller::{CURRENT, Tool};
use api::objects::PROVIDERS;
use controller_core::{preview as core, validate};
use stdx::IntoTree as _;
use types::app::{App, Map, Release};
use types::datastore::{Kind, Source};
use types::job::{JobSpec, VolumeMount};
use types::preview::{Preview, PreviewPhase};
use types::{ApiError, AppId, Code, Fault, ReleaseId, VolumeName};

use super::project;
use super::steps::{self, Model, SPARE_FORK, is_beyond_scrub};
use crate::changes::datastores::preview::{self as datastores, Content};
use crate::changes::datastores::tool;
use crate::changes::previews::sleep;
use crate::records::change::{By, Change, now_text};
use crate::records::ids::uuid_of;
use crate::records::jobs::template;
use crate::records::state::Controller;
use crate::records::{previews, releases, secrets};

/// Prepare a preview, and mark it as ready. After a retryable error, it must be called again.
pub(super) fn run(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    let (app, preview) = previews::get(&controller.store, id)?;
    if preview.phase != PreviewPhase::Preparing {
        return Ok(());
    }
    let source = preview.settings.source.as_ref().map(|source| Model::read(controller, source)).transpose();
    let source = source.map_err(|error| match error.code {
        Code::NotFound => Fault::NotFound.error("the app whose data is forked no longer exists"),
        _ => error,
    })?;
    if app.release.is_none() {
        configure(controller, &app, &preview, source.as_ref())?;
    }
    let forked = source.as_ref().filter(|_| types::compose::home_of(&app).is_some());
    let forked = forked.map(|source| project::fork(controller, &app, &preview, &source.app)).transpose()?;
    sleep::start_datastores(controller, id)?;
    let mut notes = forked.as_ref().map(|forked| forked.notes.clone()).unwrap_or_default();
    if let Some(source) = source.filter(|_| !preview.settings.scrub.is_empty()) {
        sleep::wait_for_datastores(controller, id)?;
        let (app, command) = (previews::get(&controller.store, id)?.0, &preview.settings.scrub);
        let before = writes_before_scrub(controller, id)?;
        match forked {
            Some(forked) => forked.scrub(controller, &app, command)?,
            None => steps::scrub(controller, &app, || scrub_job(controller, &app, &source, command))?,
        }
        for (name, after) in writes(controller, id)? {
            if before.get(&name) == Some(&after) {
                notes.push(format!(
                    "warning: the scrub command changed nothing in {name}, so the original data is NOT scrubbed; check that the command uses that database's URL"
                ));
            }
        }
        notes.extend(clear_traces(controller, id)?);
    }
    finish(controller, id, PreviewPhase::Ready, &notes)
}

/// The [`writes`] from before the scrub command. They are stored, since the preparation begins again while the command runs.
fn writes_before_scrub(controller: &Controller, id: &AppId) -> Result<Map, ApiError> {
    if let Some(stored) = previews::get(&controller.store, id)?.1.writes_before_scrub {
        return Ok(stored);
    }
    let found = writes(controller, id)?;
    let stored = controller.writer.commit(By::Platform, || {
        let (app, mut preview) = previews::get(&controller.store, id)?;
        let first = preview.writes_before_scrub.get_or_insert_with(|| found.clone()).clone();
        Ok((previews::put(Change::new(), &previews::with(app, preview)), first))
    });
    Ok(stored?.0)
}

/// The result of [`Tool::Writes`] for each copied SQL database of a preview that gives one.
fn writes(controller: &Controller, id: &AppId) -> Result<Map, ApiError> {
    let mut found = Map::new();
    for view in &previews::datastores(&controller.store, id)? {
        if view.wanted.kind != Kind::Redis
            && view.wanted.source != Source::Empty
            && let Some(primary) = view.serving()
            && let Ok(Ok(rows)) = tool::run(controller, view, primary, Tool::Writes, Map::new())
        {
            found.insert(view.wanted.name.to_string(), rows.rows.concat().concat());
        }
    }
    Ok(found)
}

/// Remove the original values that datastores have outside the scrubbed data. Returns a note on the databases that this emptied.
fn clear_traces(controller: &Controller, id: &AppId) -> Result<Option<String>, ApiError> {
    let mut emptied = Vec::new();
    for view in &previews::datastores(&controller.store, id)? {
        let name = &view.wanted.name;
        let not_ready = || ApiError::retryable(Code::Unavailable, format!("{name} has no primary"));
        let rows = tool::run(controller, view, view.serving().ok_or_else(not_ready)?, Tool::ClearTraces, Map::new())?;
        // The cause may quote data. A member that has restarted, or that an older version runs, gives no result.
        let failed = |why: String| ApiError {
            retryable: why == tool::NO_RESULT,
            ..Fault::DatastoreFailed
                .error(format!("the original values that {name} has outside its scrubbed data could not be removed"))
        };
        emptied.extend(rows.map_err(failed)?.rows.concat());
    }
    let names = os::text::printable(&emptied.join(", "), 500);
    Ok((!emptied.is_empty())
        .then(|| format!("a scrubbed copy has only the app's own database, so these are empty: {names}")))
}

/// End the preparation, unless another controller has.
pub(super) fn finish(
    controller: &Controller,
    id: &AppId,
    phase: PreviewPhase,
    notes: &[String],
) -> Result<(), ApiError> {
    let is_preparing = previews::get(&controller.store, id)?.1.phase == PreviewPhase::Preparing;
    for service in previews::services(&controller.store, id)?.iter().filter(|_| is_preparing) {
        controller.writer.commit(By::Platform, || {
            let (app, preview) = previews::get(&controller.store, &service.id)?;
            Ok((previews::put(Change::new(), &previews::with(app, Preview { phase, ..preview })), ()))
        })?;
    }
    let finished = controller.writer.commit(By::Platform, || {
        let (app, mut preview) = previews::get(&controller.store, id)?;
        let mut change = Change::new();
        if preview.phase != PreviewPhase::Preparing {
            return Ok((change, ()));
        }
        // Nothing may use them.
        for view in previews::datastores(&controller.store, id)?.into_iter().filter(|_| phase == PreviewPhase::Failed) {
            change = datastores::set_asleep(controller, change, view, true)?;
        }
        preview.phase = phase;
        preview.writes_before_scrub = None;
        preview.used_ms = os::clock::wall().unix_millis();
        preview.notes.extend_from_slice(notes);
        Ok((previews::put(change, &previews::with(app, preview)), ()))
    });
    finished.map(drop)
}

/// Create the preview's data, and then its first release, which has its config and no code.
fn configure(controller: &Controller, app: &App, preview: &Preview, source: Option<&Model>) -> Result<(), ApiError> {
    let parent = Model::read(controller, &preview.parent)?;
    let of_resources = parent.resources.iter().flat_map(|resource| resource.env.clone()).into_map();
    let (mut env, mut notes) = core::inherited(&preview.settings, preview.is_untrusted, &parent.env(), &of_resources);
    let (model, content) = source.map_or((&parent, Content::Empty), |source| (source, Content::Fork));
    for resource in &model.resources {
        let provider = PROVIDERS.get(&controller.store, &[resource.provider.as_str()])?.map(|row| row.value);
        let Some(provider) = provider.filter(|provider| provider.built_in().is_some()) else {
            notes.push(format!("resource {:.8} has no copy, because its provider is external", resource.id.as_str()));
            continue;
        };
        let mut content = content;
        let is_spare = source.is_some() && is_beyond_scrub(controller, &preview.settings, model, resource)?;
        if is_spare {
            notes.push(format!("resource {:.8} is empty, because it is {SPARE_FORK}", resource.id.as_str()));
            content = Content::Empty;
        }
        let (own, pending) = datastores::provide(controller, app, (&provider, resource), content)?;
        pending.iter().try_for_each(|pending| steps::copy(controller, pending))?;
        let mut variables = core::with_aliases(&model.env(), &resource.env, &own);
        if is_spare {
            // The datastore that has replaced it keeps them.
            variables.retain(|name, _| !env.contains_key(name));
        }
        env.extend(variables);
    }
    let mut release = first_release(controller, app, &parent, env)?;
    if let Some(source) = source {
        for (mount, from) in volume_pairs(app, &release, source) {
            steps::fork_volume(controller, app, from, mount.volume)?;
        }
    }
    validate::release(&release)?;
    secrets::seal(controller, app, &mut release, None)?;
    let stored = controller.writer.commit(By::Platform, || {
        let (app, mut preview) = previews::get(&controller.store, &app.id)?;
        if app.release.is_some() {
            return Ok((Change::new(), ()));
        }
        preview.notes.extend(notes.clone());
        let app = App { release: Some(release.id.clone()), ..previews::with(app, preview) };
        Ok((previews::put(releases::add(&controller.store, Change::new(), &release)?, &app), ()))
    });
    stored.map(drop)
}

fn first_release(controller: &Controller, app: &App, parent: &Model, env: Map) -> Result<Release, ApiError> {
    let mut release = Release {
        id: ReleaseId::parse(&uuid_of(&format!("{}/first", app.id))).expect("a UUID is an id"),
        app_id: app.id.clone(),
        artifacts: Vec::new(),
        env,
        files: Map::new(),
        meta: Map::new(),
        processes: [].into(),
        version: 1,
        description: format!("settings of {}", parent.app.name),
        copy_of: None,
        created_by: String::new(),
        created_at: Some(now_text()),
    };
    if let Some(model) = &parent.release {
        let counts = controller.formation(&parent.app, model)?.map(|row| row.value.processes).unwrap_or_default();
        release.processes = core::processes(
            &parent.app,
            model,
            &counts,
            app.preview.as_ref().is_some_and(|preview| !preview.shares_builds()),
        );
        release.files = model.files.clone().into_iter().filter(|(name, _)| release.env.contains_key(name)).into_map();
    }
    Ok(release)
}

/// Each volume of the release, with the one that the source mounts at the same place.
fn volume_pairs(app: &App, release: &Release, source: &Model) -> Vec<(VolumeMount, VolumeName)> {
    let mut pairs = Vec::new();
    for (kind, spec) in &release.processes {
        let theirs = source.release.as_ref().and_then(|release| release.processes.get(kind));
        let theirs = theirs.map(|spec| template::volumes(&source.app, kind, spec)).unwrap_or_default();
        for mount in template::volumes(app, kind, spec).into_iter().filter(|mount| !mount.each_host) {
            let from = theirs.iter().find(|other| other.path == mount.path).map(|from| from.volume.clone());
            pairs.extend(from.map(|from| (mount, from)));
        }
    }
    pairs
}

/// The job of the scrub command: the source's code, with the preview's variables and volumes.
fn scrub_job(controller: &Controller, app: &App, source: &Model, command: &str) -> Result<JobSpec, ApiError> {
    let code = source.release.as_ref().filter(|release| !release.artifacts.is_empty()).ok_or_else(|| {
        Fault::NothingToRun
            .error(format!("app {} has no release in which the scrub command could run", source.app.name))
    })?;
    let artifacts = controller.artifacts(code)?;
    let own = controller.release_of(app, CURRENT)?.value;
    let mut release = Release { artifacts: code.artifacts.clone(), ..own.clone() };
    // Whoever deploys the parent sets these, and could replace the command's code with them.
    release.processes = core::processes(&source.app, code, &[].into(), true);
    release.processes.values_mut().for_each(|spec| spec.volumes.clear());
    if app.preview.as_ref().is_some_and(|preview| preview.parent != source.app.id) {
        let copies = Model::read(controller, &app.id)?.resources;
        let names = source
            .resources
            .iter()
            .flat_map(|original| copies.iter().flat_map(|copy| core::with_aliases(&code.env, &original.env, &copy.env)))
            .into_map();
        release.env.retain(|name, _| names.contains_key(name));
        release.files.clear();
    }
    steps::add_rails_secret(&code.env, &mut release.env);
    let volumes = scrubbed_volumes(controller, app, &own, source)?;
    Ok(JobSpec { volumes, ..steps::command_job(app, &release, &artifacts, command) })
}

/// The volumes of a preview that are copies of the source's. One job must be able to mount them all.
fn scrubbed_volumes(
    controller: &Controller,
    app: &App,
    release: &Release,
    source: &Model,
) -> Result<Vec<VolumeMount>, ApiError> {
    let (mut mounts, mut hosts) = (Vec::<VolumeMount>::new(), BTreeSet::new());
    let refuse = |cause: String| Err(Fault::Conflict.error(format!("{cause}, so one scrub command cannot have both")));
    for (mount, _) in volume_pairs(app, release, source) {
        hosts.extend(VOLUMES.get(&controller.store, &[mount.volume.as_str()])?.map(|row| row.value.host));
        match mounts.iter().find(|other| other.path == mount.path) {
            _ if hosts.len() > 1 => return refuse("two volumes are on different hosts".to_owned()),
            None => mounts.push(mount),
            Some(other) if other.volume == mount.volume => {}
            Some(_) => return refuse(format!("two volumes are mounted at {}", mount.path)),
        }
    }
    Ok(mounts)
}

/// The datastores and volumes of which a new preview of `parent` gets a copy, in words.
pub(crate) fn copies(
    controller: &Controller,
    parent: &App,
    source: &App,
    settings: &types::preview::PreviewSettings,
) -> Result<Vec<String>, ApiError> {
    let store = &controller.store;
    let is_project = types::compose::home_of(parent).is_some();
    let apps = if is_project { crate::records::protection::environment(store, source)? } else { vec![source.clone()] };
    let is_scrubber = |app: &&App| app.meta.get(types::compose::META_SERVICE) == Some(&settings.service);
    let mut scrubber = None;
    // `None` stands for all volumes.
    let mut mounted = None;
    if !is_project {
        let release = first_release(controller, parent, &Model::sealed(controller, &parent.id)?, Map::new())?;
        let pairs = volume_pairs(parent, &release, &Model::sealed(controller, &source.id)?);
        mounted = Some(Vec::from_iter(pairs.into_iter().map(|(_, from)| from)));
    } else if let (Some(app), false) = (apps.iter().find(is_scrubber), settings.scrub.is_empty()) {
        let mounts = super::project::reachable(controller, &Model::sealed(controller, &app.id)?)?;
        mounted = Some(Vec::from_iter(mounts.into_iter().map(|mount| mount.volume)));
        scrubber = Some(&app.id);
    }
    let mut found = Vec::new();
    for app in &apps {
        for resource in crate::records::resources::of_app(store, &app.id)?.into_iter().map(|row| row.value) {
            let is_copied = (!is_project || resource.apps.first() == Some(&app.id))
                && scrubber.is_none_or(|id| resource.apps.contains(id));
            let kind = PROVIDERS.get(store, &[resource.provider.as_str()])?.and_then(|row| row.value.built_in());
            if let (Some(kind), true) = (kind, is_copied) {
                found.push(format!("{} {:.8} of {}", kind.as_str(), resource.id.as_str(), app.name));
            }
        }
        for (volume, row) in api::cell::volumes_of(store, &app.id)? {
            let name = volume.within(&app.id);
            let is_kept =
                !row.value.unwanted && !row.value.is_disposable(volume.as_str()) && app.volume_for(name) == name;
            if is_kept && mounted.as_ref().is_none_or(|mounted| mounted.contains(&volume)) {
                found.push(format!("volume {name} of {}", app.name));
            }
        }
    }
    Ok(found)
}

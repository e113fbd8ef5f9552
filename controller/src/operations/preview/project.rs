//! Forks the data of a project's services for its preview, before any of the preview's files is read.
//!
//! With a scrub command, only the data that the command can reach is forked.

use std::collections::BTreeMap;

use api::cell::VOLUMES;
use api::objects::PROVIDERS;
use controller_core::compose;
use types::app::{App, Map, Release};
use types::compose::{ComposeProject, HOME, META_SERVICE, home_of};
use types::job::{JobSpec, VolumeMount};
use types::preview::Preview;
use types::provider::Resource;
use types::{ApiError, Fault, VolumeName};

use super::steps::{self, Model, SPARE_FORK, is_beyond_scrub};
use crate::changes::datastores::preview::{self as datastores, Content};
use crate::changes::previews::service;
use crate::changes::releases;
use crate::changes::routes::certificates;
use crate::records::change::{By, Change};
use crate::records::jobs::template;
use crate::records::state::Controller;
use crate::records::{apps, previews, projects, resources, secrets};

/// The copies of a project's data.
pub(super) struct Forked {
    /// The service in which the scrub command runs, and its app in the preview.
    scrubber: Option<(Model, App)>,
    /// The variables of each datastore of that service, with those of its copy.
    datastores: Vec<(Resource, Resource)>,
    /// The copies of its volumes.
    mounts: Vec<VolumeMount>,
    /// The latest file of the source that says which variables its services have in a preview.
    file: Option<ComposeProject>,
    pub(super) notes: Vec<String>,
}

/// The app of a service in the preview, which is created if it is missing.
fn counterpart(controller: &Controller, group: &App, service: &str, source: &App) -> Result<App, ApiError> {
    let is_it = |app: &App| app.meta.get(META_SERVICE).is_some_and(|own| own == service);
    match previews::services(&controller.store, &group.id)?.into_iter().find(is_it) {
        Some(app) => Ok(app),
        None => service::create(controller, By::Platform, group, service, compose::copied_meta(source)),
    }
}

/// The volumes that one job of a service can have whole and writable.
pub(super) fn reachable(controller: &Controller, model: &Model) -> Result<Vec<VolumeMount>, ApiError> {
    let (mut mounts, mut host) = (Vec::<VolumeMount>::new(), None);
    for (release, kind) in
        model.release.iter().flat_map(|release| release.processes.keys().map(move |kind| (release, kind)))
    {
        let job = template::command(&model.app, release, &[], kind);
        let container = job.container.unwrap_or_default();
        for mount in job.volumes {
            let is_whole = !mount.each_host
                && !container.read_only.contains(&mount.path)
                && !container.subpaths.contains_key(&mount.path);
            let home = VOLUMES
                .get(&controller.store, &[mount.volume.as_str()])?
                .map(|row| row.value.host)
                .filter(|_| is_whole);
            if home.is_some_and(|home| *host.get_or_insert(home.clone()) == home)
                && mounts.iter().all(|other| other.path != mount.path)
            {
                mounts.push(mount);
            }
        }
    }
    Ok(mounts)
}

pub(super) fn fork(controller: &Controller, group: &App, preview: &Preview, source: &App) -> Result<Forked, ApiError> {
    let store = &controller.store;
    let project = home_of(source).ok_or_else(|| {
        Fault::Conflict.error(format!("app {} is not a project, so a project cannot fork it", source.name))
    })?;
    let mut models = BTreeMap::new();
    for app in apps::of_project(store, project)? {
        if let Some(service) = compose::is_member(project, &app).filter(|service| *service != HOME) {
            models.insert(service.clone(), Model::read(controller, &app.id)?);
        }
    }
    let name = &preview.settings.service;
    let lacks = || {
        Fault::NothingToRun
            .error(format!("project {project} has no service {name:?} in which the scrub command could run"))
    };
    let has_code = |model: &&Model| model.release.as_ref().is_some_and(|release| !release.artifacts.is_empty());
    let scrubber = (!preview.settings.scrub.is_empty())
        .then(|| models.get(name).filter(has_code).ok_or_else(lacks))
        .transpose()?;
    let mounts = scrubber.map(|model| reachable(controller, model)).transpose()?;
    let mut forked =
        Forked { scrubber: None, datastores: Vec::new(), mounts: Vec::new(), file: None, notes: Vec::new() };
    let mut empty = Vec::new();
    for (service, model) in &models {
        for resource in model.resources.iter().filter(|resource| resource.apps.first() == Some(&model.app.id)) {
            let provider = PROVIDERS.get(store, &[resource.provider.as_str()])?.map(|row| row.value);
            let is_reached = scrubber.is_none_or(|scrubber| resource.apps.contains(&scrubber.app.id));
            let Some(provider) = provider.filter(|provider| provider.built_in().is_some() && is_reached) else {
                empty.push(format!("the datastore of {service}"));
                continue;
            };
            if is_beyond_scrub(controller, &preview.settings, model, resource)? {
                forked
                    .notes
                    .push(format!("resource {:.8} has no copy, because it is {SPARE_FORK}", resource.id.as_str()));
                continue;
            }
            let app = counterpart(controller, group, service, &model.app)?;
            let (env, pending) = datastores::provide(controller, &app, (&provider, resource), Content::Fork)?;
            pending.iter().try_for_each(|pending| steps::copy(controller, pending))?;
            forked.datastores.push((
                resource.clone(),
                Resource { id: datastores::copy_id(&app, resource), env, ..resource.clone() },
            ));
        }
        for (from, row) in api::cell::volumes_of(store, &model.app.id)? {
            let name = from.within(&model.app.id);
            if row.value.unwanted || row.value.is_disposable(from.as_str()) || model.app.volume_for(name) != name {
                continue;
            }
            let paths = mounts.as_ref().map(|all| Vec::from_iter(all.iter().filter(|mount| mount.volume == from)));
            if paths.as_ref().is_some_and(Vec::is_empty) {
                empty.push(format!("the volume {name} of {service}"));
                continue;
            }
            // The preview's file names a volume as it was called before it was replaced.
            let first = model
                .app
                .replaced_volumes
                .keys()
                .filter(|old| model.app.volume_for(old) == name)
                .min_by_key(|old| old.len());
            let app = counterpart(controller, group, service, &model.app)?;
            let Ok(to) = VolumeName::of_app(&app.id, first.map_or(name, String::as_str)) else { continue };
            steps::fork_volume(controller, &app, from.clone(), to.clone())?;
            forked
                .mounts
                .extend(paths.into_iter().flatten().map(|mount| VolumeMount { volume: to.clone(), ..mount.clone() }));
        }
    }
    let cause = if scrubber.is_some() { "the scrub command cannot reach them" } else { "their provider is external" };
    forked.notes.extend(
        (!empty.is_empty()).then(|| format!("these are not forked, because {cause}: {:.1000}", empty.join(", "))),
    );
    if let Some(model) = scrubber.is_some().then(|| models.remove(name)).flatten() {
        let app = counterpart(controller, group, name, &model.app)?;
        forked.file = file_for_previews(controller, project, &model.app)?;
        if forked.file.is_none() {
            forked.notes.push(format!(
                "warning: the scrub command had only the variables of its datastores; after a push or a merge to {project} it gets those of the file"
            ));
        }
        forked.scrubber = Some((model, app));
    }
    Ok(forked)
}

/// The latest file of a project that has the variables of its previews, and has a service of this app.
fn file_for_previews(controller: &Controller, project: &str, app: &App) -> Result<Option<ComposeProject>, ApiError> {
    for revision in projects::revisions(&controller.store, project)?.iter().rev() {
        if !revision.commit.is_empty() && revision.services.values().any(|service| service.app == app.id) {
            let file = projects::file(controller, &controller.store, project, revision.number)?;
            return Ok(file.filter(|file| !file.preview_environments.is_empty()));
        }
    }
    Ok(None)
}

/// Give a preview's own app the generated variables of a file, which its first deployment then keeps. Returns all of its variables.
fn generate(controller: &Controller, group: &App, file: Option<&ComposeProject>) -> Result<Map, ApiError> {
    let committed = controller.writer.commit(By::Platform, || {
        let Model { app, release, .. } = Model::sealed(controller, &group.id)?;
        let before = release.clone().map(|release| secrets::open(controller, release)).transpose()?;
        let before = before.map(|release| release.env).unwrap_or_default();
        let mut env = before.clone();
        for (name, (format, length)) in file.into_iter().flat_map(compose::generated) {
            env.entry(name.clone()).or_insert_with(|| crate::operations::compose::secrets::generate(format, length));
        }
        if env == before {
            return Ok((Change::new(), env));
        }
        let description = "secrets of the project".to_owned();
        Ok((releases::deploy_env(controller, &app, release.as_ref(), env.clone(), description, "")?.0, env))
    });
    Ok(committed?.0)
}

/// The URLs that the variables of a file name, as the services of a preview will have them.
fn urls(controller: &Controller, group: &App, file: &ComposeProject) -> Result<Map, ApiError> {
    let mut urls = Map::new();
    for name in file.variables.values().flat_map(|variable| variable.url.iter().chain(&variable.host)) {
        let route = certificates::show(&controller.store, service::planned_route(controller, group, name)?)?;
        let url = route.url(controller.http_port, controller.https_port);
        urls.insert(name.clone(), url.trim_end_matches('/').to_owned());
    }
    Ok(urls)
}

impl Forked {
    /// Run the scrub command in the source's code. It gets the variables of the preview's own app, those that the file gives its
    /// service in a preview, and those of the copies.
    pub(super) fn scrub(self, controller: &Controller, group: &App, command: &str) -> Result<(), ApiError> {
        let Some((model, app)) = &self.scrubber else { return Ok(()) };
        steps::scrub(controller, app, || {
            let code = model.release.clone().expect("the service has code");
            let (variables, meta) = compose::scrub_variables(&model.app, &code.env, &self.datastores);
            self.connect(controller, app, &meta)?;
            // Whoever deploys the parent sets the others, and could replace the code of another project's command with them.
            let parent =
                group.preview.as_ref().filter(|preview| preview.settings.source.as_ref() == Some(&preview.parent));
            let mut own = generate(controller, group, self.file.as_ref())?;
            if parent.is_none() {
                own.retain(|name, _| {
                    self.file.as_ref().is_some_and(|file| compose::generated(file).contains_key(name))
                });
            }
            let mut env = own.clone();
            if let Some((file, name)) = self.file.as_ref().zip(model.app.meta.get(META_SERVICE)) {
                env.extend(compose::preview_environment(file, name, &own, urls(controller, group, file)?));
            }
            env.extend(variables);
            steps::add_rails_secret(&code.env, &mut env);
            let mut release = Release { app_id: app.id.clone(), env, files: Map::new(), ..code };
            release.processes.values_mut().for_each(|spec| spec.env.clear());
            secrets::seal(controller, app, &mut release, None)?;
            let job = steps::command_job(app, &release, &controller.artifacts(&release)?, command);
            Ok(JobSpec { volumes: self.mounts.clone(), release: None, ..job })
        })
        .map_err(|error| match error.retryable || !self.datastores.is_empty() {
            true => error,
            false => {
                let why = "it runs before the services do, so the only databases that it reaches are managed ones";
                ApiError { message: format!("{}; {why}", error.message), ..error }
            }
        })
    }

    /// Let the jobs of `app` reach the copies, also under the names of their services.
    fn connect(&self, controller: &Controller, app: &App, meta: &Map) -> Result<(), ApiError> {
        for (_, copy) in &self.datastores {
            controller.writer.commit(By::Platform, || {
                let mut app = previews::get(&controller.store, &app.id)?.0;
                app.meta.extend(meta.clone());
                let row = api::objects::RESOURCES.get(&controller.store, &[copy.id.as_str()])?;
                let mut resource = row.ok_or_else(|| ApiError::not_found("resource", copy.id.as_str()))?.value;
                let provider = resources::find_provider(controller, resource.provider.as_str())?;
                let change =
                    resources::join(controller, previews::put(Change::new(), &app), &provider, &mut resource, &app)?;
                Ok((resources::put(change, &resource, "resource"), ()))
            })?;
        }
        Ok(())
    }
}

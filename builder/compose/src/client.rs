//! Deploys a project: reads its files, asks the controller for the plan, and supplies the images and files that a run orders.
//!
//! The command line, the dashboard and the git receiver differ only in their [`Supplier`].

mod archive;
mod context;
mod hints;
mod images;
mod manifest;
mod mounts;
mod request;

use std::collections::BTreeMap;
use std::time::Duration;

use api::controller::{self as endpoints, BuildResult, Capability, PullPolicy};
use image::{Reference, names};
use rpc::client::Body;
use rpc::{CallError, Client};
use types::app::{App, Artifact};
use types::compose::{
    ComposeAction, ComposeChange, ComposeEvent, ComposeFilesOrder, ComposeImageOrder, ComposePlan, ComposeProject,
    ComposeStatus, ComposeVolume,
};
use types::{ApiError, AppName, ArtifactId, Code, Fault, ReleaseId};

pub use self::archive::{Archive, Hasher};
pub use self::hints::build_hint;
pub use self::mounts::first_files;
pub use self::request::{Flags, Request};
use crate::Project;

/// The temporary errors after which a run is followed again. Each restart of a controller causes one.
const REFUSALS_MAX: u32 = 10;

/// The attempts to reach the controller again, and the pause between them.
const RETRIES_MAX: u32 = 120;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The build of one service.
#[derive(Clone, Copy, Debug)]
pub struct BuildRequest<'a> {
    /// The service.
    pub service: &'a str,
    /// Its app.
    pub app: &'a AppName,
    /// The release with the build's settings.
    pub release: &'a ReleaseId,
    /// The files.
    pub archive: &'a Archive,
    /// Whether to build without the cache.
    pub no_cache: bool,
}

/// The caller's part of a deployment.
pub trait Supplier {
    /// Its errors.
    type Error: From<ApiError> + From<CallError>;

    /// The controller, with the caller's permissions.
    fn controller(&self) -> &Client;

    /// Shows a line of progress.
    fn note(&self, line: &str);

    /// Puts a text before an error.
    fn context(error: Self::Error, text: String) -> Self::Error;

    /// Gets an image for an app.
    fn pull(&self, app: &AppName, name: &Reference, policy: PullPolicy) -> Result<ArtifactId, Self::Error>;

    /// Builds a service. The result has no error.
    fn build(&self, build: &BuildRequest<'_>) -> Result<BuildResult, Self::Error>;

    /// Uploads the first files of a volume.
    fn fill(&self, order: &ComposeFilesOrder) -> Result<(), Self::Error> {
        let error = Fault::Validation
            .error(format!("the volume {} starts with local files, which only the command line uploads", order.volume));
        Err(error.hint("run `slipway project up` once in the directory that has them").into())
    }

    /// The controller as it is called for the upload of mounted files.
    fn uploader(&self) -> &Client {
        self.controller()
    }

    /// The image that a name means in an app, if the cluster has it.
    fn stored(&self, app: &App, name: &Reference) -> Result<Option<Artifact>, Self::Error> {
        Ok(names::find(name, &self.controller().call(&endpoints::APP_IMAGES, &[app.id.as_str()], &())?.images).cloned())
    }

    /// Called every few seconds while the run with this id is followed. An error ends the deployment.
    fn tick(&self, _run: &str) -> Result<(), ApiError> {
        Ok(())
    }

    /// Repeats `follow` until the run with this id has ended, also while the controller is away.
    fn await_end<T>(
        &self,
        _plan: &ComposePlan,
        _run: &str,
        mut follow: impl FnMut() -> Result<T, CallError>,
    ) -> Result<T, Self::Error> {
        let mut retries = 0..RETRIES_MAX;
        loop {
            match follow() {
                Err(CallError::Refused(error)) if !error.retryable => return Err(error.into()),
                Err(_) if retries.next().is_some() => os::clock::pause(RETRY_INTERVAL),
                outcome => return Ok(outcome?),
            }
        }
    }
}

/// A project on its way to the cluster.
pub struct Deployment<'a, S> {
    /// The caller.
    pub supplier: &'a S,
    /// The name of the project in the cluster. That of a preview differs from the files'.
    pub name: &'a str,
    /// The files.
    pub project: &'a Project,
    /// The request.
    pub request: Request,
}

enum Outcome {
    Images(BTreeMap<String, ComposeImageOrder>),
    Files(ComposeFilesOrder),
    Done(Vec<ComposeStatus>),
}

impl<S: Supplier> Deployment<'_, S> {
    /// Checks the request, and returns its differences from the cluster. `services` are those that the project has.
    ///
    /// # Errors
    /// If the controller refuses it.
    pub fn plan(&mut self, services: &[ComposeStatus]) -> Result<ComposePlan, S::Error> {
        if self.request.project.promotes.is_some() {
            return Ok(self.ask()?);
        }
        images::find(self.supplier, (self.name, self.project), services, &mut self.request)?;
        let plan = self.ask()?;
        // A preview may get the images of its project.
        if self.name == self.project.name {
            images::check(self.supplier, self.project, &plan, &self.request)?;
        }
        Ok(plan)
    }

    fn controller(&self) -> Client {
        with_extension(self.supplier)
    }

    /// Leaves out of the request what an earlier controller lacks, where it can do without.
    fn ask(&mut self) -> Result<ComposePlan, CallError> {
        let status = self.controller().call(&endpoints::STATUS, &[], &())?.data;
        let project = &mut self.request.project;
        let mut all = project.services.values().map(|service| &service.settings);
        if all.any(|one| {
            one.visitors != types::audience::AudienceSettings::default()
                || one.routes.iter().any(|route| route.policy.needs_visitors_format())
        }) {
            endpoints::require_guards(&status).map_err(CallError::Refused)?;
        }
        if !status.has(Capability::ProjectRevisions) {
            (project.starts_empty, project.keeps_partial) = (false, false);
            project.preview_environments.clear();
            // That controller would take them from an environment that has them.
            for (name, routes) in std::mem::take(&mut project.inherited_routes) {
                project.services.entry(name).and_modify(|service| service.settings.routes.extend(routes));
            }
        }
        let has_settings = status.has(Capability::ProjectSettings);
        if !has_settings {
            project.copies_data = false;
            for service in project.services.values_mut() {
                service.restarts_on_failure = false;
                let is_named =
                    |mount: &&mut ComposeVolume| !mount.source.as_ref().is_some_and(|source| source.contains('/'));
                service.volumes.iter_mut().filter(is_named).for_each(|mount| mount.name = None);
            }
        }
        match self.controller().call(&endpoints::COMPOSE_PLAN, &[self.name], &self.request.project) {
            Err(CallError::Refused(error)) if !has_settings => Err(CallError::Refused(
                error.also("if the cluster's version lacks a key of this file, `slipway upgrade` upgrades it"),
            )),
            outcome => outcome,
        }
    }

    /// The plan as users see it, with a possible deployment of each service whose tag is still to be checked.
    #[must_use]
    pub fn shown(&self, plan: &ComposePlan) -> ComposePlan {
        match self.request.project.promotes {
            Some(_) => plan.clone(),
            None => images::with_tag_checks(self.project, self.request.flags.pull, plan.clone()),
        }
    }

    /// Applies the plan, and returns the services.
    ///
    /// # Errors
    /// If a pull, a build or the run fails.
    pub fn apply(&mut self, plan: &ComposePlan) -> Result<Vec<ComposeStatus>, S::Error> {
        images::forget_movable(self.project, self.request.flags.pull, &mut self.request);
        for change in plan.services.iter().filter(|change| !change.managed) {
            let is_needed = matches!(change.action, ComposeAction::Create | ComposeAction::Deploy);
            if let Some((digest, content)) = self.request.layers.get(&change.service).filter(|_| is_needed) {
                let (upload, headers) = (&endpoints::LAYER_CREATE, [("Content-Type", "application/x-tar")]);
                self.supplier.uploader().request(
                    &upload.method,
                    &upload.fill(&[digest.as_str()]),
                    &headers,
                    Body::Bytes(content),
                )?;
            }
        }
        let mut uploaded = Vec::new();
        loop {
            let outcome = follow(self.supplier, &self.request.project, plan)?;
            self.request.project.expects = None;
            match outcome {
                Outcome::Done(services) => return Ok(services),
                Outcome::Files(order) if uploaded.contains(&order) => {
                    let text = format!("the volume {} was filled, but the project does not find it", order.volume);
                    return Err(Fault::Validation.error(text).hint("give the volume another name").into());
                }
                Outcome::Files(order) => {
                    self.supplier.fill(&order)?;
                    uploaded.push(order);
                }
                Outcome::Images(orders) => {
                    images::provide(self.supplier, (self.project, plan), &orders, &mut self.request)?
                }
            }
            self.check_removals(plan)?;
        }
    }

    /// Refuses to go on if the project has changed during a build or an upload, so that more would be removed than was shown.
    fn check_removals(&mut self, shown: &ComposePlan) -> Result<(), S::Error> {
        if !self.request.project.remove_orphans && !self.request.project.deletes_data {
            return Ok(());
        }
        let removals = |change: &ComposeChange| {
            let removed = matches!(change.action, ComposeAction::Remove | ComposeAction::Stop).then_some(change.action);
            (removed.is_some() || !change.deletes.is_empty())
                .then(|| (change.app.clone(), removed, change.deletes.clone()))
        };
        let known = Vec::from_iter(shown.services.iter().filter_map(removals));
        let Some((app, ..)) = self.ask()?.services.iter().filter_map(removals).find(|one| !known.contains(one)) else {
            return Ok(());
        };
        let error =
            ApiError::new(Code::PreconditionFailed, format!("the plan is stale: it would now remove more of {app}"));
        Err(error.hint("review the new one: slipway project up --dry-run").into())
    }
}

fn with_extension(supplier: &impl Supplier) -> Client {
    supplier.controller().clone().header(endpoints::READS_EXTENSION, "1".to_owned())
}

/// Deploys a stored revision as planned, and returns the services.
///
/// # Errors
/// If the run fails.
pub fn reuse<S: Supplier>(
    supplier: &S,
    request: &ComposeProject,
    plan: &ComposePlan,
) -> Result<Vec<ComposeStatus>, S::Error> {
    match follow(supplier, request, plan)? {
        Outcome::Done(services) => Ok(services),
        Outcome::Images(_) | Outcome::Files(_) => {
            let error = Fault::NothingToRun.error("the revision lacks the code or the files of a service");
            Err(error.hint("deploy its files again").into())
        }
    }
}

fn follow<S: Supplier>(supplier: &S, request: &ComposeProject, plan: &ComposePlan) -> Result<Outcome, S::Error> {
    let (id, controller) = (os::entropy::uuid(), with_extension(supplier).timeout(None));
    let (mut seen, mut refusals) = (0_u64, 0);
    supplier.await_end(plan, &id, || {
        let query = [("id", id.as_str()), ("seen", &seen.to_string())];
        for event in controller.lines(&endpoints::COMPOSE_UP, &[&plan.project], &query, request)? {
            match event {
                Ok(ComposeEvent::Progress { service, text }) if !text.is_empty() => {
                    seen += 1;
                    supplier.note(&format!("{service}: {text}"));
                }
                Ok(ComposeEvent::Images(orders)) => return Ok(Outcome::Images(orders)),
                Ok(ComposeEvent::Files(order)) => return Ok(Outcome::Files(order)),
                Ok(ComposeEvent::Done(services)) => return Ok(Outcome::Done(services)),
                // A keep-alive, or an event of a newer version.
                Ok(_) | Err(CallError::Decode { .. }) => {}
                // A controller of 103bc085 begins again with each request, and may end each run with the same temporary error.
                Err(CallError::Refused(error)) => {
                    refusals += 1;
                    return Err(CallError::Refused(ApiError {
                        retryable: error.retryable && refusals < REFUSALS_MAX,
                        ..error
                    }));
                }
                Err(error) => return Err(error),
            }
            supplier.tick(&id).map_err(CallError::Refused)?;
        }
        let lost = "the connection to the controller was lost before the project was deployed";
        Err(CallError::Refused(ApiError::retryable(Code::Unavailable, lost)))
    })
}

/// One line for each service, and more for its notes. Those of an unchanged one were shown when it was deployed, but a warning stays.
#[must_use]
pub fn describe(plan: &ComposePlan) -> Vec<String> {
    let width = plan.services.iter().map(|change| change.service.len()).max().unwrap_or(0);
    let mut lines = vec![format!("Project {}", plan.project)];
    for change in &plan.services {
        let word = match change.action {
            ComposeAction::Create => "create",
            ComposeAction::Deploy => "deploy",
            ComposeAction::Update => "update",
            ComposeAction::Unchanged if change.is_held => "held",
            ComposeAction::Unchanged if change.is_dropped => "dropped",
            ComposeAction::Unchanged => "unchanged",
            ComposeAction::Orphan => "orphan",
            ComposeAction::Stop => "stop",
            ComposeAction::Remove => "remove",
        };
        let changes =
            if change.changes.is_empty() { String::new() } else { format!(": {}", change.changes.join(", ")) };
        lines.push(format!("  {:width$}  {word} {}{changes}", change.service, change.app));
        let drift = (!change.drift.is_empty()).then(|| {
            format!(
                "drift: the file owns these, so a command's changes to them are undone: {}",
                change.drift.join(", ")
            )
        });
        let notes = if change.action == ComposeAction::Unchanged { &change.reminders } else { &change.notes };
        lines.extend(drift.iter().chain(notes).map(|note| format!("  {:width$}    {note}", "")));
    }
    lines
}

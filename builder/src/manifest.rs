//! Applies `app.json`, and the settings that an import left for the first deployment.
//!
//! Scaling and tasks use the user's permissions. A failure is a warning, and does not undo the deployment.

use api::controller::{self as endpoints, NewJob, NewScale};
use appspec::manifest::Environment;
use types::ApiError;
use types::app::{Map, Release};
use types::manifest::{Cron, META_IMPORTED, Manifest, Script};

use crate::context::Context;
use crate::core::release::Product;
use crate::core::{image_settings, manifest};
use crate::job::AttachedJob;
use crate::pipeline::Pipeline;

/// The name prefixes of tasks from `app.json` and from an import.
const DECLARED: &str = "app-json-";
const IMPORTED: &str = "imported-";

impl Pipeline<'_> {
    /// The manifest for this app; `None` if it is invalid.
    pub(crate) fn parse_manifest(&self, bytes: &[u8]) -> Option<Manifest> {
        let environment = match &self.context.app.preview {
            None => Environment::Base,
            Some(preview) if preview.settings.source.is_some() => Environment::ForkedReview,
            Some(_) => Environment::Review,
        };
        appspec::manifest::parse_for(environment, bytes).ok()
    }

    /// The config variables that a new app gets in addition to `env`.
    pub(crate) fn default_env(&self, manifest: Option<&Manifest>, env: &Map) -> Map {
        let Some(manifest) = manifest.filter(|_| self.is_new()) else { return Map::new() };
        let (defaults, missing) = manifest::default_env(manifest, env, os::entropy::secret);
        let app = &self.context.app;
        let provided = app.preview.as_ref().map(|preview| preview.heroku_variables(&app.name)).unwrap_or_default();
        for name in missing.into_iter().filter(|name| !provided.contains_key(name)) {
            self.output.warn(&format!("app.json needs {name}, which is not set: slipway env set {name}=..."));
        }
        defaults
    }

    /// Runs after a deployment. An invalid manifest, passed as `None`, changes nothing. Returns the failure of the command that runs
    /// only once.
    pub(crate) fn apply_manifest(
        &mut self,
        manifest: Option<&Manifest>,
        release: &Release,
        product: &Product,
    ) -> Option<String> {
        let is_image = product.image.is_some();
        let Pipeline { context, output, .. } = *self;
        let report = |step: &str, outcome: Result<(), ApiError>| {
            outcome.unwrap_or_else(|error| output.warn(&format!("{step}: {}", error.told())));
        };
        if self.is_first() {
            let imported =
                context.app.meta.get(META_IMPORTED).and_then(|text| appspec::manifest::parse(text.as_bytes()).ok());
            let mut imported = imported.unwrap_or_default();
            report("the job counts were not set", self.scale(manifest.into_iter().chain([&imported]), release));
            imported.cron.retain(|entry| manifest.is_none_or(|manifest| !manifest::declares(manifest, entry)));
            report("the imported tasks were not created", self.schedule(IMPORTED, &imported.cron, release));
        }
        let Manifest { cron, scripts, .. } = manifest?;
        let preview = context.app.preview.as_ref().map(|preview| &preview.settings);
        let has_cron = preview.is_none_or(|settings| settings.cron);
        if !has_cron && !cron.is_empty() {
            output.detail("the cron entries of app.json do not run in a preview without `slipway previews on --cron`");
        }
        let cron = if has_cron { cron.as_slice() } else { &[] };
        report("the cron entries of app.json were not applied", self.schedule(DECLARED, cron, release));
        if is_image && scripts.dokku.predeploy.is_some() {
            output.warn("the predeploy script of app.json was not run: use a RUN instruction or a release command");
        }
        if preview.is_some() && scripts.pr_predestroy.is_some() {
            output
                .warn("the pr-predestroy script of app.json will not run: a preview's own data is deleted in any case");
        }
        let declared =
            scripts.postdeploy.as_ref().map(|(Script::Line(command) | Script::Described { command })| command);
        let seed = preview.map(|settings| &settings.seed).filter(|seed| !seed.is_empty());
        let once = seed.map(|line| ("the seed command", line)).or(declared.map(|line| ("postdeploy", line)));
        let once = once.filter(|_| self.is_new());
        let failure = once.and_then(|(name, line)| self.run_script(context, (name, line), release, is_image).err());
        if let Some(line) = &scripts.dokku.postdeploy {
            // The warning is enough, since the next deployment runs it again.
            let _ = self.run_script(context, ("postdeploy", line), release, is_image);
        }
        failure
    }

    /// Runs a command in the new release, and warns if it fails.
    pub(crate) fn run_script(
        &mut self,
        context: &Context<'_>,
        (name, line): (&str, &str),
        release: &Release,
        is_image: bool,
    ) -> Result<(), String> {
        let output = self.output;
        self.enter("postdeploy");
        output.step(&format!("Running {name}"));
        let args = if is_image { image_settings::words(line) } else { vec![line.to_owned()] };
        let job = NewJob { args, release: release.id.to_string(), ..NewJob::default() };
        AttachedJob::start(context, job, "script", output).and_then(AttachedJob::run).map_err(|error| {
            output.warn(&format!("{name} failed: {}", error.told()));
            self.secrets.mask(&format!("{name} failed: {}", error.message))
        })
    }

    fn scale<'m>(&self, manifests: impl Iterator<Item = &'m Manifest>, release: &Release) -> Result<(), ApiError> {
        let Context { user_controller, app, .. } = self.context;
        let new = NewScale { new_processes: manifest::formation(manifests, &release.processes), ..NewScale::default() };
        if !new.new_processes.is_empty() {
            user_controller.call(&endpoints::SCALE, &[app.id.as_str(), release.id.as_str()], &new)?;
            new.new_processes.iter().for_each(|(kind, count)| self.output.detail(&format!("scaled to {kind}={count}")));
        }
        Ok(())
    }

    /// Replaces the tasks whose names start with `prefix`.
    fn schedule(&self, prefix: &str, cron: &[Cron], release: &Release) -> Result<(), ApiError> {
        let Context { user_controller, app, .. } = self.context;
        for task in user_controller.call(&endpoints::TASKS, &[app.id.as_str()], &())? {
            if manifest::is_obsolete(task.name.as_str(), prefix, cron.len()) {
                user_controller.call(&endpoints::TASK_DELETE, &[app.id.as_str(), task.name.as_str()], &())?;
            }
        }
        for (number, entry) in (1..).zip(cron) {
            let name = format!("{prefix}{number}");
            let new = manifest::task(entry, &release.processes);
            match user_controller.call(&endpoints::TASK_SET, &[app.id.as_str(), &name], &new) {
                Ok(_) if manifest::is_manual(entry) => self
                    .output
                    .warn(&format!("task {name} runs only on request: {} is suspended or never due", entry.schedule)),
                Ok(task) => self.output.detail(&format!("task {name} runs at {}", task.schedule)),
                Err(error) => self.output.warn(&format!("task {name} was not set: {}", ApiError::from(error).told())),
            }
        }
        Ok(())
    }
}

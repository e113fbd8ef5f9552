//! Applies `app.json`, and the settings that an import left for the first deployment.
//!
//! Scaling and tasks use the user's permissions. A failure is a warning, and does not undo the deployment.

use api::controller::{self as endpoints, Declared, NewJob};
use appspec::declared;
use appspec::manifest::Environment;
use types::ApiError;
use types::app::{Map, Release};
use types::manifest::{META_IMPORTED, Manifest, Script};

use crate::context::Context;
use crate::core::release::Product;
use crate::core::{image_settings, manifest};
use crate::job::AttachedJob;
use crate::pipeline::Pipeline;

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
        self.declare(manifest, release);
        let (scripts, preview) = (&manifest?.scripts, context.app.preview.as_ref().map(|preview| &preview.settings));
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

    /// Has the controller plan and apply the tasks, and with the first deployment the job counts. Those of an import take precedence.
    fn declare(&self, manifest: Option<&Manifest>, release: &Release) {
        let Pipeline { context: Context { user_controller, app, .. }, output, .. } = *self;
        let command_of = |kind: &str| {
            release.processes.iter().find(|(own, _)| own.as_str() == kind).map(|(_, spec)| spec.args.clone())
        };
        let mut new = Declared::default();
        if self.is_first() {
            let imported = app.meta.get(META_IMPORTED).and_then(|text| appspec::manifest::parse(text.as_bytes()).ok());
            let mut imported = imported.unwrap_or_default();
            for one in [&imported].into_iter().chain(manifest) {
                declared::add_counts(&mut new.settings, one, &|kind| command_of(kind).is_some());
            }
            imported.cron.retain(|entry| manifest.is_none_or(|manifest| !manifest::declares(manifest, entry)));
            declared::add_tasks(&mut new.settings, (&imported, declared::OF_IMPORT), &command_of);
        }
        if let Some(manifest) = manifest {
            new.prefixes.push(declared::OF_MANIFEST.to_owned());
            if app.preview.as_ref().is_none_or(|preview| preview.settings.cron) {
                declared::add_tasks(&mut new.settings, (manifest, declared::OF_MANIFEST), &command_of);
            } else if !manifest.cron.is_empty() {
                output.detail(
                    "the cron entries of app.json do not run in a preview without `slipway previews on --cron`",
                );
            }
        }
        let failures = match user_controller.call(&endpoints::DECLARED_SET, &[app.id.as_str()], &new) {
            Ok(failures) => failures,
            Err(error) => {
                return output
                    .warn(&format!("the job counts and tasks were not set: {}", ApiError::from(error).told()));
            }
        };
        failures.iter().for_each(|failure| output.warn(failure));
        let is_done = |subject: &str| failures.iter().all(|failure| !failure.starts_with(subject));
        for (kind, process) in new.settings.processes.iter().filter(|_| is_done("the job counts")) {
            output.detail(&format!("scaled to {kind}={}", process.count.unwrap_or(0)));
        }
        for (name, task) in new.settings.tasks.iter().filter(|(name, _)| is_done(&format!("task {name} "))) {
            match task.schedule.as_str() {
                "" => output.warn(&format!("task {name} runs only on request: its entry is suspended or never due")),
                schedule => output.detail(&format!("task {name} runs at {}", calendar::timetable::canonical(schedule))),
            }
        }
    }
}

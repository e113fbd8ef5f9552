//! Builds the stages of a plan. A step is taken from the layer cache if its inputs are unchanged, and otherwise runs as a job.

use std::collections::BTreeMap;
use std::io::Write;

use api::controller::{Account, CachedStep, NewStep};
use api::phases::Phases;
use dockerfile::core::plan::{Action, Mount, MountContent, Origin, PROXY_ARGUMENTS, Plan, Stage, Step};
use dockerfile::request::{Copy, Directory, Request, Run, SOURCE_DIR, TEMPORARY_DIR, Task};
use image::gzip::Gzip;
use os::clock;
use stdx::IntoTree as _;
use types::app::{Artifact, Map};
use types::step::{BuildStep, StepMount, StepNetwork, StepSource};
use types::units::format_size;
use types::{ApiError, Digest, Fault};

use crate::build_context::{BuildContext, Files};
use crate::context::Context;
use crate::core::image_settings::{Settings, secret_name};
use crate::core::secrets::Secrets;
use crate::core::step_cache::{StepCache, key};
use crate::deadline::Deadline;
use crate::error::failed;
use crate::limits::{PHASE_CHARS_MAX, STEP_CHARS_MAX};
use crate::output::Output;
use crate::spool;
use crate::step::Runner;

/// A root file system.
#[derive(Clone, Debug)]
pub(crate) struct Root {
    /// The layers, lowest first.
    pub(crate) layers: Vec<Digest>,
    /// The compressed size of the layers.
    pub(crate) bytes: u64,
    /// The identity of the steps that made it, and of their results.
    state: Digest,
    /// A user as these files define it.
    pub(crate) account: Option<Account>,
}

/// The inputs of a build that stay the same for all of its steps.
pub(crate) struct Inputs<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) output: &'a Output<'a>,
    pub(crate) deadline: &'a Deadline<'a>,
    pub(crate) settings: &'a Settings,
    pub(crate) files: &'a BuildContext<'a>,
    /// The base images, by their names in the Dockerfile.
    pub(crate) images: &'a BTreeMap<String, Artifact>,
    /// The app's config variables.
    pub(crate) env: &'a Map,
    pub(crate) secrets: &'a Secrets,
}

pub(crate) struct Stages<'a, 'b> {
    inputs: Inputs<'a>,
    cache: &'b mut StepCache,
    phases: &'b mut Phases,
    /// Absent until a step has to run.
    runner: Option<Runner<'a>>,
    built: Vec<Root>,
    /// The size above which the cache mounts are emptied, until a step has had that checked.
    pub(crate) caches_bytes_max: Option<u64>,
    /// The bytes of files that further layers may have.
    bytes_left: u64,
}

/// A step that is ready to be looked up or run.
#[derive(Default)]
struct Work {
    task: Task,
    settings: BuildStep,
    /// The identities of the files that it reads.
    reads: Vec<String>,
    /// The files of the build context that it copies.
    files: Files,
    /// The indexes of its mounts of the build context, which have no layer yet.
    mounted: Vec<usize>,
}

impl<'a, 'b> Stages<'a, 'b> {
    pub(crate) fn new(inputs: Inputs<'a>, cache: &'b mut StepCache, phases: &'b mut Phases) -> Stages<'a, 'b> {
        let limits = inputs.context.builder.options.limits;
        let bytes_left = limits.disk_bytes;
        Stages {
            inputs,
            cache,
            phases,
            runner: None,
            built: Vec::new(),
            caches_bytes_max: Some(limits.disk_bytes / 4),
            bytes_left,
        }
    }

    /// Builds all stages, and returns the files of the last with its user.
    pub(crate) fn build(mut self, plan: &Plan) -> Result<Root, ApiError> {
        // A missing file or secret is reported before the slow steps that precede it.
        for step in plan.stages.iter().flat_map(|stage| &stage.steps) {
            self.check(&step.action).map_err(|error| self.located(step, error))?;
        }
        for (index, stage) in plan.stages.iter().enumerate() {
            let label = if plan.stages.len() > 1 { format!("{} ", stage.name) } else { String::new() };
            let root = self.stage(stage, &label, index + 1 == plan.stages.len())?;
            self.built.push(root);
        }
        Ok(self.built.pop().expect("a plan has its target"))
    }

    fn check(&self, action: &Action) -> Result<(), ApiError> {
        let Inputs { files, env, deadline, .. } = self.inputs;
        deadline.check()?;
        match action {
            Action::Copy { copy, from: Origin::Context } => files.select(&copy.sources).map(drop),
            Action::Run { run, .. } => {
                let mut required = run.secrets.iter().filter(|secret| secret.is_required);
                let missing = required.find(|secret| !env.contains_key(&secret_name(&secret.id, env)));
                missing.map_or(Ok(()), |secret| {
                    let name = secret_name(&secret.id, env);
                    let error = Fault::DockerfileInvalid.error(format!("the secret {} is required", secret.id));
                    Err(error.hint(format!("set it as a config variable: slipway env set {name}=-")))
                })
            }
            _ => Ok(()),
        }
    }

    fn located(&self, step: &Step, error: ApiError) -> ApiError {
        let place =
            format!("{}:{}: {}", self.inputs.settings.dockerfile, step.line, shown(&step.text, PHASE_CHARS_MAX));
        ApiError { message: os::text::plain(&format!("{place}: {}", error.message)), ..error }
    }

    fn root_of(&self, origin: &Origin) -> Root {
        let image = match origin {
            Origin::Stage(index) => return self.built[*index].clone(),
            Origin::Image(name) => self.inputs.images.get(name),
            Origin::Scratch | Origin::Context => None,
        };
        let layers = image.map(|image| image.layers.clone()).unwrap_or_default();
        let state = key(&Vec::from_iter(layers.iter().map(Digest::as_str)));
        Root { layers, bytes: image.map_or(0, |image| image.size), state, account: None }
    }

    fn stage(&mut self, stage: &Stage, label: &str, is_target: bool) -> Result<Root, ApiError> {
        let mut root = self.root_of(&stage.base);
        let user = &stage.config.user;
        // A WORKDIR is created by the next job, which saves it one of its own.
        let mut directories = Vec::new();
        for (number, step) in (1..).zip(&stage.steps) {
            self.inputs.deadline.check()?;
            let count = stage.steps.len();
            self.inputs.output.step(&format!("[{label}{number}/{count}] {}", shown(&step.text, STEP_CHARS_MAX)));
            if matches!(step.action, Action::Run { .. } | Action::Copy { .. }) {
                self.phases.enter(clock::now(), &shown(&self.inputs.secrets.mask(&step.text), PHASE_CHARS_MAX));
            }
            let work = match &step.action {
                Action::Configure => continue,
                Action::Workdir(directory) => {
                    directories.push(directory.clone());
                    continue;
                }
                Action::Run { run, mounts, network } => {
                    // The runtime would create a working directory as a mount point: for root, and not as part of the layer.
                    let has_mounts = !mounts.is_empty() || !run.secrets.is_empty();
                    let created = match has_mounts && !directories.is_empty() {
                        true => self.settle(&mut root, std::mem::take(&mut directories), ""),
                        false => Ok(()),
                    };
                    created.and_then(|()| self.run_work(run, mounts, *network))
                }
                Action::Copy { copy, from } => self.copy_work(copy, from),
            };
            let done = work.and_then(|work| self.perform(&mut root, std::mem::take(&mut directories), work, user));
            if done.map_err(|error| self.located(step, error))? {
                self.inputs.output.detail("Cache hit");
                self.phases.cache("hit");
            }
        }
        let needs_user = is_target && root.account.as_ref().is_none_or(|account| account.user != *user);
        if needs_user || !directories.is_empty() {
            self.phases.enter(clock::now(), "Finishing the stage");
            let user = if is_target { user } else { "" };
            let is_cause = |step: &&Step| step.text.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("USER"));
            let cause = stage.steps.iter().rfind(is_cause).or(stage.steps.last()).expect("a stage has its FROM");
            self.settle(&mut root, directories, user).map_err(|error| self.located(cause, error))?;
        }
        Ok(root)
    }

    /// A step without an instruction: it creates working directories, and resolves a user.
    fn settle(&mut self, root: &mut Root, directories: Vec<Directory>, user: &str) -> Result<(), ApiError> {
        let settings = BuildStep { network: StepNetwork::None, ..BuildStep::default() };
        let work = Work { settings, reads: vec![user.to_owned()], ..Work::default() };
        self.perform(root, directories, work, user).map(drop)
    }

    fn run_work(&self, run: &Run, mounts: &[Mount], network: StepNetwork) -> Result<Work, ApiError> {
        let mut work = Work { task: Task::Run(run.clone()), ..Work::default() };
        work.settings.network = network;
        // A preview starts with its parent's cache, in which this step may have written the parent's secret to a file.
        let app = &self.inputs.context.app;
        if app.preview.is_some() && !run.secrets.is_empty() {
            work.reads.push(app.id.to_string());
        }
        for Mount { path, content, read_only } in mounts {
            let source = match content {
                MountContent::Host(source) => source.clone(),
                MountContent::Bind { from: Origin::Context, path } => {
                    self.inputs.deadline.check()?;
                    let (files, path) = self.inputs.files.subtree(path)?;
                    work.reads.push(self.inputs.files.digest(&files)?);
                    work.mounted.push(work.settings.mounts.len());
                    StepSource::Layers { layers: Vec::new(), path }
                }
                MountContent::Bind { from, path } => {
                    StepSource::Layers { layers: self.root_of(from).layers, path: path.clone() }
                }
            };
            work.settings.mounts.push(StepMount { path: path.clone(), source, read_only: *read_only });
        }
        Ok(work)
    }

    fn copy_work(&self, copy: &Copy, from: &Origin) -> Result<Work, ApiError> {
        let mut work = Work { task: Task::Copy(copy.clone()), ..Work::default() };
        work.settings.network = if copy.urls.is_empty() { StepNetwork::None } else { StepNetwork::Bridge };
        if copy.is_mounted {
            let source = StepSource::Layers { layers: self.root_of(from).layers, path: "/".to_owned() };
            work.settings.mounts.push(StepMount { path: SOURCE_DIR.to_owned(), source, read_only: true });
        } else {
            work.files = self.inputs.files.select(&copy.sources)?;
            work.reads.push(self.inputs.files.digest(&work.files)?);
        }
        Ok(work)
    }

    /// An entry of the cache whose layer is still stored.
    fn lookup(&self, key: &Digest) -> Result<Option<CachedStep>, ApiError> {
        let Some(entry) = self.cache.get(key) else { return Ok(None) };
        let is_stored =
            entry.layer.as_ref().map_or(Ok(true), |layer| self.inputs.context.builder.blobs.touch(&layer.digest))?;
        Ok(is_stored.then(|| entry.clone()))
    }

    /// Adds the result of a step to `root`. Returns whether it came from the cache.
    fn perform(
        &mut self,
        root: &mut Root,
        directories: Vec<Directory>,
        work: Work,
        user: &str,
    ) -> Result<bool, ApiError> {
        let inputs = serde_json::to_string(&(&directories, &work.task, &work.settings, &work.reads));
        let key = key(&[root.state.as_str(), &inputs.expect("a step is plain JSON")]);
        // The content of a URL may have changed.
        let is_pinned = !matches!(&work.task, Task::Copy(copy) if !copy.urls.is_empty() && copy.checksum.is_none());
        let cached = self.lookup(&key)?.filter(|_| is_pinned);
        let is_hit = cached.is_some();
        let entry = match cached {
            Some(entry) => entry,
            None => self.execute(
                root,
                key,
                Request { directories, final_user: user.to_owned(), ..Request::default() },
                work,
            )?,
        };
        self.cache.put(entry.clone());
        if let Some(layer) = entry.layer {
            // An overlay takes no layer twice, and the upper copy hides or repeats all of the lower one.
            root.layers.retain(|other| *other != layer.digest);
            root.layers.push(layer.digest);
            root.bytes += layer.bytes;
        }
        root.state = entry.state;
        root.account = entry.account;
        match root.layers.len() <= image::limits::LAYERS_MAX {
            true => Ok(is_hit),
            false => Err(Fault::DockerfileInvalid
                .error(format!("the stage has more than {} layers", image::limits::LAYERS_MAX))
                .hint("join some of its RUN instructions with &&")),
        }
    }

    /// Runs a step, and stores its layer.
    fn execute(
        &mut self,
        root: &Root,
        key_of_inputs: Digest,
        request: Request,
        mut work: Work,
    ) -> Result<CachedStep, ApiError> {
        let Inputs { context, output, files, .. } = self.inputs;
        let seconds = self.inputs.deadline.check()?;
        for index in &work.mounted {
            if let StepSource::Layers { layers, path } = &mut work.settings.mounts[*index].source {
                layers.push(self.store_files(&files.subtree(path)?.0)?);
            }
        }
        if self.caches_bytes_max == Some(0) || work.settings.has_caches() {
            work.settings.caches_bytes_max = self.caches_bytes_max.take();
        }
        let secrets = self.add_own_mounts(&mut work);
        let runner = match &mut self.runner {
            Some(runner) => runner,
            none => none.insert(Runner::new(context, output)?),
        };
        let is_proxy = |(name, _): &(String, String)| PROXY_ARGUMENTS.contains(&name.to_ascii_uppercase().as_str());
        let proxies = self.inputs.settings.arguments.clone().into_iter().filter(is_proxy);
        let host_env = runner.host_env.clone().into_iter().chain(proxies).into_map();
        let request = Request { task: work.task, host_env, secrets, seconds, ..request };
        let sends_files = matches!(&request.task, Task::Copy(copy) if !copy.is_mounted);
        let feed = |out: &mut dyn Write| if sends_files { files.write_tar(&work.files, out) } else { Ok(()) };
        let step = NewStep { layers: root.layers.clone(), settings: work.settings };
        let mut done = runner
            .run(step, &request, &feed, self.bytes_left)
            .or_else(|error| self.inputs.deadline.check().and(Err(runner.explain(error))))?;
        self.bytes_left = self.bytes_left.saturating_sub(done.layer.file_bytes);
        // A copy that gives the same files as before keeps the cache of the steps after it, whatever else has changed in its source.
        let is_copy = matches!(request.task, Task::Copy(_));
        let key_of_result = key(&[root.state.as_str(), done.layer.content.as_str()]);
        let entry = match self.lookup(&key_of_result)?.filter(|_| is_copy) {
            Some(entry) => entry,
            None => {
                let layer = (done.layer.entries > 0).then(|| context.store(&mut done.file)).transpose()?;
                layer
                    .iter()
                    .for_each(|layer| output.detail(&format!("{} in the layer, compressed", format_size(layer.bytes))));
                let state =
                    key(&[if is_copy { &key_of_result } else { &key_of_inputs }.as_str(), done.layer.digest.as_str()]);
                CachedStep { key: key_of_result, state, layer, account: None }
            }
        };
        if is_copy {
            self.cache.put(entry.clone());
        }
        let account = done.account.filter(|account| {
            account.user == request.final_user && account.home.len() <= 1_024 && account.groups.len() <= 64
        });
        Ok(CachedStep { key: key_of_inputs, account, ..entry })
    }

    /// Adds the mounts that a command needs besides those of the Dockerfile, and returns the values of its secrets.
    fn add_own_mounts(&self, work: &mut Work) -> Map {
        let Inputs { env, output, .. } = self.inputs;
        let Task::Run(run) = &work.task else { return Map::new() };
        let mut mount = |path: &str, source| {
            work.settings.mounts.push(StepMount { path: path.to_owned(), source, read_only: false });
        };
        mount(TEMPORARY_DIR, StepSource::Tmpfs { size_bytes: None });
        let mut values = Map::new();
        for secret in &run.secrets {
            let name = secret_name(&secret.id, env);
            let Some(value) = env.get(&name) else {
                output.warn(&os::text::plain(&format!("the secret {} is skipped: {name} is not set", secret.id)));
                continue;
            };
            values.insert(secret.id.clone(), value.clone());
            secret.path.iter().for_each(|path| mount(path, StepSource::MemoryFile));
        }
        values
    }

    /// Stores files of the build context as a layer.
    fn store_files(&self, files: &Files) -> Result<Digest, ApiError> {
        let directory = &self.inputs.context.builder.options.spool_dir;
        spool::free_bytes(directory)?;
        let mut file = spool::temp_file(directory)?;
        let mut gzip = Gzip::new(&mut file);
        self.inputs
            .files
            .write_tar(files, &mut gzip)
            .and_then(|()| gzip.finish())
            .map_err(failed("pack the build context"))?;
        Ok(self.inputs.context.store(&mut file)?.digest)
    }
}

/// An instruction on one line, of at most `chars_max` characters.
fn shown(text: &str, chars_max: usize) -> String {
    let line = os::text::plain(&Vec::from_iter(text.split_whitespace()).join(" "));
    match line.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}

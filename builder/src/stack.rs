//! Looks up the stack of the running slug, and has the host create the stack layers that a build needs.

use std::collections::BTreeSet;
use std::sync::mpsc::SyncSender;

use api::controller::{self as endpoints, BuiltTree};
use api::host::{self as host_api, StackProgress};
use api::phases::Phases;
use os::clock;
use types::app::{Artifact, Map, Release};
use types::stack::{
    Deployed, Distribution, Language, Layer, META_LAYERS, META_RUNTIMES, META_VERSION_SETTINGS, Runtime,
    version_settings,
};
use types::{ApiError, Code, Digest};

use crate::context::Context;
use crate::core::stack::{self, STACK_SETTING};
use crate::limits::LAYER_IDLE_TIMEOUT;
use crate::output::Output;
use crate::pipeline::Pipeline;

/// The stack that a build uses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stack {
    pub(crate) generation: u64,
    pub(crate) distribution: Distribution,
}

impl Pipeline<'_> {
    pub(crate) fn current_slug(&self) -> Result<Option<Artifact>, ApiError> {
        self.artifact_of(self.current.as_ref())
    }

    /// The artifact that a preview's parent runs. The first build of the preview reuses its layers and its runtime versions.
    pub(crate) fn parent_slug(&self) -> Result<Option<Artifact>, ApiError> {
        let Some(parent) = self.context.app.trusting_parent() else { return Ok(None) };
        let controller = &self.context.builder.controller;
        match controller.call_query(&endpoints::APP_RELEASE, &[parent.as_str()], &[("values", "no")], &()) {
            Err(error) if error.is_not_found() => Ok(None),
            release => self.artifact_of(Some(&release?)),
        }
    }

    pub(crate) fn artifact_of(&self, release: Option<&Release>) -> Result<Option<Artifact>, ApiError> {
        let id = release.and_then(|release| release.artifacts.first());
        Ok(id.map(|id| self.context.builder.controller.call(&endpoints::ARTIFACT, &[id.as_str()], &())).transpose()?)
    }

    pub(crate) fn distribution(&self, slug: Option<&Artifact>, env: &Map) -> Result<Distribution, ApiError> {
        let distribution = stack::distribution(slug, env)?;
        if distribution != Distribution::CURRENT {
            let current = Distribution::CURRENT.as_str();
            self.output.detail(&format!(
                "This app keeps the PHP of the host's distribution; `slipway env set {STACK_SETTING}={current}` moves it"
            ));
        }
        Ok(distribution)
    }

    /// The version settings that a slug's build had, and did not read.
    fn ignored_settings(&self, slug: &Artifact, env: &Map) -> Vec<String> {
        let names = Language::ALL.into_iter().flat_map(version_settings).filter(|name| env.contains_key(**name));
        let mut names = Vec::from_iter(names.map(|name| (*name).to_owned()));
        if names.is_empty() || slug.meta.contains_key(META_VERSION_SETTINGS) {
            return Vec::new();
        }
        // Without the release of that build, every one of them may be as old as the slug.
        let controller = &self.context.builder.controller;
        let release = |built: &BuiltTree| controller.call(&endpoints::RELEASE, &[built.release.as_str()], &()).ok();
        if let Some(release) = self.state.built.as_ref().and_then(release) {
            names.retain(|name| release.env.get(name) == env.get(name));
        }
        names
    }

    /// Describes the running slug to the build job.
    pub(crate) fn deployed(&self, slug: Option<&Artifact>, env: &Map) -> Result<Deployed, ApiError> {
        let Some(slug) = slug.filter(|slug| slug.meta.contains_key(META_LAYERS)) else {
            return Ok(Deployed::default());
        };
        let has_web =
            self.current.iter().flat_map(|release| release.processes.keys()).any(|kind| kind.as_str() == "web");
        let deployed = Deployed {
            has_web: Some(has_web),
            ignored_settings: self.ignored_settings(slug, env),
            ..Deployed::default()
        };
        if let Some(names) = slug.meta.get(META_RUNTIMES) {
            return Ok(Deployed { runtimes: names.split(',').filter_map(Runtime::parse).collect(), ..deployed });
        }
        let host = self.context.builder.host.clone().timeout(Some(LAYER_IDLE_TIMEOUT));
        let mut runtimes = Vec::new();
        for (digest, package, language) in stack::packaged_languages(slug) {
            match host.call(&host_api::STACK_LAYER, &[digest.as_str()], &()).map_err(ApiError::from) {
                Ok(layer) => runtimes
                    .extend(layer.packages.get(package).and_then(|version| stack::packaged_series(language, version))),
                Err(error) if error.code == Code::NotFound => self
                    .output
                    .warn(&format!("the app's version of {} is unknown: no host has its layer", language.title())),
                Err(error) => return Err(error),
            }
        }
        Ok(Deployed { runtimes, ignored_versions: true, ..deployed })
    }

    /// Returns the digests of these layers. The host creates the missing ones, and its progress is printed.
    pub(crate) fn stack_layers(&mut self, layers: &[Layer], stack: Stack) -> Result<Vec<Digest>, ApiError> {
        stack.layers(layers, self.context, self.output, &mut self.phases)?.into_iter().collect()
    }
}

impl Stack {
    /// The stack of the cluster's current generation.
    pub(crate) fn current(context: &Context<'_>) -> Result<Stack, ApiError> {
        let generation = context.builder.controller.call(&endpoints::STACK, &[], &())?.generation;
        Ok(Stack { generation, distribution: Distribution::CURRENT })
    }

    /// Returns the digest of one layer, which the host creates if it is missing.
    pub(crate) fn layer(
        self,
        layer: &Layer,
        context: &Context<'_>,
        output: &Output<'_>,
        phases: &mut Phases,
    ) -> Result<Digest, ApiError> {
        self.layers(std::slice::from_ref(layer), context, output, phases)?.remove(0)
    }

    /// Returns the digest of each layer. The host creates the missing ones side by side.
    pub(crate) fn layers(
        self,
        layers: &[Layer],
        context: &Context<'_>,
        output: &Output<'_>,
        phases: &mut Phases,
    ) -> Result<Vec<Result<Digest, ApiError>>, ApiError> {
        let builder = context.builder;
        let host = match builder.host.call(&host_api::BUILD_SETTINGS, &[], &())?.reserved_host {
            Some(host) => rpc::Client::socket(&api::paths::host_socket_of(&builder.options.run_dir, &host)),
            None => builder.host.clone(),
        };
        let host = host.timeout(Some(LAYER_IDLE_TIMEOUT));
        let names = Vec::from_iter(layers.iter().map(Layer::to_string));
        let app = context.app.preview.as_ref().map_or(&context.app.id, |preview| &preview.parent).clone();
        // The host may be silent for minutes. It finishes a layer for the next build even if this one is cancelled.
        let create = move |sender: &SyncSender<_>| {
            let query = [
                ("generation", &*self.generation.to_string()),
                ("distribution", self.distribution.as_str()),
                ("app", app.as_str()),
            ];
            let one = |at: usize| match host.lines(&host_api::STACK, &[&names[at]], &query, &()) {
                Ok(mut lines) => drop(lines.try_for_each(|line| sender.send((at, line)).ok())),
                Err(error) => drop(sender.send((at, Err(error)))),
            };
            std::thread::scope(|scope| {
                for at in 0..names.len() {
                    let one = &one;
                    if os::thread::scoped(scope, "layer", move || one(at)).is_err() {
                        one(at);
                    }
                }
            });
        };
        let missing = |layer: &Layer| format!("the host did not create the layer {}", layer.label());
        let mut made = Vec::from_iter(layers.iter().map(|layer| Err(ApiError::new(Code::LayerFailed, missing(layer)))));
        let (mut started, mut announced) = (Some(clock::now()), BTreeSet::new());
        context.cancel.follow("layers", create, &mut |(at, progress)| {
            match progress {
                Ok(StackProgress::Step(step)) => {
                    if announced.insert(at) {
                        let title = format!("Creating the stack layer {}", layers[at].label());
                        started.take().into_iter().for_each(|started| phases.enter(started, &title));
                        output.step(&format!("{title} (only the first time)"));
                    }
                    output.detail(&step);
                }
                Ok(StackProgress::Ready(layer)) => made[at] = Ok(layer.digest),
                Err(error) => made[at] = Err(error.into()),
            }
            Ok(())
        })?;
        Ok(made)
    }
}

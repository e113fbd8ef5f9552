//! The state of one build. Each step adds its methods in its own module, and `run` calls them in order.

use std::collections::BTreeSet;

use api::phases::Phases;
use os::clock;
use types::app::{Map, Release};
use types::manifest::META_IMPORTED;

use crate::context::Context;
use crate::core::choice::Method;
use crate::core::secrets::Secrets;
use crate::output::Output;
use crate::source::{BuildOption, BuildState, Revision, Source};

pub(crate) struct Pipeline<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) output: &'a Output<'a>,
    pub(crate) source: &'a mut dyn Source,
    pub(crate) revision: Revision,
    pub(crate) state: BuildState,
    pub(crate) options: BTreeSet<BuildOption>,
    /// The current release at the start of the build.
    pub(crate) current: Option<Release>,
    pub(crate) phases: Phases,
    pub(crate) secrets: Secrets,
    /// The builder and the config variables, once they are known.
    pub(crate) chosen: Option<(Method, Map)>,
}

impl Pipeline<'_> {
    pub(crate) fn enter(&mut self, phase: &str) {
        self.phases.enter(clock::now(), phase);
    }

    /// Whether the app has never been deployed.
    pub(crate) fn is_first(&self) -> bool {
        self.current.as_ref().is_none_or(|release| release.artifacts.is_empty())
    }

    /// Whether the app needs its first-time setup. An imported app already has a database, which a setup script would empty.
    pub(crate) fn is_new(&self) -> bool {
        self.is_first() && !self.context.app.meta.contains_key(META_IMPORTED)
    }
}

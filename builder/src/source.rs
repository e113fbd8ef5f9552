//! The interface between the pipeline and the origin of the source code.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;

use api::controller::{BuildCache, BuildResult, BuiltTree, CachedStep};
use rpc::Client;
use types::app::Map;
use types::stack::Layer;
use types::{ApiError, AppName};

use crate::output::Output;

/// The files to build, and storage for the state that one build leaves for the next.
pub trait Source {
    /// Reads a file by its path from the root. Returns `None` if it does not exist. Long files may be truncated.
    ///
    /// # Errors
    /// If the source cannot be read.
    fn file(&self, path: &str) -> Result<Option<Vec<u8>>, ApiError>;

    /// The names in a directory, which is empty or ends with `/`. There are none if it does not exist.
    fn names(&self, directory: &str) -> Vec<String>;

    /// Opens a tar stream of all files, once for each build job. An incomplete stream must end in a read error.
    ///
    /// # Errors
    /// If the source cannot be read.
    fn archive(&self) -> Result<Box<dyn Read + Send>, ApiError>;

    /// Stores the state at the end of a build.
    ///
    /// # Errors
    /// An error is shown as a warning, and does not fail the build.
    fn save(&mut self, state: &BuildState, outcome: Outcome) -> Result<(), ApiError>;

    /// Builds some of the files in another app, for the same client.
    ///
    /// # Errors
    /// If the build does not start.
    fn build_service(&self, build: ServiceBuild<'_>, output: &Output<'_>) -> Result<BuildResult, ApiError>;
}

/// The build of one service of a project.
pub struct ServiceBuild<'a> {
    /// Its app.
    pub app: AppName,
    /// The controller, with the permissions that the project is deployed with.
    pub controller: Client,
    /// A tar of its files.
    pub archive: File,
    /// A one-line description.
    pub subject: &'a str,
    /// The release with its settings.
    pub release: &'a str,
    /// The user's options.
    pub options: BTreeSet<BuildOption>,
}

/// Identifies one version of the source.
#[derive(Clone, Debug, Default)]
pub struct Revision {
    /// The commit ID. Builds see it as `SOURCE_VERSION`.
    pub commit: String,
    /// A digest of the files. A tree that is already running is not built again.
    pub tree: String,
    /// A one-line description.
    pub subject: String,
    /// The branch that points to the commit once it is deployed. An upload has none.
    pub branch: Option<String>,
    /// The commit of each submodule, by path.
    pub submodules: Map,
}

/// The state that one build of an app leaves for the next.
#[derive(Clone, Debug, Default)]
pub struct BuildState {
    /// The pinned version of each buildpack URL.
    pub pins: Map,
    /// The stack layers of the last build. The next build starts on them.
    pub layers: Vec<Layer>,
    /// The saved build cache.
    pub cache: Option<BuildCache>,
    /// The layer cache of Dockerfile builds.
    pub steps: Vec<CachedStep>,
    /// The last tree that was built, unless the app changed during its build.
    pub built: Option<BuiltTree>,
    /// The ids of the notes that applied to the last successful build.
    pub notes: BTreeSet<String>,
}

/// The result of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Its release is the current one.
    Deployed,
    /// It failed or was cancelled, or no deployment was requested.
    NotDeployed,
}

/// Changes how caches are used, or how the result is deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BuildOption {
    /// Build with the cache.
    Rebuild,
    /// Build with an empty cache.
    NoCache,
    /// Fetch the latest version of each buildpack URL.
    UpdateBuildpacks,
    /// Deploy the services of a project that were rolled back too.
    EndHolds,
    /// Deploy and keep the release even if it answers worse than the running one.
    AcceptWorse,
}

impl BuildOption {
    /// Whether it asks for a build of a tree that is already running.
    #[must_use]
    pub fn forces_build(self) -> bool {
        self != BuildOption::AcceptWorse
    }
}

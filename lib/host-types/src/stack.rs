//! The stack: layer names, and the request and reply formats of builds.
//!
//! A root file system is a list of layers, lowest first. `run` is the base; above it come compilers, runtimes and an
//! app's own packages. The build job inspects the source and reports the layers that it needs. Its caller builds them
//! and restarts the job on top of them.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Map;

mod layer;
mod postgres;
mod runtime;
#[cfg(test)]
mod tests;
mod updates;

pub use layer::{Distribution, Layer, META_DISTRIBUTION, PACKAGES_MAX, Packages};
pub use postgres::PostgresServer;
pub use runtime::{Language, META_RUNTIMES, RUNTIMES_DIR, Runtime, Version};
pub use updates::{LayerUpdates, PackageUpdate};

/// The user and the group that builds and apps run as, inside their user namespace; `app` in the `run` layer.
pub const APP_UID: u32 = 1000;

/// Where the cache volume of an app is mounted in its build job.
pub const CACHE_DIR: &str = "/cache";

/// The slug's location in a job. Without the slash, it is the only top-level directory of the slug's tar.
pub const APP_DIR: &str = "/app";

/// The value of `STACK` for buildpacks.
pub const STACK: &str = "slipway";

/// The metadata key of a slug that lists the names of its stack layers, separated by commas. Other clusters have
/// different layers under those names.
pub const META_LAYERS: &str = "stack.layers";

/// The metadata key of a slug that lists the [`SlugLayer::content`] of each of its own layers, separated by commas.
pub const META_CONTENTS: &str = "slug.contents";

/// The metadata key of a slug whose build read the [`version_settings`].
pub const META_VERSION_SETTINGS: &str = "stack.version-settings";

/// The metadata key of a rebased slug with the id of the artifact that its build made.
pub const META_REBASED_FROM: &str = "stack.rebased-from";

/// The metadata key of a release with the id of the release whose code and settings it keeps. While that one is the app's current
/// release, the release command does not run again.
pub const META_REBASES: &str = "stack.rebases";

/// The maximum number of a slug's own layers.
pub const SLUG_LAYERS_MAX: usize = 4;

/// The config variable that names the app's directory in its repository.
pub const APP_DIR_SETTING: &str = "SLIPWAY_APP_DIR";

/// The config variable that replaces the command of `web`.
pub const START_COMMAND: &str = "SLIPWAY_START_COMMAND";

/// The config variable with a command that builds the app.
pub const BUILD_COMMAND: &str = "SLIPWAY_BUILD_COMMAND";

/// The config variable that chooses the builder: `dockerfile` or `buildpacks`.
pub const BUILDER: &str = "SLIPWAY_BUILDER";

/// The config variable with the path of the Dockerfile in the repository.
pub const DOCKERFILE: &str = "SLIPWAY_DOCKERFILE";

/// The config variable with the directory of the repository that is the build context.
pub const BUILD_CONTEXT: &str = "SLIPWAY_BUILD_CONTEXT";

/// The config variable with the stage of the Dockerfile to build.
pub const BUILD_TARGET: &str = "SLIPWAY_BUILD_TARGET";

/// The pin of an app whose slugs lose the JavaScript packages that it does not depend on.
pub const PIN_PRUNED: &str = "pruned";

/// The config variable that makes a Dockerfile build ignore the Procfile.
pub const NO_PROCFILE: &str = "SLIPWAY_NO_PROCFILE";

/// The start of the config variables that are build arguments. The rest is the argument's name.
pub const BUILD_ARG_PREFIX: &str = "SLIPWAY_BUILD_ARG_";

/// The config variable that lists Debian packages.
pub const PACKAGES: &str = "SLIPWAY_PACKAGES";

/// The config variable with logins for private git servers, each as `USER:TOKEN@HOST`.
pub const GIT_LOGINS: &str = "SLIPWAY_GIT_LOGINS";

/// The metadata key of a slug with the commands of its process types, in the form of a Procfile. It is only for display.
pub const META_COMMANDS: &str = "slug.commands";

/// The config variable with the repository's URL, from which the relative URLs of submodules start.
pub const GIT_ORIGIN: &str = "SLIPWAY_GIT_ORIGIN";

/// The config variables that choose a language's version, in order of precedence. Messages name the first.
#[must_use]
pub const fn version_settings(language: Language) -> &'static [&'static str] {
    match language {
        Language::Python => &["PYTHON_VERSION"],
        Language::Nodejs => &["NODE_VERSION"],
        Language::Ruby => &["RUBY_VERSION"],
        Language::Go => &["GO_VERSION", "GOVERSION"],
        Language::Java => &["JAVA_VERSION"],
        Language::Rust => &["RUST_VERSION"],
        Language::Bun => &["BUN_VERSION"],
        Language::Deno => &["DENO_VERSION"],
    }
}

/// Whether only a build reads this config variable.
#[must_use]
pub fn is_build_setting(name: &str) -> bool {
    let of_buildpacks = [BUILD_COMMAND, PACKAGES, "SLIPWAY_LOCALES", "SLIPWAY_STACK"];
    let of_dockerfiles = [DOCKERFILE, BUILD_CONTEXT, BUILD_TARGET, NO_PROCFILE];
    [APP_DIR_SETTING, BUILDER, GIT_LOGINS, GIT_ORIGIN, "SLIPWAY_START_TIMEOUT"]
        .iter()
        .chain(&of_buildpacks)
        .chain(&of_dockerfiles)
        .any(|one| *one == name)
        || name.starts_with(BUILD_ARG_PREFIX)
        || Language::ALL.into_iter().flat_map(version_settings).any(|one| *one == name)
}

/// The files that make a buildpack build an app, the most telling first.
pub const BUILDPACK_FILES: &str = ".buildpacks requirements.txt Pipfile pyproject.toml setup.py go.mod Cargo.toml Gemfile pom.xml \
    gradlew build.gradle build.gradle.kts composer.json index.php package.json deno.json deno.jsonc deno.lock Staticfile \
    static.json .static index.html public/index.html main.go main.ts";

/// The app's directory in its repository with a final `/`, or nothing for the top.
///
/// # Errors
/// If the setting leads out of the repository, or has characters that configuration files would read as syntax.
pub fn app_dir(env: &Map) -> Result<String, String> {
    let text = env.get(APP_DIR_SETTING).map_or("", |text| text.trim());
    let parts = text.split(['/', '\\']).filter(|part| !matches!(*part, "" | "."));
    let is_plain = |part: &str| part != ".." && part.chars().all(|c| c.is_alphanumeric() || " ._-@+".contains(c));
    match parts.clone().all(is_plain) {
        true => Ok(parts.flat_map(|part| [part, "/"]).collect()),
        false => {
            Err(alloc::format!("{APP_DIR_SETTING}={text:?} is not a directory of the repository, such as apps/web"))
        }
    }
}

/// Whether an app's config variables allow it to have no `web` process.
#[must_use]
pub fn may_lack_web(env: &Map) -> bool {
    env.get("SLIPWAY_NO_WEB").is_some_and(|value| !value.is_empty() && crate::units::switch(value) != Ok(false))
}

/// The program that a line of output reports as missing, in the words of a shell or of a language's library. Some of those
/// words also fit a missing data file.
#[must_use]
pub fn missing_program(line: &str) -> Option<&str> {
    const AFTER_NAME: [&str; 5] =
        [": command not found", ": not found", ": executable file not found", " enoent", " was not found"];
    const BEFORE_NAME: [&str; 4] =
        ["cannot run program ", "no such file or directory: ", "no such file or directory - ", "can't find "];
    fn name(word: &str) -> Option<&str> {
        // `[NAME]` stands for a masked value.
        if word.split('[').skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')) {
            return None;
        }
        let word = word.trim_matches(|c: char| !c.is_ascii_alphanumeric() && !"+/_".contains(c));
        let word = ["/usr/bin/", "/bin/"].iter().find_map(|dir| word.strip_prefix(dir)).unwrap_or(word);
        let is_name = word.starts_with(|c: char| c.is_ascii_alphanumeric())
            && word.len() <= 40
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "+-._".contains(c));
        is_name.then_some(word)
    }
    let lower = line.to_ascii_lowercase();
    let next = |text: &&str| name(line[lower.find(text)? + text.len()..].split_whitespace().next()?);
    let previous = |text: &&str| name(line[..lower.find(text)?].split_whitespace().next_back()?);
    let of_runner =
        || previous(&": no such file or directory").filter(|_| lower.contains("env: ") || lower.contains("make"));
    let found =
        BEFORE_NAME.iter().find_map(next).or_else(|| AFTER_NAME.iter().find_map(previous)).or_else(of_runner)?;
    // That word is seldom the program.
    (found != "file" || [": file: ", "'file'", "\"file\""].iter().any(|text| lower.contains(text))).then_some(found)
}

/// The production databases of a Rails app whose `config/database.yml` still has the login that the generator wrote. Rails applies
/// `DATABASE_URL` to the primary database only, so the others cannot connect without variables of their own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RailsDatabases {
    /// The variable with the password of that login. An app that sets it does use the login.
    pub password_variable: String,
    /// The names of the databases besides the primary, such as `cache`.
    pub secondary: Vec<String>,
}

impl RailsDatabases {
    /// The path of the file in the app.
    pub const FILE: &'static str = "config/database.yml";

    /// Parse the file. It is a template, so it is read by lines, and not as YAML. `None` if it has another login.
    #[must_use]
    pub fn parse(text: &str) -> Option<RailsDatabases> {
        let lines = text.lines().map(|line| crate::text::uncommented(line).trim_end());
        let lines = lines.filter(|line| !line.is_empty() && !line.trim_start().starts_with('#'));
        let section = lines.skip_while(|line| !line.starts_with("production:")).skip(1);
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        let mut password_variable = None;
        let mut secondary = Vec::new();
        for line in section.take_while(|line| line.starts_with(' ')) {
            let (key, value) = line.trim_start().split_once(':').unwrap_or_default();
            let value = value.trim();
            match key {
                "url" | "host" | "socket" | "replica" => return None,
                "username" if value.contains("<%") => return None,
                "password" => {
                    let variable = value.split(|c| !is_name(c)).find(|word| word.ends_with("_DATABASE_PASSWORD"));
                    password_variable = Some(variable?.into());
                }
                "" | "primary" | "variables" => {}
                _ if line.starts_with("   ") || !key.chars().all(is_name) => {}
                _ if value.is_empty() || value.starts_with('&') => secondary.push(key.into()),
                _ => {}
            }
        }
        let has_primary = text.lines().any(|line| line.starts_with("  primary:"));
        secondary.retain(|_| has_primary);
        Some(RailsDatabases { password_variable: password_variable?, secondary })
    }
}

macro_rules! layers {
    ($($(#[$doc:meta])* $layer:ident = $text:literal, $on:expr;)*) => {
        /// A layer with a fixed recipe. Those of the distribution's own languages are for slugs that were built on them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        pub enum LayerName {
            $($(#[$doc])* #[serde(rename = $text)] $layer,)*
        }

        impl LayerName {
            /// Every layer there is.
            pub const ALL: [LayerName; [$($text),*].len()] = [$(LayerName::$layer),*];

            /// The layer's name in directories, manifests and output.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(LayerName::$layer => $text,)*
                }
            }

            /// The layer that this one is built on.
            #[must_use]
            pub const fn on(self) -> Option<LayerName> {
                use LayerName::*;
                match self {
                    $($layer => $on,)*
                }
            }
        }
    };
}

layers! {
    /// The base of everything: a shell, the C library, certificates, time zones.
    Run = "run", None;
    /// Compilers, git and other build tools.
    Build = "build", Some(Run);
    /// The libraries whose headers `build` has, for programs that are linked with them.
    Libraries = "libraries", Some(Run);
    /// The Python interpreter.
    Python = "python", Some(Run);
    /// pip.
    PythonBuild = "python-build", Some(Python);
    /// Python's headers and virtual environment support.
    PythonDev = "python-dev", Some(PythonBuild);
    /// Node.js and npm.
    Nodejs = "nodejs", Some(Run);
    /// The Go toolchain, needed only at build time.
    Go = "go", Some(Run);
    /// The Rust toolchain, needed only at build time.
    Rust = "rust", Some(Build);
    /// Ruby and Bundler.
    Ruby = "ruby", Some(Run);
    /// The headers of Ruby.
    RubyDev = "ruby-dev", Some(Ruby);
    /// The Java runtime.
    Java = "java", Some(Run);
    /// The Java compiler and Maven.
    JavaBuild = "java-build", Some(Java);
    /// nginx.
    Static = "static", Some(Run);
    /// PHP with the usual extensions, Composer and Apache.
    Php = "php", Some(Static);
    /// git and an SSH server, for the git receiver itself.
    Git = "git", Some(Run);
    /// The distribution's own PostgreSQL and its pool, for datastores that were created on it.
    Postgres = "postgres", Some(Run);
    /// The connection pool of a [`PostgresServer`].
    Pgbouncer = "pgbouncer", Some(Run);
    /// Redis, for datastores.
    Redis = "redis", Some(Run);
    /// MariaDB, for datastores.
    Mysql = "mysql", Some(Run);
    /// Python and pip, for the client that installs runtimes.
    Installer = "installer", Some(Run);
    /// apt and mmdebstrap, which build the other layers.
    Tools = "tools", None;
    /// restic, which hosts run for backups.
    Restic = "restic", None;
}

impl LayerName {
    /// Whether only hosts use it. Such a layer is unpacked without apt, and has its own C library.
    #[must_use]
    pub const fn is_for_hosts(self) -> bool {
        matches!(self, LayerName::Tools | LayerName::Restic)
    }

    /// The layer of this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<LayerName> {
        LayerName::ALL.into_iter().find(|layer| layer.as_str() == text)
    }
}

impl fmt::Display for LayerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The first input of a build job: one line of JSON. It is followed by the saved cache, if any, and the source tar.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildRequest {
    /// The app's name, for messages.
    #[serde(default)]
    pub app: String,
    /// The app's config variables. They reach buildpacks as files in `ENV_DIR` and nothing else.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The commit, given to buildpacks as `SOURCE_VERSION`.
    #[serde(default)]
    pub source_version: String,
    /// Names this build in messages, given to buildpacks as `REQUEST_ID`.
    #[serde(default)]
    pub build: String,
    /// The id of each note that an earlier build has shown. The build does not print those.
    #[serde(default, skip_serializing_if = "alloc::collections::BTreeSet::is_empty")]
    pub known_notes: alloc::collections::BTreeSet<String>,
    /// The commit of each submodule, by path.
    #[serde(default)]
    pub submodules: Map,
    /// The URL of the connected repository, from which the relative URLs of submodules start. [`GIT_ORIGIN`] overrides it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// Whether to build nothing, and only fetch the submodules. The reply is followed by one tar with the source and them.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub only_submodules: bool,
    /// A repository to fetch, as `URL[#NAME]`, instead of building. The reply has its commit as the pin `commit`, and is followed
    /// by one tar with its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_fetch: Option<String>,
    /// Whether `environments.review` of `app.json` applies.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_preview: bool,
    /// The version that each buildpack URL resolved to when first used: a commit, or the SHA-256 of an archive.
    #[serde(default)]
    pub pins: Map,
    /// The [`SlugLayer::content`] of layers that are stored already.
    #[serde(default)]
    pub known_layers: Vec<String>,
    /// The initial content of the cache.
    #[serde(default)]
    pub cache: CacheStart,
    /// The [`Built::cache_mark`] of the saved cache, or empty if there is none. When absent, caches are not saved.
    #[serde(default)]
    pub cache_mark: Option<String>,
    /// The layers of the job's root, lowest first.
    #[serde(default)]
    pub layers: Vec<Layer>,
    /// The [optional](BuildFailure::optional) layers that an earlier job of this build requested, and that could not be created.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<Layer>,
    /// The release that is deployed, if any.
    #[serde(default)]
    pub deployed: Deployed,
    /// The build's limits.
    #[serde(default)]
    pub limits: BuildLimits,
}

/// The facts about an app's current release that a build needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Deployed {
    /// The runtimes that it was built with.
    pub runtimes: Vec<Runtime>,
    /// Whether it was built with the distribution's languages, regardless of the versions it requested.
    pub ignored_versions: bool,
    /// The [`version_settings`] that had their present values when it was built without regard to them.
    pub ignored_settings: Vec<String>,
    /// Whether it has a process type `web`; absent before the first push.
    pub has_web: Option<bool>,
    /// Whether a version that this build requested is unavailable.
    pub lacks_version: bool,
    /// Whether a package that this build requested is unavailable.
    pub lacks_package: bool,
}

/// The initial content of a build's cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CacheStart {
    /// The cache left by the last build on this host.
    #[default]
    Local,
    /// An empty cache.
    Empty,
    /// The cache saved by another host: a compressed tar of this many bytes.
    Saved(u64),
}

/// The limits of a build.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildLimits {
    /// The timeout, in seconds.
    pub seconds: u64,
    /// The total bytes that the build may write to its root and its cache. Up to a quarter is retained for the next
    /// build.
    pub disk_bytes: u64,
    /// The maximum size of the slug's files, in bytes.
    pub slug_bytes: u64,
}

impl Default for BuildLimits {
    /// A cold build of a large program on two cores can take more than ten minutes.
    fn default() -> BuildLimits {
        BuildLimits { seconds: 30 * 60, disk_bytes: 12 << 30, slug_bytes: 2 << 30 }
    }
}

/// A layer of a slug: its dependencies, or the rest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SlugLayer {
    /// A description of its content, for display.
    pub name: String,
    /// The SHA-256 of its names, modes and contents. Times do not count, so the same tree is the same layer.
    pub content: String,
}

/// The first output of a build job: one line of JSON. `Built` is followed by compressed tars: each layer that is not
/// stored yet, and then the cache if it has a new mark.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BuildReply {
    /// The build succeeded.
    Built(Built),
    /// The build failed.
    Failed(BuildFailure),
}

/// The result of a successful build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Built {
    /// Commands by process type: the Procfile's over the buildpacks' defaults.
    pub process_types: BTreeMap<String, String>,
    /// Default config variables from buildpacks. The app's own variables override them.
    #[serde(default)]
    pub default_env: BTreeMap<String, String>,
    /// The display names of the buildpacks used, in order, e.g. `Python`.
    pub buildpacks: Vec<String>,
    /// The layers below the slug in the root of a run job, lowest first.
    pub layers_run: Vec<Layer>,
    /// The runtimes that built it.
    #[serde(default)]
    pub runtimes: Vec<Runtime>,
    /// The notes that apply to the app, including the known ones that were not printed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The build's phases, in order. Their durations add up to `total_millis`.
    pub phases: Vec<BuildPhase>,
    /// Milliseconds from the first byte of input to this reply.
    pub total_millis: u64,
    /// Bytes of the source's files.
    pub source_bytes: u64,
    /// Bytes of the slug's files.
    pub slug_bytes: u64,
    /// The number of files in the slug.
    pub slug_files: u64,
    /// The slug's own layers, lowest first.
    pub layers: Vec<SlugLayer>,
    /// The version that each buildpack URL resolved to.
    pub pins: Map,
    /// A rough fingerprint of the cache, if it has changed enough to be worth saving.
    pub cache_mark: Option<String>,
}

/// A phase of a build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildPhase {
    /// A description, e.g. `Installing dependencies`.
    pub name: String,
    /// The duration, in milliseconds.
    pub millis: u64,
    /// The cache result, e.g. `hit: requirements unchanged`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<String>,
}

/// The result of a failed build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BuildFailure {
    /// A stable error code, e.g. `compile-failed`.
    pub code: String,
    /// A human-readable description.
    pub message: String,
    /// All layers that the build needs, if it ran on different ones. Retry the build on these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub wants: Vec<Layer>,
    /// Those of the layers that the build chose without a request of the app. If one cannot be created, retry the build with it
    /// in [`BuildRequest::unavailable`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub optional: Vec<Layer>,
    /// The phases up to the failure. Empty if the build only asks for its first layers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub phases: Vec<BuildPhase>,
}

impl From<BuildFailure> for crate::ApiError {
    fn from(failure: BuildFailure) -> crate::ApiError {
        // Builds write error codes with dashes.
        let fault = crate::Fault::parse(&failure.code.replace('-', "_"));
        fault.unwrap_or(crate::Fault::BuildFailed).error(failure.message)
    }
}

//! Artifacts and images: the content that jobs run.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Map;
use crate::id::{AppId, ArtifactId, Digest};

/// Immutable content: the layers of a root file system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Artifact {
    /// The unique id.
    pub id: ArtifactId,
    /// The type of content.
    #[serde(rename = "type")]
    pub kind: ArtifactKind,
    /// The layer digests, lowest first.
    pub layers: Vec<Digest>,
    /// Size in bytes of the artifact's own content, excluding stack layers.
    #[serde(default)]
    pub size: u64,
    /// The image configuration, if the artifact is an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
    /// Arbitrary metadata.
    #[serde(default)]
    pub meta: Map,
    /// The apps that the artifact was created for or used by. Anyone who can deploy one of them can use it. Returned
    /// only to cluster admins.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub apps: BTreeSet<AppId>,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
}

/// This machine's architecture, as Debian and images name it.
pub const ARCHITECTURE: &str = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };

/// The metadata key with the architecture that an artifact was made for. Without it, that is `amd64`.
pub const META_ARCHITECTURE: &str = "architecture";

/// Record this machine's architecture in the metadata of a new artifact, unless that names one.
#[must_use]
pub fn made_here(mut meta: Map) -> Map {
    if ARCHITECTURE != "amd64" {
        meta.entry(META_ARCHITECTURE.into()).or_insert_with(|| ARCHITECTURE.into());
    }
    meta
}

/// The metadata key of an image that a push built. Its value is the path of the Dockerfile.
pub const META_DOCKERFILE: &str = "dockerfile";

impl Artifact {
    /// The architecture that it was made for.
    #[must_use]
    pub fn architecture(&self) -> &str {
        self.meta.get(META_ARCHITECTURE).map_or("amd64", String::as_str)
    }

    /// The warning for an app that has this artifact on hosts of another architecture. Stack layers are built again by themselves.
    #[must_use]
    pub fn rebuild_warning(&self, app: &str, hosts: &str) -> Option<String> {
        let (what, remedy) = match &self.image {
            _ if self.architecture() == hosts || self.own_layers().is_empty() => return None,
            Some(image) if self.is_named_image() => {
                (alloc::format!("the image {} of {app}", image.name), "deploy that image again")
            }
            _ => (alloc::format!("the build of {app}"), "push its source again"),
        };
        Some(alloc::format!(
            "{what} is for {}, and the hosts are {hosts}, where its compiled programs cannot run: {remedy}",
            self.architecture()
        ))
    }

    /// Whether it is an image that was pulled or imported. One that a push built lasts only as long as its releases.
    #[must_use]
    pub fn is_named_image(&self) -> bool {
        let is_derived = [META_DOCKERFILE, crate::container::META_FILES].iter().any(|key| self.meta.contains_key(*key));
        self.kind == ArtifactKind::Image && !is_derived
    }

    /// The id of the artifact that its build made. A rebase keeps it.
    #[must_use]
    pub fn build_id(&self) -> &str {
        self.meta.get(crate::stack::META_REBASED_FROM).map_or(self.id.as_str(), String::as_str)
    }

    /// The layers stored in the blob store. Any layers below them are stack layers, which hosts build.
    #[must_use]
    pub fn own_layers(&self) -> &[Digest] {
        match self.kind {
            ArtifactKind::Image => &self.layers,
            ArtifactKind::Slug => {
                let own = self.meta.get(crate::stack::META_CONTENTS).map_or(1, |contents| contents.split(',').count());
                &self.layers[self.layers.len().saturating_sub(own)..]
            }
            ArtifactKind::Stack | ArtifactKind::System => &[],
        }
    }

    /// The stack layers below the artifact's own layers.
    #[must_use]
    pub fn stack_layers(&self) -> &[Digest] {
        &self.layers[..self.layers.len() - self.own_layers().len()]
    }
}

/// The type of an artifact.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ArtifactKind {
    /// A built app on top of its stack layers.
    Slug,
    /// Only stack layers, for builds and system jobs.
    Stack,
    /// The platform's own binary in an empty root.
    System,
    /// An OCI image: a whole root file system with its own command.
    Image,
}

/// The name and run configuration of an OCI image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Image {
    /// The name it was pulled or imported as, e.g. `nginx:1.27`.
    pub name: String,
    /// The digest of its manifest.
    pub digest: Digest,
    /// The source of the image.
    #[serde(default)]
    pub origin: ImageOrigin,
    /// The entry point, which precedes `command`.
    #[serde(default)]
    pub entrypoint: Vec<String>,
    /// The default arguments, or the whole command if there is no entry point.
    #[serde(default)]
    pub command: Vec<String>,
    /// The image's environment. A release's variables override it.
    #[serde(default)]
    pub env: Map,
    /// The working directory; `/` if empty.
    #[serde(default)]
    pub working_dir: String,
    /// The user id.
    #[serde(default)]
    pub uid: u32,
    /// The group id.
    #[serde(default)]
    pub gid: u32,
    /// Supplementary group ids.
    #[serde(default)]
    pub groups: Vec<u32>,
    /// The number of the stop signal. Default: SIGTERM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<u8>,
    /// The exposed TCP ports, lowest first.
    #[serde(default)]
    pub ports: Vec<u16>,
    /// The user as the image names it, e.g. `node` or `1000:1000`. Empty for root, and for images that were stored without it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// Whether `HOME` in `env` is the user's home directory, because the image does not set it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub has_default_home: bool,
    /// The directories that the image declares as volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The image's `HEALTHCHECK`, unless it has none or disables it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<ImageHealthcheck>,
    /// The shell for commands in shell form. Default: `/bin/sh -c`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shell: Vec<String>,
    /// The instructions that run at the start of a build on this image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_build: Vec<String>,
    /// The image's labels.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub labels: Map,
    /// The apps in which the name refers to this image. A caller that is limited to some apps always gets `apps`.
    #[serde(default)]
    pub scope: ImageScope,
    /// The digest that its tag had in the registry, if that is an index of several platforms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub index_digest: Option<Digest>,
    /// The layers that change `/etc/passwd` or `/etc/group`, if known. The next version's user is resolved without reading the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account_layers: Option<Vec<Digest>>,
}

/// The apps in which a name refers to an image, besides those that the image belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ImageScope {
    /// Stored without an app by a caller with access to all apps. The name holds wherever the caller may use the image.
    #[default]
    Operator,
    /// Stored by such a caller for an app. A caller that may use the image can also deploy it to others, but their builds ignore it.
    OperatorForApps,
    /// No other apps.
    Apps,
    /// All apps, and every caller may use the image. Only cluster admins can store one.
    Shared,
}

/// The health check of an image. A value of 0 means Docker's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImageHealthcheck {
    /// `CMD` and a program with its arguments, or `CMD-SHELL` and a command line.
    pub test: Vec<String>,
    /// The interval between attempts, in milliseconds.
    pub interval_ms: u64,
    /// The timeout of each attempt, in milliseconds.
    pub timeout_ms: u64,
    /// The time after the start in which failures do not count, in milliseconds.
    pub start_period_ms: u64,
    /// The interval between attempts during the start period, in milliseconds.
    pub start_interval_ms: u64,
    /// The number of consecutive failures that make a job unhealthy.
    pub retries: u32,
}

impl Image {
    /// An image that runs as root, with no other settings.
    #[must_use]
    pub fn new(name: String, digest: Digest, origin: ImageOrigin) -> Image {
        Image {
            name,
            digest,
            origin,
            entrypoint: Vec::new(),
            command: Vec::new(),
            env: Map::new(),
            working_dir: String::new(),
            uid: 0,
            gid: 0,
            groups: Vec::new(),
            stop_signal: None,
            ports: Vec::new(),
            user: String::new(),
            has_default_home: false,
            volumes: Vec::new(),
            healthcheck: None,
            shell: Vec::new(),
            on_build: Vec::new(),
            scope: ImageScope::Operator,
            index_digest: None,
            account_layers: None,
            labels: Map::new(),
        }
    }

    /// The image's default command line; empty if it defines none.
    #[must_use]
    pub fn args(&self) -> Vec<String> {
        self.entrypoint.iter().chain(&self.command).cloned().collect()
    }
}

/// The source of an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ImageOrigin {
    /// Pulled from the registry in its name, which may since have received a newer version.
    #[default]
    Registry,
    /// Imported from a file, or built from a Dockerfile.
    File,
}

//! Build steps: the jobs that run the instructions of a Dockerfile.
//!
//! A step is a tenant's job like any other. Its root is the layers that the build has so far, and its host turns the files that
//! it changes into the next layer.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// The directory of the platform's files in a step. It is below `/dev`, so that no image has or receives any of them.
pub const PLATFORM_DIR: &str = "/dev/.slipway";

/// The platform's binary in a step.
pub const BINARY: &str = "/dev/.slipway/slipway";

/// The directory of a build cache volume that holds the cache mounts.
pub const CACHE_MOUNTS_DIR: &str = "mounts";

/// The maximum number of mounts of one step.
pub const MOUNTS_MAX: usize = 32;

/// The settings that make a job a build step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BuildStep {
    /// The step's network.
    pub network: StepNetwork,
    /// Mounts whose contents do not become part of the layer.
    pub mounts: Vec<StepMount>,
    /// The size in bytes above which all of the app's cache mounts on the host are emptied first. Default: they are left alone.
    pub caches_bytes_max: Option<u64>,
}

/// The network of a build step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StepNetwork {
    /// The network of every tenant's job.
    #[default]
    Bridge,
    /// Only loopback.
    Loopback,
    /// Only loopback, and nothing is mounted on `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf`.
    None,
}

/// A mount of a build step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StepMount {
    /// The absolute path in the job.
    pub path: String,
    /// The content.
    pub source: StepSource,
    /// Whether writes are refused.
    #[serde(default)]
    pub read_only: bool,
}

/// The content of a mount of a build step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StepSource {
    /// A file or a directory of another root file system. Changes are discarded.
    Layers {
        /// The layers, lowest first.
        layers: Vec<Digest>,
        /// The path in those layers.
        path: String,
    },
    /// A directory in the app's build cache volume, which later builds on the same host see.
    Cache {
        /// The directory's name.
        name: Digest,
        /// The owner of a new directory.
        uid: u32,
        /// The group of a new directory.
        gid: u32,
        /// The mode of a new directory.
        mode: u32,
    },
    /// An empty directory in memory.
    Tmpfs {
        /// The size in bytes. Default: the job's memory limit.
        size_bytes: Option<u64>,
    },
    /// An empty file in memory, which the step fills with a secret.
    MemoryFile,
}

impl BuildStep {
    /// Whether it mounts a cache.
    #[must_use]
    pub fn has_caches(&self) -> bool {
        self.mounts.iter().any(|mount| matches!(mount.source, StepSource::Cache { .. }))
    }

    /// The layers that its mounts need.
    pub fn mounted_layers(&self) -> impl Iterator<Item = &Digest> {
        self.mounts.iter().flat_map(|mount| match &mount.source {
            StepSource::Layers { layers, .. } => layers.as_slice(),
            _ => &[],
        })
    }
}

/// The layer that a host made from a step's changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StepLayer {
    /// The SHA-256 of the compressed tar.
    pub digest: Digest,
    /// The SHA-256 of its names, owners, modes and contents. Times do not count.
    pub content: Digest,
    /// The number of entries. A layer without any is not kept.
    pub entries: u64,
    /// The bytes of its files.
    pub file_bytes: u64,
}

//! The settings of a container that a Compose service has beyond those of an ordinary process type.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::AppId;
use crate::job::DownReason;

/// The metadata key of an artifact whose only layer holds the files of [`Container::mounts`].
pub const META_FILES: &str = "compose.files";

/// The directory in that layer whose entries `0`, `1` and so on are mounted.
pub const FILES_DIR: &str = ".slipway-mounts";

/// Runs a process type as Docker runs a container: the platform does not set `PORT`, all users of the job can read the files of
/// config variables, and a release command gets its volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Container {
    /// The user, instead of the image's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<RunAs>,
    /// The working directory, instead of the image's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub working_dir: Option<String>,
    /// The host name of every job. Default: the process type and the job's id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The paths at which the entries of the release's second artifact are mounted, read-only and in their order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<String>,
    /// File systems in memory, as a map from path to size in bytes.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tmpfs: BTreeMap<String, u64>,
    /// The paths of the volumes that are mounted read-only.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub read_only: BTreeSet<String>,
    /// The mounts that show a directory of their volume, as a map from mount path to that directory. A missing one is created.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub subpaths: BTreeMap<String, String>,
    /// The volumes that belong to another app of the project, as a map from volume name to that app.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volume_owners: BTreeMap<String, AppId>,
    /// Whether the health check only delays the start: the job is up when the check passes or its start timeout expires.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub check_is_optional: bool,
    /// The exits after which a job is replaced. After any other, the job count of its process type goes down by one.
    #[serde(skip_serializing_if = "Restart::is_always")]
    pub restart: Restart,
    /// Whether a job that is not replaced after an exit with status 0 counts as up in its deployment.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub may_complete: bool,
}

/// A restart policy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// After any exit.
    #[default]
    Always,
    /// Unless the status is 0.
    OnFailure,
    /// Never.
    No,
}

impl Restart {
    fn is_always(&self) -> bool {
        *self == Restart::Always
    }
}

impl Container {
    /// The exit status of a job that has ended by itself, if it is not replaced. One that was lost or could not start always is.
    #[must_use]
    pub fn final_status(&self, reason: &DownReason) -> Option<i32> {
        let status = match reason {
            DownReason::Exited { code } => *code,
            DownReason::Signaled { signal, .. } => 128 + signal,
            DownReason::Failed { .. } | DownReason::Lost => return None,
        };
        (self.restart == Restart::No || (self.restart == Restart::OnFailure && status == 0)).then_some(status)
    }
}

/// A user, resolved with the accounts of an image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RunAs {
    /// The user as it was given: `USER` or `USER:GROUP`, with names or numbers.
    pub name: String,
    /// The user id.
    pub uid: u32,
    /// The group id.
    pub gid: u32,
    /// Supplementary group ids.
    pub groups: Vec<u32>,
    /// The home directory, which is the default of `HOME`.
    pub home: String,
}

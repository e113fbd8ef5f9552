//! Bodies for an app's persistent storage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::{HostId, VolumeName};

use super::null::or_null;
use crate::host::{Snapshot, Volume};
use host_api::objects::VolumeMove;

/// An app's volumes and snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Storage {
    /// The volumes.
    pub volumes: Vec<Volume>,
    /// The snapshots, including those of deleted volumes.
    pub snapshots: Vec<Snapshot>,
    /// Hosts that did not respond. Their volumes and snapshots are missing from the lists.
    pub missing: Vec<HostId>,
    /// Volumes that have lost their directory or their host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<VolumeName>,
    /// Directories of volumes on other hosts than their own, which no job uses. A restore leaves one on a host that was away.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub other_copies: Vec<Volume>,
    /// Moves in progress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<VolumeMove>,
    /// The standbys of its volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<crate::standbys::StandbyStatus>,
}

/// A request to create or restore a volume of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewAppVolume {
    /// The snapshot to copy, as `VOLUME@SNAPSHOT`. If empty, the volume starts empty.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub from: String,
    /// A job of the app and a path in it, as `JOB:/PATH`. The volume gets those files when it is first mounted, after that job has
    /// been replaced.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub from_job: String,
    /// Whether to replace an existing volume that no job uses.
    pub replace: bool,
    /// The host to create it on. Default: the snapshot's host, or else the host with the most free space.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub host: String,
}

/// A request to move a volume to another host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewVolumeMove {
    /// The target. Default: the host with the most free space among those that can run the volume's jobs.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub host: String,
}

/// A change of a standby's settings. Missing fields keep their values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct StandbySettings {
    /// The host of the copy. Default: the one with the most free space among those that can run the volume's jobs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The seconds of writes that an automatic promotion may lose, at least 20. With 0, the default, only a command promotes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_loss_s: Option<u32>,
}

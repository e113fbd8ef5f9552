//! Bodies for an app's persistent storage.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::cell::MovePhase;
use types::{ApiError, AppId, HostId, VolumeName};

use super::or_null;
use crate::host::{Snapshot, Volume};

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
    /// Moves in progress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<VolumeMove>,
}

/// A request to create or restore a volume of an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewAppVolume {
    /// The snapshot to copy, as `VOLUME@SNAPSHOT`. If empty, the volume starts empty.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "or_null")]
    pub from: String,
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

/// A move of volumes to another host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeMove {
    /// The unique id.
    pub id: String,
    /// The app's id.
    pub app: AppId,
    /// The volumes. Those that one job mounts move together.
    pub volumes: Vec<VolumeName>,
    /// The source host.
    pub from: HostId,
    /// The target host. It equals `from` if a drain could not start the move.
    pub to: HostId,
    /// The phase.
    pub phase: MovePhase,
    /// Whether a drain of the source started the move.
    #[serde(default)]
    pub for_drain: bool,
    /// Whether a caller has cancelled the move.
    #[serde(default)]
    pub cancelled: bool,
    /// A number that grows whenever a transfer begins or is abandoned. Hosts refuse transfers with another number.
    #[serde(default)]
    pub attempt: u64,
    /// The number of times that the jobs were stopped.
    #[serde(default)]
    pub stops: u32,
    /// The number of service jobs that were stopped the last time.
    #[serde(default)]
    pub jobs: u32,
    /// Bytes sent to the target.
    #[serde(default)]
    pub copied_bytes: u64,
    /// The disk usage of the volumes and their snapshots, in bytes; 0 until it is measured.
    #[serde(default)]
    pub total_bytes: u64,
    /// The reason why the move is delayed, has failed, or has left its jobs down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
    /// The time at which the jobs were last ordered to stop, in Unix milliseconds.
    #[serde(default)]
    pub stopped_ms: u64,
    /// The time at which the move ended, in Unix milliseconds.
    #[serde(default)]
    pub ended_ms: u64,
}

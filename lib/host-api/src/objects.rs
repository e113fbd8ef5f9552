//! The controller's tables that the host agent reads.

use host_types::cell::MovePhase;
use host_types::network::NetworkPolicy;
use host_types::{ApiError, AppId, HostId, VolumeName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::Table;

/// Moves of volumes between hosts, by app id and move id. Hosts read this table.
pub const VOLUME_MOVES: Table<VolumeMove> = Table::new("objects/volume-moves/");
/// The cluster's network policy: one row, [`LATEST`]. Hosts follow this table.
pub const NETWORK: Table<NetworkPolicy> = Table::new("objects/network/");
/// The id of the row in tables that have only one.
pub const LATEST: &str = "latest";
/// Cluster-wide settings, by name.
pub const SETTINGS: Table<Setting> = Table::new("objects/settings/");

/// One cluster-wide setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// Its value.
    pub value: String,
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
    /// The id of the standby on the target, if the volumes have one there. The move then only switches to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<String>,
    /// Set if the source has failed, and the standby is promoted as it is: the time of its copy, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted_copy_ms: Option<u64>,
}

//! Standby volumes: their records, the leases that fence their jobs, and their part of the host API.

use std::time::Duration;

use host_types::{AppId, HostId, VolumeName};
use rpc::endpoint::{Endpoint, Raw};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::{SmallTable, Table};

/// The standbys, by app id and their own id.
pub const STANDBYS: Table<Standby> = Table::new("objects/standbys/");

/// The hosts that may run jobs on volumes with a standby, by id, each under a lease of [`LEASE_TTL`].
pub const VOLUME_LEASES: SmallTable<()> = SmallTable::new("objects/volume-leases/");

/// The time after its last renewal at which a host has stopped those jobs. It outlasts an election and a restart of the daemon.
pub const LEASE_TTL: Duration = Duration::from_secs(10);

/// The lag in seconds above which a standby without an accepted loss is a condition.
const LAG_S_MAX: u64 = 15;

/// The least loss that can be accepted, in seconds: the lease, and the interval between two copies.
pub const LOSS_S_MIN: u32 = 20;

/// Receive the copy of a standby at an epoch. The connection is upgraded as for a move.
pub const STANDBY_RECEIVE: Endpoint<(), Raw> = Endpoint::post("/host/standbys/:app/:standby/:epoch/receive");
/// Receive further snapshots of one of this host's volumes, from the host that had it before a promotion.
pub const SNAPSHOTS_RECEIVE: Endpoint<(), Raw> = Endpoint::post("/host/returned/:volume");

/// A copy of volumes on another host, which follows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Standby {
    /// Its id.
    pub id: String,
    /// The app of the first volume.
    pub app: AppId,
    /// The volume that it was requested for, followed by the other volumes of its jobs. They are copied at the same instant.
    pub volumes: Vec<VolumeName>,
    /// The host of the volumes.
    pub from: HostId,
    /// The host of the copy; none while no host can take it.
    pub to: Option<HostId>,
    /// The host that was requested for the copy. Another has it while that one has the volumes or is unavailable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_host: Option<HostId>,
    /// The seconds of writes that an automatic promotion may lose. Without it, only a command promotes the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_loss_s: Option<u32>,
    /// A number that grows when the volumes or a host change. A copy of an earlier epoch cannot be promoted.
    pub epoch: u64,
    /// The reason why it has no host, or was not promoted automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// The last promotion after a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted: Option<Promotion>,
}

impl Standby {
    /// The lag that is tolerated. Above it, the accepted loss does not cover a failure.
    #[must_use]
    pub fn lag_max(&self) -> Duration {
        self.max_loss_s.map_or(Duration::from_secs(LAG_S_MAX), |loss_s| {
            Duration::from_secs(loss_s.into()).saturating_sub(LEASE_TTL)
        })
    }

    /// The name of its first volume within the app.
    #[must_use]
    pub fn name(&self) -> &str {
        self.volumes.first().map_or("", |volume| volume.within(&self.app))
    }
}

/// A promotion of a standby whose source had failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StandbyPromotion")]
pub struct Promotion {
    /// The host that had the volumes.
    pub from: HostId,
    /// The time of the promotion, in Unix milliseconds.
    pub at_ms: u64,
    /// The time whose state the copy had, in Unix milliseconds.
    pub copy_ms: u64,
}

/// A host's report on a standby of which it has the volumes or the copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StandbyReport {
    /// The standby's id.
    pub id: String,
    /// The epoch that the report is about.
    pub epoch: u64,
    /// The age of the copy in milliseconds; none before the first complete one.
    pub lag_ms: Option<u64>,
    /// From the source: the reason why the copy does not advance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// From the source: the milliseconds for which the last copy paused the jobs.
    pub frozen_ms: u64,
    /// From the source: the bytes sent since its daemon started.
    pub sent_bytes: u64,
    /// From the source: the start of the last complete comparison of the copy's contents, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compared_ms: Option<u64>,
    /// From the source: the number of files that were damaged in the copy and sent again, since its daemon started.
    pub repaired_files: u64,
    /// From the source: some of its own files whose contents have changed although nothing wrote to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<String>,
    /// From the source: whether it has lost the directory of one of the volumes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_missing: bool,
}

/// A standby with the state of its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StandbyStatus {
    /// The record.
    pub standby: Standby,
    /// The source's report, with the lag that the copy's host reports. That host alone knows whether the copy exists.
    pub report: StandbyReport,
    /// Whether the host of the volumes responds.
    pub has_source: bool,
    /// Whether the host of the copy responds.
    pub has_target: bool,
}

impl StandbyStatus {
    /// Combine a record with the reports of each responding host.
    pub fn of<'a>(standby: Standby, reports: impl Fn(&HostId) -> Option<&'a [StandbyReport]>) -> StandbyStatus {
        let [source, target] = [Some(&standby.from), standby.to.as_ref()].map(|host| reports(host?));
        let find = |all: Option<&'a [StandbyReport]>| {
            all?.iter().find(|one| (&one.id, one.epoch) == (&standby.id, standby.epoch))
        };
        let report = StandbyReport {
            lag_ms: find(target).and_then(|one| one.lag_ms),
            ..find(source).cloned().unwrap_or_default()
        };
        StandbyStatus { report, has_source: source.is_some(), has_target: target.is_some(), standby }
    }

    /// Whether there is a copy within the tolerated lag.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.report.lag_ms.is_some_and(|lag_ms| Duration::from_millis(lag_ms) <= self.standby.lag_max())
    }

    /// The state of the copy, completing the sentence "its standby ...".
    #[must_use]
    pub fn describe(&self) -> String {
        let Some(to) = &self.standby.to else {
            let otherwise =
                if self.has_source { "one is being chosen" } else { "nothing can be copied from the volume's host" };
            return format!("has no host: {}", self.standby.problem.as_deref().unwrap_or(otherwise));
        };
        let state = match self.report.lag_ms {
            _ if !self.has_target => "is unreachable".to_owned(),
            Some(lag_ms) => format!("is {} s behind", lag_ms.div_ceil(1_000)),
            None => {
                format!("has no complete copy yet ({} sent)", host_types::units::format_size(self.report.sent_bytes))
            }
        };
        let reason = self.standby.problem.as_ref().or(self.report.error.as_ref().filter(|_| self.has_target));
        format!("on {to} {state}{}", reason.map_or_else(String::new, |reason| format!(": {reason}")))
    }
}

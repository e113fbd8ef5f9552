//! The cost of losing a host, for each app.

use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{AppName, Fault, HostId};

/// The cost of losing a host for good.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostLossReport {
    /// The apps that have jobs or data.
    pub apps: Vec<AppLoss>,
    /// The weaknesses that a user would not expect.
    pub warnings: Vec<LossWarning>,
}

/// The cost of losing the host that matters most to an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AppLoss {
    /// The app.
    pub app: AppName,
    /// That host.
    pub host: HostId,
    /// The cost.
    pub cost: LossCost,
    /// The same in words.
    pub summary: String,
    /// The parts of the app that a command would improve, on any host, worst first.
    pub risks: Vec<LossRisk>,
    /// The host whose loss stops the app for longest, if that is longer than without `host`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub longest_outage: Option<HostOutage>,
}

/// The cost of losing one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostOutage {
    /// The host.
    pub host: HostId,
    /// The cost.
    pub cost: LossCost,
    /// The same in words.
    pub summary: String,
}

/// Downtime and lost data. The times are estimates, without the time that the app takes to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LossCost {
    /// The seconds until it serves again; null if it waits for an operator.
    pub downtime_s: Option<u64>,
    /// The seconds of writes that are lost; null if all data is.
    pub data_s: Option<u64>,
}

impl LossCost {
    /// A key by which worse costs sort later. Data counts first, since it does not come back.
    #[must_use]
    pub fn rank(self) -> (bool, bool, u64, u64) {
        (self.data_s.is_none(), self.downtime_s.is_none(), self.data_s.unwrap_or(0), self.downtime_s.unwrap_or(0))
    }

    /// The cost of both.
    #[must_use]
    pub fn and(self, other: LossCost) -> LossCost {
        let max = |one: Option<u64>, other: Option<u64>| Some(one?.max(other?));
        LossCost { downtime_s: max(self.downtime_s, other.downtime_s), data_s: max(self.data_s, other.data_s) }
    }

    /// The cost in words.
    #[must_use]
    pub fn describe(self) -> String {
        let time = |seconds: u64| match seconds {
            0..120 => format!("{seconds} s"),
            120..7_200 => format!("{} min", seconds.div_ceil(60)),
            _ => format!("{} h", seconds.div_ceil(3_600)),
        };
        let downtime = match self.downtime_s {
            None => "down until an operator acts".to_string(),
            Some(0) => "no downtime".to_string(),
            Some(seconds) => format!("down for about {}", time(seconds)),
        };
        match self.data_s {
            None => format!("{downtime}, all data on it lost"),
            Some(0) => format!("{downtime}, no data lost"),
            Some(seconds) => format!("{downtime}, up to {} of writes lost", time(seconds)),
        }
    }
}

/// A part of an app, and the command that makes its loss cheaper.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LossRisk {
    /// The part, such as `volume uploads`.
    pub part: String,
    /// The host whose loss costs it most.
    pub host: HostId,
    /// That cost.
    pub cost: LossCost,
    /// The command.
    pub command: String,
    /// The reason why it is worse off now than it was set up to be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The change that the command makes, if it protects the part with the hosts that there are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remedy: Option<LossRemedy>,
}

/// A change that protects a part of an app against the loss of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LossRemedy {
    /// The kind of change.
    pub action: RemedyAction,
    /// The process type, the volume, or the id of the resource.
    pub name: String,
    /// The memory that it reserves in addition, in bytes.
    pub memory_bytes: u64,
}

/// The kinds of [`LossRemedy`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RemedyAction {
    /// Run two jobs of a process type.
    Scale,
    /// Give a volume a standby that is promoted within a loss of a minute.
    Standby,
    /// Give a datastore the plan `standard`.
    Replicate,
}

/// An arrangement that survives less than it seems to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LossWarning {
    /// Its error code.
    #[schemars(with = "String")]
    pub code: Fault,
    /// The description.
    pub message: String,
    /// The command that ends it.
    pub command: String,
}

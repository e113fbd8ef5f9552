//! The bodies of the endpoints for custom schedulers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::{AppName, ProcessType};

/// The custom scheduler of a process type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewScheduler {
    /// The name or id of the scheduler's app.
    pub scheduler: String,
}

/// An app's relations to custom schedulers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppSchedulers {
    /// The scheduler of each process type that has a custom one.
    pub processes: BTreeMap<ProcessType, AppName>,
    /// The process types whose scheduler this app is, as `APP/TYPE`.
    pub schedules: Vec<String>,
}

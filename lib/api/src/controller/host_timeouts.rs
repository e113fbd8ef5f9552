//! Bodies of the endpoints for host timeouts.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::ProcessType;

/// A change of one host timeout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewHostTimeout {
    /// Seconds for which a host may be silent before its jobs are replaced, from 4 to 600. If absent, the setting is removed.
    pub timeout_s: Option<u32>,
    /// The process type to change, in a request for an app. Default: the timeout of the whole app.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process_type: Option<ProcessType>,
}

/// The host timeouts that apply to the cluster, an app or a datastore, in seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EffectiveHostTimeouts {
    /// The cluster's timeout.
    pub cluster_s: u32,
    /// The override of the app or the datastore, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<u32>,
    /// The overrides of the app's process types.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub processes: BTreeMap<ProcessType, u32>,
}

//! The tables of the cluster's health. One host daemon, the holder of [`LEADER`], writes them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::Table;
use store_client::{StoreClient, StoreError};
use types::HostId;
use types::condition::Condition;

use crate::objects::LATEST;

/// The prefix of all tables here.
pub const PREFIX: &str = "health/";
/// The host that evaluates conditions and delivers alerts, under its lease: one row, [`LATEST`].
pub const LEADER: Table<HostId> = Table::new("health/leader/");
/// The time of a recent complete evaluation, in Unix milliseconds: one row, [`LATEST`].
pub const EVALUATED: Table<u64> = Table::new("health/evaluated/");
/// Conditions, by id: the open ones, and those that ended recently enough to count as flapping if they return.
pub const CONDITIONS: Table<Tracked> = Table::new("health/conditions/");
/// The outbox of alerts, in the order of its keys. A row is written together with its change of [`CONDITIONS`], and is
/// deleted when its deliveries are queued.
pub const TRANSITIONS: Table<Transition> = Table::new("health/transitions/");

/// Age of the last evaluation above which the stored conditions are out of date.
pub const EVALUATION_AGE_MS_MAX: u64 = 90_000;

/// A condition and the state of its alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracked {
    /// The condition, as it was last observed.
    pub condition: Condition,
    /// The time since which the problem has been absent, in Unix milliseconds; `None` while it is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cleared_ms: Option<u64>,
    /// The severity that its alert has fired with; `None` before the alert, and after its resolution.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fired: Option<types::condition::Severity>,
    /// The number of times that it has returned soon after it ended. Each one delays the resolution further.
    #[serde(default)]
    pub flaps: u32,
}

/// The change that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// The problem has begun.
    Fired,
    /// The severity has risen. Only destinations that did not receive the lower one are alerted.
    Escalated,
    /// The problem has ended.
    Resolved,
}

/// A row of [`TRANSITIONS`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    /// The change.
    pub change: Change,
    /// The time of the change, in Unix milliseconds.
    pub at_ms: u64,
    /// The condition. Its `id` and `since_ms` are the same in a firing and in its resolution.
    pub condition: Condition,
}

/// The open conditions, most urgent first.
///
/// # Errors
/// If the store cannot be read.
pub fn conditions(store: &StoreClient) -> Result<Vec<Condition>, StoreError> {
    let rows = CONDITIONS.list(store, &[])?.0.into_iter().map(|row| row.value);
    let mut open: Vec<Condition> = rows.filter(|row| row.cleared_ms.is_none()).map(|row| row.condition).collect();
    open.sort_by_key(|condition| (std::cmp::Reverse(condition.severity), condition.since_ms));
    Ok(open)
}

/// Whether some host keeps the conditions up to date.
///
/// # Errors
/// If the store cannot be read.
pub fn evaluated_recently(store: &StoreClient) -> Result<bool, StoreError> {
    let now_ms = os::clock::wall().unix_millis();
    Ok(EVALUATED.get(store, &[LATEST])?.is_some_and(|row| now_ms.saturating_sub(row.value) <= EVALUATION_AGE_MS_MAX))
}

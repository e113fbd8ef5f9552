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
    /// The number of times that it has ended since an alert, without a long pause. Each one delays the resolution further.
    #[serde(default)]
    pub flaps: u32,
    /// The observations that decide when the next alert is due.
    #[serde(default)]
    pub timing: Timing,
}

/// The recent past of a condition. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timing {
    /// Whether it is a normal state that has not yet lasted long enough to be a problem. It is not shown.
    pub is_pending: bool,
    /// Whether another condition explained it when it was last observed.
    pub is_effect: bool,
    /// The time at which the condition that explained it ended.
    pub cause_ended_ms: Option<u64>,
    /// The time since which its severity has been above that of its alert.
    pub worse_ms: Option<u64>,
    /// The latest times at which it returned, oldest first.
    pub returns_ms: Vec<u64>,
}

/// The change that an alert reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    /// The problem has begun.
    Fired,
    /// The severity has risen.
    Escalated,
    /// The problem has ended.
    Resolved,
    /// The problem is too old to be reported, and was not fixed. It ends an alert as a resolution does.
    Expired,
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

/// The rows of [`CONDITIONS`]. One that cannot be decoded is left out, so that it does not hide the others.
///
/// # Errors
/// If the store cannot be read.
pub fn tracked(store: &StoreClient) -> Result<Vec<Tracked>, StoreError> {
    Ok(store.select(CONDITIONS.prefix(), |record| Ok(CONDITIONS.decode(&record).ok().map(|row| row.value)))?.0)
}

/// The open conditions, most urgent first.
///
/// # Errors
/// If the store cannot be read.
pub fn conditions(store: &StoreClient) -> Result<Vec<Condition>, StoreError> {
    let rows = tracked(store)?.into_iter().filter(|row| row.cleared_ms.is_none() && !row.timing.is_pending);
    let mut open: Vec<Condition> = rows.map(|row| row.condition).collect();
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

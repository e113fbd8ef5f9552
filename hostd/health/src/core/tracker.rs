//! The life of a condition's alert. All state is in the stored rows, so any host can continue after another one.
//!
//! An alert fires when its problem has lasted for its hold time, and resolves when the problem has been absent for a while.
//! That while doubles each time the problem returns, so a flapping problem soon has one alert that stays open. A higher severity
//! is sent when it has lasted for the hold time too. A problem that another one explained gets time to end after its cause.

use std::collections::BTreeMap;

use api::health::{Change, Timing, Tracked, Transition};
use types::condition::Condition;

use super::report::{Found, Report};
use crate::limits::{AFTER_CAUSE_HOLD_MS, FLAP_MEMORY_MS, FLAP_WINDOW_MS, FLAPS_TO_FIRE, RESOLVE_MS, RESOLVE_MS_MAX};

/// A change of one stored condition. The row and the transition must be written in one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The condition's id.
    pub id: String,
    /// The new row; `None` deletes it.
    pub row: Option<Tracked>,
    /// The alert to send.
    pub transition: Option<Transition>,
}

/// The changes that bring the stored conditions up to date with a report.
#[must_use]
pub fn plan(stored: &BTreeMap<String, Tracked>, report: &Report) -> Vec<Update> {
    let now_ms = report.now_ms;
    let found = report.found.iter().map(|found| {
        let id = &found.condition.id;
        let (row, change) = present(stored.get(id), found, now_ms);
        (id, Some(row), change)
    });
    let others =
        stored.iter().filter(|(id, row)| !report.has(id) && (report.has_checked(id) || row.cleared_ms.is_some()));
    let others = others.map(|(id, row)| {
        let end = if report.has_expired(id) { Change::Expired } else { Change::Resolved };
        let (row, change) = absent(row, end, now_ms);
        (id, row, change)
    });
    let changed = found.chain(others).filter(|(id, row, _)| stored.get(*id) != row.as_ref());
    let update = |(id, row, change): (&String, Option<Tracked>, Option<Change>)| {
        let transition = change.zip(row.as_ref()).map(|(change, row)| Transition {
            change,
            at_ms: now_ms,
            condition: row.condition.clone(),
        });
        Update { id: id.clone(), row, transition }
    };
    changed.map(update).collect()
}

fn present(stored: Option<&Tracked>, found: &Found, now_ms: u64) -> (Tracked, Option<Change>) {
    let has_returned = stored.is_some_and(|row| row.cleared_ms.is_some());
    let fired = stored.and_then(|row| row.fired);
    let flaps = stored.map_or(0, |row| row.flaps).saturating_add((has_returned && fired.is_some()).into());
    // An alert is identified by its start, which therefore lasts until its resolution, and is new after it.
    let since_ms = match stored {
        Some(row) if !has_returned || fired.is_some() => row.condition.since_ms,
        Some(_) => now_ms,
        None => found.condition.since_ms,
    };
    let condition = Condition { since_ms, ..found.condition.clone() };
    let has_lasted = |from_ms| elapsed(from_ms, now_ms) >= found.hold_ms;
    let mut timing = timing(stored, found, now_ms);
    timing.is_pending = found.is_tentative && fired.is_none() && !has_lasted(since_ms);
    let is_flapping = !found.is_tentative && timing.returns_ms.len() >= FLAPS_TO_FIRE;
    let change = match fired {
        _ if found.is_effect || timing.cause_ended_ms.is_some() => None,
        None => (has_lasted(since_ms) || is_flapping).then_some(Change::Fired),
        Some(_) => timing.worse_ms.take_if(|worse_ms| has_lasted(*worse_ms)).map(|_| Change::Escalated),
    };
    let fired = change.map(|_| condition.severity).or(fired);
    (Tracked { condition, cleared_ms: None, fired, flaps, timing }, change)
}

/// The stored timing, updated with an observation of the problem.
fn timing(stored: Option<&Tracked>, found: &Found, now_ms: u64) -> Timing {
    let Some(row) = stored else { return Timing { is_effect: found.is_effect, ..Timing::default() } };
    let mut timing = row.timing.clone();
    if timing.is_effect && !found.is_effect {
        timing.cause_ended_ms = Some(row.cleared_ms.unwrap_or(now_ms));
    }
    timing.cause_ended_ms.take_if(|ended_ms| found.is_effect || elapsed(*ended_ms, now_ms) >= AFTER_CAUSE_HOLD_MS);
    timing.is_effect = found.is_effect;
    timing.returns_ms.retain(|at_ms| elapsed(*at_ms, now_ms) <= FLAP_WINDOW_MS);
    if row.cleared_ms.is_some() {
        timing.worse_ms = None;
        timing.returns_ms.extend((!found.is_effect && timing.cause_ended_ms.is_none()).then_some(now_ms));
    }
    let is_worse = row.fired.is_some_and(|severity| found.condition.severity > severity);
    timing.worse_ms = is_worse.then(|| timing.worse_ms.unwrap_or(now_ms));
    timing
}

/// `end` is the change that ends the alert.
fn absent(row: &Tracked, end: Change, now_ms: u64) -> (Option<Tracked>, Option<Change>) {
    let Some(cleared_ms) = row.cleared_ms else {
        return (Some(Tracked { cleared_ms: Some(now_ms), ..row.clone() }), None);
    };
    let quiet_ms = elapsed(cleared_ms, now_ms);
    let resolve_ms = (RESOLVE_MS << row.flaps.min(16)).min(RESOLVE_MS_MAX);
    match row.fired {
        Some(_) if quiet_ms >= resolve_ms => {
            (Some(Tracked { fired: None, flaps: row.flaps.saturating_add(1), ..row.clone() }), Some(end))
        }
        None if quiet_ms >= FLAP_MEMORY_MS => (None, None),
        _ => (Some(row.clone()), None),
    }
}

/// The earlier time may come from a host whose clock is far ahead, which must not hold back an alert for that long.
fn elapsed(earlier_ms: u64, now_ms: u64) -> u64 {
    now_ms.abs_diff(earlier_ms)
}

#[cfg(test)]
mod tests;

//! The queue of one destination: which alerts enter it, when the first is retried, and which are given up.
//!
//! Invariants:
//! - A firing is queued once, and its escalations and its resolution only if the firing was not given up.
//! - The first alert leaves the queue only by the outcome of an attempt, because it may have arrived already.
//! - A resolution is never refused. The queue exceeds its limit by at most the number of conditions that have fired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::alerts::{
    Alert, AlertDelivery, AlertFailure, DeliveryState, DeliveryStatus, DeploymentStage, DestinationRecord,
};
use api::health::{Change, Tracked, Transition};
use stdx::IntoTree as _;
use stdx::Rng;
use types::AppId;
use types::condition::Condition;
use types::preview::Preview;

use super::message::{self, BUILD_FAILED, DEPLOYMENT_PREFIX, STACK_UPDATE};

/// Queued alerts of a destination of the cluster, and of one of an app. They bound the space that alerts take in the store.
const CLUSTER_QUEUE_MAX: usize = 500;
pub(super) const APP_QUEUE_MAX: usize = 100;
/// Alerts that one step adds or expires, so that it fits a transaction.
const STEP_ALERTS_MAX: usize = 20;
/// Ended deliveries that are listed.
const RECENT_MAX: usize = 20;
/// The age at which deployment events and resolved conditions are no longer worth sending.
pub(super) const EXPIRY_MS: u64 = 24 * 3_600_000;
/// The delay after the first failed attempt. It doubles up to the maximum.
const RETRY_MS: u64 = 2_000;
const RETRY_MS_MAX: u64 = 300_000;
/// The longest `Retry-After` that is honoured.
pub(crate) const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// Rejections of one alert after which it is given up, so that it does not block the others.
const REJECTIONS_MAX: u32 = 3;

/// The result of an attempt. Errors have no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Delivered,
    /// Some recipients were refused. The alert is not repeated, because the others have it.
    Partial {
        error: String,
    },
    /// The destination is unreachable or refuses all alerts.
    Failed {
        error: String,
        retry_after: Option<Duration>,
    },
    /// The destination refuses this alert.
    Rejected {
        error: String,
    },
}

impl Outcome {
    pub(crate) fn failed(error: impl Into<String>) -> Outcome {
        Outcome::Failed { error: error.into(), retry_after: None }
    }

    pub(crate) fn error(&self) -> Option<&str> {
        match self {
            Outcome::Delivered => None,
            Outcome::Partial { error } | Outcome::Failed { error, .. } | Outcome::Rejected { error } => Some(error),
        }
    }

    /// The wait that the destination requested, within its limit.
    pub(crate) fn retry_after(&self) -> Duration {
        match self {
            Outcome::Failed { retry_after: Some(wait), .. } => (*wait).min(RETRY_AFTER_MAX),
            _ => Duration::ZERO,
        }
    }
}

/// Whether a destination has every open condition that it subscribes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    Complete,
    /// [`Outbox::catch_up`] is needed.
    Partial,
}

/// The stored state and queue of a destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outbox {
    pub(crate) state: DeliveryState,
    pub(crate) queue: BTreeMap<u64, Alert>,
}

fn covers(destination: &DestinationRecord, app: &AppId, preview: Option<&Preview>) -> bool {
    let has_alerts = preview.is_none_or(|preview| preview.settings.alerts);
    match &destination.app {
        Some(own) => own == app || (has_alerts && preview.is_some_and(|preview| preview.parent == *own)),
        None => has_alerts,
    }
}

fn covers_subject(destination: &DestinationRecord, condition: &Condition) -> bool {
    match &destination.app {
        Some(own) => condition.subject.apps().any(|app| app == own),
        None => !condition.subject.is_muted && !condition.is_share_of_app(),
    }
}

fn wants(destination: &DestinationRecord, condition: &Condition) -> bool {
    covers_subject(destination, condition)
        && destination.settings.threshold().is_some_and(|threshold| condition.severity >= threshold)
}

pub(crate) fn wants_deployment(
    destination: &DestinationRecord,
    app: &AppId,
    preview: Option<&Preview>,
    stage: DeploymentStage,
) -> bool {
    covers(destination, app, preview) && destination.settings.deployments.contains(&stage)
}

/// Whether it receives the message at the end of a stack update. One for critical conditions alone would wake somebody with it.
pub(crate) fn wants_update(destination: &DestinationRecord) -> bool {
    destination.app.is_none()
        && destination.settings.threshold().is_some_and(|threshold| threshold < types::condition::Severity::Critical)
}

fn capacity(destination: &DestinationRecord) -> usize {
    if destination.app.is_some() { APP_QUEUE_MAX } else { CLUSTER_QUEUE_MAX }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

impl Outbox {
    /// Whether a transition causes an alert.
    pub(crate) fn is_affected(&self, destination: &DestinationRecord, transition: &Transition) -> bool {
        let has_fired = || self.state.fired.contains(&message::firing_id(&destination.id, &transition.condition));
        match transition.change {
            Change::Fired => wants(destination, &transition.condition) && !has_fired(),
            Change::Escalated => wants(destination, &transition.condition),
            Change::Resolved | Change::Expired => !self.state.fired.is_empty() && has_fired(),
        }
    }

    /// Queue the alert of a transition, if it causes one.
    pub(crate) fn apply(&mut self, destination: &DestinationRecord, transition: &Transition, now_ms: u64) -> Coverage {
        if !self.is_affected(destination, transition) {
            return Coverage::Complete;
        }
        let Transition { change, at_ms, condition } = transition;
        let id = message::firing_id(&destination.id, condition);
        if matches!(change, Change::Resolved | Change::Expired) {
            let end = if *change == Change::Expired { message::expiry } else { message::resolution };
            self.state.fired.remove(&id);
            self.push(end(&destination.id, condition, *at_ms));
            return Coverage::Complete;
        }
        if self.state.fired.contains(&id) {
            self.offer(destination, message::escalation(&destination.id, condition, *at_ms), now_ms);
            return Coverage::Complete;
        }
        if !self.offer(destination, message::firing(&destination.id, condition, *at_ms), now_ms) {
            return Coverage::Partial;
        }
        self.state.fired.insert(id);
        Coverage::Complete
    }

    /// Queue an alert if there is space or space can be made; returns whether it was queued.
    pub(crate) fn offer(&mut self, destination: &DestinationRecord, alert: Alert, now_ms: u64) -> bool {
        const FULL: &str = "the queue was full";
        // Resolutions may have overfilled the queue. Two alerts then make way, because a firing brings another resolution.
        for _ in 0..2 {
            if !self.has_space(destination) && !self.drop_outdated(u64::MAX, FULL, now_ms) {
                self.give_up(&alert, 0, FULL, now_ms);
                return false;
            }
        }
        self.push(alert);
        true
    }

    /// Whether the queue is below its limit.
    pub(crate) fn has_space(&self, destination: &DestinationRecord) -> bool {
        self.queue.len() < capacity(destination)
    }

    /// Queue some of the firings that this destination has missed, because it is new or its queue was full. `tracked` must have been
    /// read while no transition was waiting.
    pub(crate) fn catch_up(&mut self, destination: &DestinationRecord, tracked: &[Tracked], now_ms: u64) -> Coverage {
        let fired = tracked.iter().filter_map(|one| Some(Condition { severity: one.fired?, ..one.condition.clone() }));
        let mut fired: Vec<Condition> = fired.filter(|one| covers_subject(destination, one)).collect();
        fired.sort_by_key(|condition| (std::cmp::Reverse(condition.severity), condition.since_ms));
        let ids: BTreeSet<String> = fired.iter().map(|one| message::firing_id(&destination.id, one)).into_set();
        self.state.fired.retain(|id| ids.contains(id));
        fired.retain(|one| {
            wants(destination, one) && !self.state.fired.contains(&message::firing_id(&destination.id, one))
        });
        let space = capacity(destination).saturating_sub(self.queue.len()).min(STEP_ALERTS_MAX);
        for condition in fired.iter().take(space) {
            let firing = message::firing(&destination.id, condition, now_ms);
            self.state.fired.insert(firing.id.clone());
            self.push(firing);
        }
        if fired.len() > space { Coverage::Partial } else { Coverage::Complete }
    }

    /// The first alert with its position, and the time until its next attempt.
    pub(crate) fn next(&self, now_ms: u64) -> Option<(u64, &Alert, Duration)> {
        let (position, alert) = self.queue.first_key_value()?;
        let wait = Duration::from_millis(self.state.retry_at_ms.saturating_sub(now_ms));
        // A longer wait was computed with another clock.
        Some((*position, alert, if wait > RETRY_AFTER_MAX { Duration::ZERO } else { wait }))
    }

    /// Record an attempt of the first alert. An outcome that has been recorded already, by any host, is ignored.
    pub(crate) fn record(&mut self, id: &str, outcome: &Outcome, now_ms: u64, rng: &mut Rng) {
        let Some((position, alert)) = self.queue.first_key_value().filter(|(_, alert)| alert.id == id) else { return };
        let position = *position;
        let alert = alert.clone();
        self.note_health(outcome, now_ms);
        self.state.attempts = self.state.attempts.saturating_add(1);
        self.state.rejections += u32::from(matches!(outcome, Outcome::Rejected { .. }));
        let attempts = self.state.attempts;
        match outcome.error() {
            None => self.list(&alert, attempts, None, now_ms),
            Some(error) if matches!(outcome, Outcome::Partial { .. }) => {
                self.list(&alert, attempts, Some(error), now_ms)
            }
            Some(error) if self.state.rejections >= REJECTIONS_MAX => {
                self.give_up(&alert, attempts, error, now_ms);
                self.state.fired.remove(id);
                for position in self.sequels_of(id) {
                    if let Some(sequel) = self.take(position) {
                        self.give_up(&sequel, 0, "its firing was not delivered", now_ms);
                    }
                }
            }
            Some(_) => {
                let step = (RETRY_MS << (attempts - 1).min(20)).min(RETRY_MS_MAX);
                let wait = (step / 2 + rng.below(step / 2 + 1)).max(millis(outcome.retry_after()));
                self.state.retry_at_ms = now_ms.saturating_add(wait);
                for _ in 0..STEP_ALERTS_MAX / 2 {
                    self.drop_outdated(
                        now_ms.saturating_sub(EXPIRY_MS),
                        "it was not delivered within 24 hours",
                        now_ms,
                    );
                }
                return;
            }
        }
        self.take(position);
        self.state.attempts = 0;
        self.state.rejections = 0;
        self.state.retry_at_ms = 0;
    }

    /// Record the one attempt of a test. Its success ends a failure and the wait for the next retry; its failure begins none.
    pub(crate) fn record_test(&mut self, test: &Alert, outcome: &Outcome, now_ms: u64) {
        self.list(test, 1, outcome.error(), now_ms);
        if *outcome == Outcome::Delivered {
            self.state.failure = None;
            self.state.retry_at_ms = 0;
        }
    }

    /// Record a heartbeat only if its result differs from the previous one, so that a working heartbeat writes nothing.
    pub(crate) fn record_heartbeat(&mut self, heartbeat: &Alert, outcome: &Outcome, now_ms: u64) {
        let last = self.state.recent.first().filter(|last| last.event == heartbeat.event);
        if last.is_none_or(|last| last.error.as_deref() != outcome.error()) {
            self.list(heartbeat, 1, outcome.error(), now_ms);
        }
        self.note_health(outcome, now_ms);
    }

    fn note_health(&mut self, outcome: &Outcome, now_ms: u64) {
        let since_ms = self.state.failure.as_ref().map_or(now_ms, |failure| failure.since_ms);
        self.state.failure = outcome.error().map(|error| AlertFailure { since_ms, error: error.to_owned() });
    }

    fn push(&mut self, alert: Alert) {
        let position = self.queue.last_key_value().map_or(0, |(last, _)| last + 1);
        self.queue.insert(position, alert);
        self.state.queued = self.queue.len();
    }

    fn take(&mut self, position: u64) -> Option<Alert> {
        let alert = self.queue.remove(&position);
        self.state.queued = self.queue.len();
        alert
    }

    /// The positions of a firing's escalations and of its resolution.
    fn sequels_of(&self, firing: &str) -> Vec<u64> {
        let follows = |alert: &Alert| alert.resolves.as_deref().or(alert.escalates.as_deref()) == Some(firing);
        self.queue.iter().filter(|(_, alert)| follows(alert)).map(|(position, _)| *position).collect()
    }

    /// Give up the oldest deployment event from before `before_ms`, or else the oldest firing that was resolved by then, with its
    /// sequels. Returns whether there was one.
    fn drop_outdated(&mut self, before_ms: u64, why: &str, now_ms: u64) -> bool {
        let old = || self.queue.iter().skip(1).filter(|(_, alert)| alert.at_ms < before_ms);
        let is_event = |alert: &Alert| {
            alert.event.starts_with(DEPLOYMENT_PREFIX) || [BUILD_FAILED, STACK_UPDATE].contains(&alert.event.as_str())
        };
        let deployment = old().find(|(_, alert)| is_event(alert)).map(|(position, _)| vec![*position]);
        let positions = deployment.or_else(|| {
            let waiting: BTreeMap<&str, u64> =
                self.queue.iter().skip(1).map(|(position, alert)| (alert.id.as_str(), *position)).into_map();
            let (firing, position) = old().find_map(|(_, alert)| waiting.get_key_value(alert.resolves.as_deref()?))?;
            Some([vec![*position], self.sequels_of(firing)].concat())
        });
        let Some(positions) = positions else { return false };
        for position in positions {
            if let Some(alert) = self.take(position) {
                self.give_up(&alert, 0, why, now_ms);
            }
        }
        true
    }

    fn give_up(&mut self, alert: &Alert, attempts: u32, why: &str, now_ms: u64) {
        self.state.dropped += 1;
        self.list(alert, attempts, Some(why), now_ms);
    }

    fn list(&mut self, alert: &Alert, attempts: u32, error: Option<&str>, now_ms: u64) {
        let status = if error.is_some() { DeliveryStatus::Failed } else { DeliveryStatus::Delivered };
        let error = error.map(str::to_owned);
        self.state.recent.insert(0, AlertDelivery { attempts, at_ms: now_ms, error, ..alert.delivery(status) });
        self.state.recent.truncate(RECENT_MAX);
    }
}

#[cfg(test)]
mod tests;

use serde_json::json;
use types::condition::Severity;

use super::*;
use crate::core::alerts::tests::{condition, destination};

fn of_app() -> DestinationRecord {
    destination(Some("blog"), "", &json!({"kind": "slack"}))
}

fn transition(change: Change, id: &str, at_ms: u64) -> Transition {
    Transition { change, at_ms, condition: condition(id, Some("blog"), "warning", 0) }
}

fn deployment(id: usize, at_ms: u64) -> Alert {
    Alert { id: id.to_string(), event: "deployment.started".into(), at_ms, ..Alert::default() }
}

/// Record an attempt of the first alert, and return the wait for the next one.
fn attempt(outbox: &mut Outbox, outcome: &Outcome, now_ms: u64) -> Option<Duration> {
    let id = outbox.next(now_ms).unwrap().1.id.clone();
    outbox.record(&id, outcome, now_ms, &mut Rng::new(now_ms));
    outbox.next(now_ms).map(|(.., wait)| wait)
}

#[test]
fn destination_gets_only_its_scope_and_severity() {
    for (app, settings, subject, severity, expected) in [
        (None, json!({"kind": "slack"}), Some("blog"), "warning", true),
        (None, json!({"kind": "slack"}), None, "info", false),
        (None, json!({"kind": "slack", "min_severity": "info"}), None, "info", true),
        (None, json!({"kind": "slack", "min_severity": "critical"}), None, "warning", false),
        (None, json!({"kind": "slack", "no_conditions": true}), None, "critical", false),
        (None, json!({"kind": "heartbeat"}), None, "critical", false),
        (Some("blog"), json!({"kind": "slack"}), Some("blog"), "critical", true),
        (Some("blog"), json!({"kind": "slack"}), Some("shop"), "critical", false),
        (Some("blog"), json!({"kind": "slack"}), None, "critical", false),
    ] {
        let mut outbox = Outbox::default();
        for change in [Change::Fired, Change::Fired, Change::Resolved, Change::Resolved] {
            let transition = Transition { change, at_ms: 0, condition: condition("c", subject, severity, 0) };
            outbox.apply(&destination(app, "", &settings), &transition, 0);
        }
        assert_eq!(outbox.queue.len(), if expected { 2 } else { 0 }, "{app:?} {settings} {subject:?} {severity}");
    }
}

#[test]
fn missing_updates_of_an_app_reach_only_its_own_destinations() {
    let mut fired = transition(Change::Fired, "updates/layers/blog", 0);
    (fired.condition.code, fired.condition.cause) = (types::Fault::UpdatesPending, Some("updates/layers".to_owned()));
    let destinations = [of_app(), destination(None, "", &json!({"kind": "slack"}))];
    assert_eq!(destinations.map(|destination| Outbox::default().is_affected(&destination, &fired)), [true, false]);
}

#[test]
fn warning_that_becomes_critical_is_sent_again_and_resolves_once() {
    for (min_severity, expected) in [
        ("warning", &["condition.fired", "condition.escalated", "condition.resolved"][..]),
        ("critical", &["condition.fired", "condition.resolved"]),
    ] {
        let destination = destination(None, "", &json!({"kind": "slack", "min_severity": min_severity}));
        let mut outbox = Outbox::default();
        for (change, severity) in
            [(Change::Fired, "warning"), (Change::Escalated, "critical"), (Change::Resolved, "critical")]
        {
            outbox.apply(
                &destination,
                &Transition { change, at_ms: 0, condition: condition("c", None, severity, 0) },
                0,
            );
        }
        let alerts = Vec::from_iter(outbox.queue.values());
        assert_eq!(Vec::from_iter(alerts.iter().map(|alert| alert.event.as_str())), expected);
        for alert in &alerts[1..] {
            assert!(
                alert.id != alerts[0].id && alert.escalates.as_ref().or(alert.resolves.as_ref()) == Some(&alerts[0].id)
            );
        }
    }
}

#[test]
fn expiry_ends_an_alert_without_claiming_a_repair() {
    let mut outbox = Outbox::default();
    for change in [Change::Fired, Change::Expired] {
        outbox.apply(&of_app(), &transition(change, "a", 0), 0);
    }
    let end = &outbox.queue[&1];
    assert!(end.title.starts_with("EXPIRED") && end.text.contains("not fixed") && end.resolves.is_some(), "{end:?}");
    assert!(outbox.state.fired.is_empty());
}

#[test]
fn every_app_of_a_shared_datastore_is_alerted() {
    let mut shared =
        Transition { change: Change::Fired, at_ms: 0, condition: condition("c", Some("shop"), "critical", 0) };
    shared.condition.subject.other_apps.extend(of_app().app);
    assert!(Outbox::default().is_affected(&of_app(), &shared));
}

#[test]
fn retries_back_off_and_honour_retry_after() {
    let mut outbox = Outbox::default();
    outbox.offer(&of_app(), deployment(1, 0), 0);
    for step_s in [2, 4, 8, 16, 32, 64, 128, 256, 300, 300] {
        let wait = attempt(&mut outbox, &Outcome::failed("down"), 5 + step_s).unwrap();
        assert!((step_s * 500..=step_s * 1_000).contains(&millis(wait)), "{wait:?}");
    }
    assert_eq!(outbox.state.failure, Some(AlertFailure { since_ms: 7, error: "down".into() }));
    let after = |seconds| Outcome::Failed { error: String::new(), retry_after: Some(Duration::from_secs(seconds)) };
    assert_eq!(attempt(&mut outbox, &after(900), 0), Some(Duration::from_secs(900)));
    assert_eq!(attempt(&mut outbox, &after(u64::MAX), 1_000), Some(RETRY_AFTER_MAX));
    assert_eq!(outbox.next(0).unwrap().2, Duration::ZERO, "the clock went back");
    outbox.record_test(&deployment(2, 0), &Outcome::Delivered, 2_000);
    assert_eq!((outbox.next(2_000).unwrap().2, &outbox.state.failure), (Duration::ZERO, &None));
    assert_eq!(attempt(&mut outbox, &Outcome::Delivered, 2_000), None);
    assert_eq!(outbox.state.recent[0].attempts, 13);
}

#[test]
fn rejected_firing_takes_its_resolution_with_it() {
    let mut outbox = Outbox::default();
    for (change, id) in [
        (Change::Fired, "a"),
        (Change::Fired, "b"),
        (Change::Escalated, "a"),
        (Change::Resolved, "a"),
        (Change::Fired, "c"),
    ] {
        outbox.apply(&of_app(), &transition(change, id, 0), 0);
    }
    for _ in 0..2 * REJECTIONS_MAX {
        attempt(&mut outbox, &Outcome::Rejected { error: "400".into() }, 0);
    }
    outbox.apply(&of_app(), &transition(Change::Resolved, "b", 0), 0);
    assert_eq!(Vec::from_iter(outbox.queue.values().map(|alert| alert.title.as_str())), ["WARNING: host c: disk_full"]);
    assert_eq!(outbox.state.dropped, 4);
}

#[test]
fn outdated_alerts_make_way_for_open_conditions() {
    let mut outbox = Outbox::default();
    (0..APP_QUEUE_MAX).for_each(|id| assert!(outbox.offer(&of_app(), deployment(id, 0), 0)));
    for (change, id) in [(Change::Fired, "open"), (Change::Fired, "brief"), (Change::Resolved, "brief")] {
        assert_eq!(outbox.apply(&of_app(), &transition(change, id, 0), 0), Coverage::Complete);
    }
    attempt(&mut outbox, &Outcome::failed("down"), EXPIRY_MS);
    assert_eq!((outbox.state.queued, outbox.state.dropped), (APP_QUEUE_MAX + 1, 2));
    for _ in 0..APP_QUEUE_MAX {
        attempt(&mut outbox, &Outcome::failed("down"), EXPIRY_MS + 1);
    }
    assert_eq!(
        Vec::from_iter(outbox.queue.values().map(|alert| alert.title.as_str())),
        ["", "WARNING: host open: disk_full"]
    );
}

#[test]
fn steady_heartbeat_changes_nothing() {
    let mut outbox = Outbox::default();
    let results =
        [Outcome::Delivered, Outcome::Delivered, Outcome::failed("down"), Outcome::failed("down"), Outcome::Delivered];
    let changes = (0..).zip(results).map(|(now_ms, outcome)| {
        let before = outbox.clone();
        outbox.record_heartbeat(&message::heartbeat("d", now_ms), &outcome, now_ms);
        (outbox != before, outbox.state.failure.is_some())
    });
    assert_eq!(Vec::from_iter(changes), [(true, false), (false, false), (true, true), (false, true), (true, false)]);
}

/// A destination's receiver, which ignores an id that it has just had.
#[derive(Default)]
struct Receiver {
    seen: BTreeSet<String>,
    last: String,
    open: BTreeSet<String>,
}

impl Receiver {
    fn take(&mut self, alert: &Alert) -> Result<(), String> {
        if std::mem::replace(&mut self.last, alert.id.clone()) == alert.id {
            return Ok(());
        }
        let is_in_order = match &alert.resolves {
            Some(firing) => self.open.remove(firing),
            None => alert.event != "condition.fired" || self.open.insert(alert.id.clone()),
        };
        if is_in_order && self.seen.insert(alert.id.clone()) { Ok(()) } else { Err(format!("unexpected {alert:?}")) }
    }
}

/// Conditions come and go while the receiver has outages, responses are lost and leaders change. `restart` can plant a bug.
fn simulate(seed: u64, restart: fn(&mut Outbox)) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    let destination = of_app();
    let mut outbox = Outbox::default();
    let mut coverage = Coverage::Partial;
    let mut receiver = Receiver::default();
    let mut open: BTreeMap<String, Tracked> = BTreeMap::new();
    let subjects = 1 + rng.index(APP_QUEUE_MAX * 4);
    let outage = rng.below(300)..rng.below(900);
    let created_at = rng.below(100);
    for step in 0..1_000 {
        let now_ms = step * 600_000;
        if step < 600 {
            let id = rng.index(subjects).to_string();
            let (change, condition) = match open.remove(&id) {
                Some(tracked) => (Change::Resolved, tracked.condition),
                None => (Change::Fired, condition(&id, Some("blog"), "warning", now_ms)),
            };
            if change == Change::Fired {
                open.insert(
                    id,
                    Tracked {
                        condition: condition.clone(),
                        cleared_ms: None,
                        fired: Some(Severity::Warning),
                        flaps: 0,
                        timing: api::health::Timing::default(),
                    },
                );
            }
            if step < created_at {
                continue;
            }
            if outbox.apply(&destination, &Transition { change, at_ms: now_ms, condition }, now_ms) == Coverage::Partial
            {
                coverage = Coverage::Partial;
            }
            if rng.chance(1, 4) {
                outbox.offer(&destination, deployment(usize::try_from(step).unwrap(), now_ms), now_ms);
            }
        }
        if rng.chance(1, 200) {
            restart(&mut outbox);
            coverage = Coverage::Partial;
        }
        while coverage == Coverage::Partial && outbox.has_space(&destination) {
            coverage = outbox.catch_up(&destination, &Vec::from_iter(open.values().cloned()), now_ms);
        }
        assert!(outbox.queue.len() <= APP_QUEUE_MAX + subjects && outbox.state.queued == outbox.queue.len());
        for _ in 0..20 {
            let Some((_, alert, _)) = outbox.next(now_ms).filter(|(.., wait)| wait.is_zero()) else { break };
            let id = alert.id.clone();
            if !outage.contains(&step) {
                receiver.take(alert)?;
            }
            let is_failed = outage.contains(&step) || rng.chance(1, 10);
            let outcome = if is_failed { Outcome::failed("down") } else { Outcome::Delivered };
            // Twice, as after a transaction with an unknown result.
            (0..2).for_each(|_| outbox.record(&id, &outcome, now_ms, &mut rng));
        }
    }
    let expected: BTreeSet<String> = open.values().map(|one| message::firing_id("d", &one.condition)).collect();
    if receiver.open == expected { Ok(()) } else { Err("the receiver's open conditions differ".to_owned()) }
}

#[test]
fn sim_alert_fires_once_and_resolves_once() {
    testkit::sweep_wide("sim_alert_fires_once_and_resolves_once", 6, |seed| simulate(seed, |_| {}));
}

#[test]
fn sim_alert_finds_a_restart_that_forgets() {
    assert!(testkit::find(24, |seed| simulate(seed, |outbox| outbox.state.fired.clear())).is_some());
}

use stdx::Rng;
use types::Fault;
use types::condition::Severity;

use super::*;
use crate::core::report::cluster_subject;
use crate::limits::{MINUTE, SECOND};

const STEP_MS: u64 = 10 * SECOND;
const START_MS: u64 = 1_800_000_000_000;

/// The state of one problem at one evaluation.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Absent,
    Present(Severity),
    Effect,
    Tentative,
    Unchecked,
}

fn report(state: State, now_ms: u64) -> Report {
    let mut report = Report::new(now_ms);
    let found = |severity| Found::new("disk".to_owned(), Fault::DiskLow, cluster_subject(), severity, "low");
    match state {
        State::Absent => {}
        State::Present(severity) => report.add(found(severity)),
        State::Effect => report.add(found(Severity::Warning).effect_if(true)),
        State::Tentative => report.add(found(Severity::Warning).only_after(30 * SECOND)),
        State::Unchecked => report.skip("disk"),
    }
    report
}

/// The transitions of a run, and the rows at its end. `commits` decides whether an evaluation's write arrives.
fn run(states: &[State], mut commits: impl FnMut(usize) -> bool) -> (Vec<Transition>, BTreeMap<String, Tracked>) {
    let mut stored = BTreeMap::new();
    let mut sent = Vec::new();
    for (step, state) in states.iter().enumerate() {
        let updates = plan(&stored, &report(*state, START_MS + step as u64 * STEP_MS));
        for Update { id, row, transition } in updates.into_iter().filter(|_| commits(step)) {
            stored.remove(&id);
            stored.extend(row.map(|row| (id, row)));
            sent.extend(transition);
        }
    }
    (sent, stored)
}

/// One letter for each evaluation: `.` absent, `w` warning, `c` critical, `e` an effect, `t` tentative, `?` unchecked.
fn alerts(script: &str) -> Vec<(u64, Change)> {
    let state = |letter| match letter {
        'w' => State::Present(Severity::Warning),
        'c' => State::Present(Severity::Critical),
        'e' => State::Effect,
        't' => State::Tentative,
        '?' => State::Unchecked,
        _ => State::Absent,
    };
    let (sent, _) = run(&Vec::from_iter(script.chars().map(state)), |_| true);
    sent.iter().map(|transition| ((transition.at_ms - START_MS) / STEP_MS, transition.change)).collect()
}

#[test]
fn alert_fires_after_its_hold_time_and_resolves_after_a_quiet_time() {
    use Change::{Escalated, Fired, Resolved};
    let cases: &[(&str, &[(u64, Change)])] = &[
        ("ww......", &[]),
        ("wwwww...", &[(2, Fired), (7, Resolved)]),
        ("www.ww....", &[(2, Fired), (9, Resolved)]),
        ("wwwcccwc...", &[(2, Fired), (5, Escalated), (10, Resolved)]),
        ("wwwccwwc...", &[(2, Fired), (10, Resolved)]),
        ("www????????www...", &[(2, Fired), (16, Resolved)]),
        ("eeeeee....", &[]),
        ("eeeeewwwwwww...", &[]),
        ("eeeeewwwwwwwww...", &[(13, Fired), (16, Resolved)]),
        ("e.e.e.e.e.e.........www...", &[(22, Fired), (25, Resolved)]),
        ("t.t.t.t.t.t.ttt.tttt", &[(19, Fired)]),
        ("w.w.w.w.w.w.w.w.w", &[(8, Fired)]),
    ];
    for (script, expected) in cases {
        assert_eq!(alerts(script), *expected, "{script}");
    }
}

#[test]
fn problem_that_flaps_for_a_day_has_few_alerts() {
    for (present, absent) in [(1, 1), (3, 3), (6, 30), (30, 6), (3, 80)] {
        let period = "w".repeat(present) + &".".repeat(absent);
        let sent = alerts(&period.repeat(24 * 360 / period.len()));
        assert!((1..=13).contains(&sent.len()), "{period}: {sent:?}");
    }
}

#[test]
fn rare_blips_send_no_alert() {
    assert_eq!(alerts(&format!("c{}", ".".repeat(60)).repeat(20)), []);
}

#[test]
fn tentative_condition_is_hidden_until_it_has_lasted() {
    for (steps, is_pending) in [(3, true), (4, false)] {
        let (_, stored) = run(&vec![State::Tentative; steps], |_| true);
        assert_eq!(stored["disk"].timing.is_pending, is_pending);
    }
    let found = report(State::Tentative, START_MS);
    assert_eq!(found.clone().merge(Vec::new()), []);
    assert_eq!(found.clone().merge(vec![found.found[0].condition.clone()]).len(), 1);
}

#[test]
fn problem_that_is_too_old_expires_instead_of_resolving() {
    let (_, mut stored) = run(&[State::Present(Severity::Warning); 3], |_| true);
    stored.values_mut().for_each(|row| row.cleared_ms = Some(START_MS));
    let mut later = report(State::Absent, START_MS + MINUTE);
    later.expire("disk".to_owned());
    assert_eq!(plan(&stored, &later)[0].transition.as_ref().unwrap().change, Change::Expired);
}

#[test]
fn unchanged_problem_writes_nothing() {
    let (_, stored) = run(&[State::Present(Severity::Warning); 3], |_| true);
    assert_eq!(plan(&stored, &report(State::Present(Severity::Warning), START_MS + MINUTE)), []);
}

#[test]
fn sim_each_firing_has_one_resolution_whichever_writes_are_lost() {
    testkit::sweep("tracker", |seed| {
        let mut rng = Rng::new(seed);
        let all = [
            State::Absent,
            State::Present(Severity::Warning),
            State::Present(Severity::Critical),
            State::Effect,
            State::Unchecked,
        ];
        let mut states = Vec::new();
        while states.len() < 300 {
            let longest = if rng.chance(1, 10) { 150 } else { 5 };
            states.extend(vec![all[rng.index(all.len())]; 1 + rng.index(longest)]);
        }
        let unreliable = states.len();
        states.extend([State::Present(Severity::Critical); 9]);
        let due_ms = START_MS + states.len() as u64 * STEP_MS;
        states.extend([State::Absent; 150]);
        let (sent, stored) = run(&states, |step| step >= unreliable || rng.chance(9, 10));
        assert!(stored.is_empty(), "{stored:?}");
        let mut open = None;
        let mut starts = Vec::new();
        for Transition { change, condition, .. } in &sent {
            assert_eq!(open, (*change != Change::Fired).then_some(condition.since_ms), "{sent:?}");
            open = (*change != Change::Resolved).then_some(condition.since_ms);
            starts.extend((*change == Change::Fired).then_some(condition.since_ms));
        }
        assert!(starts.windows(2).all(|pair| pair[0] < pair[1]), "two alerts have the same identity: {starts:?}");
        assert!(
            open.is_none() && sent.last().is_some_and(|last| last.at_ms >= due_ms),
            "the last problem had no alert"
        );
    });
}

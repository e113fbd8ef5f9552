use super::*;
use crate::core::settings::tests::connected;

const START: Instant = Instant::START;

fn snapshot(tips: &[(Target, &str)]) -> Snapshot {
    let tip = |commit: &str| Tip { commit: commit.to_owned(), ..Tip::default() };
    Snapshot { open: tips.iter().map(|(target, commit)| (*target, tip(commit))).collect(), ..Snapshot::default() }
}

fn facts<'a>(record: &'a ConnectionRecord, previews: &[Target]) -> Facts<'a> {
    Facts { record, limits: Some((3, 60)), previews: previews.iter().copied().collect(), other_previews: 0 }
}

fn builds(actions: &[Action]) -> Vec<Target> {
    actions
        .iter()
        .filter_map(|action| if let Action::Build { target, .. } = action { Some(*target) } else { None })
        .collect()
}

fn deployed(tracker: &mut Tracker, target: Target) {
    tracker.finish(START, target, &Ending::Deployed, Some(("app".parse().unwrap(), None)));
}

#[test]
fn newest_pull_requests_get_the_builds_and_the_previews() {
    let (record, mut tracker) = (connected(), Tracker::default());
    tracker.observe(START, snapshot(&[(BRANCH, "m"), (1, "a"), (2, "b"), (3, "c"), (4, "d")]));
    assert_eq!(builds(&tracker.plan(START, &facts(&record, &[]))), [BRANCH, 4, 3]);
    [4, 3].into_iter().for_each(|target| deployed(&mut tracker, target));
    assert_eq!(builds(&tracker.plan(START, &facts(&record, &[3, 4]))), [2]);
    assert_eq!(tracker.heads[&1].message, "the app has its maximum of 3 previews");
    // An expired preview makes room, and comes back only with a commit or a retry.
    assert_eq!(builds(&tracker.plan(START, &facts(&record, &[3]))), [1]);
    assert_eq!(tracker.heads[&4].status, HeadStatus::Ended);
}

#[test]
fn interrupted_build_is_tried_five_times_after_polls() {
    let (record, mut tracker, mut now) = (connected(), Tracker::default(), START);
    for attempt in 1..=5 {
        tracker.observe(now, snapshot(&[(BRANCH, "m")]));
        assert_eq!(builds(&tracker.plan(now, &facts(&record, &[]))), [BRANCH]);
        tracker.finish(now, BRANCH, &Ending::Interrupted("host lost".into()), None);
        assert_eq!(tracker.next_poll(&record).since(now).as_secs(), 1 << attempt);
        now = tracker.next_poll(&record);
        assert_eq!(tracker.plan(now, &facts(&record, &[])), []);
    }
    tracker.observe(now, snapshot(&[(BRANCH, "m")]));
    assert_eq!((tracker.plan(now, &facts(&record, &[])), tracker.heads[&BRANCH].status), (vec![], HeadStatus::Failed));
    tracker.retry();
    assert!(matches!(tracker.plan(now, &facts(&record, &[]))[..], [Action::Build { is_forced: true, .. }]));
}

#[test]
fn replaced_commit_does_not_stay_pending_on_the_forge() {
    let (record, mut tracker) = (connected(), Tracker::default());
    tracker.observe(START, snapshot(&[(BRANCH, "old")]));
    tracker.plan(START, &facts(&record, &[]));
    tracker.reported(START, &Reported { done: tracker.reports(START), failure: None });
    tracker.observe(START, snapshot(&[(BRANCH, "new")]));
    assert_eq!(tracker.plan(START, &facts(&record, &[])), []);
    deployed(&mut tracker, BRANCH);
    tracker.plan(START, &facts(&record, &[]));
    let reports = Vec::from_iter(tracker.reports(START).into_iter().map(|report| (report.commit, report.status)));
    assert_eq!(reports, [("old".into(), HeadStatus::Deployed), ("new".into(), HeadStatus::Building)]);
}

#[test]
fn rate_limit_stops_the_api_but_not_the_branch() {
    let (record, mut tracker) = (connected(), Tracker::default());
    let failure = Some(Failure { retry_after_s: Some(100), ..Failure::default() });
    tracker.observe(START, Snapshot { failure, ..snapshot(&[(BRANCH, "m")]) });
    assert_eq!(builds(&tracker.plan(START, &facts(&record, &[]))), [BRANCH]);
    let uses_api =
        |now| (tracker.poll(now, &facts(&record, &[])).pull_request_age_s.is_some(), tracker.reports(now).len());
    assert_eq!([99_999, 100_000].map(|millis| uses_api(Instant::from_millis(millis))), [(false, 0), (true, 1)]);
}

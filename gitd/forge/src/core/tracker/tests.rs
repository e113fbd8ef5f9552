use super::*;
use crate::core::settings::tests::connected;

const START: Instant = Instant::START;

fn snapshot(tips: &[(Target, &str)]) -> Snapshot {
    let tip = |commit: &str| Tip { commit: commit.to_owned(), ..Tip::default() };
    Snapshot { open: tips.iter().map(|(target, commit)| (*target, tip(commit))).collect(), ..Snapshot::default() }
}

fn facts<'a>(record: &'a ConnectionRecord, previews: &[Target]) -> Facts<'a> {
    Facts {
        record,
        limits: Some((3, 60)),
        previews: previews.iter().copied().collect(),
        commits: [].into(),
        other_previews: 0,
    }
}

fn builds(actions: &[Action]) -> Vec<Target> {
    actions
        .iter()
        .filter_map(|action| if let Action::Build { target, .. } = action { Some(*target) } else { None })
        .collect()
}

fn deployed(tracker: &mut Tracker, target: Target) {
    tracker.finish(
        START,
        target,
        &Ending::Deployed,
        Some(Deployed { app: "app".parse().unwrap(), url: None, urls: [].into(), runs: None, merge: None }),
    );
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

/// Polls a new commit of the branch, and ends its build in this way. Returns the baseline that the build was given.
fn land(tracker: &mut Tracker, record: &ConnectionRecord, commit: &str, ending: &Ending) -> Option<Baseline> {
    tracker.observe(START, snapshot(&[(BRANCH, commit)]));
    let actions = tracker.plan(START, &facts(record, &[]));
    let [Action::Build { baseline, .. }] = &actions[..] else { panic!("{actions:?}") };
    tracker.finish(START, BRANCH, ending, None);
    baseline.clone()
}

#[test]
fn rollback_holds_the_branch_until_a_change_or_a_resume() {
    let (mut record, mut tracker) = (connected(), Tracker::default());
    land(&mut tracker, &record, "faulty", &Ending::Deployed);
    land(&mut tracker, &record, "docs", &Ending::Unchanged(Some("faulty".into())));
    assert_eq!(record.hold(&tracker.state(), Some("faulty")), None);
    let replaced = |record: &ConnectionRecord, tracker: &Tracker| record.hold(&tracker.state(), Some("good"))?.replaced;
    assert_eq!(replaced(&record, &tracker).as_deref(), Some("docs"));

    tracker = Tracker::new(tracker.state());
    assert_eq!(land(&mut tracker, &record, "readme", &Ending::Held), Some(baseline("docs", Some("faulty"))));
    // A retry is often meant for a pull request.
    tracker.retry();
    assert!(land(&mut tracker, &record, "readme", &Ending::Held).is_some());

    record.resumes += 1;
    assert_eq!(replaced(&record, &tracker), None);
    tracker.resume(&record);
    assert_eq!(land(&mut tracker, &record, "readme", &Ending::Deployed), None);
    tracker.resume(&record);
    assert_eq!(tracker.plan(START, &facts(&record, &[])), []);
    assert_eq!(replaced(&record, &tracker).as_deref(), Some("readme"));
}

#[test]
fn state_without_a_baseline_gets_one_from_its_deployed_commit() {
    let head = Head { commit: "m".into(), status: HeadStatus::Deployed, ..Head::default() };
    let tracker = Tracker::new(ConnectionState { branch: Some(head), ..ConnectionState::default() });
    assert_eq!(tracker.state().baseline, Some(baseline("m", None)));
}

#[test]
fn pause_cancels_the_branch_and_leaves_pull_requests_alone() {
    let (mut record, mut tracker) = (connected(), Tracker::default());
    tracker.observe(START, snapshot(&[(BRANCH, "m")]));
    tracker.plan(START, &facts(&record, &[]));
    record.paused_by = Some("ann".into());
    assert_eq!(tracker.plan(START, &facts(&record, &[])), [Action::Cancel(BRANCH)]);
    tracker.finish(START, BRANCH, &Ending::Failed("cancelled".into()), None);
    assert_eq!((tracker.state().failed, tracker.reports(START)[0].status), (None, HeadStatus::Closed));
    tracker.observe(START, snapshot(&[(BRANCH, "m"), (1, "a")]));
    assert_eq!(builds(&tracker.plan(START, &facts(&record, &[]))), [1]);
    record.paused_by = None;
    assert_eq!(builds(&tracker.plan(START, &facts(&record, &[]))), [BRANCH]);
}

#[test]
fn failure_of_the_branch_lasts_until_a_commit_succeeds() {
    let (record, mut tracker) = (connected(), Tracker::default());
    let failed = |tracker: &Tracker| tracker.state().failed.map(|one| (one.commit, one.was_built));
    land(&mut tracker, &record, "a", &Ending::Failed("no module".into()));
    land(&mut tracker, &record, "b", &Ending::Interrupted("host lost".into()));
    assert_eq!(failed(&tracker), Some(("a".into(), false)));
    land(&mut tracker, &record, "c", &Ending::Refused("crashed".into()));
    assert_eq!(failed(&Tracker::new(tracker.state())), Some(("c".into(), true)));
    land(&mut tracker, &record, "d", &Ending::Deployed);
    assert_eq!(failed(&tracker), None);
}

#[test]
fn failures_get_the_code_of_their_cause() {
    use types::Fault::{RepositoryAccessDenied, RepositoryMoved, RepositoryUnavailable};
    for (message, status, retry_after_s, code) in [
        ("git ls-remote: fatal: Authentication failed for 'https://h/a'", None, None, RepositoryAccessDenied),
        ("git ls-remote: git@h: Permission denied (publickey).", None, None, RepositoryAccessDenied),
        ("git ls-remote: remote: Repository not found.", None, None, RepositoryMoved),
        ("the repository has no branch main", None, None, RepositoryMoved),
        ("git ls-remote: fatal: unable to access 'https://h/a': Failed to connect", None, None, RepositoryUnavailable),
        ("artifact 1a2b not found", None, None, RepositoryUnavailable),
        ("", Some(401), None, RepositoryAccessDenied),
        ("", Some(301), None, RepositoryMoved),
        ("", Some(403), Some(60), RepositoryUnavailable),
    ] {
        let mut tracker = Tracker::default();
        let failure = Some(Failure { message: message.to_owned(), status, retry_after_s });
        tracker.observe(START, Snapshot { failure, ..Snapshot::default() });
        assert_eq!(tracker.state().error_code, Some(code), "{message} {status:?}");
    }
}

#[test]
fn refused_status_is_posted_again_when_a_user_asks() {
    let (record, mut tracker) = (connected(), Tracker::default());
    land(&mut tracker, &record, "m", &Ending::Deployed);
    assert!(!tracker.report_again(&record));
    let failure = Some(Failure { status: Some(403), ..Failure::default() });
    tracker.reported(START, &Reported { done: tracker.reports(START), failure });
    assert_eq!(tracker.next_report(), None);
    assert!(tracker.report_again(&record));
    assert_eq!(tracker.reports(START).len(), 1);
    assert!(!tracker.report_again(&ConnectionRecord { token: None, ..record }));
    assert_eq!(tracker.state().report_error, None);
}

#[test]
fn bot_needs_an_approval_and_takes_no_preview_meanwhile() {
    let (mut record, mut tracker) = (connected(), Tracker::default());
    let mut polled = snapshot(&[(1, "a")]);
    polled.open.values_mut().for_each(|tip| tip.is_bot = true);
    tracker.observe(START, polled);
    assert_eq!(tracker.plan(START, &facts(&record, &[])), []);
    assert_eq!(tracker.heads[&1].message, "it is from a bot, and needs an approval");
    record.approved.insert(1, "a".into());
    assert!(
        matches!(&tracker.plan(START, &facts(&record, &[]))[..], [Action::Build { tip, .. }] if tip.is_untrusted())
    );
}

#[test]
fn preview_that_cannot_end_is_named_and_tried_again_while_the_branch_goes_on() {
    let (record, mut tracker) = (connected(), Tracker::default());
    tracker.observe(START, Snapshot { closed: [7].into(), ..snapshot(&[(BRANCH, "m")]) });
    assert_eq!(tracker.plan(START, &facts(&record, &[7]))[0], Action::End(7));
    tracker.not_ended(START, "it is stuck".into());
    assert_eq!((tracker.plan(START, &facts(&record, &[7])), tracker.reports(START).len()), (vec![], 1));
    assert_eq!(tracker.state().end_error.as_deref(), Some("it is stuck"));
    let now = tracker.next_poll(&record);
    assert_eq!((now.since(START).as_secs(), tracker.plan(now, &facts(&record, &[7]))), (2, vec![Action::End(7)]));
    tracker.plan(now, &facts(&record, &[]));
    assert_eq!(tracker.state().end_error, None);
}

/// The requests of an hour with 14 pull requests that have these checks, a delivery every 12 s, and this many requests left at first.
fn requests_of_an_hour(checks: &Checks, left: u64) -> u64 {
    let (mut record, mut tracker, mut requests) = (connected(), Tracker::default(), 0);
    (record.settings.forge, record.settings.wait_for_checks) = (ForgeKind::Github, true);
    for second in 0..3_600 {
        let now = Instant::from_millis(second * 1_000);
        if second % 12 != 0 && now < tracker.next_poll(&record) {
            continue;
        }
        let poll = tracker.poll(now, &facts(&record, &[]));
        let mut found = Snapshot::default();
        if poll.pull_request_age_s.is_some() {
            found = snapshot(&Vec::from_iter((1..=14).map(|number| (number, "c"))));
            requests += 1;
            for (_, tip) in found.open.iter_mut().filter(|(target, _)| !poll.settled.contains_key(target)) {
                (tip.checks, requests) = (Some(checks.clone()), requests + 3);
            }
            found.reserve_s = (left.saturating_sub(requests) < 1_000).then_some(3_600 - second);
        }
        tracker.observe(now, found);
        assert_eq!(tracker.plan(now, &facts(&record, &[])), []);
    }
    requests
}

#[test]
fn waiting_pull_requests_leave_the_rate_limit_to_the_branch() {
    assert!((500..1_000).contains(&requests_of_an_hour(&Checks::Failed("test".into()), 5_000)));
    assert!((500..1_500).contains(&requests_of_an_hour(&Checks::Absent, 5_000)));
    assert!((1_000..1_100).contains(&requests_of_an_hour(&Checks::Pending("test".into()), 2_000)));
}

#[test]
fn status_follows_a_preview_that_a_user_has_reset_or_rebuilt() {
    let (record, mut tracker) = (connected(), Tracker::default());
    tracker.observe(START, snapshot(&[(1, "a")]));
    tracker.plan(START, &facts(&record, &[]));
    deployed(&mut tracker, 1);
    for (runs, status) in
        [(None, HeadStatus::Failed), (Some("b"), HeadStatus::Failed), (Some("a"), HeadStatus::Deployed)]
    {
        let facts = Facts { commits: [(1, runs.map(String::from))].into(), ..facts(&record, &[1]) };
        assert_eq!(tracker.plan(START, &facts), []);
        assert_eq!(tracker.reports(START)[0].status, status);
    }
}

//! GitHub's kinds of tokens, its workflow runs, and its bots.

use api::controller::{BotPolicy, ForgeKind};
use forge::messages::{BRANCH, Checks, Poll, Reported, Snapshot, Work};
use serde_json::{Value, json};

use crate::mock::{APP_WITHOUT_ACTIONS, FINE_GRAINED, FINE_GRAINED_WITHOUT_ACTIONS, Mock, Reply};
use crate::{pull, report};

const AT: &str = "GET /api/v3/repos/team/app";

/// Gives a commit a run of one workflow for each conclusion, oldest first. One without a conclusion is between two jobs.
fn set_runs(mock: &Mock, commit: &str, conclusions: &[Option<&str>]) {
    let (mut runs, mut jobs, mut suites) = (Vec::new(), Vec::new(), Vec::new());
    for (id, conclusion) in conclusions.iter().enumerate().rev() {
        let status = conclusion.map_or("in_progress", |_| "completed");
        runs.push(
            json!({ "id": id, "name": "CI", "workflow_id": 7, "event": "push", "check_suite_id": id, "status": status,
            "conclusion": conclusion }),
        );
        jobs.push(json!({ "id": id, "name": "lint", "check_suite": { "id": id }, "status": "completed",
            "conclusion": conclusion.unwrap_or("success") }));
        suites.push(json!({ "id": id, "app": { "slug": "github-actions" }, "status": status }));
    }
    suites.push(json!({ "id": 99, "app": { "slug": "idle-app" }, "status": "queued" }));
    let on = |path: String, body: Value| mock.on(&format!("{AT}/{path}per_page=100&page=1"), Reply(200, "", body));
    on(format!("actions/runs?head_sha={commit}&"), json!({ "workflow_runs": runs }));
    on(format!("commits/{commit}/check-runs?"), json!({ "check_runs": jobs }));
    on(format!("commits/{commit}/check-suites?"), json!({ "check_suites": suites }));
    on(format!("commits/{commit}/status?"), json!({ "state": "pending", "statuses": [] }));
}

#[test]
fn every_kind_of_token_waits_for_the_whole_newest_run() {
    let mock = Mock::start(ForgeKind::Github);
    let main = mock.commit("refs/heads/main", "a");
    let poll = || mock.run::<Snapshot>(Work::Poll(Poll { reads_checks: true, ..Poll::default() })).0;
    let checks = |conclusions: &[Option<&str>]| {
        set_runs(&mock, &main, conclusions);
        let snapshot = poll();
        assert_eq!(snapshot.failure, None);
        snapshot.open[&BRANCH].checks.clone().unwrap()
    };
    for token in [&[][..], FINE_GRAINED, APP_WITHOUT_ACTIONS] {
        mock.use_token(token);
        assert_eq!(checks(&[]), Checks::Absent);
        assert!(matches!(checks(&[None]), Checks::Pending(_)), "{token:?}");
        assert!(matches!(checks(&[Some("success"), Some("failure")]), Checks::Failed(_)), "{token:?}");
        assert_eq!(checks(&[Some("success")]), Checks::Passed);
        // Only workflow runs show which suite supersedes which.
        if token != APP_WITHOUT_ACTIONS {
            assert_eq!(checks(&[Some("failure"), Some("cancelled"), Some("success")]), Checks::Passed);
        }
    }
    mock.use_token(FINE_GRAINED_WITHOUT_ACTIONS);
    let snapshot = poll();
    assert!(snapshot.open[&BRANCH].checks.is_none() && snapshot.failure.unwrap().message.contains("Actions: read"));
}

#[test]
fn revoked_token_and_renamed_repository_fail_a_poll_that_git_passes() {
    let mock = Mock::start(ForgeKind::Github);
    mock.commit("refs/heads/main", "a");
    for (status, expected) in [(200, None), (403, None), (401, Some(401)), (301, Some(301))] {
        mock.on(AT, Reply(status, "", json!({})));
        let snapshot: Snapshot = mock.run(Work::Poll(Poll { probes_api: true, ..Poll::default() })).0;
        assert_eq!((snapshot.open.len(), snapshot.failure.and_then(|failure| failure.status)), (1, expected));
    }
}

#[test]
fn pull_request_of_a_bot_follows_the_policy() {
    let mut mock = Mock::start(ForgeKind::Github);
    let [_, update] = ["refs/heads/main", "refs/heads/update"].map(|name| mock.commit(name, "a"));
    let mut open = pull(2, "update", 1, &update);
    open["user"] = json!({ "login": "dependabot[bot]", "type": "Bot" });
    let list = format!("{AT}/pulls?state=open&sort=updated&direction=desc&per_page=100&page=1");
    mock.on(&list, Reply(200, "", json!([open])));
    mock.on(&format!("{AT}/pulls/2"), Reply(200, "", open));
    for (policy, is_untrusted) in [
        (None, Some(false)),
        (Some(BotPolicy::Trust), Some(false)),
        (Some(BotPolicy::Approve), Some(true)),
        (Some(BotPolicy::Ignore), None),
    ] {
        mock.connection.settings.bots = policy;
        let poll = Poll { pull_request_age_s: Some(60), known: [2].into(), ..Poll::default() };
        let snapshot: Snapshot = mock.run(Work::Poll(poll)).0;
        assert_eq!(snapshot.open.get(&2).map(|tip| tip.is_untrusted()), is_untrusted, "{policy:?}");
        assert_eq!(snapshot.closed.contains(&2), is_untrusted.is_none());
    }
}

#[test]
fn comment_is_written_without_statuses() {
    let mut mock = Mock::start(ForgeKind::Github);
    mock.connection.settings.no_statuses = true;
    mock.on("POST /api/v3/repos/team/app/issues/2/comments", Reply(201, "", json!({ "id": 6 })));
    let reported: Reported = mock.run(report("abc", None)).0;
    assert_eq!((reported.failure, reported.done[0].comment, mock.changes().len()), (None, Some(6), 1));
}

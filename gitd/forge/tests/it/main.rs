//! The job against mocks of GitHub and GitLab on loopback, which also serve a real repository as a plain web server does.
#![expect(clippy::unwrap_used, reason = "a test stops at what it did not expect")]

mod github;
mod gitlab;
mod mock;

use api::controller::{ForgeKind, HeadStatus};
use forge::messages::{BRANCH, Checks, Fetch, Fetched, Poll, Report, Reported, Since, Snapshot, Work};
use serde_json::{Value, json};

use mock::{Mock, Reply};

fn poll(known: &[u64]) -> Work {
    Work::Poll(Poll {
        pull_request_age_s: Some(3_600),
        known: known.iter().copied().collect(),
        reads_checks: true,
        ..Poll::default()
    })
}

fn report(commit: &str, comment: Option<u64>) -> Work {
    let url = Some("https://preview.test".to_owned());
    Work::Report(vec![Report {
        target: 2,
        branch: "fix".to_owned(),
        commit: commit.to_owned(),
        status: HeadStatus::Deployed,
        url,
        has_comment: true,
        comment,
        ..Report::default()
    }])
}

fn pull(number: u64, branch: &str, repository: u64, sha: &str) -> Value {
    json!({ "number": number, "state": "open", "updated_at": os::clock::wall().to_string(),
        "head": { "ref": branch, "sha": sha, "repo": { "id": repository } }, "base": { "ref": "main", "repo": { "id": 1 } } })
}

#[test]
fn github_is_polled_page_by_page() {
    let mock = Mock::start(ForgeKind::Github);
    let [main, fix, outside] =
        ["refs/heads/main", "refs/heads/fix", "refs/pull/3/head"].map(|name| mock.commit(name, "a"));
    let at = "GET /api/v3/repos/team/app";
    let list = format!("{at}/pulls?state=open&sort=updated&direction=desc&per_page=100&page=");
    let mut stale = pull(1, "fix", 1, &fix);
    stale["updated_at"] = "2001-01-01T00:00:00Z".into();
    // The API lags behind git for the first, and names another host for the next page.
    mock.on(
        &format!("{list}1"),
        Reply(200, "Link: <http://127.0.0.1:1/?page=2>; rel=\"next\"", json!([pull(2, "fix", 1, &main)])),
    );
    mock.on(&format!("{list}2"), Reply(200, "", json!([pull(3, "main", 2, &outside), stale])));
    mock.on(&format!("{at}/pulls/8"), Reply(200, "", json!({ "number": 8, "state": "closed" })));
    for (commit, conclusion) in [(&main, json!("success")), (&fix, Value::Null), (&outside, json!("timed_out"))] {
        let runs = json!({ "check_runs": [{ "name": "tests", "status": "queued", "conclusion": conclusion }] });
        mock.on(&format!("{at}/commits/{commit}/check-runs?per_page=100&page=1"), Reply(200, "", runs));
        mock.on(
            &format!("{at}/commits/{commit}/status?per_page=100&page=1"),
            Reply(200, "", json!({ "state": "pending", "statuses": [] })),
        );
    }
    let snapshot: Snapshot = mock.run(poll(&[8, 9])).0;
    let tips = Vec::from_iter(
        snapshot.open.into_iter().map(|(target, tip)| (target, tip.commit, tip.is_fork, tip.checks.unwrap())),
    );
    let (pending, failed) = (Checks::Pending("tests".into()), Checks::Failed("tests".into()));
    assert_eq!(snapshot.failure, None);
    assert_eq!(tips, [(BRANCH, main, false, Checks::Passed), (2, fix, false, pending), (3, outside, true, failed)]);
    assert_eq!(snapshot.closed, [8, 9].into());

    mock.on(
        &format!("{list}1"),
        Reply(403, "Retry-After: 42", json!({ "message": "You have exceeded a secondary rate limit" })),
    );
    let snapshot: Snapshot = mock.run(poll(&[2])).0;
    assert_eq!((snapshot.open.len(), snapshot.closed.len(), snapshot.failure.unwrap().retry_after_s), (1, 0, Some(42)));
}

#[test]
fn github_gets_a_status_and_a_deleted_comment_again() {
    let mock = Mock::start(ForgeKind::Github);
    let at = "/api/v3/repos/team/app";
    mock.on(&format!("POST {at}/statuses/abc"), Reply(201, "", json!({})));
    mock.on(&format!("POST {at}/issues/2/comments"), Reply(201, "", json!({ "id": 6 })));
    let reported: Reported = mock.run(report("abc", Some(5))).0;
    assert_eq!((reported.failure, reported.done[0].comment), (None, Some(6)));
    let status = json!({ "state": "success", "context": "slipway/blog/preview", "description": "Deployed", "target_url": "https://preview.test" });
    let sent = mock.changes();
    assert_eq!((&sent[0].1, sent[1].0.as_str()), (&status, format!("PATCH {at}/issues/comments/5").as_str()));
    assert!(sent[2].1["body"].as_str().unwrap().contains("https://preview.test"));

    mock.on(&format!("POST {at}/statuses/abc"), Reply(401, "", json!({ "message": "Bad credentials: the-token" })));
    let reported: Reported = mock.run(report("abc", None)).0;
    assert!(reported.done.is_empty() && reported.failure.unwrap().message.contains("(Bad credentials: ***)"));
}

#[test]
fn fetch_applies_path_filters_and_sends_a_pack() {
    let mut mock = Mock::start(ForgeKind::Git);
    mock.connection.settings.paths = ["web/", "*.toml", "!**/*.md"].map(str::to_owned).into();
    let first = mock.commit("refs/heads/main", "web/index.html");
    let fetch = |file: &str| {
        mock.commit("refs/heads/other", file);
        let snapshot: Snapshot = mock.run(Work::Poll(Poll::default())).0;
        let mut tip = snapshot.open[&BRANCH].clone();
        (tip.reference, tip.commit) = ("refs/heads/other".to_owned(), mock.git(&["rev-parse", "other"]));
        let (fetched, rest): (Fetched, _) =
            mock.run(Work::Fetch(Fetch { tip, since: Some(Since::Commit(first.clone())), held_since: None }));
        let mut pack = Vec::new();
        assert_eq!(
            api::build::copy_part(&mut &rest[..], &mut pack).is_ok(),
            fetched != Fetched::Unchanged,
            "{fetched:?}"
        );
        pack.starts_with(b"PACK")
    };
    let files = ["web/css/site.css", "app.toml", "web/README.md", "api/app.toml", "website/index.html"];
    assert_eq!(files.map(fetch), [true, true, false, false, false]);

    mock.connection.token = None;
    let snapshot: Snapshot = mock.run(Work::Poll(Poll::default())).0;
    assert!(snapshot.failure.unwrap().message.contains("needs a token"));
}

#[test]
fn fetch_holds_a_commit_with_the_code_that_was_rolled_back() {
    let mut mock = Mock::start(ForgeKind::Git);
    let good = mock.commit("refs/heads/main", "web/good.html");
    let faulty = mock.commit("refs/heads/main", "web/faulty.html");
    let fetch = |mock: &Mock| {
        let snapshot: Snapshot = mock.run(Work::Poll(Poll::default())).0;
        let (tip, since) = (snapshot.open[&BRANCH].clone(), Some(Since::Commit(good.clone())));
        mock.run::<Fetched>(Work::Fetch(Fetch { tip, since, held_since: Some(faulty.clone()) })).0
    };
    assert_eq!(fetch(&mock), Fetched::Held);
    mock.commit("refs/heads/main", "README.md");
    assert!(matches!(fetch(&mock), Fetched::Pack(_)), "without filters, every file matches");
    mock.connection.settings.paths = vec!["web/**".to_owned()];
    assert_eq!(fetch(&mock), Fetched::Held);
    mock.commit("refs/heads/main", "web/fix.html");
    assert!(matches!(fetch(&mock), Fetched::Pack(_)));
}

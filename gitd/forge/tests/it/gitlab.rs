//! GitLab's pipelines, as checks and as the place of our statuses.

use api::controller::{ForgeKind, HeadStatus};
use forge::messages::{BRANCH, Checks, Report, Reported, Snapshot, Target, Work};
use serde_json::json;

use crate::mock::gitlab::PROJECT;
use crate::mock::{Mock, Reply};
use crate::poll;

const AT: &str = "/api/v4/projects/team%2Fapp";
const REQUEST: Target = 2;
const FORK: u64 = 5;

/// A project with a merge request from the branch `fix` of this project. Returns the commits of `main` and of the request.
fn start(source_project: u64) -> (Mock, String, String) {
    let mock = Mock::start(ForgeKind::Gitlab);
    let reference = if source_project == PROJECT { "refs/heads/fix" } else { "refs/merge-requests/2/head" };
    let [main, fix] = ["refs/heads/main", reference].map(|name| mock.commit(name, "a"));
    let request = json!({ "id": 90, "iid": REQUEST, "state": "opened", "source_branch": "fix", "sha": fix,
        "source_project_id": source_project, "target_project_id": PROJECT });
    mock.project(|project| project.request = request);
    (mock, main, fix)
}

fn checks(mock: &Mock, target: Target) -> Checks {
    let snapshot: Snapshot = mock.run(poll(&[])).0;
    assert_eq!(snapshot.failure, None);
    snapshot.open[&target].checks.clone().unwrap()
}

fn post(mock: &Mock, target: Target, commit: &str, status: HeadStatus) {
    let branch = if target == BRANCH { "main" } else { "fix" }.to_owned();
    let has_comment = target != BRANCH;
    let report = Report { target, branch, commit: commit.to_owned(), status, has_comment, ..Report::default() };
    let reported: Reported = mock.run(Work::Report(vec![report])).0;
    assert_eq!((reported.failure, reported.done.len()), (None, 1));
}

#[test]
fn merge_requests_are_polled_page_by_page() {
    let (mock, main, outside) = start(FORK);
    let list = format!("GET {AT}/merge_requests?state=opened&order_by=updated_at&sort=desc&per_page=100&page=");
    let mut lagging = mock.project(|project| project.request.clone());
    lagging["sha"] = main.into();
    mock.on(&format!("{list}1"), Reply(200, "X-Next-Page: 2", json!([{ "iid": 7, "state": "opened" }])));
    mock.on(&format!("{list}2"), Reply(200, "X-Next-Page: ", json!([lagging])));
    mock.on(&format!("GET {AT}/merge_requests/1"), Reply(200, "", json!({ "iid": 1, "state": "merged" })));
    let snapshot: Snapshot = mock.run(poll(&[1])).0;
    assert_eq!((snapshot.failure, snapshot.closed, snapshot.is_unsettled), (None, [1].into(), true));
    assert_eq!((&snapshot.open[&REQUEST].commit, snapshot.open[&REQUEST].is_fork), (&outside, true));
}

#[test]
fn newest_pipeline_decides_whatever_our_statuses_say() {
    let (mock, main, _) = start(PROJECT);
    assert_eq!(checks(&mock, BRANCH), Checks::Absent);
    mock.project(|project| project.run(&main, "main", "push", "failed"));
    assert_eq!(checks(&mock, BRANCH), Checks::Failed("tests".into()));
    let id = mock.project(|project| project.run(&main, "main", "web", "created"));
    assert_eq!(checks(&mock, BRANCH), Checks::Pending("tests".into()));
    mock.project(|project| {
        project.pipelines[id - 1].jobs.insert("tests".into(), "success".into());
        project.run(&main, "main", "schedule", "failed");
    });
    assert_eq!(checks(&mock, BRANCH), Checks::Passed);
    post(&mock, BRANCH, &main, HeadStatus::Failed);
    assert_eq!(checks(&mock, BRANCH), Checks::Passed);
}

#[test]
fn merge_request_waits_for_its_head_pipeline() {
    let (mock, main, fix) = start(FORK);
    let run = |commit: &str, reference: &str, owner: u64| {
        mock.project(|project| {
            let id = project.run(commit, reference, "merge_request_event", "success");
            (project.pipelines[id - 1].project, project.head_pipeline) = (owner, Some(id));
        });
        checks(&mock, REQUEST)
    };
    assert_eq!(run(&main, "refs/merge-requests/2/head", FORK), Checks::Absent, "it is that of an earlier commit");
    assert_eq!(run(&fix, "refs/merge-requests/2/head", FORK), Checks::Passed);
    for (merge, parent, expected) in [("b".repeat(40), &main, Checks::Absent), ("c".repeat(40), &fix, Checks::Passed)] {
        let commit = json!({ "parent_ids": ["a".repeat(40), parent] });
        mock.on(&format!("GET {AT}/repository/commits/{merge}"), Reply(200, "", commit));
        assert_eq!(run(&merge, "refs/merge-requests/2/merge", PROJECT), expected);
    }
}

#[test]
fn preview_neither_fails_nor_displaces_a_pipeline() {
    for owner in [PROJECT, FORK] {
        let (mock, _, fix) = start(owner);
        post(&mock, REQUEST, &fix, HeadStatus::Deployed);
        let before = mock.project(|project| {
            assert!(project.pipelines.is_empty());
            project.head_pipeline =
                Some(project.run(&fix, "refs/merge-requests/2/head", "merge_request_event", "success"));
            project.pipelines[0].project = owner;
            project.clone()
        });
        for status in [HeadStatus::Unapproved, HeadStatus::Building, HeadStatus::Failed] {
            post(&mock, REQUEST, &fix, status);
        }
        assert_eq!(mock.project(|project| project.clone()), before);
        post(&mock, REQUEST, &fix, HeadStatus::Deployed);
        let after = mock.project(|project| project.clone());
        assert_eq!((after.pipelines.len(), after.head_pipeline, after.pipelines[0].status()), (1, Some(1), "success"));
        assert_eq!(after.pipelines[0].jobs.contains_key("slipway/blog/preview"), owner == PROJECT);
    }
}

#[test]
fn status_of_the_branch_ends_in_the_pipeline_where_it_began() {
    let (mock, main, _) = start(PROJECT);
    mock.project(|project| project.request["source_branch"] = "main".into());
    post(&mock, BRANCH, &main, HeadStatus::Building);
    assert!(mock.project(|project| project.pipelines.is_empty()), "it would become the request's head pipeline");
    mock.project(|project| project.request["source_branch"] = "fix".into());
    for _ in 0..2 {
        post(&mock, BRANCH, &main, HeadStatus::Building);
    }
    mock.project(|project| project.run(&main, "main", "push", "success"));
    post(&mock, BRANCH, &main, HeadStatus::Deployed);
    let pipelines = mock.project(|project| project.pipelines.clone());
    assert_eq!(Vec::from_iter(pipelines.iter().map(|one| (one.status(), one.jobs.len()))), [("success", 1); 2]);
}

//! Combines the statuses, check runs and workflow runs of a commit into one result.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use stdx::IntoTree as _;

use super::dialect::CONTEXT;
use super::messages::Checks;

/// The length of a check's name in a message.
const NAME_CHARS_MAX: usize = 80;

/// The events by which a commit starts a workflow. GitHub also attaches schedules, Dependabot's updates and other runs that test
/// nothing to the default branch's latest commit.
const COMMIT_EVENTS: [&str; 4] = ["push", "pull_request", "pull_request_target", "merge_group"];

/// Whether a status is one that Slipway has posted, for any app.
pub(crate) fn is_own(check: &Value) -> bool {
    name(check).starts_with(CONTEXT)
}

fn text<'a>(check: &'a Value, fields: &[&str]) -> &'a str {
    fields.iter().find_map(|field| check[field].as_str()).unwrap_or_default()
}

fn name(check: &Value) -> &str {
    text(check, &["context", "name", "path"])
}

/// The worst result of these checks. An unknown state is pending.
pub(crate) fn combine<'a>(checks: impl IntoIterator<Item = &'a Value>) -> Checks {
    let one = |check: &Value| {
        let shown = os::text::printable(name(check), NAME_CHARS_MAX);
        match text(check, &["conclusion", "state", "status"]) {
            _ if is_own(check) => Checks::Absent,
            "success" | "neutral" | "skipped" => Checks::Passed,
            // GitLab's optional jobs.
            "failed" | "canceled" | "manual" if check["allow_failure"] == true => Checks::Passed,
            "failure" | "failed" | "error" | "warning" | "canceled" | "cancelled" | "timed_out" | "action_required"
            | "stale" | "startup_failure" => Checks::Failed(shown),
            _ => Checks::Pending(shown),
        }
    };
    checks.into_iter().map(one).max().unwrap_or(Checks::Absent)
}

/// Of the items that agree in the fields at these JSON pointers, the one with the highest id.
fn newest<'a>(items: impl IntoIterator<Item = &'a Value>, key: [&str; 2]) -> Vec<&'a Value> {
    let mut items = Vec::from_iter(items);
    items.sort_by_key(|item| item["id"].as_u64());
    let key_of = |item: &Value| key.map(|pointer| item.pointer(pointer).map(Value::to_string));
    // The last value of a key stays.
    let latest: BTreeMap<_, &Value> = items.into_iter().map(|item| (key_of(item), item)).into_map();
    latest.into_values().collect()
}

/// The result on GitHub. A job that depends on another has no check run until it starts, so only its workflow run shows
/// that more will follow. Earlier runs of a workflow for the same event stay on the commit, and do not count.
pub(crate) fn of_github(workflow_runs: &[Value], check_runs: &[Value]) -> Checks {
    let is_caused = |run: &&Value| run["event"].as_str().is_none_or(|event| COMMIT_EVENTS.contains(&event));
    let current = newest(workflow_runs.iter().filter(is_caused), ["/workflow_id", "/event"]);
    let suite = |run: &Value| run["check_suite_id"].as_u64();
    let current_suites = current.iter().copied().filter_map(suite).into_set();
    let superseded: BTreeSet<u64> =
        workflow_runs.iter().filter_map(suite).filter(|id| !current_suites.contains(id)).into_set();
    let counts = |run: &&Value| run["check_suite"]["id"].as_u64().is_none_or(|id| !superseded.contains(&id));
    combine(newest(check_runs.iter().filter(counts), ["/check_suite/id", "/name"])).max(combine(current))
}

/// The substitute for workflow runs that the token may not read. The suites of other apps can stay queued for ever.
pub(crate) fn of_action_suites(suites: &[Value]) -> Checks {
    match suites.iter().any(|suite| suite["app"]["slug"] == "github-actions" && suite["status"] != "completed") {
        true => Checks::Pending("GitHub Actions".to_owned()),
        false => Checks::Absent,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn run(id: u64, workflow: u64, event: &str, conclusion: Option<&str>) -> Value {
        json!({ "id": id, "workflow_id": workflow, "event": event, "name": format!("workflow {workflow}"),
            "check_suite_id": 100 + id, "status": conclusion.map_or("in_progress", |_| "completed"), "conclusion": conclusion })
    }

    fn job(id: u64, run: u64, conclusion: &str) -> Value {
        json!({ "id": id, "name": "tests", "check_suite": { "id": 100 + run }, "status": "completed", "conclusion": conclusion })
    }

    #[test]
    fn worst_check_decides_and_our_own_do_not_count() {
        let ours = json!({ "context": "slipway/app", "state": "failure" });
        let passed = json!({ "name": "lint", "status": "completed", "conclusion": "neutral" });
        let optional = json!({ "name": "deploy", "status": "manual", "allow_failure": true });
        let running = json!({ "name": "tests", "status": "in_progress", "conclusion": null });
        let failed = json!({ "context": "audit", "status": "error" });
        let all = [ours, passed, optional, running, failed];
        let expected = [
            Checks::Absent,
            Checks::Passed,
            Checks::Passed,
            Checks::Pending("tests".into()),
            Checks::Failed("audit".into()),
        ];
        assert_eq!([1, 2, 3, 4, 5].map(|count| combine(&all[..count])), expected);
    }

    #[test]
    fn runs_that_the_commit_did_not_cause_count_for_nothing() {
        for event in ["dynamic", "schedule", "workflow_dispatch"] {
            let failed = [run(1, 7, "push", Some("success")), run(2, 8, event, Some("failure"))];
            assert_eq!(of_github(&failed, &[job(1, 1, "success"), job(2, 2, "failure")]), Checks::Passed);
            assert_eq!(of_github(&[run(2, 8, event, Some("success"))], &[job(2, 2, "success")]), Checks::Absent);
        }
    }

    #[test]
    fn workflow_between_two_jobs_is_pending() {
        let result = of_github(&[run(1, 7, "push", None)], &[job(1, 1, "success")]);
        assert_eq!(result, Checks::Pending("workflow 7".into()));
    }

    #[test]
    fn only_the_newest_run_of_each_workflow_and_event_counts() {
        let (old, new) = (run(1, 7, "push", Some("cancelled")), run(2, 7, "push", Some("success")));
        let jobs = [job(1, 1, "cancelled"), job(2, 2, "failure"), job(3, 2, "success")];
        assert_eq!(of_github(&[new.clone(), old.clone()], &jobs), Checks::Passed);
        for other in [run(0, 8, "push", Some("failure")), run(0, 7, "pull_request", Some("failure"))] {
            assert!(matches!(of_github(&[new.clone(), old.clone(), other], &jobs), Checks::Failed(_)));
        }
        // The check run of another app has a suite without a workflow run.
        assert_eq!(of_github(&[new], &[job(9, 50, "failure")]), Checks::Failed("tests".into()));
    }
}

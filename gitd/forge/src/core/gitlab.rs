//! GitLab's pipelines: those that count as a commit's checks, and those that our status may join.
//!
//! A status is a job. It joins a pipeline and changes its result, or it creates one that a merge request then shows.

use api::controller::HeadStatus;
use serde_json::Value;

use super::checks::{combine, is_own};
use super::messages::Checks;

/// The sources of pipelines that run for another purpose than to test a commit.
const UNRELATED_SOURCES: [&str; 9] = [
    "schedule",
    "webide",
    "parent_pipeline",
    "ondemand_dast_scan",
    "ondemand_dast_validation",
    "security_orchestration_policy",
    "container_registry_push",
    "duo_workflow",
    "pipeline_execution_policy_schedule",
];

/// A pipeline, as the API describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pipeline {
    pub(crate) id: u64,
    /// For merged results, this is a merge commit, and not the merge request's own.
    pub(crate) commit: String,
    pub(crate) reference: String,
    /// Whether it ran in a fork, where the token may have no access.
    pub(crate) is_foreign: bool,
    status: String,
    source: String,
}

impl Pipeline {
    pub(crate) fn parse(value: &Value) -> Option<Pipeline> {
        let text = |field: &str| value[field].as_str().map(str::to_owned);
        Some(Pipeline {
            id: value["id"].as_u64()?,
            commit: text("sha").filter(|id| super::messages::is_commit(id))?,
            reference: text("ref")?,
            is_foreign: false,
            status: text("status")?,
            source: text("source").unwrap_or_default(),
        })
    }

    /// The head pipeline of a merge request. After a push, it is that of the previous commit for a while.
    pub(crate) fn of_merge_request(request: &Value) -> Option<Pipeline> {
        let head = &request["head_pipeline"];
        let project = head["project_id"].as_u64().or(request["source_project_id"].as_u64());
        Some(Pipeline { is_foreign: project != request["target_project_id"].as_u64(), ..Pipeline::parse(head)? })
    }

    pub(crate) fn is_for_merged_results(&self) -> bool {
        self.reference.starts_with("refs/merge-requests/") && !self.reference.ends_with("/head")
    }

    /// Whether statuses have created it, as those of an outside CI service or our own do.
    fn is_external(&self) -> bool {
        self.source == "external"
    }

    /// Whether its result depends on its jobs, which must then be read.
    pub(crate) fn needs_jobs(&self) -> bool {
        !self.is_foreign && (self.status != "success" || self.is_external())
    }

    /// Its result. `statuses` are those of its commit; servers before 17.8 cannot filter them by pipeline.
    pub(crate) fn result(&self, statuses: &[Value]) -> Checks {
        let is_inside = |job: &&Value| job["pipeline_id"].as_u64().is_none_or(|id| id == self.id);
        let jobs = Vec::from_iter(statuses.iter().filter(is_inside));
        let of_jobs = combine(jobs.iter().copied());
        let name = format!("pipeline #{}", self.id);
        let whole = match self.status.as_str() {
            // The pipeline's own result includes our statuses.
            _ if jobs.iter().copied().any(is_own) => return of_jobs,
            "success" => return Checks::Passed,
            "skipped" => return of_jobs,
            "failed" | "canceled" | "canceling" => Checks::Failed(name),
            _ => Checks::Pending(name),
        };
        if matches!(of_jobs, Checks::Absent | Checks::Passed) { whole } else { of_jobs }
    }

    /// Whether a preview's status leaves this pipeline's result as it is. Any but a success would delay or fail it, and a
    /// success would turn a pipeline without jobs green.
    pub(crate) fn is_unchanged_by(&self, status: HeadStatus) -> bool {
        matches!(status, HeadStatus::Deployed | HeadStatus::Skipped)
            && !self.is_foreign
            && !matches!(self.status.as_str(), "failed" | "canceled" | "canceling" | "skipped")
    }
}

fn related(all: &[Pipeline]) -> impl Iterator<Item = &Pipeline> + Clone {
    all.iter().filter(|one| !UNRELATED_SOURCES.contains(&one.source.as_str()))
}

/// The pipelines that decide about a commit of a branch: the newest that GitLab ran for the branch, or else for another ref,
/// and a newer one of an outside service.
pub(crate) fn deciding<'a>(all: &'a [Pipeline], branch: &str) -> Vec<&'a Pipeline> {
    let rank = |one: &&Pipeline| (one.reference == branch, one.id);
    let own = related(all).filter(|one| !one.is_external()).max_by_key(rank);
    let external = related(all).filter(|one| one.is_external()).max_by_key(rank);
    own.into_iter().chain(external.filter(|external| own.is_none_or(|own| rank(external) > rank(&own)))).collect()
}

/// The pipeline that the status of a branch's commit joins.
pub(crate) fn to_join<'a>(all: &'a [Pipeline], branch: &str) -> Option<&'a Pipeline> {
    related(all).filter(|one| one.reference == branch).max_by_key(|one| (!one.is_external(), one.id))
}

/// The id and the ref of the pipeline in which our status of this name has not ended. That pipeline runs until it does.
pub(crate) fn with_open_status<'a>(statuses: &'a [Value], name: &str) -> Option<(u64, &'a str)> {
    let is_open = |job: &&Value| job["name"] == name && matches!(job["status"].as_str(), Some("pending" | "running"));
    statuses.iter().filter(is_open).find_map(|job| job["pipeline_id"].as_u64().zip(job["ref"].as_str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pipeline(id: u64, reference: &str, source: &str, status: &str) -> Pipeline {
        let value = json!({ "id": id, "sha": "a".repeat(40), "ref": reference, "source": source, "status": status });
        Pipeline::parse(&value).unwrap()
    }

    #[test]
    fn newest_pipeline_of_the_branch_decides() {
        let all = [
            pipeline(1, "main", "external", "failed"),
            pipeline(2, "fix", "push", "failed"),
            pipeline(3, "main", "push", "failed"),
            pipeline(4, "main", "web", "success"),
            pipeline(5, "main", "schedule", "failed"),
            pipeline(6, "v1", "push", "running"),
            pipeline(7, "main", "external", "running"),
        ];
        let ids = |count: usize| Vec::from_iter(deciding(&all[..count], "main").into_iter().map(|one| one.id));
        assert_eq!([0, 1, 2, 6, 7].map(ids), [vec![], vec![1], vec![2, 1], vec![4], vec![4, 7]]);
        assert_eq!(to_join(&all, "main").map(|one| one.id), Some(4));
    }

    #[test]
    fn result_leaves_out_our_statuses_and_other_pipelines() {
        let job = |pipeline: u64, name: &str, status: &str| json!({ "pipeline_id": pipeline, "name": name, "status": status });
        let result = |status, jobs: &[Value]| pipeline(2, "main", "push", status).result(jobs);
        let (old, green) = (job(1, "tests", "failed"), job(2, "tests", "success"));
        assert_eq!(result("failed", &[old.clone(), green.clone(), job(2, "slipway/other", "failed")]), Checks::Passed);
        assert_eq!(result("running", &[old, green]), Checks::Pending("pipeline #2".into()));
        assert_eq!(result("success", &[job(2, "slipway/other", "success")]), Checks::Absent);
        // An invalid configuration, and a commit with [skip ci].
        assert_eq!(result("failed", &[]), Checks::Failed("pipeline #2".into()));
        assert_eq!(result("skipped", &[]), Checks::Absent);
    }
}

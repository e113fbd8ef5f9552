//! A model of GitLab's pipelines, in which a commit status is a job that joins a pipeline or creates one.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Reply;

/// The id of the project. Any other is a fork.
pub(crate) const PROJECT: u64 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pipeline {
    pub(crate) project: u64,
    pub(crate) commit: String,
    pub(crate) reference: String,
    pub(crate) source: &'static str,
    /// The status of each job, by name.
    pub(crate) jobs: BTreeMap<String, String>,
}

impl Pipeline {
    pub(crate) fn status(&self) -> &'static str {
        let has = |states: &[&str]| self.jobs.values().any(|state| states.contains(&state.as_str()));
        let order =
            [(&["created", "pending", "running"][..], "running"), (&["failed"], "failed"), (&["canceled"], "canceled")];
        order.into_iter().find(|(states, _)| has(states)).map_or("success", |(_, status)| status)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Project {
    /// The id of each is its position, from 1.
    pub(crate) pipelines: Vec<Pipeline>,
    /// The one merge request, without its head pipeline.
    pub(crate) request: Value,
    pub(crate) head_pipeline: Option<usize>,
}

impl Project {
    /// Adds a pipeline with the job `tests`, and returns its id.
    pub(crate) fn run(&mut self, commit: &str, reference: &str, source: &'static str, status: &str) -> usize {
        let jobs = [("tests".to_owned(), status.to_owned())].into();
        let (commit, reference) = (commit.to_owned(), reference.to_owned());
        self.pipelines.push(Pipeline { project: PROJECT, commit, reference, source, jobs });
        self.pipelines.len()
    }

    fn show(&self, id: usize) -> Value {
        let one = &self.pipelines[id - 1];
        json!({ "id": id, "project_id": one.project, "sha": one.commit, "ref": one.reference, "source": one.source,
            "status": one.status() })
    }

    /// The ids of the project's own pipelines for a commit, newest first.
    fn of_commit(&self, commit: &str) -> Vec<usize> {
        let is_meant = |one: &Pipeline| one.project == PROJECT && one.commit == commit;
        (1..=self.pipelines.len()).rev().filter(|id| is_meant(&self.pipelines[id - 1])).collect()
    }

    pub(super) fn reply(&mut self, request: &str, body: &Value) -> Option<Reply> {
        let (method, target) = request.split_once(" /api/v4/projects/team%2Fapp/")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query = BTreeMap::from_iter(query.split('&').filter_map(|pair| pair.split_once('=')));
        let value = match (method, &Vec::from_iter(path.split('/'))[..]) {
            ("GET", ["pipelines"]) => self.of_commit(query["sha"]).into_iter().map(|id| self.show(id)).collect(),
            // As a server before 17.8, it returns the jobs of all pipelines.
            ("GET", ["repository", "commits", commit, "statuses"]) => {
                let jobs = self.of_commit(commit).into_iter().flat_map(|id| {
                    let Pipeline { jobs, reference, .. } = &self.pipelines[id - 1];
                    jobs.iter().map(move |(name, status)| json!({ "name": name, "status": status, "pipeline_id": id, "ref": reference }))
                });
                jobs.collect()
            }
            ("GET", ["merge_requests"]) => {
                let is_listed = query.get("source_branch").is_none_or(|name| self.request["source_branch"] == *name);
                Some(self.request.clone()).filter(|request| is_listed && !request.is_null()).into_iter().collect()
            }
            ("GET", ["merge_requests", _]) => {
                let mut request = self.request.clone();
                request["head_pipeline"] = self.head_pipeline.map(|id| self.show(id)).unwrap_or_default();
                request
            }
            ("POST", ["merge_requests", _, "notes"]) => json!({ "id": 5 }),
            ("POST", ["statuses", commit]) => return Some(self.post_status(commit, body)),
            _ => return None,
        };
        Some(Reply(200, "", value))
    }

    fn post_status(&mut self, commit: &str, body: &Value) -> Reply {
        let (name, state) = (body["name"].as_str().unwrap(), body["state"].as_str().unwrap());
        if !["pending", "running", "success", "failed", "canceled"].contains(&state) {
            return Reply(400, "", json!({ "error": "state does not have a valid value" }));
        }
        let is_meant = |id: &usize| {
            body["ref"].as_str().is_none_or(|name| name == self.pipelines[id - 1].reference)
                && (body["pipeline_id"].is_null() || body["pipeline_id"] == *id)
        };
        let found = self.of_commit(commit).into_iter().find(is_meant);
        let id = match (found, body["ref"].as_str()) {
            (Some(id), _) => id,
            (None, None) => return Reply(404, "", json!({ "message": "404 References for commit Not Found" })),
            (None, Some(reference)) => {
                let id = self.run(commit, reference, "external", "");
                self.pipelines[id - 1].jobs.clear();
                if self.request["source_branch"] == reference {
                    self.head_pipeline = Some(id);
                }
                id
            }
        };
        let old = self.pipelines[id - 1].jobs.insert(name.to_owned(), state.to_owned());
        match old.as_deref() == Some(state) && ["pending", "running"].contains(&state) {
            true => Reply(400, "", json!({ "message": "Cannot transition status via :run from :running" })),
            false => Reply(201, "", json!({})),
        }
    }
}

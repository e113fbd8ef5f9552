//! Reads GitLab's pipelines, to await them and to place a status.

use rpc::endpoint::percent_encode;

use super::api::Api;
use crate::core::dialect::{Change, status_name};
use crate::core::gitlab::{self, Pipeline};
use crate::core::messages::{BRANCH, Checks, Failure, Report, Target, Tip};

fn pipelines(api: &Api, commit: &str) -> Result<Vec<Pipeline>, Failure> {
    let all = api.all(&format!("/pipelines?sha={commit}&per_page=100"), "")?;
    all.iter().map(|value| Pipeline::parse(value).ok_or_else(|| api.unexpected())).collect()
}

/// The head pipeline of a merge request, if it tests this commit.
fn head_pipeline(api: &Api, number: Target, commit: &str) -> Result<Option<Pipeline>, Failure> {
    let request = api.get(&api.dialect.pull_request(number))?;
    let Some(pipeline) = Pipeline::of_merge_request(&request) else { return Ok(None) };
    if pipeline.commit == commit || !pipeline.is_for_merged_results() {
        return Ok(Some(pipeline).filter(|pipeline| pipeline.commit == commit));
    }
    let merge = match api.get(&format!("/repository/commits/{}", pipeline.commit)) {
        Err(Failure { status: Some(404), .. }) => return Ok(None),
        merge => merge?,
    };
    let parents = merge["parent_ids"].as_array();
    Ok(parents.is_some_and(|parents| parents.iter().any(|id| id == commit)).then_some(pipeline))
}

pub(super) fn checks(api: &Api, target: Target, tip: &Tip) -> Result<Checks, Failure> {
    let deciding = match target {
        BRANCH => gitlab::deciding(&pipelines(api, &tip.commit)?, &tip.branch).into_iter().cloned().collect(),
        number => Vec::from_iter(head_pipeline(api, number, &tip.commit)?),
    };
    deciding.iter().try_fold(Checks::Absent, |worst, pipeline| {
        let Pipeline { commit, id, .. } = pipeline;
        let path = format!("/repository/commits/{commit}/statuses?pipeline_id={id}&per_page=100");
        let jobs = if pipeline.needs_jobs() { api.all(&path, "")? } else { Vec::new() };
        Ok(worst.max(pipeline.result(&jobs)))
    })
}

/// Addresses a status to a pipeline. Returns `None` if it would harm or displace a pipeline of the project.
pub(super) fn place(api: &Api, app: &str, report: &Report, mut status: Change) -> Result<Option<Change>, Failure> {
    let name = status_name(app, report.target);
    let path = format!("/repository/commits/{}/statuses?name={}&per_page=100", report.commit, percent_encode(&name));
    let earlier = match api.all(&path, "") {
        // The project does not have the commit of a fork yet, or no longer has one that was replaced.
        Err(Failure { status: Some(404), .. }) if report.target != BRANCH => return Ok(None),
        earlier => earlier?,
    };
    let (id, reference) = if let Some((id, reference)) = gitlab::with_open_status(&earlier, &name) {
        (Some(id), reference.to_owned())
    } else if report.target != BRANCH {
        let pipeline = head_pipeline(api, report.target, &report.commit)?;
        let Some(pipeline) = pipeline.filter(|one| one.is_unchanged_by(report.status)) else { return Ok(None) };
        status.path = format!("/statuses/{}", pipeline.commit);
        (Some(pipeline.id), pipeline.reference)
    } else {
        let all = pipelines(api, &report.commit)?;
        let joined = gitlab::to_join(&all, &report.branch);
        if joined.is_none() && (!all.is_empty() || is_being_merged(api, &report.branch)?) {
            return Ok(None);
        }
        (joined.map(|pipeline| pipeline.id), report.branch.clone())
    };
    status.body["ref"] = reference.into();
    if let Some(id) = id {
        status.body["pipeline_id"] = id.into();
    }
    Ok(Some(status))
}

/// Whether a merge request from this branch is open. A new pipeline of the branch would become its head pipeline.
fn is_being_merged(api: &Api, branch: &str) -> Result<bool, Failure> {
    let open = api.get(&format!("/merge_requests?state=opened&source_branch={}&per_page=1", percent_encode(branch)))?;
    Ok(open.as_array().is_some_and(|open| !open.is_empty()))
}

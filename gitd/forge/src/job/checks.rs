//! Reads the checks of one commit.

use api::controller::ForgeKind;

use super::api::Api;
use super::gitlab;
use crate::core::checks::{combine, of_action_suites, of_github};
use crate::core::messages::{Checks, Failure, Target, Tip};

pub(super) fn read(api: &Api, target: Target, tip: &Tip) -> Result<Checks, Failure> {
    match api.dialect.0 {
        ForgeKind::Gitlab => gitlab::checks(api, target, tip),
        ForgeKind::Gitea => Ok(combine(&api.all(&format!("/commits/{}/status?limit=50", tip.commit), "/statuses")?)),
        ForgeKind::Github | ForgeKind::Git => github(api, &tip.commit),
    }
}

/// A fine-grained token cannot read the check runs of a private repository, and an app's token may lack the workflow runs.
/// Either list is enough.
fn github(api: &Api, commit: &str) -> Result<Checks, Failure> {
    let list = |name: &str, pointer| api.all(&format!("/commits/{commit}/{name}?per_page=100"), pointer);
    let statuses = combine(&list("status", "/statuses")?);
    let workflow_runs = match api.all(&format!("/actions/runs?head_sha={commit}&per_page=100"), "/workflow_runs") {
        // A server without GitHub Actions.
        Err(Failure { status: Some(404), .. }) => Ok(Vec::new()),
        Err(failure) if !failure.is_forbidden() => return Err(failure),
        read => read,
    };
    let runs = match (workflow_runs, list("check-runs", "/check_runs")) {
        (_, Err(failure)) if !failure.is_forbidden() => return Err(failure),
        (Ok(workflow_runs), check_runs) => of_github(&workflow_runs, &check_runs.unwrap_or_default()),
        (Err(_), Ok(check_runs)) => {
            of_github(&[], &check_runs).max(of_action_suites(&list("check-suites", "/check_suites")?))
        }
        (Err(failure), Err(_)) => {
            let message = format!("{}. Waiting for checks needs the permission \"Actions: read\"", failure.message);
            return Err(Failure { message, ..failure });
        }
    };
    Ok(statuses.max(runs))
}

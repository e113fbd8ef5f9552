//! The conditions of connected repositories.

use api::controller::{ConnectionState, FailedCommit, Hold};

use super::causes::alerting;
use super::*;
use crate::core::observation::Repository;

fn connect(seen: &mut Observation) -> &mut Repository {
    let all = &mut objects(seen).repositories;
    all.push(Repository { app: id(SHOP), state: ConnectionState::default(), running: Some("old".into()), hold: None });
    &mut all[0]
}

fn fail_poll(seen: &mut Observation, code: Option<Fault>) -> &mut ConnectionState {
    let state = &mut connect(seen).state;
    (state.error, state.error_code) = (Some("no".into()), code);
    state
}

fn fail_commit<'a>(seen: &'a mut Observation, commit: &str) -> &'a mut FailedCommit {
    connect(seen).state.failed.insert(FailedCommit { commit: commit.into(), ..FailedCommit::default() })
}

#[test]
fn problems_of_a_repository_have_one_alert_each() {
    let cases: &[(Fault, Severity, Inject)] = &[
        (Fault::RepositoryDeployFailed, Warning, |seen| _ = fail_commit(seen, "new")),
        (Fault::RepositoryUnavailable, Warning, |seen| _ = fail_poll(seen, None)),
        (Fault::RepositoryMoved, Warning, |seen| {
            fail_poll(seen, Some(Fault::RepositoryMoved)).report_error = Some("no".into());
        }),
        (Fault::RepositoryAccessDenied, Warning, |seen| {
            let state = &mut connect(seen).state;
            (state.report_error, state.report_error_code) = (Some("no".into()), Some(Fault::RepositoryAccessDenied));
        }),
        (Fault::PreviewStuck, Warning, |seen| connect(seen).state.end_error = Some("no".into())),
        (Fault::RepositoryHeld, Info, |seen| {
            connect(seen).hold = Some(Hold { paused_by: Some("ann".into()), replaced: None, message: "paused".into() });
        }),
        (Fault::DeployTimeout, Warning, |seen| {
            fail_commit(seen, "new").was_built = true;
            deploy(seen, DeploymentStatus::Failed, "late (deploy_timeout)", MINUTE);
        }),
    ];
    assert_one_alert(Some(&id(SHOP)), cases);
}

#[test]
fn failed_commit_that_a_user_has_deployed_is_no_condition() {
    assert_eq!(alerting(|seen| _ = fail_commit(seen, "old")), []);
}

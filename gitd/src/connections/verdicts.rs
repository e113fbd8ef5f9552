//! Reads the verdict on a deployed commit.

use api::controller::{self as endpoints, BuildStatus};
use os::clock::{self, WallTime};
use rpc::Client;
use types::app::Deployment;
use types::verdict::Outcome;
use types::{ApiError, AppName};

/// The worst verdict on the releases that a commit's build has deployed, and whether it may still change.
pub(super) fn of_commit(controller: &Client, app: &AppName, commit: &str) -> Result<(Option<Outcome>, bool), ApiError> {
    let app = controller.call(&endpoints::APP, &[app.as_str()], &())?;
    let builds = controller.call(&endpoints::BUILDS, &[app.id.as_str()], &())?;
    let Some(build) = builds.iter().find(|build| build.commit == commit && build.status == BuildStatus::Deployed)
    else {
        return Ok((None, false));
    };
    let is_of_build = |deployment: &&Deployment| {
        deployment.created_by == build.created_by
            && deployment.created_at.as_deref().and_then(WallTime::parse) >= WallTime::parse(&build.created_at)
    };
    let (mut worst, mut is_open) = (None, false);
    for (_, deployments) in api::verdicts::deployments(controller, &app)? {
        for verdict in deployments.iter().filter(is_of_build).filter_map(|one| one.progress.verdict.as_ref()) {
            worst = worst.max(Some(verdict.outcome));
            is_open |= verdict.is_open(clock::wall().unix_millis());
        }
    }
    Ok((worst, is_open))
}

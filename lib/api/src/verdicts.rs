//! Finds the deployments whose verdicts stand for an app, a project or a commit.

use rpc::client::{CallError, Client};
use types::AppName;
use types::app::{App, Deployment};
use types::compose::home_of;

use crate::controller as endpoints;

/// The deployments of an app, or of each service if it is a project's own app. Each list has the newest first.
///
/// # Errors
/// When the controller refuses or does not respond.
pub fn deployments(controller: &Client, app: &App) -> Result<Vec<(AppName, Vec<Deployment>)>, CallError> {
    let names = match home_of(app) {
        Some(project) => {
            controller.call(&endpoints::COMPOSE, &[project], &())?.into_iter().map(|one| one.app).collect()
        }
        None => vec![app.name.clone()],
    };
    let mut all = Vec::new();
    for name in names {
        let list = controller.call(&endpoints::DEPLOYMENTS, &[name.as_str()], &())?;
        all.push((name, list));
    }
    Ok(all)
}

/// The latest of an app's deployments that a user has begun: the newest, or the one that the newest undoes.
#[must_use]
pub fn latest(newest_first: &[Deployment]) -> Option<&Deployment> {
    let newest = newest_first.first()?;
    let undone = newest_first.iter().find(|one| newest.progress.undoes.as_ref() == Some(&one.id));
    Some(undone.unwrap_or(newest))
}

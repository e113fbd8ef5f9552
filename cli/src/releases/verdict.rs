//! Shows the verdict on a release, and waits for it.

use anyhow::Result;
use api::controller::{self as endpoints, BuildStatus};
use os::clock::WallTime;
use rpc::Client;
use types::app::{App, Deployment, DeploymentStatus, Release};
use types::project::Revision;
use types::verdict::{AUTOMATIC, Outcome};
use types::{ApiError, AppName, Fault};

use crate::apps::compose::revisions;
use crate::support::context::Context;
use crate::support::follow::Follower;
use crate::support::term::{self, Format};

fn now_ms() -> u64 {
    os::clock::wall().unix_millis()
}

/// The verdict of a deployment with its evidence, if it has one.
pub(crate) fn text(deployment: &Deployment) -> Option<String> {
    Some(os::text::plain(&deployment.progress.verdict.as_ref()?.describe(now_ms())))
}

/// The line of `info` about the app's latest deployment.
pub(crate) fn of_app(newest_first: &[Deployment]) -> Option<String> {
    let deployment = api::verdicts::latest(newest_first)?;
    let line = |one: &Deployment| Some(format!("v{} {}", one.progress.verdict.as_ref()?.version, text(one)?));
    let newest = &newest_first[0];
    if newest.progress.undoes.is_some() && newest.status != DeploymentStatus::Complete {
        let verdict = deployment.progress.verdict.as_ref()?;
        let state =
            if newest.status.is_final() { "still runs, since its rollback has failed" } else { "is being rolled back" };
        return Some(format!("v{} {state}: {}", verdict.version, os::text::plain(&verdict.summary)));
    }
    let is_back = |one: &&Deployment| one.progress.is_watched_again && one.new_release == newest_first[0].new_release;
    match newest_first.iter().find(is_back).and_then(line) {
        Some(current) if newest_first[0].progress.undoes.is_some() => {
            Some(format!("{}\n         {current}", line(deployment)?))
        }
        _ => line(deployment),
    }
}

/// The status of a release in the list of releases, taken from its latest deployment.
pub(crate) fn of_release(app: &App, release: &Release, newest_first: &[Deployment]) -> String {
    let is_current = app.release.as_ref() == Some(&release.id);
    // A rollback that has failed says nothing about the release that it was to bring back.
    let is_failed_rollback = |one: &Deployment| one.progress.undoes.is_some() && one.status == DeploymentStatus::Failed;
    let mut own = newest_first.iter().filter(|one| one.new_release == release.id && !is_failed_rollback(one));
    let latest = match (own.next(), own.next()) {
        (Some(rollback), Some(one)) if rollback.progress.undoes.is_some() && one.progress.is_watched_again => Some(one),
        (latest, _) => latest,
    };
    let result = match latest.map(|one| (one.status, &one.progress.verdict)) {
        Some((_, Some(verdict))) if is_current && verdict.outcome == Outcome::RolledBack => "broken".to_owned(),
        Some((_, Some(verdict))) => verdict.label(now_ms()),
        Some((DeploymentStatus::Failed | DeploymentStatus::RollingBack, _)) if !is_current => "failed".to_owned(),
        Some((DeploymentStatus::Pending | DeploymentStatus::Running, _)) => "deploying".to_owned(),
        _ => String::new(),
    };
    match (is_current, result.is_empty()) {
        (true, true) => "current".to_owned(),
        (true, false) => format!("current, {result}"),
        (false, _) => result,
    }
}

/// Warn if a release that is deployed again has done badly before.
pub(crate) fn warn_of(release: &Release, newest_first: &[Deployment]) {
    let mut own = newest_first.iter().filter(|one| one.new_release == release.id);
    if let Some(verdict) = own.find_map(|one| one.progress.verdict.as_ref())
        && verdict.outcome >= Outcome::Worse
    {
        let text = os::text::plain(&verdict.describe(now_ms()));
        term::note(&format!("warning: the verdict on v{} was {text}", release.version));
    }
}

/// Wait for the verdict on the latest deployment of an app, or on those of a project's services.
pub(crate) fn wait_for_latest(context: &Context, controller: &Client, app: &App) -> Result<()> {
    let mut latest = Vec::new();
    for (name, all) in api::verdicts::deployments(controller, app)? {
        latest.extend(api::verdicts::latest(&all).map(|deployment| (name, deployment.clone())));
    }
    check_latest_build(controller, app, &latest)?;
    if let Some((_, revisions)) = revisions::of_app(controller, app)? {
        keep_last_run(&mut latest, &revisions);
        if latest.is_empty() {
            term::note("not judged: the project's latest revision has deployed no service");
            return if context.format == Format::Json { term::json(&[(); 0]) } else { Ok(()) };
        }
    }
    if latest.is_empty() {
        return Err(Fault::DeploymentNotFound.error(format!("{} has had no deployments", app.name)).into());
    }
    wait_for(context, controller, latest)
}

/// Fail if a build has failed since the latest deployments began. Their verdicts would be taken for its commit's.
fn check_latest_build(controller: &Client, app: &App, latest: &[(AppName, Deployment)]) -> Result<()> {
    let builds = controller.call(&endpoints::BUILDS, &[app.id.as_str()], &())?;
    let Some(build) = builds.first().filter(|build| build.status == BuildStatus::Failed) else { return Ok(()) };
    let deployed_at = latest.iter().filter_map(|(_, one)| WallTime::parse(one.created_at.as_deref()?)).max();
    if WallTime::parse(&build.created_at) <= deployed_at {
        return Ok(());
    }
    let error =
        Fault::BuildFailed.error(format!("the build of {:.7} has failed, so it was not deployed", build.commit));
    Err(error.hint(format!("`slipway builds --app {}` lists it", app.name)).into())
}

/// Keep the deployments of the latest revision that a user has made, and those since. Other services may have failed long ago.
fn keep_last_run(latest: &mut Vec<(AppName, Deployment)>, newest_first: &[Revision]) {
    let Some(at) = newest_first.iter().position(|revision| revision.created_by != AUTOMATIC) else { return };
    let revision = &newest_first[at];
    let changed = revision.changed(newest_first.get(at + 1));
    latest.retain(|(_, deployment)| {
        let mut services = changed.iter().filter_map(|name| revision.services.get(*name));
        services.any(|service| service.release.as_ref() == Some(&deployment.new_release))
            || deployment.created_at.as_deref().and_then(WallTime::parse) > WallTime::parse(&revision.created_at)
    });
}

fn is_open(deployment: &Deployment) -> bool {
    !deployment.status.is_final() || deployment.progress.verdict.as_ref().is_some_and(|one| one.is_open(now_ms()))
}

/// Continue with the deployment that has cut the watch of this one short, unless this one has failed by then.
fn follow_successors(controller: &Client, name: &AppName, deployment: &mut Deployment) -> Result<()> {
    while !is_open(deployment) && failure(deployment).is_none() && !deployment.progress.is_watched_again {
        let all = controller.call(&endpoints::DEPLOYMENTS, &[deployment.app.as_str()], &())?;
        let follows = |one: &Deployment| {
            let interrupted = one.progress.interrupts.as_ref().map(|watch| &watch.deployment);
            interrupted == Some(&deployment.id) && one.progress.verdict.is_some()
        };
        let Some(next) = all.into_iter().find(follows) else { break };
        term::note(&format!(
            "{name}: another release has replaced it early, and the verdict on that one counts for both"
        ));
        *deployment = next;
    }
    Ok(())
}

/// Wait until all verdicts are final, or one deployment has failed.
pub(crate) fn wait_for(context: &Context, controller: &Client, mut all: Vec<(AppName, Deployment)>) -> Result<()> {
    let follower = Follower::new("the watch continues; `slipway deployments` shows its verdict".to_owned());
    let mut shown = vec![String::new(); all.len()];
    for (name, deployment) in &mut all {
        follow_successors(controller, name, deployment)?;
    }
    while all.iter().any(|(_, one)| is_open(one)) && all.iter().all(|(_, one)| one.status != DeploymentStatus::Failed) {
        for ((name, deployment), shown) in all.iter_mut().zip(&mut shown).filter(|((_, one), _)| is_open(one)) {
            if let Some(verdict) = &deployment.progress.verdict
                && *shown != verdict.label(now_ms())
            {
                *shown = verdict.label(now_ms());
                let left_s = verdict.until_ms.unwrap_or(0).saturating_sub(now_ms()) / 1_000;
                term::note(&format!("{name} v{}: {shown}; its watch ends in {left_s} s", verdict.version));
            }
            *deployment = follower.poll(|| controller.call(&endpoints::DEPLOYMENT, &[deployment.id.as_str()], &()))?;
            follow_successors(controller, name, deployment)?;
        }
    }
    if context.format == Format::Json {
        term::json(&Vec::from_iter(all.iter().map(|(_, deployment)| deployment)))?;
    } else {
        for (name, deployment) in all.iter().filter(|(_, one)| failure(one).is_none()) {
            let unwatched = match deployment.rollout.watch_s {
                Some(0) => "not judged: this deployment had no watch",
                _ => "not judged: only a release that replaces an older, running one is watched",
            };
            let version = deployment.progress.verdict.as_ref().map(|verdict| format!(" v{}", verdict.version));
            let text = text(deployment).unwrap_or_else(|| unwatched.to_owned());
            term::out(&format!("{name}{}: {text}", version.unwrap_or_default()));
        }
    }
    match all.iter().find_map(|(name, deployment)| Some((name, failure(deployment)?))) {
        Some((name, error)) => Err(ApiError { message: format!("{name}: {}", error.message), ..error }.into()),
        None => Ok(()),
    }
}

fn failure(deployment: &Deployment) -> Option<ApiError> {
    if deployment.status == DeploymentStatus::Failed {
        let why = deployment.error.as_deref().unwrap_or("the deployment has failed");
        let error = Fault::stamped(why).unwrap_or(Fault::DeployFailed).error(why.to_owned());
        let advice = &deployment.progress.advice;
        return Some(if advice.is_empty() { error } else { error.hint(advice.join("\n")) });
    }
    let verdict = deployment.progress.verdict.as_ref().filter(|verdict| verdict.outcome == Outcome::Worse)?;
    let text = format!("v{} still runs, and does worse than earlier: {}", verdict.version, verdict.summary);
    Some(Fault::ReleaseWorse.error(text))
}

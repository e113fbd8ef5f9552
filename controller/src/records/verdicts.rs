//! The watch over an app's latest deployment: its end, and its new beginning after a rollback.

use api::objects::{DEPLOYMENTS, WATCHED_DEPLOYMENTS};
use store_client::StoreClient;
use types::app::{App, Deployment, Release};
use types::rollout::{InterruptedWatch, WATCH_SECS, Watch};
use types::verdict::{Outcome, Verdict};
use types::{ApiError, AppId, DeploymentId};

use crate::records::change::Change;
use crate::records::deployments::of_app;
use crate::records::state::Controller;

/// The length of a deployment's watch.
pub(crate) fn length_ms(deployment: &Deployment) -> u64 {
    u64::from(deployment.rollout.watch_s.unwrap_or(WATCH_SECS)) * 1_000
}

/// The watch that a new release of the app would cut short too early.
pub(crate) fn interrupted(store: &StoreClient, app: &App) -> Result<Option<InterruptedWatch>, ApiError> {
    let Some(watch) = WATCHED_DEPLOYMENTS.get(store, &[app.id.as_str()])? else { return Ok(None) };
    let Some(watched) = DEPLOYMENTS.get(store, &[watch.value.deployment.as_str()])? else { return Ok(None) };
    if app.release.as_ref() != Some(&watched.value.new_release) {
        return Ok(None);
    }
    let left_ms = watch.value.until_ms.saturating_sub(os::clock::wall().unix_millis());
    Ok(controller_core::verdict::interrupted(&watched.value, length_ms(&watched.value).saturating_sub(left_ms)))
}

/// Whether a release, or the one that it is a copy of, was rolled back automatically. One that a user brings back must stay.
pub(crate) fn was_rolled_back(controller: &Controller, app: &App, release: &Release) -> Result<bool, ApiError> {
    let versions = [release.version, release.original_version()];
    let mut verdicts = of_app(controller, app)?.into_iter().filter_map(|deployment| deployment.progress.verdict);
    Ok(verdicts.any(|verdict| verdict.outcome == Outcome::RolledBack && versions.contains(&verdict.version)))
}

/// Add to a change that the release which an automatic rollback brings back is watched again, if its watch was cut short.
pub(crate) fn begin_again(
    store: &StoreClient,
    change: Change,
    rollback: &Deployment,
    may_exit: bool,
) -> Result<(Change, Option<Watch>), ApiError> {
    let read = |id: Option<&DeploymentId>| id.map_or(Ok(None), |id| DEPLOYMENTS.get(store, &[id.as_str()]));
    let interrupted = read(rollback.progress.undoes.as_ref())?.and_then(|undone| undone.value.progress.interrupts);
    let mut row = match read(interrupted.as_ref().map(|watch| &watch.deployment))? {
        Some(row) if row.value.new_release == rollback.new_release && rollback.error.is_none() => row,
        _ => return Ok((change, None)),
    };
    let until_ms = os::clock::wall().unix_millis() + length_ms(&row.value);
    let Some(verdict) = &mut row.value.progress.verdict else { return Ok((change, None)) };
    verdict.until_ms = Some(until_ms);
    if verdict.outcome < Outcome::Worse {
        (verdict.outcome, verdict.summary) = (Outcome::NotJudged, "its watch has begun again".to_owned());
    }
    row.value.progress.is_watched_again = true;
    let id = row.value.id.as_str();
    let change = change
        .with(|txn| DEPLOYMENTS.put_in(txn.if_unchanged(&DEPLOYMENTS.key(&[id]), row.revision), &[id], &row.value));
    Ok((change, Some(Watch { deployment: row.value.id, until_ms, may_exit })))
}

/// Add to a change the end of an app's watch, if it has one. The verdict so far becomes final.
pub(crate) fn end(store: &StoreClient, change: Change, app: &AppId) -> Result<Change, ApiError> {
    let Some(watch) = WATCHED_DEPLOYMENTS.get(store, &[app.as_str()])? else { return Ok(change) };
    let id = watch.value.deployment.as_str();
    let Some(mut row) = DEPLOYMENTS.get(store, &[id])? else { return Ok(change) };
    let Some(verdict) = row.value.progress.verdict.as_mut().filter(|verdict| verdict.until_ms.is_some()) else {
        return Ok(change);
    };
    verdict.until_ms = None;
    if verdict.outcome == Outcome::NotJudged {
        verdict.summary = format!("it was replaced during its watch; until then: {}", verdict.summary);
    }
    Ok(change
        .with(|txn| DEPLOYMENTS.put_in(txn.if_unchanged(&DEPLOYMENTS.key(&[id]), row.revision), &[id], &row.value)))
}

/// The deployment of an app's current release, with the note that says why, if the release awaits its rollback with its project.
pub(crate) fn awaiting_rollback(
    controller: &Controller,
    app: &App,
) -> Result<Option<(DeploymentId, Vec<String>)>, ApiError> {
    let all = of_app(controller, app)?;
    let Some(failed) = all.into_iter().find(|one| Some(&one.new_release) == app.release.as_ref()) else {
        return Ok(None);
    };
    let Some(Verdict { outcome: Outcome::RolledBack, version, summary, .. }) = failed.progress.verdict else {
        return Ok(None);
    };
    let cause = format!("v{version} was rolled back with its project: {summary}");
    Ok(Some((failed.id, [cause].into_iter().chain(failed.progress.notes).collect())))
}

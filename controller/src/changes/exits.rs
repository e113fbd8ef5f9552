//! Jobs that have exited, and whose restart policy forbids a replacement.
//!
//! The scheduler counts the claim of such a job until it is told to stop. One transaction does that and lowers the job count, so the
//! job runs once whatever dies in between.

use api::cell::{CLAIMS, STATUS};
use api::objects::ACTIVE_DEPLOYMENTS;
use store_client::table::Row;
use types::compose::META_EXITED;
use types::host::{Claim, StopOrder};
use types::job::JobState;
use types::{ApiError, AppId};

use crate::records::change::{By, Change, json};
use crate::records::state::Controller;
use crate::records::{apps, formations};

/// The exit status of a claim's job, if it is such a job.
pub(crate) fn final_status(claim: &Claim, state: &JobState) -> Option<i32> {
    let JobState::Down(reason) = state else { return None };
    let is_counted = claim.stop.is_none() && claim.spec.lifecycle == types::job::Lifecycle::Service;
    claim.spec.container.as_ref().filter(|_| is_counted)?.final_status(reason)
}

/// Whether an app has such a job that its count still includes.
pub(crate) fn is_pending(controller: &Controller, app: &AppId) -> Result<bool, ApiError> {
    let store = &controller.store;
    for job in controller.view.jobs(store, app)?.iter().filter(|job| job.state == "down") {
        let Some(id) = job.host_id.as_ref().map(|host| [host.as_str(), job.id.as_str()]) else { continue };
        let rows = CLAIMS.get(store, &id)?.zip(STATUS.get(store, &id)?);
        if rows.is_some_and(|(claim, status)| final_status(&claim.value, &status.value.state).is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Take a job out of its formation, and note its status in the app.
pub(crate) fn record(controller: &Controller, claim: &Row<Claim>, status: i32) -> Result<(), ApiError> {
    let (store, spec, id) = (&controller.store, &claim.value.spec, [claim.id.as_str()]);
    let recorded = controller.writer.commit(By::Platform, || {
        let mut app = controller.app(spec.app.as_str())?.value;
        let is_same = CLAIMS.get(store, &id)?.is_some_and(|row| row.revision == claim.revision);
        if !is_same || app.release != spec.release || ACTIVE_DEPLOYMENTS.get(store, &[app.id.as_str()])?.is_some() {
            return Ok((Change::new(), ()));
        }
        let release = controller.release_of(&app, api::controller::CURRENT)?.value;
        let mut counts = controller.formation(&app, &release)?.map(|row| row.value.processes).unwrap_or_default();
        counts.entry(spec.process_type.clone()).and_modify(|count| *count = count.saturating_sub(1));
        app.meta.insert(META_EXITED.to_owned(), format!("{} {status}", release.id));
        let stopped = Claim { stop: Some(StopOrder::Kill), ..claim.value.clone() };
        let change = Change::new()
            .with(|txn| CLAIMS.put_in(txn.if_unchanged(&CLAIMS.key(&id), claim.revision), &id, &stopped))
            .with(|txn| apps::put(txn, &app))
            .tell(Some(&app.id), "app", app.id.as_str(), json(&app));
        Ok((formations::put(store, change, &app, &release, &controller.artifacts(&release)?, &counts)?, ()))
    });
    recorded.map(drop)
}

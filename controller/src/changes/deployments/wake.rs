//! Wakes a sleeping process type during a deployment, so that requests do not wait for its end.

use api::objects::{ACTIVE_DEPLOYMENTS, FORMATIONS};
use types::app::App;
use types::{ApiError, ProcessType};

use crate::changes::formations::check_same_scaling;
use crate::records::change::{By, Change};
use crate::records::deployments::tell;
use crate::records::formations;
use crate::records::state::Controller;

/// Have so many jobs in the release that serves, and let the deployment under way count on them, whichever way it goes. False when none is
/// under way.
pub(crate) fn wake(controller: &Controller, app: &App, kind: &ProcessType, count: u32) -> Result<bool, ApiError> {
    let (is_under_way, _) = controller.writer.commit(By::Platform, || {
        let Some(active) = ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])? else {
            return Ok((Change::new(), false));
        };
        check_same_scaling(app, &controller.app(app.id.as_str())?.value)?;
        let mut deployment = controller.deployment(active.value.as_str())?.value;
        let Some(old) = deployment.old_release.clone() else { return Ok((Change::new(), true)) };
        let old = controller.release(old.as_str())?.value;
        let new = controller.release(deployment.new_release.as_str())?.value;
        let formation = FORMATIONS.get(&controller.store, &[app.id.as_str(), old.id.as_str()])?;
        let mut counts = formation.map(|row| row.value.processes).unwrap_or_default();
        if old.id == new.id || !old.processes.contains_key(kind) || counts.get(kind).is_some_and(|now| *now > 0) {
            return Ok((Change::new(), true));
        }
        if deployment.progress.exclusive.contains(kind) && deployment.old_processes.get(kind) > Some(&0) {
            // The deployment has stopped it, and starts it again when its volume is free.
            return Ok((Change::new(), true));
        }
        counts.insert(kind.clone(), count);
        deployment.old_processes.insert(kind.clone(), count);
        if new.processes.contains_key(kind) {
            deployment.processes.insert(kind.clone(), count);
        }
        let artifacts = controller.artifacts(&old)?;
        // Written again so that the deployer looks at its record anew.
        let change = Change::new().with(|txn| ACTIVE_DEPLOYMENTS.put_in(txn, &[app.id.as_str()], &deployment.id));
        if deployment.progress.moves_in.is_some() {
            // An old job would write to the old database.
            return Ok((tell(change, &deployment), true));
        }
        let change = formations::put(&controller.store, change, app, &old, &artifacts, &counts)?;
        Ok((tell(change, &deployment), true))
    })?;
    Ok(is_under_way)
}

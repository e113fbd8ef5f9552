//! Tells the routers of the services of which no job can start, so that requests for them fail at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::cell::{FORMATIONS, TROUBLE};
use api::discovery::BLOCKED;
use api::standbys::STANDBYS;
use controller_core::blocked::{Waiting, fails_after};
use stdx::{Instant, IntoTree as _};
use store_client::StoreClient;
use types::{ApiError, AppId, Fault, ServiceName};

use crate::changes::volume_moves::with_siblings;
use crate::records::state::Controller;

/// Interval between rounds while any job is blocked, or after an error.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_mins(5);

/// Follow the scheduler's reports until the term ends.
pub(crate) fn run(controller: &Controller) {
    let Ok(changed) = controller.store.changed(&[TROUBLE.prefix()], &controller.shutdown) else { return };
    let mut since = BTreeMap::new();
    while !controller.shutdown.asked() {
        let is_idle = round(controller, &mut since).unwrap_or_else(|error| {
            log::warn!(error:% = error; "blocked services not updated; retrying");
            false
        });
        let _ = changed.wait(if is_idle { IDLE_INTERVAL } else { BUSY_INTERVAL });
    }
}

/// Returns whether no job is blocked. `since` has the times from which services have been.
fn round(controller: &Controller, since: &mut BTreeMap<ServiceName, Instant>) -> Result<bool, ApiError> {
    let store = &controller.store;
    let apps = TROUBLE.select(store, |row| {
        row.value.processes.values().any(|process| process.blocked > 0).then_some(row.value.app)
    })?;
    let stored = BLOCKED.select(store, |row| Some(row.id))?.into_iter().into_set();
    let now = os::clock::now();
    let before = std::mem::take(since);
    let mut blocked = BTreeSet::new();
    for app in apps.iter().into_set() {
        for (service, waiting) in services(controller, app)? {
            let Some(delay) = fails_after(&waiting) else { continue };
            let first = before.get(&service).copied().unwrap_or(now);
            if now.since(first) >= delay || stored.contains(service.as_str()) {
                blocked.insert(service.to_string());
            }
            since.insert(service, first);
        }
    }
    for service in stored.difference(&blocked) {
        BLOCKED.delete(store, &[service])?;
    }
    for service in blocked.difference(&stored) {
        BLOCKED.put(store, &[service], &(), None)?;
    }
    Ok(apps.is_empty())
}

/// The state of an app's services, over all of its releases.
fn services(controller: &Controller, app: &AppId) -> Result<BTreeMap<ServiceName, Waiting>, ApiError> {
    let store = &controller.store;
    let troubles = TROUBLE.list(store, &[app.as_str()])?.0;
    let claims = controller.view.claims(store, app)?;
    let is_promoted = is_promoted_automatically(store, app)?;
    let mut all = BTreeMap::<ServiceName, Waiting>::new();
    for formation in FORMATIONS.list(store, &[app.as_str()])?.0.into_iter().map(|row| row.value) {
        let trouble = troubles.iter().find(|row| row.value.release == formation.release);
        for (kind, process) in &formation.processes {
            let Some(service) = &process.template.spec.service else { continue };
            let waiting = all.entry(service.name.clone()).or_default();
            waiting.wanted += process.count;
            waiting.is_promoted = is_promoted;
            waiting.has_jobs |= claims.iter().any(|job| job.process_type == *kind);
            if let Some(condition) =
                trouble.and_then(|row| row.value.processes.get(kind)).filter(|condition| condition.blocked > 0)
            {
                waiting.blocked += condition.blocked;
                waiting.reason = Fault::stamped(&condition.reason);
            }
        }
    }
    Ok(all)
}

fn is_promoted_automatically(store: &StoreClient, app: &AppId) -> Result<bool, ApiError> {
    let mut standbys = with_siblings(store, &STANDBYS, app)?.into_iter().map(|row| row.value);
    Ok(standbys.any(|standby| standby.max_loss_s.is_some() && standby.to.is_some() && standby.problem.is_none()))
}

//! Tells the routers of the services of which no job can start, so that requests for them fail at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::cell::{FORMATIONS, PRESENCE, TROUBLE, VOLUMES};
use api::discovery::BLOCKED;
use api::standbys::Standby;
use controller_core::blocked::{Volumes, Waiting, fails_after};
use stdx::{Instant, IntoTree as _};
use store_client::StoreClient;
use types::{ApiError, AppId, ServiceName, VolumeName};

use super::failures::Failures;
use crate::changes::standbys;
use crate::records::state::Controller;

/// Interval between rounds while any job is blocked, or after an error.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_mins(5);

/// Follow the scheduler's reports until the term ends.
pub(crate) fn run(controller: &Controller) {
    let Ok(changed) = controller.store.changed(&[TROUBLE.prefix()], &controller.shutdown) else { return };
    let mut since = BTreeMap::new();
    let mut failures = Failures::new("report blocked jobs to the routers");
    while !controller.shutdown.asked() {
        let outcome = round(controller, &mut since);
        failures.record(&controller.store, &outcome);
        let is_idle = outcome.unwrap_or(false);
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
    let mut all = BTreeMap::<ServiceName, Waiting>::new();
    for formation in FORMATIONS.list(store, &[app.as_str()])?.0.into_iter().map(|row| row.value) {
        let trouble = troubles.iter().find(|row| row.value.release == formation.release);
        for (kind, process) in &formation.processes {
            let Some(service) = &process.template.spec.service else { continue };
            let waiting = all.entry(service.name.clone()).or_default();
            waiting.wanted += process.count;
            for mount in process.template.spec.volumes.iter().filter(|mount| !mount.each_host) {
                waiting.volumes = waiting.volumes.max(state_of(store, app, &mount.volume)?);
            }
            waiting.has_jobs |= claims.iter().any(|job| job.process_type == *kind);
            waiting.blocked +=
                trouble.and_then(|row| row.value.processes.get(kind)).map_or(0, |condition| condition.blocked);
        }
    }
    Ok(all)
}

fn state_of(store: &StoreClient, app: &AppId, volume: &VolumeName) -> Result<Volumes, ApiError> {
    let takes_over =
        |standby: &Standby| standby.max_loss_s.is_some() && standby.to.is_some() && standby.problem.is_none();
    Ok(match VOLUMES.get(store, &[volume.as_str()])?.map(|row| row.value) {
        None => Volumes::Usable,
        Some(home) if home.held.is_some() => Volumes::Pending,
        Some(home) if home.missing => Volumes::Lost,
        Some(home) if PRESENCE.get(store, &[home.host.as_str()])?.is_some() => Volumes::Usable,
        Some(_) if standbys::of_volume(store, app, volume)?.is_some_and(|row| takes_over(&row.value)) => {
            Volumes::Pending
        }
        Some(_) => Volumes::Lost,
    })
}

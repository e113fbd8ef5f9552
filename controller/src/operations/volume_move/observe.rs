//! Reads the state that surrounds a move from the store.

use api::cell::{HOSTS, PRESENCE, VOLUMES};
use api::controller::VolumeMove;
use api::objects::{ACTIVE_DEPLOYMENTS, TRASH};
use controller_core::volume_move::{Obstacle, Users};
use stdx::IntoTree as _;
use store_client::StoreClient;
use store_client::table::Row;
use types::cell::{MovePhase, VolumeHome};
use types::host::{Claim, HostState};
use types::job::Lifecycle;
use types::trash::{TrashRecord, TrashState};
use types::{ApiError, Code, Fault};

use crate::changes::volume_moves;

/// An obstacle with its explanation.
pub(super) type Hindrance = (Obstacle, ApiError);

/// The records of a move's volumes, and the jobs that mount them on the source.
pub(super) struct Surroundings {
    pub(super) homes: Vec<Row<VolumeHome>>,
    pub(super) claims: Vec<Claim>,
    pub(super) hindrance: Option<Hindrance>,
}

impl Surroundings {
    pub(super) fn read(store: &StoreClient, record: &VolumeMove) -> Result<Surroundings, ApiError> {
        let mut homes = Vec::new();
        let mut hindrance = None;
        for volume in &record.volumes {
            let row = VOLUMES.get(store, &[volume.as_str()])?;
            let refusal = volume_moves::check_home(record, volume, row.as_ref().map(|row| &row.value)).err();
            hindrance = hindrance.or(refusal.map(|error| (Obstacle::Permanent, error)));
            homes.extend(row);
        }
        // After the records: once they show the hold, no claim can be added.
        let mut claims = volume_moves::claims(store, record, &record.from)?;
        if record.promoted_copy_ms.is_some() {
            let has_source = PRESENCE.get(store, &[record.from.as_str()])?.is_some();
            // The jobs of an absent source are dead. Their claims only must not count as running when the hold ends.
            claims.retain(|claim| has_source || (claim.stop.is_none() && claim.spec.lifecycle != Lifecycle::Batch));
            hindrance = hindrance.or(promotion_hindrance(store, record, has_source)?);
        } else if hindrance.is_none() && record.phase.is_in_transit() {
            hindrance = match cluster_hindrance(store, record)? {
                None if record.phase == MovePhase::Copying => reason_to_wait(store, record, &claims)?,
                found => found,
            };
        }
        Ok(Surroundings { homes, claims, hindrance })
    }

    pub(super) fn users(&self) -> Users {
        if self.claims.iter().any(|claim| claim.stop.is_some()) {
            Users::Stopping
        } else if self.claims.iter().any(|claim| claim.spec.lifecycle == Lifecycle::Batch) {
            Users::OneOff
        } else if self.claims.is_empty() {
            Users::None
        } else {
            Users::Running
        }
    }

    pub(super) fn is_held_by(&self, record: &VolumeMove) -> bool {
        let reason = Some(volume_moves::hold_reason(record));
        self.homes.len() == record.volumes.len() && self.homes.iter().all(|row| row.value.held == reason)
    }
}

/// Whether the stopped jobs that are still desired are up on the target.
pub(super) fn jobs_are_up(store: &StoreClient, record: &VolumeMove) -> Result<bool, ApiError> {
    let desired: u32 = volume_moves::processes(store, record)?.iter().map(|process| process.count).sum();
    Ok(volume_moves::jobs_up(store, record, &record.to)? >= desired.min(record.jobs))
}

/// A promotion waits for a target that has gone, unless the source is back.
fn promotion_hindrance(
    store: &StoreClient,
    record: &VolumeMove,
    has_source: bool,
) -> Result<Option<Hindrance>, ApiError> {
    let id = [record.to.as_str()];
    if PRESENCE.get(store, &id)?.is_some() || !record.phase.is_in_transit() {
        return Ok(None);
    }
    let obstacle =
        if has_source || HOSTS.get(store, &id)?.is_none() { Obstacle::Permanent } else { Obstacle::Transient };
    Ok(Some((obstacle, Fault::HostAbsent.error(format!("host {} is unreachable", record.to)))))
}

fn cluster_hindrance(store: &StoreClient, record: &VolumeMove) -> Result<Option<Hindrance>, ApiError> {
    let permanent = |text: String| {
        Ok(Some((
            Obstacle::Permanent,
            ApiError::new(Code::Conflict, text).hint("`slipway volume move` starts another move"),
        )))
    };
    // The standby is being installed with every write, so the source is not needed any more.
    if record.standby.is_some()
        && record.phase == MovePhase::Installing
        && PRESENCE.get(store, &[record.to.as_str()])?.is_some()
    {
        return Ok(None);
    }
    if record.cancelled {
        return permanent("the move was cancelled".to_owned());
    }
    let source = HOSTS.get(store, &[record.from.as_str()])?;
    let target = HOSTS.get(store, &[record.to.as_str()])?;
    let (Some(source), Some(target)) = (source, target) else {
        return permanent(format!("{} or {} was removed from the cluster", record.from, record.to));
    };
    if record.phase == MovePhase::Copying && record.for_drain && source.value.state != HostState::Draining {
        return permanent(format!("the drain of {} was cancelled", record.from));
    }
    if target.value.state == HostState::Draining && !target.value.restarting {
        return permanent(format!("the target {} is draining", record.to));
    }
    for host in [&record.from, &record.to] {
        if PRESENCE.get(store, &[host.as_str()])?.is_none() {
            return Ok(Some((Obstacle::Transient, Fault::HostAbsent.error(format!("host {host} is unreachable")))));
        }
    }
    // A rename that began just before the hold could change a volume after its final pass.
    if record.phase == MovePhase::Stopping {
        return Ok(pending_rename(store, record)?.map(|error| (Obstacle::Transient, error)));
    }
    Ok(None)
}

/// The explanation of a delete or an undelete of one of the app's volumes, if one is unfinished.
fn pending_rename(store: &StoreClient, record: &VolumeMove) -> Result<Option<ApiError>, ApiError> {
    let is_renaming = |deleted: &TrashRecord| {
        let is_related = deleted.owners.iter().any(|app| app.id == record.app)
            || deleted.volumes.iter().any(|volume| record.volumes.contains(volume));
        is_related && matches!(deleted.state, TrashState::Renaming { .. })
    };
    Ok(TRASH.select(store, |row| Some(row.value).filter(is_renaming))?.pop().map(|deleted| {
        ApiError::new(Code::Conflict, format!("volume {} is being deleted or undeleted", deleted.name))
            .hint("the move continues when that volume's host has responded, or is removed")
    }))
}

/// A reason not to stop the jobs yet.
fn reason_to_wait(store: &StoreClient, record: &VolumeMove, claims: &[Claim]) -> Result<Option<Hindrance>, ApiError> {
    let busy = |error| Ok(Some((Obstacle::Busy, error)));
    if let Some(claim) = claims.iter().find(|claim| claim.spec.lifecycle == Lifecycle::Batch) {
        let job = claim.job.short();
        let error = Fault::VolumeInUse.error(format!("the job {}.{job} uses the volume", claim.spec.process_type));
        return busy(error.hint(format!("the move continues when that job has ended; `slipway kill {job}` ends it")));
    }
    for app in claims.iter().flat_map(|claim| [&claim.spec.app, &record.app]).into_set() {
        if ACTIVE_DEPLOYMENTS.get(store, &[app.as_str()])?.is_some() {
            let subject = if *app == record.app { "the app" } else { "an app that shares the volume" };
            let error = Fault::DeploymentUnderWay.error(format!("{subject} is being deployed"));
            return busy(error.hint("the move continues when the deployment has ended"));
        }
    }
    if let Some(error) = pending_rename(store, record)? {
        return busy(error);
    }
    let Some(target) = HOSTS.get(store, &[record.to.as_str()])? else { return Ok(None) };
    match volume_moves::candidate(store, &record.app, target.value)?.check(&volume_moves::processes(store, record)?) {
        Ok(()) => Ok(None),
        Err(error) => Ok(Some((Obstacle::Transient, error))),
    }
}

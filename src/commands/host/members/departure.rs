//! Follows a draining host until nothing is left on it. The scheduler moves the jobs, and the controller the data.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use api::cell::{CLAIMS, HOSTS, PRESENCE, TROUBLE};
use api::controller::VolumeMove;
use api::objects::VOLUME_MOVES;
use cli::support::term;
use store_client::StoreClient;
use store_client::table::Row;
use types::cell::MovePhase;
use types::host::{Claim, HostState};
use types::job::Lifecycle;
use types::units::format_size;
use types::{ApiError, Fault};

use super::holdings::{self, Holding};

/// Timeout without progress: jobs must start elsewhere and finish their requests here.
const STALL_MAX: Duration = Duration::from_secs(600);

/// Time without progress after which the remaining jobs are listed.
const SLOW: Duration = Duration::from_secs(10);

/// Time without progress after which a member that is not being replaced is given up.
const MEMBER_WAIT: Duration = Duration::from_secs(60);

const POLL: Duration = Duration::from_millis(100);

/// Whether a drain moves the job to another host without moving data.
pub(in crate::commands::host) fn is_movable(claim: &Claim) -> bool {
    !is_pinned(claim) && !is_router(claim)
}

/// Whether the job has a volume that exists only on its host.
pub(in crate::commands::host) fn is_pinned(claim: &Claim) -> bool {
    claim.spec.volumes.iter().any(|mount| !mount.each_host)
}

/// Whether the job is a router, which stays until its host stops.
fn is_router(claim: &Claim) -> bool {
    claim.spec.app_name.as_str() == "router" && claim.spec.lifecycle == Lifecycle::System
}

pub(in crate::commands::host) fn claims(
    store: &StoreClient,
    host: &str,
    is_meant: impl Fn(&Claim) -> bool,
) -> Result<Vec<String>> {
    let claims = CLAIMS.list(store, &[host])?.0.into_iter().map(|row| row.value).filter(is_meant);
    Ok(claims
        .map(|claim| format!("{}/{}.{}", claim.spec.app_name, claim.spec.process_type, claim.job.short()))
        .collect())
}

/// The jobs and volumes that are still on a host.
#[derive(Default)]
struct Left {
    jobs: Vec<String>,
    /// Volumes that are on their way, each with its progress.
    moving: Vec<String>,
    /// Volumes that will not leave by themselves, each with the reason.
    stuck: Vec<String>,
    /// Failures that are being retried.
    delays: Vec<String>,
    copied_bytes: u64,
}

/// A drain that began at a revision of the store.
struct Drain<'a> {
    store: &'a StoreClient,
    host: &'a str,
    revision: u64,
}

impl Drain<'_> {
    /// `stalled` is the time since the last progress.
    fn left(&self, stalled: Duration) -> Result<Left> {
        let holdings = holdings::of_host(self.store, self.host)?;
        let moves = if holdings.is_empty() { Vec::new() } else { VOLUME_MOVES.select(self.store, Some)? };
        let is_present = PRESENCE.get(self.store, &[self.host])?.is_some();
        // A job that follows its volume is covered by that volume.
        let follows = |claim: &Claim| {
            claim.spec.volumes.iter().any(|mount| holdings.iter().any(|one| one.volume == mount.volume))
        };
        let jobs = claims(self.store, self.host, |claim| !is_router(claim) && !follows(claim))?;
        let mut left = Left { delays: self.blocked(&jobs)?, jobs, ..Left::default() };
        for holding in &holdings {
            let name = &holding.name;
            let latest = moves.iter().find(|row| row.value.volumes.contains(&holding.volume));
            if let Some(reason) = self.obstacle(holding, latest, is_present, stalled) {
                left.stuck.push(format!("{name} ({reason})"));
            } else if let Some(record) = latest.map(|row| &row.value).filter(|record| record.phase.is_in_transit()) {
                left.moving.push(format!("{name} ({} copied to {})", format_size(record.copied_bytes), record.to));
                left.delays.extend(record.error.iter().map(|error| format!("{name} is delayed: {}", error.told())));
                left.copied_bytes += record.copied_bytes;
            } else {
                left.moving.push(name.clone());
            }
        }
        Ok(left)
    }

    /// The reasons why the successors of the host's jobs have no host.
    fn blocked(&self, jobs: &[String]) -> Result<Vec<String>> {
        let mut found = Vec::new();
        let troubles = if jobs.is_empty() { Vec::new() } else { TROUBLE.select(self.store, |row| Some(row.value))? };
        let claims = if troubles.is_empty() { Vec::new() } else { CLAIMS.list(self.store, &[self.host])?.0 };
        for spec in claims.iter().map(|row| &row.value.spec) {
            let trouble =
                troubles.iter().find(|one| one.app == spec.app && Some(&one.release) == spec.release.as_ref());
            if let Some(process) =
                trouble.and_then(|one| one.processes.get(&spec.process_type)).filter(|one| one.blocked > 0)
            {
                found.push(format!("{}/{} is delayed: {}", spec.app_name, spec.process_type, process.reason));
            }
        }
        Ok(found)
    }

    /// The reason why a volume will not leave by itself, if there is one.
    fn obstacle(
        &self,
        holding: &Holding,
        latest: Option<&Row<VolumeMove>>,
        is_present: bool,
        stalled: Duration,
    ) -> Option<String> {
        if let Some(member) = holding.member {
            let reason = "no other host has the memory for another member, or the datastore is frozen or down";
            return (!member.is_moving && stalled >= MEMBER_WAIT).then(|| reason.to_owned());
        }
        if holding.home.missing {
            return Some("it has lost its directory; `slipway volume delete` removes its record".to_owned());
        }
        if !is_present && stalled >= SLOW {
            return Some(format!("{} is unreachable", self.host));
        }
        let has_failed = |row: &&Row<VolumeMove>| {
            row.revision > self.revision && row.value.for_drain && row.value.phase == MovePhase::Failed
        };
        latest.filter(has_failed).and_then(|row| row.value.error.as_ref()).map(ApiError::told)
    }

    fn is_cancelled(&self) -> bool {
        HOSTS.get(self.store, &[self.host]).is_ok_and(|row| row.is_some_and(|row| row.value.state == HostState::Up))
    }
}

/// Wait until nothing but the router is on a host that has been marked as draining.
pub(super) fn follow(store: &StoreClient, host: &str) -> Result<()> {
    let drain = Drain { store, host, revision: store.revision(HOSTS.prefix())? };
    let mut progress = (usize::MAX, usize::MAX, 0);
    let mut progress_at = os::clock::now();
    let mut report_at = progress_at.after(SLOW);
    let mut reported_delays = BTreeSet::new();
    loop {
        os::clock::pause(POLL);
        let now = os::clock::now();
        let stalled = now.since(progress_at);
        let left = match drain.left(stalled) {
            Ok(left) => left,
            // The store may be electing a leader.
            Err(_) if stalled < STALL_MAX => continue,
            Err(error) => return Err(error),
        };
        let counts = (left.jobs.len(), left.moving.len() + left.stuck.len());
        if counts.0 < progress.0 || counts.1 < progress.1 {
            let volumes = if counts.1 == 0 { String::new() } else { format!(" and {} volumes", counts.1) };
            term::note(&format!("{} jobs{volumes} left on {host}", counts.0));
            report_at = now.after(SLOW);
        }
        let best = (counts.0.min(progress.0), counts.1.min(progress.1), left.copied_bytes);
        if std::mem::replace(&mut progress, best) != best {
            progress_at = now;
        }
        left.delays.iter().filter(|delay| reported_delays.insert((*delay).clone())).for_each(|delay| term::note(delay));
        let waiting = [&left.jobs[..], &left.moving].concat().join(", ");
        if waiting.is_empty() && left.stuck.is_empty() {
            return Ok(());
        }
        if drain.is_cancelled() {
            let error = Fault::Conflict.error(format!("the drain of {host} was cancelled"));
            return Err(error.hint(format!("`slipway host drain {host}` starts it again")).into());
        }
        if waiting.is_empty() || stalled >= STALL_MAX {
            return Err(failure(host, &left).into());
        }
        if now >= report_at {
            term::note(&format!("still waiting for: {waiting}"));
            report_at = now.after(SLOW * 3);
        }
    }
}

fn failure(host: &str, left: &Left) -> ApiError {
    let text = format!("still on {host}: {}", [&left.stuck[..], &left.moving, &left.jobs].concat().join(", "));
    let error = if left.stuck.is_empty() { Fault::Timeout.error(text) } else { Fault::HostHasVolumes.error(text) };
    error.hint(format!(
        "the drain continues once other hosts can take them (see `slipway host list`); `slipway host undrain {host}` cancels it"
    ))
}

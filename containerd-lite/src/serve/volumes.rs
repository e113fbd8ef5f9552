//! Volumes and their snapshots in the host API.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use data_dir::stored::StoredSnapshot;
use data_dir::tree;
use host_api::cell::VOLUMES;
use host_api::host::{NewSnapshot, NewVolume, Snapshot, Volume, VolumeProgress};
use host_types::cell::VolumeHome;
use host_types::{ApiError, AppId, Code, Fault, SnapshotName, VolumeName};
use rpc_server::serve::{Call, LineWriter};
use runtime::cgroup::Cgroup;
use store_client::{Repeat, Txn};
use volumes::copy::Copied;
use volumes::homes;
use volumes::snapshots::{Frozen, Origin};

use crate::agent::Agent;
use crate::container_spec;
use crate::limits::FREEZE_MAX;
use crate::supervisor::JobView;

/// Interval between progress reports of a copy.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

fn internal(error: &dyn std::error::Error) -> ApiError {
    ApiError::new(Code::Internal, os::text::chain(error))
}

pub(super) fn volume_name(call: &Call) -> Result<VolumeName, ApiError> {
    VolumeName::parse(call.param(0)).map_err(|error| ApiError::invalid("volume", error.rule))
}

/// Jobs that have a volume and are not down.
pub(crate) fn users(agent: &Agent, name: &VolumeName) -> Result<Vec<JobView>, ApiError> {
    users_of(agent, std::slice::from_ref(name))
}

/// The same for several volumes.
pub(crate) fn users_of(agent: &Agent, names: &[VolumeName]) -> Result<Vec<JobView>, ApiError> {
    let uses = |job: &JobView| job.claim.spec.volumes.iter().any(|mount| names.contains(&mount.volume));
    Ok(agent.jobs()?.into_iter().filter(|job| uses(job) && !job.status.state.is_down()).collect())
}

pub(crate) fn must_be_free(agent: &Agent, name: &VolumeName) -> Result<(), ApiError> {
    let users = users(agent, name)?;
    let Some(spec) = users.first().map(|job| &job.claim.spec) else { return Ok(()) };
    let jobs = Vec::from_iter(users.iter().map(|job| format!("{} ({})", job.claim.spec.process_type, job.claim.job)));
    let error = Fault::VolumeInUse.error(format!("volume {} is used by {}", name.within(&spec.app), jobs.join(", ")));
    if users.iter().all(|job| job.claim.stop.is_some()) {
        return Err(error.hint("those jobs are stopping; try again when `slipway ps` has stopped listing them"));
    }
    Err(error)
}

pub(super) fn list(agent: &Agent, call: &Call) -> Result<Vec<Volume>, ApiError> {
    let volumes = &agent.shared.tools.volumes;
    let names = volumes.list().map_err(|error| internal(&error))?;
    let jobs = agent.jobs()?;
    let uses = |job: &&JobView, name: &VolumeName| job.claim.spec.volumes.iter().any(|mount| mount.volume == *name);
    let with_sizes = call.flag("sizes");
    let of = call.query("app").map(AppId::parse).transpose();
    let of = of.map_err(|error| ApiError::invalid("app", error.rule))?;
    Ok(names
        .into_iter()
        .filter(|name| of.as_ref().is_none_or(|app| name.is_of(app)))
        .map(|name| {
            let users: Vec<&JobView> = jobs.iter().filter(|job| uses(job, &name)).collect();
            Volume {
                previous: None,
                app: users.first().map(|job| job.claim.spec.app.clone()),
                jobs: users.iter().map(|job| job.claim.job.clone()).collect(),
                // One that is being removed has no size.
                bytes: with_sizes.then(|| tree::size(&volumes.path(&name)).ok()).flatten(),
                host: Some(agent.shared.options.host.clone()),
                name,
            }
        })
        .collect())
}

pub(super) fn delete(agent: &Agent, call: &Call) -> Result<(), ApiError> {
    let name = volume_name(call)?;
    let had_directory = agent.shared.tools.volumes.remove(&name, &|| must_be_free(agent, &name))?;
    // The record stays for the snapshots, and lets the next job that mounts the volume have an empty one.
    let before = homes::update(&agent.shared.options.store, &agent.shared.options.host, &name, |home| {
        home.blank = true;
        home.missing = false;
        home.copy_of = None;
    })?;
    match had_directory || before.is_some_and(|home| !home.blank) {
        true => Ok(()),
        false => Err(ApiError::not_found("volume", name.as_str())),
    }
}

pub(super) fn snapshots(agent: &Agent) -> Result<Vec<Snapshot>, ApiError> {
    let found = agent.shared.tools.volumes.snapshots()?;
    Ok(found.into_iter().map(|(volume, name, about)| shown(volume, name, &about)).collect())
}

fn shown(volume: VolumeName, name: SnapshotName, about: &StoredSnapshot) -> Snapshot {
    Snapshot { volume, name, bytes: about.bytes, created_ms: about.created_ms, still_ms: about.still_ms }
}

pub(super) fn delete_snapshot(agent: &Agent, call: &Call) -> Result<(), ApiError> {
    let volume = volume_name(call)?;
    let name = SnapshotName::parse(call.param(1)).map_err(|error| ApiError::invalid("snapshot", error.rule))?;
    match agent.shared.tools.volumes.remove_snapshot(&volume, &name)? {
        true => Ok(()),
        false => Err(ApiError::not_found("snapshot", &format!("{volume}@{name}"))),
    }
}

/// Keeps jobs frozen until dropped. If the daemon dies meanwhile, the next one thaws them.
pub(crate) struct FrozenJobs<'a> {
    _alone: MutexGuard<'a, ()>,
    /// Cgroups frozen by this guard.
    groups: Vec<Cgroup>,
    /// Cgroups that were already paused, and that this guard does not thaw.
    paused: Vec<Cgroup>,
}

impl FrozenJobs<'_> {
    /// Drop the groups of jobs that have exited. Only before the copy: a job that exits during it may have written.
    fn forget_exited(&mut self) {
        for group in self.groups.extract_if(.., |group| group.pids().is_empty()) {
            // The group may be gone already.
            let _ = group.thaw();
        }
        self.paused.retain(|group| !group.pids().is_empty());
    }
}

impl Frozen for FrozenJobs<'_> {
    fn holds(&self) -> bool {
        // Stopping a job thaws it, so that it can exit.
        self.groups.iter().chain(&self.paused).all(Cgroup::is_frozen)
    }
}

impl Drop for FrozenJobs<'_> {
    fn drop(&mut self) {
        for group in &self.groups {
            if let Err(error) = group.thaw()
                && !group.pids().is_empty()
            {
                log::error!(error:% = os::text::chain(&error); "cannot thaw a frozen job");
            }
        }
    }
}

/// Freeze every job that uses a volume.
pub(super) fn hold<'a>(agent: &'a Agent, name: &VolumeName) -> Result<FrozenJobs<'a>, ApiError> {
    hold_all(agent, std::slice::from_ref(name))
}

/// Freeze every job that uses one of several volumes.
pub(crate) fn hold_all<'a>(agent: &'a Agent, names: &[VolumeName]) -> Result<FrozenJobs<'a>, ApiError> {
    let name = names.first().map_or("", VolumeName::as_str);
    let alone = agent.shared.holding.lock().unwrap_or_else(PoisonError::into_inner);
    let mut still = FrozenJobs { _alone: alone, groups: Vec::new(), paused: Vec::new() };
    for job in users_of(agent, names)? {
        if job.status.pid.is_none() {
            let why = format!("job {}, which uses volume {name}, is starting", job.claim.job);
            return Err(ApiError::retryable(Code::Conflict, why).hint("try again when it is up"));
        }
        let group = container_spec::cgroup(&agent.shared.options.cgroup_root, &job.claim.job, &job.claim.spec);
        let group = Cgroup::open(&group).map_err(|error| internal(&error))?;
        if group.is_frozen() {
            still.paused.push(group);
            continue;
        }
        let frozen = group.freeze();
        // The group of a job that has just exited is empty or gone, before its status says so.
        if frozen.is_err() && group.pids().is_empty() {
            continue;
        }
        still.groups.push(group);
        frozen.map_err(|error| internal(&error))?;
    }
    let stands = || {
        still.forget_exited();
        still.holds().then_some(())
    };
    match os::clock::wait_for(FREEZE_MAX, stands) {
        Some(()) => Ok(still),
        None => Err(ApiError::retryable(Code::Timeout, format!("the jobs that use volume {name} cannot be frozen"))),
    }
}

/// Reports the progress of a copy periodically. A client disconnect cancels the copy.
struct Progress<'a, 'b, 'c> {
    out: &'a mut LineWriter<'b, 'c, VolumeProgress>,
    next: stdx::Instant,
}

impl Progress<'_, '_, '_> {
    fn tell(&mut self, copied: Copied) -> bool {
        if self.out.client_gone() {
            return false;
        }
        let now = os::clock::now();
        if now < self.next {
            return true;
        }
        self.next = now.after(PROGRESS_INTERVAL);
        self.out.send(&VolumeProgress::Copied { bytes: copied.bytes, entries: copied.entries }).is_ok()
    }
}

pub(super) fn snapshot(
    agent: &Agent,
    call: &Call,
    body: NewSnapshot,
    out: &mut LineWriter<'_, '_, VolumeProgress>,
) -> Result<(), ApiError> {
    let volume = volume_name(call)?;
    let mut progress = Progress { out, next: os::clock::now().after(PROGRESS_INTERVAL) };
    let hold = || hold(agent, &volume);
    let made = agent.shared.tools.volumes.snapshot(&volume, body.name, &hold, &mut |copied| progress.tell(copied));
    let (name, about) = made?;
    log::info!(volume:% = volume, snapshot:% = name, bytes = about.bytes, still_ms = about.still_ms; "snapshot created");
    out.send(&VolumeProgress::Snapshot(shown(volume, name, &about)))
}

pub(super) fn create(
    agent: &Agent,
    call: &Call,
    body: NewVolume,
    out: &mut LineWriter<'_, '_, VolumeProgress>,
) -> Result<(), ApiError> {
    let name = volume_name(call)?;
    let has_existed = claim_home(agent, &name)?.is_some_and(|home| !home.blank && !home.is_disposable(name.as_str()));
    if has_existed && body.from.is_none() && !agent.shared.tools.volumes.path(&name).exists() {
        let text = format!("volume {name} has lost its directory on {}", agent.shared.options.host);
        let hint = "`slipway volume restore NAME --from-backup` restores it; after `slipway volume delete NAME` it can be created empty";
        return Err(Fault::VolumeMissing.error(text).hint(hint));
    }
    let origin = body.from.as_ref().map(|from| Origin { volume: &from.volume, snapshot: &from.snapshot });
    let may_replace = || match body.replace {
        true => must_be_free(agent, &name),
        false => Err(ApiError::new(Code::ObjectExists, format!("volume {name} exists"))
            .hint("choose another name; or restore it, which replaces its contents")),
    };
    let mut progress = Progress { out, next: os::clock::now().after(PROGRESS_INTERVAL) };
    let previous =
        agent.shared.tools.volumes.create(&name, origin, &may_replace, &mut |copied| progress.tell(copied))?;
    homes::update(&agent.shared.options.store, &agent.shared.options.host, &name, homes::set_present)?;
    log::info!(volume:% = name; "volume created");
    let host = Some(agent.shared.options.host.clone());
    out.send(&VolumeProgress::Volume(Volume { name, app: None, jobs: Vec::new(), bytes: None, host, previous }))
}

pub(super) fn fork(
    agent: &Agent,
    call: &Call,
    source: VolumeName,
    out: &mut LineWriter<'_, '_, VolumeProgress>,
) -> Result<(), ApiError> {
    let name = volume_name(call)?;
    let options = &agent.shared.options;
    let is_wanted = || check_wanted(agent, &name);
    is_wanted()?;
    let mut progress = Progress { out, next: os::clock::now().after(PROGRESS_INTERVAL) };
    let hold = || hold(agent, &source);
    let frozen =
        agent.shared.tools.volumes.fork(&name, &source, &hold, &is_wanted, &mut |copied| progress.tell(copied))?;
    homes::update(&options.store, &options.host, &name, homes::set_present)?;
    log::info!(volume:% = name, source:% = source, frozen_ms = frozen.as_millis(); "volume forked");
    let host = Some(options.host.clone());
    out.send(&VolumeProgress::Volume(Volume { name, app: None, jobs: Vec::new(), bytes: None, host, previous: None }))
}

pub(super) fn split(agent: &Agent, call: &Call, source: &VolumeName) -> Result<(), ApiError> {
    let name = volume_name(call)?;
    let options = &agent.shared.options;
    agent.shared.tools.volumes.split(&name, source, &|| check_wanted(agent, &name))?;
    homes::update(&options.store, &options.host, &name, homes::set_present)?;
    log::info!(volume:% = name, source:% = source; "volume forked from a prepared copy");
    Ok(())
}

/// Fail unless a new volume is recorded on this host. Without its record, nothing would ever remove it.
fn check_wanted(agent: &Agent, name: &VolumeName) -> Result<(), ApiError> {
    let options = &agent.shared.options;
    match VOLUMES.get(&options.store, &[name.as_str()])? {
        Some(row) if row.value.host == options.host && !row.value.unwanted => Ok(()),
        _ => Err(ApiError::not_found("volume", name.as_str())),
    }
}

pub(super) fn has_reflinks(agent: &Agent) -> Result<bool, ApiError> {
    agent.shared.tools.volumes.has_reflinks().map_err(|error| internal(&error))
}

/// Record the volume's host in the cell, so that its jobs are placed here and it is deleted with its app. Returns
/// the record if there was one.
pub(super) fn claim_home(agent: &Agent, name: &VolumeName) -> Result<Option<VolumeHome>, ApiError> {
    let options = &agent.shared.options;
    let home = VolumeHome { blank: true, ..VolumeHome::on(options.host.clone()) };
    let txn = VOLUMES.put_in(Txn::new().if_absent(&VOLUMES.key(&[name.as_str()])), &[name.as_str()], &home);
    if options.store.txn(txn, Repeat::Harmless)?.succeeded {
        return Ok(None);
    }
    match VOLUMES.get(&options.store, &[name.as_str()])?.map(|row| row.value) {
        Some(known) if known.unwanted => {
            let why = format!("volume {name} belongs to a deleted app and is being removed");
            Err(ApiError::retryable(Code::Conflict, why).hint("wait a minute, or choose another name"))
        }
        Some(known) if known.host != options.host => {
            Err(ApiError::new(Code::Conflict, format!("volume {name} is on host {}", known.host)))
        }
        known => Ok(known),
    }
}

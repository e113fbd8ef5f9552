//! Claims, kept in slots and found by job, host and group.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use host_types::host::{Capacity, Claim, History, StopOrder};
use host_types::job::{DownReason, JobSpec, JobState, JobStatus, Lifecycle, Stdio};
use host_types::{AppId, AppName, JobId, ProcessType, ReleaseId, VolumeName};
use stdx::Instant;

use super::hosts::HostIx;
use super::index::Index;
use super::{host_ports, need};

/// A claim's index in this cell; reused after the claim is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimIx(u32);

/// A group's number in this cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupIx(u32);

/// Identifies a group of interchangeable jobs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupKey {
    /// The app.
    pub app: AppId,
    /// The release, if the jobs have one.
    pub release: Option<ReleaseId>,
    /// The process type.
    pub process_type: ProcessType,
}

/// The claims of one app, release and process type.
#[derive(Debug)]
pub struct Group {
    /// The group's key.
    pub key: GroupKey,
    /// The app's name.
    pub app_name: AppName,
    /// The claims.
    pub members: BTreeSet<ClaimIx>,
    /// The number of batch claims among them.
    pub batch: usize,
}

/// The lifecycle phase of a claim's job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Its host has not reported a status yet.
    Unseen,
    /// Pending or starting.
    Starting,
    /// Running and healthy.
    Up,
    /// Shutting down.
    Stopping,
    /// Ended.
    Down,
}

/// The part of a claim that decisions need.
#[derive(Debug)]
pub struct ClaimEntry {
    /// The job.
    pub job: JobId,
    /// The host.
    pub host: HostIx,
    /// The group.
    pub group: GroupIx,
    /// The restart policy.
    pub lifecycle: Lifecycle,
    /// The priority. Jobs with a smaller number may preempt this one.
    pub priority: u8,
    /// The number in its `DYNO`.
    pub dyno_number: Option<u32>,
    /// Whether a client has to attach before it starts.
    pub attached: bool,
    /// Whether it has the socket for custom schedulers.
    pub is_scheduler: bool,
    /// The stop order, if one was issued.
    pub stop: Option<StopOrder>,
    /// The lifecycle phase of a claim's job.
    pub phase: Phase,
    /// When this scheduler first saw the current phase.
    pub phase_since: Instant,
    /// The capacity that it reserves on its host.
    pub held: Capacity,
    /// The revision it was last written at.
    pub revision: u64,
    /// The commit time, in Unix milliseconds.
    pub created_ms: u64,
    /// The job's start time, in Unix milliseconds.
    pub started_ms: u64,
    /// The job's end time, in Unix milliseconds.
    pub ended_ms: u64,
    /// Why its job is down.
    pub down: Option<Box<DownReason>>,
    extras: Box<Extras>,
}

/// Rarely used fields.
#[derive(Debug, Default)]
struct Extras {
    ports: Vec<u16>,
    volumes: Box<[VolumeName]>,
    history: History,
}

impl ClaimEntry {
    /// The ports of its host that it listens on.
    #[must_use]
    pub fn ports(&self) -> &[u16] {
        &self.extras.ports
    }

    /// The volumes that it mounts.
    #[must_use]
    pub fn volumes(&self) -> &[VolumeName] {
        &self.extras.volumes
    }

    /// The reasons for its placement and its stop.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.extras.history
    }

    /// The last status from its host, reduced to the retained fields.
    pub(super) fn last_status(&self) -> Option<JobStatus> {
        let state = match self.phase {
            Phase::Unseen => return None,
            Phase::Starting => JobState::Starting,
            Phase::Up => JobState::Up,
            Phase::Stopping => JobState::Stopping,
            Phase::Down => JobState::Down(self.down.as_deref().cloned().unwrap_or(DownReason::Lost)),
        };
        Some(JobStatus {
            job: self.job.clone(),
            state,
            address: None,
            pid: None,
            restarts: 0,
            last_exit: None,
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            chosen_port: None,
            first_answer: None,
            overdue: None,
            paused: false,
            limits: Vec::new(),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Claims {
    slots: Vec<Option<ClaimEntry>>,
    free: Vec<ClaimIx>,
    /// By their jobs.
    index: Index,
    groups: Vec<Group>,
    free_groups: Vec<GroupIx>,
    apps: BTreeMap<AppId, Vec<GroupIx>>,
}

impl Claims {
    pub(super) fn len(&self) -> usize {
        self.index.len()
    }

    pub(super) fn get(&self, ix: ClaimIx) -> &ClaimEntry {
        self.slots[ix.0 as usize].as_ref().expect("an index is handed out while its claim stands")
    }

    pub(super) fn find(&self, job: &JobId) -> Option<&ClaimEntry> {
        self.find_ix(job).map(|ix| self.get(ix))
    }

    fn find_ix(&self, job: &JobId) -> Option<ClaimIx> {
        self.index.find(job.as_str(), |ix| self.get(ClaimIx(ix)).job == *job).map(ClaimIx)
    }

    pub(super) fn group(&self, ix: GroupIx) -> &Group {
        &self.groups[ix.0 as usize]
    }

    pub(super) fn group_index(&self, key: &GroupKey) -> Option<GroupIx> {
        self.find_group(&key.app, key.release.as_ref(), &key.process_type)
    }

    fn find_group(&self, app: &AppId, release: Option<&ReleaseId>, process_type: &ProcessType) -> Option<GroupIx> {
        self.groups_of(app).iter().copied().find(|ix| {
            let key = &self.group(*ix).key;
            key.release.as_ref() == release && key.process_type == *process_type
        })
    }

    pub(super) fn groups_of(&self, app: &AppId) -> &[GroupIx] {
        self.apps.get(app).map_or(&[], Vec::as_slice)
    }

    pub(super) fn apps(&self) -> impl Iterator<Item = &AppId> {
        self.apps.keys()
    }

    pub(super) fn put(&mut self, host: HostIx, revision: u64, claim: Claim) -> ClaimIx {
        let spec = &claim.spec;
        let group = self
            .find_group(&spec.app, spec.release.as_ref(), &spec.process_type)
            .unwrap_or_else(|| self.add_group(spec));
        let ports = host_ports(spec);
        let volumes = spec.volumes.iter().map(|mount| mount.volume.clone()).collect();
        let entry = ClaimEntry {
            job: claim.job,
            host,
            group,
            lifecycle: spec.lifecycle,
            priority: spec.priority,
            dyno_number: spec.dyno_number(),
            attached: spec.stdio != Stdio::Log,
            is_scheduler: spec.is_scheduler,
            stop: claim.stop,
            phase: Phase::Unseen,
            phase_since: Instant::START,
            held: need(&spec.resources),
            revision,
            created_ms: claim.created_ms,
            started_ms: 0,
            ended_ms: 0,
            down: None,
            extras: Box::new(Extras { ports, volumes, history: claim.history }),
        };
        let ix = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            ClaimIx(u32::try_from(self.slots.len() - 1).expect("fewer than 2^32 claims"))
        });
        self.index.insert(entry.job.as_str(), ix.0);
        self.slots[ix.0 as usize] = Some(entry);
        let group = &mut self.groups[group.0 as usize];
        group.members.insert(ix);
        group.batch += usize::from(spec.lifecycle == Lifecycle::Batch);
        ix
    }

    /// Update the mutable fields of a claim. Returns the host of the existing claim, if there is one.
    pub(super) fn rewrite(&mut self, host: HostIx, revision: u64, claim: &Claim) -> Option<HostIx> {
        let entry = self.entry(&claim.job)?;
        if entry.host == host {
            entry.stop = claim.stop;
            entry.revision = revision;
            entry.extras.history.clone_from(&claim.history);
        }
        Some(entry.host)
    }

    pub(super) fn remove(&mut self, job: &JobId) -> Option<(ClaimIx, ClaimEntry, AppId)> {
        let ix = self.find_ix(job)?;
        self.index.remove(job.as_str(), ix.0);
        let entry = self.slots[ix.0 as usize].take().expect("the index names claims that stand");
        self.free.push(ix);
        let group = &mut self.groups[entry.group.0 as usize];
        group.members.remove(&ix);
        group.batch -= usize::from(entry.lifecycle == Lifecycle::Batch);
        let key = group.key.clone();
        if group.members.is_empty() {
            self.retire(entry.group, &key);
        }
        Some((ix, entry, key.app))
    }

    fn retire(&mut self, ix: GroupIx, key: &GroupKey) {
        self.free_groups.push(ix);
        if let Some(groups) = self.apps.get_mut(&key.app) {
            groups.retain(|group| *group != ix);
            if groups.is_empty() {
                self.apps.remove(&key.app);
            }
        }
    }

    /// False when no claim has that job.
    pub(super) fn set_status(&mut self, now: Instant, status: &JobStatus) -> bool {
        let Some(entry) = self.entry(&status.job) else { return false };
        let (phase, down) = match &status.state {
            JobState::Pending | JobState::Blocked | JobState::Starting => (Phase::Starting, None),
            JobState::Up => (Phase::Up, None),
            JobState::Stopping => (Phase::Stopping, None),
            JobState::Down(reason) => (Phase::Down, Some(Box::new(reason.clone()))),
        };
        if entry.phase != phase {
            entry.phase = phase;
            entry.phase_since = now;
        }
        entry.down = down;
        entry.started_ms = status.started_ms;
        entry.ended_ms = status.ended_ms;
        true
    }

    pub(super) fn clear_status(&mut self, job: &JobId) {
        if let Some(entry) = self.entry(job) {
            entry.phase = Phase::Unseen;
            entry.down = None;
        }
    }

    fn entry(&mut self, job: &JobId) -> Option<&mut ClaimEntry> {
        let ix = self.find_ix(job)?;
        self.slots[ix.0 as usize].as_mut()
    }

    fn add_group(&mut self, spec: &JobSpec) -> GroupIx {
        let key =
            GroupKey { app: spec.app.clone(), release: spec.release.clone(), process_type: spec.process_type.clone() };
        let app = key.app.clone();
        let group = Group { key, app_name: spec.app_name.clone(), members: BTreeSet::new(), batch: 0 };
        let ix = match self.free_groups.pop() {
            Some(ix) => {
                self.groups[ix.0 as usize] = group;
                ix
            }
            None => {
                self.groups.push(group);
                GroupIx(u32::try_from(self.groups.len() - 1).expect("fewer than 2^32 groups"))
            }
        };
        self.apps.entry(app).or_default().push(ix);
        ix
    }
}

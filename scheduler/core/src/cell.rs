//! The observed state: hosts, their claims, and the status of their jobs. It is kept small in memory: a claim holds
//! only the fields that decisions need, never its whole specification.

mod claims;
mod ended;
mod hosts;
mod index;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use host_types::cell::{FormationCondition, ProcessCondition, VolumeHome};
use host_types::host::{Capacity, Claim, EndedJob, Host};
use host_types::job::{JobSpec, JobStatus, NetworkMode, Resources};
use host_types::reservation::Reservations;
use host_types::{AppId, HostId, JobId, ReleaseId, VolumeName};
use stdx::{Instant, Rng};

pub use claims::{ClaimEntry, ClaimIx, Group, GroupIx, GroupKey, Phase};
pub use ended::Crashes;
pub use hosts::{Availability, HostEntry, HostIx, Presence};

use claims::Claims;
use ended::Ended;
use hosts::Hosts;

pub(crate) use hosts::{add, subtract};

/// The observed state of the whole cell.
#[derive(Debug, Default)]
pub struct Cell {
    hosts: Hosts,
    claims: Claims,
    ended: Ended,
    /// Statuses without a claim: left behind, or written by a host that had not seen the deletion yet.
    strays: BTreeMap<JobId, (HostId, JobStatus)>,
    /// Each record with the revision that it was written at.
    volumes: BTreeMap<VolumeName, (u64, VolumeHome)>,
    troubles: BTreeMap<(AppId, ReleaseId), FormationCondition>,
    share: Option<Share>,
}

/// The subset of hosts that a scheduler tries first in a large cell.
#[derive(Clone, Copy, Debug)]
struct Share {
    part: usize,
    of: usize,
}

/// The capacity that a job reserves on its host.
#[must_use]
pub fn need(resources: &Resources) -> Capacity {
    Capacity {
        memory_bytes: resources.memory_bytes.unwrap_or(0),
        cpu_milli: u64::from(resources.cpu_milli.unwrap_or(0)),
        jobs: 1,
    }
}

/// The host ports that a job listens on or that are forwarded to it.
#[must_use]
pub fn host_ports(spec: &JobSpec) -> Vec<u16> {
    let own = spec.service.as_ref().filter(|_| spec.network == NetworkMode::Host).map(|service| service.port);
    own.into_iter().chain(spec.published.iter().map(|port| port.host)).collect()
}

impl Cell {
    /// In a large cell, try every `of`th host first, starting at `part`. Concurrent schedulers then seldom conflict.
    pub fn share(&mut self, part: usize, of: usize) {
        assert!(part < of, "part {part} of {of}");
        self.share = Some(Share { part, of });
    }

    /// Pick one of `hosts` at random.
    pub(crate) fn draw(&self, hosts: &[HostIx], rng: &mut Rng) -> HostIx {
        match self.share {
            Some(Share { part, of }) if hosts.len() >= of => hosts[rng.index(hosts.len() / of) * of + part],
            _ => hosts[rng.index(hosts.len())],
        }
    }

    /// A host's record was written.
    pub fn put_host(&mut self, now: Instant, host: Host) {
        self.hosts.put(now, host);
    }

    /// A host's record was deleted: it will not come back.
    pub fn drop_host(&mut self, host: &HostId) {
        self.hosts.drop_record(host);
    }

    /// A host's presence was registered or expired.
    pub fn set_presence(&mut self, now: Instant, host: &HostId, presence: Presence) {
        self.hosts.set_presence(now, host, presence);
    }

    /// A host's ledger was written at `revision`; 0 when it was deleted.
    pub fn set_ledger(&mut self, now: Instant, host: &HostId, revision: u64) {
        self.hosts.set_ledger(now, host, revision);
    }

    /// A claim was written at `revision`.
    pub fn put_claim(&mut self, now: Instant, revision: u64, claim: Claim) {
        let host = self.hosts.intern(now, &claim.host);
        match self.claims.rewrite(host, revision, &claim) {
            Some(before) if before == host => return, // Only the stop order of a claim ever changes.
            Some(_) => self.drop_claim(&claim.job),
            None => {}
        }
        let ix = self.claims.put(host, revision, claim);
        let entry = self.claims.get(ix);
        self.hosts.hold(host, ix, entry, &self.claims.group(entry.group).key.app);
        if let Some((_, status)) = self.strays.remove(&entry.job) {
            self.claims.set_status(now, &status);
        }
    }

    /// A claim was deleted.
    pub fn drop_claim(&mut self, job: &JobId) {
        if let Some((ix, entry, app)) = self.claims.remove(job) {
            self.hosts.release(entry.host, ix, &entry, &app);
            if let Some(status) = entry.last_status() {
                self.strays.insert(job.clone(), (self.hosts.get(entry.host).id.clone(), status));
            }
        }
    }

    /// A host wrote a job's status.
    pub fn put_status(&mut self, now: Instant, host: &HostId, status: &JobStatus) {
        if !self.claims.set_status(now, status) {
            self.strays.insert(status.job.clone(), (host.clone(), status.clone()));
        }
    }

    /// A job's status was deleted.
    pub fn drop_status(&mut self, job: &JobId) {
        self.strays.remove(job);
        self.claims.clear_status(job);
    }

    /// A record of an ended job was written.
    pub fn put_ended(&mut self, now: Instant, record: &EndedJob) {
        self.ended.put(now, record);
    }

    /// A record of an ended job was deleted.
    pub fn drop_ended(&mut self, app: &AppId, job: &JobId) {
        self.ended.drop_record(app, job);
    }

    /// A volume's record was written at `revision`.
    pub fn put_volume(&mut self, volume: VolumeName, revision: u64, home: VolumeHome) {
        self.volumes.insert(volume, (revision, home));
    }

    /// A volume was deleted.
    pub fn drop_volume(&mut self, volume: &VolumeName) {
        self.volumes.remove(volume);
    }

    /// A formation's condition was written.
    pub fn put_trouble(&mut self, trouble: FormationCondition) {
        self.troubles.insert((trouble.app.clone(), trouble.release.clone()), trouble);
    }

    /// A formation's condition was deleted.
    pub fn drop_trouble(&mut self, app: &AppId, release: &ReleaseId) {
        self.troubles.remove(&(app.clone(), release.clone()));
    }

    /// The last reported condition of a formation, if it has one.
    #[must_use]
    pub fn trouble(&self, app: &AppId, release: &ReleaseId) -> Option<&FormationCondition> {
        self.troubles.get(&(app.clone(), release.clone()))
    }

    /// The conditions of the formations of `app`.
    pub fn troubles_of<'a>(&'a self, app: &'a AppId) -> impl Iterator<Item = &'a FormationCondition> {
        self.troubles.values().filter(move |trouble| trouble.app == *app)
    }

    /// The host of a volume, if it has been placed.
    #[must_use]
    pub fn volume_home(&self, volume: &VolumeName) -> Option<&HostId> {
        self.volume(volume).map(|home| &home.host)
    }

    /// The record of a volume, if it has been placed.
    #[must_use]
    pub fn volume(&self, volume: &VolumeName) -> Option<&VolumeHome> {
        self.volumes.get(volume).map(|(_, home)| home)
    }

    /// The revision of a volume's record, if it has one.
    #[must_use]
    pub fn volume_revision(&self, volume: &VolumeName) -> Option<u64> {
        self.volumes.get(volume).map(|(revision, _)| *revision)
    }

    /// Apps with jobs that wait for capacity, or for their custom scheduler.
    pub fn blocked_apps(&self) -> impl Iterator<Item = &AppId> {
        let waits = |process: &ProcessCondition| process.blocked > 0 || process.waiting_for_scheduler() > 0;
        let blocked = move |trouble: &&FormationCondition| trouble.processes.values().any(waits);
        self.troubles.values().filter(blocked).map(|trouble| &trouble.app)
    }

    /// Statuses that belong to no claim.
    pub fn strays(&self) -> impl Iterator<Item = (&JobId, &HostId)> {
        self.strays.iter().map(|(job, (host, _))| (job, host))
    }

    /// Every host, by number.
    #[must_use]
    pub fn hosts(&self) -> &[HostEntry] {
        self.hosts.all()
    }

    /// One host.
    #[must_use]
    pub fn host(&self, ix: HostIx) -> &HostEntry {
        self.hosts.get(ix)
    }

    /// A host's number, if the host was ever seen.
    #[must_use]
    pub fn host_ix(&self, host: &HostId) -> Option<HostIx> {
        self.hosts.index(host)
    }

    /// Hosts that may take jobs, by zone.
    #[must_use]
    pub fn zones(&self) -> &BTreeMap<String, Vec<HostIx>> {
        self.hosts.zones()
    }

    /// The reserved hosts at `now`.
    #[must_use]
    pub fn reservations(&self, now: Instant) -> Reservations {
        self.hosts.reservations(now)
    }

    /// Whether a host is unfit while a fit one that `suits` accepts jobs. Without such an alternative an unfit host is used: it
    /// reports the precise error, and may still be able to run a job that frees space.
    #[must_use]
    pub fn avoids(&self, host: HostIx, suits: &dyn Fn(&HostEntry) -> bool, now: Instant) -> bool {
        let is_alternative =
            |other: &HostEntry| !other.is_unfit() && other.availability(now) == Availability::Open && suits(other);
        self.host(host).is_unfit() && self.hosts().iter().any(is_alternative)
    }

    /// The zone of a host. See [`Cell::zones`].
    #[must_use]
    pub fn zone_of(&self, host: HostIx) -> &str {
        self.hosts.get(host).zone()
    }

    /// A claim by its job.
    #[must_use]
    pub fn claim(&self, job: &JobId) -> Option<&ClaimEntry> {
        self.claims.find(job)
    }

    /// A claim by its number.
    #[must_use]
    pub fn claim_at(&self, ix: ClaimIx) -> &ClaimEntry {
        self.claims.get(ix)
    }

    /// How many claims there are.
    #[must_use]
    pub fn claim_count(&self) -> usize {
        self.claims.len()
    }

    /// A group by its number.
    #[must_use]
    pub fn group(&self, ix: GroupIx) -> &Group {
        self.claims.group(ix)
    }

    /// The group of a key, when a claim was ever in it.
    #[must_use]
    pub fn group_ix(&self, key: &GroupKey) -> Option<GroupIx> {
        self.claims.group_index(key)
    }

    /// The groups of an app.
    #[must_use]
    pub fn groups_of(&self, app: &AppId) -> &[GroupIx] {
        self.claims.groups_of(app)
    }

    /// Every app that has claims, statuses or records.
    #[must_use]
    pub fn apps(&self) -> BTreeSet<AppId> {
        let troubled = self.troubles.keys().map(|(app, _)| app);
        self.claims.apps().chain(troubled).cloned().collect()
    }

    /// The consecutive crashes of a group.
    #[must_use]
    pub fn crashes(&self, key: &GroupKey) -> Crashes {
        self.ended.crashes(key)
    }

    /// The recent crashes of a group that no ended job was started for, each with the restarts that led to it.
    pub(crate) fn unanswered_crashes(&self, key: &GroupKey, now: Instant) -> Vec<(JobId, u32)> {
        self.ended.unanswered(key, now)
    }

    /// Whether a job's end was recorded.
    #[must_use]
    pub fn has_ended(&self, app: &AppId, job: &JobId) -> bool {
        self.ended.ended_ms(app, job).is_some()
    }

    /// The recorded end of a job, in Unix milliseconds.
    pub(crate) fn ended_ms(&self, app: &AppId, job: &JobId) -> Option<u64> {
        self.ended.ended_ms(app, job)
    }

    /// The job that has ended last among those of a group's process type in other releases.
    pub(crate) fn last_of_other_release(&self, key: &GroupKey) -> Option<&JobId> {
        self.ended.last_of_other_release(key)
    }

    /// The time of a group's last crash on a host that was not that host's fault, in Unix milliseconds.
    pub(crate) fn crashed_on(&self, key: &GroupKey, host: &HostId) -> Option<u64> {
        self.ended.crashed_on(key, host)
    }

    /// The claims of a group.
    pub fn members(&self, key: &GroupKey) -> impl Iterator<Item = &ClaimEntry> + use<'_> {
        self.group_ix(key).into_iter().flat_map(|ix| &self.group(ix).members).map(|ix| self.claim_at(*ix))
    }

    /// The records of an app to remove so that `more` new ones fit, oldest first.
    #[must_use]
    pub fn ended_surplus(&self, app: &AppId, more: usize) -> Vec<JobId> {
        self.ended.surplus(app, more)
    }
}

//! A plan under construction. Capacity that it has already assigned counts as taken.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Write as _;

use host_types::host::{Capacity, EndCause, EndedJob, StopOrder};
use host_types::job::{DownReason, JobSpec};
use host_types::reservation::Reservations;
use host_types::{AppId, HostId, JobId, VolumeName};
use stdx::{Instant, Rng};

use crate::cell::{Availability, Cell, ClaimEntry, HostIx, host_ports, need};
use crate::desired::Desired;
use crate::limits::PROPOSALS_PER_PLAN_MAX;
use crate::plan::{Action, Ending, Plan, Proposal, Scope, Step, Wake, Why};

pub(crate) struct Draft<'a> {
    pub(crate) desired: &'a Desired,
    pub(crate) cell: &'a Cell,
    pub(crate) reservations: Reservations,
    pub(crate) now: Instant,
    pub(crate) rng: &'a mut Rng,
    /// The `DYNO` numbers in use, of the groups that this plan has placed jobs of.
    pub(crate) dyno_numbers: BTreeMap<crate::cell::GroupKey, BTreeSet<u32>>,
    /// The new jobs of the choices that this plan carries out, or makes room for.
    pub(crate) answered: BTreeSet<JobId>,
    /// By host number.
    taken: Vec<Capacity>,
    /// The jobs that this plan places, by app and host.
    placed: BTreeMap<AppId, BTreeMap<HostIx, u64>>,
    ports: BTreeMap<(HostIx, u16), AppId>,
    volumes: BTreeMap<VolumeName, HostId>,
    records: BTreeMap<AppId, usize>,
    stopped: BTreeSet<JobId>,
    proposals: Vec<Proposal>,
    freed: bool,
    wake: Option<(Instant, BTreeSet<AppId>)>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(desired: &'a Desired, cell: &'a Cell, now: Instant, rng: &'a mut Rng) -> Draft<'a> {
        Draft {
            desired,
            cell,
            reservations: cell.reservations(now),
            now,
            rng,
            dyno_numbers: BTreeMap::new(),
            answered: BTreeSet::new(),
            taken: alloc::vec![Capacity::default(); cell.hosts().len()],
            placed: BTreeMap::new(),
            ports: BTreeMap::new(),
            volumes: BTreeMap::new(),
            records: BTreeMap::new(),
            stopped: BTreeSet::new(),
            proposals: Vec::new(),
            freed: false,
            wake: None,
        }
    }

    pub(crate) fn finish(self) -> Plan {
        let wake = self.wake.map(|(at, apps)| Wake { at, scope: Scope::Apps(apps) });
        Plan { proposals: self.proposals, wake }
    }

    /// Whether no more fits into this plan. The rest of `app` is then for the next one.
    pub(crate) fn full(&mut self, app: &AppId) -> bool {
        let full = self.proposals.len() >= PROPOSALS_PER_PLAN_MAX;
        if full {
            self.wake_at(self.now, app);
        }
        full
    }

    /// Plan `app` again no later than `at`.
    pub(crate) fn wake_at(&mut self, at: Instant, app: &AppId) {
        let (earliest, apps) = self.wake.get_or_insert_with(|| (at, BTreeSet::new()));
        *earliest = at.min(*earliest);
        apps.insert(app.clone());
    }

    /// The availability of a claim's host, under the host timeout of the claim's process type.
    pub(crate) fn availability(&self, claim: &ClaimEntry) -> Availability {
        let host = self.cell.host(claim.host);
        if host.is_present() {
            return host.availability(self.now);
        }
        let key = &self.cell.group(claim.group).key;
        host.availability_after(self.now, self.desired.grace(&key.app, &key.process_type))
    }

    /// Whether this plan frees capacity, which may unblock other jobs.
    pub(crate) fn frees(&self) -> bool {
        self.freed
    }

    pub(crate) fn propose(&mut self, steps: Vec<Step>) {
        self.proposals.push(Proposal { steps });
    }

    /// Order a job to end.
    pub(crate) fn stop(&mut self, claim: &ClaimEntry, order: StopOrder, why: Why) {
        self.stopped.insert(claim.job.clone());
        let host = self.cell.host(claim.host).id.clone();
        let action = Action::Stop { host, job: claim.job.clone(), revision: claim.revision, order };
        self.propose(alloc::vec![Step { action, why }]);
    }

    /// Record that this plan stops a request, so that it takes no further action on it.
    pub(crate) fn stop_request(&mut self, id: &JobId) {
        self.stopped.insert(id.clone());
    }

    /// Whether this plan orders that job to end already.
    pub(crate) fn is_stopped(&self, job: &JobId) -> bool {
        self.stopped.contains(job)
    }

    /// The capacity reserved on a host, including this plan's placements.
    pub(crate) fn held(&self, host: HostIx) -> Capacity {
        crate::cell::add(self.cell.host(host).held, self.taken[host.0 as usize])
    }

    /// The job slots that an app holds on a host, including this plan's placements.
    pub(crate) fn jobs_of(&self, app: &AppId, host: HostIx) -> u64 {
        let claims = self.cell.host(host).members.iter().map(|ix| self.cell.claim_at(*ix));
        let held: u64 =
            claims.filter(|claim| self.cell.group(claim.group).key.app == *app).map(|claim| claim.held.jobs).sum();
        held + self.placed.get(app).and_then(|hosts| hosts.get(&host)).unwrap_or(&0)
    }

    pub(crate) fn port_taken(&self, host: HostIx, port: u16, app: &AppId) -> bool {
        self.cell.host(host).port_taken(port, app) || self.ports.get(&(host, port)).is_some_and(|holder| holder != app)
    }

    pub(crate) fn volume_home(&self, volume: &VolumeName) -> Option<&HostId> {
        self.cell.volume_home(volume).or_else(|| self.volumes.get(volume))
    }

    /// Count a job of `spec` as placed on `host`. Returns the specification for that host.
    pub(crate) fn take(&mut self, host: HostIx, spec: &Arc<JobSpec>) -> Arc<JobSpec> {
        let mut spec = self.settled(host, spec);
        // A build has no release, and runs the code of strangers.
        if spec.release.is_some() && self.desired.schedulers.is_scheduler(&spec.app) {
            Arc::make_mut(&mut spec).is_scheduler = true;
        }
        let taken = &mut self.taken[host.0 as usize];
        *taken = crate::cell::add(*taken, need(&spec.resources));
        *self.placed.entry(spec.app.clone()).or_default().entry(host).or_default() += 1;
        for port in host_ports(&spec) {
            self.ports.insert((host, port), spec.app.clone());
        }
        let id = &self.cell.host(host).id;
        for mount in &spec.volumes {
            if self.cell.volume_home(&mount.volume).is_none() {
                self.volumes.entry(mount.volume.clone()).or_insert_with(|| id.clone());
            }
        }
        spec
    }

    /// Volumes of which each host has its own get their names there. The first host has the plain name.
    fn settled(&self, host: HostIx, spec: &Arc<JobSpec>) -> Arc<JobSpec> {
        if !spec.volumes.iter().any(|mount| mount.each_host) {
            return Arc::clone(spec);
        }
        let host = &self.cell.host(host).id;
        let mut settled = JobSpec::clone(spec);
        for mount in settled.volumes.iter_mut().filter(|mount| mount.each_host) {
            if self.volume_home(&mount.volume).is_some_and(|home| home != host)
                && let Ok(own) = mount.volume.at(host)
            {
                mount.volume = own;
            }
        }
        Arc::new(settled)
    }

    /// A fresh job id on `host`.
    pub(crate) fn job_on(&mut self, host: HostIx) -> JobId {
        JobId::on(&self.cell.host(host).id, &self.uuid())
    }

    pub(crate) fn uuid(&mut self) -> String {
        let (high, low) = (self.rng.next_u64(), self.rng.next_u64());
        let mut text = String::with_capacity(36);
        // Version 4, variant 1, as everyone expects of a random UUID.
        let _ = write!(
            text,
            "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
            high >> 32,
            (high >> 16) & 0xffff,
            high & 0xfff,
            (low >> 48) & 0x3fff | 0x8000,
            low & 0xffff_ffff_ffff,
        );
        text
    }

    /// The steps that turn a claim into a record.
    pub(crate) fn end_steps(&mut self, claim: &ClaimEntry, ending: Ending, why: Why) -> Vec<Step> {
        let record = self.record(claim, ending);
        let app = record.app.clone();
        let host = self.cell.host(claim.host).id.clone();
        self.freed = true;
        let mut steps = alloc::vec![Step { action: Action::End { host, ending, record }, why }];
        steps.extend(self.forget_steps(&app));
        steps
    }

    /// The steps that evict old records of `app` for one more.
    pub(crate) fn forget_steps(&mut self, app: &AppId) -> Vec<Step> {
        let more = self.records.entry(app.clone()).or_insert(0);
        let already = self.cell.ended_surplus(app, *more).len();
        *more += 1;
        let surplus = self.cell.ended_surplus(app, *more);
        let old = surplus.into_iter().skip(already);
        old.map(|job| Step { action: Action::Forget { app: app.clone(), job }, why: Why::Old }).collect()
    }

    fn record(&self, claim: &ClaimEntry, ending: Ending) -> alloc::boxed::Box<EndedJob> {
        let group = self.cell.group(claim.group);
        let reason = match (&claim.down, ending) {
            (Some(reason), _) => (**reason).clone(),
            (None, _) => DownReason::Lost,
        };
        alloc::boxed::Box::new(EndedJob {
            job: claim.job.clone(),
            app: group.key.app.clone(),
            app_name: group.app_name.clone(),
            release: group.key.release.clone(),
            process_type: group.key.process_type.clone(),
            reason,
            cause: if claim.stop.is_some() { EndCause::Asked } else { EndCause::Unasked },
            started_ms: claim.started_ms,
            ended_ms: claim.ended_ms,
            created_ms: claim.created_ms,
            history: claim.history().clone(),
        })
    }
}

//! Host selection: filter the eligible hosts, spread over zones, then over hosts, then prefer the least loaded, then
//! pick at random.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use host_types::host::{Capacity, StopOrder};
use host_types::job::{JobSpec, Lifecycle, VolumeMount};
use host_types::reservation::{Barrier, Work};
use host_types::{AppId, Fault};

use crate::cell::{Availability, Cell, ClaimEntry, ClaimIx, HostEntry, HostIx, host_ports, need, subtract};
use crate::desired::Template;
use crate::draft::Draft;
use crate::limits::{CANDIDATES, CANDIDATES_MAX};
use crate::plan::Why;
use crate::volumes;

/// The number of a group's jobs per host and zone. A new job goes where there are fewest.
#[derive(Debug, Default)]
pub(crate) struct Counts<'a> {
    hosts: BTreeMap<HostIx, u32>,
    zones: BTreeMap<&'a str, u32>,
}

impl<'a> Counts<'a> {
    pub(crate) fn add(&mut self, cell: &'a Cell, host: HostIx) {
        *self.hosts.entry(host).or_insert(0) += 1;
        *self.zones.entry(cell.zone_of(host)).or_insert(0) += 1;
    }

    pub(crate) fn on(&self, host: HostIx) -> u32 {
        self.hosts.get(&host).copied().unwrap_or(0)
    }

    fn in_zone(&self, zone: &str) -> u32 {
        self.zones.get(zone).copied().unwrap_or(0)
    }
}

/// Why no host could take a job: the number of hosts rejected for each reason. A host counts only for its first reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Refusal {
    /// All rejected hosts.
    pub hosts: u32,
    /// Hosts that are unreachable.
    pub absent: u32,
    /// Hosts that are draining.
    pub draining: u32,
    /// Hosts that report that they cannot start jobs.
    pub unfit: u32,
    /// Hosts without the required tags.
    pub tags: u32,
    /// Hosts that are reserved for other work.
    pub reserved: u32,
    /// Hosts that are not among those reserved for this work.
    pub unreserved: u32,
    /// Hosts without one of the job's volumes.
    pub volume: u32,
    /// Hosts on which another app uses the port.
    pub port: u32,
    /// Hosts with too little free memory.
    pub memory: u32,
    /// Hosts with too little free CPU.
    pub cpu: u32,
    /// Hosts at their job limit.
    pub jobs: u32,
    /// The largest amount of free memory on any rejected host.
    pub memory_left_bytes: u64,
    /// The capacity that the job needs.
    pub wanted: Capacity,
}

#[derive(Clone, Copy)]
enum Obstacle {
    Absent,
    Draining,
    Unfit,
    Tags,
    Reservation(Barrier),
    Volume,
    Port,
    Memory { left: u64 },
    Cpu,
    Jobs,
}

impl Obstacle {
    /// Completes the sentence "the host ...".
    fn told(self) -> &'static str {
        match self {
            Obstacle::Absent => "is down",
            Obstacle::Draining => "is draining",
            Obstacle::Unfit => "is unfit",
            Obstacle::Tags => "lacks the required tags",
            Obstacle::Reservation(Barrier::Reserved) => "is reserved for other work",
            Obstacle::Reservation(Barrier::Elsewhere) => "is not reserved for this work",
            Obstacle::Volume => "does not have the job's volume",
            Obstacle::Port => "has the port in use",
            Obstacle::Memory { .. } => "has too little free memory",
            Obstacle::Cpu => "has too little free CPU",
            Obstacle::Jobs => "is at its job limit",
        }
    }
}

impl Refusal {
    fn count(&mut self, obstacle: Obstacle) {
        let of = match obstacle {
            Obstacle::Absent => &mut self.absent,
            Obstacle::Draining => &mut self.draining,
            Obstacle::Unfit => &mut self.unfit,
            Obstacle::Tags => &mut self.tags,
            Obstacle::Reservation(Barrier::Reserved) => &mut self.reserved,
            Obstacle::Reservation(Barrier::Elsewhere) => &mut self.unreserved,
            Obstacle::Volume => &mut self.volume,
            Obstacle::Port => &mut self.port,
            Obstacle::Memory { left } => {
                self.memory_left_bytes = self.memory_left_bytes.max(left);
                &mut self.memory
            }
            Obstacle::Cpu => &mut self.cpu,
            Obstacle::Jobs => &mut self.jobs,
        };
        *of += 1;
        self.hosts += 1;
    }
}

impl Refusal {
    /// The error code for the reason that rejected the most hosts. Ties go to the reason that an operator can fix
    /// soonest. Tags and volumes count only if they leave no host: otherwise the cause is what those hosts lack.
    fn fault(&self) -> Fault {
        let has_suitable_host = self.memory + self.cpu + self.port + self.jobs > 0;
        let (tags, volume) = if has_suitable_host { (0, 0) } else { (self.tags, self.volume) };
        let open = [
            (self.memory, Fault::NoMemoryLeft),
            (self.cpu, Fault::NoCpuLeft),
            (self.port, Fault::PortInUse),
            (tags, Fault::NoHostFitsTags),
            (volume, Fault::VolumeElsewhere),
            (self.jobs, Fault::NoCapacity),
        ];
        let mut most = (0, Fault::NoHostOpen);
        for (count, fault) in open {
            if count > most.0 {
                most = (count, fault);
            }
        }
        // A reservation is intended. It is the cause only if the hosts that it leaves are all out of service.
        if most.0 == 0 && self.reserved + self.unreserved > 0 { Fault::HostReserved } else { most.1 }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MIB: u64 = 1 << 20;
        if self.hosts == 0 {
            return write!(f, "no host has joined ({})", Fault::NoHostOpen);
        }
        let mut parts: Vec<String> = Vec::new();
        let mut part = |count: u32, text: &str| {
            if count > 0 {
                parts.push(alloc::format!("{count} {text}"));
            }
        };
        part(self.absent, "absent");
        part(self.draining, "draining");
        part(self.unfit, "unfit (see `slipway host list`)");
        part(self.tags, "without the required tags");
        part(self.reserved, "reserved for other work");
        part(self.unreserved, "not reserved for such jobs");
        part(self.volume, "without its volume");
        part(self.port, "with the port in use");
        let (wanted, left) = (self.wanted.memory_bytes / MIB, self.memory_left_bytes / MIB);
        let memory = alloc::format!("with too little memory ({wanted} MiB requested, {left} MiB free)");
        part(self.memory, &memory);
        part(self.cpu, &alloc::format!("with too little CPU ({} millicores requested)", self.wanted.cpu_milli));
        part(self.jobs, "at the job limit");
        write!(f, "none of {} hosts can take it: {} ({})", self.hosts, parts.join(", "), self.fault())
    }
}

/// The host for one more job, or why there is none. If capacity is the reason, lesser jobs are preempted. If that
/// cannot help either, a service goes to an unfit host.
pub(crate) fn choose(draft: &mut Draft<'_>, template: &Template, counts: &Counts<'_>) -> Result<HostIx, String> {
    if let Some(reason) = volumes::blockage(draft, &template.spec) {
        return Err(reason);
    }
    let cell = draft.cell;
    let mut zones: Vec<(u32, u64, &Vec<HostIx>)> = Vec::with_capacity(cell.zones().len());
    for (zone, hosts) in cell.zones() {
        zones.push((counts.in_zone(zone), draft.rng.next_u64(), hosts));
    }
    zones.sort_unstable_by_key(|(count, lot, _)| (*count, *lot));
    let mut refusal = Refusal { wanted: need(&template.spec.resources), ..Refusal::default() };
    for (_, _, hosts) in zones {
        if let Some(host) = best_of(draft, template, counts, hosts, &mut refusal) {
            return Ok(host);
        }
    }
    let fallback = if preempt(draft, template, None) { None } else { unfit_with_capacity(draft, template, counts) };
    fallback.ok_or_else(|| refusal.to_string())
}

/// The hosts among which a custom scheduler can choose for one more job, with the fallbacks of [`choose`] in its order.
pub(crate) fn eligible(draft: &Draft<'_>, template: &Template, may_preempt: bool) -> Vec<HostIx> {
    if volumes::blockage(draft, &template.spec).is_some() {
        return Vec::new();
    }
    let hosts = draft.cell.zones().values().flatten().copied();
    let mut found = Vec::from_iter(hosts.clone().filter(|ix| obstacle(draft, template, *ix).is_none()));
    if found.is_empty() && may_preempt {
        found.extend(hosts.filter(|ix| victims(draft, template, *ix).is_some()));
    }
    if found.is_empty() {
        found.extend(unfit_with_capacity(draft, template, &Counts::default()));
    }
    found
}

/// The reason why a host is not [`eligible`], if it is not.
pub(crate) fn objection(draft: &Draft<'_>, template: &Template, ix: HostIx, may_preempt: bool) -> Option<String> {
    if let Some(reason) = volumes::blockage(draft, &template.spec) {
        return Some(reason);
    }
    let obstacle = obstacle(draft, template, ix)?;
    if eligible(draft, template, may_preempt).contains(&ix) {
        return None;
    }
    Some(alloc::format!("{} {}", draft.cell.host(ix).id, obstacle.told()))
}

/// An unfit host may still be able to start a job. One-off jobs wait instead, since they are not tried again, and so do jobs with
/// volumes, which would stay there.
fn unfit_with_capacity(draft: &Draft<'_>, template: &Template, counts: &Counts<'_>) -> Option<HostIx> {
    let spec = &template.spec;
    if !may_fall_back(spec) {
        return None;
    }
    let has_capacity = |ix: &HostIx| {
        matches!(obstacle(draft, template, *ix), Some(Obstacle::Unfit)) && shortage(draft, spec, *ix).is_none()
    };
    let hosts = draft.cell.zones().values().flatten().copied();
    hosts.filter(has_capacity).min_by_key(|ix| (counts.on(*ix), load(draft.held(*ix), draft.cell.host(*ix).capacity())))
}

fn may_fall_back(spec: &JobSpec) -> bool {
    spec.lifecycle == Lifecycle::Service && spec.volumes.is_empty()
}

/// Whether a job on this host should move because the host is unfit. One that [`choose`] would put back there should not.
pub(crate) fn should_move(draft: &Draft<'_>, template: &Template, ix: HostIx) -> bool {
    let mut hosts = draft.cell.zones().values().flatten();
    avoids(draft, template, ix)
        && (!may_fall_back(&template.spec) || hosts.any(|other| obstacle(draft, template, *other).is_none()))
}

/// Whether that very host can take one more job.
pub(crate) fn accepts(draft: &Draft<'_>, template: &Template, host: HostIx) -> Result<(), Refusal> {
    let mut refusal = Refusal { wanted: need(&template.spec.resources), ..Refusal::default() };
    obstacle(draft, template, host).map_or(Ok(()), |obstacle| {
        refusal.count(obstacle);
        Err(refusal)
    })
}

/// Free capacity for a job that fits on no host, by stopping just enough of the lowest-priority jobs. Picks the host
/// that needs the fewest stops, or `only`. Stops nothing if jobs that are already stopping will free enough. Returns whether
/// there will be capacity.
pub(crate) fn preempt(draft: &mut Draft<'_>, template: &Template, only: Option<HostIx>) -> bool {
    let cell = draft.cell;
    let mut best: Option<(usize, u64, Vec<ClaimIx>)> = None;
    for ix in cell.zones().values().flatten().copied().filter(|ix| only.is_none_or(|only| only == *ix)) {
        let Some(victims) = victims(draft, template, ix) else { continue };
        if victims.is_empty() {
            return true;
        }
        let rank = (victims.len(), draft.rng.next_u64());
        if best.as_ref().is_none_or(|(count, lot, _)| rank < (*count, *lot)) {
            best = Some((rank.0, rank.1, victims));
        }
    }
    let Some((_, _, victims)) = best else { return false };
    for ix in victims {
        draft.stop(cell.claim_at(ix), StopOrder::Drain, Why::Preempted(template.spec.app.clone()));
    }
    true
}

/// The lesser jobs that must stop before a job fits on a host, if capacity is that host's sole obstacle and they free enough. Those
/// that are stopping already are not among them.
pub(crate) fn victims(draft: &Draft<'_>, template: &Template, ix: HostIx) -> Option<Vec<ClaimIx>> {
    if !matches!(obstacle(draft, template, ix), Some(Obstacle::Memory { .. } | Obstacle::Cpu | Obstacle::Jobs)) {
        return None;
    }
    let (host, need) = (draft.cell.host(ix), need(&template.spec.resources));
    let fits = |held| {
        let left = subtract(host.capacity(), held);
        need.memory_bytes <= left.memory_bytes && need.cpu_milli <= left.cpu_milli && need.jobs <= left.jobs
    };
    let mut held = draft.held(ix);
    let mut lesser: Vec<(ClaimIx, &ClaimEntry)> = Vec::new();
    for ix in &host.members {
        let claim = draft.cell.claim_at(*ix);
        if claim.stop.is_some() {
            held = subtract(held, claim.held);
        } else if claim.priority > template.spec.priority && !draft.is_stopped(&claim.job) {
            lesser.push((*ix, claim));
        }
    }
    lesser.sort_by_key(|(_, claim)| core::cmp::Reverse((claim.priority, claim.created_ms)));
    let mut victims = Vec::new();
    for (ix, claim) in lesser {
        if fits(held) {
            break;
        }
        held = subtract(held, claim.held);
        victims.push(ix);
    }
    let is_kept = is_kept_for_others(draft, &template.spec.app, ix, subtract(host.capacity(), held).jobs);
    (fits(held) && !is_kept).then_some(victims)
}

fn best_of(
    draft: &mut Draft<'_>,
    template: &Template,
    counts: &Counts<'_>,
    hosts: &[HostIx],
    refusal: &mut Refusal,
) -> Option<HostIx> {
    if hosts.len() > CANDIDATES_MAX {
        // Among many hosts a random few are nearly as good as all, and cost the same whatever the cell's size.
        let start: Vec<HostIx> = (0..CANDIDATES).map(|_| draft.cell.draw(hosts, draft.rng)).collect();
        let mut ignored = Refusal::default();
        if let Some(found) = least(draft, template, counts, &start, &mut ignored) {
            return Some(found);
        }
    }
    least(draft, template, counts, hosts, refusal)
}

/// The order of preference among hosts: jobs of the group, not being reserved for the job, distance, load, and a lot.
type Rank = (u32, bool, u64, u64, u64);

fn least(
    draft: &mut Draft<'_>,
    template: &Template,
    counts: &Counts<'_>,
    hosts: &[HostIx],
    refusal: &mut Refusal,
) -> Option<HostIx> {
    let mut best: Option<(Rank, HostIx)> = None;
    for host in hosts {
        if let Some(obstacle) = obstacle(draft, template, *host) {
            refusal.count(obstacle);
            continue;
        }
        let load = load(draft.held(*host), draft.cell.host(*host).capacity());
        let is_shared = !draft.reservations.is_for(&draft.cell.host(*host).id, Work::of(&template.spec));
        let rank = (counts.on(*host), is_shared, distance(draft, &template.spec, *host), load, draft.rng.next_u64());
        if best.is_none_or(|(least, _)| rank < least) {
            best = Some((rank, *host));
        }
    }
    best.map(|(_, host)| host)
}

fn obstacle(draft: &Draft<'_>, template: &Template, ix: HostIx) -> Option<Obstacle> {
    let host = draft.cell.host(ix);
    let spec: &JobSpec = &template.spec;
    match host.availability(draft.now) {
        Availability::Open => {}
        Availability::Draining if template.is_door || volumes::pins(draft, spec, ix) => {}
        Availability::Draining => return Some(Obstacle::Draining),
        Availability::Doubtful { .. } | Availability::Lost => return Some(Obstacle::Absent),
    }
    if !host.has_tags(&template.tags) {
        return Some(Obstacle::Tags);
    }
    if let Some(barrier) = barrier(draft, template, host) {
        return Some(Obstacle::Reservation(barrier));
    }
    let elsewhere = |home: &host_types::HostId| *home != host.id;
    let is_elsewhere =
        |mount: &VolumeMount| !mount.each_host && draft.volume_home(&mount.volume).is_some_and(elsewhere);
    if spec.volumes.iter().any(is_elsewhere) {
        return Some(Obstacle::Volume);
    }
    if avoids(draft, template, ix) {
        return Some(Obstacle::Unfit);
    }
    shortage(draft, spec, ix)
}

/// The reservation that keeps a job off a host. A job stays with a volume that is there already.
fn barrier(draft: &Draft<'_>, template: &Template, host: &HostEntry) -> Option<Barrier> {
    let barrier = draft.reservations.barrier(&host.id, Work::of(&template.spec))?;
    let is_pinned = draft.cell.host_ix(&host.id).is_some_and(|ix| volumes::pins(draft, &template.spec, ix));
    if is_pinned { None } else { Some(barrier) }
}

/// Whether a host's tags and the reservations allow a job there.
pub(crate) fn suits(draft: &Draft<'_>, template: &Template, host: &HostEntry) -> bool {
    host.has_tags(&template.tags) && barrier(draft, template, host).is_none()
}

/// The port or the capacity that a host lacks for a job.
fn shortage(draft: &Draft<'_>, spec: &JobSpec, ix: HostIx) -> Option<Obstacle> {
    if port_taken(draft, spec, ix, &spec.app) {
        return Some(Obstacle::Port);
    }
    let left = subtract(draft.cell.host(ix).capacity(), draft.held(ix));
    let need = need(&spec.resources);
    if need.memory_bytes > left.memory_bytes {
        return Some(Obstacle::Memory { left: left.memory_bytes });
    }
    if need.cpu_milli > left.cpu_milli {
        return Some(Obstacle::Cpu);
    }
    (need.jobs > left.jobs || is_kept_for_others(draft, &spec.app, ix, left.jobs)).then_some(Obstacle::Jobs)
}

/// The last tenth of a host's job slots is not for an app that has half of them, so that other apps can still deploy.
fn is_kept_for_others(draft: &Draft<'_>, app: &AppId, ix: HostIx, left: u64) -> bool {
    let slots = draft.cell.host(ix).capacity().jobs;
    left <= slots / 10 && draft.jobs_of(app, ix) * 2 >= slots
}

/// Whether a job is better off on another host than on this unfit one. A job that a volume ties to the host is not.
pub(crate) fn avoids(draft: &Draft<'_>, template: &Template, ix: HostIx) -> bool {
    draft.cell.avoids(ix, &|other| suits(draft, template, other), draft.now)
        && !volumes::pins(draft, &template.spec, ix)
}

fn port_taken(draft: &Draft<'_>, spec: &JobSpec, host: HostIx, app: &AppId) -> bool {
    // Jobs of one app share a port (SO_REUSEPORT), or its next release could never come up beside the last.
    host_ports(spec).iter().any(|port| draft.port_taken(host, *port, app))
}

/// Host affinity for batch jobs that leave a cache on their host, as builds do. It is a hash of the names, so it needs
/// no stored state.
fn distance(draft: &Draft<'_>, spec: &JobSpec, host: HostIx) -> u64 {
    let Some(mount) = spec.volumes.iter().find(|mount| mount.each_host) else { return 0 };
    if spec.lifecycle != Lifecycle::Batch {
        return 0;
    }
    stdx::hash(mount.volume.as_str().bytes().chain(draft.cell.host(host).id.as_str().bytes()))
}

/// The fullest dimension, in thousandths.
fn load(held: Capacity, capacity: Capacity) -> u64 {
    let part = |held: u64, of: u64| held.saturating_mul(1_000).checked_div(of).unwrap_or(0);
    part(held.memory_bytes, capacity.memory_bytes)
        .max(part(held.cpu_milli, capacity.cpu_milli))
        .max(part(held.jobs, capacity.jobs))
}

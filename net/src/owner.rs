//! The thread that owns the network's state. It serializes all netlink changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, TryRecvError, sync_channel};

use host_types::JobId;
use host_types::job::PublishedPort;
use nix::errno::Errno;
use nix::unistd::Pid;
use stdx::Instant;
use stdx::IntoTree as _;

use crate::bridge::{self, Uplink};
use crate::core::firewall::{self, Access, Grants, Interfaces, JobAccess, Link, Near, Policy, Published};
use crate::core::ipam::Ipam;
use crate::core::name::{End, JOB_LINK, VETH_PREFIX, address_of, mac, veth};
use crate::core::overlay::Neighbour;
use crate::core::tunnel::Transports;
use crate::core::virtual_address::Backends;
use crate::error::NetError;
use crate::events::{Changes, Events};
use crate::exempt::{self, Exemptions};
use crate::inbox::Inbox;
use crate::limits::{ADDRESS_REST, ALIAS_BYTES_MAX, BURIAL_WAIT, CALLS_MAX, LIVE_WAIT, REAPER_WAIT, TICK};
use crate::netlink::{self, Inside, Link as Port, Netlink, Route, Wire, is};
use crate::netns::Netns;
use crate::network::{Attachment, Groups, Reach, Reconciled};
use crate::options::Options;
use crate::overlay::{self, HostPaths};
use crate::table::Table;
use crate::tunnel::{self, Tunnels};
use crate::{forwarding, nft, sysctl};

mod repair;
mod transports;
mod virtual_addresses;

/// A request to the owner thread.
pub(crate) enum Call {
    Attach { job: JobId, as_known: Known, pid: Pid, reply: SyncSender<Result<Attachment, NetError>> },
    Publish { job: JobId, ports: Vec<PublishedPort>, reply: SyncSender<Result<(), NetError>> },
    Detach { job: JobId, reply: SyncSender<Result<(), NetError>> },
    Bury { job: JobId, reply: SyncSender<Result<(), NetError>> },
    Attachment { job: JobId, reply: SyncSender<Option<Attachment>> },
    Reconcile { live: BTreeSet<JobId>, reply: SyncSender<Result<Reconciled, NetError>> },
    Meet { neighbours: Vec<Neighbour>, reply: SyncSender<Result<(), NetError>> },
    Encrypt { transports: Transports, reply: SyncSender<Result<Tunnels, NetError>> },
    TrafficPort { reply: SyncSender<Option<u16>> },
    Near { reply: SyncSender<Vec<Route>> },
    Straighten { routes: BTreeSet<Route>, reply: SyncSender<Result<(), NetError>> },
    Narrow { narrow: BTreeMap<Ipv4Addr, u32>, reply: SyncSender<Result<(), NetError>> },
    Narrowed { reply: SyncSender<BTreeMap<Ipv4Addr, u32>> },
    Link { reach: Reach, reply: SyncSender<Result<(), NetError>> },
    Translate { groups: BTreeMap<String, Backends>, reply: SyncSender<()> },
    Restrict { access: Access, reply: SyncSender<Result<(), NetError>> },
    Inspect { reply: SyncSender<Inspection> },
    Mtu { reply: SyncSender<usize> },
    ForeignChanges { reply: SyncSender<Option<u64>> },
    Teardown { reply: SyncSender<Result<(), NetError>> },
}

/// The state of a connected job, besides its address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Known {
    /// The group, which determines the services that the job can reach.
    pub(crate) group: String,
    /// Ports of the host that lead to it.
    pub(crate) published: Vec<PublishedPort>,
    /// A process in its network namespace.
    pub(crate) pid: Option<i32>,
    /// Services that it may connect to besides those of its group. For probes; not kept over a restart.
    pub(crate) reach: BTreeSet<SocketAddrV4>,
    /// Access in place of its group's. For probes; not kept over a restart.
    pub(crate) grants: Option<Grants>,
    /// Whether it is a [`crate::GroupNamespace`] of this process. Not kept over a restart, so a reconcile removes an earlier one.
    pub(crate) is_daemons: bool,
}

/// The state after a full check.
pub(crate) struct Inspection {
    pub(crate) options: Options,
    /// Why something could not be restored or exempted.
    pub(crate) errors: Vec<String>,
}

/// Whether the owner goes on after a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Go,
    End,
}

/// A veth pair to remove.
enum Reap {
    /// Immediately; a caller is waiting.
    Now { index: u32, reply: SyncSender<Result<(), NetError>> },
    /// If it has not gone by itself by then.
    After { index: u32, at: Instant },
}

/// The classification of a link on our bridge.
enum Found {
    /// The veth of a job whose address is allocated.
    Job(JobId),
    /// Nothing we can make sense of.
    Stray,
}

pub(crate) struct Owner {
    options: Options,
    netlink: Netlink,
    bridge: u32,
    uplink: Option<Uplink>,
    /// The MTU of the bridge and of new jobs.
    mtu: u32,
    ways: HostPaths,
    ipam: Ipam,
    /// The jobs that are connected.
    jobs: BTreeMap<JobId, Known>,
    groups: Groups,
    virtual_addresses: virtual_addresses::VirtualAddresses,
    table: Table,
    /// The index of the VXLAN link.
    overlay: Option<u32>,
    /// The interfaces that forward only because of us.
    switched: BTreeSet<String>,
    interfaces: Interfaces,
    exemptions: Option<Exemptions>,
    events: Events,
    /// Counts the changes of other programs. It starts at random, so that a restart shows too.
    foreign_changes: u64,
    changes: Changes,
    checked_at: Instant,
    /// The failures of the last check.
    errors: Vec<String>,
    /// Removing a link waits for the kernel's readers, some 20 ms; jobs that start do not wait with it.
    reaper: SyncSender<Reap>,
}

impl Owner {
    /// Rules come before forwarding, so that nothing passes unfiltered.
    pub(crate) fn open(options: Options, groups: Groups) -> Result<Owner, NetError> {
        let netlink = Netlink::open()?;
        let uplink = bridge::find_uplink(&netlink, &options)?;
        let mtu = bridge::mtu(&options, uplink.as_ref(), netlink.link(&options.bridge)?.map(|link| link.mtu));
        bridge::refuse_overlap(&netlink, &options)?;
        let events = Events::open()?;
        let index = bridge::ensure(&netlink, &options, mtu, &mut Vec::new())?;
        sysctl::keep_connections();
        let recorded = netlink.link_at(index)?.as_ref().map(forwarding::recorded).unwrap_or_default();
        let interfaces = forwarding::survey(&netlink, &options.bridge, uplink.as_ref(), &recorded)?.interfaces;
        let (ipam, jobs, links) = adopt(&netlink, &options)?;
        for (job, address) in ipam.held() {
            groups.set(address, jobs.get(job).map(|known| known.group.clone()));
        }
        let near = overlay::near(&netlink, &options, uplink.as_ref())?;
        let ways = HostPaths { near, straight: BTreeSet::new(), narrow: overlay::narrowed(&netlink, &options)? };
        let policy = policy(&options, uplink.as_ref(), &ways.near, &ipam, &jobs, &interfaces);
        let table = Table::open(policy, links)?;
        let overlay = overlay::ensure(&netlink, &options, mtu, &mut Vec::new())?;
        // The first check reports a tunnel that cannot be set up. The daemon must run, so that encryption can be switched off.
        tunnel::ensure(&netlink, &options, mtu, &mut Vec::new())?;
        overlay::lead(&netlink, &options, &ways)?;
        if uplink.is_none() {
            log::warn!(bridge = options.bridge.as_str(); "no default route yet: jobs reach this host only");
        }
        let mut owner = Owner {
            exemptions: Some(Exemptions::start(&options)?),
            reaper: start_reaper()?,
            options,
            netlink,
            bridge: index,
            uplink,
            mtu,
            ways,
            ipam,
            jobs,
            groups,
            virtual_addresses: virtual_addresses::VirtualAddresses::default(),
            table,
            overlay,
            switched: recorded,
            interfaces,
            events,
            foreign_changes: os::entropy::seed() >> 32,
            // Veth pairs may have been changed while no daemon ran.
            changes: Changes { any: true, all_links: true, ..Changes::default() },
            checked_at: os::clock::now(),
            errors: Vec::new(),
        };
        match owner.check_forwarding(&mut Vec::new()) {
            // The first check reports it.
            Ok(()) | Err(NetError::TooManyInterfaces { .. }) => Ok(owner),
            Err(error) => Err(error),
        }
    }

    /// Serve calls until the network is torn down or nobody is left to call.
    pub(crate) fn run(mut self, inbox: &Inbox<Call>) {
        let mut rest_until = os::clock::now().after(TICK);
        loop {
            let now = os::clock::now();
            // Notifications wait until the rest after a tick is over, so that a series of them is handled at once.
            let is_resting = now < rest_until;
            let is_notified = match is_resting {
                true => inbox.wait(&[], rest_until.since(now)),
                false => inbox.wait(&self.events.sockets(), self.check_due().since(now)),
            };
            match inbox.take() {
                Ok(call) => {
                    if self.serve(call) == Next::End {
                        return;
                    }
                }
                Err(TryRecvError::Empty) => {}
                Err(TryRecvError::Disconnected) => return,
            }
            if !is_resting && (is_notified || os::clock::now() >= self.check_due()) {
                self.tick();
                rest_until = os::clock::now().after(TICK);
            }
        }
    }

    /// An answer that nobody waits for any more is not an error: the caller's thread has ended.
    fn serve(&mut self, call: Call) -> Next {
        match call {
            Call::Attach { job, as_known, pid, reply } => drop(reply.send(self.attach(&job, as_known, pid))),
            Call::Publish { job, ports, reply } => drop(reply.send(self.publish(&job, ports))),
            Call::Detach { job, reply } => self.detach_later(&job, reply),
            Call::Bury { job, reply } => drop(reply.send(self.bury(&job))),
            Call::Attachment { job, reply } => {
                let place = self.ipam.address(&job).map(|address| self.place(&job, address));
                drop(reply.send(place));
            }
            Call::Reconcile { live, reply } => drop(reply.send(self.reconcile(&live))),
            Call::Meet { neighbours, reply } => drop(reply.send(self.meet(neighbours))),
            Call::Encrypt { transports, reply } => drop(reply.send(self.encrypt(transports))),
            Call::TrafficPort { reply } => drop(reply.send(self.options.traffic_port())),
            Call::Near { reply } => {
                let is_plain = self.options.active_tunnel().is_none();
                drop(reply.send(if is_plain { self.ways.near.clone() } else { Vec::new() }));
            }
            Call::Straighten { routes, reply } => {
                // The checks repair routes that are missing.
                let is_same = std::mem::replace(&mut self.ways.straight, routes) == self.ways.straight;
                let lead = || overlay::lead(&self.netlink, &self.options, &self.ways).map(drop);
                drop(reply.send(if is_same { Ok(()) } else { lead() }));
            }
            Call::Narrow { narrow, reply } => {
                self.ways.narrow = narrow;
                drop(reply.send(overlay::lead(&self.netlink, &self.options, &self.ways).map(drop)));
            }
            Call::Narrowed { reply } => drop(reply.send(self.ways.narrow.clone())),
            Call::Link { reach, reply } => drop(reply.send(self.link(reach))),
            Call::Translate { groups, reply } => {
                self.virtual_addresses.desired = groups;
                self.changes.any |= self.check_virtual_addresses().is_err();
                let _ = reply.send(());
            }
            Call::Restrict { access, reply } => {
                self.options.access = access;
                drop(reply.send(self.replace_rules()));
            }
            Call::Inspect { reply } => {
                self.changes.all_links = true;
                self.check();
                let exemptions = self.exemptions.iter().flat_map(Exemptions::errors);
                let errors = self.errors.iter().cloned().chain(exemptions).collect();
                drop(reply.send(Inspection { options: self.options.clone(), errors }));
            }
            Call::Mtu { reply } => drop(reply.send(usize::try_from(self.mtu).unwrap_or(usize::MAX))),
            Call::ForeignChanges { reply } => {
                let is_known = self.errors.is_empty() && !crate::exempt::legacy::is_used();
                let _ = reply.send(is_known.then_some(self.foreign_changes));
            }
            Call::Teardown { reply } => {
                let outcome = self.teardown();
                let next = if outcome.is_ok() { Next::End } else { Next::Go };
                drop(reply.send(outcome));
                return next;
            }
        }
        Next::Go
    }

    fn place(&self, job: &JobId, address: Ipv4Addr) -> Attachment {
        let veth = veth(&self.options.bridge, job);
        Attachment { ip: address, prefix: 32, gateway: self.options.gateway(), veth }
    }

    fn link(&mut self, reach: Reach) -> Result<(), NetError> {
        self.options.reach = reach;
        let held = self.ipam.held().filter_map(|(job, address)| Some((address, self.jobs.get(job)?)));
        let wanted: BTreeSet<Link> =
            held.flat_map(|(address, known)| links_of(&self.options, address, known)).into_set();
        let gone: Vec<Link> = self.table.links().difference(&wanted).copied().collect();
        let new: Vec<Link> = wanted.difference(self.table.links()).copied().collect();
        self.table.change_links(&gone, &new)
    }

    /// The address's next owner must not inherit this job's links.
    fn unlink(&mut self, job: &JobId) -> Result<(), NetError> {
        self.virtual_addresses.applied.remove(job);
        if self.jobs.remove(job).is_some_and(|known| self.has_rules(&known)) {
            self.replace_rules()?;
        }
        let Some(from) = self.ipam.address(job) else { return Ok(()) };
        self.groups.set(from, None);
        let first = Link { from, to: SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0) };
        let last = Link { from, to: SocketAddrV4::new(Ipv4Addr::BROADCAST, u16::MAX) };
        let gone: Vec<Link> = self.table.links().range(first..=last).copied().collect();
        self.table.change_links(&gone, &[])
    }

    /// Add the links of the job's group.
    fn link_job(&mut self, address: Ipv4Addr, known: &Known) -> Result<(), NetError> {
        let mut new: Vec<Link> = links_of(&self.options, address, known).collect();
        new.retain(|link| !self.table.links().contains(link));
        self.table.change_links(&[], &new)
    }

    /// Whether rules name this job's address.
    fn has_rules(&self, known: &Known) -> bool {
        !known.published.is_empty() || grants(&self.options, known).is_some()
    }

    fn replace_rules(&mut self) -> Result<(), NetError> {
        let uplink = self.uplink.as_ref();
        self.table.set_policy(policy(&self.options, uplink, &self.ways.near, &self.ipam, &self.jobs, &self.interfaces))
    }

    fn attach(&mut self, job: &JobId, as_known: Known, pid: Pid) -> Result<Attachment, NetError> {
        let netns = Netns::foreign(pid)?;
        let as_known = Known { pid: Some(pid.as_raw()), ..as_known };
        // The bridge may have been deleted since the last tick.
        if self.netlink.link_at(self.bridge)?.is_none() {
            self.check();
        }
        let known = self.ipam.address(job).is_some();
        let address = self
            .ipam
            .allocate(os::clock::now(), job)
            .map_err(|source| NetError::Exhausted { job: job.clone(), source })?;
        let place = self.place(job, address);
        let has_rules = self.has_rules(&as_known);
        let wired =
            self.link_job(address, &as_known).and_then(|()| self.wire(job, &as_known, &place, &netns)).and_then(|()| {
                self.groups.set(address, Some(as_known.group.clone()));
                self.jobs.insert(job.clone(), as_known);
                // A job that is attached again may have a new namespace.
                self.virtual_addresses.applied.remove(job);
                self.translate(job)?;
                if has_rules { self.replace_rules() } else { Ok(()) }
            });
        if wired.is_err() {
            // Report the first failure; the next reconcile removes any remains.
            drop(self.unwire(&place.veth, address));
            drop(self.unlink(job));
            if !known {
                self.ipam.release(os::clock::now(), job);
            }
        }
        wired.map(|()| place)
    }

    fn wire(&self, job: &JobId, as_known: &Known, place: &Attachment, netns: &Netns) -> Result<(), NetError> {
        let (name, address, gateway) = (place.veth.as_str(), place.ip, place.gateway);
        let job_mac = mac(End::Job, address);
        let wire = Wire {
            name,
            mac: mac(End::Host, address),
            job_mac,
            bridge: self.bridge,
            mtu: self.mtu,
            netns: netns.as_fd(),
        };
        match self.netlink.add_wire(wire) {
            // The job's previous veth pair, or one from before a crash: its namespace may still be being destroyed.
            Err(error) if is(&error, &[Errno::EEXIST]) => {
                self.netlink.remove(name)?;
                self.netlink.add_wire(wire)?;
            }
            result => result?,
        }
        self.describe(job, as_known, place)?;
        let inside = netns.within(|| self.netlink.beside())??;
        inside.set_inside(Inside { address, prefix: place.prefix, gateway, gateway_mac: mac(End::Bridge, gateway) })?;
        // The bridge gets its carrier with its first port, and until the kernel has seen to that it drops replies to jobs.
        for (end, name) in [(&inside, JOB_LINK), (&self.netlink, name), (&self.netlink, &self.options.bridge)] {
            let passes = |link: netlink::Link| link.is_live || (link.is_state_unknown && name == self.options.bridge);
            let is_live = || end.link(name).map(|link| link.is_some_and(passes));
            let live = os::clock::wait_for(LIVE_WAIT, || is_live().map(|live| live.then_some(())).transpose());
            match live {
                Some(outcome) => outcome?,
                None => log::warn!(job:% = job, link = name; "link is slow to come up: first packets may be lost"),
            }
        }
        Ok(())
    }

    /// Set up the host's end of a veth pair, and store the state needed after a restart in its alias.
    fn describe(&self, job: &JobId, known: &Known, place: &Attachment) -> Result<(), NetError> {
        let name = place.veth.as_str();
        let missing =
            || NetError::Netlink { action: "find link", subject: name.to_owned(), source: Errno::ENODEV.into() };
        let port = self.netlink.link(name)?.ok_or_else(missing)?;
        self.netlink.set_port(netlink::Port {
            index: port.index,
            name,
            alias: &alias(job, known),
            bridge: self.bridge,
            job: place.ip,
            job_mac: mac(End::Job, place.ip),
        })
    }

    /// One that is gone needs no ports.
    fn publish(&mut self, job: &JobId, ports: Vec<PublishedPort>) -> Result<(), NetError> {
        let (Some(address), Some(known)) = (self.ipam.address(job), self.jobs.get_mut(job)) else { return Ok(()) };
        if known.published == ports {
            return Ok(());
        }
        known.published = ports;
        let known = known.clone();
        self.describe(job, &known, &self.place(job, address))?;
        self.replace_rules()
    }

    fn unwire(&self, veth: &str, address: Ipv4Addr) -> Result<(), NetError> {
        // Removing one end removes both, and the bridge forgets the port's entries by itself.
        self.netlink.remove(veth)?;
        self.netlink.remove_neighbour(self.bridge, address)
    }

    /// The job's place is free at once; the caller is answered when its link is gone, too.
    fn detach_later(&mut self, job: &JobId, reply: SyncSender<Result<(), NetError>>) {
        let done = match self.leave(job) {
            Err(error) => Err(error),
            Ok(None) => Ok(()),
            Ok(Some(index)) => match self.reaper.send(Reap::Now { index, reply: reply.clone() }) {
                Ok(()) => return,
                Err(_) => self.netlink.remove_index(index),
            },
        };
        drop(reply.send(done));
    }

    fn bury(&mut self, job: &JobId) -> Result<(), NetError> {
        let Some(index) = self.leave(job)? else { return Ok(()) };
        let at = os::clock::now().after(BURIAL_WAIT);
        if self.reaper.send(Reap::After { index, at }).is_err() {
            self.netlink.remove_index(index)?;
        }
        Ok(())
    }

    /// Release the job's address. Returns the index of its link, if any: by the time of removal the name may belong to
    /// the job's next veth pair.
    fn leave(&mut self, job: &JobId) -> Result<Option<u32>, NetError> {
        let link = self.netlink.link(&veth(&self.options.bridge, job))?;
        if let Some(address) = self.ipam.address(job) {
            self.netlink.remove_neighbour(self.bridge, address)?;
        }
        self.unlink(job)?;
        self.ipam.release(os::clock::now(), job);
        Ok(link.map(|link| link.index))
    }

    fn detach(&mut self, job: &JobId) -> Result<(), NetError> {
        let veth = veth(&self.options.bridge, job);
        match self.ipam.address(job) {
            Some(address) => self.unwire(&veth, address)?,
            None => self.netlink.remove(&veth)?,
        }
        self.unlink(job)?;
        self.ipam.release(os::clock::now(), job);
        Ok(())
    }

    fn reconcile(&mut self, live: &BTreeSet<JobId>) -> Result<Reconciled, NetError> {
        let mut found = Reconciled::default();
        let namespaces: BTreeSet<JobId> =
            self.jobs.iter().filter(|(_, known)| known.is_daemons).map(|(job, _)| job.clone()).into_set();
        let mut found_ports: BTreeMap<String, Found> = BTreeMap::new();
        for link in ports(&self.netlink, &self.options.bridge)? {
            let port = match read(&self.options.bridge, &link) {
                Some((job, _, address)) if self.ipam.adopt(&job, address) => Found::Job(job),
                _ => Found::Stray,
            };
            found_ports.insert(link.name, port);
        }
        for (name, port) in found_ports {
            match port {
                Found::Job(job) if live.contains(&job) => drop(found.kept.insert(job)),
                Found::Job(job) if namespaces.contains(&job) => {}
                Found::Job(job) => {
                    self.detach(&job)?;
                    found.removed.insert(name);
                }
                Found::Stray => {
                    self.netlink.remove(&name)?;
                    found.removed.insert(name);
                }
            }
        }
        // Addresses whose veth pair was destroyed with its namespace.
        let stays = |job: &JobId| found.kept.contains(job) || namespaces.contains(job);
        let gone: Vec<JobId> = self.ipam.held().map(|(job, _)| job).filter(|job| !stays(job)).cloned().collect();
        for job in gone {
            self.detach(&job)?;
        }
        found.missing = live.difference(&found.kept).cloned().into_set();
        Ok(found)
    }

    /// Update the rules first, so that nothing passes unfiltered and no known host is rejected.
    fn meet(&mut self, neighbours: Vec<Neighbour>) -> Result<(), NetError> {
        let Some(overlay) = &mut self.options.overlay else { return Err(NetError::NoOverlay) };
        overlay.neighbours = neighbours;
        self.exemptions.iter().for_each(|exemptions| exemptions.update(&self.options));
        self.lead()?;
        tunnel::ensure(&self.netlink, &self.options, self.mtu, &mut Vec::new()).map(drop)
    }

    fn lead(&mut self) -> Result<(), NetError> {
        self.ways.near = overlay::near(&self.netlink, &self.options, self.uplink.as_ref())?;
        self.replace_rules()?;
        overlay::lead(&self.netlink, &self.options, &self.ways).map(drop)
    }

    fn teardown(&mut self) -> Result<(), NetError> {
        self.exemptions.take().into_iter().for_each(Exemptions::stop);
        remove(&self.netlink, &self.options.bridge, &self.options.table, &self.switched)
    }
}

/// Remove whatever exists of a network. Forwarding goes off before the rules that guard it.
pub(crate) fn remove(
    netlink: &Netlink,
    bridge: &str,
    table: &str,
    switched: &BTreeSet<String>,
) -> Result<(), NetError> {
    for link in ports(netlink, bridge)? {
        netlink.remove(&link.name)?;
    }
    let links = netlink.links()?;
    forwarding::restore(&links, bridge, switched)?;
    netlink.remove(&crate::core::overlay::link(bridge))?;
    crate::core::tunnel::links(bridge).iter().try_for_each(|name| tunnel::remove(netlink, name))?;
    // A link of that name that is no bridge was never ours.
    if links.iter().any(|link| link.name == bridge && address_of(End::Bridge, &link.mac).is_some()) {
        netlink.remove(bridge)?;
    }
    nft::apply(table, &firewall::remove())?;
    exempt::remove(table, bridge)
}

/// The services of other jobs that a job may reach.
fn links_of<'a>(options: &'a Options, address: Ipv4Addr, known: &'a Known) -> impl Iterator<Item = Link> + 'a {
    let reach = options.reach.get(&known.group).into_iter().flatten().chain(&known.reach);
    reach.filter(move |to| *to.ip() != address).map(move |to| Link { from: address, to: *to })
}

fn grants<'a>(options: &'a Options, known: &'a Known) -> Option<&'a Grants> {
    known.grants.as_ref().or_else(|| options.access.groups.get(&known.group))
}

/// The firewall policy for these jobs.
fn policy(
    options: &Options,
    uplink: Option<&Uplink>,
    near: &[Route],
    ipam: &Ipam,
    jobs: &BTreeMap<JobId, Known>,
    interfaces: &Interfaces,
) -> Policy {
    let granted = jobs.iter().filter_map(|(job, known)| Some((ipam.address(job)?, grants(options, known)?.clone())));
    let access =
        JobAccess { deny: options.access.deny.clone(), allow: options.access.allow.clone(), jobs: granted.into_map() };
    let published = jobs.iter().filter_map(|(job, known)| Some((ipam.address(job)?, &known.published)));
    let published = published.flat_map(|(address, ports)| {
        ports.iter().map(move |port| Published { port: port.host, to: SocketAddrV4::new(address, port.job) })
    });
    let mut policy =
        Policy { published: published.collect(), interfaces: interfaces.clone(), access, ..options.policy() };
    if let (Some(overlay), Some(uplink)) = (&mut policy.overlay, uplink) {
        overlay.near = Near { link: uplink.name.clone(), subnets: near.iter().map(|route| route.to).collect() };
    }
    policy
}

/// The interface alias of a veth: the job, its group, its published ports as `5432:5000`, and `pid=` with its process if that fits.
fn alias(job: &JobId, known: &Known) -> String {
    let ports = known.published.iter().map(|port| format!(" {}:{}", port.host, port.job));
    let text = format!("{job} {}{}", known.group, ports.collect::<String>());
    let with_pid = known.pid.map(|pid| format!("{text} pid={pid}")).filter(|text| text.len() <= ALIAS_BYTES_MAX);
    with_pid.unwrap_or_else(|| text.trim_end().to_owned())
}

fn known(alias: &str) -> Option<(JobId, Known)> {
    let mut words = alias.split(' ');
    let job = JobId::parse(words.next()?).ok()?;
    let group = words.next().unwrap_or_default().to_owned();
    let port = |word: &str| {
        let (host, job) = word.split_once(':')?;
        Some(PublishedPort { host: host.parse().ok()?, job: job.parse().ok()? })
    };
    let pid = words.clone().find_map(|word| word.strip_prefix("pid=")?.parse().ok());
    Some((job, Known { group, pid, published: words.filter_map(port).collect(), ..Known::default() }))
}

/// The interfaces on our bridge that have our prefix, and our veths that were taken off it.
fn ports(netlink: &Netlink, bridge: &str) -> Result<Vec<Port>, NetError> {
    let mut links = netlink.links()?;
    let index = links.iter().find(|link| link.name == bridge).map(|link| link.index);
    let is_port = |link: &Port| index.is_some() && link.controller == index && link.name.starts_with(VETH_PREFIX);
    links.retain(|link| is_port(link) || read(bridge, link).is_some());
    Ok(links)
}

/// A veth is recognized by its name, which is derived from the job in its alias; its MAC address gives its IP address.
fn read(bridge: &str, port: &Port) -> Option<(JobId, Known, Ipv4Addr)> {
    let (job, known) = known(&port.alias)?;
    let address = address_of(End::Host, &port.mac)?;
    (port.name == veth(bridge, &job)).then_some((job, known, address))
}

type Adopted = (Ipam, BTreeMap<JobId, Known>, BTreeSet<Link>);

/// Adopt the veth pairs and links of an earlier run.
fn adopt(netlink: &Netlink, options: &Options) -> Result<Adopted, NetError> {
    let (mut ipam, mut jobs, mut links) = (Ipam::new(options.subnet, ADDRESS_REST), BTreeMap::new(), BTreeSet::new());
    for port in ports(netlink, &options.bridge)? {
        match read(&options.bridge, &port) {
            Some((job, known, address)) if ipam.adopt(&job, address) => {
                log::debug!(job:% = job, address:% = address; "adopted a veth pair");
                links.extend(links_of(options, address, &known));
                jobs.insert(job, known);
            }
            _ => {
                log::warn!(link = port.name.as_str(); "found a veth pair without a job: the next reconcile removes it")
            }
        }
    }
    Ok((ipam, jobs, links))
}

/// The reaper exits with the owner after finishing its queue, leaving deferred removals to the kernel.
fn start_reaper() -> Result<SyncSender<Reap>, NetError> {
    let (reaper, inbox) = sync_channel::<Reap>(CALLS_MAX);
    os::thread::spawn("net-reaper", move || {
        let netlink = Netlink::open();
        let remove = |index| match &netlink {
            Ok(netlink) => netlink.remove_index(index),
            // Retried for each request, since a resource shortage may pass.
            Err(_) => Netlink::open().and_then(|netlink| netlink.remove_index(index)),
        };
        // In the order of their time, since all wait equally long.
        let mut dying: VecDeque<(Instant, u32)> = VecDeque::new();
        loop {
            let wait = dying.front().map_or(REAPER_WAIT, |(at, _)| at.since(os::clock::now()));
            match inbox.recv_timeout(wait) {
                Ok(Reap::Now { index, reply }) => drop(reply.send(remove(index))),
                Ok(Reap::After { index, at }) => dying.push_back((at, index)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            while let Some((_, index)) = dying.pop_front_if(|(at, _)| *at <= os::clock::now()) {
                if let Err(error) = remove(index) {
                    log::warn!(error:% = os::text::chain(&error); "the veth pair of a dead job stays until the next reconcile");
                }
            }
        }
    })
    .map_err(|source| NetError::Thread { source })?;
    Ok(reaper)
}

//! The blocking interface to the owner thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use host_types::JobId;
use host_types::job::PublishedPort;
use nix::unistd::Pid;
use stdx::IntoTree as _;

use crate::core::firewall::Access;
use crate::core::overlay::{self, Neighbour};
use crate::core::subnet::Subnet;
use crate::core::tunnel::{self, Transports};
use crate::core::virtual_address::Backends;
use crate::error::NetError;
use crate::inbox::{self, Outbox};
use crate::limits::{ANSWER_WAIT, CALLS_MAX, ECHO_TRIES};
use crate::netlink::{Netlink, Route};
use crate::options::Options;
use crate::owner::{Call, Known, Owner};
use crate::ping::{ping, ping_through};
use crate::tunnel::TunnelStatus;

/// The services of jobs that jobs of each group may connect to. The port [`ANY_PORT`](crate::ANY_PORT) opens all ports of a job.
pub type Reach = BTreeMap<String, BTreeSet<SocketAddrV4>>;

/// The group of each job, by address. The owner thread writes it, and readers never wait for that thread's netlink calls.
#[derive(Clone, Debug, Default)]
pub(crate) struct Groups(Arc<Mutex<BTreeMap<Ipv4Addr, String>>>);

impl Groups {
    pub(crate) fn set(&self, address: Ipv4Addr, group: Option<String>) {
        let mut groups = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match group {
            Some(group) => groups.insert(address, group),
            None => groups.remove(&address),
        };
    }
}

/// A job's attachment to the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The job's address, on `eth0` in its namespace.
    pub ip: Ipv4Addr,
    /// The prefix length: always 32, because the job has no neighbours.
    pub prefix: u8,
    /// Its default route, and its resolver.
    pub gateway: Ipv4Addr,
    /// The host's end of the veth pair.
    pub veth: String,
}

/// This machine's address on the interface of the default route, if there is one.
///
/// # Errors
/// If the netlink query fails.
pub fn uplink_address() -> Result<Option<Ipv4Addr>, NetError> {
    Netlink::open()?.uplink_address()
}

/// This machine's addresses, except loopback addresses and those of the network of `bridge`.
///
/// # Errors
/// If the netlink query fails.
pub fn own_addresses(bridge: &str) -> Result<Vec<Ipv4Addr>, NetError> {
    let netlink = Netlink::open()?;
    let links = netlink.links()?;
    let mut inner = vec!["lo".to_owned(), bridge.to_owned(), overlay::link(bridge)];
    inner.extend(tunnel::links(bridge));
    let is_outer = |index| links.iter().any(|link| link.index == index && !inner.contains(&link.name));
    let found = netlink.addresses()?.into_iter().filter(|found| is_outer(found.index));
    Ok(found.map(|found| found.address).collect())
}

/// Remove whatever is left of the network with this bridge and table, including its rules in other firewalls. For use when
/// no [`Network`] is open.
///
/// # Errors
/// If the kernel or another firewall rejects a change; the call can be retried.
pub fn remove(bridge: &str, table: &str) -> Result<(), NetError> {
    crate::owner::remove(&Netlink::open()?, bridge, table, &BTreeSet::new())
}

/// The result of [`Network::reconcile`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// Live jobs that are connected.
    pub kept: BTreeSet<JobId>,
    /// Live jobs without a veth pair: attach them, or let them run without a network.
    pub missing: BTreeSet<JobId>,
    /// Interfaces that belonged to no live job.
    pub removed: BTreeSet<String>,
}

/// The network of this host. Clones share one owner thread; calls block until they are done.
#[derive(Clone, Debug)]
pub struct Network {
    calls: Outbox<Call>,
    groups: Groups,
    gateway: Ipv4Addr,
    subnet: Subnet,
    dns_port: u16,
    vxlan: Arc<str>,
}

impl Network {
    /// Create or adopt the bridge, its address, the forwarding settings and the rules. Connected jobs stay connected.
    /// The network stays bound to the calling thread's namespace.
    ///
    /// # Errors
    /// Names the failed operation or the invalid option. Partial state remains for the next attempt.
    pub fn open(options: Options) -> Result<Network, NetError> {
        options.check()?;
        let (gateway, subnet, dns_port) = (options.gateway(), options.subnet, options.dns_port);
        let vxlan = overlay::link(&options.bridge).into();
        let (calls, inbox) = inbox::queue(CALLS_MAX).map_err(|source| NetError::Thread { source })?;
        let (opened, outcome) = sync_channel(1);
        let groups = Groups::default();
        let written = groups.clone();
        // A new thread is in the namespace of the one that starts it.
        os::thread::spawn("net", move || match Owner::open(options, written) {
            Ok(owner) => {
                if opened.send(Ok(())).is_ok() {
                    owner.run(&inbox);
                }
            }
            Err(error) => drop(opened.send(Err(error))),
        })
        .map_err(|source| NetError::Thread { source })?;
        outcome.recv().map_err(|_| NetError::Closed)??;
        Ok(Network { calls, groups, gateway, subnet, dns_port, vxlan })
    }

    /// The bridge's address: every job's gateway, and where the resolver listens.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        self.gateway
    }

    /// The job subnet.
    #[must_use]
    pub fn subnet(&self) -> Subnet {
        self.subnet
    }

    /// Connect the network namespace of process `pid`: loopback and `eth0` up, address and default route. An existing
    /// veth pair of the job is replaced and its address kept, so the call can be repeated. The job's group determines
    /// which other jobs it can reach: see [`Network::link`].
    ///
    /// # Errors
    /// If the process is gone, the subnet is full or a netlink request fails. No veth pair remains.
    pub fn attach(&self, job: &JobId, group: &str, pid: Pid) -> Result<Attachment, NetError> {
        self.attach_published(job, group, &[], pid)
    }

    /// As [`Network::attach`], and forward host ports to the job. If several jobs request a port, one gets it, and the
    /// next takes over when that job is gone.
    ///
    /// # Errors
    /// As [`Network::attach`].
    pub fn attach_published(
        &self,
        job: &JobId,
        group: &str,
        published: &[PublishedPort],
        pid: Pid,
    ) -> Result<Attachment, NetError> {
        let (job, as_known) =
            (job.clone(), Known { group: group.to_owned(), published: published.to_vec(), ..Known::default() });
        self.call(|reply| Call::Attach { job, as_known, pid, reply })?
    }

    /// Set the services, on any host, that jobs of each group may connect to. Open connections stay open.
    ///
    /// # Errors
    /// If the kernel rejects the change; the call can be retried.
    pub fn link(&self, reach: Reach) -> Result<(), NetError> {
        self.call(|reply| Call::Link { reach, reply })?
    }

    /// Set the virtual addresses of the jobs of each group. Open connections keep their backends. A job whose rules the kernel
    /// rejects is logged and tried again.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn translate(&self, groups: BTreeMap<String, Backends>) -> Result<(), NetError> {
        self.call(|reply| Call::Translate { groups, reply })
    }

    /// The group of the job with this address on this host.
    #[must_use]
    pub fn group_of(&self, address: Ipv4Addr) -> Option<String> {
        self.groups.0.lock().unwrap_or_else(PoisonError::into_inner).get(&address).cloned()
    }

    /// Replace the operator's policy. Established connections to other machines stay open.
    ///
    /// # Errors
    /// If the kernel rejects the change; it is then retried automatically.
    pub fn restrict(&self, access: Access) -> Result<(), NetError> {
        self.call(|reply| Call::Restrict { access, reply })?
    }

    /// Replace the host ports that are forwarded to the job.
    ///
    /// # Errors
    /// If the kernel rejects the change.
    pub fn publish(&self, job: &JobId, ports: &[PublishedPort]) -> Result<(), NetError> {
        let (job, ports) = (job.clone(), ports.to_vec());
        self.call(|reply| Call::Publish { job, ports, reply })?
    }

    /// Disconnect the job and quarantine its address. Succeeds if it is not connected.
    ///
    /// # Errors
    /// If the veth pair cannot be removed.
    pub fn detach(&self, job: &JobId) -> Result<(), NetError> {
        let job = job.clone();
        self.call(|reply| Call::Detach { job, reply })?
    }

    /// Quarantine the address of a job whose namespace is being destroyed, without waiting. The kernel removes the veth
    /// pair with the namespace; one that lingers is removed shortly afterwards.
    ///
    /// # Errors
    /// If a netlink request fails.
    pub fn bury(&self, job: &JobId) -> Result<(), NetError> {
        let job = job.clone();
        self.call(|reply| Call::Bury { job, reply })?
    }

    /// The job's attachment, if it is connected.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn attachment(&self, job: &JobId) -> Result<Option<Attachment>, NetError> {
        let job = job.clone();
        self.call(|reply| Call::Attachment { job, reply })
    }

    /// Remove the veth pairs of all jobs that are not `live`. Call it once the host knows which jobs are alive.
    ///
    /// # Errors
    /// If a removal fails; the others are still done.
    pub fn reconcile(&self, live: &BTreeSet<JobId>) -> Result<Reconciled, NetError> {
        let live = live.clone();
        self.call(|reply| Call::Reconcile { live, reply })?
    }

    /// Replace the list of other hosts, with the routes to their jobs and the rules for their traffic. Connections to
    /// hosts that remain are not disturbed.
    ///
    /// # Errors
    /// If the kernel rejects the change or there is no overlay; the call can be retried.
    pub fn meet(&self, neighbours: Vec<Neighbour>) -> Result<(), NetError> {
        self.call(|reply| Call::Meet { neighbours, reply })?
    }

    /// Replace the transports to other hosts, and return the state of each tunnel by its generation. Routes move in one step, and
    /// sessions of tunnels that remain are not disturbed.
    ///
    /// # Errors
    /// If the rules or routes cannot be changed; the call can be retried. A tunnel that cannot be set up is not an error: its
    /// status has the reason, and traffic for it is dropped.
    pub fn encrypt(&self, transports: Transports) -> Result<BTreeMap<u32, Result<TunnelStatus, NetError>>, NetError> {
        self.call(|reply| Call::Encrypt { transports, reply })?
    }

    /// The UDP port of job traffic between hosts, if there is an overlay.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn traffic_port(&self) -> Result<Option<u16>, NetError> {
        self.call(|reply| Call::TrafficPort { reply })
    }

    /// Whether a packet sent through VXLAN arrives at the host with this subnet, whichever transport is active.
    #[must_use]
    pub fn reaches_by_vxlan(&self, subnet: Subnet) -> bool {
        ping_through(Some(&self.vxlan), overlay::endpoint(subnet), 0, ANSWER_WAIT).unwrap_or(false)
    }

    /// Route directly, without the overlay, to hosts on the uplink's segment that respond to unencapsulated packets,
    /// and fall back to the overlay for those that do not. Call it periodically; it may block for the probe timeout.
    ///
    /// `known` has the results that still hold, by overlay address; those hosts are not probed. Returns the overlay addresses of
    /// the directly routed hosts.
    ///
    /// # Errors
    /// If a route cannot be changed; the call can be retried.
    pub fn straighten(&self, known: &BTreeMap<Ipv4Addr, bool>) -> Result<BTreeSet<Ipv4Addr>, NetError> {
        let near = self.call(|reply| Call::Near { reply })?;
        let mtu = self.mtu()?;
        let answers = |route: &Route| {
            let gateway = route.to.gateway();
            // Connections pass, and so does the longest packet of a job: the overlay would find out that it must be shorter.
            let resolver = SocketAddr::from((gateway, self.dns_port));
            TcpStream::connect_timeout(&resolver, ANSWER_WAIT).is_ok()
                && (0..ECHO_TRIES).any(|_| ping(gateway, mtu, ANSWER_WAIT).unwrap_or(false))
        };
        let known = |route: &Route| known.get(&overlay::endpoint(route.to)).copied();
        let routes: BTreeSet<Route> = std::thread::scope(|scope| {
            let unknown = near.iter().filter(|route| known(route).is_none());
            let asked: Vec<_> = unknown.map(|route| (*route, scope.spawn(|| answers(route)))).collect();
            let passed =
                asked.into_iter().filter_map(|(route, asked)| asked.join().is_ok_and(|is| is).then_some(route));
            passed.chain(near.iter().copied().filter(|route| known(route) == Some(true))).into_set()
        });
        let ends = routes.iter().map(|route| overlay::endpoint(route.to)).into_set();
        self.call(|reply| Call::Straighten { routes, reply })??;
        Ok(ends)
    }

    /// Replace the path MTUs, in bytes, of the hosts with these overlay addresses. Senders of larger packets are
    /// notified and reduce their size.
    ///
    /// # Errors
    /// If the kernel rejects the change; the call can be retried.
    pub fn narrow(&self, narrow: BTreeMap<Ipv4Addr, u32>) -> Result<(), NetError> {
        self.call(|reply| Call::Narrow { narrow, reply })?
    }

    /// The path MTUs last set by [`Network::narrow`], including by an earlier daemon.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn narrowed(&self) -> Result<BTreeMap<Ipv4Addr, u32>, NetError> {
        self.call(|reply| Call::Narrowed { reply })
    }

    /// The MTU of jobs, in bytes.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn mtu(&self) -> Result<usize, NetError> {
        self.call(|reply| Call::Mtu { reply })
    }

    /// A number that changes when another program changes the firewall, the uplink or our links. `None` if such a change could go
    /// unnoticed, as with iptables-legacy.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn foreign_changes(&self) -> Result<Option<u64>, NetError> {
        self.call(|reply| Call::ForeignChanges { reply })
    }

    /// Remove every veth pair, the bridge and the rules. Later calls return [`NetError::Closed`].
    ///
    /// # Errors
    /// If a removal fails; the call can be retried.
    pub fn teardown(&self) -> Result<(), NetError> {
        self.call(|reply| Call::Teardown { reply })?
    }

    pub(crate) fn call<T>(&self, make: impl FnOnce(SyncSender<T>) -> Call) -> Result<T, NetError> {
        let (reply, answer) = sync_channel(1);
        self.calls.send(make(reply)).then_some(()).ok_or(NetError::Closed)?;
        answer.recv().map_err(|_| NetError::Closed)
    }
}

//! The blocking face of the owner thread.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::sync::mpsc::{SyncSender, sync_channel};

use nix::unistd::Pid;
use types::JobId;
use types::job::PublishedPort;

use crate::core::firewall::Access;
use crate::core::overlay::{self, Neighbour};
use crate::core::subnet::Subnet;
use crate::error::NetError;
use crate::limits::{ANSWER_WAIT, CALLS_MAX, ECHO_TRIES};
use crate::netlink::{Netlink, Route};
use crate::options::Options;
use crate::owner::{Call, Known, Owner};
use crate::ping::ping;

/// The services of jobs that jobs of each group may connect to.
pub type Reach = BTreeMap<String, BTreeSet<SocketAddrV4>>;

/// A job's place in the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The job's address, on `eth0` in its namespace.
    pub ip: Ipv4Addr,
    /// How many bits of it name the network it stands in: 32, the job has no neighbours.
    pub prefix: u8,
    /// Its default route, and its resolver.
    pub gateway: Ipv4Addr,
    /// The host's end of the wire.
    pub veth: String,
}

/// The address by which other machines reach this one: that of the interface of the default route, if there is one.
///
/// # Errors
/// When the kernel cannot be asked.
pub fn uplink_address() -> Result<Option<Ipv4Addr>, NetError> {
    Netlink::open()?.uplink_address()
}

/// The addresses of this machine, but for those that it has for itself alone and those of the network of `bridge`.
///
/// # Errors
/// When the kernel cannot be asked.
pub fn own_addresses(bridge: &str) -> Result<Vec<Ipv4Addr>, NetError> {
    let netlink = Netlink::open()?;
    let links = netlink.links()?;
    let inner = ["lo".to_owned(), bridge.to_owned(), overlay::link(bridge)];
    let is_outer = |index| links.iter().any(|link| link.index == index && !inner.contains(&link.name));
    let found = netlink.addresses()?.into_iter().filter(|found| is_outer(found.index));
    Ok(found.map(|found| found.address).collect())
}

/// Remove whatever is left of the network with this bridge and table, including its rules in other firewalls. For use when
/// no [`Network`] is open.
///
/// # Errors
/// When the kernel or another firewall refuses; the call can be made again.
pub fn remove(bridge: &str, table: &str) -> Result<(), NetError> {
    crate::owner::remove(&Netlink::open()?, bridge, table, &BTreeSet::new())
}

/// What [`Network::reconcile`] found and did.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reconciled {
    /// Live jobs that are connected.
    pub kept: BTreeSet<JobId>,
    /// Live jobs without a wire: attach them, or let them run without a network.
    pub missing: BTreeSet<JobId>,
    /// Interfaces that belonged to no live job.
    pub removed: BTreeSet<String>,
}

/// The network of this host. Clones share one owner thread; calls block until they are done.
#[derive(Clone, Debug)]
pub struct Network {
    calls: SyncSender<Call>,
    gateway: Ipv4Addr,
    subnet: Subnet,
    dns_port: u16,
}

impl Network {
    /// Make the bridge, its address, the forwarding settings and the rules, or adopt what is there; jobs that are
    /// connected stay connected. Works in the network namespace of the calling thread, for good.
    ///
    /// # Errors
    /// Names what the kernel refused, or which option is wrong. What was already made stays for the next try.
    pub fn open(options: Options) -> Result<Network, NetError> {
        options.check()?;
        let (gateway, subnet, dns_port) = (options.gateway(), options.subnet, options.dns_port);
        let (calls, inbox) = sync_channel(CALLS_MAX);
        let (opened, outcome) = sync_channel(1);
        // A new thread is in the namespace of the one that starts it.
        os::thread::spawn("net", move || match Owner::open(options) {
            Ok(owner) => {
                if opened.send(Ok(())).is_ok() {
                    owner.run(&inbox);
                }
            }
            Err(error) => drop(opened.send(Err(error))),
        })
        .map_err(|source| NetError::Thread { source })?;
        outcome.recv().map_err(|_| NetError::Closed)??;
        Ok(Network { calls, gateway, subnet, dns_port })
    }

    /// The bridge's address: every job's gateway, and where the resolver listens.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        self.gateway
    }

    /// Where jobs get their addresses.
    #[must_use]
    pub fn subnet(&self) -> Subnet {
        self.subnet
    }

    /// Connect the namespace that process `pid` is in: loopback and `eth0` up, address, default route. A wire that
    /// the job already has is replaced and the address kept, so it is safe to ask again. What the job may reach of other jobs
    /// follows from its group: see [`Network::link`].
    ///
    /// # Errors
    /// When the holder is gone, the subnet is full or the kernel refuses; nothing of the wire is left then.
    pub fn attach(&self, job: &JobId, group: &str, pid: Pid) -> Result<Attachment, NetError> {
        self.attach_published(job, group, &[], pid)
    }

    /// As [`Network::attach`], with ports of the host that lead to the job. Of jobs that want the same port one has it, and when
    /// that is gone the next.
    ///
    /// # Errors
    /// As there.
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

    /// From now on jobs of each group may open connections to these services of other jobs, and to no others, on whatever host.
    /// What is open stays open.
    ///
    /// # Errors
    /// When the kernel refuses; the call can be made again.
    pub fn link(&self, reach: Reach) -> Result<(), NetError> {
        self.call(|reply| Call::Link { reach, reply })?
    }

    /// Replace the operator's policy. Connections to other machines that are open stay open.
    ///
    /// # Errors
    /// When the kernel refuses; the network keeps trying.
    pub fn restrict(&self, access: Access) -> Result<(), NetError> {
        self.call(|reply| Call::Restrict { access, reply })?
    }

    /// Have these ports of the host lead to the job, and no others.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn publish(&self, job: &JobId, ports: &[PublishedPort]) -> Result<(), NetError> {
        let (job, ports) = (job.clone(), ports.to_vec());
        self.call(|reply| Call::Publish { job, ports, reply })?
    }

    /// Disconnect the job and let its address rest. Fine when there is nothing left of it.
    ///
    /// # Errors
    /// When the kernel refuses to remove the wire.
    pub fn detach(&self, job: &JobId) -> Result<(), NetError> {
        let job = job.clone();
        self.call(|reply| Call::Detach { job, reply })?
    }

    /// Let the address of a job rest whose namespace is dying. The kernel removes the wire with it, and nobody waits for
    /// that; a wire that something else holds is removed a little later.
    ///
    /// # Errors
    /// When the kernel cannot be asked.
    pub fn bury(&self, job: &JobId) -> Result<(), NetError> {
        let job = job.clone();
        self.call(|reply| Call::Bury { job, reply })?
    }

    /// The job's place, if it is connected.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn attachment(&self, job: &JobId) -> Result<Option<Attachment>, NetError> {
        let job = job.clone();
        self.call(|reply| Call::Attachment { job, reply })
    }

    /// Keep the wires of `live` jobs and remove every other. To be called once the host knows which jobs are alive.
    ///
    /// # Errors
    /// When the kernel refuses; what could be removed was.
    pub fn reconcile(&self, live: &BTreeSet<JobId>) -> Result<Reconciled, NetError> {
        let live = live.clone();
        self.call(|reply| Call::Reconcile { live, reply })?
    }

    /// Know these other hosts and no others: the way to their jobs, and what may come from them. Connections with hosts that
    /// stay are not disturbed.
    ///
    /// # Errors
    /// When the kernel refuses, or there is no overlay; the call can be made again.
    pub fn meet(&self, neighbours: Vec<Neighbour>) -> Result<(), NetError> {
        self.call(|reply| Call::Meet { neighbours, reply })?
    }

    /// Lead packets for hosts on the uplink's own segment there without the overlay, where such packets arrive and are answered;
    /// where they no longer are, take the overlay again. To be called now and then; takes as long as a host may be slow to answer.
    ///
    /// Gives the ends of the overlay at hosts that do not need it now.
    ///
    /// # Errors
    /// When the kernel refuses to change a route; the call can be made again.
    pub fn straighten(&self) -> Result<BTreeSet<Ipv4Addr>, NetError> {
        let near = self.call(|reply| Call::Near { reply })?;
        let mtu = self.mtu()?;
        let answers = |route: &Route| {
            let gateway = route.to.gateway();
            // Connections pass, and so does the longest packet of a job: the overlay would find out that it must be shorter.
            let resolver = SocketAddr::from((gateway, self.dns_port));
            TcpStream::connect_timeout(&resolver, ANSWER_WAIT).is_ok()
                && (0..ECHO_TRIES).any(|_| ping(gateway, mtu, ANSWER_WAIT).unwrap_or(false))
        };
        let routes: BTreeSet<Route> = std::thread::scope(|scope| {
            let asked: Vec<_> = near.iter().map(|route| (*route, scope.spawn(|| answers(route)))).collect();
            asked.into_iter().filter_map(|(route, asked)| asked.join().is_ok_and(|is| is).then_some(route)).collect()
        });
        let ends = routes.iter().map(|route| overlay::endpoint(route.to)).collect();
        self.call(|reply| Call::Straighten { routes, reply })??;
        Ok(ends)
    }

    /// Longer packets than these, in bytes, do not get to those hosts, by their ends of the overlay: whoever sends one is told, and
    /// sends shorter ones. Replaces what was said before.
    ///
    /// # Errors
    /// When the kernel refuses; the call can be made again.
    pub fn narrow(&self, narrow: BTreeMap<Ipv4Addr, u32>) -> Result<(), NetError> {
        self.call(|reply| Call::Narrow { narrow, reply })?
    }

    /// What was said so last, also before this daemon began.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn narrowed(&self) -> Result<BTreeMap<Ipv4Addr, u32>, NetError> {
        self.call(|reply| Call::Narrowed { reply })
    }

    /// The longest packet of a job, in bytes.
    ///
    /// # Errors
    /// After [`Network::teardown`].
    pub fn mtu(&self) -> Result<usize, NetError> {
        self.call(|reply| Call::Mtu { reply })
    }

    /// Remove every wire, the bridge and the rules. Calls after it answer [`NetError::Closed`].
    ///
    /// # Errors
    /// When the kernel refuses; the call can be made again.
    pub fn teardown(&self) -> Result<(), NetError> {
        self.call(|reply| Call::Teardown { reply })?
    }

    pub(crate) fn call<T>(&self, make: impl FnOnce(SyncSender<T>) -> Call) -> Result<T, NetError> {
        let (reply, answer) = sync_channel(1);
        self.calls.send(make(reply)).map_err(|_| NetError::Closed)?;
        answer.recv().map_err(|_| NetError::Closed)
    }
}

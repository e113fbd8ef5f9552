//! Probes from a temporary network namespace that is wired and filtered like a job's.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, ToSocketAddrs as _, UdpSocket};

use host_types::JobId;
use host_types::network::{Destination, Probe, ProbeOutcome};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::gettid;
use stdx::IntoTree as _;

use crate::core::firewall::{Grants, Match, single};
use crate::error::NetError;
use crate::exempt::legacy;
use crate::limits::PROBE_TIMEOUT;
use crate::netlink::Netlink;
use crate::netns::Netns;
use crate::network::Network;
use crate::nft::{Dropped, Tracer};
use crate::options::Options;
use crate::owner::{Call, Known};
use crate::ping::ping;

mod cause;
mod public_ports;

/// The port at which the default gateway is probed: egress filters seldom block it. A refusal counts as a reply.
const GATEWAY_PORT: u16 = 443;

/// A DNS header with the opcode STATUS. The resolver replies by itself, so no query leaves the host.
const DNS_STATUS: [u8; 12] = [0x53, 0x57, 0x10, 0, 0, 0, 0, 0, 0, 0, 0, 0];

const TCP: u8 = 6;
const UDP: u8 = 17;

/// The targets of [`Network::probe`].
#[derive(Clone, Debug, Default)]
pub struct ProbeTargets {
    /// `HOST:PORT` outside this host. Default: the gateway of the default route.
    pub outbound: Option<String>,
    /// A [`ProbeListener`] on each other host, by the host's name.
    pub peers: BTreeMap<String, SocketAddrV4>,
}

/// A TCP listener in a namespace that is wired like a job's. Dropping it removes both.
#[derive(Debug)]
pub struct ProbeListener {
    network: Network,
    job: JobId,
    netns: Netns,
    address: SocketAddrV4,
    /// The kernel completes handshakes; nothing needs to be accepted.
    _listener: TcpListener,
}

impl ProbeListener {
    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddrV4 {
        self.address
    }

    fn inside<T>(&self, act: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.netns.within(act).map_err(io::Error::other)?
    }
}

impl Drop for ProbeListener {
    fn drop(&mut self) {
        // If this fails, the veth pair still disappears with the namespace.
        let _ = self.network.detach(&self.job);
    }
}

/// One path to test.
#[derive(Clone, Debug)]
enum Check {
    Dns(SocketAddrV4),
    HostToJob,
    Outbound(SocketAddrV4),
    Gateway(Ipv4Addr),
    Peer(String, SocketAddrV4),
}

/// The result of one attempt.
enum Reply {
    Yes,
    /// A TCP reset or an ICMP error, or silence that the host meets too. It passes unless a rule here dropped the packet.
    SameAsHost,
    No(String),
    /// The host itself gets no reply.
    Untestable(String),
}

impl Network {
    /// Listen as a job would, as a target for the probes of other hosts.
    ///
    /// # Errors
    /// When the subnet is full or the kernel refuses.
    pub fn probe_listener(&self) -> Result<ProbeListener, NetError> {
        self.probe_job(Known::default())
    }

    fn probe_job(&self, known: Known) -> Result<ProbeListener, NetError> {
        let job = JobId::parse(&format!("probe-{}", os::entropy::uuid())).expect("a UUID is a valid part of a job id");
        let network = self.clone();
        // The namespace outlives this thread by its file descriptor.
        let make = move || {
            let pid = gettid();
            let failed = |action, source| NetError::Namespace { action, pid: pid.as_raw(), source };
            unshare(CloneFlags::CLONE_NEWNET).map_err(|errno| failed("create", errno.into()))?;
            let netns = Netns::of(pid)?;
            let listener =
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).map_err(|source| failed("listen in", source))?;
            let port = listener.local_addr().map_err(|source| failed("listen in", source))?.port();
            let as_known = Known { group: "probe".to_owned(), ..known };
            let place = network.call(|reply| Call::Attach { job: job.clone(), as_known, pid, reply })??;
            Ok(ProbeListener { network, job, netns, address: SocketAddrV4::new(place.ip, port), _listener: listener })
        };
        let thread = os::thread::spawn("net-probe", make).map_err(|source| NetError::Thread { source })?;
        thread.join().map_err(|_| NetError::Closed)?
    }

    /// Test DNS, outbound, host-to-job and job-to-job traffic, and name the cause of each failure. To be called in the
    /// host's network namespace. Takes milliseconds when all pass, and seconds otherwise.
    ///
    /// # Errors
    /// After [`Network::teardown`], or when the routes cannot be read.
    pub fn probe(&self, targets: &ProbeTargets) -> Result<Vec<Probe>, NetError> {
        let inspection = self.call(|reply| Call::Inspect { reply })?;
        let options = &inspection.options;
        let mut probes: Vec<Probe> =
            inspection.errors.into_iter().map(|error| result("setup", ProbeOutcome::Failed, error)).collect();
        let mut checks = vec![Check::Dns(SocketAddrV4::new(options.gateway(), options.dns_port)), Check::HostToJob];
        match outbound(targets.outbound.as_deref())? {
            Ok(check) => checks.push(check),
            Err(why) => probes.push(result("outbound", ProbeOutcome::Skipped, why)),
        }
        checks.extend(targets.peers.iter().map(|(host, address)| Check::Peer(host.clone(), *address)));
        // The operator's policy may deny the target to jobs; the probe tests the path, not the policy.
        let allow =
            checks.iter().filter_map(Check::outside).map(|address| Destination { address, prefix: 32, port: None });
        let grants = (!options.access.deny.is_empty()).then(|| Grants { allow: allow.collect(), ..Grants::default() });
        let job = match self.probe_job(Known {
            reach: targets.peers.values().copied().into_set(),
            grants,
            ..Known::default()
        }) {
            Ok(job) => job,
            Err(error) => {
                let is_full = matches!(error, NetError::Exhausted { .. });
                let outcome = if is_full { ProbeOutcome::Skipped } else { ProbeOutcome::Failed };
                probes.push(result("setup", outcome, os::text::chain(&error)));
                return Ok(probes);
            }
        };
        let mut failed = Vec::new();
        for (check, probe) in checks.iter().zip(attempt(options, &job, &checks, &BTreeSet::new())) {
            if probe.outcome == ProbeOutcome::Failed { failed.push(check.clone()) } else { probes.push(probe) }
        }
        // Once more, since a firewall may just have been reloaded. Now encapsulated packets are traced too, which costs more.
        if !failed.is_empty() {
            os::clock::pause(PROBE_TIMEOUT);
            let hosts = failed.iter().flat_map(|check| check.hosts(options)).into_set();
            probes.extend(attempt(options, &job, &failed, &hosts));
        }
        Ok(probes)
    }
}

fn result(name: &str, outcome: ProbeOutcome, detail: String) -> Probe {
    Probe { name: name.to_owned(), outcome, detail, commands: Vec::new() }
}

/// The outbound check, or the reason why there is none.
fn outbound(configured: Option<&str>) -> Result<Result<Check, String>, NetError> {
    let Some(target) = configured else {
        let routes = Netlink::open()?.routes()?.into_iter().filter(|route| route.is_main && route.to.prefix() == 0);
        let gateway = routes.min_by_key(|route| route.metric).and_then(|route| route.gateway);
        return Ok(gateway.map(Check::Gateway).ok_or_else(|| "the host has no default gateway".to_owned()));
    };
    let address = target.to_socket_addrs().into_iter().flatten().find_map(|address| match address {
        SocketAddr::V4(address) if !address.ip().is_loopback() => Some(address),
        _ => None,
    });
    Ok(address.map(Check::Outbound).ok_or_else(|| format!("the host finds no outside IPv4 address for {target}")))
}

/// Run the checks at once, tracing the job's packets and the encapsulated packets of `hosts`.
fn attempt(options: &Options, job: &ProbeListener, checks: &[Check], hosts: &BTreeSet<Ipv4Addr>) -> Vec<Probe> {
    let both_ways = |address: Ipv4Addr| [Match::Source(single(address)), Match::Destination(single(address))];
    let own = *job.address.ip();
    let mut selectors: Vec<Vec<Match>> = both_ways(own).map(|address| vec![address]).into();
    if let Some(port) = options.traffic_port() {
        selectors.extend(hosts.iter().copied().flat_map(both_ways).map(|address| vec![address, Match::Udp(port)]));
    }
    let counters = legacy::counters();
    let tracer = Tracer::start(&format!("{}-{}", options.table, job.job), &selectors)
        .inspect_err(|error| log::warn!(error:% = error; "cannot trace probes"));
    let replies: Vec<Reply> = std::thread::scope(|scope| {
        let threads: Vec<_> = checks.iter().map(|check| scope.spawn(move || check.run(job))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap_or(Reply::No("the probe panicked".to_owned()))).collect()
    });
    let drops = tracer.map(Tracer::finish).unwrap_or_default();
    let judge = |(check, reply): (&Check, Reply)| {
        let dropped = drops.iter().find(|dropped| check.concerns(options, own, dropped));
        let (name, path) = check.describe();
        let is_by_us = dropped.is_some_and(|dropped| dropped.family == "inet" && dropped.table == options.table);
        match (reply, dropped) {
            (Reply::Yes, _) | (Reply::SameAsHost, None) => result(name, ProbeOutcome::Passed, path),
            (Reply::Untestable(why), _) => result(name, ProbeOutcome::Skipped, why),
            _ if is_by_us && check.outside().is_some() => {
                result(name, ProbeOutcome::Skipped, format!("{path}: jobs are isolated from this address"))
            }
            (reply, dropped) => {
                let cause = cause::find(options, check, dropped, &counters);
                let error = if let Reply::No(error) = reply { error } else { "blocked".to_owned() };
                let probe = result(name, ProbeOutcome::Failed, format!("{path}: {error}; {}", cause.text));
                Probe { commands: cause.commands, ..probe }
            }
        }
    };
    checks.iter().zip(replies).map(judge).collect()
}

fn connect(to: SocketAddrV4) -> io::Result<()> {
    TcpStream::connect_timeout(&to.into(), PROBE_TIMEOUT).map(drop)
}

fn query(resolver: SocketAddrV4) -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_read_timeout(Some(PROBE_TIMEOUT))?;
    socket.connect(resolver)?;
    socket.send(&DNS_STATUS)?;
    socket.recv(&mut [0; 512]).map(drop)
}

fn reply(outcome: io::Result<()>) -> Reply {
    match outcome {
        Ok(()) => Reply::Yes,
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            Reply::No("timed out".to_owned())
        }
        Err(error) => Reply::No(error.kind().to_string()),
    }
}

/// A gateway need not offer any service, so the job only has to get the same result as the host.
fn gateway(job: &ProbeListener, address: Ipv4Addr) -> Reply {
    let to = SocketAddrV4::new(address, GATEWAY_PORT);
    let is_refused =
        |outcome: &io::Result<()>| outcome.as_ref().is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    let echo = || ping(address, 64, PROBE_TIMEOUT)?.then_some(()).ok_or_else(|| ErrorKind::TimedOut.into());
    let from_host = connect(to);
    let answers_tcp = from_host.is_ok() || is_refused(&from_host);
    if !answers_tcp && echo().is_err() {
        return Reply::Untestable(format!(
            "the gateway {address} does not reply to the host either; `slipway network probe HOST:PORT` sets another target"
        ));
    }
    match job.inside(|| connect(to)) {
        Ok(()) => Reply::Yes,
        outcome if is_refused(&outcome) => Reply::SameAsHost,
        outcome if answers_tcp => reply(outcome),
        _ => job.inside(echo).map_or_else(|error| reply(Err(error)), |()| Reply::SameAsHost),
    }
}

impl Check {
    fn run(&self, job: &ProbeListener) -> Reply {
        match *self {
            Check::Dns(resolver) => reply(job.inside(|| query(resolver))),
            Check::HostToJob => reply(connect(job.address)),
            Check::Peer(_, to) => reply(job.inside(|| connect(to))),
            Check::Gateway(address) => gateway(job, address),
            Check::Outbound(to) => match connect(to) {
                Ok(()) => reply(job.inside(|| connect(to))),
                Err(error) => Reply::Untestable(format!("the host itself cannot connect to {to}: {}", error.kind())),
            },
        }
    }

    /// The probe's name, and its path for people.
    fn describe(&self) -> (&'static str, String) {
        match self {
            Check::Dns(resolver) => ("dns", format!("DNS from a job to {resolver}")),
            Check::HostToJob => ("host-to-job", "from the host to a job".to_owned()),
            Check::Outbound(to) => ("outbound", format!("from a job to {to}")),
            Check::Gateway(address) => ("outbound", format!("from a job to the gateway {address}")),
            Check::Peer(host, _) => ("job-to-job", format!("from a job to a job on {host}")),
        }
    }

    /// The address outside the cluster that it connects to.
    fn outside(&self) -> Option<Ipv4Addr> {
        match self {
            Check::Outbound(to) => Some(*to.ip()),
            Check::Gateway(address) => Some(*address),
            _ => None,
        }
    }

    /// The addresses of the other host that it crosses to.
    fn hosts(&self, options: &Options) -> Vec<Ipv4Addr> {
        let Check::Peer(_, to) = self else { return Vec::new() };
        let mut neighbours = options.overlay.iter().flat_map(|overlay| &overlay.neighbours);
        neighbours.find(|host| host.subnet.contains(*to.ip())).map(|host| host.addresses.clone()).unwrap_or_default()
    }

    /// Whether the dropped packet was one of this check's, from or to the job at `own`.
    fn concerns(&self, options: &Options, own: Ipv4Addr, dropped: &Dropped) -> bool {
        let packet = dropped.packet;
        let has = |address: Ipv4Addr| packet.addresses.contains(&address);
        match self {
            Check::Dns(resolver) => packet.protocol == UDP && has(own) && has(*resolver.ip()),
            Check::HostToJob => packet.protocol == TCP && has(own) && has(options.gateway()),
            // After masquerading, a packet no longer has the job's address.
            Check::Outbound(_) | Check::Gateway(_) => self.outside().is_some_and(has),
            Check::Peer(_, to) => has(*to.ip()) || (packet.protocol == UDP && self.hosts(options).into_iter().any(has)),
        }
    }
}

//! A host, the internet behind its uplink, and jobs: network namespaces that go away with the test.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use host_types::JobId;
use net::{Neighbour, NetError, Network, Options, Overlay, Subnet};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Pid, gettid};

/// How long a connection that policy lets through may take.
const REACH: Duration = Duration::from_secs(5);

/// How long to knock where no answer may come.
const KNOCK: Duration = Duration::from_millis(300);

/// Timeout for a repair, on a loaded machine.
pub(crate) const SOON: Duration = Duration::from_secs(20);

/// The server of [`Namespace::second_interface`].
pub(crate) const PRIVATE: Ipv4Addr = Ipv4Addr::new(10, 98, 0, 2);

/// The host's address on its uplink, and the one beyond it.
pub(crate) const HOST: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 2);
pub(crate) const INTERNET: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 1);

type Act = Box<dyn FnOnce() + Send>;

/// A network namespace, held by a thread that lives in it.
pub(crate) struct Namespace {
    pub(crate) holder: Pid,
    acts: Option<SyncSender<Act>>,
    thread: Option<JoinHandle<()>>,
}

impl Namespace {
    pub(crate) fn new() -> Namespace {
        let (acts, inbox) = sync_channel::<Act>(1);
        let (ready, holder) = sync_channel(1);
        let thread = os::thread::spawn("namespace", move || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            ready.send(gettid()).unwrap();
            for act in inbox {
                act();
            }
        })
        .unwrap();
        Namespace { holder: holder.recv().unwrap(), acts: Some(acts), thread: Some(thread) }
    }

    /// Run `act` inside and give its answer.
    pub(crate) fn run<T: Send + 'static>(&self, act: impl FnOnce() -> T + Send + 'static) -> T {
        let (reply, answer) = sync_channel(1);
        let act = Box::new(move || drop(reply.send(act())));
        self.acts.as_ref().unwrap().send(act).unwrap();
        answer.recv().expect("the act did not panic")
    }

    /// Run one of the kernel's own tools inside.
    pub(crate) fn tool(&self, line: &str) -> String {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let output = self.run(move || Command::new(&words[0]).args(&words[1..]).output().unwrap());
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {error}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Run a shell script inside.
    pub(crate) fn sh(&self, script: &str) -> String {
        let line = script.to_owned();
        let output = self.run(move || Command::new("sh").args(["-ec", &line]).output().unwrap());
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Wait until a connection from here to `to` succeeds.
    pub(crate) fn reach_soon(&self, to: SocketAddr) {
        testkit::wait_until(&format!("a connection to {to}"), SOON, || self.connect(to, KNOCK).ok());
    }

    /// A server at 10.98.0.2 behind a new interface of this namespace, which is its default route.
    pub(crate) fn second_interface(&self, name: &str) -> Namespace {
        let private = Namespace::new();
        self.tool(&format!("ip link add {name} type veth peer name eth0 netns {}", private.holder));
        self.sh(&format!("ip addr add 10.98.0.1/24 dev {name}; ip link set {name} up"));
        private.sh("ip addr add 10.98.0.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.98.0.1");
        private
    }

    pub(crate) fn write(&self, setting: &'static str, value: &'static str) {
        self.run(move || std::fs::write(format!("/proc/sys/{setting}"), value).unwrap());
    }

    pub(crate) fn read(&self, setting: &'static str) -> String {
        self.run(move || std::fs::read_to_string(format!("/proc/sys/{setting}")).unwrap().trim().to_owned())
    }

    pub(crate) fn listen(&self, address: &str) -> TcpListener {
        let address: SocketAddr = address.parse().unwrap();
        self.run(move || TcpListener::bind(address).unwrap())
    }

    pub(crate) fn connect(&self, to: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        let stream = self.run(move || TcpStream::connect_timeout(&to, limit))?;
        stream.set_read_timeout(Some(REACH))?;
        Ok(stream)
    }

    /// A connection from here to `listener` at `to`, proven by bytes in both directions.
    pub(crate) fn reach(&self, listener: &TcpListener, to: SocketAddr) -> Connection {
        let near = self.connect(to, REACH).unwrap_or_else(|error| panic!("{to} is out of reach: {error}"));
        let (far, seen_as) = listener.accept().unwrap();
        far.set_read_timeout(Some(REACH)).unwrap();
        let mut connection = Connection { near, far, seen_as };
        connection.exchange();
        connection
    }

    /// That nothing answers at `to`.
    pub(crate) fn cannot_reach(&self, to: SocketAddr) {
        let outcome = self.connect(to, KNOCK);
        assert!(outcome.is_err(), "{to} can be reached");
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        drop(self.acts.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
            && !std::thread::panicking()
        {
            panic!("an act in the namespace panicked");
        }
    }
}

/// Both ends of a connection.
pub(crate) struct Connection {
    near: TcpStream,
    far: TcpStream,
    /// Where the connection came from, for the far end.
    pub(crate) seen_as: SocketAddr,
}

impl Connection {
    /// Bytes each way.
    pub(crate) fn exchange(&mut self) {
        let mut got = [0; 4];
        self.near.write_all(b"ping").unwrap();
        self.far.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"ping");
        self.far.write_all(b"pong").unwrap();
        self.near.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"pong");
    }
}

impl Connection {
    /// More bytes than fit into any packet, from near to far.
    pub(crate) fn send_much(&mut self) {
        let sent = vec![7; 200_000];
        let mut near = self.near.try_clone().unwrap();
        let sending = os::thread::spawn("sends", move || near.write_all(&sent).unwrap()).unwrap();
        let mut got = vec![0; 200_000];
        self.far.read_exact(&mut got).unwrap();
        sending.join().unwrap();
    }
}

/// A host with an uplink to the internet, which is one machine and knows no way back to jobs.
pub(crate) struct Host {
    pub(crate) ns: Namespace,
    pub(crate) internet: Namespace,
}

impl Host {
    pub(crate) fn new() -> Host {
        let (ns, internet) = (Namespace::new(), Namespace::new());
        ns.tool("ip link set lo up");
        ns.tool(&format!("ip link add up0 type veth peer name wan0 netns {}", internet.holder));
        ns.tool(&format!("ip addr add {HOST}/24 dev up0"));
        ns.tool("ip link set up0 up");
        internet.tool(&format!("ip addr add {INTERNET}/24 dev wan0"));
        internet.tool("ip link set wan0 up");
        ns.tool(&format!("ip route add default via {INTERNET}"));
        Host { ns, internet }
    }

    pub(crate) fn open(&self, options: Options) -> Result<Network, NetError> {
        self.ns.run(move || Network::open(options))
    }
}

/// Hosts on one wire, each with an overlay to the others.
pub(crate) struct Hosts {
    pub(crate) hosts: Vec<Namespace>,
    pub(crate) wire: Namespace,
}

/// The UDP port of the overlay.
pub(crate) const OVERLAY_PORT: u16 = 7400;

impl Hosts {
    pub(crate) fn new(count: u8) -> Hosts {
        let (wire, hosts) = (Namespace::new(), (0..count).map(|_| Namespace::new()).collect::<Vec<_>>());
        wire.tool("ip link add wire0 type bridge");
        wire.tool(&format!("ip addr add {INTERNET}/24 dev wire0"));
        wire.tool("ip link set wire0 up");
        for (n, host) in (0..).zip(&hosts) {
            host.tool("ip link set lo up");
            host.tool(&format!("ip link add up0 type veth peer name host{n} netns {}", wire.holder));
            host.tool(&format!("ip addr add {}/24 dev up0", Hosts::address(n)));
            host.tool("ip link set up0 up");
            wire.tool(&format!("ip link set host{n} master wire0 up"));
            host.tool(&format!("ip route add default via {INTERNET}"));
        }
        Hosts { hosts, wire }
    }

    pub(crate) fn address(n: u8) -> Ipv4Addr {
        Ipv4Addr::new(203, 0, 113, 10 + n)
    }

    /// All hosts but the one that is told.
    pub(crate) fn neighbours(&self, own: u8) -> Vec<Neighbour> {
        let others = (0..).zip(&self.hosts).map(|(n, _)| n).filter(|n| *n != own);
        let one = |n| Neighbour { subnet: Hosts::subnet(n), addresses: vec![Hosts::address(n)] };
        others.map(one).collect()
    }

    fn subnet(n: u8) -> Subnet {
        format!("100.100.{n}.0/24").parse().unwrap()
    }

    pub(crate) fn open(&self, n: u8, host_ports: &[u16], neighbours: Vec<Neighbour>) -> Network {
        let overlay =
            Some(Overlay { port: OVERLAY_PORT, neighbours, transports: net::Transports::default(), host_port: None });
        let options = Options { subnet: Hosts::subnet(n), overlay, ..options(host_ports) };
        self.hosts[usize::from(n)].run(move || Network::open(options)).unwrap()
    }
}

pub(crate) fn options(host_ports: &[u16]) -> Options {
    Options {
        bridge: "slipway0".into(),
        table: "slipway".into(),
        subnet: "100.100.7.0/24".parse().unwrap(),
        uplink: None,
        dns_port: 53,
        host_ports: host_ports.to_vec(),
        overlay: None,
        reach: BTreeMap::new(),
        access: net::Access::default(),
    }
}

pub(crate) fn job(n: u32) -> JobId {
    JobId::parse(&format!("host1-{n}")).unwrap()
}

pub(crate) fn at(address: Ipv4Addr, listener: &TcpListener) -> SocketAddr {
    SocketAddr::from((address, listener.local_addr().unwrap().port()))
}

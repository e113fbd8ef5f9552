//! Connectivity and isolation of jobs, and the state that survives a restart.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use host_types::job::PublishedPort;
use net::{Neighbour, NetError, Overlay, Subnet};
use nix::unistd::Pid;
use testkit::root::granted;
use testkit::wait_until;

use crate::world::{HOST, Host, INTERNET, Namespace, OVERLAY_PORT, SOON, at, job, options};

/// The names of the interfaces: their states follow a little later.
fn links(ns: &Namespace) -> Vec<String> {
    let listed = ns.tool("ip -o link");
    listed.lines().filter_map(|line| line.split(": ").nth(1)).map(str::to_owned).collect()
}

#[test]
fn root_job_reaches_the_internet_through_nat_whatever_the_bridge_filter_does() {
    if !granted("root_job_reaches_the_internet_through_nat_whatever_the_bridge_filter_does") {
        return;
    }
    for filter in ["1", "0"] {
        let host = Host::new();
        host.ns.write("net/bridge/bridge-nf-call-iptables", filter);
        assert_eq!(host.ns.read("net/ipv4/ip_forward"), "0");
        let network = host.open(options(&[])).unwrap();
        let inside = Namespace::new();
        let place = network.attach(&job(1), "app", inside.holder).unwrap();
        assert_eq!((place.ip, place.prefix), (Ipv4Addr::new(100, 100, 7, 2), 32));

        let server = host.internet.listen("0.0.0.0:0");
        let connection = inside.reach(&server, at(INTERNET, &server));
        assert_eq!(connection.seen_as.ip(), HOST, "the job's own address must not leave the host");
        // The global switch was not touched.
        assert_eq!(host.ns.read("net/ipv4/ip_forward"), "0");
        network.teardown().unwrap();
    }
}

#[test]
fn root_published_port_leads_to_its_job_also_after_a_restart() {
    if !granted("root_published_port_leads_to_its_job_also_after_a_restart") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    let server = inside.listen("0.0.0.0:0");
    let port = PublishedPort { host: 15_432, job: server.local_addr().unwrap().port() };
    let place = network.attach_published(&job(1), "app", &[port], inside.holder).unwrap();
    let to = SocketAddr::from((HOST, port.host));
    for from in [&host.internet, &host.ns] {
        drop(from.reach(&server, to));
    }
    // Past the host's port there is no way in.
    host.internet.tool(&format!("ip route add {} via {HOST}", place.ip));
    host.internet.cannot_reach(SocketAddr::from((place.ip, port.job)));
    drop(network);
    let network = host.open(options(&[])).unwrap();
    drop(host.internet.reach(&server, to));
    network.detach(&job(1)).unwrap();
    host.internet.cannot_reach(to);
}

#[test]
fn root_job_reaches_the_listed_host_ports_and_the_resolver_alone() {
    if !granted("root_job_reaches_the_listed_host_ports_and_the_resolver_alone") {
        return;
    }
    let host = Host::new();
    let (open, closed) = (host.ns.listen("0.0.0.0:0"), host.ns.listen("[::]:0"));
    let port = open.local_addr().unwrap().port();
    let network = host.open(options(&[port])).unwrap();
    let gateway = network.gateway();
    let resolver = host.ns.listen(&format!("{gateway}:53"));
    let elsewhere = host.ns.listen(&format!("{HOST}:53"));
    let inside = Namespace::new();
    let place = network.attach(&job(1), "app", inside.holder).unwrap();

    inside.reach(&resolver, at(gateway, &resolver));
    let seen = inside.reach(&open, at(gateway, &open)).seen_as;
    assert_eq!(seen.ip(), place.ip, "on the host a job has its own address");
    inside.reach(&open, at(HOST, &open));
    // Every other port listens, and the host itself gets through; the job is told at once.
    for (address, listener) in [(gateway, &closed), (HOST, &closed), (HOST, &elsewhere)] {
        host.ns.reach(listener, at(address, listener));
        let refused = inside.connect(at(address, listener), Duration::from_secs(5)).unwrap_err();
        assert_eq!(refused.raw_os_error(), Some(113), "{refused}");
    }
    // The host's services on [::] are out of reach by link-local addresses, too.
    inside.tool("ip addr add fe80::5/64 dev eth0 nodad");
    let scope = inside.tool("cat /sys/class/net/eth0/ifindex").trim().parse().unwrap();
    for octets in ["fe80::10:64ff:fe64:701", "ff02::1"] {
        let to = std::net::SocketAddrV6::new(octets.parse().unwrap(), closed.local_addr().unwrap().port(), 0, scope);
        inside.cannot_reach(SocketAddr::V6(to));
    }
}

#[test]
fn root_resolver_port_answers_by_udp() {
    if !granted("root_resolver_port_answers_by_udp") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let gateway = network.gateway();
    let (resolver, other) =
        host.ns.run(move || (UdpSocket::bind((gateway, 53)).unwrap(), UdpSocket::bind((gateway, 0)).unwrap()));
    let inside = Namespace::new();
    network.attach(&job(1), "app", inside.holder).unwrap();
    let client = inside.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
    for socket in [&client, &resolver] {
        socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    }
    other.set_read_timeout(Some(Duration::from_millis(500))).unwrap();

    let mut packet = [0; 16];
    client.send_to(b"question", (gateway, 53)).unwrap();
    let (length, from) = resolver.recv_from(&mut packet).unwrap();
    resolver.send_to(&packet[..length], from).unwrap();
    assert_eq!(client.recv(&mut packet).unwrap(), 8);

    client.send_to(b"question", (gateway, other.local_addr().unwrap().port())).unwrap();
    assert!(other.recv_from(&mut packet).is_err(), "a port that is not the resolver's got a packet");
}

/// Nobody sends a datagram twice, and a resolver's second question comes after five seconds. The kernel connects links when
/// it finds the time, which is late when many links come and go.
#[test]
fn root_first_packet_of_a_job_and_its_reply_arrive() {
    if !granted("root_first_packet_of_a_job_and_its_reply_arrive") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let gateway = network.gateway();
    let resolver = host.ns.run(move || UdpSocket::bind((gateway, 53)).unwrap());
    resolver.set_read_timeout(Some(SOON)).unwrap();
    let busy = AtomicBool::new(true);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while busy.load(Ordering::Relaxed) {
                    drop(Namespace::new())
                }
            });
        }
        let lost = (0..100).find(|&n| {
            let inside = Namespace::new();
            network.attach(&job(n), "app", inside.holder).unwrap();
            let client = inside.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
            client.set_read_timeout(Some(SOON)).unwrap();
            client.send_to(&n.to_be_bytes(), (gateway, 53)).unwrap();
            // The job is the bridge's only port, so the bridge has just got its carrier.
            let answered = resolver.recv_from(&mut [0; 4]).and_then(|(_, from)| resolver.send_to(b"back", from));
            let is_lost = answered.and_then(|_| client.recv(&mut [0; 4])).is_err();
            network.detach(&job(n)).unwrap();
            is_lost
        });
        busy.store(false, Ordering::Relaxed);
        assert_eq!(lost, None);
    });
}

#[test]
fn root_jobs_do_not_reach_each_other_even_with_forged_addresses() {
    if !granted("root_jobs_do_not_reach_each_other_even_with_forged_addresses") {
        return;
    }
    for filter in ["1", "0"] {
        forge(filter);
    }
}

fn forge(filter: &'static str) {
    let host = Host::new();
    host.ns.write("net/bridge/bridge-nf-call-iptables", filter);
    let network = host.open(options(&[])).unwrap();
    let (one, two) = (Namespace::new(), Namespace::new());
    network.attach(&job(1), "app", one.holder).unwrap();
    let victim = network.attach(&job(2), "app", two.holder).unwrap();
    let server = two.listen("0.0.0.0:0");
    let target = at(victim.ip, &server);

    host.ns.reach(&server, target);
    let refused = one.connect(target, Duration::from_secs(5)).unwrap_err();
    assert_eq!(refused.raw_os_error(), Some(113), "{refused}");

    // As a neighbour, with the hardware address known: the bridge carries nothing between ports.
    let mac = two.tool("cat /sys/class/net/eth0/address");
    one.tool("ip route add 100.100.7.0/24 dev eth0");
    one.cannot_reach(target);
    one.tool(&format!("ip neigh replace {} lladdr {} dev eth0 nud permanent", victim.ip, mac.trim()));
    one.cannot_reach(target);

    // With the victim's address, loudly announced: the host goes on to the victim.
    one.tool(&format!("ip addr add {}/32 dev eth0", victim.ip));
    one.write("net/ipv4/conf/eth0/arp_notify", "1");
    one.tool("ip link set eth0 down");
    one.tool("ip link set eth0 up");
    let thief = one.listen(&format!("{}:{}", victim.ip, target.port()));
    thief.set_nonblocking(true).unwrap();
    host.ns.reach(&server, target);
    assert!(thief.accept().is_err());
}

#[test]
fn root_metadata_addresses_are_out_of_reach() {
    if !granted("root_metadata_addresses_are_out_of_reach") {
        return;
    }
    let host = Host::new();
    let [link_local, azure, alibaba] =
        [[169, 254, 169, 254], [168, 63, 129, 16], [100, 100, 100, 200]].map(Ipv4Addr::from);
    // The stand-ins are in the test's own namespaces, which have no route to anywhere else.
    for address in [link_local, azure, alibaba] {
        host.internet.tool(&format!("ip addr add {address}/32 dev wan0"));
        host.ns.tool(&format!("ip route add {address}/32 dev up0"));
    }
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    network.attach(&job(1), "app", inside.holder).unwrap();
    let [web, agent, dns] = ["0.0.0.0:80", "0.0.0.0:32526", "0.0.0.0:53"].map(|address| host.internet.listen(address));
    for (address, server) in [(link_local, &web), (azure, &web), (azure, &agent), (alibaba, &web)] {
        host.ns.reach(server, at(address, server));
        inside.cannot_reach(at(address, server));
    }
    inside.reach(&dns, at(azure, &dns));
    inside.reach(&web, at(INTERNET, &web));
}

#[test]
fn root_neighbours_of_the_host_reach_neither_jobs_nor_the_resolver() {
    if !granted("root_neighbours_of_the_host_reach_neither_jobs_nor_the_resolver") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    let place = network.attach(&job(1), "app", inside.holder).unwrap();
    host.internet.tool(&format!("ip route add 100.100.7.0/24 via {HOST}"));
    let server = inside.listen("0.0.0.0:0");
    let resolver = host.ns.listen(&format!("{}:53", place.gateway));
    host.ns.reach(&server, at(place.ip, &server));
    host.ns.reach(&resolver, at(place.gateway, &resolver));
    host.internet.cannot_reach(at(place.ip, &server));
    host.internet.cannot_reach(at(place.gateway, &resolver));
}

#[test]
fn root_restart_adopts_jobs_and_breaks_no_connection() {
    if !granted("root_restart_adopts_jobs_and_breaks_no_connection") {
        return;
    }
    let host = Host::new();
    let inside = Namespace::new();
    let first = host.open(options(&[])).unwrap();
    let place = first.attach(&job(1), "app", inside.holder).unwrap();
    let (outer, inner) = (host.internet.listen("0.0.0.0:0"), inside.listen("0.0.0.0:0"));
    let mut out = inside.reach(&outer, at(INTERNET, &outer));
    let mut from_router = host.ns.reach(&inner, at(place.ip, &inner));
    drop(first);
    out.exchange();

    let second = host.open(options(&[80])).unwrap();
    out.exchange();
    from_router.exchange();
    assert_eq!(second.attachment(&job(1)).unwrap(), Some(place.clone()));
    // The adopted address is not given away.
    let newcomer = Namespace::new();
    let other = second.attach(&job(2), "app", newcomer.holder).unwrap();
    assert_ne!(other.ip, place.ip);

    let found = second.reconcile(&BTreeSet::from([job(1), job(3)])).unwrap();
    assert_eq!(found.kept, BTreeSet::from([job(1)]));
    assert_eq!(found.missing, BTreeSet::from([job(3)]));
    assert_eq!(found.removed, BTreeSet::from([other.veth]));
    out.exchange();
    from_router.exchange();
    assert_eq!(second.attachment(&job(2)).unwrap(), None);
}

#[test]
fn root_reconcile_removes_wires_it_cannot_read() {
    if !granted("root_reconcile_removes_wires_it_cannot_read") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    host.ns.tool("ip link add svstray type veth peer name svother");
    host.ns.tool("ip link set svstray master slipway0");
    let found = network.reconcile(&BTreeSet::new()).unwrap();
    assert_eq!(found.removed, BTreeSet::from(["svstray".to_owned()]));
    assert!(!host.ns.tool("ip -o link").contains("svother"));
}

#[test]
fn root_attach_again_keeps_the_address_and_moves_the_wire() {
    if !granted("root_attach_again_keeps_the_address_and_moves_the_wire") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let (old, new) = (Namespace::new(), Namespace::new());
    let first = network.attach(&job(1), "app", old.holder).unwrap();
    assert_eq!(network.attach(&job(1), "app", new.holder).unwrap(), first);
    let server = new.listen("0.0.0.0:0");
    host.ns.reach(&server, at(first.ip, &server));
    assert!(!old.tool("ip -o link").contains("eth0"));
}

#[test]
fn root_attach_to_nobody_or_to_the_host_fails_and_leaves_nothing() {
    if !granted("root_attach_to_nobody_or_to_the_host_fails_and_leaves_nothing") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let before = links(&host.ns);
    // Higher than any that the kernel gives out: another may have the number of one that has ended.
    let nobody = Pid::from_raw(i32::MAX);
    assert!(matches!(network.attach(&job(1), "app", nobody), Err(NetError::Namespace { .. })));
    assert!(matches!(network.attach(&job(1), "app", host.ns.holder), Err(NetError::Namespace { .. })));
    // A namespace that has an eth0 already.
    let taken = Namespace::new();
    taken.tool("ip link add eth0 type veth peer name peer0");
    let refused = network.attach(&job(1), "app", taken.holder).unwrap_err();
    assert!(matches!(refused, NetError::Netlink { .. }), "{refused}");
    assert_eq!(links(&host.ns), before);
    assert_eq!(network.attachment(&job(1)).unwrap(), None);
}

#[test]
fn root_detach_removes_the_wire_and_is_fine_when_there_is_none() {
    if !granted("root_detach_removes_the_wire_and_is_fine_when_there_is_none") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let before = links(&host.ns);
    let inside = Namespace::new();
    network.attach(&job(1), "app", inside.holder).unwrap();
    network.detach(&job(1)).unwrap();
    network.detach(&job(1)).unwrap();
    network.detach(&job(9)).unwrap();
    assert_eq!(links(&host.ns), before);
    assert_eq!(host.ns.tool("ip neigh show dev slipway0 nud permanent"), "");
    assert_eq!(inside.tool("ip -o link").lines().count(), 1, "loopback alone is left");
}

#[test]
fn root_teardown_leaves_nothing_and_other_networks_alone() {
    if !granted("root_teardown_leaves_nothing_and_other_networks_alone") {
        return;
    }
    let host = Host::new();
    let state = |host: &Host| {
        let links = host.ns.tool("ip -o link");
        let addresses = host.ns.tool("ip -o addr");
        (links, addresses, host.ns.tool("nft list ruleset"), host.ns.read("net/ipv4/conf/up0/forwarding"))
    };
    let before = state(&host);
    let first = host.open(options(&[])).unwrap();
    let mut more = options(&[]);
    (more.bridge, more.table) = ("slipway1".into(), "slipway1".into());
    more.subnet = "100.100.8.0/24".parse().unwrap();
    let second = host.open(more).unwrap();
    let (one, two) = (Namespace::new(), Namespace::new());
    first.attach(&job(1), "app", one.holder).unwrap();
    second.attach(&job(1), "app", two.holder).unwrap();

    first.teardown().unwrap();
    assert!(matches!(first.detach(&job(1)), Err(NetError::Closed)));
    let server = host.internet.listen("0.0.0.0:0");
    two.reach(&server, at(INTERNET, &server));
    second.teardown().unwrap();
    assert_eq!(state(&host), before);
}

#[test]
fn root_mtu_is_the_uplinks() {
    if !granted("root_mtu_is_the_uplinks") {
        return;
    }
    let host = Host::new();
    host.ns.tool("ip link set up0 mtu 1380");
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    let place = network.attach(&job(1), "app", inside.holder).unwrap();
    assert_eq!(inside.tool("cat /proc/net/dev").lines().count(), 4);
    let mtu = |ns: &Namespace, link: &str| ns.tool(&format!("ip -o link show {link}")).contains(" mtu 1380 ");
    assert!(mtu(&inside, "eth0") && mtu(&host.ns, &place.veth) && mtu(&host.ns, "slipway0"));
}

#[test]
fn root_open_without_an_uplink_works_for_the_host() {
    if !granted("root_open_without_an_uplink_works_for_the_host") {
        return;
    }
    let host = Host::new();
    host.ns.tool("ip route del default");
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    let place = network.attach(&job(1), "app", inside.holder).unwrap();
    let server = inside.listen("0.0.0.0:0");
    host.ns.reach(&server, at(place.ip, &server));
}

#[test]
fn root_open_refuses_what_would_break_the_host() {
    if !granted("root_open_refuses_what_would_break_the_host") {
        return;
    }
    let host = Host::new();
    let refused = |change: &dyn Fn(&mut net::Options)| {
        let mut options = options(&[]);
        change(&mut options);
        host.open(options).unwrap_err().to_string()
    };
    let cases = [
        refused(&|options| options.subnet = "203.0.113.0/24".parse::<Subnet>().unwrap()),
        refused(&|options| options.bridge = "up0".into()),
        refused(&|options| options.bridge = "a-very-long-bridge-name".into()),
        refused(&|options| options.subnet = "10.0.0.0/8".parse::<Subnet>().unwrap()),
        refused(&|options| options.uplink = Some("wlan7".into())),
    ];
    let expected = [
        "subnet 203.0.113.0/24 overlaps 203.0.113.0/24 on up0: choose another subnet",
        "up0 exists and is not a bridge: choose another bridge name or remove it",
        "network option bridge is not valid: \"a-very-long-bridge-name\": use at most 14 letters, digits, - and _",
        "network option subnet is not valid: 10.0.0.0/8: use a prefix of 16 to 29 bits",
        "network option uplink is not valid: there is no interface wlan7",
    ];
    assert_eq!(cases, expected);
}

#[test]
fn root_rules_in_the_kernel_are_the_written_ones() {
    if !granted("root_rules_in_the_kernel_are_the_written_ones") {
        return;
    }
    let host = Host::new();
    let neighbour = || Neighbour { subnet: "100.100.8.0/24".parse().unwrap(), addresses: vec![INTERNET] };
    let overlay = Some(Overlay {
        port: OVERLAY_PORT,
        neighbours: vec![neighbour()],
        transports: net::Transports::default(),
        host_port: None,
    });
    let network = host.open(net::Options { overlay, ..options(&[80, 443]) }).unwrap();
    let inside = Namespace::new();
    let port = PublishedPort { host: 5432, job: 5000 };
    let place = network.attach_published(&job(1), "app", &[port], inside.holder).unwrap();
    // What `nft` makes of the text of the rules and what it reads back of our batch must be the same.
    let to = |text: &str| vec![text.parse().unwrap()];
    let grants = net::Grants { allow: to("10.0.0.5:5432"), host_ports: vec!["8125/udp".parse().unwrap()] };
    let groups = [("app".to_owned(), grants.clone())].into();
    network.restrict(net::Access { deny: to("10.0.0.0/8"), allow: to("10.1.0.0/16"), groups }).unwrap();
    let ours = host.ns.tool("nft -s list table inet slipway");
    // It would put its own table back.
    drop(network);
    let policy = net::core::firewall::Policy {
        table: "slipway".into(),
        bridge: "slipway0".into(),
        subnet: "100.100.7.0/24".parse().unwrap(),
        dns_port: 53,
        host_ports: vec![80, 443],
        overlay: Some(net::core::firewall::Overlay {
            link: "slipway0x".into(),
            port: OVERLAY_PORT,
            neighbours: vec![neighbour()],
            near: net::core::firewall::Near { link: "up0".into(), subnets: vec![neighbour().subnet] },
            tunnels: Vec::new(),
            accepts_plain: true,
            host_port: None,
        }),
        published: vec![net::core::firewall::Published { port: 5432, to: SocketAddrV4::new(place.ip, 5000) }],
        interfaces: net::core::firewall::Interfaces { guarded: vec!["up0".into()], ..Default::default() },
        access: net::core::firewall::JobAccess {
            deny: to("10.0.0.0/8"),
            allow: to("10.1.0.0/16"),
            jobs: [(place.ip, grants)].into(),
        },
    };
    let text: String = net::core::firewall::replace(&policy, &BTreeSet::new())
        .iter()
        .map(|op| format!("{}\n", net::core::firewall::Written("slipway", op)))
        .collect();
    let folder = testkit::TempDir::new("net-rules");
    let file = folder.path().join("rules.nft");
    std::fs::write(&file, text).unwrap();
    host.ns.tool(&format!("nft -f {}", file.display()));
    assert_eq!(host.ns.tool("nft -s list table inet slipway"), ours);
}

#[test]
fn root_job_that_is_started_again_while_its_wire_is_removed_keeps_the_new_one() {
    if !granted("root_job_that_is_started_again_while_its_wire_is_removed_keeps_the_new_one") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    for _ in 0..10 {
        network.attach(&job(1), "app", inside.holder).unwrap();
        let (other, done) = (network.clone(), std::sync::mpsc::sync_channel(1));
        os::thread::spawn("detach", move || done.0.send(other.detach(&job(1))).unwrap()).unwrap();
        // Whichever comes first, the wire that attach answered with last must stand in the end.
        network.attach(&job(1), "app", inside.holder).unwrap();
        done.1.recv().unwrap().unwrap();
        let place = network.attach(&job(1), "app", inside.holder).unwrap();
        let server = inside.listen("0.0.0.0:0");
        host.ns.reach(&server, at(place.ip, &server));
        network.detach(&job(1)).unwrap();
    }
}

#[test]
fn root_job_in_a_user_namespace_of_its_own_is_connected() {
    if !granted("root_job_in_a_user_namespace_of_its_own_is_connected") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let mut holder = Command::new("unshare").args(["--user", "--net", "--", "sleep", "60"]).spawn().unwrap();
    let pid = Pid::from_raw(holder.id().try_into().unwrap());
    let of = |who: &str| std::fs::read_link(format!("/proc/{who}/ns/net")).unwrap();
    wait_until("the job has its namespace", Duration::from_secs(10), || {
        (of(&pid.to_string()) != of("self")).then_some(())
    });
    let outcome = network.attach(&job(1), "app", pid);
    let seen = Command::new("nsenter").arg(format!("--net=/proc/{pid}/ns/net")).args(["ip", "-o", "addr"]).output();
    holder.kill().unwrap();
    holder.wait().unwrap();
    let place = outcome.unwrap();
    let seen = String::from_utf8(seen.unwrap().stdout).unwrap();
    assert!(seen.contains(&format!("eth0    inet {}/32", place.ip)), "{seen}");
    assert!(seen.contains("127.0.0.1/8"), "{seen}");
    // Its namespace went with it, and so did the wire; there is nothing to remove then.
    network.detach(&job(1)).unwrap();
}

#[test]
fn root_attach_and_detach_of_many_jobs_leaves_nothing() {
    if !granted("root_attach_and_detach_of_many_jobs_leaves_nothing") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let before = links(&host.ns);
    let jobs: Vec<Namespace> = (0..40).map(|_| Namespace::new()).collect();
    let attach = |(n, inside): (u32, &Namespace)| network.attach(&job(n), "app", inside.holder).unwrap().ip;
    let addresses: BTreeSet<Ipv4Addr> = (0..).zip(&jobs).map(attach).collect();
    assert_eq!(addresses.len(), 40);
    assert_eq!(links(&host.ns).len(), before.len() + 40);
    (0..40).for_each(|n| network.detach(&job(n)).unwrap());
    assert_eq!(links(&host.ns), before);
    assert_eq!(host.ns.tool("ip neigh show dev slipway0"), "");
}

#[test]
fn root_routes_of_all_tables_are_listed() {
    if !granted("root_routes_of_all_tables_are_listed") {
        return;
    }
    let host = Host::new();
    host.ns.tool("ip route add 10.7.0.0/16 dev up0 table 5200");
    host.ns.tool("ip route add blackhole 10.8.0.0/24");
    let routes = host.ns.run(net::routes).unwrap();
    for (destination, interface) in [("10.7.0.0/16", Some("up0")), ("10.8.0.0/24", None), ("0.0.0.0/0", Some("up0"))] {
        let route = net::HostRoute { destination: destination.parse().unwrap(), interface: interface.map(Into::into) };
        assert!(routes.contains(&route), "{route:?} is not in {routes:?}");
    }
}

#[test]
fn root_closed_resolver_port_refuses_no_job() {
    if !granted("root_closed_resolver_port_refuses_no_job") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[80])).unwrap();
    let gateway = network.gateway();
    let inside = Namespace::new();
    network.attach(&job(1), "app", inside.holder).unwrap();
    drop(network);
    let is_refused = |error: Option<std::io::Error>| error.unwrap().kind() == std::io::ErrorKind::ConnectionRefused;
    let over_tcp = |port| is_refused(inside.connect((gateway, port).into(), Duration::from_millis(500)).err());
    let over_udp = || {
        let client = inside.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
        client.set_read_timeout(Some(Duration::from_millis(500))).unwrap();
        client.connect((gateway, 53)).unwrap();
        is_refused(client.send(b"question").and_then(|_| client.recv(&mut [0])).err())
    };
    let silence = |table: &'static str| host.ns.run(move || net::silence_resolver("slipway0", table, 53).unwrap());
    assert_eq!((over_udp(), over_tcp(53), over_tcp(80)), (false, false, true));
    assert!(!silence("slipway") && !silence("absent"));

    // The table of an earlier version.
    host.ns.tool("nft delete chain inet slipway resolver-closed");
    assert_eq!((over_udp(), over_tcp(53)), (true, true));
    assert!(silence("slipway"));
    assert_eq!((over_udp(), over_tcp(53)), (false, false));

    // The client of a connection that is open when the daemon exits must learn of that, or it would wait for good.
    let resolver = host.ns.listen(&format!("{gateway}:53"));
    let mut waiting = inside.connect((gateway, 53).into(), SOON).unwrap();
    drop(resolver);
    let error = std::io::Read::read(&mut waiting, &mut [0]).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}

//! Several hosts: their routers reach all jobs, and jobs reach none of the hosts' own ports.

use std::net::Ipv4Addr;
use std::time::Duration;

use testkit::root::granted;

use crate::world::{Hosts, Namespace, OVERLAY_PORT, at, job};

const NOT_ALLOWED: Option<i32> = Some(113);

#[test]
fn root_hosts_reach_jobs_of_one_another_and_jobs_reach_the_router_alone() {
    if !granted("root_hosts_reach_jobs_of_one_another_and_jobs_reach_the_router_alone") {
        return;
    }
    let lan = Hosts::new(3);
    let [a, b, _] = &lan.hosts[..] else { unreachable!() };
    let (router, api) = (b.listen("0.0.0.0:0"), b.listen("0.0.0.0:0"));
    let ports = [router.local_addr().unwrap().port()];
    let (on_a, on_b) = (lan.open(0, &ports, lan.neighbours(0)), lan.open(1, &ports, lan.neighbours(1)));
    let (client, server) = (Namespace::new(), Namespace::new());
    on_a.attach(&job(1), "app", client.holder).unwrap();
    let place = on_b.attach(&job(2), "app", server.holder).unwrap();
    let app = server.listen("0.0.0.0:0");
    let target = at(place.ip, &app);

    // A router on either host reaches it, and is known by its host's place in the overlay.
    let seen = a.reach(&app, target).seen_as;
    assert_eq!(seen.ip(), Ipv4Addr::new(100, 100, 0, 0));
    b.reach(&app, target);
    // A job reaches neither it nor the other host's own ports, whichever address it tries; it does reach the router.
    let refused = client.connect(target, Duration::from_secs(5)).unwrap_err();
    assert_eq!(refused.raw_os_error(), NOT_ALLOWED, "{refused}");
    a.reach(&api, at(Hosts::address(1), &api));
    for address in [Hosts::address(1), Ipv4Addr::new(100, 100, 1, 0), Ipv4Addr::new(100, 100, 1, 1)] {
        let refused = client.connect(at(address, &api), Duration::from_secs(5)).unwrap_err();
        assert_eq!(refused.raw_os_error(), NOT_ALLOWED, "{address}: {refused}");
    }
    client.reach(&router, at(Hosts::address(1), &router));
    // Nor does it when it takes its host's place: an answer would go to the host, and the question does not get there.
    client.tool("ip addr add 100.100.0.0/32 dev eth0");
    client.tool("ip route replace 100.100.1.0/24 via 100.100.0.1 dev eth0 onlink src 100.100.0.0");
    server.tool("ip link set lo up");
    let listener = server.run(|| std::net::UdpSocket::bind("0.0.0.0:0").unwrap());
    listener.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
    let port = listener.local_addr().unwrap().port();
    let send = move || std::net::UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"knock", (place.ip, port));
    let _ = client.run(send);
    assert!(listener.recv_from(&mut [0; 8]).is_err(), "a job was taken for its host");
    a.run(send).unwrap();
    listener.recv_from(&mut [0; 8]).unwrap();
    // A machine on the same wire that is no host of the cluster speaks the same language and is not heard.
    lan.wire.tool(&format!("ip link add false0 type vxlan id 1 dstport {OVERLAY_PORT} nolearning"));
    lan.wire.tool("ip link set false0 address 02:13:64:64:00:00 up");
    lan.wire.tool("ip addr add 100.100.0.0/32 dev false0");
    lan.wire.tool("ip neigh add 100.100.1.0 lladdr 02:13:64:64:01:00 dev false0");
    lan.wire.tool(&format!("bridge fdb add 02:13:64:64:01:00 dev false0 dst {}", Hosts::address(1)));
    lan.wire.tool("ip route add 100.100.1.0/24 via 100.100.1.0 dev false0 onlink src 100.100.0.0");
    let _ = lan.wire.run(send);
    assert!(listener.recv_from(&mut [0; 8]).is_err(), "a stranger was taken for a host");
}

#[test]
fn root_overlay_survives_a_restart_and_follows_who_is_there() {
    if !granted("root_overlay_survives_a_restart_and_follows_who_is_there") {
        return;
    }
    let lan = Hosts::new(2);
    let [a, b] = &lan.hosts[..] else { unreachable!() };
    let (on_a, on_b) = (lan.open(0, &[], Vec::new()), lan.open(1, &[], lan.neighbours(1)));
    let server = Namespace::new();
    let place = on_b.attach(&job(1), "app", server.holder).unwrap();
    let app = server.listen("0.0.0.0:0");
    // Nobody is known yet, so the packet goes out to the internet and is lost.
    a.cannot_reach(at(place.ip, &app));
    on_a.meet(lan.neighbours(0)).unwrap();
    let mut connection = a.reach(&app, at(place.ip, &app));
    on_a.meet(lan.neighbours(0)).unwrap();
    connection.exchange();
    // The daemon ends and comes back, with what it knew.
    drop((on_a, on_b));
    connection.exchange();
    let (on_a, on_b) = (lan.open(0, &[], lan.neighbours(0)), lan.open(1, &[], lan.neighbours(1)));
    connection.exchange();
    // The host comes back at another address.
    b.tool("ip addr add 203.0.113.99/24 dev up0");
    let mut moved = lan.neighbours(0);
    moved[0].addresses.insert(0, Ipv4Addr::new(203, 0, 113, 99));
    on_a.meet(moved).unwrap();
    a.reach(&app, at(place.ip, &app));
    assert!(a.tool("bridge fdb show dev slipway0x").contains("dst 203.0.113.99"));
    // The host leaves the cluster.
    on_a.meet(Vec::new()).unwrap();
    assert_eq!(a.tool("ip route show dev slipway0x"), "");
    assert_eq!(a.tool("ip neigh show dev slipway0x nud permanent"), "");
    assert!(!a.tool("bridge fdb show dev slipway0x").contains("dst"));
    on_a.teardown().unwrap();
    on_b.teardown().unwrap();
    assert_eq!(a.tool("ip -o link").lines().count(), 2);
}

#[test]
fn root_packets_go_straight_to_hosts_on_the_same_segment_where_they_arrive() {
    if !granted("root_packets_go_straight_to_hosts_on_the_same_segment_where_they_arrive") {
        return;
    }
    let lan = Hosts::new(3);
    let [a, b, strict] = &lan.hosts[..] else { unreachable!() };
    strict.write("net/ipv4/conf/up0/rp_filter", "1");
    let networks = [0, 1, 2].map(|n| lan.open(n, &[], lan.neighbours(n)));
    let resolvers: Vec<_> = (0..).zip(&lan.hosts).map(|(n, host)| host.listen(&format!("100.100.{n}.1:53"))).collect();
    let (client, server) = (Namespace::new(), Namespace::new());
    let from = networks[0].attach(&job(1), "app", client.holder).unwrap();
    let to = networks[1].attach(&job(2), "other", server.holder).unwrap();
    let app = server.listen("0.0.0.0:0");
    let target = at(to.ip, &app);
    let way = |from: &Namespace| {
        let route = from.tool("ip route get 100.100.1.9");
        if route.contains("dev up0") { "plain" } else { "overlay" }
    };
    let mut connection = a.reach(&app, target);
    assert_eq!(way(a), "overlay");

    // One host has changed over, the other has not yet: connections go on, and new ones come.
    let straighten = |n: usize| {
        let network = networks[n].clone();
        lan.hosts[n].run(move || network.straighten(&[].into())).unwrap();
    };
    straighten(0);
    assert_eq!(way(a), "plain");
    connection.exchange();
    a.reach(&app, target);
    straighten(1);
    connection.exchange();
    assert_eq!(a.reach(&app, target).seen_as.ip(), Ipv4Addr::new(100, 100, 0, 0));
    assert!(a.tool("ip route get 100.100.2.9").contains("slipway0x"), "a host that is strict gets no plain packets");

    // What jobs may reach is the same, and they are known by their own addresses.
    let refused = client.connect(target, Duration::from_secs(5)).unwrap_err();
    assert_eq!(refused.raw_os_error(), NOT_ALLOWED, "{refused}");
    let std::net::SocketAddr::V4(service) = target else { unreachable!() };
    networks[0].link([("app".to_owned(), [service].into())].into()).unwrap();
    assert_eq!(client.reach(&app, target).seen_as.ip(), from.ip);
    lan.wire.tool(&format!("ip route add 100.100.1.0/24 via {}", Hosts::address(1)));
    lan.wire.cannot_reach(target);
    let resolver = &resolvers[1];
    lan.wire.cannot_reach(at(Ipv4Addr::new(100, 100, 1, 1), resolver));

    // A daemon that starts again, a host that no longer takes such packets, and one that leaves.
    networks[0].meet(lan.neighbours(0)).unwrap();
    assert_eq!(way(a), "plain");
    b.tool("nft add table inet wall");
    b.tool("nft add chain inet wall input { type filter hook prerouting priority -300 ; }");
    b.tool("nft add rule inet wall input iifname up0 ip saddr 100.100.0.0/16 drop");
    straighten(0);
    assert_eq!(way(a), "overlay");
    a.reach(&app, target);
    b.tool("nft delete table inet wall");
    straighten(0);
    assert_eq!(way(a), "plain");
    networks[0].meet(Vec::new()).unwrap();
    assert!(!a.tool("ip route").contains("100.100.1."), "{}", a.tool("ip route"));
    networks[0].teardown().unwrap();
    assert!(!a.tool("ip route").contains("100.100."), "{}", a.tool("ip route"));
}

#[test]
fn root_packets_are_made_shorter_for_a_narrow_way() {
    if !granted("root_packets_are_made_shorter_for_a_narrow_way") {
        return;
    }
    let lan = Hosts::new(2);
    let (on_a, on_b) = (lan.open(0, &[], lan.neighbours(0)), lan.open(1, &[], lan.neighbours(1)));
    let (client, server) = (Namespace::new(), Namespace::new());
    on_a.attach(&job(1), "app", client.holder).unwrap();
    let place = on_b.attach(&job(2), "app", server.holder).unwrap();
    let app = server.listen("0.0.0.0:0");
    let std::net::SocketAddr::V4(target) = at(place.ip, &app) else { unreachable!() };
    on_a.link([("app".to_owned(), [target].into())].into()).unwrap();
    // As a tunnel that says nothing of what it loses. Virtual wires carry many packets as one, real ones do not.
    lan.hosts.iter().for_each(|host| drop(host.tool("ip link set up0 gso_max_segs 1")));
    lan.hosts[1].tool("nft add table inet tunnel");
    lan.hosts[1].tool("nft add chain inet tunnel input { type filter hook prerouting priority -300 ; }");
    lan.hosts[1].tool("nft add rule inet tunnel input iifname up0 meta length > 1350 drop");
    let end = Ipv4Addr::new(100, 100, 1, 0);
    let ping = |bytes| lan.hosts[0].run(move || net::ping(end, bytes, Duration::from_millis(300)).unwrap());
    assert!(ping(1_300) && !ping(1_450));
    on_a.narrow([(end, 1_300)].into()).unwrap();
    assert!(!ping(1_450), "what was found before is not the answer");
    let mut connection = client.reach(&app, target.into());
    connection.send_much();
    drop(on_a);
    let on_a = lan.open(0, &[], lan.neighbours(0));
    assert_eq!(on_a.narrowed().unwrap(), [(end, 1_300)].into());
    on_a.narrow([].into()).unwrap();
    assert!(!lan.hosts[0].tool("ip route").contains("mtu"));
}

#[test]
fn root_packets_between_hosts_fit_the_wire() {
    if !granted("root_packets_between_hosts_fit_the_wire") {
        return;
    }
    let lan = Hosts::new(2);
    let network = lan.open(0, &[], Vec::new());
    let inside = Namespace::new();
    network.attach(&job(1), "app", inside.holder).unwrap();
    for (ns, link) in [(&inside, "eth0"), (&lan.hosts[0], "slipway0x")] {
        assert!(ns.tool(&format!("ip -o link show {link}")).contains(" mtu 1450 "), "{link}");
    }
}

/// The tunnel has no peers, so this holds whether or not the kernel has WireGuard.
#[test]
fn root_encrypted_host_neither_sends_nor_accepts_plain_job_traffic() {
    if !granted("root_encrypted_host_neither_sends_nor_accepts_plain_job_traffic") {
        return;
    }
    let lan = Hosts::new(2);
    let [a, b] = &lan.hosts[..] else { unreachable!() };
    let (_on_a, on_b) = (lan.open(0, &[], lan.neighbours(0)), lan.open(1, &[], lan.neighbours(1)));
    let server = Namespace::new();
    let place = on_b.attach(&job(1), "app", server.holder).unwrap();
    let bind = |ns: &Namespace| {
        let socket = ns.run(|| std::net::UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.set_read_timeout(Some(Duration::from_millis(300))).unwrap();
        socket
    };
    let (on_host, in_job) = (bind(a), bind(&server));
    let to_job = (place.ip, in_job.local_addr().unwrap().port());
    let to_host = (Ipv4Addr::new(100, 100, 0, 0), on_host.local_addr().unwrap().port());
    let passes = |from: &std::net::UdpSocket, address, to: &std::net::UdpSocket| {
        from.send_to(b"knock", address).is_ok() && to.recv(&mut [0; 8]).is_ok()
    };
    // The flow is established from here on, which the other chains accept on any interface.
    assert!(passes(&on_host, to_job, &in_job) && passes(&in_job, to_host, &on_host));

    let tunnel =
        net::Tunnel { generation: 1, private_key: net::PrivateKey::new([1; 32]), port: 7401, peers: [].into() };
    let encrypted = net::Transports { active: Some(tunnel), standby: None, accepts_plain: false };
    on_b.encrypt(encrypted.clone()).unwrap();
    assert!(!passes(&on_host, to_job, &in_job), "VXLAN was accepted");
    a.tool(&format!("ip route add {} via {} src 100.100.0.0", place.ip, Hosts::address(1)));
    b.tool(&format!("ip route add 100.100.0.0 via {}", Hosts::address(0)));
    assert!(!passes(&on_host, to_job, &in_job), "a packet without encapsulation was accepted");
    assert!(!passes(&in_job, to_host, &on_host), "a job's packet left by another route");
    assert!(!passes(&bind(b), to_host, &on_host), "the host's packet left by another route");

    on_b.encrypt(net::Transports { accepts_plain: true, ..encrypted }).unwrap();
    assert!(passes(&on_host, to_job, &in_job) && passes(&in_job, to_host, &on_host), "the routes do not work");
    b.tool("ip route del 100.100.0.0");
    assert!(b.run({
        let on_b = on_b.clone();
        move || on_b.reaches_by_vxlan("100.100.0.0/24".parse().unwrap())
    }));
    on_b.teardown().unwrap();
    assert_eq!(b.tool("ip -o link").lines().count(), 2);
}

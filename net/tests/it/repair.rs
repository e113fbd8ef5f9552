//! Kernel state that another program changes is restored; second interfaces; the operator's policy.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use host_types::network::HostPort;
use net::{Access, Grants};
use testkit::root::granted;
use testkit::wait_until;

use crate::world::{HOST, Host, Hosts, INTERNET, Namespace, PRIVATE, SOON, at, job, options};

const STATE: &str = "nft -s list table inet slipway || true; ip route; ip -o -4 addr | cut -d' ' -f2-7 | sort
    ip neigh show nud permanent | sort; bridge fdb | grep -E '^02:1[23]' | sort
    ip -d link show master slipway0 up | grep -o 'isolated on' || true; grep . /proc/sys/net/ipv4/conf/*/forwarding";

#[test]
fn root_every_change_to_our_kernel_state_is_undone() {
    if !granted("root_every_change_to_our_kernel_state_is_undone") {
        return;
    }
    let lan = Hosts::new(2);
    let networks = [0, 1].map(|n| lan.open(n, &[], lan.neighbours(n)));
    let client = Namespace::new();
    let server = Namespace::new();
    let from = networks[0].attach(&job(1), "app", client.holder).unwrap();
    let to = networks[1].attach(&job(2), "app", server.holder).unwrap();
    let service = server.listen("0.0.0.0:8080");
    networks[0].link([("app".to_owned(), [SocketAddrV4::new(to.ip, 8080)].into())].into()).unwrap();
    let outside = lan.wire.listen("0.0.0.0:0");
    let host = &lan.hosts[0];
    let state = || host.sh(&format!("set +e; {STATE}"));
    let before = state();
    let wire = &from.veth;
    for change in [
        "nft flush ruleset",
        "nft flush table inet slipway",
        "nft insert rule inet slipway job-to-host accept",
        "nft 'add chain inet slipway forward { policy drop; }'",
        "nft 'add table inet slipway { flags dormant; }'",
        "nft flush set inet slipway links",
        "nft 'add element inet slipway links { 100.100.0.2 . 100.100.1.9 . 22 }'",
        "echo 1 > /proc/sys/net/ipv4/ip_forward; echo 0 > /proc/sys/net/ipv4/ip_forward",
        "ip route del 100.100.0.0/24",
        "ip route del 100.100.1.0/24",
        "ip neigh flush dev slipway0 nud permanent; ip neigh flush dev slipway0x nud permanent",
        "bridge fdb del 02:13:64:64:01:00 dev slipway0x",
        &format!("bridge fdb del 02:12:64:64:00:02 dev {wire} master"),
        &format!("bridge link set dev {wire} isolated off"),
        &format!("ip link set {wire} nomaster"),
        &format!("ip link set {wire} down"),
        "ip addr flush dev slipway0; ip addr flush dev slipway0x",
        "ip link set slipway0 down; ip link set slipway0x down",
        "ip link del slipway0; ip link del slipway0x",
    ] {
        host.sh(change);
        let took = os::clock::now();
        if os::clock::wait_for(SOON, || (state() == before).then_some(())).is_none() {
            assert_eq!(state(), before, "after {change}");
        }
        println!("{:?} after {change}", os::clock::now().since(took));
        client.reach_soon(at(to.ip, &service));
        client.reach_soon(at(INTERNET, &outside));
    }
}

#[test]
fn root_a_job_starts_right_after_a_flush_and_no_connection_to_the_host_outlives_it() {
    if !granted("root_a_job_starts_right_after_a_flush_and_no_connection_to_the_host_outlives_it") {
        return;
    }
    let host = Host::new();
    let reach = [("app".to_owned(), ["100.100.7.9:80".parse().unwrap()].into())].into();
    let network = host.open(net::Options { reach, ..options(&[]) }).unwrap();
    let closed = host.ns.listen("0.0.0.0:0");
    let inside = Namespace::new();
    host.ns.sh("nft flush ruleset; ip link del slipway0");
    network.attach(&job(1), "app", inside.holder).unwrap();
    assert!(host.ns.tool("nft list set inet slipway links").contains("100.100.7.9 . 80"));
    inside.cannot_reach(at(HOST, &closed));

    // With no daemon, the table stays away for as long as the test needs.
    drop(network);
    let mut opened = wait_until("a connection while the table is gone", SOON, || {
        host.ns.tool("nft flush ruleset");
        inside.connect(at(HOST, &closed), std::time::Duration::from_millis(300)).ok()
    });
    let (mut accepted, _) = closed.accept().unwrap();
    let _network = host.open(options(&[])).unwrap();
    std::io::Write::write_all(&mut opened, b"x").unwrap();
    accepted.set_read_timeout(Some(std::time::Duration::from_millis(300))).unwrap();
    assert!(std::io::Read::read(&mut accepted, &mut [0]).is_err());
}

#[test]
fn root_jobs_reach_a_later_interface_and_the_host_is_no_router() {
    if !granted("root_jobs_reach_a_later_interface_and_the_host_is_no_router") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    let place = network.attach(&job(1), "app", inside.holder).unwrap();
    let private = host.ns.second_interface("priv0");
    host.internet.tool(&format!("ip route add 10.98.0.0/24 via {HOST}"));
    let database = private.listen("0.0.0.0:0");
    let outside = host.internet.listen("0.0.0.0:0");
    let app = inside.listen("0.0.0.0:0");
    inside.reach_soon(at(PRIVATE, &database));
    private.cannot_reach(at(INTERNET, &outside));
    private.cannot_reach(at(place.ip, &app));
    host.internet.cannot_reach(at(PRIVATE, &database));
    network.teardown().unwrap();
    assert_eq!(host.ns.read("net/ipv4/conf/priv0/forwarding"), "0");

    // An operator, or Docker, who makes the machine a router is not overruled, not even by the teardown.
    let network = host.open(options(&[])).unwrap();
    host.ns.write("net/ipv4/ip_forward", "1");
    private.reach_soon(at(INTERNET, &outside));
    network.teardown().unwrap();
    private.reach_soon(at(INTERNET, &outside));
}

#[test]
fn root_policy_denies_ranges_with_exceptions_and_opens_host_ports_to_one_group() {
    if !granted("root_policy_denies_ranges_with_exceptions_and_opens_host_ports_to_one_group") {
        return;
    }
    let host = Host::new();
    let private = host.ns.second_interface("priv0");
    let network = host.open(options(&[])).unwrap();
    let _servers = [5432, 6379, 22].map(|port| private.listen(&format!("0.0.0.0:{port}")));
    let on_host = host.ns.listen("0.0.0.0:9000");
    let outside = host.internet.listen("0.0.0.0:0");
    let to = |text: &str| text.parse().unwrap();
    // An exception for the subnet of jobs must not open other jobs.
    let grants =
        Grants { allow: vec![to("10.98.0.2:5432"), to("100.100.7.0/24")], host_ports: vec![HostPort::Tcp(9000)] };
    let groups = [("shop".to_owned(), grants)].into();
    network.restrict(Access { deny: vec![to("10.0.0.0/8")], allow: vec![to("10.98.0.2:6379")], groups }).unwrap();
    let shop = Namespace::new();
    let blog = Namespace::new();
    network.attach(&job(1), "shop", shop.holder).unwrap();
    let blog_place = network.attach(&job(2), "blog", blog.holder).unwrap();
    let port = |port| SocketAddr::from((PRIVATE, port));
    for to in [port(5432), port(6379), at(HOST, &on_host), at(Ipv4Addr::new(100, 100, 7, 1), &on_host)] {
        shop.reach_soon(to);
    }
    blog.reach_soon(port(6379));
    blog.reach_soon(at(INTERNET, &outside));
    shop.cannot_reach(port(22));
    shop.cannot_reach(at(blog_place.ip, &blog.listen("0.0.0.0:0")));
    blog.cannot_reach(port(5432));
    blog.cannot_reach(at(HOST, &on_host));
    network.detach(&job(1)).unwrap();
    assert!(!host.ns.tool("nft list table inet slipway").contains("9000"), "the next job at that address gets nothing");
    network.restrict(Access::default()).unwrap();
    blog.reach_soon(port(22));
}

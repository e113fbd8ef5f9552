//! Beside other firewalls: exemptions, their removal, and probes that name the rule in the way.

use std::net::UdpSocket;

use host_types::network::{Probe, ProbeOutcome};
use net::{Network, ProbeTargets};
use testkit::root::granted;

use crate::world::{HOST, Host, Hosts, INTERNET, Namespace, PRIVATE, at, job, options};

const RULES: &str = "nft -s list ruleset 2>/dev/null; iptables-legacy -S; iptables-nft -S 2>/dev/null";

fn nft(chains: &str) -> String {
    format!("nft 'table inet other {{ {chains} }}'")
}

#[test]
fn root_jobs_pass_other_firewalls_and_nothing_else_does() {
    if !granted("root_jobs_pass_other_firewalls_and_nothing_else_does") {
        return;
    }
    let chain = |hook: &str, rest: &str| format!("chain c{hook} {{ type filter hook {hook} priority 0; {rest} }};");
    let mut firewalls = vec![
        nft(&["input", "forward", "output"].map(|hook| chain(hook, "policy drop;")).concat()),
        nft(&["input", "forward"].map(|hook| chain(hook, "ct state vmap { invalid : drop }; log; reject;")).concat()),
        nft(&chain("input", "iifname != tailscale0 ip saddr 100.64.0.0/10 drop; tcp dport 80 drop;")),
    ];
    for iptables in ["iptables-nft", "iptables-legacy"] {
        firewalls.push(format!("{iptables} -P FORWARD DROP; {iptables} -P INPUT DROP"));
        firewalls.push(format!(
            "{iptables} -N DOCKER-USER; {iptables} -A DOCKER-USER -j RETURN; {iptables} -I FORWARD -j DOCKER-USER
             {iptables} -P FORWARD DROP; {iptables} -A INPUT -j REJECT"
        ));
    }
    for firewall in firewalls {
        let host = Host::new();
        host.ns.sh(&firewall);
        let before = host.ns.sh(RULES);
        let network = host.open(options(&[80])).unwrap();
        let inside = Namespace::new();
        let place = network.attach(&job(1), "app", inside.holder).unwrap();
        let router = host.ns.listen("0.0.0.0:80");
        let closed = host.ns.listen("0.0.0.0:0");
        let outside = host.internet.listen("0.0.0.0:0");
        let app = inside.listen("0.0.0.0:0");
        inside.reach_soon(at(INTERNET, &outside));
        inside.reach_soon(at(HOST, &router));
        host.ns.reach_soon(at(place.ip, &app));
        inside.cannot_reach(at(HOST, &closed));
        host.internet.cannot_reach(at(HOST, &router));
        // iptables refuses a table with a rule that it cannot read.
        host.ns.tool("iptables-nft -S");
        assert!(host.ns.sh(RULES).contains("slipway:local"), "{firewall}");
        network.teardown().unwrap();
        assert_eq!(host.ns.sh(RULES), before, "{firewall}");
    }
}

#[test]
fn root_containers_of_docker_stay_closed_to_jobs() {
    if !granted("root_containers_of_docker_stay_closed_to_jobs") {
        return;
    }
    let host = Host::new();
    let container = host.ns.second_interface("docker0");
    host.ns.write("net/ipv4/ip_forward", "1");
    host.ns.sh("iptables-nft -P FORWARD DROP; iptables-nft -A FORWARD -i docker0 -j ACCEPT");
    let network = host.open(options(&[])).unwrap();
    let inside = Namespace::new();
    network.attach(&job(1), "app", inside.holder).unwrap();
    inside.reach_soon(at(INTERNET, &host.internet.listen("0.0.0.0:0")));
    inside.cannot_reach(at(PRIVATE, &container.listen("0.0.0.0:0")));
}

/// Probe with a resolver that echoes.
fn probe(host: &Namespace, network: &Network, targets: &ProbeTargets) -> Vec<Probe> {
    let gateway = network.gateway();
    let resolver = host.run(move || UdpSocket::bind((gateway, 53)).unwrap());
    resolver.set_nonblocking(true).unwrap();
    let network = network.clone();
    let targets = targets.clone();
    std::thread::scope(|scope| {
        let probing = scope.spawn(|| host.run(move || network.probe(&targets).unwrap()));
        testkit::wait_until("the probes", std::time::Duration::from_secs(60), || {
            if let Ok((_, from)) = resolver.recv_from(&mut [0; 64]) {
                let _ = resolver.send_to(b"reply", from);
            }
            probing.is_finished().then_some(())
        });
        probing.join().unwrap()
    })
}

fn with(probes: &[Probe], outcome: ProbeOutcome) -> Vec<&str> {
    probes.iter().filter(|probe| probe.outcome == outcome).map(|probe| probe.name.as_str()).collect()
}

/// Block a probe, check that its cause is named, follow the advice, and check that it then passes.
fn blocked_and_advised(block: &str, name: &str, cause: &str) {
    let lan = Hosts::new(2);
    let networks = [0, 1].map(|n| lan.open(n, &[], lan.neighbours(n)));
    let host = &lan.hosts[0];
    let peer = networks[1].probe_listener().unwrap();
    let targets = ProbeTargets { outbound: None, peers: [("other".to_owned(), peer.address())].into() };
    host.sh(block);
    let probes = probe(host, &networks[0], &targets);
    let failed = probes.iter().find(|probe| probe.name == name && probe.outcome == ProbeOutcome::Failed);
    assert!(failed.is_some_and(|probe| probe.detail.contains(cause)), "{block}: {probes:#?}");
    probes.iter().flat_map(|probe| &probe.commands).for_each(|command| drop(host.sh(command)));
    let probes = probe(host, &networks[0], &targets);
    assert_eq!(
        with(&probes, ProbeOutcome::Passed),
        ["dns", "host-to-job", "outbound", "job-to-job"],
        "{block}: {probes:#?}"
    );
    networks[0].teardown().unwrap();
    assert!(!host.sh(RULES).contains("slipway"), "{}", host.sh(RULES));
}

#[test]
fn root_probes_name_the_rule_in_the_way_and_their_advice_works() {
    if !granted("root_probes_name_the_rule_in_the_way_and_their_advice_works") {
        return;
    }
    let rule = |hook: &str, rule: &str| nft(&format!("chain c {{ type filter hook {hook} priority 0; {rule}; }};"));
    let cases = [
        (
            rule("forward", "ip saddr 100.100.0.0/16 drop"),
            "outbound",
            "`ip saddr 100.100.0.0/16 drop` (handle 2) in chain c",
        ),
        (rule("forward", "tcp dport 443 reject"), "outbound", "tcp dport 443 reject"),
        (rule("prerouting", "udp dport 53 drop"), "dns", "of nftables table inet other"),
        (rule("postrouting", "ip daddr 100.100.0.0/24 drop"), "host-to-job", "ip daddr 100.100.0.0/24 drop"),
        (rule("input", "udp dport 7400 drop"), "job-to-job", "udp dport 7400 drop"),
        (
            "iptables-nft -A FORWARD -o up0 -j REJECT".to_owned(),
            "outbound",
            "chain FORWARD of nftables table ip filter",
        ),
        ("iptables-legacy -A FORWARD -o up0 -j DROP".to_owned(), "outbound", "`-A FORWARD -o up0 -j DROP`"),
    ];
    std::thread::scope(|scope| {
        for (block, name, cause) in &cases {
            scope.spawn(move || blocked_and_advised(block, name, cause));
        }
    });
}

#[test]
fn root_probes_do_not_blame_jobs_on_a_host_without_a_way_out() {
    if !granted("root_probes_do_not_blame_jobs_on_a_host_without_a_way_out") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let server = host.internet.listen("0.0.0.0:0");
    let configured = ProbeTargets { outbound: Some(at(INTERNET, &server).to_string()), ..ProbeTargets::default() };
    network.restrict(net::Access { deny: vec!["0.0.0.0/0".parse().unwrap()], ..net::Access::default() }).unwrap();
    assert_eq!(with(&probe(&host.ns, &network, &configured), ProbeOutcome::Passed), ["dns", "host-to-job", "outbound"]);
    host.internet.sh(&nft("chain c { type filter hook input priority 0; policy drop; };"));
    for (change, targets) in
        [("true", &configured), ("true", &Default::default()), ("ip route del default", &Default::default())]
    {
        host.ns.sh(change);
        let probes = probe(&host.ns, &network, targets);
        assert_eq!(
            (with(&probes, ProbeOutcome::Skipped), with(&probes, ProbeOutcome::Failed)),
            (vec!["outbound"], vec![])
        );
    }
    assert_eq!(host.ns.tool("nft list tables"), "table inet slipway\n");
    assert_eq!(host.ns.tool("ip -o link show master slipway0"), "");
}

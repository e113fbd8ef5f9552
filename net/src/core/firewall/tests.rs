use super::*;

fn policy() -> Policy {
    Policy {
        table: "slipway".into(),
        bridge: "slipway0".into(),
        subnet: "100.100.7.0/24".parse().unwrap(),
        dns_port: 53,
        host_ports: vec![80, 443],
        overlay: None,
        published: Vec::new(),
        interfaces: Interfaces::default(),
        access: JobAccess::default(),
    }
}

fn links() -> BTreeSet<Link> {
    let from = Ipv4Addr::new(100, 100, 7, 2);
    let link = |(last, port)| Link { from, to: SocketAddrV4::new(Ipv4Addr::new(100, 100, 8, last), port) };
    [(5, 8080), (6, 8080), (6, ANY_PORT)].map(link).into()
}

/// Without the marking chains, which `marks_cover_our_interfaces_and_ports_only` shows.
fn written(ops: &[Op]) -> String {
    let lines = ops.iter().map(|op| format!("{}\n", Written("slipway", op)));
    lines.filter(|line| !line.contains(" mark-")).collect()
}

#[test]
fn rules_in_force_are_these() {
    let expected = r#"add table inet slipway
delete table inet slipway
add table inet slipway
add set inet slipway links { type ipv4_addr . ipv4_addr . inet_service; }
add set inet slipway peers { type ipv4_addr . ipv4_addr; }
add element inet slipway links { 100.100.7.2 . 100.100.8.5 . 8080, 100.100.7.2 . 100.100.8.6 . 8080 }
add element inet slipway peers { 100.100.7.2 . 100.100.8.6 }
add chain inet slipway resolver-closed { type filter hook output priority filter; policy accept; }
add rule inet slipway resolver-closed oifname "slipway0" meta l4proto icmp @th,0,8 3 @th,8,8 3 @th,240,16 53 drop
add rule inet slipway resolver-closed oifname "slipway0" tcp sport 53 tcp sequence 0 tcp flags == rst | ack drop
add chain inet slipway job-to-job
add chain inet slipway job-to-host
add chain inet slipway job-out
add chain inet slipway job-in
add chain inet slipway prerouting { type filter hook prerouting priority filter; policy accept; }
add chain inet slipway input { type filter hook input priority filter; policy accept; }
add chain inet slipway forward { type filter hook forward priority filter; policy accept; }
add chain inet slipway postrouting { type nat hook postrouting priority srcnat; policy accept; }
add chain inet slipway published { type nat hook prerouting priority dstnat; policy accept; }
add chain inet slipway published-here { type nat hook output priority -100; policy accept; }
add rule inet slipway prerouting iifname "slipway0" ip daddr 100.100.7.0/24 ip daddr != 100.100.7.1 jump job-to-job
add rule inet slipway job-to-job ct state established,related accept
add rule inet slipway job-to-job ip saddr . ip daddr . tcp dport @links accept
add rule inet slipway job-to-job ip saddr . ip daddr @peers accept
add rule inet slipway job-to-job reject with icmpx admin-prohibited
add rule inet slipway input iifname "slipway0" jump job-to-host
add rule inet slipway input iifname != "slipway0" iifname != "lo" ip daddr 100.100.7.1 drop
add rule inet slipway job-to-host ct state established,related ct direction reply accept
add rule inet slipway job-to-host meta nfproto != ipv4 drop
add rule inet slipway job-to-host ip saddr != 100.100.7.0/24 drop
add rule inet slipway job-to-host ip daddr 100.100.7.1 udp dport 53 accept
add rule inet slipway job-to-host ip daddr 100.100.7.1 tcp dport 53 accept
add rule inet slipway job-to-host tcp dport 80 accept
add rule inet slipway job-to-host tcp dport 443 accept
add rule inet slipway job-to-host reject with icmpx admin-prohibited
add rule inet slipway forward iifname "slipway0" jump job-out
add rule inet slipway forward oifname "slipway0" jump job-in
add rule inet slipway job-out ct state established,related accept
add rule inet slipway job-out meta nfproto != ipv4 drop
add rule inet slipway job-out ip saddr != 100.100.7.0/24 drop
add rule inet slipway job-out ip saddr . ip daddr . tcp dport @links accept
add rule inet slipway job-out ip saddr . ip daddr @peers accept
add rule inet slipway job-out oifname "slipway0" reject with icmpx admin-prohibited
add rule inet slipway job-out ip daddr 169.254.0.0/16 reject with icmpx admin-prohibited
add rule inet slipway job-out ip daddr 168.63.129.16 tcp dport 80 reject with icmpx admin-prohibited
add rule inet slipway job-out ip daddr 168.63.129.16 tcp dport 32526 reject with icmpx admin-prohibited
add rule inet slipway job-out ip daddr 100.100.100.200 reject with icmpx admin-prohibited
add rule inet slipway job-out accept
add rule inet slipway job-in ct state established,related accept
add rule inet slipway job-in ct status dnat accept
add rule inet slipway job-in drop
add rule inet slipway postrouting ip saddr 100.100.7.0/24 oifname != "slipway0" masquerade
"#;
    assert_eq!(written(&replace(&policy(), &links())), expected);
}

#[test]
fn a_published_port_leads_to_its_job() {
    let published = vec![Published { port: 5432, to: SocketAddrV4::new(Ipv4Addr::new(100, 100, 7, 2), 5000) }];
    let alone = written(&replace(&policy(), &links()));
    let text = written(&replace(&Policy { published, ..policy() }, &links()));
    let added = text.strip_prefix(&alone).unwrap();
    let expected = r#"add rule inet slipway published iifname != "slipway0" fib daddr type local tcp dport 5432 dnat ip to 100.100.7.2:5000
add rule inet slipway published-here fib daddr type local ip daddr != 127.0.0.0/8 tcp dport 5432 dnat ip to 100.100.7.2:5000
"#;
    assert_eq!(added, expected);
}

/// The rules that an overlay adds, in their order.
#[test]
fn rules_between_hosts_are_these() {
    let neighbours = vec![Neighbour {
        subnet: "100.100.8.0/24".parse().unwrap(),
        addresses: vec![Ipv4Addr::new(10, 0, 0, 8), Ipv4Addr::new(192, 0, 2, 8)],
    }];
    let near = Near { link: "eth0".into(), subnets: vec![neighbours[0].subnet] };
    let overlay = Some(Overlay {
        link: "slipway0x".into(),
        port: 7400,
        neighbours,
        near,
        tunnels: Vec::new(),
        accepts_plain: true,
        host_port: None,
    });
    let alone = written(&replace(&policy(), &links()));
    let text = written(&replace(&Policy { overlay, ..policy() }, &links()));
    let added: Vec<&str> = text.lines().filter(|line| !alone.lines().any(|other| other == *line)).collect();
    let expected = r#"add chain inet slipway hosts
add chain inet slipway host-to-host
add chain inet slipway host-to-job
add chain inet slipway job-to-hosts
add rule inet slipway host-to-host ct state established,related accept
add rule inet slipway host-to-host meta l4proto icmp accept
add rule inet slipway host-to-host ip daddr 100.100.7.1 tcp dport 53 accept
add rule inet slipway host-to-host drop
add rule inet slipway input iifname "slipway0x" jump host-to-host
add rule inet slipway input iifname "eth0" ip saddr 100.100.8.0/24 jump host-to-host
add rule inet slipway job-in iifname "eth0" ip saddr 100.100.8.0/24 jump host-to-job
add rule inet slipway postrouting ip saddr 100.100.7.0/24 ip daddr 100.100.8.0/24 accept
add rule inet slipway input udp dport 7400 jump hosts
add rule inet slipway forward iifname "slipway0x" oifname != "slipway0" drop
add rule inet slipway job-in iifname "slipway0x" jump host-to-job
add rule inet slipway host-to-job ct state established,related accept
add rule inet slipway job-out ip saddr 100.100.7.0 drop
add rule inet slipway job-out oifname "slipway0x" reject with icmpx admin-prohibited
add rule inet slipway host-to-job ip saddr 100.100.8.0/24 accept
add rule inet slipway hosts ip saddr 10.0.0.8 accept
add rule inet slipway job-out ip daddr 10.0.0.8 jump job-to-hosts
add rule inet slipway hosts ip saddr 192.0.2.8 accept
add rule inet slipway job-out ip daddr 192.0.2.8 jump job-to-hosts
add rule inet slipway job-out ip daddr 100.100.8.0/24 reject with icmpx admin-prohibited
add rule inet slipway hosts drop
add rule inet slipway host-to-job drop
add rule inet slipway job-to-hosts tcp dport 80 accept
add rule inet slipway job-to-hosts tcp dport 443 accept
add rule inet slipway job-to-hosts reject with icmpx admin-prohibited
add rule inet slipway postrouting ip saddr 100.100.7.0/24 oifname != "slipway0" oifname != "slipway0x" masquerade"#;
    assert_eq!(added.join("\n"), expected);
}

#[test]
fn removal_is_valid_when_nothing_is_there() {
    assert_eq!(written(&remove()), "add table inet slipway\ndelete table inet slipway\n");
}

#[test]
fn every_jump_goes_to_a_chain_made_before_it() {
    let mut made = Vec::new();
    for op in replace(&policy(), &BTreeSet::new()) {
        match op {
            Op::AddChain(chain) => made.push(chain.name),
            Op::AddRule(rule) => {
                assert!(made.contains(&rule.chain), "{rule}");
                if let Verdict::Jump(target) = rule.then {
                    assert!(made.contains(&target), "{rule}");
                }
            }
            _ => {}
        }
    }
}

#[test]
fn chains_for_jobs_end_with_a_verdict_for_every_packet() {
    let rules = rules(&policy());
    for chain in ["job-to-job", "job-to-host", "job-out", "job-in"] {
        let last = rules.iter().rfind(|rule| rule.chain == chain).unwrap();
        assert!(last.when.is_empty(), "{chain} falls through: {last}");
    }
}

fn with_overlay() -> Policy {
    let neighbour =
        Neighbour { subnet: "100.100.8.0/24".parse().unwrap(), addresses: vec![Ipv4Addr::new(10, 0, 0, 8)] };
    let overlay = Overlay {
        link: "slipway0x".into(),
        port: 7400,
        neighbours: vec![neighbour],
        near: Near::default(),
        tunnels: Vec::new(),
        accepts_plain: true,
        host_port: None,
    };
    Policy { overlay: Some(overlay), ..policy() }
}

#[test]
fn marks_cover_our_interfaces_and_ports_only() {
    let interfaces = Interfaces { docker: vec!["docker0".into()], ..Interfaces::default() };
    let rules = marks::rules(&Policy { interfaces, ..with_overlay() });
    let text: Vec<String> =
        rules.iter().map(|rule| rule.to_string().replace("meta mark set meta mark & 0x00ffffff ^ ", "")).collect();
    let expected = r#"mark-forward oifname "docker0" accept
mark-forward iifname "slipway0" 0x53000000
mark-forward oifname "slipway0" 0x53000000
mark-input iifname "slipway0" 0x52000000
mark-output oifname "slipway0" 0x52000000
mark-input iifname "slipway0x" 0x52000000
mark-output oifname "slipway0x" 0x52000000
mark-input udp dport 7400 jump mark-from-hosts
mark-output udp dport 7400 jump mark-to-hosts
mark-input tcp dport 7400 jump mark-from-hosts
mark-output tcp dport 7400 jump mark-to-hosts
mark-input tcp dport 7401 jump mark-from-hosts
mark-output tcp dport 7401 jump mark-to-hosts
mark-from-hosts ip saddr 10.0.0.8 0x53000000
mark-to-hosts ip daddr 10.0.0.8 0x53000000"#;
    assert_eq!(text.join("\n"), expected);
}

#[test]
fn the_ports_of_the_cluster_are_never_opened_to_a_job() {
    let host_ports = ["7400/udp", "7400", "7401", "7402"].map(|port| port.parse().unwrap()).to_vec();
    let jobs = [(Ipv4Addr::new(100, 100, 7, 2), Grants { host_ports, ..Grants::default() })].into();
    let policy = Policy { access: JobAccess { jobs, ..JobAccess::default() }, ..with_overlay() };
    let opened: Vec<String> = access::host_ports(&policy, "job-to-host").iter().map(Rule::to_string).collect();
    assert_eq!(opened, ["job-to-host ip saddr 100.100.7.2 tcp dport 7402 accept"]);
}

#[test]
fn without_the_plain_transport_other_hosts_are_reached_only_through_tunnels() {
    let mut policy = with_overlay();
    let overlay = policy.overlay.as_mut().unwrap();
    overlay.tunnels = vec!["slipway0a".into()];
    overlay.accepts_plain = false;
    let text = written(&replace(&policy, &links()));
    let added: Vec<&str> = text.lines().filter(|line| line.contains("encrypted-")).collect();
    let expected = r#"add chain inet slipway encrypted-in { type filter hook prerouting priority filter; policy accept; }
add rule inet slipway encrypted-in iifname "slipway0a" accept
add rule inet slipway encrypted-in iifname "slipway0" accept
add rule inet slipway encrypted-in ip saddr 100.100.8.0/24 drop
add chain inet slipway encrypted-forward { type filter hook forward priority filter; policy accept; }
add rule inet slipway encrypted-forward oifname "slipway0a" accept
add rule inet slipway encrypted-forward oifname "slipway0" accept
add rule inet slipway encrypted-forward ip daddr 100.100.8.0/24 drop
add chain inet slipway encrypted-out { type filter hook output priority filter; policy accept; }
add rule inet slipway encrypted-out oifname "slipway0a" accept
add rule inet slipway encrypted-out oifname "slipway0" accept
add rule inet slipway encrypted-out ip daddr 100.100.8.0/24 drop"#;
    assert_eq!(added.join("\n"), expected);
    // A tunnel is filtered and exempted as VXLAN is.
    for rule in text.lines().filter(|line| line.contains("slipway0x") && !line.contains("masquerade")) {
        assert!(text.contains(&rule.replace("slipway0x", "slipway0a")), "{rule}");
    }
    let marks: Vec<String> = marks::rules(&policy).iter().map(Rule::to_string).collect();
    for rule in ["mark-input udp dport 7401 jump mark-from-hosts", "mark-output udp dport 7402 jump mark-to-hosts"] {
        assert!(marks.iter().any(|mark| mark == rule), "{marks:?}");
    }
}

use super::*;

fn stock() -> Machine {
    Machine {
        kernel: "6.12.48+deb13-cloud-amd64".to_owned(),
        missing_modules: Vec::new(),
        has_mirror: true,
        is_ipv6_only: false,
        has_ipv6_address: false,
        memory_bytes: Some(850 << 20),
        missing_programs: Vec::new(),
        missing_controllers: Vec::new(),
        has_user_namespaces: true,
        is_dns_port_taken: false,
        data_dir: "/var/lib/slipway".to_owned(),
        is_data_on_overlay: false,
        disk_free_bytes: Some(20 << 30),
    }
}

fn report(machine: &Machine, purpose: Purpose) -> String {
    check(machine, purpose)
        .iter()
        .map(|found| format!("{:?}: {}; {}\n", found.severity, found.problem, found.fix))
        .collect()
}

#[test]
fn each_problem_is_named_with_its_fix() {
    assert_eq!(report(&stock(), Purpose::Init), "");
    let cases = [
        (
            Machine { kernel: "5.15.0-91-generic".to_owned(), ..stock() },
            "Linux 5.15.0-91-generic is older than 5.19; install",
        ),
        (Machine { memory_bytes: Some(460 << 20), ..stock() }, "it has 460 MiB of memory"),
        (Machine { missing_controllers: vec!["memory"], ..stock() }, "cgroup controllers are missing: memory"),
        (Machine { missing_modules: vec!["veth", "vxlan"], ..stock() }, "kernel modules are missing: veth; "),
        (Machine { has_user_namespaces: false, ..stock() }, "user namespaces are disabled; sysctl"),
        (Machine { is_dns_port_taken: true, ..stock() }, "another DNS server has port 53"),
        (Machine { is_data_on_overlay: true, ..stock() }, "/var/lib/slipway is on overlayfs"),
        (
            Machine {
                missing_programs: vec![("setpriv", "util-linux"), ("tar", "tar"), ("unshare", "util-linux")],
                ..stock()
            },
            "programs that make stack layers are missing: setpriv, tar, unshare; install the packages tar, util-linux\n",
        ),
    ];
    for (machine, expected) in cases {
        let report = report(&machine, Purpose::Init);
        assert!(report.starts_with(&format!("Error: {expected}")) && report.lines().count() == 1, "{report}");
    }
}

#[test]
fn machine_that_cannot_make_layers_may_join_but_not_found_a_cluster() {
    let severities =
        |machine: Machine| [Purpose::Init, Purpose::Join].map(|purpose| check(&machine, purpose)[0].severity);
    assert_eq!(severities(Machine { has_mirror: false, ..stock() }), [Severity::Error, Severity::Warning]);
    assert_eq!(severities(Machine { is_ipv6_only: true, ..stock() }), [Severity::Warning; 2]);
    assert_eq!(severities(Machine { has_ipv6_address: true, ..stock() }), [Severity::Warning; 2]);
}

#[test]
fn modules_are_missing_only_if_both_lists_lack_them() {
    let builtin = "kernel/net/bridge/bridge.ko\nkernel/fs/overlayfs/overlay.ko\n".to_owned();
    let loadable = "kernel/net/nf_tables.ko.zst:\nkernel/net/nft_masq.ko.zst: x\nkernel/veth.ko.xz:\n".to_owned();
    assert_eq!(missing_modules(&[builtin, loadable.clone()]), ["vxlan"]);
    assert!(missing_modules(&[String::new(), loadable]).is_empty());
}

fn routes(all: &[(&str, &str)]) -> Vec<HostRoute> {
    let route =
        |(to, name): &(&str, &str)| HostRoute { destination: to.parse().unwrap(), interface: Some((*name).to_owned()) };
    in_use(all.iter().map(route).collect(), "slipway0")
}

#[test]
fn default_subnet_avoids_the_routes_of_the_machine() {
    let chosen = |all: &[(&str, &str)]| choose_subnet(&routes(all)).map(|subnet| subnet.to_string()).ok();
    let ignored =
        [("0.0.0.0/0", "eth0"), ("0.0.0.0/1", "tun0"), ("10.213.0.0/24", "slipway0"), ("10.213.1.0/24", "slipway0x")];
    assert_eq!(chosen(&ignored).as_deref(), Some("10.213.0.0/24"));
    assert_eq!(chosen(&[("10.213.200.7/32", "wg0")]).as_deref(), Some("10.183.0.0/24"));
    assert_eq!(chosen(&[("10.0.0.0/8", "eth1")]).as_deref(), Some("172.29.0.0/24"));
    assert_eq!(chosen(&[("10.0.0.0/8", "eth1"), ("172.16.0.0/12", "eth1")]), None);
}

#[test]
fn chosen_subnet_is_refused_with_the_route_in_its_way() {
    let routes = routes(&[("10.98.0.0/16", "priv0")]);
    let error = refuse_overlap("10.98.7.0/24".parse().unwrap(), &routes).unwrap_err();
    assert_eq!(error.message, "subnet 10.98.7.0/24 overlaps the route to 10.98.0.0/16 through priv0");
    assert!(error.advice().contains("--subnet 10.213.0.0/24"));
    assert!(refuse_overlap("10.99.0.0/24".parse().unwrap(), &routes).is_ok());
}

use super::*;
use crate::delay::Delay;

const LIMIT: Duration = Duration::from_secs(30);

/// A host's network without a host, removed when dropped.
struct Bare(Net);

impl Bare {
    fn new(name: &str) -> Bare {
        Bare(Net::new(&format!("swn{}{name}", std::process::id() % 100_000), 200))
    }
}

impl Drop for Bare {
    fn drop(&mut self) {
        let _ = sh("bash", &["-c", &self.0.removal()]);
    }
}

/// Everything that decides how the outer machine routes, apart from the routes that confine test hosts.
fn outer_routing() -> Vec<String> {
    let script = "ip -4 rule; ip -4 route show table all; ip -o link | cut -d: -f2; nft list tables; \
                  grep . /proc/sys/net/ipv4/conf/*/forwarding";
    let text = sh("sh", &["-ec", script]).ok();
    text.lines().filter(|line| !line.starts_with("unreachable 198.18.0.0/15 ")).map(str::to_owned).collect()
}

/// Send a datagram and receive it; gives the time that it took.
fn deliver(from: &Net, to: &Net) -> Duration {
    let receiver = to.udp().unwrap();
    receiver.set_read_timeout(Some(LIMIT)).unwrap();
    let sender = from.udp().unwrap();
    let start = os::clock::now();
    sender.send_to(b"x", (to.address(), receiver.local_addr().unwrap().port())).unwrap();
    let (_, source) = receiver.recv_from(&mut [0]).unwrap();
    assert_eq!(source.ip(), from.address(), "traffic between hosts is not masqueraded");
    os::clock::now().since(start)
}

fn received_by_tun(net: &Net) -> u64 {
    let link = net.at_gateway("ip", &["-j", "-s", "link", "show", &format!("slow{}", net.serial)]).ok();
    serde_json::from_str::<serde_json::Value>(&link).unwrap()[0]["stats64"]["rx"]["packets"].as_u64().unwrap()
}

#[test]
fn root_hosts_and_delay_leave_the_outer_routing_alone() {
    if !testkit::root::granted("root_hosts_and_delay_leave_the_outer_routing_alone") {
        return;
    }
    let before = outer_routing();
    let one = Bare::new("a");
    let other = Bare::new("b");
    assert_ne!(one.0.address(), other.0.address(), "both asked for the same number");
    let time = Duration::from_millis(50);
    let delay = Delay::new(&other.0, time);
    assert!(deliver(&one.0, &other.0) >= time);
    assert!(received_by_tun(&other.0) >= 1);
    let route = |net: &Net| net.at_gateway("ip", &["route", "get", &net.address().to_string()]).ok();
    assert!(route(&other.0).contains("dev slow") && route(&one.0).contains("dev host"), "only one host is delayed");
    assert_eq!(outer_routing(), before);
    drop(delay);
    assert!(route(&other.0).contains("dev host"));
    let _ = deliver(&one.0, &other.0);
}

#[test]
fn root_vanished_host_has_no_route_out() {
    if !testkit::root::granted("root_vanished_host_has_no_route_out") {
        return;
    }
    let stays = Bare::new("c");
    let vanished = Bare::new("d").0.address().to_string();
    let lookup = |address: &str| stays.0.at_gateway("ip", &["route", "get", address]);
    // Another test may have taken the number since; 198.19.0.2 is never a host's.
    assert!(!lookup(&vanished).stdout.contains("uplink"));
    for address in ["198.19.0.2", "100.100.3.7", "169.254.0.9"] {
        assert!(lookup(address).failed().contains("No route to host"), "{address}");
    }
    assert!(lookup("203.0.113.1").ok().contains("dev uplink"));
    assert!(sh("ip", &["route", "get", "198.19.0.2"]).failed().contains("No route to host"));
}

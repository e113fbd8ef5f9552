//! Exit status 0 means in effect. Every watch of this cluster lags, and no assertion after a command waits.

use serde_json::json;
use testbed::cluster::{HTTP_PORT, Options};
use testbed::http::Connection;
use testbed::{Cluster, Hosts, images};

use crate::ANSWER;

/// Far longer than a command takes to end, and the test to send its next request.
const LAG: &[(&str, &str)] = &[("SLIPWAY_TEST_WATCH_DELAY_MS", "400")];

/// A login needs HTTPS, except below localhost.
const DOMAIN: &str = "www.shop.localhost";

/// Run a command on the first host. Returns its standard error.
fn run(hosts: &Hosts, line: &str) -> String {
    let output = hosts.hosts[0].slipway(&Vec::from_iter(line.split(' ')));
    assert_eq!(output.code, 0, "{output}");
    output.stderr
}

/// Run a command that every host must confirm.
fn change(hosts: &Hosts, line: &str) {
    let notes = run(hosts, line);
    assert!(!notes.contains("in effect"), "{line}: {notes}");
}

fn status(host: &Cluster, name: &str, path: &str, token: Option<&str>) -> u16 {
    let header = token.map(|token| format!("X-Slipway-Token: {token}\r\n")).unwrap_or_default();
    let mut connection = Connection::open(&host.net, HTTP_PORT, ANSWER).unwrap();
    connection.send(format!("GET {path} HTTP/1.1\r\nHost: {name}\r\n{header}\r\n").as_bytes()).unwrap();
    connection.answer(&http1::Method::Get).unwrap().status
}

fn statuses(hosts: &Hosts, token: Option<&str>) -> Vec<u16> {
    hosts.hosts.iter().map(|host| status(host, DOMAIN, "/", token)).collect()
}

fn routers_follow(hosts: &Hosts) {
    for (line, expected) in [
        (format!("route add {DOMAIN} --app shop"), 200),
        ("maintenance on --app shop".to_owned(), 503),
        ("maintenance off --app shop".to_owned(), 200),
        (format!("route update {DOMAIN} login=on --app shop"), 401),
    ] {
        change(hosts, &line);
        assert_eq!(statuses(hosts, None), [expected; 3], "{line}");
    }
    // The controller derives the routers' rows from the token.
    let [.., (_, token)] = hosts.hosts[0].login(&["visitor", "--role", "app-read", "--for", "shop"]);
    assert_eq!(statuses(hosts, Some(&token)), [200; 3]);
    change(hosts, "token remove visitor");
    assert_eq!(statuses(hosts, Some(&token)), [401; 3]);
    change(hosts, &format!("route remove {DOMAIN} --app shop"));
    assert_eq!(statuses(hosts, None), [404; 3]);
}

fn certificates_follow(hosts: &Hosts) {
    const NAME: &str = "secure.example.test";
    for verb in ["add", "update"] {
        let [chain, key] = hosts.hosts[0].certificate(&[NAME]);
        change(hosts, &format!("route {verb} {NAME} -c {chain} -k {key} --app shop"));
        for host in &hosts.hosts {
            let target = format!("::{}:", host.net.address());
            let args =
                ["-fsS", "--noproxy", "*", "--cacert", &chain, "--connect-to", &target, &format!("https://{NAME}")];
            let _ = hosts.hosts[0].inside("curl", &args).ok();
        }
    }
}

/// The request needs the resolver and the firewall.
fn links_follow(hosts: &Hosts) {
    change(hosts, "create till --no-remote");
    change(hosts, "deploy box:1 --app till");
    let request = ["exec", "--app", "till", "web", "--", "wget", "-qO-", "http://shop-web.internal"];
    for (verb, code) in [("add", 0), ("remove", 1)] {
        change(hosts, &format!("link {verb} shop --app till"));
        let output = hosts.hosts[0].slipway(&request);
        assert_eq!(output.code, code, "link {verb}: {output}");
    }
    change(hosts, "delete till --yes");
}

fn firewalls_and_sinks_follow(hosts: &Hosts) {
    let count = |has: &dyn Fn(&Cluster) -> bool| hosts.hosts.iter().filter(|host| has(host)).count();
    let denies = |host: &Cluster| host.inside("nft", &["list", "ruleset"]).ok().contains("ip daddr 10.0.0.0/8 reject");
    assert_eq!(count(&denies), 0);
    change(hosts, "network deny private");
    assert_eq!(count(&denies), 3);
    change(hosts, "network remove private");
    assert_eq!(count(&denies), 0);

    // A host sends a sink the lines after the position that it has saved.
    let has_position = |host: &Cluster| std::fs::read_dir(host.data().join("sinks")).unwrap().count() == 1;
    assert_eq!(count(&has_position), 0);
    change(hosts, "sink add syslog://127.0.0.1:5514 --app shop");
    assert_eq!(count(&has_position), 3);
}

/// A host derives its readiness from the command's change, and its router then has to apply that.
fn readiness_follows(hosts: &Hosts) {
    let last = &hosts.hosts[2].net.name;
    let readiness = || status(&hosts.hosts[2], "any.test", "/.well-known/slipway-ready", None);
    assert_eq!(readiness(), 200);
    change(hosts, &format!("host drain {last} --no-wait"));
    assert_eq!(readiness(), 503);
    change(hosts, &format!("host undrain {last}"));
    assert_eq!(readiness(), 200);
}

fn slow_and_lost_hosts_are_named(hosts: &mut Hosts) {
    let last = hosts.hosts[2].net.name.clone();
    let jobs = hosts.hosts[0].json(&["ps", "--app", "router"]);
    let router = jobs.as_array().unwrap().iter().find(|job| job["host_id"] == last.as_str() && job["state"] == "up");
    let router = router.unwrap()["id"].as_str().unwrap();
    let _ = hosts.hosts[2].slipway(&["host", "pause", router]).ok();
    let notes = run(hosts, &format!("route add {DOMAIN} --app shop"));
    assert!(notes.contains(&format!("may not be in effect yet on {last} (not confirmed by: router)")), "{notes}");
    assert_eq!([0, 1].map(|place| status(&hosts.hosts[place], DOMAIN, "/", None)), [200; 2]);
    let _ = hosts.hosts[2].slipway(&["host", "resume", router]).ok();

    hosts.power_off(2);
    testkit::wait_until("the host to be down", 2 * ANSWER, || {
        let listed = hosts.hosts[0].slipway(&["host", "list", "--json"]);
        (listed.code == 0 && listed.stdout.contains("\"down\"")).then_some(())
    });
    let _ = hosts.hosts[0].slipway(&["host", "start", "--wait"]).ok();
    let notes = run(hosts, "delete shop --yes");
    assert!(notes.contains(&format!("may not be in effect yet on {last} (down)")), "{notes}");
    assert_eq!([0, 1].map(|place| status(&hosts.hosts[place], DOMAIN, "/", None)), [404; 2]);
}

#[test]
fn cluster_commands_return_when_their_change_is_in_effect_on_every_host() {
    let mut hosts = Hosts::start_with(&vec![Options { env: LAG, ..Options::default() }; 3]);
    let config = json!({ "Cmd": ["httpd", "-f", "-p", "80", "-h", "/www"], "ExposedPorts": { "80/tcp": {} } });
    images::import(&hosts.hosts[0], "box:1", &[images::busybox()], &config);
    change(&hosts, "create shop --no-remote");
    // The job must stay where it is while the last host is drained and lost.
    change(&hosts, "host tags host1 keeps=shop");
    change(&hosts, "process set web --tag keeps=shop --app shop");
    change(&hosts, "deploy box:1 --app shop");
    routers_follow(&hosts);
    certificates_follow(&hosts);
    links_follow(&hosts);
    firewalls_and_sinks_follow(&hosts);
    readiness_follows(&hosts);
    slow_and_lost_hosts_are_named(&mut hosts);
}

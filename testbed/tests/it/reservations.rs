//! Hosts that are kept for builds or for datastores.

use std::collections::BTreeSet;
use std::time::Duration;

use testbed::cluster::Options;
use testbed::{App, Cluster, Hosts};
use testkit::wait_until;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The hosts of an app's builds, ended or not, and those of its other jobs that are up.
fn places(host: &Cluster) -> [BTreeSet<String>; 2] {
    let all = host.json(&["ps", "--all", "--app", "site"]);
    let of = |is_meant: &dyn Fn(&serde_json::Value) -> bool| {
        let jobs = all.as_array().unwrap().iter().filter(|job| is_meant(job));
        jobs.filter_map(|job| job["host_id"].as_str().map(str::to_owned)).collect()
    };
    [of(&|job| job["type"] == "build"), of(&|job| job["type"] != "build" && job["state"] != "down")]
}

fn set(hosts: &[&String]) -> BTreeSet<String> {
    hosts.iter().map(|host| (*host).clone()).collect()
}

#[test]
fn cluster_keeps_builds_on_their_host_and_apps_off_it_through_a_drain_and_a_restore() {
    if !testkit::root::granted("cluster_keeps_builds_on_their_host_and_apps_off_it_through_a_drain_and_a_restore") {
        return;
    }
    let hosts = Hosts::start(3);
    let (host, [builder, second, third]) = (&hosts.hosts[0], [0, 1, 2].map(|at| hosts.name(at)));
    let run = |words: &str| host.slipway(&Vec::from_iter(words.split(' ')));
    assert!(run("host tags host1 reserved-for=build").failed().contains("list builds, datastores or app:NAME"));
    assert!(run("host tags host1 reserved-for=app:site").failed().contains("there is no app"));
    let said = run("host tags host1 reserved-for=builds").to_string();
    assert!(said.contains("new builds go only to host1"), "{said}");
    let app = App::from_files(host, "site", &[("index.html", "0")]);
    for round in 1..=3 {
        app.change(&[("index.html", &round.to_string())]);
        app.deploy(&[]);
    }
    let _ = run("scale --app site web=3").ok();
    assert_eq!(places(host), [set(&[&builder]), set(&[&second, &third])]);
    let _ = run(&format!("host drain {second}")).ok();
    assert_eq!(places(host), [set(&[&builder]), set(&[&third])]);
    assert!(run(&format!("host drain {third}")).failed().contains("reservations leave site/web no other host"));
    let _ = run(&format!("host undrain {second}")).ok();
    let refused = run("volume create data --host host1 --app site").failed();
    assert!(refused.contains("host_reserved"), "{refused}");

    // A datastore goes to its host, and has one member because there is only one.
    let said = run(&format!("host tags {second} reserved-for=datastores,app:site")).to_string();
    assert!(said.contains("reserved-for=app:site,datastores") && said.contains("no failover"), "{said}");
    let _ = run("resource add redis --app site").ok();
    let store = store_client::StoreClient::new(&api::paths::store_socket(&host.path("run")));
    let seats = api::datastore::views(&store).unwrap().remove(0).wanted.seats;
    assert_eq!(Vec::from_iter(seats.values().map(|seat| seat.host.to_string())), [second.as_str()]);
    let file = host.path("backup.tar");
    let _ = host.slipway(&["backup", "--file", file.to_str().unwrap()]).ok();

    // A build waits for its host, until the operator lets it fall back.
    let _ = run("host drain host1").ok();
    app.change(&[("index.html", "4")]);
    std::thread::scope(|scope| {
        let push = scope.spawn(|| app.push());
        wait_until("the build to wait", TIMEOUT, || {
            run("ps --all --json --app site").stdout.contains("host_reserved").then_some(())
        });
        assert_eq!(places(host)[0], set(&[&builder]));
        let _ = run("host tags host1 reserved-fallback=true").ok();
        assert_eq!(push.join().unwrap().code, 0);
    });
    assert_eq!(places(host)[0], set(&[&builder, &third]));

    // The new cluster has a host1, but no host with the name of the second.
    let new = Hosts::start_with(&[Options::default(), Options::default()]);
    let (host, other) = (&new.hosts[0], new.name(1));
    let restored = host.slipway(&["restore", "--file", file.to_str().unwrap()]);
    assert!(restored.to_string().contains(&format!("{second} was reserved, and is not in this cluster")), "{restored}");
    let _ = host.wait_answer("site", TIMEOUT);
    let source = host.path("source");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("index.html"), "5").unwrap();
    let _ = host.slipway(&["deploy", source.to_str().unwrap(), "--app", "site"]).ok();
    assert_eq!(places(host), [set(&[&builder]), set(&[&other])]);
}

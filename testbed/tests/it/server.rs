//! The installed package under systemd, and hosts that shut down.

use std::path::Path;

use testbed::load::Load;
use testbed::scenario::deploys::release_app;
use testbed::server::journey::{self, Options};
use testbed::server::{self, Container, Init, Laptop};
use testbed::{Cluster, Hosts, shell};
use testkit::TempDir;

use crate::ANSWER;

#[test]
fn cluster_lives_under_systemd_from_install_to_purge() {
    let srv = TempDir::new("swt-srv");
    server::stage_releases(&shell::binary(), srv.path());
    // The host makes those that are missing.
    let layers = ["run", "git", "static", "python", "installer", "build", "pgbouncer", "postgresql-18"];
    Cluster::copy_layers(&layers, &srv.path().join("stack"));
    let mut container = Container::boot(Path::new("/"), srv.path(), Init::Systemd);
    let laptop = Laptop::default();
    laptop.plug_into(&container.net);
    journey::run(
        &mut container,
        &laptop,
        Options { system: server::System::Debian, data_dir: "/srv/slipway", app: None, skipped: &[] },
    );
}

fn state_of(observer: &Cluster, host: &str) -> String {
    let hosts = observer.json(&["host", "list"]);
    let record = hosts.as_array().unwrap().iter().find(|record| record["id"] == host).unwrap();
    record["state"].as_str().unwrap().to_owned()
}

#[test]
fn cluster_host_hands_over_when_it_shuts_down_and_takes_jobs_when_it_is_back() {
    let mut hosts = Hosts::start(3);
    let app = release_app(&hosts.hosts[0], "shop");
    let _ = app.slipway_here(&["scale", "web=1"]).ok();
    let jobs = hosts.hosts[0].json(&["ps", "--app", "shop"]);
    let name = jobs.as_array().unwrap().iter().find(|job| job["state"] == "up").unwrap()["host_id"]
        .as_str()
        .unwrap()
        .to_owned();
    let leaving = hosts.place(&name);
    let staying = (leaving + 1) % 3;
    let _ = hosts.hosts[staying].wait_answer("shop", ANSWER);

    // The app's only job is on the host that goes down.
    let load = Load::start(&hosts.hosts[staying].net, 80, "shop.slipway.localhost", 4, 50);
    let stopped = hosts.hosts[leaving].slipway(&["host", "stop", "--drain"]);
    let report = load.stop();
    assert!(stopped.code == 0 && stopped.stderr.contains("jobs handed over"), "{stopped}");
    assert!(report.failed() == 0 && report.requests > 0, "{report:?}");

    // Its list of hosts is only a cache.
    std::fs::write(hosts.hosts[leaving].data().join("hosts.json"), "").unwrap();
    let _ = hosts.hosts[leaving].slipway(&["host", "start", "--wait"]).ok();
    assert_eq!(state_of(&hosts.hosts[staying], &name), "up");
    let _ = hosts.hosts[leaving].wait_answer("shop", ANSWER);

    // An operator's drain outlasts a reboot.
    let _ = hosts.hosts[staying].slipway(&["host", "drain", &name]).ok();
    let _ = hosts.hosts[leaving].slipway(&["host", "stop", "--drain"]).ok();
    let _ = hosts.hosts[leaving].slipway(&["host", "start"]).ok();
    assert_eq!(state_of(&hosts.hosts[staying], &name), "draining");

    // The last host has no quorum, and does not wait for routers that can learn nothing.
    let last = hosts.place(hosts.hosts[0].json(&["ps", "--app", "shop"])[0]["host_id"].as_str().unwrap());
    for other in (0..3).filter(|other| *other != last) {
        let _ = hosts.hosts[other].slipway(&["host", "stop"]).ok();
    }
    let stopped = hosts.hosts[last].slipway(&["host", "stop", "--drain"]);
    assert!(stopped.code == 0 && stopped.stderr.contains("not waiting for routers to drain"), "{stopped}");
    hosts.purge();
}

//! Nothing fails while a daemon restarts or a system app is replaced.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use store_client::StoreClient;
use testbed::cluster::{HTTP_PORT, Options, SSH_PORT};
use testbed::load::Load;
use testbed::scenario::pg::{self, Database, PATIENCE};
use testbed::scenario::upgrades;
use testbed::{App, Cluster, Hosts};
use testkit::wait_until;
use types::datastore::View;

const FILES: [(&str, &str); 2] =
    [("Procfile", "web: exec python3 app.py"), ("app.py", include_str!("../apps/restarts/app.py"))];

/// The app `names`, with these requirements.
fn create<'a>(host: &'a Cluster, requirements: &str) -> App<'a> {
    App::from_files(host, "names", &[&FILES[..], &[("requirements.txt", requirements)]].concat())
}

fn start_load(host: &Cluster) -> Load {
    host.wait_answer("names", PATIENCE);
    Load::start(&host.net, HTTP_PORT, "names.slipway.localhost", 4, 10)
}

/// Waits until every load has had more responses than it has connections.
fn wait_for_progress(loads: &[Load]) {
    for load in loads {
        let until = load.sent() + 12;
        wait_until("more requests", PATIENCE, || (load.sent() > until).then_some(()));
    }
}

/// Stops the loads, none of which may have seen a failure. Returns the number of requests.
fn finish(loads: Vec<Load>, host: &Cluster) -> u64 {
    let seen: Vec<_> = loads.into_iter().map(Load::stop).collect();
    if seen.iter().any(|seen| seen.failed() > 0) {
        host.show_logs();
        panic!("{seen:?}");
    }
    seen.iter().map(|seen| seen.requests).sum()
}

fn jobs(host: &Cluster, app: &str) -> BTreeSet<String> {
    let jobs = host.controller().patience(PATIENCE).call(&api::controller::JOBS, &[app], &()).unwrap();
    jobs.into_iter().filter(|job| job.state == "up").map(|job| job.id.to_string()).collect()
}

/// Repeats `act` until `stop`, and counts the rounds.
fn repeat(stop: &AtomicBool, rounds: &AtomicU32, act: impl Fn(u32)) {
    while !stop.load(Ordering::SeqCst) {
        act(rounds.load(Ordering::SeqCst));
        rounds.fetch_add(1, Ordering::SeqCst);
        os::clock::pause(Duration::from_millis(50));
    }
}

/// Sets its flag when it is dropped, also by a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Replaces each system app during pushes, API calls that cannot be repeated, and connections to the SSH port of every host.
fn replace_system_apps(hosts: &[Cluster]) {
    let host = &hosts[0];
    let site = App::from_files(host, "site", &[("index.html", "first")]);
    site.deploy(&[]);
    let stop = AtomicBool::new(false);
    let [pushes, calls, connections] = [(); 3].map(|()| AtomicU32::new(0));
    let push = |round: u32| {
        site.change(&[("index.html", &round.to_string())]);
        site.deploy(&[]);
    };
    let call = |round: u32| {
        let host = &hosts[round as usize % hosts.len()];
        let _ = host.slipway(&["--app", "site", "route", "add", &format!("r{round}.example.org")]).ok();
        let _ = host.slipway(&["--app", "site", "ps"]).ok();
    };
    let connect = |_| {
        for host in hosts {
            host.net.connect(host.address(SSH_PORT), PATIENCE).expect("the SSH port is always open");
        }
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let pusher = scope.spawn(|| repeat(&stop, &pushes, push));
        scope.spawn(|| repeat(&stop, &calls, call));
        scope.spawn(|| repeat(&stop, &connections, connect));
        for app in ["controller", "scheduler", "router", "blobs", "gitd"] {
            let before = jobs(host, app);
            let _ = host.slipway(&["restart", "--app", app]).ok();
            assert!(jobs(host, app).is_disjoint(&before), "{app}");
        }
        // The second push from now begins at the new receiver.
        let until = pushes.load(Ordering::SeqCst) + 2;
        wait_until("pushes", PATIENCE, || {
            (pushes.load(Ordering::SeqCst) >= until || pusher.is_finished()).then_some(())
        });
    });
    let builds = host.controller().call(&api::controller::BUILDS, &["site"], &()).unwrap();
    assert!(builds.iter().all(|build| build.error.is_none()), "{builds:?}");
    assert_eq!(site.clone_back(), site.git(&["rev-parse", "HEAD"]).ok());
}

/// Ends a daemon with SIGTERM, and starts the next one only after a lease of the host's usual TTL has expired.
fn restart_slowly(hosts: &mut Hosts, at: usize) {
    let host = &hosts.hosts[at];
    let pid = host.json(&["host", "status"])["pid"].to_string();
    let _ = host.inside("kill", &[&pid]).ok();
    wait_until("the exit", PATIENCE, || (!host.path("run/store.sock").exists()).then_some(()));
    let store = StoreClient::new(&api::paths::store_socket(&hosts.hosts[(at + 1) % 3].path("run")));
    let lease = store.lease_grant(Duration::from_secs(3)).unwrap();
    wait_until("the expiry", PATIENCE, || store.lease_info(lease).unwrap().ttl.is_zero().then_some(()));
    hosts.hosts[at].boot();
    let host = &hosts.hosts[at];
    wait_until("the daemon", PATIENCE, || (host.slipway(&["host", "status"]).code == 0).then_some(()));
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_three_hosts_fail_nothing_while_daemons_and_system_apps_restart() {
    let mut hosts = Hosts::start(3);
    pg::prepare(&hosts.hosts);
    let host = &hosts.hosts[0];
    let app = create(host, "pg8000==1.*");
    // By default glibc repeats a query once, after 5 s. On a busy machine, `restart_slowly` keeps the resolver away for longer.
    let _ = app.slipway_here(&["env", "set", "RES_OPTIONS=attempts:4"]).ok();
    let _ = app.slipway_here(&["resource", "add", "postgres"]).ok();
    let database = Database::of(host, "names", "DATABASE_URL");
    let _ = database.sql(host, "create table requests (id serial)").ok();
    app.deploy(&[]);
    let _ = app.slipway_here(&["scale", "web=3"]).ok();
    let view = database.until(host, View::is_settled);
    let primary = hosts.place(view.serving().unwrap().job.host().unwrap().as_str());
    let before = jobs(host, "names");
    let loads: Vec<Load> = hosts.hosts.iter().map(start_load).collect();

    for host in &hosts.hosts {
        let _ = host.slipway(&["host", "restart"]).ok();
        wait_for_progress(&loads);
    }
    restart_slowly(&mut hosts, primary);
    wait_for_progress(&loads);
    let host = &hosts.hosts[0];
    replace_system_apps(&hosts.hosts);

    let requests = finish(loads, host);
    let rows: u64 = database.sql(host, "select count(*) from requests").ok().trim().parse().unwrap();
    assert_eq!(rows, requests + 6, "each job and each load began with one request of its own");
    assert_eq!(jobs(host, "names"), before);
    let generation = |view: View| view.state.unwrap().generation;
    assert_eq!(generation(database.until(host, View::is_settled)), generation(view), "no failover");
}

#[test]
fn cluster_one_host_fails_no_lookup_in_a_crash_and_nothing_while_system_apps_restart() {
    let mut host = Cluster::start(Options::default());
    let app = create(&host, "");
    // The other test covers UDP.
    let _ = app.slipway_here(&["env", "set", "RES_OPTIONS=use-vc"]).ok();
    app.deploy(&[]);
    let loads = vec![start_load(&host)];
    host.kill_daemon();
    host.boot();
    let _ = host.slipway(&["host", "start", "--wait"]).ok();
    wait_for_progress(&loads);

    // The table of an earlier release, whose daemon prepares nothing. This daemon would restore the chain at once.
    let table = host.describe()["instance"].clone();
    let pid = host.json(&["host", "status"])["pid"].to_string();
    let script = r#"kill -STOP $2; trap "kill -CONT $2" EXIT; nft delete chain inet $1 resolver-closed
        "$0" host prepare-restart; nft list chain inet $1 resolver-closed"#;
    let chain = host.inside("sh", &["-ec", script, host.binary().to_str().unwrap(), &table, &pid]).ok();
    assert_eq!(chain.matches(" drop").count(), 2, "{chain}");
    let _ = host.slipway(&["host", "restart"]).ok();
    wait_for_progress(&loads);

    replace_system_apps(std::slice::from_ref(&host));
    finish(loads, &host);
    let _ = host.slipway(&["host", "stop"]).ok();
    let _ = host.slipway(&["host", "prepare-restart"]).ok();
    assert_eq!(host.inside("sh", &["-c", "nft list tables; ss -Hlntu sport = :53"]).ok(), "");
}

#[test]
fn cluster_upgrade_undoes_a_bad_build_and_continues_after_its_command_is_killed() {
    let outcomes = upgrades::run(None, &["bad", "killed-command"], 12);
    assert!(outcomes.iter().all(upgrades::Outcome::is_clean), "{outcomes:?}");
}

#[test]
fn prepared_downgrade_leaves_releases_that_earlier_versions_read() {
    let host = Cluster::start(Options::default());
    let store = StoreClient::new(&host.path("run/store.sock"));
    let whole = || store_client::table::Table::<types::app::Release>::new("objects/releases/").select(&store, Some);
    let _ = host.slipway(&["create", "shop", "--no-remote"]).ok();
    // Small releases are stored whole anyway.
    let _ = host.slipway(&["env", "set", &format!("BUNDLE={}", "x".repeat(2_000)), "--app", "shop"]).ok();
    let mut changes = (0..).map(|number| format!("N={number}"));
    let mut change = || host.slipway(&["env", "set", &changes.next().unwrap(), "--app", "shop"]).ok();
    wait_until("a release that shares its values", PATIENCE, || (change(), whole()).1.err());
    let before = host.json(&["releases", "--app", "shop"]);

    for action in ["--prepare-downgrade", "--rollback"] {
        assert_eq!(host.slipway(&["upgrade", action, "--dry-run"]).code, 2);
    }
    assert!(whole().is_err());
    let _ = host.slipway(&["upgrade", "--prepare-downgrade"]).ok();
    assert_eq!(host.json(&["releases", "--app", "shop"]), before);
    change();
    let app = host.controller().call(&api::controller::APP, &["shop"], &()).unwrap();
    let own = whole().unwrap().into_iter().filter(|row| row.value.app_id == app.id);
    assert_eq!(own.count(), before.as_array().unwrap().len() + 1);

    let _ = host.slipway(&["host", "tags", "host1", "reserved-for=app:shop"]).ok();
    let warned = host.slipway(&["upgrade", "--prepare-downgrade"]).stderr;
    assert!(warned.contains("puts any job on these hosts: host1"), "{warned}");
    let build = host.json(&["upgrade", "--status"])["hosts"][0]["running"].clone();
    let hosts = serde_json::from_value(serde_json::json!([{ "host": "host1", "from": build, "to": build }])).unwrap();
    let earlier_format = types::host::PLACEMENT_FORMAT - 1;
    let latest = api::upgrade::Upgrade { hosts, earlier_format, ..Default::default() };
    let _ = api::upgrade::UPGRADE.put(&store, &[api::objects::LATEST], &latest, None).unwrap();
    let refused = host.slipway(&["upgrade", "--rollback"]).failed();
    assert!(refused.contains("these hosts: host1") && refused.contains("reserved-for=`"), "{refused}");
}

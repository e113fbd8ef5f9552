//! The permanent loss of the store's quorum, and `host recover`.

use std::time::Duration;

use rpc::client::Body;
use testbed::Hosts;
use testbed::app::App;
use testbed::cluster::Cluster;
use testbed::scenario::pg::{self, Database, PATIENCE};
use testbed::shell::{self, Output};
use types::Code;
use types::datastore::View;

/// Seconds after which a command counts as hanging.
const HANG_SECONDS: &str = "60";

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in:\n{text}");
}

fn name(hosts: &Hosts, at: usize) -> String {
    if at == 0 { "host1".to_owned() } else { hosts.hosts[at].net.name.clone() }
}

fn names(hosts: &Hosts, places: &[usize]) -> String {
    Vec::from_iter(places.iter().map(|at| name(hosts, *at))).join(",")
}

/// Runs a command that must end by itself.
fn bounded(host: &Cluster, line: &str) -> Output {
    let binary = shell::binary();
    let words = [HANG_SECONDS, binary.to_str().unwrap()].into_iter().chain(line.split(' '));
    let out = host.inside("timeout", &Vec::from_iter(words));
    testbed::say(&format!("{line}: status {} after {:?}", out.code, out.took));
    assert!(out.code != 124, "`{line}` hangs: {out}\n{}", host.slipway(&["host", "ps"]));
    out
}

fn web_on_every_host(hosts: &Hosts) {
    let files = [("requirements.txt", ""), ("Procfile", "web: echo starting; exec python3 -m http.server $PORT\n")];
    let app = App::from_files(&hosts.hosts[0], "web", &files);
    let _ = app.push().ok();
    let _ = app.slipway_here(&["scale", &format!("web={}", hosts.hosts.len())]).ok();
}

fn recover(host: &Cluster, lost: &str) -> Output {
    host.slipway(&["host", "recover", "--lost", lost, "--yes"])
}

/// Recovers a host, and returns the output.
fn recovered(host: &Cluster, lost: &str) -> String {
    let out = recover(host, lost);
    assert!(out.code == 0, "{out}\n{}\n{}", host.slipway(&["host", "ps", "-A"]), host.slipway(&["host", "log"]));
    testbed::say(&out.to_string());
    out.stdout + &out.stderr
}

fn wait_for_voters(host: &Cluster, count: usize) {
    let voters = format!("{count} vote");
    testkit::wait_until(&voters, PATIENCE, || host.slipway(&["status"]).stdout.contains(&voters).then_some(()));
}

fn wait_for_no_quorum(host: &Cluster) {
    let status = testkit::wait_until("the loss of the quorum", PATIENCE, || {
        Some(host.slipway(&["status"]).stderr).filter(|text| text.contains("(store_no_quorum)"))
    });
    has(&status, "slipway host recover");
}

/// The host of the member that has a role.
fn host_of(hosts: &Hosts, view: &View, role: &str) -> usize {
    let state = view.state.as_ref().unwrap();
    let member = view.members.values().find(|member| state.role_of(member.report.id) == role).unwrap();
    hosts.place(view.wanted.seats[&member.report.id.seat].host.as_str())
}

/// Creates a database of three members with 100 rows, whose member on the host `at` has this role.
fn database_with(hosts: &Hosts, app: &str, at: usize, role: &str) -> Database {
    let host = &hosts.hosts[at];
    let database = Database::add(host, app, &[]);
    let _ = database.sql(host, "create table rows as select generate_series(1, 100) as n").ok();
    take_role(hosts, &database, at, role);
    database
}

/// Moves a role to the member on the host `at`. Returns whether that member had it already.
fn take_role(hosts: &Hosts, database: &Database, at: usize, role: &str) -> bool {
    let host = &hosts.hosts[at];
    let view = database.until(host, View::is_settled);
    if host_of(hosts, &view, role) == at {
        return true;
    }
    if (host_of(hosts, &view, "primary") == at) != (role == "primary") {
        let is_successor = |id: &str| (id == name(hosts, at)) == (role == "primary");
        let (seat, _) = view.wanted.seats.iter().find(|(_, slot)| is_successor(slot.host.as_str())).unwrap();
        database.ask(host, &["promote", &format!("m{seat}")]);
    }
    let view = database.until(host, View::is_settled);
    if host_of(hosts, &view, role) != at {
        // The standbys swap their roles while the synchronous one is frozen.
        let sync = view.state.as_ref().unwrap().sync.unwrap();
        let job = view.members[&sync.seat].job.as_str();
        let its_host = &hosts.hosts[host_of(hosts, &view, "sync")];
        let _ = its_host.slipway(&["host", "pause", job]).ok();
        database.until(host, |view| view.state.as_ref().unwrap().sync.is_some_and(|now| now != sync));
        let _ = its_host.slipway(&["host", "resume", job]).ok();
    }
    false
}

/// Creates a database of one member with 100 rows in its backup, and returns it with its host.
fn backed_up_database(hosts: &Hosts) -> (Database, usize) {
    let host = &hosts.hosts[0];
    let database = Database::add(host, "single", &["--plan", "single"]);
    let _ = database.sql(host, "create table rows as select generate_series(1, 100) as n").ok();
    database.ask(host, &["backups", "create"]);
    let at = host_of(hosts, &database.until(host, View::is_settled), "primary");
    (database, at)
}

fn local_data_stays_readable(host: &Cluster, databases: &[Database]) {
    has(&bounded(host, "ps --app web").ok(), "web.");
    has(&bounded(host, "log --app web").ok(), "]: starting");
    let _ = bounded(host, "exec --app web web touch /tmp/note").ok();
    let _ = bounded(host, &format!("cp --app web web:/tmp/note {}", host.path("note").display())).ok();
    assert!(host.path("note").exists());
    has(&bounded(host, "exec --app web worker true").failed(), "runs no job worker");
    for database in databases {
        has(&bounded(host, &format!("--app {} pg dump -- --format=plain", database.app)).ok(), "\n99\n100\n");
        has(&bounded(host, &format!("--app {} pg logs", database.app)).ok(), "record changed");
    }
    has(&bounded(host, "--app single pg dump").failed(), "runs no member of");
    let _ = bounded(host, "top --once").ok();
}

fn other_commands_name_the_recovery(host: &Cluster) {
    let backup = format!("backup -f {}", host.path("backup.tar").display());
    let lines = ["apps", "scale --app web web=1", "--app primary pg info", "token create x", "host list", "invite"];
    for line in lines.into_iter().chain([backup.as_str(), "host drain host1", "store status", "store compact"]) {
        let error = bounded(host, line).failed();
        assert!(error.contains("(store_no_quorum)") && error.contains("slipway host recover"), "{line}: {error}");
    }
    has(&bounded(host, "doctor").stdout, "slipway host recover");
    has(&bounded(host, "explain store_no_quorum").ok(), "slipway host recover");
}

/// Separates all hosts, and stops the `lost` ones. Between them they run the controller and every role of a database.
fn stop_without_a_quorum(hosts: &mut Hosts, survivor: usize, lost: &[usize; 2]) {
    hosts.cut(lost[0], None);
    hosts.cut(survivor, None);
    hosts.hosts.iter().for_each(wait_for_no_quorum);
    std::thread::scope(|scope| {
        for host in lost.map(|at| &hosts.hosts[at]) {
            scope.spawn(move || {
                // Remote clients reach the controller without the CLI's check of the quorum.
                if !api::paths::sockets_here(&host.path("run"), api::controller::SERVICE).is_empty() {
                    let backup = host.controller().request(&http1::Method::Get, "/backup", &[], Body::None);
                    assert_eq!(backup.unwrap_err().code(), Some(Code::StoreUnavailable));
                }
                let _ = bounded(host, "host stop").ok();
            });
        }
    });
    lost.iter().for_each(|at| hosts.power_off(*at));
    hosts.heal();
}

/// The old hosts could form a quorum by themselves.
fn old_hosts_stay_out(hosts: &mut Hosts, survivor: usize, lost: &[usize]) {
    lost.iter().for_each(|at| hosts.hosts[*at].boot());
    let reason = format!("`slipway host recover` ran on {}", name(hosts, survivor));
    for host in lost.iter().map(|at| &hosts.hosts[*at]) {
        testkit::wait_until("an old host to learn of the recovery", PATIENCE, || {
            host.slipway(&["status"]).stderr.contains(&reason).then_some(())
        });
        has(&bounded(host, "doctor").stdout, &reason);
        for line in ["host start", "apps", "host recover"] {
            has(&bounded(host, line).failed(), &reason);
        }
    }
}

/// The short form of the next test and of `hosts::cluster_spreads_apps_over_hosts_and_outlives_each`.
#[test]
fn cluster_outlives_its_first_host_and_then_its_quorum() {
    let mut hosts = Hosts::start(3);
    web_on_every_host(&hosts);
    wait_for_voters(&hosts.hosts[0], 3);

    hosts.power_off(0);
    testkit::wait_until("the lost job on another host", PATIENCE, || {
        let jobs = hosts.hosts[1].slipway(&["ps", "--app", "web", "--json"]).stdout;
        let jobs: Vec<serde_json::Value> = serde_json::from_str(&jobs).ok()?;
        (jobs.iter().filter(|job| job["state"] == "up" && job["host_id"] != "host1").count() == 3).then_some(())
    });
    let _ = bounded(&hosts.hosts[1], "meta set --app web mark=acknowledged").ok();
    if hosts.hosts[1].etcd().is_some() {
        // Its quorum does not depend on hosts.
        return;
    }

    hosts.power_off(2);
    let host = &hosts.hosts[1];
    wait_for_no_quorum(host);
    let _ = host.wait_answer("web", PATIENCE);
    has(&bounded(host, "apps").failed(), "slipway host recover");
    has(&recover(host, &name(&hosts, 0)).failed(), "are not named as lost");
    recovered(host, &names(&hosts, &[0, 2]));
    has(&bounded(host, "meta --app web").ok(), "acknowledged");
    let _ = bounded(host, "scale --app web web=1").ok();
    assert_eq!(host.get("web").unwrap().status, 200);
}

#[test]
fn cluster_continues_on_one_survivor_of_three() {
    if !testkit::root::granted("cluster_continues_on_one_survivor_of_three") {
        return;
    }
    let mut hosts = Hosts::start(3);
    pg::prepare(&hosts.hosts);
    web_on_every_host(&hosts);
    let (single, single_at) = backed_up_database(&hosts);
    // The survivor runs neither that database nor the controller.
    let controller = hosts.hosts[0].json(&["ps", "--app", "controller"]);
    let controller_at = hosts.place(controller[0]["host_id"].as_str().unwrap());
    let at = (0..3).rfind(|at| ![single_at, controller_at].contains(at)).unwrap();
    let lost = [(at + 1) % 3, (at + 2) % 3];
    let lost_names = names(&hosts, &lost);
    let roles = ["primary", "sync", "async"];
    let databases = roles.map(|role| database_with(&hosts, role, at, role));
    let _ =
        hosts.hosts[at].slipway(&["volume", "create", "files", "--app", "web", "--host", &name(&hosts, lost[0])]).ok();
    has(&recover(&hosts.hosts[at], &lost_names).failed(), "has a quorum");

    // A member that has stalled for a few seconds since has lost its role.
    testkit::wait_until("the roles on the survivor", PATIENCE, || {
        databases.iter().zip(roles).all(|(database, role)| take_role(&hosts, database, at, role)).then_some(())
    });
    stop_without_a_quorum(&mut hosts, at, &lost);
    let host = &hosts.hosts[at];
    let job = host.json(&["ps", "--app", "web"])[0].clone();
    other_commands_name_the_recovery(host);
    local_data_stays_readable(host, &databases);

    has(&bounded(host, "host recover --yes").failed(), "--lost");
    has(&recover(host, &name(&hosts, lost[0])).failed(), "are not named as lost");
    let plan = bounded(host, "host recover --dry-run").ok();
    for part in ["of primary: a member with every", "of sync: a member with every", "of async: only an ASYNCHRONOUS"] {
        has(&plan, part);
    }
    has(&plan, "of single: NO COPY");
    has(&plan, &format!("files of web, on {}: NO COPY", name(&hosts, lost[0])));
    let report = recovered(host, &lost_names);
    ["store.old-", "slipway volume restore files --from-backup"].iter().for_each(|part| has(&report, part));
    for database in databases.iter().chain([&single]) {
        assert_eq!(database.sql(host, "insert into rows values (101); select count(*) from rows").ok(), "101\n");
    }
    let jobs = host.json(&["ps", "--app", "web"]);
    let is_kept = |now: &serde_json::Value| now["id"] == job["id"] && now["started_at"] == job["started_at"];
    assert!(jobs.as_array().unwrap().iter().any(is_kept), "{job} is not in {jobs}");
    has(&recovered(host, &lost_names), "already recovered");

    old_hosts_stay_out(&mut hosts, at, &lost);
    hosts.hosts[lost[0]].purge();
    hosts.replace(lost[0]);
    let _ = hosts.hosts[lost[0]].slipway(&["host", "start", "--wait"]).ok();
    has(&hosts.hosts[at].slipway(&["status"]).ok(), "2 of 2 answer");
    let _ = hosts.hosts[lost[0]].wait_answer("web", PATIENCE);
    let _ = hosts.hosts[at].slipway(&["volume", "decommission", "files", "--app", "web"]).ok();
    hosts.purge();
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_continues_on_two_survivors_of_five_and_stops_the_partitioned_hosts() {
    if !testkit::root::granted("cluster_continues_on_two_survivors_of_five_and_stops_the_partitioned_hosts") {
        return;
    }
    let mut hosts = Hosts::start(5);
    web_on_every_host(&hosts);
    let lost = names(&hosts, &[2, 3, 4]);
    for at in 0..2 {
        let volume = format!("files{at}");
        let _ =
            hosts.hosts[0].slipway(&["volume", "create", &volume, "--app", "web", "--host", &name(&hosts, at)]).ok();
    }
    wait_for_voters(&hosts.hosts[0], 5);
    // The other three keep their quorum. One survivor also restarts, and then waits for a quorum.
    (0..2).for_each(|one| (2..5).for_each(|other| hosts.cut(one, Some(other))));
    hosts.power_off(1);
    hosts.hosts[1].boot();
    hosts.hosts[..2].iter().for_each(wait_for_no_quorum);
    has(&bounded(&hosts.hosts[1], "doctor").stdout, "slipway host recover");
    has(&bounded(&hosts.hosts[1], "host status").failed(), "waits for a quorum");
    has(&bounded(&hosts.hosts[1], "log --app web").ok(), "]: starting");
    has(&recover(&hosts.hosts[0], &names(&hosts, &[1, 2, 3, 4])).failed(), "but it responds");
    has(&recover(&hosts.hosts[2], &names(&hosts, &[0, 1])).failed(), "has a quorum");

    let is_behind = |at: &usize| bounded(&hosts.hosts[*at], "host recover --dry-run").stderr.contains("must go first");
    let behind = Vec::from_iter((0..2).filter(is_behind));
    let [follower] = behind[..] else { panic!("exactly one survivor must lead, and these are behind: {behind:?}") };
    let leader = 1 - follower;
    has(&recovered(&hosts.hosts[leader], &lost), &format!("next, on {}", name(&hosts, follower)));
    has(&recovered(&hosts.hosts[follower], &lost), "this host follows it");
    let volumes = hosts.hosts[follower].slipway(&["volume", "--app", "web"]).ok();
    ["files0", "files1"].iter().for_each(|volume| has(&volumes, volume));

    hosts.heal();
    for host in &hosts.hosts[2..] {
        testkit::wait_until("a partitioned host to stop", Duration::from_secs(120), || {
            let is_told = host.slipway(&["status"]).stderr.contains("`slipway host recover` ran on");
            (is_told && host.inside("test", &["-S", host.path("run/host.sock").to_str().unwrap()]).code != 0)
                .then_some(())
        });
    }
    for host in &hosts.hosts[..2] {
        has(&host.slipway(&["status"]).ok(), "2 of 2 answer");
        let _ = host.wait_answer("web", PATIENCE);
    }
    hosts.purge();
}

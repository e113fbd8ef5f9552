//! Several hosts that are one cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use testbed::cluster::{AfterCut, Cluster, Options};
use testbed::scenario::hostile::scan;
use testbed::scenario::hosts::soak::{self, Fault};
use testbed::scenario::rollouts::deploys::release_app;
use testbed::{App, Hosts};
use types::encryption::EncryptionState;

const SOON: Duration = Duration::from_secs(60);

/// A host that lets others in, or one that was let in.
fn host(options: Options) -> Cluster {
    let mut host = Cluster::make(options);
    host.boot();
    host
}

/// A token, as soon as the host can make one.
fn token(host: &Cluster) -> String {
    let made = testkit::wait_until("a token", SOON, || {
        let made = host.slipway(&["invite"]);
        (made.code == 0).then_some(made.stdout)
    });
    made.trim().to_owned()
}

#[test]
fn cluster_of_three_hosts_has_one_store() {
    if !testkit::root::granted("cluster_of_three_hosts_has_one_store") {
        return;
    }
    let mut first = host(Options { is_open: true, ..Options::default() });
    let used = token(&first);
    let joins = |token: &str| Options { joins: Some(token.to_owned()), ..Options::default() };
    let second = host(joins(&used));
    // A token lets one host in, and one that nobody has made lets in none.
    let elsewhere = ["--config", "/nowhere/host.json", "--port", "9400", "--http-port", "9402", "--ssh-port", "9403"];
    let again = second.slipway(&[&["join", &used, "--host", "other"], &elsewhere[..]].concat()).failed();
    assert!(again.contains("used already"), "{again}");
    let third = host(joins(&token(&second)));
    testkit::wait_until("three voters", SOON, || {
        let members = third.slipway(&["store", "members", "--json"]);
        (members.code == 0
            && members.stdout.matches("peerURLs").count() == 3
            && !members.stdout.contains(r#""isLearner": true"#))
        .then_some(())
    });
    // A certificate that is old is renewed, and the others know the host by it.
    let certificate = second.data().join("trust/host.crt");
    let before = std::fs::read(&certificate).unwrap();
    let _ = testbed::shell::sh("touch", &["-d", "11 days ago", certificate.to_str().unwrap()]).ok();
    testkit::wait_until("a new certificate", SOON, || (std::fs::read(&certificate).unwrap() != before).then_some(()));
    for (host, id) in [(&second, "host1"), (&first, second.net.name.as_str())] {
        let seen = host.json(&["status"]);
        let seen = seen["hosts"].as_array().unwrap().iter().find(|host| host["id"] == id).unwrap();
        assert!(seen["status"].is_object(), "{id} is not reached: {seen}");
    }
    // The store survives the loss of the host that founded it.
    first.power_cut(AfterCut::NothingButDisk);
    assert!(token(&third).starts_with("sj1-"));
    assert!(second.slipway(&["invite", "list"]).ok().lines().count() > 1);
}

/// What runs once may go to any host, and is attached to from any; so may what somebody's own scheduler places.
fn runs_once_anywhere(hosts: &Hosts) {
    for host in &hosts.hosts {
        let said = host.slipway(&[
            "run",
            "--app",
            "web",
            "--no-tty",
            "--",
            "sh",
            "-c",
            "read -r word; echo $word $RELEASE$PORT",
        ]);
        assert_eq!(said.code, 0, "{said}");
    }
    let packer = testbed::shell::root().join("examples/scheduler/packer.py");
    let run_dir = hosts.hosts[2].path("run");
    let run_dir = format!("SLIPWAY_RUN_DIR={}", run_dir.display());
    let packed =
        hosts.hosts[2].inside("env", &[&run_dir, "python3", packer.to_str().unwrap(), "web", "3", "true"]).ok();
    let places: BTreeSet<&str> = packed.lines().filter_map(|line| line.split(" on ").nth(1)).collect();
    assert_eq!((packed.lines().count(), places.len()), (3, 1), "{packed}");
    let why = hosts.hosts[0].slipway(&["why", "web/web"]).ok();
    assert!(why.matches("was placed on").count() >= 3, "{why}");
}

#[test]
fn cluster_spreads_apps_over_hosts_and_outlives_each() {
    if !testkit::root::granted("cluster_spreads_apps_over_hosts_and_outlives_each") {
        return;
    }
    let mut hosts = Hosts::start(3);
    // The git receiver runs on the first host; a push goes to any.
    hosts.hosts[1].make_key();
    let app = release_app(&hosts.hosts[1], "web");
    let _ = app.slipway_here(&["place", "web", "--priority", "high"]).ok();
    assert_eq!(app.slipway_here(&["place"]).ok().split_whitespace().last(), Some("high"));
    let _ = app.slipway_here(&["scale", "web=3"]).ok();
    let on = |hosts: &Hosts, at: usize| {
        let jobs = hosts.hosts[at].json(&["ps", "--app", "web"]);
        let up = jobs.as_array().unwrap().iter().filter(|job| job["state"] == "up");
        up.map(|job| job["host_id"].as_str().unwrap().to_owned()).collect::<BTreeSet<_>>()
    };
    assert_eq!(on(&hosts, 1).len(), 3);
    drop(app);
    for host in &hosts.hosts {
        let _ = host.wait_answer("web", SOON);
    }
    runs_once_anywhere(&hosts);
    // Two that do not reach one another are named, though the third knows that both are there.
    hosts.cut(1, Some(2));
    let other = hosts.hosts[2].net.name.clone();
    let named = |hosts: &Hosts| {
        let warnings = hosts.hosts[1].json(&["host", "status"])["warnings"].to_string();
        warnings.contains(&format!("jobs do not reach those of {other}")) && warnings.contains("(hosts_cut_off)")
    };
    testkit::wait_until("the silence between two hosts to be told", SOON, || named(&hosts).then_some(()));
    hosts.heal();
    testkit::wait_until("the silence between two hosts to end", SOON, || (!named(&hosts)).then_some(()));
    // What listens on hosts is not for jobs; `cargo xtask testbed scan` tries every port.
    assert!(scan::run(&hosts, (1, 12_000)) > 0);
    // Each host is lost once, the one that built the app too; the others go on, and put in its place what it ran.
    for lost in 0..3 {
        hosts.hosts[lost].power_cut(AfterCut::NothingButDisk);
        let left = (lost + 1) % 3;
        let start = os::clock::now();
        let _ = hosts.hosts[left].wait_answer("web", SOON);
        println!("host {lost} lost; answers after {:?}", os::clock::now().since(start));
        testkit::wait_until("two hosts to have all jobs", SOON, || {
            let jobs = hosts.hosts[left].slipway(&["ps", "--app", "web", "--json"]);
            (jobs.stdout.matches(r#""state": "up""#).count() == 3).then_some(())
        });
        println!("replaced after {:?}", os::clock::now().since(start));
        hosts.hosts[lost].boot();
        hosts.wait_ready();
        println!("back after {:?}", os::clock::now().since(start));
    }
    // Without a quorum what runs is served, and a host says how things are.
    hosts.hosts[1].power_cut(AfterCut::NothingButDisk);
    hosts.hosts[2].power_cut(AfterCut::NothingButDisk);
    let _ = hosts.hosts[0].wait_answer("web", SOON);
    testkit::wait_until("the store to miss its quorum", SOON, || {
        let told = hosts.hosts[0].slipway(&["status"]);
        (told.code != 0 && told.stderr.contains("no quorum") && told.stdout.contains("1 of 3 answer")).then_some(())
    });
    hosts.hosts[1].boot();
    hosts.hosts[2].boot();
    hosts.wait_ready();
    let status = hosts.hosts[2].slipway(&["status"]).ok();
    assert!(status.contains("3 of 3 answer"), "{status}");
}

/// Adds a fifth member to the store that never starts, so that it lacks a voter for as long as that member exists.
fn removal_waits_for_new_voters(host: &Cluster, leaving: &str) {
    let store = rpc::Client::socket(&api::paths::store_socket(&host.path("run")));
    let add = rpc::endpoint::Endpoint::<serde_json::Value, serde_json::Value>::post("/v3/cluster/member/add");
    let added =
        store.call(&add, &[], &serde_json::json!({ "peerURLs": ["https://127.0.0.1:9"], "isLearner": true })).unwrap();
    testkit::wait_until("four voters", SOON, || host.slipway(&["status"]).stdout.contains("; 4 vote").then_some(()));
    assert!(host.slipway(&["status"]).stdout.contains("127.0.0.1:9 cannot vote yet"));
    let started = host.slipway(&["host", "start", "--wait"]);
    assert!(started.code == 0 && started.stderr.contains("127.0.0.1:9 cannot vote"), "{started}");
    let refused = host.slipway(&["host", "remove", leaving]).failed();
    assert!(refused.contains("(quorum_at_risk)"), "{refused}");
    store_client::maintenance::remove(&store, serde_json::from_value(added["member"]["ID"].clone()).unwrap()).unwrap();
}

#[test]
fn cluster_lets_a_host_go_and_not_come_back() {
    if !testkit::root::granted("cluster_lets_a_host_go_and_not_come_back") {
        return;
    }
    let mut hosts = Hosts::start(4);
    let store = hosts.hosts[3].json(&["status"])["store"].clone();
    assert_eq!(store["voters"].as_array().map(Vec::len), Some(3), "a started host has waited for the voters: {store}");
    let name =
        |hosts: &Hosts, at: usize| hosts.hosts[at].json(&["host", "status"])["host"]["id"].as_str().unwrap().to_owned();
    let (second, third) = (name(&hosts, 1), name(&hosts, 2));
    let refused = hosts.hosts[0].slipway(&["host", "remove", &second]).failed();
    assert!(refused.contains("slipway host drain"), "{refused}");
    let _ = hosts.hosts[0].slipway(&["host", "drain", &second]).ok();
    removal_waits_for_new_voters(&hosts.hosts[0], &second);
    let _ = hosts.hosts[0].slipway(&["host", "remove", &second]).ok();
    testkit::wait_until("the removed host to end", SOON, || {
        hosts.hosts[1].slipway(&["host", "status"]).stderr.contains("(host_removed)").then_some(())
    });
    let voters = |hosts: &Hosts| {
        let members = hosts.hosts[0].json(&["store", "members"]);
        let members = members.as_array().unwrap();
        members.iter().filter(|member| member["isLearner"] != true).count()
    };
    testkit::wait_until("three voters", SOON, || (voters(&hosts) == 3).then_some(()));
    // One that was off when it was removed finds out when it is back.
    hosts.hosts[2].power_cut(AfterCut::NothingButDisk);
    let _ = hosts.hosts[0].slipway(&["host", "remove", "--force", &third]).ok();
    hosts.hosts[2].boot();
    testkit::wait_until("the other removed host to end", SOON, || {
        let log = std::fs::read_to_string(hosts.hosts[2].path("host.log")).unwrap();
        log.contains("this host was removed from its cluster").then_some(())
    });
    let list = hosts.hosts[0].json(&["host", "list"]);
    assert_eq!(list.as_array().unwrap().len(), 2, "{list}");
    let _ = hosts.hosts[0].slipway(&["apps"]).ok();
}

#[test]
fn cluster_moves_from_its_only_host_to_another() {
    let mut hosts = Hosts::start(1);
    let app = App::from_files(&hosts.hosts[0], "site", &[("index.html", "one\n")]);
    app.deploy(&[]);
    drop(app);
    hosts.add();
    let (old, new) = (hosts.name(0), &hosts.hosts[1]);
    let _ = new.slipway(&["host", "drain", &old]).ok();
    new.make_key();
    // Its slug can have no second copy.
    App::from_files(new, "other", &[("index.html", "two\n")]).deploy(&[]);
    let _ = new.slipway(&["host", "remove", &old]).ok();
    hosts.unplug(0);
    let new = &hosts.hosts[1];
    let _ = new.slipway(&["restart", "--app", "site"]).ok();
    assert_eq!([new.get("site").unwrap().body, new.get("other").unwrap().body], ["one\n", "two\n"]);
}

#[test]
fn cluster_keeps_each_used_stack_layer_on_two_hosts() {
    let with = |layers| Options { layers: Some(layers), has_real_layers: true, ..Options::default() };
    let hosts = Hosts::start_with(&[with(&["run", "git", "static"]), with(&["run", "git"]), with(&["run", "git"])]);
    let first = &hosts.hosts[0];
    for place in 1..3 {
        let _ = first.slipway(&["host", "drain", &hosts.name(place)]).ok();
    }
    App::from_files(first, "site", &[("index.html", "one\n")]).deploy(&[]);
    let copies = || {
        let has_nginx = |host: &&Cluster| host.inside("ls", &[host.path("data/stack").to_str().unwrap()]).ok();
        hosts.hosts.iter().filter(|host| has_nginx(host).contains("static-")).count()
    };
    assert_eq!(copies(), 1);
    for place in 1..3 {
        let _ = first.slipway(&["host", "undrain", &hosts.name(place)]).ok();
    }
    testkit::wait_until("a second copy", SOON, || (copies() == 2).then_some(()));
}

#[test]
fn cluster_of_one_host_opens_with_its_first_token() {
    if !testkit::root::granted("cluster_of_one_host_opens_with_its_first_token") {
        return;
    }
    let first = Cluster::start(Options { has_real_layers: true, ..Options::default() });
    let app = release_app(&first, "web");
    let ports = || first.inside("ss", &["-Hltn"]).ok();
    assert!(!ports().contains(":74"), "a host that is alone listens for nobody: {}", ports());
    let made = first.slipway(&["invite"]);
    assert_eq!(made.code, 0, "{made}");
    assert!(ports().contains(":7400"));
    // The new machine has no layers of the stack; what it needs comes from the first.
    let joins = Some(made.stdout.trim().to_owned());
    let second = host(Options { joins, is_bare: true, ..Options::default() });
    let _ = second.slipway(&["host", "start", "--wait"]).ok();
    let _ = app.slipway_here(&["scale", "web=2"]).ok();
    let _ = second.wait_answer("web", SOON);
    let jobs = second.slipway(&["ps", "--app", "web"]).ok();
    assert!(jobs.contains("host1") && jobs.contains(&second.net.name), "{jobs}");
}

/// A few of the faults; `cargo xtask testbed soak` goes on with all of them.
#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn five_hosts_get_over_faults() {
    if !testkit::root::granted("five_hosts_get_over_faults") {
        return;
    }
    let only = vec![Fault::Power, Fault::PowerOfAll, Fault::Cut, Fault::Wiped, Fault::Moved, Fault::Drain];
    let count = u32::try_from(only.len()).unwrap();
    let report =
        soak::run(&soak::Options { hosts: 5, time: Duration::from_mins(10), faults_max: count, seed: 5, only });
    assert_eq!(report.faults.values().sum::<u32>(), count);
    assert!(report.checks > 0 && report.drained > 0, "{report}");
}

/// `cargo xtask vm encryption` tests the tunnels themselves, since not every kernel has WireGuard.
#[test]
fn cluster_says_whether_traffic_is_encrypted_and_never_falls_back() {
    if !testkit::root::granted("cluster_says_whether_traffic_is_encrypted_and_never_falls_back") {
        return;
    }
    let mut hosts =
        Hosts::start_with(&[Options { without_encryption: true, ..Options::default() }, Options::default()]);
    let host = &hosts.hosts[0];
    let passes = || host.net.connect(([100, 100, 1, 1], 53).into(), Duration::from_secs(1)).is_ok();
    assert!(host.slipway(&["status"]).ok().contains("job traffic between hosts is NOT encrypted"));
    assert!(host.slipway(&["network", "encryption", "rotate"]).failed().contains("no keys to rotate"));
    assert!(passes());
    if host.json(&["network", "encryption"])["hosts"][0]["wireguard"] == true {
        assert_eq!(host.json(&["network", "encryption", "on"])["encrypted"], true);
        assert!(passes());
    } else {
        assert!(host.slipway(&["network", "encryption", "on"]).failed().contains("(wireguard_missing)"));
        // As after the hosts of an encrypted cluster have booted this kernel.
        let store = store_client::StoreClient::new(&api::paths::store_socket(&host.path("run")));
        let state = EncryptionState::encrypted(os::clock::wall().unix_millis());
        api::encryption::STATE.put(&store, &[api::objects::LATEST], &state, None).unwrap();
        testkit::wait_until("the condition", SOON, || {
            host.slipway(&["status"]).stdout.contains("host1: job traffic to other hosts is blocked").then_some(())
        });
        assert!(!passes());
        let machine = Cluster::make(Options { is_blank: true, ..Options::default() });
        let data = machine.path("data");
        let refused = machine.slipway(&["join", &hosts.token(), "--data-dir", data.to_str().unwrap()]).failed();
        assert!(refused.contains("(wireguard_missing)"), "{refused}");
    }
    assert_eq!(host.json(&["network", "encryption", "off"])["encrypted"], false);
    assert!(passes());
    hosts.purge();
}

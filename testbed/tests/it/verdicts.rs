//! A release is refused or rolled back by what its visitors get, and a healthy one never is.

use std::time::Duration;

use api::controller as endpoints;
use testbed::cluster::{HTTP_PORT, Options};
use testbed::http::Connection;
use testbed::scenario::pg::{self, Database};
use testbed::scenario::previews::forge::{Forge, REPOSITORY};
use testbed::shared::Shared;
use testbed::traffic::{Requests, Traffic};
use testbed::{App, Cluster, Hosts};
use testkit::wait_until;
use types::app::{Deployment, DeploymentStatus};
use types::verdict::Outcome;

use crate::single_host;

const SHOP: &str = include_str!("verdicts/shop.py");
const FILES: [(&str, &str); 3] = [("shop.py", SHOP), ("requirements.txt", ""), ("Procfile", "web: python3 shop.py\n")];
const PAGES: &[&str] = &["/", "/cart", "/checkout", "/search", "/items/*"];

/// The time for a verdict and its rollback on a busy machine.
const VERDICT: Duration = Duration::from_secs(180);

/// The faults that show on the home page or behind its redirect, each with the words of its refusal.
const REFUSED: [(&str, &str); 11] = [
    ("400", "got status 400, but status 200 after a redirect to /start from the previous release"),
    ("404", "got status 404"),
    ("500", "got status 500"),
    ("loop", "a redirect loop at /"),
    ("garbage", "a reply that is not HTTP"),
    ("500:redirected", "got status 500 after a redirect to /start"),
    ("404:redirected", "got status 404 after a redirect to /start"),
    ("loop:redirected", "a redirect loop at /start"),
    ("503", "got status 503 within its start timeout"),
    ("502", "got status 502"),
    ("hang:redirected", "--start-timeout 5m"),
];

/// The faults that only requests show, each with words of its verdict.
const ROLLED_BACK: [(&str, &str); 9] = [
    ("500:others", "requests failed, against 0 % before: /"),
    ("404:others", "got a client error"),
    ("400:others", "got a client error"),
    ("hang:others", "timed out"),
    ("close:others", "requests failed"),
    ("500:half", "requests failed"),
    ("500:checkout", "/checkout ("),
    ("503:late", "requests failed"),
    ("hang:late", "answer"),
];

fn visit(cluster: &Cluster, app: &str, rate: u32) -> Traffic {
    Traffic::start(&cluster.net, Requests { app: app.to_owned(), paths: PAGES, clients: 1..5, rate })
}

fn await_requests(traffic: &Traffic, more: usize) {
    let wanted = traffic.visited().requests + more;
    wait_until("the requests", VERDICT, || (traffic.visited().requests >= wanted).then_some(()));
}

fn deployments(cluster: &Cluster, app: &str) -> Vec<Deployment> {
    cluster.controller().call(&endpoints::DEPLOYMENTS, &[app], &()).unwrap()
}

fn await_rollback(cluster: &Cluster, app: &str) {
    let is_undone =
        |latest: &Deployment| latest.progress.undoes.is_some() && latest.status == DeploymentStatus::Complete;
    let found = testkit::wait_for(VERDICT, || is_undone(&deployments(cluster, app)[0]).then_some(()));
    assert!(found.is_some(), "{app} was not rolled back: {}", cluster.slipway(&["deployments", "--app", app]));
}

fn shop<'a>(cluster: &'a Cluster, name: &str) -> App<'a> {
    let app = App::from_files(cluster, name, &FILES);
    let output = app.deploy(&[]);
    assert!(output.contains("got status 200 after a redirect to /start"), "{output}");
    app
}

fn refuse(cluster: &Cluster, app: &App<'_>, (fault, words): (&str, &str)) {
    let traffic = visit(cluster, &app.name, 5);
    let refusal = app.slipway_here(&["env", "set", &format!("FAULT={fault}")]).failed();
    let visited = traffic.stop();
    testbed::say(&format!("{fault}: refused, {} of {} requests failed", visited.failures.len(), visited.requests));
    assert!(refusal.contains(words) && refusal.contains("--accept-worse"), "{fault}: {refusal}");
    assert!(visited.requests > 0 && visited.failures.is_empty(), "{fault}: {visited:?}");
}

fn roll_back(cluster: &Cluster, app: &App<'_>, (fault, words): (&str, &str)) {
    let traffic = visit(cluster, &app.name, 5);
    await_requests(&traffic, 75);
    let began = os::clock::now();
    let _ = app.slipway_here(&["env", "set", &format!("FAULT={fault}")]).ok();
    let verdict = app.slipway_here(&["deployments", "show", "--wait"]).failed();
    await_rollback(cluster, &app.name);
    await_requests(&traffic, 10);
    let last = traffic.stop().failures.into_iter().max().expect("the fault has failed a request");
    testbed::say(&format!("{fault}: rolled back, the last failure {:.0?} after the command", last.since(began)));
    let is_frozen = fault == "hang:late" && verdict.contains("timed out");
    assert!(verdict.contains("release_worse") && (verdict.contains(words) || is_frozen), "{fault}: {verdict}");
}

/// The short form of the next test.
#[test]
fn shared_error_behind_a_redirect_is_refused_unless_it_is_accepted() {
    let cluster = Shared::take();
    let app = shop(&cluster, "office");
    refuse(&cluster, &app, REFUSED[5]);
    let guarded = app.slipway_here(&["env", "set", "FAULT=401"]);
    assert!(guarded.code == 0 && guarded.stderr.contains("asks for a login"), "{guarded}");
    let accepted = app.slipway_here(&["env", "set", "FAULT=404", "--accept-worse"]);
    assert!(accepted.code == 0 && accepted.stderr.contains("worse answers are accepted"), "{accepted}");
    let releases = app.slipway_here(&["releases"]).ok();
    assert!(releases.contains("failed") && releases.contains("current, not judged yet"), "{releases}");

    // A rollback may go to a release that lacks the page.
    let _ = app.slipway_here(&["env", "unset", "FAULT"]).ok();
    let _ = app.slipway_here(&["rollback"]).ok();
    assert_eq!(cluster.get("office").unwrap().status, 404);
    let verdict = app.slipway_here(&["deployments", "show", "--wait"]).ok();
    assert!(verdict.contains("not judged"), "{verdict}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_no_broken_release_stays() {
    let cluster = &single_host();
    let apps = Vec::from_iter((0..5).map(|number| shop(cluster, &format!("shop-{number}"))));
    std::thread::scope(|scope| {
        for (number, app) in apps.iter().enumerate() {
            scope.spawn(move || {
                REFUSED.into_iter().skip(number).step_by(5).for_each(|case| refuse(cluster, app, case));
                ROLLED_BACK.into_iter().skip(number).step_by(5).for_each(|case| roll_back(cluster, app, case));
            });
        }
    });
    let info = apps[0].slipway_here(&["info"]).ok();
    assert!(info.contains("rolled back: "), "{info}");
    let is_reported = || cluster.slipway(&["status"]).to_string().contains("was rolled back to").then_some(());
    wait_until("the condition", VERDICT, is_reported);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_restart_does_not_keep_a_broken_release() {
    let cluster = &single_host();
    let app = shop(cluster, "shop");
    let traffic = visit(cluster, "shop", 5);
    await_requests(&traffic, 75);
    let _ = app.slipway_here(&["env", "set", "FAULT=500:half"]).ok();
    await_requests(&traffic, 25);
    let _ = app.slipway_here(&["restart"]).ok();
    let first = deployments(cluster, "shop").remove(1).id;
    let verdict = app.slipway_here(&["deployments", "show", first.as_str(), "--wait"]).failed();
    assert!(verdict.contains("rolled back after its deployment"), "{verdict}");
    let releases = || app.slipway_here(&["releases"]).ok();
    wait_until("both rollbacks", VERDICT, || (releases().matches("rolled back").count() == 2).then_some(()));
    await_rollback(cluster, "shop");
    assert!(!app.slipway_here(&["env"]).ok().contains("FAULT"), "{}", releases());

    let again = app.slipway_here(&["rollback", "v2", "--accept-worse"]);
    assert!(again.code == 0 && again.stderr.contains("warning: the verdict on v2 was rolled back"), "{again}");
    assert!(app.slipway_here(&["deployments", "show", "--wait"]).ok().contains("had no watch"));
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_release_is_not_blamed_for_a_full_disk() {
    let cluster = &Cluster::start(Options { disk_bytes: Some(4_200 << 20), ..Options::default() });
    let app = shop(cluster, "shop");
    let _ = app.slipway_here(&["deployments", "set", "watch=70s"]).ok();
    let traffic = visit(cluster, "shop", 5);
    await_requests(&traffic, 75);
    let _ = app.slipway_here(&["env", "set", "FAULT=500:late"]).ok();
    // It leaves less than the host's reserve, but enough for the store to record a rollback.
    let fill = "fallocate -l $(($(df -B1 --output=avail $0 | tail -1) - 100000000)) $0/filler";
    let _ = cluster.inside("sh", &["-c", fill, cluster.path("data").to_str().unwrap()]).ok();
    let verdict = app.slipway_here(&["deployments", "show", "--wait"]).ok();
    assert!(verdict.contains("not judged") && verdict.contains("disk space on "), "{verdict}");
    assert!(traffic.stop().failures.len() > 100, "the release has failed for long enough to be rolled back");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_app_whose_home_page_is_always_unavailable_wakes() {
    let mut cluster = single_host();
    let app = App::from_files(&cluster, "shop", &FILES);
    let _ = app.slipway_here(&["env", "set", "FAULT=503:redirected"]).ok();
    app.deploy(&[]);
    let _ = app.slipway_here(&["scale", "web=0", "--wake"]).ok();
    drop(app);
    // The host forgets the last answer of the job that has stopped.
    cluster.kill_daemon();
    cluster.boot();
    let mut connection = Connection::open(&cluster.net, HTTP_PORT, Duration::from_secs(60)).unwrap();
    assert_eq!(connection.get("shop.slipway.localhost", "/cart").unwrap().status, 200);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_worker_that_is_gone_or_exits_is_noticed() {
    let cluster = &single_host();
    let app = shop(cluster, "shop");
    let push = |worker: &str| {
        app.change(&[("Procfile", &format!("web: python3 shop.py\n{worker}\n"))]);
        app.push()
    };
    let _ = push("worker: sleep 1000").ok();
    let _ = app.slipway_here(&["scale", "worker=2"]).ok();
    let _ = push("celery: sleep 1000").ok();
    let _ = push("worker: sleep 1000").ok();
    assert!(app.slipway_here(&["scale"]).ok().contains("worker=2"));

    let _ = app.slipway_here(&["scale", "worker=0"]).ok();
    let _ = push("celery: sleep 1000").ok();
    let _ = push("worker: sleep 1000").ok();
    assert!(app.slipway_here(&["scale"]).ok().contains("worker=0"));
    let _ = app.slipway_here(&["scale", "worker=1"]).ok();

    let _ = push("worker: true").ok();
    let is_worse = || Some(app.slipway_here(&["info"]).ok()).filter(|info| info.contains(" worse: worker ended"));
    wait_until("the verdict", VERDICT, is_worse);

    let _ = app.slipway_here(&["scale", "web=8"]).ok();
    let _ = push("worker: sh -c 'sleep 12; exit 1'").ok();
    let is_worse =
        || Some(app.slipway_here(&["info"]).ok()).filter(|info| info.contains(" worse: worker ended 2 times"));
    wait_until("the verdict", VERDICT, is_worse);

    app.change(&[("requirements.txt", "not a requirement\n")]);
    let _ = app.push().failed();
    assert!(app.slipway_here(&["deployments", "show", "--wait"]).failed().contains("build_failed"));
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_lesser_faults_withdraw_a_canary_or_raise_an_alert() {
    let cluster = &single_host();
    let app = shop(cluster, "shop");
    let traffic =
        Traffic::start(&cluster.net, Requests { app: "shop".to_owned(), paths: PAGES, clients: 1..2, rate: 50 });
    let _ = app.slipway_here(&["deployments", "set", "canary=10%:3m"]).ok();
    let began = os::clock::now();
    let refusal = app.slipway_here(&["env", "set", "FAULT=500:fifth"]).failed();
    testbed::say(&format!("the canary was withdrawn after {:.0?}", os::clock::now().since(began)));
    assert!(refusal.contains("release_worse") && refusal.contains("requests failed"), "{refusal}");

    // The requests of one client roll nothing back.
    let _ = app.slipway_here(&["deployments", "set", "canary=off", "watch=50s"]).ok();
    let _ = app.slipway_here(&["env", "set", "FAULT=500:checkout"]).ok();
    let verdict = app.slipway_here(&["deployments", "show", "--wait"]).failed();
    assert!(
        ["still runs", "all from one client", "/checkout ("].iter().all(|words| verdict.contains(words)),
        "{verdict}"
    );
    let is_reported = || Some(app.slipway_here(&["info"]).ok()).filter(|info| info.contains("shop: v3 does worse"));
    assert!(wait_until("the condition", VERDICT, is_reported).contains("Verdict  v3 worse: "));

    // A job that has stopped answering counts, also for one client.
    let _ = app.slipway_here(&["rollback", "v1"]).ok();
    let _ = app.slipway_here(&["deployments", "set", "watch=5m"]).ok();
    drop(traffic);
    let freeze = |words: &str| {
        let _ = app.slipway_here(&["env", "set", "FAULT=hang:late"]).ok();
        let verdict = app.slipway_here(&["deployments", "show", "--wait"]).failed();
        assert!(verdict.contains(words), "{verdict}");
        await_rollback(cluster, "shop");
    };
    let traffic =
        Traffic::start(&cluster.net, Requests { app: "shop".to_owned(), paths: PAGES, clients: 1..2, rate: 5 });
    freeze("it has answered no request");
    drop(traffic);
    let _ = app.slipway_here(&["process", "set", "web", "--port", "8080", "--check", "http:/start"]).ok();
    freeze("it has failed its health check");
}

/// `SLIPWAY_TEST_ROUNDS=10` makes it a hundred deployments.
#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_healthy_releases_stay_through_errors_a_scanner_and_a_failover() {
    let rounds = std::env::var("SLIPWAY_TEST_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap());
    let layers = Some(&["run", "git", "python-3.13", "installer", "pgbouncer", "postgresql-18"][..]);
    let mut hosts = Hosts::start_with(&vec![Options { layers, ..Options::default() }; 3]);
    pg::prepare(&hosts.hosts);
    let names = Vec::from_iter((0..10).map(|number| format!("shop-{number}")));
    for name in &names {
        let files = [FILES[0], FILES[2], ("requirements.txt", "psycopg2-binary==2.*\n")];
        let app = App::from_files(&hosts.hosts[0], name, &files);
        let _ = app.slipway_here(&["env", "set", "NOISE=0.02"]).ok();
        app.deploy(&[]);
    }
    let _ = hosts.hosts[0].slipway(&["resource", "add", "postgres", "--app", &names[0]]).ok();
    let database = Database::of(&hosts.hosts[0], &names[0], "DATABASE_URL");
    let view =
        database.until(&hosts.hosts[0], |view| view.state.as_ref().is_some_and(|state| !state.asyncs.is_empty()));
    let struck = hosts.place(view.primary().unwrap().job.host().unwrap().as_str());
    let entry = (struck + 1) % 3;
    for name in &names[1..4] {
        let _ = hosts.hosts[entry].slipway(&["resource", "attach", &database.id, "--yes", "--app", name]).ok();
    }
    let scan = |name: &String| Requests {
        app: name.clone(),
        paths: &["/?.php", "/.env", "/items/../?"],
        clients: 9..10,
        rate: 2,
    };
    let _scanners = Vec::from_iter(names.iter().map(|name| Traffic::start(&hosts.hosts[entry].net, scan(name))));
    let traffic = Vec::from_iter(names.iter().map(|name| visit(&hosts.hosts[entry], name, 3)));
    await_requests(&traffic[9], 45);
    for round in 0..rounds {
        for name in &names {
            let _ = hosts.hosts[entry].slipway(&["env", "set", &format!("ROUND={round}"), "--app", name]).ok();
        }
        if round == 0 {
            hosts.unplug(struck);
            database
                .until(&hosts.hosts[entry], |now| now.serving().is_some() && now.state_revision > view.state_revision);
        }
        // Longer than any broken release stays.
        await_requests(&traffic[9], if round == 0 { 300 } else { 150 });
    }
    let mut outcomes = std::collections::BTreeMap::new();
    for deployment in names.iter().flat_map(|name| deployments(&hosts.hosts[entry], name)) {
        assert_eq!(deployment.status, DeploymentStatus::Complete, "{deployment:#?}");
        *outcomes.entry(deployment.progress.verdict.map(|verdict| verdict.outcome)).or_insert(0) += 1;
    }
    let visited = Vec::from_iter(traffic.into_iter().map(Traffic::stop));
    let failed: usize = visited.iter().map(|one| one.failures.len()).sum();
    testbed::say(&format!(
        "{outcomes:?}; {failed} of {} requests failed",
        visited.iter().map(|one| one.requests).sum::<usize>()
    ));
    assert!(failed > 0 && outcomes[&Some(Outcome::Good)] >= rounds * 5, "{outcomes:?}");
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_server_that_turns_static_needs_consent() {
    let cluster = single_host();
    let app = shop(&cluster, "shop");
    let _ = app.git(&["rm", "--quiet", "shop.py", "requirements.txt", "Procfile"]).ok();
    app.change(&[("index.html", "site")]);
    let refusal = app.push().failed();
    assert!(refusal.contains("builds only a static site") && refusal.contains("-o accept-worse"), "{refusal}");
    app.deploy(&["-o", "accept-worse"]);
    assert_eq!(cluster.get("shop").unwrap().body, "site");

    let _ = app.git(&["rm", "--quiet", "index.html"]).ok();
    app.change(&[("Staticfile", ""), ("pages/index.html", "moved")]);
    assert!(app.push().failed().contains("got status 404, but status 200"));
    let _ = app.slipway_here(&["deploy", ".", "--accept-worse"]).ok();
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_project_is_rolled_back_as_a_whole_and_its_commit_fails() {
    let file = |fault: &str, round: u8| {
        let service = |name: &str, variable: String| {
            format!(
                "  {name}:\n    build: .\n    ports: [8080]\n    environment: {{{variable}}}\n    x-slipway: {{builder: buildpacks}}\n"
            )
        };
        format!(
            "x-slipway: {{}}\nservices:\n{}{}",
            service("web", format!("ROUND: '{round}'")),
            service("api", format!("FAULT: '{fault}'"))
        )
    };
    let cluster = &single_host();
    let forge = Forge::start(cluster, &[FILES[0], FILES[1], FILES[2], ("compose.yaml", &file("", 1))]);
    let _ = cluster.slipway(&["create", "shop", "--no-remote"]).ok();
    let (url, api) = (format!("{}/owner/site.git", forge.url), format!("{}/api/v1", forge.url));
    let _ = forge.repo(cluster, "shop", &["connect", &url, "--forge", "gitea", "--api-url", &api, "--token"]).ok();
    let await_status = |commit: &str, words: &str| {
        let read = || forge.api("GET", &format!("{REPOSITORY}/commits/{commit}/status"), &serde_json::Value::Null);
        let found = testkit::wait_for(VERDICT * 2, || Some(read()).filter(|status| status.to_string().contains(words)));
        found.unwrap_or_else(|| panic!("no {words:?} in {}\n{}", read(), cluster.slipway(&["repo", "--app", "shop"])))
    };
    await_status(&forge.git(&["rev-parse", "HEAD"]), "Deployed");
    let traffic = visit(cluster, "shop-api", 5);
    await_requests(&traffic, 75);

    let commit = forge.push("main", &[("compose.yaml", &file("500:others", 2))]);
    let _ = forge.repo(cluster, "shop", &["sync"]).ok();
    await_status(&commit, "Deployed");
    let verdict = cluster.slipway(&["deployments", "show", "--wait", "--app", "shop"]).failed();
    assert!(verdict.contains("shop-api: rolled back after its deployment"), "{verdict}");
    await_rollback(cluster, "shop-api");
    let round = || cluster.slipway(&["env", "get", "ROUND", "--app", "shop-web"]).ok();
    wait_until("the other service", VERDICT, || (round().trim() == "1").then_some(()));
    let status = await_status(&commit, "Rolled back after its deployment");
    assert!(status["state"] == "failure" && !status.to_string().contains("/cart"), "{status}");

    // The fix brings both services forward.
    let commit = forge.push("main", &[("compose.yaml", &file("", 2))]);
    let _ = forge.repo(cluster, "shop", &["sync"]).ok();
    await_status(&commit, "Deployed");
    assert_eq!(round().trim(), "2");
}

//! Deployments as users see them, through the command line and a router: queued, conflicting and canary ones, and promotions.

use api::controller::{self as endpoints, NewPromotion};
use serde_json::json;
use testkit::wait_until;
use types::access::Role;

use crate::images::Gallery;
use crate::permissions::{outside, token};
use crate::world::cli::has;
use crate::world::{LIMIT, World};

#[test]
fn deployment_that_waits_for_a_host_can_be_taken_back() {
    let world = World::new();
    let router = world.router();
    world.serving_app("waits", &[]);
    let cli = world.cli().app("waits");
    cli.ok("place web disk=ssd --no-wait");
    // No host has that tag. Other changes are refused, instead of being compared with what still runs.
    let shown = wait_until("the reason", LIMIT, || {
        Some(cli.ok("deployments show")).filter(|shown| shown.contains("without the required tags"))
    });
    has(&shown, &["Waits for", "v1 -> v2"]);
    for again in ["place web disk=", "env set A=1"] {
        has(&cli.fails(again), &["is in progress", "slipway deployments cancel"]);
    }
    cli.ok("env set RELEASE=queued --queue --no-wait");
    has(&cli.ok("deployments"), &["queued"]);
    has(&cli.ok("place web disk= --replace"), &["v4 includes the code and settings of v3"]);
    assert_eq!(router.get("waits", "/RELEASE").body, "queued", "the replacement includes the queued change");
    cli.ok("place web disk=ssd --no-wait");
    cli.ok("deployments cancel");
    cli.ok("env set RELEASE=after");
    assert_eq!(router.get("waits", "/RELEASE").body, "after");
}

#[test]
fn canary_gets_its_part_of_the_requests() {
    let world = World::new();
    let router = world.router();
    world.serving_app("canary", &[("RELEASE", "old")]);
    let cli = world.cli().app("canary");
    cli.ok("deployments set canary=10%:600s");
    cli.ok("env set RELEASE=tried --no-wait");
    let tried = |count: u32| (0..count).filter(|_| router.get("canary", "/RELEASE").body == "tried").count();
    wait_until("the first request", LIMIT, || (tried(20) > 0).then_some(()));
    // There is one old job and one new one, so without the share it would be half.
    let part = tried(400);
    assert!((10..100).contains(&part), "{part} of 400 requests for a tenth");
    has(&cli.fails("rollback"), &["deployment_under_way", "deployments cancel --app canary` goes back to v1"]);
    cli.ok("deployments cancel");
    assert_eq!(tried(100), 0);

    // A rollback does not wait for the canary's ten minutes.
    cli.ok("deployments set canary=off");
    cli.ok("env set RELEASE=tried");
    cli.ok("deployments set canary=10%:600s");
    cli.ok("rollback v1");
    assert_eq!(tried(20), 0);
}

#[test]
fn every_router_follows_a_deployment_and_a_stopped_one_holds_up_none() {
    let world = World::new();
    let (first, second) = (world.router(), world.router_with("h1-11111111-r1", &[]));
    world.serving_app("blog", &[]);
    let cli = world.cli_as(Role::AppDeploy, &["blog"]).app("blog");
    cli.ok("env set RELEASE=two");
    assert_eq!([&first, &second].map(|router| router.get("blog", "/RELEASE").body), ["two"; 2]);
    second.process.stop();
    cli.ok("env set RELEASE=three");
    assert_eq!(first.get("blog", "/RELEASE").body, "three");
    assert_eq!(first.get("blog", "/").body, world.jobs("blog")[0].id.as_str());
}

#[test]
fn promotion_needs_a_role_for_both_apps() {
    let world = World::new();
    world.serving_app("staging", &[]);
    world.app("live");
    let client = |name, role, apps: &[&str]| outside(world.dir.path(), &token(&world, name, role, apps));
    let new = NewPromotion { from: "staging".to_owned(), ..NewPromotion::default() };
    let clients = [
        client("target", Role::AppAdmin, &["live"]),
        client("source", Role::AppAdmin, &["staging"]),
        client("reader", Role::AppRead, &[]),
        client("deployer", Role::AppDeploy, &[]),
    ];
    let promotes = clients.map(|client| client.call(&endpoints::PROMOTE, &["live"], &new).is_ok());
    assert_eq!(promotes, [false, false, false, true]);
}

#[test]
fn promotion_of_the_first_code_applies_the_counts_and_tasks_of_an_import() {
    let world = World::new();
    world.serving_app("staging", &[]);
    let cli = world.cli();
    cli.write(
        "config.json",
        r#"{"DOKKU_POSTGRES_AQUA_URL": "postgres://u:p@db/second", "DOKKU_APP_TYPE": "herokuish"}"#,
    );
    cli.write("scale.txt", "web: 2");
    cli.write("cron.json", r#"[{"schedule": "0 3 * * *", "command": "echo done"}]"#);
    has(&cli.ok("import dokku . --name live"), &["1 variable,", "--from DOKKU_POSTGRES_AQUA_URL"]);
    cli.ok("promote --from staging --to live --yes");
    assert_eq!(cli.json("scale --app live"), json!({ "web": 2 }));
    has(&cli.ok("task --app live"), &["imported-1"]);
}

#[test]
fn settings_from_before_the_first_deployment_apply_to_it() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    let router = world.router();
    cluster.import("early:1", &["serve"], &[]);
    world.app("early");
    let cli = world.cli().app("early");
    assert_eq!(cli.json("scale"), json!({ "web": 1 }));
    cli.write("update.json", r#"{"processes": {"web": {"env": {"ONLY": "web"}}}}"#);
    for arguments in [
        "port set web 8080 --start-timeout 2m",
        "limit set web memory=200M",
        "volume attach notes web /notes",
        "place web --priority high",
        "process set clock -- sleep 1000",
        "scale clock=2",
        "releases update - < update.json",
    ] {
        has(&cli.ok(arguments), &["saved"]);
    }
    assert_eq!((cli.json("scale"), world.jobs("early").len()), (json!({ "clock": 2, "web": 1 }), 0));

    cli.ok("deploy early:1");
    let mut jobs = world.jobs("early");
    jobs.sort_by_key(|job| job.process_type.clone());
    let jobs = Vec::from_iter(jobs.iter().map(|job| (job.process_type.as_str(), &*job.state, job.volumes.len())));
    assert_eq!(jobs, [("clock", "up", 0), ("clock", "up", 0), ("web", "up", 1)]);
    assert_eq!(cli.json("limit")["web"]["memory_bytes"], 200 << 20);
    assert_eq!(cli.json("place")["web"]["priority"], "high");
    assert_eq!(router.get("early", "/ONLY").body, "web");
}

#[test]
fn change_before_the_first_code_is_saved_and_not_called_deployed() {
    let world = World::new();
    world.app("new");
    let cli = world.cli().app("new");
    for change in ["env set A=1", "env unset A", "process set web memory=1G", "env set B=1"] {
        let said = cli.ok(change);
        assert!(said.contains("saved; its settings apply from the first deployment"), "{change}: {said}");
        assert!(!said.contains("deployed"), "{change}: {said}");
    }
}

#[test]
fn flags_of_a_port_mean_the_only_one() {
    let world = World::new();
    world.serving_app("blog", &[]);
    let cli = world.cli().app("blog");
    cli.ok("process set web --check http:/up --start-timeout 2m");
    let port = &cli.json("process list ports")["web"][0];
    assert_eq!((&port["port"], &port["check"]["start_timeout_ms"]), (&json!(8080), &json!(120_000)));
    has(&cli.ok("process list ports"), &["http:/up"]);
    cli.ok("process set web --port 9090");
    has(&cli.fails("process set web --check tcp"), &["web has the ports 8080, 9090", "--port"]);
    has(&cli.fails("process set worker --check tcp"), &["worker has no port yet", "--port"]);
    // The cluster is chosen by a variable here, which is no part of the command's usage.
    let usage = cli.fails("process set web --primary");
    assert!(usage.contains("Usage: ") && !usage.contains("--config") && !usage.contains("--app"), "{usage}");
}

#[test]
fn note_of_the_previous_deployment_is_not_printed_again() {
    let world = World::new();
    world.serving_app("blog", &[]);
    let cli = world.cli().app("blog");
    cli.ok("process set web -- serve");
    let other_code = world.release("blog", &["web"], &[]).artifacts;
    let current = world.client.call(&endpoints::APP_RELEASE, &["blog"], &()).unwrap();
    let app = world.client.call(&endpoints::APP, &["blog"], &()).unwrap();
    let mut new = appspec::next_release::copy(&app, Some(&current), "other code");
    new.artifacts = other_code.iter().map(ToString::to_string).collect();
    new.deploy = false;
    let other = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    world.ended(&world.deploy("blog", &other).unwrap());
    // Each deployment of other code has this note.
    let note = "web runs the command that was set for it";
    let said = cli.ok(&format!("rollback v{}", current.version));
    assert!(!said.contains(note), "{said}");
    has(&cli.ok("deployments show"), &[note]);
    cli.ok("env set A=1");
    has(&cli.ok(&format!("rollback v{} --yes", other.version)), &[note]);
}

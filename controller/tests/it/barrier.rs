//! The barrier as the command line and the dashboard use it. `testbed` has its test with real daemons and lagging watches.

use std::sync::Arc;

use api::cell::PRESENCE;
use api::controller as endpoints;
use rpc_server::Service;
use serde_json::json;
use types::access::Role;
use types::compose::META_PROJECT;

use crate::host;
use crate::people::{self, send};
use crate::permissions::token;
use crate::world::World;
use crate::world::cli::{Cli, has};
use crate::world::dashboard::in_own_network;

const WARNING: &str = "in effect";

/// The standard error of a command that succeeds.
#[track_caller]
fn notes(cli: &Cli, arguments: &str) -> String {
    let output = cli.run(arguments);
    assert_eq!(output.code, 0, "{output}");
    output.stderr
}

fn add_down_host(world: &World, name: &str) {
    host::add(&world.store, name, &[]);
    PRESENCE.delete(&world.store, &[name]).unwrap();
}

#[test]
fn change_succeeds_with_a_warning_for_each_host_that_does_not_confirm_it() {
    let world = World::new();
    world.app("blog");
    let cli = world.cli_as(Role::AppAdmin, &["blog"]).app("blog");
    assert!(!notes(&cli, "maintenance on").contains(WARNING));

    add_down_host(&world, "lost1");
    add_down_host(&world, "lost2");
    host::add(&world.store, "mute", &[]);
    let old = host::add(&world.store, "old", &[]).id;
    let socket = api::paths::host_socket_of(world.dir.path(), &old);
    let _daemon = Service::new(Arc::new(())).listen(&socket, &world.shutdown).unwrap();
    let reasons = ["on lost1, lost2 (down)", "on mute (no response)", "on old (an earlier version"];
    has(&notes(&cli, "maintenance off"), &reasons);

    for harmless in ["maintenance", "route list", "env set A=1 --dry-run"] {
        assert!(!notes(&cli, harmless).contains(WARNING), "{harmless}");
    }
    assert!(!notes(&cli.clone().with("SLIPWAY_NO_WAIT", "1"), "maintenance on").contains(WARNING));
    // The token has no app left afterwards.
    has(&notes(&cli, "delete --yes --purge"), &reasons);
}

#[test]
fn frozen_router_is_named_and_confirms_once_it_runs_again() {
    let world = World::new();
    let router = world.router();
    world.serving_app("blog", &[]);
    let cli = world.cli().app("blog");
    router.process.signal("STOP");
    has(&notes(&cli, "maintenance on"), &["on h1 (not confirmed by: router)"]);
    router.process.signal("CONT");
    let barrier = world.client.call(&endpoints::BARRIER, &[], &()).unwrap();
    assert!(barrier.unconfirmed.is_empty() && barrier.revision > 0, "{barrier:?}");
    assert_eq!(router.get("blog", "/").status, 503);
}

/// No watch of the leader sees this change, and its next round is half a minute away.
#[test]
fn login_follows_an_app_into_a_project_at_once() {
    let world = &people::world(&["site"]);
    let router = world.router();
    world.serving_app("blog", &[]);
    let join_project = |app: &str| {
        send(&world.client, &format!("POST /apps/{app}/meta"), &json!({ "change": { META_PROJECT: "shop" } })).unwrap();
        assert!(api::barrier::wait(&world.client).is_empty());
    };
    join_project("site");
    let browser = people::join(world, "kim", Role::AppRead, &["project:shop"]).browser;
    let created = send(&browser, "POST /tokens", &json!({ "name": "visitor", "role": "app-read" })).unwrap();
    let created: serde_json::Value = serde_json::from_str(&created).unwrap();
    world.cli().ok("route add blog.localhost login=on --app blog");
    let status =
        || router.request("blog.localhost", "/", &[("X-Slipway-Token", created["secret"].as_str().unwrap())]).status;
    assert_eq!(status(), 403);
    join_project("blog");
    assert_eq!(status(), 200);
}

#[test]
fn dashboard_warns_of_a_host_that_does_not_confirm_an_action() {
    in_own_network(|| {
        let world = World::new();
        world.app("blog");
        let dashboard = world.dashboard();
        let browser = dashboard.sign_in(&token(&world, "admin", Role::AppAdmin, &["blog"]));
        assert!(browser.post("/apps/blog/maintenance/on", &[]).warnings.is_null());
        add_down_host(&world, "lost");
        let outcome = browser.post("/apps/blog/maintenance/off", &[]);
        assert!(outcome.error.is_none() && outcome.warnings.to_string().contains("on lost (down)"), "{outcome:?}");
    });
}

#[test]
fn volume_is_in_use_as_soon_as_a_detached_job_is_accepted() {
    let mut world = World::new();
    world.blog(0);
    let cli = world.cli().app("blog");
    cli.ok("volume create notes");
    world.stop_scheduler();
    cli.ok("run --detached --volume notes:/notes -- true");
    has(&cli.fails("volume delete notes"), &["(volume_in_use)"]);
}

#[test]
fn job_has_its_reason_as_soon_as_its_host_has_reported_its_end() {
    let world = World::new();
    world.blog(1);
    let id = world.jobs("blog").remove(0).id;
    host::end(&world.store, id.as_str(), 3);
    let job = world.client.call(&endpoints::JOB, &["blog", id.as_str()], &()).unwrap();
    assert!(job.state == "down" && job.reason.is_some(), "{job:?}");
}

#[test]
fn repeated_promotion_waits_in_both_formats() {
    let world = World::new();
    world.serving_app("staging", &[]);
    world.app("live");
    let (cli, promote) = (world.cli(), "promote --from staging --to live --yes");
    assert!(!notes(&cli, promote).contains(WARNING));
    add_down_host(&world, "lost");
    for flag in ["", "--json"] {
        has(&notes(&cli, &format!("{promote} {flag}")), &["on lost (down)"]);
    }
}

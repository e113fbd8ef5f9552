//! Plans, refusals and messages of `slipway project`. What services find in their containers is tested on a cluster.

use serde_json::json;
use testkit::wait_until;
use types::access::Role;

use crate::images::Gallery;
use crate::world::cli::{Cli, has};
use crate::world::{LIMIT, World};

const SHOP: &str = r#"
name: shop
x-base: &base {image: "box:1", command: serve}
services:
  web:
    <<: *base
    ports: ["8080:80", "3222:22"]
    volumes: ["./web:/srv:ro"]
    depends_on: [api]
  api:
    <<: *base
    environment: {VERSION: "${VERSION}"}
    expose: [5000]
    deploy: {replicas: "${REPLICAS:-2}"}
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    <<: *base
    depends_on: [db]
  db:
    <<: *base
    expose: [7000]
    volumes: ["./data:/data"]
"#;

/// A world with the image `box:1`, and the shell of an `app-admin` in the directory of [`SHOP`].
fn shop() -> (Gallery, Cli) {
    let cluster = Gallery::new();
    cluster.import("box:1", &[], &[]);
    let cli = cluster.world.cli_as(Role::AppAdmin, &[]);
    for (name, text) in [("compose.yaml", SHOP), (".env", "VERSION=one"), ("web/logo", "old")] {
        cli.write(name, text);
    }
    (cluster, cli)
}

/// The ids of an app's jobs that are up.
pub(crate) fn jobs(world: &World, app: &str) -> Vec<String> {
    let mut ids = Vec::from_iter(world.jobs(app).iter().filter(|job| job.state == "up").map(|job| job.id.to_string()));
    ids.sort();
    ids
}

#[test]
fn refusals_and_dry_runs_change_nothing() {
    let (cluster, cli) = shop();
    for (service, expected) in [
        ("{image: 'box:1', privileged: true}", "bad.yaml:1: services.x.privileged"),
        ("{image: 'box:1', volumes: ['./dist:/srv:ro']}", "./dist does not exist"),
        ("{image: 'box:1'}", "has no command"),
        ("{image: 'box:1', command: a, mem_limit: 9000g}", "(no_memory_left)"),
    ] {
        cli.write("bad.yaml", format!("services: {{x: {service}}}"));
        has(&cli.fails("compose -f compose.yaml -f bad.yaml up"), &[expected]);
    }
    let proxy = "services:\n  proxy: {image: 'box:1', command: a, ports: ['80:80', '443:443']}\n  \
        app: {image: 'box:1', command: a, expose: [8000]}\n  renew: {image: 'box:1', command: a, depends_on: [proxy]}";
    cli.write("proxy.yaml", proxy);
    let plan = cli.ok("compose up -f proxy.yaml --dry-run");
    let printed =
        plan.lines().skip_while(|line| !line.ends_with("services:")).take_while(|line| !line.contains("and then"));
    cli.write("routes.yaml", Vec::from_iter(printed).join("\n"));
    let plan = cli.ok("compose up -f proxy.yaml -f routes.yaml --dry-run");
    assert!(plan.contains("port 8000 is taken to be HTTP") && !plan.contains("proxy"), "{plan}");
    has(&cli.fails("compose logs -f api"), &["slipway log --app shop-api"]);
    has(&cli.fails("compose up --managed db"), &["does not run the image postgres"]);
    cli.ok("create --no-remote shop-db");
    has(&cli.fails("compose up"), &["app name shop-db is taken", "--project-name"]);
    cli.ok("delete --yes --purge shop-db");
    has(&cluster.world.cli_as(Role::AppDeploy, &[]).fails("compose up"), &["(role_too_small)"]);
    has(&cli.ok("deploy compose.yaml --dry-run"), &["create shop-db", "./data is missing or empty"]);
    assert_eq!(cluster.world.cli().json("apps"), json!([]));
}

#[test]
fn script_with_an_app_of_another_project_is_warned_and_goes_on() {
    let (cluster, cli) = shop();
    cli.write("blog.yaml", "name: blog\nservices: {web: {image: 'box:1', command: a}}");
    cli.write("wiki.yaml", "name: wiki\nservices: {web: {image: 'box:1', command: a}}");
    cli.ok("compose -f blog.yaml up");
    let blog = jobs(&cluster.world, "blog-web");
    for (verb, count) in [("up", 1), ("down", 0)] {
        let said = cli.sh(&format!("SLIPWAY_APP=blog-web slipway compose -f wiki.yaml {verb} 2>&1")).ok();
        has(&said, &["about the file's project wiki, and not about blog"]);
        wait_until("the jobs of wiki", LIMIT, || (jobs(&cluster.world, "wiki-web").len() == count).then_some(()));
    }
    assert_eq!(jobs(&cluster.world, "blog-web"), blog);
}

#[test]
fn changed_file_deploys_only_the_services_that_differ() {
    let (cluster, cli) = shop();
    let world = &cluster.world;
    // The run continues without its client, and the next one joins it.
    cli.sh(r#"mkfifo out; slipway project up 2> out & grep -m1 "db: deploying" out; kill $! || true"#).ok();
    has(&cli.ok("compose up"), &["http://shop-web.", "tcp://shop-web.", ":3222 -> 22", "completed", "2/2"]);
    assert_eq!(cli.json("route -a shop-db"), json!([]));
    let all_jobs = || ["shop-web", "shop-db", "shop-api"].map(|app| jobs(world, app));
    let (before, audit) = (all_jobs(), world.cli().json("audit"));
    assert_eq!(cli.ok("compose up").matches(" unchanged ").count(), 4);
    assert_eq!(world.cli().json("audit"), audit, "an unchanged file changes nothing");

    let ci = world.cli_as(Role::AppDeploy, &[]);
    cli.write(".env", "VERSION=two");
    has(
        &ci.ok("compose up"),
        &["deploy shop-api: environment VERSION", "unchanged shop-web", "unchanged shop-migrate"],
    );
    let after = all_jobs();
    assert!(after[..2] == before[..2] && after[2].iter().all(|job| !before[2].contains(job)), "{before:?} {after:?}");
    cli.write("web/logo", "new");
    has(&ci.ok("compose up"), &["deploy shop-web: mounted files", "unchanged shop-api"]);
    cli.write(".env", "VERSION=two\nREPLICAS=3");
    has(&ci.ok("compose up"), &["update shop-api: replicas 3", "3/3"]);
    let scaled = jobs(world, "shop-api");
    assert!(after[2].iter().all(|job| scaled.contains(job)));

    cli.write("bad.yaml", "services: {migrate: {environment: {BEHAVE: crash}}, api: {environment: {VERSION: three}}}");
    let failure = cli.fails("compose up -f compose.yaml -f bad.yaml");
    has(&failure, &["service migrate: v2 was not deployed", "not deployed because of this: api"]);
    assert_eq!(jobs(world, "shop-api"), scaled);
}

#[test]
fn project_is_stopped_started_and_removed() {
    let (cluster, cli) = shop();
    cli.ok("compose up");
    has(&cli.ok("compose down"), &["Stopped shop-web", "Stopped shop-api", "Stopped shop-db", "Stopped shop-migrate"]);
    wait_until("db has stopped", LIMIT, || jobs(&cluster.world, "shop-db").is_empty().then_some(()));
    let up = "compose up -f compose.yaml -f small.yaml";
    cli.write("small.yaml", "services: {web: !reset null, api: {deploy: {replicas: 1}}}");
    has(&cli.ok(up), &["deploy shop-db: start", "deploy shop-migrate: start"]);

    cli.write("small.yaml", "services: {web: !reset null, api: !reset null}");
    has(&cli.ok(up), &["orphan shop-api"]);
    has(&cli.ok(&format!("{up} --remove-orphans")), &["moved app shop-api to the trash"]);
    has(&cli.fails("compose down --volumes"), &["remove shop-db", "requires --yes"]);
    has(&cli.ok("compose down --volumes --yes"), &["Deleted shop-db: moves to the trash with its volumes (dir-data)"]);
    assert_eq!(cli.ok("compose ps --json").trim(), "[]");
    has(&cli.ok("trash"), &["shop-db", "shop-migrate"]);
}

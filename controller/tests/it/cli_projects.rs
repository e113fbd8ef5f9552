//! The keys `x-slipway` of a project's file: secrets, references, drift, plans and environments.

use types::access::Role;

use crate::cli_compose::jobs;
use crate::images::Gallery;
use crate::world::cli::{Cli, has};
use crate::world::{World, refusal};

const SHOP: &str = r#"
name: shop
x-slipway:
  environments: [staging, production]
  variables:
    SESSION: {generate: hex, length: 24}
    MAIL: {command: "echo mail-secret"}
    STRIPE: {stored: true}
    API_URL: {url: api}
    API_MODE: {service: api, variable: MODE}
services:
  web:
    image: box:1
    environment: {SESSION: "${SESSION}", API_MODE: "${API_MODE}", API_URL: "${API_URL}"}
    ports: [8080]
    depends_on: [api]
    x-slipway:
      routes: [{policy: {response_headers: {X-Shop: open}}}]
      tasks: {report: {command: "echo done", schedule: "0 3 * * *"}}
  api:
    image: box:1
    environment: {SESSION: "${SESSION}", MAIL: "${MAIL}", STRIPE: "${STRIPE}", MODE: live}
    ports: [80]
    volumes: ["files:/files"]
volumes: {files: {}}
"#;

#[test]
fn project_file_has_secrets_references_drift_and_environments() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    let router = world.router();
    let variable = |app: &str, name: &str| {
        let reply = router.get(app, &format!("/{name}"));
        assert_eq!(reply.status, 200, "{name} of {app}: {}", reply.body);
        reply.body
    };
    cluster.import("box:1", &["serve"], &[]);
    let cli = &world.cli_as(Role::AppAdmin, &[]);
    cli.write("compose.yaml", SHOP);
    has(&cli.ok("compose up --dry-run"), &["MAIL: a dry run does not run its command"]);
    has(&cli.fails("compose up"), &["STRIPE", "slipway env set"]);
    has(&cli.ok("env set STRIPE=stripe-secret --app shop"), &["`slipway project up`"]);
    let output = cli.ok("compose up");
    let session = variable("shop-web", "SESSION");
    assert!(session.len() == 24 && !output.contains(&session) && !output.contains("stripe-secret"), "{session}");
    let secrets = ["SESSION", "MAIL", "STRIPE"].map(|name| variable("shop-api", name));
    assert_eq!(secrets, [&session, "mail-secret", "stripe-secret"]);
    assert_eq!(variable("shop-web", "API_MODE"), "live");
    assert_eq!(variable("shop-web", "API_URL"), "http://shop-api.example.org");
    has(&cli.ok("task --app shop-web"), &["report"]);
    cli.ok("compose up --dry-run --exit-code");

    let plain = world.client.call(&api::controller::COMPOSE_PLAN, &["shop"], &Default::default());
    has(&refusal(plain).message, &["which this client does not read"]);

    drift(cli);
    assert_eq!(["MODE", "OWN"].map(|name| variable("shop-api", name)), ["live", "kept"]);
    stale_plan(world, cli);
    cli.write("compose.staging.yaml", "services: {api: {environment: {MODE: test, STRIPE: test}}}");
    cli.ok("compose up --environment staging");
    assert_eq!(["shop-staging-web", "shop-web"].map(|app| variable(app, "API_MODE")), ["test", "live"]);
    assert_ne!(variable("shop-staging-web", "SESSION"), session);

    has(&cli.ok("delete shop --yes"), &["it had the secrets of project shop"]);
    has(&cli.fails("compose up"), &["is in the trash", "slipway undelete shop"]);
    cli.ok("undelete shop");
    cli.ok("compose up");
    assert_eq!(variable("shop-web", "SESSION"), session, "a generated secret has changed");

    cli.write("compose.yaml", "name: shop\nservices: {other: {image: 'box:1', expose: [80]}}");
    has(&cli.ok("compose up --remove-orphans --dry-run"), &["stop shop-api", "remove shop-web"]);
    cli.ok("compose up --remove-orphans --delete-data --yes");
    has(&cli.ok("trash"), &["shop-api", "shop-web"]);
}

fn drift(cli: &Cli) {
    has(&cli.ok("env set MODE=by-hand OWN=kept --app shop-api"), &["the file of project shop owns MODE,"]);
    cli.ok("task remove report --app shop-web");
    let plan = cli.run("compose up --dry-run --exit-code 2>&1");
    assert!(plan.code == 5 && !plan.stdout.contains("by-hand"), "{plan}");
    has(&plan.stdout, &["are undone: environment MODE", "are undone: task report"]);
    cli.ok("compose up");
    cli.ok("compose up --dry-run --exit-code");
}

fn stale_plan(world: &World, cli: &Cli) {
    cli.write("compose.yaml", SHOP.replace("X-Shop: open", "X-Shop: closed"));
    let id = || cli.json("compose up --dry-run")["id"].clone();
    let reviewed = id();
    cli.ok("env set OWN=changed --app shop-api");
    has(&cli.fails(&format!("compose up --expect {reviewed}")), &["the plan is stale"]);
    let before = jobs(world, "shop-web");
    has(&cli.ok(&format!("compose up --expect {}", id())), &["update shop-web: route URL"]);
    assert_eq!(jobs(world, "shop-web"), before);
}

#[test]
fn service_stays_on_a_database_that_was_moved_in_until_a_command_returns_it() {
    const OLD: &str = "postgres://u:a@old/shop";
    const NEW: &str = "postgres://u:b@new:5432/app";
    let cluster = Gallery::new();
    let (world, cli) = (&cluster.world, cluster.world.cli());
    cluster.import("box:1", &["serve"], &[]);
    let up = |variables: &str| {
        cli.write(
            "compose.yaml",
            format!("name: shop\nservices: {{web: {{image: 'box:1', environment: {{{variables}}}}}}}"),
        );
        let said = cli.ok("project up");
        (cli.ok("env get DATABASE_URL --app shop-web").trim().to_owned(), said)
    };
    let in_file = format!("DATABASE_URL: '{OLD}'");
    up(&in_file);
    // The resource as a move leaves it.
    let app = world.client.call(&api::controller::APP, &["shop-web"], &()).unwrap().id;
    let id = os::entropy::uuid();
    let resource = serde_json::json!({
        "id": id, "provider": id, "external_id": "a", "apps": [app], "replaces": ["old:5432/shop"],
        "env": { "DATABASE_URL": NEW, "DATABASE_READ_URL": NEW },
    });
    api::objects::RESOURCES.put(&world.store, &[&id], &serde_json::from_value(resource).unwrap(), None).unwrap();
    assert_eq!(up(&in_file).0, OLD, "the move has not finished");
    cli.ok(&format!("env set DATABASE_URL={NEW} DATABASE_READ_URL={NEW} --app shop-web"));

    let (url, said) = up(&format!("{in_file}, A: b"));
    assert_eq!(url, NEW);
    has(&said, &["although the file has the database that it was moved from in DATABASE_URL"]);
    assert_eq!(up("DATABASE_URL: 'postgres://u:a@third/shop'").0, "postgres://u:a@third/shop");
    assert_eq!(up("A: b").0, NEW);
    cli.ok(&format!("env set DATABASE_URL={OLD} --app shop-web"));
    assert_eq!(up(&in_file).0, OLD);
}

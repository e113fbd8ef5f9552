//! Commands that destroy or expose: their question, their confirmation and their audit entry. A refused one changes nothing.

use api::controller::{self as endpoints, Confirmation};
use serde_json::{Value, json};
use types::Fault;
use types::access::Role;

use crate::images::Gallery;
use crate::people::{self, join, send};
use crate::permissions::{outside, token};
use crate::world::cli::has;

#[test]
fn refused_detach_leaves_the_app_its_database() {
    let world = &people::world(&["shop"]);
    world.blog(1);
    send(&world.client, "POST /providers", &json!({ "name": "pg", "url": "http://shop-web.internal/databases" }))
        .unwrap();
    let resource = json!({ "external_id": "db1", "env": { "DATABASE_URL": "postgres://db1" }, "apps": [] });
    send(&world.client, "PUT /providers/pg/resources/r1", &resource).unwrap();
    let (root, admin) = (world.cli().app("blog"), world.cli_as(Role::AppAdmin, &["blog"]).app("blog"));
    root.ok("resource attach r1");
    root.ok("apps protect");
    let state = || ["releases", "deployments", "resource", "env"].map(|listing| root.json(listing));
    let before = state();
    has(&root.ok("env"), &["DATABASE_URL"]);
    for command in ["resource detach pg", "resource remove pg --yes"] {
        has(&admin.fails(command), &["confirmation_required"]);
        has(&world.cli_as(Role::AppDeploy, &["blog"]).app("blog").fails(command), &["app-admin"]);
        assert_eq!(state(), before, "{command}");
    }
    root.ok("resource detach pg");
    assert!(!root.ok("env").contains("DATABASE_URL") && root.json("resource") == json!([]));
}

#[test]
fn database_of_a_protected_app_is_not_shared_by_a_token_alone() {
    let world = &people::world(&["shop", "tools"]);
    send(&world.client, "POST /providers", &json!({ "name": "pg", "url": "http://shop-web.internal/databases" }))
        .unwrap();
    let resource = json!({ "external_id": "db1", "env": { "DATABASE_URL": "postgres://db1" }, "apps": ["shop"] });
    send(&world.client, "PUT /providers/pg/resources/r1", &resource).unwrap();
    let root = world.cli();
    root.ok("apps protect shop");
    root.ok("user strict on");
    let admin = world.cli_as(Role::AppAdmin, &["shop", "tools"]).app("tools");
    let program = outside(world.dir.path(), &token(world, "program", Role::AppAdmin, &["shop", "tools"]));
    has(&admin.fails("resource attach r1"), &["confirmation_required", "make shop less private: tools gets the pg"]);
    let refusal = send(&program, "PUT /providers/pg/resources/r1/apps/tools", &Value::Null).unwrap_err();
    assert_eq!(refusal.fault(), Fault::ConfirmationRequired);
    assert_eq!([admin.json("resource"), admin.json("releases")], [json!([]), json!([])]);

    root.ok("user strict off");
    has(&admin.ok("resource attach r1"), &["make shop less private"]);
    has(&admin.ok("env"), &["DATABASE_URL"]);
}

#[test]
fn strict_cluster_also_protects_history_privacy_the_last_admin_and_the_page_that_confirms() {
    let world = &people::world(&["blog"]);
    let kim = join(world, "kim", Role::ClusterAdmin, &[]).browser;
    let asking = outside(world.dir.path(), &token(world, "asking", Role::ClusterAdmin, &[]));
    let root = world.cli();
    for command in ["route visitors login=on --app blog", "apps protect blog", "user strict on"] {
        root.ok(command);
    }
    let requests = [
        ("POST /apps/blog", json!({ "keep": { "releases": 1, "builds": 1 } }), "erase older history of blog"),
        ("PUT /keep", json!({ "releases": 2 }), "erase older history of all apps"),
        ("PUT /log-retention", json!({ "age_s": 3_600 }), "erase older logs"),
        ("PUT /apps/blog/visitors", json!({ "login": false }), "make blog less private"),
        ("PUT /domain", json!({ "domain": "new.example" }), "the page at which people confirm"),
        ("DELETE /users/kim", Value::Null, "the last is kim"),
    ];
    let always = [
        ("PUT /strictness", json!({ "strict": false }), "turn the strict permissions off"),
        ("DELETE /apps/slipway-dashboard", Value::Null, "change the system app"),
        (
            "POST /backups/operations",
            json!({ "id": "one", "work": { "restore_app": { "app": "blog", "at_ms": 1_798_840_569_000_u64 } } }),
            "restore app blog from the backup of 2027-01-01",
        ),
    ];
    for (request, body, words) in requests.iter().chain(&always) {
        let error = send(&asking, request, body).expect_err(request);
        assert_eq!(error.fault(), Fault::ConfirmationRequired, "{request}: {error}");
        let shown =
            kim.call(&endpoints::CONFIRMATION, &[Confirmation::link_in(&error).unwrap().1], &()).unwrap().action;
        assert!(shown.contains(words) && !shown.contains(['{', '/']), "{shown}");
    }
    // A cluster of an earlier version keeps its permissions.
    root.ok("user strict off");
    for (request, body, _) in &requests {
        send(&asking, request, body).expect(request);
    }
}

#[test]
fn confirmation_covers_the_plan_that_was_shown_and_no_more() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    crate::sessions::install(world);
    cluster.import("box:1", &["serve"], &[]);
    let (kim, cli) = (join(world, "kim", Role::AppAdmin, &[]).browser, world.cli_as(Role::AppAdmin, &[]));
    let write = |names: &[&str], mark: u32| {
        let services =
            Vec::from_iter(names.iter().map(|name| format!("{name}: {{image: 'box:1', environment: [MARK={mark}]}}")));
        cli.write("compose.yaml", format!("name: shop\nservices: {{{}}}", services.join(", ")));
    };
    write(&["web", "old", "vital"], 1);
    cli.ok("compose up");
    cli.ok("apps protect project:shop");
    let up = "compose up --remove-orphans --yes";
    write(&["web", "vital"], 2);
    has(&cli.fails(up), &["delete app shop-old"]);
    let id = api::objects::CONFIRMATIONS.select(&world.store, Some).unwrap().remove(0).id;
    kim.call(&endpoints::CONFIRM, &[&id], &()).unwrap();
    write(&["web"], 2);
    has(&cli.fails(up), &["confirmation_required", "delete app shop-vital"]);
    has(&cli.ok("apps"), &["shop-old", "shop-vital"]);
    assert_eq!(cli.ok("env get MARK --app shop-web").trim(), "1");
    write(&["web", "vital"], 2);
    cli.ok(up);
    has(&world.cli().ok("audit"), &["deleted the app"]);
}

#[test]
fn terminal_is_asked_and_a_released_command_without_one_is_not() {
    let world = &people::world(&["blog"]);
    let cli = world.cli_as(Role::AppAdmin, &[]).app("blog");
    let typing =
        |answer: &str, command: &str| cli.sh(&format!("echo {answer} | script -qec 'slipway {command}' /dev/null"));
    let has_login = || cli.json("route")[0]["policy"]["login"] == true;
    let [on, off] = ["on", "off"].map(|state| format!("route update blog.example.org login={state}"));
    typing("no", &on).ok();
    has(&typing("no", &off).failed(), &["make blog less private", "nothing was done"]);
    assert!(has_login());
    typing("yes", &off).ok();
    assert!(!has_login());
    cli.ok(&on);
    has(&cli.ok(&off), &["warning: this command will make blog less private"]);
    assert!(!has_login());
}

#[test]
fn audit_log_has_commands_and_old_and_new_values_but_no_secret() {
    let world = &people::world(&[]);
    world.blog(1);
    let cli = world.cli_as(Role::AppAdmin, &[]).app("blog");
    for command in [
        "route update blog.example.org rate=5",
        "route update blog.example.org rate=50 login=on",
        "env set KEY=s3cret",
        "run -d -- psql postgres://me:s3cret@db/ -c 'drop table orders'",
        "volume create scratch",
        "volume delete scratch --purge",
    ] {
        cli.ok(command);
    }
    let log = cli.ok("audit");
    has(&log, &["rate: 5 -> 50", "login: off -> on", "KEY", "drop table orders", "for good"]);
    assert!(!log.contains("s3cret"), "{log}");
}

#[test]
fn no_file_import_or_old_release_leads_into_a_protected_private_app() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    crate::sessions::install(world);
    cluster.import("box:1", &["serve"], &[]);
    world.blog(1);
    let (root, cli) = (world.cli(), world.cli_as(Role::AppAdmin, &[]));
    for command in [
        "create other --no-remote",
        "link add blog --app other",
        "export -f other.tar --app other",
        "route update blog.example.org login=on --app blog",
        "apps protect blog",
        "user strict on",
    ] {
        root.ok(command);
    }
    cli.write("compose.yaml", "name: spy\nservices: {web: {image: 'box:1', x-slipway: {links: [blog]}}}");
    for command in [
        "compose up",
        "import -f other.tar --name spy",
        "previews on --fork blog --app other",
        "previews on --fork --app blog",
        "previews on --inherit KEY --app blog",
    ] {
        has(&cli.fails(command), &["confirmation_required", "make blog less private"]);
        assert!(!cli.ok("apps").contains("spy"), "{command}");
    }
    let routes = "routes: [{domain: nobody.example, path: /a}]";
    cli.write(
        "compose.yaml",
        format!("name: spy\nservices: {{web: {{image: 'box:1', ports: ['80'], x-slipway: {{{routes}}}}}}}"),
    );
    has(&cli.fails("compose up"), &["needs a route for nobody.example"]);
    assert!(!cli.ok("apps").contains("spy"));
    has(&cli.fails("route remove blog.example.org --app blog"), &["confirmation_required", "its last route"]);
    let admin = outside(world.dir.path(), &token(world, "admin", Role::AppAdmin, &[]));
    let id = os::entropy::uuid();
    let ports = json!([{ "port": 8080, "proto": "tcp", "host_port": 9_100 }]);
    send(&admin, "POST /releases", &json!({ "id": id, "app_id": "blog", "processes": { "web": { "ports": ports } } }))
        .unwrap();
    let scaled = send(&admin, &format!("PUT /apps/blog/formations/{id}"), &json!({ "processes": { "web": 1 } }));
    has(&scaled.unwrap_err().message, &["host port", "admits everybody"]);
    root.ok("network host-ports restricted");
    let deployer = outside(world.dir.path(), &token(world, "ci", Role::AppDeploy, &[]));
    assert_eq!(
        send(&deployer, "POST /apps/blog/deploy", &json!({ "id": id })).unwrap_err().fault(),
        Fault::RoleTooSmall
    );

    world.release("blog", &["web"], &[]);
    has(&cli.fails("releases delete v2 v3 --app blog"), &["delete release v2", "delete release v3"]);
    has(&root.fails("releases delete v2 v1 --app blog"), &["v1 is current"]);
    root.ok("releases delete v2 v3 --app blog");
}

#[test]
fn previews_get_more_of_a_protected_projects_data_only_after_a_confirmation() {
    let cluster = Gallery::new();
    let world = &cluster.world;
    crate::sessions::install(world);
    cluster.import("box:1", &["serve"], &[]);
    let (root, cli) = (world.cli(), world.cli_as(Role::AppAdmin, &[]));
    let write = |scrubber: &str, volumes: &str| {
        let previews = format!("{{fork: true, service: {scrubber}, scrub: 'true'}}");
        let services = format!("web: {{image: 'box:1'}}, api: {{image: 'box:1', volumes: [{volumes}]}}");
        let declared = "volumes: {files: {}, records: {}}";
        cli.write(
            "compose.yaml",
            format!("name: shop\nx-slipway: {{previews: {previews}}}\nservices: {{{services}}}\n{declared}"),
        );
    };
    write("web", "'files:/files'");
    cli.ok("compose up");
    root.ok("apps protect project:shop");
    root.ok("user strict on");
    write("api", "'files:/files'");
    for command in ["compose up --yes", "previews on --run-in api --app shop --yes"] {
        has(&cli.fails(command), &["confirmation_required", "the previews of shop get a copy of its data"]);
    }
    root.ok("previews on --run-in api --app shop --yes");
    write("api", "'files:/files', 'records:/records:ro'");
    assert!(!cli.ok("compose up --yes").contains("get a copy"));
    write("api", "'files:/files', 'records:/records'");
    has(&cli.fails("compose up --yes"), &["confirmation_required", "previews get a copy of the volume records"]);
    root.ok("apps unprotect project:shop --yes");
    has(&cli.ok("compose up --dry-run"), &["warning: previews get a copy of the volume records"]);
}

#[test]
fn plan_warns_of_a_volume_that_a_service_with_a_builder_stops_mounting() {
    let cluster = Gallery::new();
    cluster.import("box:1", &["serve"], &[]);
    let cli = cluster.world.cli();
    let write = |volumes: &str| {
        let service = format!("{{image: 'box:1', x-slipway: {{builder: image}}, volumes: [{volumes}]}}");
        cli.write("compose.yaml", format!("name: shop\nservices: {{api: {service}}}\nvolumes: {{files: {{}}}}"));
    };
    write("'files:/files'");
    cli.ok("compose up");
    // As a real host does once the volume has a directory.
    for row in api::cell::VOLUMES.select(&cluster.world.store, Some).unwrap() {
        let home = types::cell::VolumeHome { blank: false, ..row.value };
        api::cell::VOLUMES.put(&cluster.world.store, &[&row.id], &home, None).unwrap();
    }
    assert!(!cli.ok("compose up --dry-run").contains("stops mounting"));
    write("");
    has(&cli.ok("compose up --dry-run"), &["warning: stops mounting the volume files at /files"]);
}

//! The visitors of an app, as the real router admits them: through files, previews, imports, restores and upgrades.

use api::controller::{self as endpoints, BackupObject};
use serde_json::json;
use types::access::Role;
use types::route::RouteKind;

use crate::images::Gallery;
use crate::people::send;
use crate::permissions::token;
use crate::world::World;
use crate::world::cli::{Cli, has};
use crate::world::router::Router;

/// A cluster with a dashboard's route and the image `box:1`, and the command line of an admin.
fn start() -> (Gallery, Router, Cli) {
    let cluster = Gallery::new();
    crate::sessions::install(&cluster.world);
    cluster.import("box:1", &["serve"], &[8080]);
    let (router, cli) = (cluster.world.router(), cluster.world.cli_as(Role::AppAdmin, &[]));
    (cluster, router, cli)
}

fn blog(cli: &Cli) -> Cli {
    cli.ok("create blog --no-remote");
    cli.ok("deploy box:1 --app blog");
    cli.app("blog")
}

/// Whether a job answers a stranger, for each host name of an app. Without HTTPS, a login first redirects there.
#[track_caller]
fn open(world: &World, router: &Router, app: &str) -> Vec<bool> {
    let mut routes = world.client.call(&endpoints::ROUTES, &[app], &()).unwrap();
    routes.retain(|route| route.kind == RouteKind::Http && route.path == "/");
    routes.sort_by_key(|route| route.domain.clone());
    let statuses = Vec::from_iter(routes.iter().map(|route| router.request(&route.domain, "/", &[]).status));
    assert!(statuses.iter().all(|status| [200, 308, 401, 403].contains(status)), "{statuses:?}");
    statuses.into_iter().map(|status| status == 200).collect()
}

#[test]
fn one_setting_covers_present_and_later_routes_previews_and_imported_copies() {
    let (cluster, router, admin) = start();
    let (world, cli) = (&cluster.world, blog(&admin));
    let open = |app: &str| open(world, &router, app);
    let preview = |branch: &str| {
        cli.ok(&format!("deploy box:1 --preview {branch}"));
        world.client.call(&endpoints::PREVIEWS, &["blog"], &()).unwrap().previews.pop().unwrap().name.to_string()
    };
    cli.ok("previews on");
    let early = preview("early");
    assert_eq!([open("blog"), open(&early)], [[true], [true]]);

    has(&cli.ok("route visitors login=on"), &["blog admits: login", &early]);
    cli.ok("route add admin.example.com");
    has(&cli.ok("route add tcp:3007"), &["admits nobody"]);
    cli.ok("export -f blog.tar");
    admin.ok("import -f blog.tar --name copy");
    assert_eq!([open("blog"), open(&early), open(&preview("late")), open("copy")].concat(), [false; 5]);
    has(&cli.ok("previews"), &["on, as for blog"]);

    has(&cli.ok("route update admin.example.com public=on"), &["make blog less private"]);
    assert_eq!(open("blog"), [true, false]);
    has(&cli.ok("info"), &["admin.example.com", "everybody (exception)", "nobody"]);

    has(&cli.fails("route visitors login=off"), &["less private", "--yes", "consent_required"]);
    assert_eq!(open("blog"), [true, false]);
    cli.ok("route visitors login=off --yes");
    assert_eq!([open("blog"), open(&early), open("copy")].concat(), [true, true, true, false]);
    has(&cli.ok("audit"), &["login: off -> on", "login: on -> off", "less private"]);
}

#[test]
fn login_of_one_route_is_not_passed_by_a_preview_an_import_or_a_restore() {
    let (cluster, router, admin) = start();
    let (world, cli) = (&cluster.world, blog(&admin));
    cli.ok("previews on");
    has(&cli.fails("deploy box:1 --preview typo --from v99"), &["was removed again"]);
    assert!(!cli.ok("previews").contains("typo"));
    cli.ok("deploy box:1 --preview early");
    cli.ok("route add tcp:3008");
    let earlier = world.client.call(&endpoints::ROUTES, &["blog"], &()).unwrap();
    has(&cli.ok("route add admin.example.com login=on"), &["blog.example.org leads to blog-web without a login"]);
    let review = || {
        let all = world.client.call(&endpoints::ACCESS_REVIEW, &[], &()).unwrap().apps;
        Vec::from_iter(all.into_iter().filter(|gap| !gap.contains("has no certificate")))
    };
    assert_eq!(review().len(), 2, "{:?}", review());
    cli.ok("route remove blog.example.org");
    cli.ok("route remove tcp:3008");

    cli.ok("export -f blog.tar");
    admin.ok("import -f blog.tar --name copy");
    for route in earlier {
        let restored =
            send(&world.client, "POST /restores/one/objects?partial=1", &json!(BackupObject::Route(route.into())));
        has(&restored.unwrap(), &["would make blog less private"]);
    }
    let preview = world.client.call(&endpoints::PREVIEWS, &["blog"], &()).unwrap().previews.remove(0).name;
    assert_eq!(["blog", "copy", preview.as_str()].map(|app| open(world, &router, app)), [[false]; 3]);
    assert_eq!(review(), [""; 0]);
}

#[test]
fn file_removes_only_the_guards_that_it_has_named_and_says_so() {
    let (cluster, router, cli) = start();
    let open = || open(&cluster.world, &router, "crm-web");
    let write = |settings: &str| {
        cli.write(
            "compose.yaml",
            format!("name: crm\nservices:\n  web: {{image: 'box:1', ports: [8080], x-slipway: {{{settings}}}}}"),
        );
    };
    write("routes: [{domain: admin.example.com, policy: {login: true}}]");
    has(&cli.ok("compose up"), &["crm-web.example.org leads to", "without a login"]);
    assert_eq!(open(), [false, true]);

    write("routes: [{domain: admin.example.com}, {policy: {compress: true}}]");
    has(&cli.ok("compose up --dry-run"), &["becomes less private: admin.example.com needs no login"]);
    cli.ok("compose up");
    assert_eq!(open(), [true, true]);
    cli.ok("route update admin.example.com login=on --app crm-web");
    cli.ok("route update crm-web.example.org allow=192.0.2.0/24 --app crm-web");
    cli.ok("compose up --dry-run --exit-code");
    write("routes: [{domain: admin.example.com, policy: {rate: 500}}]");
    cli.ok("compose up");
    assert_eq!(open(), [false, false]);

    write("visitors: {login: true}, routes: [{domain: admin.example.com}, {domain: www.example.com}]");
    cli.ok("compose up");
    assert_eq!(open(), [false; 3]);
    cli.ok("route visitors password=on --app crm-web");
    write("routes: [{domain: admin.example.com}, {domain: www.example.com}]");
    has(&cli.ok("compose up"), &["keeps its login"]);
    assert_eq!(cli.json("route visitors --app crm-web")["visitors"]["login"], true);
    cli.ok("compose up --dry-run --exit-code");
    write("visitors: {login: false}, routes: [{domain: admin.example.com}, {domain: www.example.com}]");
    has(&cli.ok("compose up"), &["becomes less private: it needs no login"]);
    assert_eq!(router.request("www.example.com", "/", &[]).status, 401, "the file has never named the password");
}

#[test]
fn lists_and_trusted_proxies_apply_when_their_command_returns() {
    let (cluster, router, admin) = start();
    let (root, cli) = (cluster.world.cli(), blog(&admin));
    let status = |client| router.request("blog.example.org", "/", &[("X-Forwarded-For", client)]).status;
    cli.write("office", "# The office\n192.0.2.0/24\r\n2001:db8::/32\n");
    cli.ok("route visitors allow=@office deny=192.0.2.66");
    has(&cli.fails("route visitors login=on allow+=192.0.2.300"), &["192.0.2.300"]);
    assert_eq!(status("192.0.2.1"), 403);
    has(&root.fails("route proxies --trust 127.0.0.1"), &["less private", "--yes"]);
    root.ok("route proxies --trust 127.0.0.1 --yes");
    assert_eq!(["192.0.2.1", "2001:db8::1", "192.0.2.66", "198.51.100.1"].map(status), [200, 200, 403, 403]);
    root.ok("route proxies --reset");
    assert_eq!(status("192.0.2.1"), 403);
}

#[test]
fn no_rule_is_set_while_a_host_would_ignore_it() {
    let world = &crate::people::world(&["blog"]);
    let mut old = api::cell::HOSTS.select(&world.store, Some).unwrap().remove(0).value;
    old.store_format = 2;
    api::cell::HOSTS.put(&world.store, &["old"], &old, None).unwrap();
    let rules = [
        ("PUT /apps/blog/visitors", json!({ "login": true })),
        ("POST /apps", json!({ "name": "new", "visitors": { "login": true } })),
        ("POST /apps/blog/routes", json!({ "domain": "a.example.com", "policy": { "deny": ["192.0.2.1"] } })),
        ("PUT /trusted-proxies", json!({ "trusted_proxies": ["192.0.2.1"] })),
    ];
    for (request, body) in &rules {
        assert_eq!(send(&world.client, request, body).unwrap_err().fault(), types::Fault::VersionsDiffer, "{request}");
    }
    api::cell::HOSTS.delete(&world.store, &["old"]).unwrap();
    for (request, body) in &rules {
        send(&world.client, request, body).unwrap();
    }
}

#[test]
fn preview_of_another_app_gets_the_guard_of_the_data_that_it_forks() {
    let (cluster, router, admin) = start();
    let (world, cli) = (&cluster.world, blog(&admin));
    admin.ok("create live --no-remote");
    send(&world.client, "PUT /apps/blog/preview-settings", &json!({ "source": "live" })).unwrap();
    cli.ok("deploy box:1 --preview early");
    let all = || {
        let previews = world.client.call(&endpoints::PREVIEWS, &["blog"], &()).unwrap().previews;
        Vec::from_iter(previews.iter().flat_map(|one| open(world, &router, one.name.as_str())))
    };
    has(&admin.ok("route visitors allow=127.0.0.1 --app live"), &["blog-early-"]);
    assert_eq!(all(), [true]);
    admin.ok("route visitors allow=192.0.2.1 --yes --app live");
    cli.ok("deploy box:1 --preview late");
    assert_eq!(all(), [false, false]);
    cli.ok("route visitors allow=127.0.0.1");
    // Each preview then has two routes, which get the login in one transaction.
    world.cli().ok("domain set new.example");
    admin.ok("route visitors login=on --app live");
    cli.ok("deploy box:1 --preview last");
    assert_eq!(all(), [false; 5], "a list of the parent does not replace the login");
    cli.ok("previews on --login");

    let roles = || {
        let previews = world.client.call(&endpoints::PREVIEWS, &["blog"], &()).unwrap().previews;
        let app = |name: &str| world.client.call(&endpoints::APP, &[name], &()).unwrap();
        Vec::from_iter(previews.iter().map(|one| app(one.name.as_str()).visitors.login_role))
    };
    admin.ok("route visitors login_role=app-deploy --app live");
    cli.ok("deploy box:1 --preview with-role");
    cli.ok("route visitors deny=192.0.2.7");
    assert_eq!(roles(), [Some(Role::AppDeploy); 4]);
    admin.ok("route visitors login_role=default --yes --app live");
    assert_eq!(roles(), [None; 4]);
}

#[test]
fn backup_has_new_kinds_of_objects_only_for_a_client_that_reads_them() {
    let [old, new] = [(); 2].map(|()| Gallery::new());
    old.world.cli().ok("route proxies --trust 192.0.2.0/24");
    assert!(!send(&old.world.client, "GET /backup/objects", &json!(null)).unwrap().contains("trusted_proxies"));
    old.world.cli().ok("backup -f all.tar");
    new.world.cli().ok(&format!("restore -f {}/all.tar", old.world.cli().dir.display()));
    has(&new.world.cli().ok("route proxies"), &["192.0.2.0/24"]);
}

#[test]
fn preview_follows_a_route_whose_guards_are_tightened() {
    let world = &crate::people::world(&["blog"]);
    let cli = world.cli().app("blog");
    let update = |digit: &str, more: &str| {
        cli.ok(&format!("route update blog.example.org password_sha256={} {more}", digit.repeat(64)))
    };
    update("a", "login=on login_exempt=/up,/report allow=192.0.2.0/24");
    cli.ok("previews on");
    let new = endpoints::NewPreview { branch: "fix".into(), ..Default::default() };
    let preview = world.client.call(&endpoints::PREVIEW_CREATE, &["blog"], &new).unwrap().name;
    update("b", "login_exempt=/up allow=192.0.2.0/25 deny=192.0.2.7");
    let guards = |app| {
        types::audience::Audience::of_policy(&world.client.call(&endpoints::ROUTES, &[app], &()).unwrap()[0].policy)
    };
    assert_eq!(guards(preview.as_str()), guards("blog"));
    // It has no route for the path, so all of it refuses those addresses.
    cli.ok("route add blog.example.org/staff deny=198.51.100.9");
    let new = endpoints::NewPreview { branch: "later".into(), ..Default::default() };
    let later = world.client.call(&endpoints::PREVIEW_CREATE, &["blog"], &new).unwrap().name;
    assert!(guards(later.as_str()).deny.contains("198.51.100.9".parse().unwrap()));

    // Two lists that are too long for one route.
    for (path, first) in [("one", 10), ("two", 11)] {
        let list = Vec::from_iter((0..1_200).map(|at| format!("{first}.{}.{}.1", at / 200, at % 200))).join(",");
        cli.run(&format!("route add blog.example.org/{path} deny={list}"));
    }
    let new = endpoints::NewPreview { branch: "long".into(), ..Default::default() };
    let refusal = world.client.call(&endpoints::PREVIEW_CREATE, &["blog"], &new).unwrap_err().to_string();
    has(&refusal, &["of at most 2000"]);
    assert!(guards(later.as_str()).deny.contains("198.51.100.9".parse().unwrap()));
}

#[test]
fn renamed_service_is_not_published_without_its_guard() {
    let (_cluster, router, cli) = start();
    let write = |name: &str, more: &str| {
        let settings = format!("{{routes: [{{domain: office.example.com}}], {more}}}");
        cli.write(
            "compose.yaml",
            format!("name: crm\nservices:\n  {name}: {{image: 'box:1', ports: [8080], x-slipway: {settings}}}"),
        );
    };
    write("ui", "");
    cli.ok("compose up");
    cli.ok("route visitors password=on --app crm-ui");
    write("web", "");
    has(&cli.fails("compose up --remove-orphans"), &["the new service web would admit everybody"]);
    write("web", "visitors: {login: false}");
    has(&cli.fails("compose up"), &["route_taken", "--remove-orphans"]);
    assert!(!cli.ok("apps").contains("crm-web") && router.request("office.example.com", "/", &[]).status == 401);
    has(&cli.ok("compose up --remove-orphans"), &["becomes less private: the new service web"]);
}

#[test]
fn certificate_of_the_route_for_all_hosts_counts_for_the_names_that_it_covers() {
    let world = &crate::people::world(&["blog", "other"]);
    let cli = world.cli();
    let (certificate, key) = crate::routes::certificate("*.example.org", os::clock::wall());
    cli.write("both.pem", certificate + &key);
    cli.ok("route add '*' -c both.pem --app other");
    cli.ok("route add www.example.com --app blog");
    has(&cli.ok("route visitors login=on --app blog"), &["and www.example.com has no certificate"]);
}

#[test]
fn imported_copy_does_not_share_a_database_unnoticed() {
    let (cluster, _router, admin) = start();
    let (world, cli) = (&cluster.world, blog(&admin));
    controller::install_providers(&world.store).unwrap();
    let new = endpoints::NewResource { apps: vec!["blog".into()], ..Default::default() };
    let redis = world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap();
    cli.ok(&format!("env set REDIS_URL={}", redis.env["REDIS_URL"]));
    let file = cli.dir.join("blog.tar").display().to_string();
    cli.ok(&format!("export --with-secrets -f {file}"));
    has(&admin.ok(&format!("import -f {file} --name own")), &["slipway resource add redis --app own"]);
    assert!(world.jobs("own").is_empty());
    has(&world.cli().ok(&format!("import -f {file} --name shared")), &["warning: the copy will write to redis-"]);
    has(&world.cli().ok("link --app shared"), &["redis-"]);
    // As if the file came from another cluster.
    let foreign = "--env REDIS_URL=redis://u1:secret@leader.redis-0a1b2c3d.internal:6379";
    let output = world.cli().ok(&format!("import -f {file} --name scripted {foreign}"));
    has(&output, &["warning: REDIS_URL leads to redis-0a1b2c3d", "slipway resource add redis --app scripted"]);
    let output = admin.sh(&format!("script -qec 'slipway import -f {file} --name moved {foreign}' /dev/null")).ok();
    assert!(!output.contains("the file has no values"), "{output}");
    has(&output, &["the redis database of blog is not in this cluster", "slipway resource add redis --app moved"]);
    assert!(world.jobs("moved").is_empty());

    cli.ok(&format!("resource detach {}", redis.id));
    has(&cli.ok("rollback"), &["that release uses redis-", "slipway resource attach"]);
}

#[test]
fn imported_copy_of_a_private_app_gets_no_url() {
    let (cluster, _router, admin) = start();
    let (world, cli) = (&cluster.world, blog(&admin));
    let routes = |app| world.client.call(&endpoints::ROUTES, &[app], &()).unwrap();
    for route in routes("blog") {
        cli.ok(&format!("route remove {route}"));
    }
    cli.ok("export -f blog.tar");
    has(&admin.ok("import -f blog.tar --name copy"), &["gets no URL"]);
    assert_eq!(routes("copy"), []);
}

#[test]
fn login_role_keeps_a_contractor_out_of_all_but_its_own_previews() {
    let (cluster, router, admin) = start();
    let (world, cli) = (&cluster.world, blog(&admin));
    let secrets = [Role::AppPreview, Role::AppDeploy].map(|role| token(world, &format!("v-{role}"), role, &["blog"]));
    let statuses =
        |host: &str| secrets.each_ref().map(|secret| router.request(host, "/", &[("X-Slipway-Token", secret)]).status);
    let root = world.cli();
    cli.ok("route add blog.localhost login=on");
    cli.ok("previews on --login");
    for (branch, role) in [("ours", Role::AppDeploy), ("theirs", Role::AppPreview)] {
        let name = crate::contractors::open(world, &crate::contractors::client(world, role), branch).name;
        root.ok(&format!("deploy box:1 --app {name}"));
        root.ok(&format!("route add {branch}.localhost --app {name}"));
    }
    let all = || ["blog.localhost", "ours.localhost", "theirs.localhost"].map(statuses);
    assert_eq!(all(), [[200, 200]; 3]);

    has(&cli.ok("route visitors login_role=app-deploy"), &["login as app-deploy or higher"]);
    assert_eq!(all(), [[403, 200], [403, 200], [200, 200]]);
    cli.ok("route visitors deny=192.0.2.1");
    cli.ok("export -f blog.tar");
    admin.ok("import -f blog.tar --name copy");
    assert_eq!(admin.json("route visitors --app copy")["visitors"]["login_role"], "app-deploy");

    has(&cli.fails("route visitors login_role=cluster-admin"), &["app-admin at most"]);
    has(&cli.fails("route visitors login_role=default"), &["less private: it lets app-read pass a login", "--yes"]);
    assert_eq!(statuses("blog.localhost"), [403, 200]);
    cli.ok("route visitors login_role=default --yes");
    assert_eq!(all(), [[200, 200]; 3]);
}

#[test]
fn login_role_outlasts_a_reverted_file_and_a_renamed_service() {
    let (_cluster, _router, cli) = start();
    let write = |service: &str, visitors: &str| {
        let settings = format!("{{image: 'box:1', ports: [8080], x-slipway: {{visitors: {{{visitors}}}}}}}");
        cli.write("compose.yaml", format!("name: crm\nservices:\n  {service}: {settings}"));
    };
    let role = || cli.json("route visitors --app crm-web")["visitors"]["login_role"].clone();
    write("web", "login: true, login_role: app-admin");
    cli.ok("compose up");
    assert_eq!(role(), "app-admin");
    write("web", "login: true");
    has(&cli.ok("compose up"), &["keeps its role for logins"]);
    assert_eq!(role(), "app-admin");
    write("site", "login: true");
    has(&cli.fails("compose up --remove-orphans"), &["would let every role pass a login", "login_role: app-admin"]);
    write("web", "login: true, login_role: app-read");
    has(&cli.ok("compose up"), &["becomes less private: it lets app-read pass a login"]);
    assert_eq!(role(), json!(null));
}

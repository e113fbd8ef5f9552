//! App names, reserved host names, renaming and links, under the roles that teams have.

use api::controller::{self as endpoints, AppRename, DomainMigration, NewApp, NewRoute};
use rpc::{CallError, Client};
use types::access::Role;
use types::app::App;
use types::route::Route;
use types::{AppName, Fault};

use crate::permissions::{outside, token};
use crate::world::{World, refusal};

fn holder(world: &World, role: Role, apps: &[&str]) -> Client {
    outside(world.dir.path(), &token(world, &format!("{role}-{}", apps.join("-")), role, apps))
}

fn create(client: &Client, name: &str) -> Result<App, CallError> {
    client.call(&endpoints::APP_CREATE, &[], &NewApp { name: Some(name.into()), ..NewApp::default() })
}

fn rename(client: &Client, app: &str, name: &str, keep_url: bool) -> Result<App, CallError> {
    client.call(&endpoints::APP_RENAME, &[app], &AppRename { name: name.into(), keep_url })
}

fn add_route(client: &Client, app: &str, domain: String) -> Result<Route, CallError> {
    client.call(&endpoints::ROUTE_CREATE, &[app], &NewRoute { domain, ..NewRoute::default() })
}

fn domain(world: &World) -> String {
    world.client.call(&endpoints::DOMAIN, &[], &()).unwrap().domain
}

/// The first label and the service of each route.
fn routes(world: &World, app: &str) -> Vec<String> {
    let all = world.client.call(&endpoints::ROUTES, &[app], &()).unwrap();
    all.iter().map(|route| format!("{} {}", route.domain.split('.').next().unwrap(), route.service)).collect()
}

#[test]
fn name_whose_url_is_answered_by_another_app_or_the_platform_is_refused() {
    let world = World::new();
    world.app("one");
    world.app("two");
    let admin = holder(&world, Role::AppAdmin, &["one"]);
    let domain = domain(&world);
    for reserved in [domain.clone(), format!("controller.{domain}"), format!("GIT.{domain}")] {
        assert_eq!(refusal(add_route(&admin, "one", reserved)).fault(), Fault::RoleTooSmall);
    }
    add_route(&world.client, "one", domain.clone()).unwrap();
    add_route(&admin, "one", format!("later.{domain}")).unwrap();
    for name in ["later", "git", "controller"] {
        assert_eq!(refusal(create(&world.client, name)).fault(), Fault::NameTaken, "{name}");
        assert_eq!(refusal(rename(&world.client, "two", name, false)).fault(), Fault::NameTaken, "{name}");
    }
    rename(&admin, "one", "later", false).unwrap();
    add_route(&admin, "later", format!("api.later.{domain}")).unwrap();
    rename(&admin, "later", "last", false).unwrap();
    assert_eq!(refusal(create(&world.client, "later")).fault(), Fault::NameTaken);
}

#[test]
fn changing_the_domain_gives_no_app_a_reserved_name() {
    let world = World::new();
    world.app("one");
    let old = domain(&world);
    let migration = DomainMigration { domain: "new.test".into(), ..DomainMigration::default() };
    world.client.call(&endpoints::DOMAIN_SET, &[], &migration).unwrap();
    add_route(&holder(&world, Role::AppAdmin, &["one"]), "one", format!("git.{old}")).unwrap();
    world.client.call(&endpoints::DOMAIN_SET, &[], &migration).unwrap();
    let all = world.client.call(&endpoints::ROUTES, &["one"], &()).unwrap();
    let moved = Vec::from_iter(all.into_iter().map(|route| route.domain).filter(|name| name.ends_with(".new.test")));
    assert_eq!(moved, ["one.new.test"]);
}

#[test]
fn kept_urls_count_against_the_route_quota() {
    let world = World::new();
    world.app("n0");
    let admin = holder(&world, Role::AppAdmin, &["n0"]);
    let route = world.client.call(&endpoints::ROUTES, &["n0"], &()).unwrap().remove(0);
    let rated = serde_json::json!({ "domain": route.domain, "path": "/rated/", "policy": { "rate": 1 } });
    admin.call(&endpoints::ROUTE_CREATE, &["n0"], &serde_json::from_value(rated).unwrap()).unwrap();
    let refused = (0..100).map(|n| rename(&admin, &format!("n{n}"), &format!("n{}", n + 1), true)).find(Result::is_err);
    assert_eq!(refusal(refused.expect("the quota is reached")).fault(), Fault::RoleTooSmall);
}

#[test]
fn renamed_app_keeps_its_jobs_and_services_and_frees_its_name() {
    let world = World::new();
    world.app("blog");
    let release = world.release("blog", &["web"], &[]);
    world.ended(&world.deploy("blog", &release).unwrap());
    let before = world.wait_up("blog", &release, 1);
    let admin = holder(&world, Role::AppAdmin, &["blog"]);
    let deployer = holder(&world, Role::AppDeploy, &["blog"]);
    assert_eq!(refusal(rename(&deployer, "blog", "old", false)).fault(), Fault::RoleTooSmall);
    assert_eq!(refusal(rename(&admin, "blog", "Not A Name", false)).fault(), Fault::NameInvalid);
    rename(&admin, "blog", "old", false).unwrap();
    assert_eq!(routes(&world, "old"), ["old blog-web"]);
    assert_eq!(world.wait_up("old", &release, 1)[0].id, before[0].id);
    let next = world.release("old", &["web"], &[("A", "1")]);
    world.ended(&world.deploy("old", &next).unwrap());
    world.wait_up("old", &next, 1);

    let new = create(&world.client, "blog").unwrap();
    assert_ne!(new.service_prefix().as_str(), "blog");
    assert_eq!(routes(&world, "blog"), [format!("blog {}-web", new.service_prefix())]);
    assert_eq!(refusal(admin.call(&endpoints::APP, &["blog"], &())).fault(), Fault::AppNotFound);
    rename(&admin, "old", "older", true).unwrap();
    assert_eq!(routes(&world, "older"), ["old blog-web", "older blog-web"]);
}

#[test]
fn only_a_new_link_needs_a_role_on_its_target() {
    let world = World::new();
    for name in ["one", "two", "theirs", "private"] {
        world.app(name);
    }
    let set = |client: &Client, names: &[&str]| {
        let names: Vec<AppName> = names.iter().map(|name| name.parse().unwrap()).collect();
        client.call(&endpoints::LINKS_SET, &["one"], &names).map(|names| names.len())
    };
    set(&world.client, &["theirs"]).unwrap();
    let admin = holder(&world, Role::AppAdmin, &["one", "two"]);
    assert_eq!(set(&admin, &["theirs", "two"]).unwrap(), 2);
    assert_eq!(refusal(set(&admin, &["theirs", "private"])).fault(), Fault::AppNotFound);
    assert_eq!(set(&admin, &["two"]).unwrap(), 1);
    assert_eq!(refusal(set(&admin, &["theirs", "two"])).fault(), Fault::AppNotFound);
}

#[test]
fn git_receiver_follows_the_domain_with_its_policy() {
    let world = World::new();
    let gitd = controller::SystemApp {
        name: "gitd".parse().unwrap(),
        critical: true,
        strategy: types::app::Strategy::OneByOne,
        layers: Vec::new(),
        env: [].into(),
        processes: [].into(),
        counts: [].into(),
        description: String::new(),
    };
    controller::install_system_app(&world.store, &gitd).unwrap();
    // The route of a cluster whose domain has changed since, and the next start of a daemon.
    for name in ["slipway.localhost", "example.org", "example.org"] {
        controller::install_receiver_route(&world.store, name).unwrap();
    }
    let migration = DomainMigration { domain: "new.test".into(), ..DomainMigration::default() };
    for _ in 0..2 {
        world.client.call(&endpoints::DOMAIN_SET, &[], &migration).unwrap();
    }
    let routes = world.client.call(&endpoints::ROUTES, &["gitd"], &()).unwrap();
    let names = Vec::from_iter(routes.iter().map(|route| route.domain.as_str()));
    assert_eq!(names, ["git.example.org", "git.new.test", "git.slipway.localhost"]);
    assert!(routes.iter().all(|route| route.policy.response_headers.contains_key("Cache-Control")));
}

#[test]
fn rename_keeps_a_certificate_that_covers_the_new_url_and_warns_of_another() {
    let world = &World::new();
    let cli = world.cli();
    for (app, name, is_kept) in [("shop", "*.example.org", true), ("blog", "blog.example.org", false)] {
        world.app(app);
        let (certificate, key) = crate::routes::certificate(name, os::clock::wall());
        cli.write("both.pem", certificate + &key);
        cli.ok(&format!("route update {app}.example.org -c both.pem --app {app}"));
        assert_eq!(cli.ok(&format!("rename {app}2 --app {app}")).contains("does not cover"), !is_kept);
        assert_eq!(cli.json(&format!("route --app {app}2"))[0]["certificate"].is_object(), is_kept);
    }
}

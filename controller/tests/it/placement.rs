//! Custom schedulers and reserved hosts: roles, refusals, and backups.

use api::cell::HOSTS;
use api::controller as endpoints;
use http1::Method;
use rpc::client::Body;
use serde_json::json;
use testkit::wait_until;
use types::access::Role;
use types::app::Release;
use types::host::{Host, STORE_FORMAT};

use crate::backups::{Backup, download, furnished};
use crate::images::Gallery;
use crate::permissions::token;
use crate::world::cli::has;
use crate::world::dashboard::in_own_network;
use crate::world::{LIMIT, World};

fn running(world: &World, name: &str) -> Release {
    world.app(name);
    let release = world.release(name, &["web"], &[]);
    world.ended(&world.deploy(name, &release).unwrap());
    world.wait_up(name, &release, 1);
    release
}

#[test]
fn only_the_cluster_names_a_scheduler_and_an_admin_of_either_app_hands_back() {
    let world = World::new();
    let release = running(&world, "shop");
    world.app("placer");
    let (root, owner) = (world.cli().app("shop"), world.cli_as(Role::AppAdmin, &["shop", "placer"]).app("shop"));
    has(&owner.fails("process set web --scheduler placer"), &["role_too_small"]);
    has(&root.fails("process set web --scheduler nobody"), &["nobody"]);
    has(&root.fails("process set wbe --scheduler placer"), &["wbe"]);
    has(&root.fails("process set web --scheduler shop"), &["would be a scheduler and have one"]);
    has(&root.run("process set web --scheduler placer").stderr, &["placer has no job that is up"]);
    has(&world.cli_as(Role::AppRead, &["shop"]).app("shop").ok("process list placement"), &["placer"]);
    has(&world.cli().fails("delete placer --yes"), &["is the scheduler of shop/web"]);

    world.set_formation("shop", &release, &[("web", 2)]).unwrap();
    wait_until("`why` to name the scheduler", LIMIT, || root.ok("why web").contains("placer").then_some(()));
    assert_eq!(world.jobs("shop").iter().filter(|job| job.state == "up").count(), 1);
    has(
        &world.cli_as(Role::AppDeploy, &["shop"]).app("shop").fails("process set web --scheduler default"),
        &["role_too_small"],
    );
    world.cli_as(Role::AppAdmin, &["shop"]).app("shop").ok("process set web --scheduler default");
    world.wait_up("shop", &release, 2);

    root.ok("process set web --scheduler placer");
    has(&world.cli_as(Role::AppAdmin, &["placer"]).app("placer").ok("process hand-back"), &["shop/web"]);

    // An app in the trash does not keep its scheduler, and comes back without it.
    root.ok("process set web --scheduler placer");
    for words in ["delete shop --yes", "delete placer --yes", "undelete shop"] {
        world.cli().ok(words);
    }
    world.wait_up("shop", &release, 2);
}

#[test]
fn scheduler_is_judged_by_its_jobs_and_by_all_of_its_apps() {
    let world = World::new();
    let releases = ["shop", "blog", "placer"].map(|name| running(&world, name));
    let [shop, blog] = ["shop", "blog"].map(|name| world.cli().app(name));
    for app in [&shop, &blog] {
        app.ok("process set web --scheduler placer");
    }
    wait_until("the scheduler's new job", LIMIT, || {
        let claims = api::cell::CLAIMS.select(&world.store, |row| Some(row.value.spec)).unwrap();
        claims.iter().filter(|spec| spec.app_name.as_str() == "placer").all(|spec| spec.is_scheduler).then_some(())
    });
    world.wait_up("placer", &releases[2], 1);

    // Another app's job has waited for too long.
    world.set_formation("blog", &releases[1], &[("web", 2)]).unwrap();
    wait_until("the report", LIMIT, || blog.ok("why web").contains("has chosen no host").then_some(()));
    shop.ok("deployments set strategy=one-down-one-up");
    has(&shop.fails("env set A=1"), &["stops jobs first", "scheduler_silent"]);

    shop.ok("rename store");
    let names = api::cell::FORMATIONS.select(&world.store, |row| Some(row.value.app_name.to_string())).unwrap();
    assert!(names.contains(&"store".to_owned()) && !names.contains(&"shop".to_owned()), "{names:?}");
    has(&world.cli().app("placer").run("scale web=0").stderr, &["new jobs of blog/web, store/web wait"]);
}

#[test]
fn backup_has_schedulers_and_reservations_only_for_a_client_that_knows_them() {
    let ((old, _), new) = (furnished(), Gallery::new());
    old.world.cli().app("blog").ok("process set web --scheduler shop");
    let tags = [("reserved-for", "builds"), ("reserved-fallback", "true"), ("disk", "ssd")];
    for (world, host, tags) in [(&old.world, "big", &tags[..]), (&old.world, "gone", &tags), (&new.world, "big", &[])] {
        crate::host::add(&world.store, host, tags);
    }
    let path = format!("/backup?format={STORE_FORMAT}");
    let backup = Backup::read(old.world.client.request(&Method::Get, &path, &[], Body::None).unwrap());
    let for_released = serde_json::to_string(&Backup::read(download(&old.world)).objects).unwrap();
    assert!(!for_released.contains("reserved-for") && !for_released.contains("scheduler_name"));

    let [warning] = &backup.restore(&new)[..] else { panic!("not one warning") };
    has(warning, &["gone was reserved", "reserved-for=builds"]);
    let Host { tags: restored, .. } = HOSTS.get(&new.world.store, &["big"]).unwrap().unwrap().value;
    assert_eq!(restored, crate::world::map(&tags[..2]));
    let schedulers = new.world.client.call(&endpoints::SCHEDULERS, &["blog"], &()).unwrap();
    assert_eq!(json!(schedulers.processes), json!({ "web": "shop" }));
}

#[test]
fn deployment_of_a_process_on_each_host_does_not_wait_for_a_reserved_one() {
    let world = World::new();
    crate::host::add(&world.store, "big", &[("reserved-for", "builds")]);
    world.app("blog");
    let new = endpoints::NewRelease {
        app_id: "blog".into(),
        artifacts: world.release("blog", &["web"], &[]).artifacts.iter().map(ToString::to_string).collect(),
        processes: [("web".parse().unwrap(), types::app::ProcessSpec { omni: true, ..Default::default() })].into(),
        ..Default::default()
    };
    let release = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    assert_eq!(world.ended(&world.deploy("blog", &release).unwrap()).status, types::app::DeploymentStatus::Complete);
    world.wait_up("blog", &release, 1);
    has(&world.cli().app("blog").fails("volume create data --host big"), &["host_reserved"]);
}

#[test]
fn dashboard_names_a_scheduler_and_the_apps_of_a_reserved_host() {
    in_own_network(|| {
        let world = World::new();
        running(&world, "shop");
        let placer = world.app("placer");
        world.cli().app("shop").ok("process set web --scheduler placer");
        crate::host::add(&world.store, "big", &[("reserved-for", &format!("builds,app:{}", placer.id))]);
        let dashboard = world.dashboard();
        let browser = dashboard.sign_in(&token(&world, "operator", Role::ClusterAdmin, &[]));
        has(&browser.get("/apps/shop").body, &["placed by placer"]);
        has(&browser.get("/hosts/big").body, &["builds,app:placer"]);
    });
}

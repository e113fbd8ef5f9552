//! A person leaves, loses a device, or meets a new domain.

use api::controller as endpoints;
use api::objects::{AUTHORS_SETTING, SETTINGS};
use api::users::TRACES;
use serde_json::{Value, json};
use testkit::wait_until;
use types::access::Role;

use crate::people::{self, ORIGIN, join, login_secret, send};
use crate::sessions::works;
use crate::world::cli::{Cli, has};
use crate::world::{LIMIT, World};

/// Kim's command line, and the things that Kim has set up in `blog`.
fn employ_kim(world: &World) -> (Cli, [&'static str; 4]) {
    world.blog(1);
    join(world, "ann", Role::AppRead, &["blog"]);
    let browser = join(world, "kim", Role::AppAdmin, &[]).browser;
    let kim = world.cli_with(&login_secret(world, &browser));
    kim.ok("task set copy --at '0 3 1 1 *' --app blog -- true");
    kim.ok("route add tcp:3009 --app blog");
    kim.ok("user grant ann --role app-admin --for blog");
    controller::install_providers(&world.store).unwrap();
    let new = endpoints::NewResource { apps: vec!["blog".into()], ..Default::default() };
    let id = world.client.call(&endpoints::RESOURCE_CREATE, &["postgres"], &new).unwrap().id;
    let login = json!({ "add_login": { "name": "reports", "access": types::datastore::LoginAccess::ReadOnly } });
    send(&browser, &format!("POST /providers/postgres/resources/{id}/datastore"), &login).unwrap();
    (kim, ["task remove copy", "route remove tcp:3009", "user revoke ann --for blog", "pg login remove reports"])
}

#[test]
fn removal_stops_running_work_and_lists_each_thing_with_a_command_that_ends_it() {
    let world = &people::world(&["wiki"]);
    let (kim, commands) = employ_kim(world);
    let service = kim.json("token create ci --role app-admin --service");
    world.cli_with(service["token"]["secret"].as_str().unwrap()).ok("sink add syslog://127.0.0.1:9 --app blog");
    kim.ok("sink add syslog://127.0.0.1:9 --app wiki");
    kim.ok("route visitors password=on --app blog");
    kim.ok("run -d --app blog --env BEHAVE=linger -- sleep 600");
    kim.ok("env set BEHAVE=never --app blog --no-wait");
    let root = world.cli();
    root.ok("user grant ann --role app-admin --for wiki");
    root.ok("delete wiki --yes");
    root.ok("user revoke ann --for wiki");

    let removed = root.ok("user remove kim --yes");
    has(&removed, &commands);
    has(&removed, &["a log sink of blog", "In the trash", "a log sink of wiki", "the one-off job", "deployment"]);
    wait_until("the end of Kim's jobs", LIMIT, || (world.jobs("blog").len() == 1).then_some(()));
    has(&root.ok("undelete wiki"), &["a log sink of wiki is by the removed user kim"]);
    // The stand-in host runs no PostgreSQL that would confirm the removal of a login.
    let left = || {
        world
            .client
            .call(&endpoints::USER, &["kim"], &())
            .unwrap()
            .holdings
            .objects
            .into_iter()
            .filter(|one| one.kind != "database_login")
    };
    assert_eq!(left().count(), 6);
    for one in left() {
        root.sh(&one.command).ok();
    }
    assert_eq!(left().count(), 0);

    people::invite(&world.client, "kim", Role::AppRead, &[]).unwrap();
    has(&root.ok("user show kim"), &["Secrets read"]);
}

#[test]
fn authors_from_before_the_upgrade_are_found_in_the_audit_log() {
    let world = &people::world(&[]);
    let (_, commands) = employ_kim(world);
    for row in TRACES.select(&world.store, Some).unwrap() {
        TRACES.delete(&world.store, &Vec::from_iter(row.id.split('/'))).unwrap();
    }
    assert!(!world.cli().ok("user show kim").contains("Set up"));
    SETTINGS.delete(&world.store, &[AUTHORS_SETTING]).unwrap();
    world.run_loop(controller::Loop::Migration);
    has(&world.cli().ok("user show kim"), &commands);
}

#[test]
fn revoked_stream_ends_with_its_cause() {
    let world = &people::world(&[]);
    world.blog(1);
    let kim = world.cli_with(&login_secret(world, &join(world, "kim", Role::AppRead, &[]).browser));
    let log = kim.dir.join("log");
    let following = os::thread::spawn("follow", move || kim.fails("log --follow --app blog >log")).unwrap();
    wait_until("the first line", LIMIT, || std::fs::read(&log).ok().filter(|text| !text.is_empty()));
    world.cli().ok("user remove kim");
    let error = following.join().unwrap();
    assert!(error.contains("your access has ended") && !error.contains("service_unavailable"), "{error}");
}

#[test]
fn admin_removes_a_lost_passkey_and_an_invitation_offers_to() {
    let world = &people::world(&[]);
    let admin = world.cli_as(Role::ClusterAdmin, &[]);
    let has_access = |person: &people::Person| {
        [works(&person.browser), people::sign_in(world, &person.passkey.answer(world, ORIGIN)).is_ok()]
    };
    let lost = join(world, "kim", Role::AppRead, &[]);
    let offer = admin.ok("user invite kim");
    let command = offer.lines().find_map(|line| line.split_once("if it is lost: slipway ")).unwrap().1;
    has(&admin.fails(command), &["the only way for kim to sign in", "--yes"]);
    let new = join(world, "kim", Role::AppRead, &[]);
    admin.ok(command);
    assert_eq!([&lost, &new].map(has_access), [[false; 2], [true; 2]]);
    admin.ok("user invite kim --reset");
    assert_eq!(has_access(&new), [false; 2]);
}

#[test]
fn people_sign_in_where_their_passkeys_work_after_the_domain_changes() {
    let world = &people::world(&["blog"]);
    let root = world.cli();
    let certify = |host: &str| {
        let (certificate, key) = crate::routes::certificate(host, os::clock::wall());
        root.write("both.pem", certificate + &key);
        root.ok(&format!("route update {host} -c both.pem --app slipway-dashboard"));
    };
    certify("dashboard.example.org");
    join(world, "vic", Role::ClusterAdmin, &[]);
    root.ok("route visitors login=on --app blog");
    root.ok("route proxies --trust 127.0.0.1");
    root.ok("apps protect blog");
    let (router, token) = (world.router(), world.cli_as(Role::ClusterAdmin, &[]));
    has(&root.ok("domain set new.example"), &["keep signing in at dashboard.example.org", "only there: 1"]);
    certify("dashboard.new.example");

    let redirect = router.request("blog.new.example", "/", &[("Accept", "text/html"), ("X-Forwarded-Proto", "https")]);
    for link in [redirect.header("location").unwrap(), &token.fails("delete blog --yes"), &token.ok("user invite lee")]
    {
        has(link, &[ORIGIN]);
    }
    let restored = World::new();
    restored.cli().ok("domain set new.example");
    crate::sessions::install(&restored);
    let mut objects =
        world.client.lines(&endpoints::BACKUP_OBJECTS, &[], &[("format", "3")], &()).unwrap().map(Result::unwrap);
    let host = objects.find(|object| matches!(object, endpoints::BackupObject::SignInHost(_))).unwrap();
    send(&restored.client, "POST /restores/one/objects?partial=1", &json!(host)).unwrap();
    has(&send(&restored.client, "POST /users", &json!({ "name": "lee" })).unwrap(), &[ORIGIN]);

    let doubts = || send(&world.client, "GET /access-review", &Value::Null).unwrap();
    assert!(!doubts().contains("vic"));
    has(&root.ok("route remove dashboard.example.org --app slipway-dashboard"), &["lock out vic"]);
    has(&doubts(), &["the passkey of user vic works only at dashboard.example.org"]);
}

#[test]
fn invitation_to_a_page_on_localhost_has_a_warning() {
    let world = &World::new();
    world.cli().ok("domain set slipway.localhost");
    crate::sessions::install(world);
    has(&send(&world.client, "POST /users", &json!({ "name": "kim" })).unwrap(), &["opens only on a host"]);
    world.cli().ok("domain set corp.example");
    world.cli().ok("route proxies --trust 192.0.2.1");
    has(&send(&world.client, "POST /users", &json!({ "name": "kim" })).unwrap(), &["https://dashboard.corp.example/"]);
}

#[test]
fn traces_end_with_their_app() {
    let world = &people::world(&[]);
    world.blog(1);
    let cli = world.cli_as(Role::AppAdmin, &[]).app("blog");
    cli.ok("run -d -- true");
    cli.ok("route add tcp:3009");
    let count = || TRACES.select(&world.store, |row| row.value.app).unwrap().len();
    assert!(count() >= 2);
    world.cli().ok("delete blog --yes --purge");
    wait_until("the end of the traces", LIMIT, || (count() == 0).then_some(()));
    assert_eq!(world.store.scan(api::users::TRACES_BY_APP.prefix()).count(), 0);
}

#[test]
fn logins_that_cannot_be_updated_are_reported_until_they_can() {
    let world = &people::world(&["blog"]);
    world.cli().ok("route visitors login=on --app blog");
    let failure = || api::objects::LOOP_FAILURES.get(&world.store, &["update the logins of private apps"]).unwrap();
    let damaged = api::objects::TOKENS.key(&["damaged"]);
    world.store.txn(store_client::Txn::new().put(&damaged, "{"), store_client::Repeat::Harmless).unwrap();
    has(&wait_until("the report", LIMIT, failure).value, &["damaged"]);
    world.store.delete(&damaged).unwrap();
    wait_until("its end", LIMIT, || failure().is_none().then_some(()));
}

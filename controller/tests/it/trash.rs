//! The trash: undeletes with and without conflicts, permissions, expiry, and a killed controller.

use api::cell::{CLAIMS, HOSTS, PRESENCE, VOLUMES};
use api::controller::{self as endpoints, KnownResource, NewProvider, NewResource, NewUndelete, Undeleted};
use api::datastore::{ARCHIVE, WANTED, WANTED_ID};
use api::objects::{DELETING, TRASH, TRASH_PARTS};
use controller::Loop;
use http1::Method;
use os::signal::Shutdown;
use rpc::client::Body;
use rpc::{CallError, Client};
use serde_json::{Value, json};
use stdx::Rng;
use testkit::wait_until;
use types::access::Role;
use types::app::DeploymentStatus;
use types::cell::VolumeHome;
use types::trash::{TrashKind, TrashRecord, TrashState};
use types::{Code, Fault};

use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, digest, map, refusal};

fn ask(world: &World, method: &Method, path: &str, body: &Value) -> Value {
    let headers = [("Content-Type", "application/json"), ("Accept", "application/json")];
    let response = world.client.request(method, path, &headers, Body::Bytes(body.to_string().as_bytes()));
    serde_json::from_reader(response.unwrap_or_else(|error| panic!("{path}: {error:?}"))).unwrap()
}

fn get(world: &World, path: &str) -> Value {
    ask(world, &Method::Get, path, &Value::Null)
}

fn delete(world: &World, app: &str) -> String {
    world.client.call(&endpoints::APP_DELETE, &[app], &()).unwrap().id
}

fn names(client: &Client) -> Vec<String> {
    client.call(&endpoints::TRASH, &[], &()).unwrap().into_iter().map(|entry| entry.name).collect()
}

/// Undelete, as soon as the old jobs have stopped.
pub(crate) fn undelete(client: &Client, id: &str, name: &str, app: &str) -> Result<Undeleted, CallError> {
    let new = NewUndelete { name: name.into(), app: app.into() };
    wait_until("the undelete is accepted or refused", LIMIT, || {
        Some(client.call(&endpoints::TRASH_UNDELETE, &[id], &new))
            .filter(|result| !result.as_ref().is_err_and(CallError::is_retryable))
    })
}

fn routes(world: &World, app: &str) -> Vec<String> {
    let routes = world.client.call(&endpoints::ROUTES, &[app], &()).unwrap();
    routes.iter().map(|route| format!("{}{} {}", route.domain, route.path, route.service)).collect()
}

fn edit(world: &World, id: &str, change: impl Fn(&mut TrashRecord)) {
    let mut record = wait_until("the entry is kept", LIMIT, || {
        TRASH.get(&world.store, &[id]).unwrap().map(|row| row.value).filter(|record| record.state == TrashState::Kept)
    });
    change(&mut record);
    TRASH.put(&world.store, &[id], &record, None).unwrap();
}

/// Give `blog` one of everything, and return a function that reads it all.
pub(crate) fn furnish(world: &World, extra_routes: usize) -> impl Fn(&World) -> Vec<Value> + use<> {
    world.app("other");
    let (cert, key) = crate::routes::certificate("www.a.org", os::clock::wall());
    let route = |body: Value| ask(world, &Method::Post, "/apps/blog/routes", &body);
    route(json!({ "domain": "www.a.org", "tls_cert": cert, "tls_key": key, "policy": { "rate": 5 } }));
    route(json!({ "domain": "www.a.org", "path": "/api" }));
    route(json!({ "type": "tcp" }));
    (0..extra_routes).for_each(|number| drop(route(json!({ "domain": format!("n{number}.a.org") }))));
    ask(world, &Method::Put, "/apps/blog/links", &json!(["other"]));
    ask(world, &Method::Put, "/apps/blog/network", &json!({ "allow": ["10.0.0.5"] }));
    ask(world, &Method::Put, "/apps/blog/repository", &json!({ "version": 0, "tips": ["abc"] }));
    ask(world, &Method::Put, "/apps/blog/tasks/yearly", &json!({ "args": ["true"], "schedule": "0 0 1 1 *" }));
    ask(world, &Method::Post, "/sinks", &json!({ "app": "blog", "config": { "url": "https://logs.example.com/x" } }));
    let provider = NewProvider { name: "pg".into(), url: "http://other-web.internal/databases".into() };
    world.client.call(&endpoints::PROVIDER_CREATE, &[], &provider).unwrap();
    for (id, apps) in [("own", &["blog"][..]), ("shared", &["other", "blog"])] {
        let apps = apps.iter().map(ToString::to_string).collect();
        let known = KnownResource { external_id: id.into(), env: map(&[("PASSWORD", id)]), apps };
        world.client.call(&endpoints::RESOURCE_SET, &["pg", id], &known).unwrap();
    }
    |world| {
        let parts = ["routes", "links", "network", "repository", "tasks", "releases", "release", "deployments"];
        let mut all = Vec::from_iter(parts.map(|part| get(world, &format!("/apps/blog/{part}"))));
        // That time tells the hosts from which line on a sink is back.
        let mut sinks = get(world, "/sinks");
        sinks[0]["updated_at"] = Value::Null;
        all.push(sinks);
        all.extend(["/providers/pg/resources/own", "/providers/pg/resources/shared"].map(|path| get(world, path)));
        all
    }
}

#[test]
fn undeleted_app_is_back_whole() {
    let world = World::new();
    let release = world.blog(2);
    let read = furnish(&world, 0);
    let admin = outside(world.dir.path(), &token(&world, "admin", Role::AppAdmin, &["blog", "other"]));
    let before = read(&world);
    let id = delete(&world, "blog");
    assert_eq!(names(&admin), ["pg-own", "blog"]);
    wait_until("its jobs stop", LIMIT, || CLAIMS.select(&world.store, Some).unwrap().is_empty().then_some(()));
    for prefix in ["certificates/", "cell/tasks/", "cell/formations/", "cell/links/", "objects/sinks/"] {
        assert!(world.store.select(prefix, |record| Ok(Some(record))).unwrap().0.is_empty(), "{prefix}");
    }
    assert_eq!(get(&world, "/routes").as_array().unwrap().len(), 1);
    let used = refusal(world.client.call(&endpoints::RESOURCE_SET, &["pg", "own"], &KnownResource::default()));
    assert!(used.message.contains("is in the trash"), "{used}");

    let notes = undelete(&admin, &id, "", "").unwrap().notes;
    assert!(notes.len() == 1 && notes[0].contains("gets the lines from now on"), "{notes:?}");
    let sink = &get(&world, "/sinks")[0];
    assert_ne!(sink["updated_at"], sink["created_at"]);
    assert_eq!(read(&world), before);
    world.wait_up("blog", &release, 2);
    assert_eq!(admin.call(&endpoints::APP, &["blog"], &()).unwrap().id.as_str(), id);
    assert!(names(&world.client).is_empty() && TRASH_PARTS.select(&world.store, Some).unwrap().is_empty());
}

#[test]
fn undelete_yields_to_the_new_owners_of_its_names() {
    let world = World::new();
    let release = world.blog(1);
    let _ = furnish(&world, 1);
    let stuck = world.deploy("blog", &world.release("blog", &["web"], &[("BEHAVE", "never")])).unwrap();
    let admin = outside(world.dir.path(), &token(&world, "admin", Role::AppAdmin, &["blog"]));
    let id = delete(&world, "blog");
    world.app("blog");
    ask(&world, &Method::Post, "/apps/blog/routes", &json!({ "domain": "www.a.org" }));
    let taken = refusal(undelete(&admin, &id, "", ""));
    assert!(taken.fault == Some(Fault::NameTaken) && taken.advice().contains("--as NAME"), "{taken:?}");
    assert_eq!(refusal(undelete(&admin, &id, "Old!", "")).fault, Some(Fault::NameInvalid));
    assert_eq!(refusal(undelete(&admin, &id, "old", "other")).code, Code::Validation);

    let notes = undelete(&admin, &id, "old", "").unwrap().notes.join("\n");
    for part in
        ["old-web.internal", "left out: another app has it", "a related route", "resource shared was not attached"]
    {
        assert!(notes.contains(part), "{part}: {notes}");
    }
    assert_eq!(routes(&world, "old"), ["n0.a.org/ old-web", "old.example.org/ old-web", "/ old-web"]);
    assert_eq!(routes(&world, "blog"), ["blog.example.org/ blog-web", "www.a.org/ blog-web"]);
    assert!(
        world.store.select("certificates/", |record| Ok(Some(record))).unwrap().0.is_empty(),
        "the new owner gets no certificate"
    );
    world.wait_up("old", &release, 1);
    assert_eq!(world.ended(&stuck).status, DeploymentStatus::Failed);
    let next = world.release("old", &["web"], &[]);
    assert_eq!(world.ended(&world.deploy("old", &next).unwrap()).status, DeploymentStatus::Complete);
}

#[test]
fn renamed_undelete_takes_no_traffic_by_an_explicit_service_name() {
    let mut world = World::new();
    world.app("blog");
    let like = world.release("blog", &["web"], &[]);
    let mut processes = json!(like.processes);
    processes["web"]["service"] = "blog-web".into();
    let new = json!({ "app_id": "blog", "artifacts": like.artifacts, "processes": processes });
    let release = serde_json::from_value(ask(&world, &Method::Post, "/releases", &new)).unwrap();
    world.ended(&world.deploy("blog", &release).unwrap());
    // A scheduler that misses the deletion would keep the job, which has the old service.
    world.stop_scheduler();
    let id = delete(&world, "blog");
    world.app("blog");
    let renamed = NewUndelete { name: "blog-old".into(), ..NewUndelete::default() };
    let early = refusal(world.client.call(&endpoints::TRASH_UNDELETE, &[&id], &renamed));
    assert!(early.retryable && early.message.contains("still stopping"), "{early}");
    world.start_scheduler();
    undelete(&world.client, &id, "blog-old", "").unwrap();
    world.wait_up("blog-old", &release, 1);
    let claims = wait_until("only the new job is left", LIMIT, || {
        let claims = CLAIMS.select(&world.store, |row| Some(row.value)).unwrap();
        (!claims.is_empty() && claims.iter().all(|claim| claim.stop.is_none())).then_some(claims)
    });
    let services = Vec::from_iter(claims.into_iter().filter_map(|claim| claim.spec.service).map(|one| one.name));
    assert_eq!(services, ["blog-old-web".parse().unwrap()]);
    assert_eq!(routes(&world, "blog-old"), ["blog-old.example.org/ blog-old-web"]);
}

#[test]
fn trash_is_open_only_to_callers_that_could_delete() {
    let world = World::new();
    world.app("mine");
    world.app("theirs");
    let client = |name, role| outside(world.dir.path(), &token(&world, name, role, &["mine"]));
    let admin = client("admin", Role::AppAdmin);
    let deployer = client("deployer", Role::AppDeploy);
    let [mine, theirs] = ["mine", "theirs"].map(|app| delete(&world, app));
    assert_eq!(names(&admin), ["mine"]);
    assert_eq!(refusal(deployer.call(&endpoints::TRASH, &[], &())).code, Code::Forbidden);
    assert_eq!(refusal(undelete(&deployer, &mine, "", "")).code, Code::Forbidden);
    assert_eq!(refusal(undelete(&admin, &theirs, "", "")).code, Code::NotFound);
    assert_eq!(refusal(admin.call(&endpoints::TRASH_PURGE, &[&theirs], &())).code, Code::NotFound);
    // A new app of the same name gives no access to the old one.
    world.app("theirs");
    assert!(names(&outside(world.dir.path(), &token(&world, "new", Role::AppAdmin, &["theirs"]))).is_empty());
    admin.call(&endpoints::TRASH_PURGE, &[&mine], &()).unwrap();
    assert_eq!(names(&world.client), ["theirs"]);
}

#[test]
fn external_resource_is_deleted_at_its_provider_only_on_expiry() {
    let world = World::new();
    let shutdown = Shutdown::new();
    let (databases, listening) = crate::resources::databases(world.dir.path(), &shutdown);
    let provider = NewProvider { name: "pg".into(), url: "http://databases-web.internal/databases".into() };
    world.client.call(&endpoints::PROVIDER_CREATE, &[], &provider).unwrap();
    world.app("shop");
    let add = || {
        world.client.call(
            &endpoints::RESOURCE_CREATE,
            &["pg"],
            &NewResource { apps: vec!["shop".into()], ..NewResource::default() },
        )
    };
    let remove = |id: &str| {
        let started = ask(
            &world,
            &Method::Post,
            "/apps/shop/resource-operations",
            &json!({ "action": "remove", "provider": "pg", "resource": id }),
        );
        let path = format!("/apps/shop/resource-operations/{}", started["id"].as_str().unwrap());
        wait_until("the removal ends", LIMIT, || (get(&world, &path)["phase"] == "complete").then_some(()));
        world.client.call(&endpoints::TRASH, &[], &()).unwrap().remove(0)
    };
    let made = add().unwrap();
    let entry = remove(made.id.as_str());
    assert_eq!((entry.kind, databases.count()), (TrashKind::Resource, 1));
    assert_eq!(refusal(world.client.call(&endpoints::PROVIDER_DELETE, &["pg"], &())).fault, Some(Fault::ProviderInUse));
    let second = add().unwrap();
    assert_eq!(refusal(undelete(&world.client, &entry.id, "", "")).fault, Some(Fault::NameTaken));
    let young = remove(second.id.as_str());
    assert!(undelete(&world.client, &entry.id, "", "").unwrap().operation.is_some());
    wait_until("the app has its variables", LIMIT, || {
        world.client.call(&endpoints::APP_RELEASE, &["shop"], &()).ok().filter(|release| release.env == made.env)
    });

    // The app and its resource are three days old, and so expire with a shorter setting.
    delete(&world, "shop");
    for old in world.client.call(&endpoints::TRASH, &[], &()).unwrap().iter().filter(|one| one.id != young.id) {
        edit(&world, &old.id, |record| record.deleted_ms -= 3 * 86_400_000);
    }
    assert_eq!((names(&world.client).len(), get(&world, "/keep")["trash_days"].clone()), (3, json!(7)));
    ask(&world, &Method::Put, "/keep", &json!({ "trash_days": 2 }));
    world.run_loop(Loop::Trash);
    world.run_loop(Loop::Resources);
    assert_eq!((databases.count(), names(&world.client)), (1, vec![young.name.clone()]));
    wait_until("the releases are gone", LIMIT, || {
        api::releases::RELEASE_ROWS.select(&world.store, Some).unwrap().is_empty().then_some(())
    });
    assert!(refusal(undelete(&world.client, &young.id, "", "")).advice().contains("--to APP"));
    world.client.call(&endpoints::TRASH_PURGE, &[&young.id], &()).unwrap();
    world.run_loop(Loop::Resources);
    assert_eq!(databases.count(), 0);
    shutdown.ask();
    listening.finish();
}

#[test]
fn datastore_keeps_its_volumes_and_archive_until_it_is_evicted() {
    let world = World::new();
    controller::install_providers(&world.store).unwrap();
    world.app("shop");
    let new = NewResource { apps: vec!["shop".into()], ..NewResource::default() };
    let made = world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap();
    let id = made.id.as_str();
    ARCHIVE.put(&world.store, &[id, "base"], &digest('c'), None).unwrap();
    let wanted = || WANTED.get(&world.store, &[id, WANTED_ID]).unwrap().map(|row| row.value);
    let has_data = || {
        let volumes = VOLUMES.select(&world.store, Some).unwrap();
        (volumes.iter().any(|row| !row.value.unwanted), !ARCHIVE.select(&world.store, Some).unwrap().is_empty())
    };
    let before = wanted();
    let shop = delete(&world, "shop");
    assert_eq!((wanted(), has_data()), (None, (true, true)));
    world.app("thief");
    let same_id = NewResource { id: id.into(), apps: vec!["thief".into()], ..NewResource::default() };
    assert_eq!(refusal(world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &same_id)).code, Code::ObjectExists);
    assert_eq!(undelete(&world.client, &shop, "", "").unwrap().notes, [""; 0]);
    assert_eq!(wanted(), before);
    assert_eq!(world.client.call(&endpoints::RESOURCES, &["shop"], &()).unwrap(), std::slice::from_ref(&made));

    delete(&world, "shop");
    edit(&world, id, |record| record.state = TrashState::Evicted { host: "h1".parse().unwrap() });
    wait_until("the data is released", LIMIT, || (has_data() == (false, false)).then_some(()));
    assert!(get(&world, "/events?object_types=trash_eviction").to_string().contains("the disk of h1 is nearly full"));
    assert!(undelete(&world.client, &shop, "", "").unwrap().notes[0].contains("is gone"));
}

#[test]
fn deleted_volume_frees_its_name_and_returns() {
    let world = World::new();
    world.app("blog");
    let create = || {
        let lines = world.client.lines(&endpoints::VOLUME_CREATE, &["blog", "notes"], &[], &Default::default());
        lines.unwrap().for_each(|line| drop(line.unwrap()));
    };
    let remove = |name: &str, query: &[(&str, &str)]| {
        world.client.call_query(&endpoints::VOLUME_DELETE, &["blog", name], query, &())
    };
    let count = || world.client.call(&endpoints::STORAGE, &["blog"], &()).unwrap().volumes.len();
    let newest = || world.client.call(&endpoints::TRASH, &[], &()).unwrap().remove(0).id;
    create();
    remove("notes", &[]).unwrap();
    assert_eq!(refusal(remove("notes", &[])).fault, Some(Fault::VolumeNotFound));
    assert_eq!((names(&world.client), count()), (vec!["blog/notes".to_owned()], 0));
    create();
    assert!(refusal(undelete(&world.client, &newest(), "", "")).advice().contains("--as NAME"));
    assert_eq!(undelete(&world.client, &newest(), "old", "").unwrap().name, "blog/old");
    assert_eq!((names(&world.client).len(), count()), (0, 2));
    remove("old", &[("purge", "1")]).unwrap();
    assert_eq!((names(&world.client).len(), count()), (0, 1));

    // A controller died after the host had renamed the volume.
    remove("notes", &[]).unwrap();
    let id = newest();
    edit(&world, &id, |record| record.state = TrashState::Renaming { since_ms: 0 });
    edit(&world, &id, |_| ());
    world.purge("blog");
    assert!(names(&world.client).is_empty());
    assert!(VOLUMES.select(&world.store, Some).unwrap().iter().all(|row| row.value.unwanted));
}

/// Create the volume `notes` of a new app `blog` and delete it. Returns the entry and the volume's full name.
fn deleted_notes(world: &World) -> (TrashRecord, types::VolumeName) {
    let app = world.app("blog");
    let lines = world.client.lines(&endpoints::VOLUME_CREATE, &["blog", "notes"], &[], &Default::default());
    lines.unwrap().for_each(|line| drop(line.unwrap()));
    world.client.call(&endpoints::VOLUME_DELETE, &["blog", "notes"], &()).unwrap();
    (TRASH.select(&world.store, Some).unwrap().remove(0).value, types::VolumeName::of_app(&app.id, "notes").unwrap())
}

#[test]
fn app_with_its_share_of_the_trash_keeps_its_next_volume() {
    let world = World::new();
    let (entry, _) = deleted_notes(&world);
    for id in (1..500).map(|_| os::entropy::uuid()) {
        TRASH.put(&world.store, &[&id], &TrashRecord { id: id.clone(), ..entry.clone() }, None).unwrap();
    }
    let lines = world.client.lines(&endpoints::VOLUME_CREATE, &["blog", "more"], &[], &Default::default());
    lines.unwrap().for_each(|line| drop(line.unwrap()));
    let delete = || world.client.call(&endpoints::VOLUME_DELETE, &["blog", "more"], &());
    assert_eq!(refusal(delete()).code, Code::OverLimit);
    TRASH.delete(&world.store, &[&entry.id]).unwrap();
    delete().unwrap();
}

#[test]
fn volume_on_a_lost_host_leaves_no_unfinished_entry() {
    let world = World::new();
    let (entry, notes) = deleted_notes(&world);
    let home = VolumeHome::on(crate::host::add(&world.store, "h2", &[]).id);
    PRESENCE.delete(&world.store, &["h2"]).unwrap();
    for volume in [&notes, &entry.volumes[0]] {
        VOLUMES.put(&world.store, &[volume.as_str()], &home, None).unwrap();
    }
    let back = || refusal(world.client.call(&endpoints::TRASH_UNDELETE, &[&entry.id], &NewUndelete::default()));
    for refused in [refusal(world.client.call(&endpoints::VOLUME_DELETE, &["blog", "notes"], &())), back()] {
        assert!(refused.message.contains("is on host h2, which is unreachable"), "{refused:?}");
    }
    assert_eq!(names(&world.client), ["blog/notes"]);
    HOSTS.delete(&world.store, &["h2"]).unwrap();
    assert!(back().message.contains("was lost with its host"));
    edit(&world, &entry.id, |record| record.state = TrashState::Renaming { since_ms: 0 });
    wait_until("the entry is settled", LIMIT, || TRASH.select(&world.store, Some).unwrap().is_empty().then_some(()));
    assert_eq!(VOLUMES.get(&world.store, &[notes.as_str()]).unwrap().unwrap().value, home);
}

#[test]
fn undelete_takes_its_free_name_back_from_another_host() {
    let world = World::new();
    let (entry, notes) = deleted_notes(&world);
    let elsewhere = |blank| {
        let home = VolumeHome { blank, ..VolumeHome::on("h2".parse().unwrap()) };
        VOLUMES.put(&world.store, &[notes.as_str()], &home, None).unwrap();
    };
    elsewhere(false);
    assert_eq!(refusal(undelete(&world.client, &entry.id, "", "")).code, Code::ObjectExists);
    elsewhere(true);
    assert_eq!(undelete(&world.client, &entry.id, "", "").unwrap().name, "blog/notes");
    assert_eq!(VOLUMES.get(&world.store, &[notes.as_str()]).unwrap().unwrap().value.host.as_str(), crate::host::HOST);
}

#[test]
fn delete_and_undelete_survive_a_killed_controller() {
    let world = World::without_controller();
    let job = "h1-22222222-k0";
    let mut process = world.process(job);
    let release = world.blog(1);
    let read = furnish(&world, 45);
    let before = read(&world);
    let id = world.app_id("blog").to_string();
    let state = || TRASH.get(&world.store, &[&id]).unwrap().map(|row| row.value.state);
    let mut rng = Rng::new(26);
    // The kill comes a few writes after the request's first one.
    let mut interrupt = |request: &(dyn Fn(&Client) + Sync)| {
        let client = world.client.clone();
        let first = state();
        std::thread::scope(|scope| {
            scope.spawn(move || request(&client));
            wait_until("the first write", LIMIT, || (state() != first).then_some(()));
            let revision = || world.store.revision("none/").unwrap();
            let (begun, due) = (state(), revision() + rng.below(4));
            let is_over = || matches!(state(), None | Some(TrashState::Kept)) || state() != begun;
            wait_until("the moment of the kill", LIMIT, || (revision() >= due || is_over()).then_some(()));
            process.kill();
            process = world.process(job);
        });
    };
    interrupt(&|client| drop(client.call(&endpoints::APP_DELETE, &["blog"], &())));
    wait_until("the delete ends", LIMIT, || (state() == Some(TrashState::Kept)).then_some(()));
    interrupt(&|client| drop(client.call(&endpoints::TRASH_UNDELETE, &[&id], &NewUndelete::default())));
    wait_until("the undelete ends", LIMIT * 2, || state().is_none().then_some(()));
    assert_eq!(read(&world), before);
    world.wait_up("blog", &release, 1);
    assert!(DELETING.select(&world.store, Some).unwrap().is_empty());
}

#[test]
fn standby_that_has_lost_all_volumes_is_removed_and_ends_no_controller() {
    use api::standbys::STANDBYS;

    let world = &World::new();
    let app = world.app("blog").id;
    let standby = json!({ "id": "s", "app": app, "volumes": [], "from": crate::host::HOST, "to": null, "epoch": 1 });
    STANDBYS.put(&world.store, &[app.as_str(), "s"], &serde_json::from_value(standby).unwrap(), None).unwrap();
    let is_removed = || STANDBYS.get(&world.store, &[app.as_str(), "s"]).unwrap().is_none().then_some(());
    wait_until("its removal", LIMIT, is_removed);
}

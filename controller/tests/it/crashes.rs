//! Every kind of operation, with a controller that is killed at each of its writes.
//!
//! A write that is caught either reaches the store after its controller's death, or only after another controller leads, as that
//! of a frozen and deposed one would. The store must refuse the second kind.
//!
//! With `EARLIER_BINARY`, each operation begins under that release's controller, and the first crash is the upgrade. It comes
//! after `EARLIER_WRITES` writes, in the tests that do not try each number themselves.

use std::sync::atomic::{AtomicBool, Ordering};

use api::controller::{self as endpoints, DatastoreChange, NewPreview, NewResource, NewUndelete, NewVolumeMove};
use api::objects::{
    APPS, COMPOSE_RUNS, DATASTORE_RESTORES, IMPORTS, INPUTS, RESOURCE_OPERATIONS, RESTORE_RUNS, TRASH, VOLUME_MOVES,
};
use http1::Method;
use rpc::Client;
use rpc::client::Body;
use serde_json::{Value, json};
use testkit::wait_until;
use types::cell::MovePhase;
use types::datastore::ClusterState;
use types::preview::PreviewPhase;
use types::resource_operation::{OperationPhase, ResourceAction};
use types::trash::TrashState;

use crate::backups::ask;
use crate::relay::{Relay, Write};
use crate::world::{LIMIT, Process, World, map};
use crate::{compose, imports, resource_operations};

const JOB: &str = "h1-22222222-k0";

/// The crashes of one operation.
#[derive(Clone, Copy, Debug)]
enum Crashes {
    /// Two at each write: the first one's is late, and the second one's is applied.
    Everywhere,
    /// One, at the write with this number, for an operation that begins again after a crash.
    Once { at: usize, is_late: bool },
}

/// Fields are dropped in their order.
struct Bench {
    process: Process,
    relay: Relay,
    world: World,
}

impl Bench {
    fn new() -> Bench {
        let world = World::without_controller();
        let relay = Relay::start(&world);
        Bench { process: world.process(JOB), relay, world }
    }

    /// Send a request, which writes a record below `prefix`, and crash until `is_over`. Returns the number of crashes.
    fn run(
        &mut self,
        (prefix, crashes): (&'static str, Crashes),
        request: impl FnOnce(&Client) + Send,
        is_over: impl Fn(&World) -> bool,
    ) -> usize {
        let Bench { process, relay, world } = self;
        let earlier = std::env::var_os("EARLIER_BINARY");
        let crashes = match (&earlier, crashes) {
            (None, _) => crashes,
            (Some(_), Crashes::Once { at, .. }) => Crashes::Once { at, is_late: false },
            (Some(_), Crashes::Everywhere) => {
                Crashes::Once { at: std::env::var("EARLIER_WRITES").unwrap().parse().unwrap(), is_late: false }
            }
        };
        if let Some(binary) = &earlier {
            process.kill();
            replace(world, process, || world.spawn_binary(binary, JOB));
        }
        let (passing, is_first_late) = match crashes {
            Crashes::Everywhere => (0, false),
            Crashes::Once { at, is_late } => (at, is_late && at > 0),
        };
        (relay.state().until, relay.state().passing) = (Some(prefix), Some(passing));
        let (client, has_returned) = (world.client.clone(), AtomicBool::new(false));
        let mut caught: Vec<Vec<String>> = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                request(&client);
                relay.state().unfenced.clear();
                has_returned.store(true, Ordering::SeqCst);
            });
            while let Some(write) = wait_until("a write, or the end", LIMIT, || {
                let is_done = has_returned.load(Ordering::SeqCst) && is_over(world);
                let mut state = relay.state();
                state.passing.take_if(|_| is_done);
                state.caught.take().map(Some).or(is_done.then_some(None))
            }) {
                // Writes are compared by their tables, because each attempt may draw new ids.
                let is_same = |keys: &&Vec<String>| tables(keys).eq(tables(&write.keys));
                // A step may have to count its attempt before it can make one, so a write that keeps coming back is let through.
                let repeats = caught.iter().rev().take_while(is_same).count();
                relay.state().passing = matches!(crashes, Crashes::Everywhere).then_some(repeats / 8);
                let is_new = caught.iter().filter(is_same).count() % 2 == 0;
                restart(world, process, &write, if caught.is_empty() { is_first_late } else { is_new });
                assert!(caught.len() < 1_000, "the operation makes no progress: {:#?}", &caught[980..]);
                caught.push(write.keys);
            }
        });
        let unfenced = std::mem::take(&mut relay.state().unfenced);
        assert!(unfenced.is_empty() || earlier.is_some(), "a leader has written without its fence: {unfenced:?}");
        assert!(caught.len() >= 3 || matches!(crashes, Crashes::Once { .. }), "{caught:?}");
        assert!(INPUTS.select(&world.store, Some).unwrap().is_empty());
        caught.len()
    }
}

fn tables(keys: &[String]) -> impl Iterator<Item = &str> {
    keys.iter().flat_map(|key| key.rsplit_once('/').map_or("", |(table, _)| table).split('/').take(2))
}

/// Start a controller in place of one that was killed, and wait until it leads.
fn replace(world: &World, process: &mut Process, start: impl FnOnce() -> Process) {
    let term = || api::cell::LEADERS.get(&world.store, &["deployer"]).unwrap().map(|row| row.revision);
    let old = term();
    *process = start();
    wait_until("a new term", LIMIT, || term().filter(|new| Some(*new) != old));
}

fn restart(world: &World, process: &mut Process, write: &Write, is_late: bool) {
    let send = || -> Value {
        let store = Client::socket(&api::paths::store_socket(world.dir.path()));
        serde_json::from_reader(store.request(&Method::Post, &write.path, &[], Body::Bytes(&write.body)).unwrap())
            .unwrap()
    };
    // Before the kill, which ends the term at once.
    if !is_late {
        send();
    }
    process.kill();
    replace(world, process, || world.spawn(JOB));
    if is_late && write.is_fenced {
        assert_ne!(send()["succeeded"], true, "a deposed controller has written {:?}", write.keys);
    }
}

/// Call `attempt` with one crash at each write in turn, until there are no more writes. Returns the number of crashes.
fn sweep(mut attempt: impl FnMut(Crashes) -> usize) -> usize {
    let all = (0..).flat_map(|at| [false, true].map(|is_late| Crashes::Once { at, is_late }));
    all.take_while(|crashes| attempt(*crashes) > 0).count()
}

#[test]
#[ignore = "slow: it restarts the controller at every write of two deployments"]
fn stack_update_rebases_each_app_once_with_a_crash_at_every_write() {
    use crate::stack_updates::{base_of, ended, plant_fix, pushed_app};
    let mut bench = Bench::new();
    let versions = ["blog", "shop"].map(|app| pushed_app(&bench.world, app).version);
    plant_fix(&bench.world, "good");
    let new = types::stack_update::NewStackUpdate { id: os::entropy::uuid(), allows_downtime: false };
    bench.run(
        (api::stack_updates::UPDATES.prefix(), Crashes::Everywhere),
        |client| drop(client.call(&endpoints::STACK_UPDATE_START, &[], &new)),
        |world| ended(world).is_some(),
    );
    let summary = ended(&bench.world).unwrap().summary();
    assert!(!summary.needs_attention, "{summary:?}");
    for (app, version) in ["blog", "shop"].into_iter().zip(versions) {
        assert_eq!(base_of(&bench.world, app), (crate::world::digest('5'), false));
        assert_eq!(bench.world.client.call(&endpoints::APP_RELEASE, &[app], &()).unwrap().version, version + 1);
    }
}

#[test]
fn resource_is_added_with_a_crash_at_every_write() {
    change_resource(&[(ResourceAction::Add, Some(1))]);
}

#[test]
#[ignore = "slow: it restarts the controller at every write of three operations"]
fn resource_changes_finish_with_a_crash_at_every_write() {
    change_resource(&[
        (ResourceAction::Add, Some(1)),
        (ResourceAction::Rotate, Some(2)),
        (ResourceAction::Remove, None),
    ]);
}

/// Run each action, after which the resource has the login with that number.
fn change_resource(steps: &[(ResourceAction, Option<u32>)]) {
    let mut bench = Bench::new();
    let provider = resource_operations::Provider::start(&bench.world);
    bench.world.blog(1);
    let mut resource = String::new();
    for &(action, login) in steps {
        let new = endpoints::NewResourceOperation { action, resource, ..resource_operations::add(Value::Null) };
        let find = |world: &World| {
            RESOURCE_OPERATIONS
                .select(&world.store, |row| Some(row.value.operation))
                .unwrap()
                .into_iter()
                .find(|one| one.id == new.id)
        };
        bench.run(
            (RESOURCE_OPERATIONS.prefix(), Crashes::Everywhere),
            |client| drop(resource_operations::start(client, "blog", &new)),
            |world| find(world).is_some_and(|one| one.phase.is_final()),
        );
        let ended = find(&bench.world).unwrap();
        assert_eq!((ended.phase, ended.deployments.len()), (OperationPhase::Complete, 1), "{ended:?}");
        let release = bench.world.client.call(&endpoints::APP_RELEASE, &["blog"], &()).unwrap();
        assert_eq!(release.env.get("DATABASE_URL").cloned(), login.map(|number| format!("db://login{number}")));
        assert_eq!(provider.logins(), Vec::from_iter(login.map(|number| vec![number])));
        resource = ended.resource.to_string();
    }
}

#[test]
fn compose_up_and_down_finish_with_a_crash_at_every_write() {
    let mut bench = Bench::new();
    let project = compose::shop(&compose::image(&bench.world), "red");
    let mut run = |request: &(dyn Fn(&Client) + Sync)| {
        let record = |world: &World| COMPOSE_RUNS.get(&world.store, &["shop"]).unwrap().map(|row| row.value);
        let earlier = record(&bench.world).map(|run| run.id);
        let is_over =
            |world: &World| record(world).is_some_and(|run| run.ended_ms.is_some() && Some(run.id) != earlier);
        assert!(bench.run((COMPOSE_RUNS.prefix(), Crashes::Everywhere), request, is_over) > 5);
        assert_eq!(record(&bench.world).unwrap().failure, None);
        let services = bench.world.client.call(&endpoints::COMPOSE, &["shop"], &()).unwrap();
        Vec::from_iter(services.into_iter().map(|one| format!("{} v{} {}", one.state, one.version, one.up)))
    };
    let up = run(&|client| drop(client.lines(&endpoints::COMPOSE_UP, &["shop"], &[], &project).map(Iterator::count)));
    assert_eq!(up, ["running v1 1", "completed v1 0", "running v1 2"]);
    assert_eq!(run(&|client| drop(client.call(&endpoints::COMPOSE_DOWN, &["shop"], &()))), ["stopped v1 0"; 3]);
}

#[test]
fn restore_of_a_file_finishes_with_a_crash_at_every_write() {
    let old = World::new();
    for name in ["blog", "shop"] {
        old.app(name);
        ask(&old, Method::Post, "/releases", json!({ "app_id": name, "env": map(&[("KEY", name)]), "deploy": true }));
        ask(&old, Method::Post, &format!("/apps/{name}/routes"), json!({ "domain": format!("{name}.example.com") }));
    }
    let backup = crate::backups::Backup::read(crate::backups::download(&old));
    let mut bench = Bench::new();
    let id = [backup.index.head.id.as_str()];
    bench.world.client.call(&endpoints::RESTORE_BEGIN, &[], &backup.index.head).unwrap();
    for (number, object) in backup.objects.iter().enumerate() {
        bench
            .world
            .client
            .call_query(&endpoints::RESTORE_OBJECT, &id, &[("stage", &number.to_string())], object)
            .unwrap();
    }
    assert!(APPS.select(&bench.world.store, Some).unwrap().is_empty(), "staging changes nothing");
    let count = backup.objects.len();
    let end = |client: &Client| client.call_query(&endpoints::RESTORE_END, &id, &[("staged", &count.to_string())], &());
    let is_over = |world: &World| RESTORE_RUNS.select(&world.store, Some).unwrap()[0].value.ended_ms.is_some();
    assert!(bench.run((RESTORE_RUNS.prefix(), Crashes::Everywhere), |client| drop(end(client)), is_over) > count * 2);
    assert!(end(&bench.world.client).unwrap().completed_at.is_some());
    for path in ["/apps", "/routes", "/apps/blog/release", "/apps/shop/release"] {
        assert_eq!(
            ask(&bench.world, Method::Get, path, Value::Null),
            ask(&old, Method::Get, path, Value::Null),
            "{path}"
        );
    }
}

#[test]
fn delete_undelete_and_preview_finish_with_a_crash_at_every_write() {
    let mut bench = Bench::new();
    let release = bench.world.blog(1);
    let read = crate::trash::furnish(&bench.world, 45);
    let (before, id) = (read(&bench.world), bench.world.app_id("blog").to_string());
    let state = |world: &World| TRASH.get(&world.store, &[&id]).unwrap().map(|row| row.value.state);
    let trash = (TRASH.prefix(), Crashes::Everywhere);
    let delete = |client: &Client| drop(client.call(&endpoints::APP_DELETE, &[&id], &()));
    bench.run(trash, delete, |world| state(world) == Some(TrashState::Kept));
    wait_until("its jobs stop", LIMIT, || {
        api::cell::CLAIMS.select(&bench.world.store, Some).unwrap().is_empty().then_some(())
    });
    let undelete = |client: &Client| drop(client.call(&endpoints::TRASH_UNDELETE, &[&id], &NewUndelete::default()));
    bench.run(trash, undelete, |world| state(world).is_none());
    assert_eq!(read(&bench.world), before);
    bench.world.wait_up("blog", &release, 1);

    bench.world.app("wiki");
    ask(&bench.world, Method::Put, "/apps/wiki/preview-settings", json!({}));
    let new = NewPreview { branch: "fix".to_owned(), ..NewPreview::default() };
    let phases = |world: &World| {
        Vec::from_iter(
            APPS.select(&world.store, Some).unwrap().into_iter().filter_map(|row| Some(row.value.preview?.phase)),
        )
    };
    let create = |client: &Client| drop(client.call(&endpoints::PREVIEW_CREATE, &["wiki"], &new));
    let is_over = |world: &World| phases(world).first().is_some_and(|phase| *phase != PreviewPhase::Preparing);
    bench.run((APPS.prefix(), Crashes::Everywhere), create, is_over);
    assert!(matches!(phases(&bench.world)[..], [phase] if phase != PreviewPhase::Failed));
}

#[test]
fn import_finishes_or_leaves_no_app_after_a_crash_at_any_write() {
    let mut bench = Bench::new();
    let mut routes = std::collections::BTreeSet::new();
    sweep(|crashes| {
        let new = imports::shop(2);
        let is_over = |world: &World| {
            let row = IMPORTS.get(&world.store, &[&new.id]).unwrap();
            row.is_none_or(|row| matches!(row.value.state, endpoints::ImportState::Complete { .. }))
        };
        let count =
            bench.run((IMPORTS.prefix(), crashes), |client| drop(client.call(&endpoints::IMPORT, &[], &new)), is_over);
        let client = &bench.world.client;
        let found = wait_until("the routes", LIMIT, || client.call(&endpoints::ALL_ROUTES, &[], &()).ok()).len();
        assert_eq!(client.call(&endpoints::APP, &["shop"], &()).is_ok(), found > 0, "{crashes:?}");
        routes.insert(found);
        drop(client.call_query(&endpoints::APP_DELETE, &["shop"], &[("purge", "1")], &()));
        count
    });
    assert_eq!(routes, [0, 3].into());
}

#[test]
fn move_finishes_after_a_crash_at_any_write() {
    let mut bench = Bench::new();
    let project = compose::mounting(&compose::image(&bench.world), &[("db", &["data"])]);
    compose::up(&bench.world.client, "shop", &project).unwrap();
    let _hosts = crate::host_storage::start_movers(&bench.world);
    let crashes = sweep(|crashes| {
        let latest =
            |world: &World| VOLUME_MOVES.select(&world.store, Some).unwrap().into_iter().max_by_key(|row| row.revision);
        let earlier = latest(&bench.world).map(|row| row.value.id);
        let start = |client: &Client| {
            drop(client.call(&endpoints::VOLUME_MOVE_START, &["shop-db", "data"], &NewVolumeMove::default()))
        };
        let is_over = |world: &World| {
            latest(world).is_some_and(|row| row.value.phase.is_final() && Some(row.value.id) != earlier)
        };
        let count = bench.run((VOLUME_MOVES.prefix(), crashes), start, is_over);
        let moved = latest(&bench.world).unwrap().value;
        assert_eq!(moved.phase, MovePhase::Complete, "{crashes:?}: {moved:?}");
        let [claim] = &api::cell::CLAIMS.select(&bench.world.store, Some).unwrap()[..] else { panic!("{crashes:?}") };
        assert_eq!(claim.value.host, moved.to);
        count
    });
    assert!(crashes >= 8, "{crashes}");
}

/// Create a Redis without members, and request its restore. Returns its id.
fn request_restore(world: &World) -> String {
    controller::install_providers(&world.store).unwrap();
    world.app("shop");
    let new = NewResource { apps: vec!["shop".into()], ..NewResource::default() };
    let id = world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap().id.to_string();
    api::datastore::STATES.put(&world.store, &[&id, api::datastore::STATE_ID], &ClusterState::default(), None).unwrap();
    let restore = DatastoreChange::Restore("2026-01-01T00:00:00Z".to_owned());
    wait_until("the restore is accepted", LIMIT, || {
        world.client.call(&endpoints::DATASTORE_CHANGE, &["redis", &id], &restore).ok()
    });
    id
}

fn has_lapsed(world: &World, id: &str) -> bool {
    let state = api::datastore::STATES.get(&world.store, &[id, api::datastore::STATE_ID]).unwrap().unwrap().value;
    state.answered == 1 && state.refusal.is_some_and(|reason| reason.contains("unreachable"))
}

#[test]
fn restore_of_a_datastore_lapses_with_a_crash_at_every_write() {
    let mut bench = Bench::new();
    let (id, store) = (request_restore(&bench.world), bench.world.store.clone());
    let lose_host = |_: &Client| assert!(api::cell::PRESENCE.delete(&store, &[crate::host::HOST]).unwrap().1);
    let is_over = |world: &World| DATASTORE_RESTORES.select(&world.store, Some).unwrap().is_empty();
    bench.run((api::datastore::STATES.prefix(), Crashes::Everywhere), lose_host, is_over);
    assert!(has_lapsed(&bench.world, &id));
}

#[test]
fn restore_of_a_datastore_from_before_an_upgrade_lapses_too() {
    let Bench { process, world, .. } = &mut Bench::new();
    if let Some(binary) = std::env::var_os("EARLIER_BINARY") {
        process.kill();
        replace(world, process, || world.spawn_binary(&binary, JOB));
    }
    let id = request_restore(world);
    process.kill();
    // 103bc085 writes only the request to the members.
    DATASTORE_RESTORES.delete(&world.store, &[&id]).unwrap();
    api::cell::PRESENCE.delete(&world.store, &[crate::host::HOST]).unwrap();
    replace(world, process, || world.spawn(JOB));
    world.run_loop(controller::Loop::Slots);
    wait_until("the restore lapses", LIMIT, || has_lapsed(world, &id).then_some(()));
}

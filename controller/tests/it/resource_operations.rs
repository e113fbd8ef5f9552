//! Operations that add, rotate and remove resources: under each role, with failing deployments, and with a killed controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use api::controller::{self as endpoints, NewProvider, NewRelease, NewResourceOperation};
use os::signal::Shutdown;
use rpc::endpoint::Endpoint;
use rpc::{CallError, Client};
use rpc_server::Service;
use rpc_server::serve::Listening;
use serde_json::{Value, json};
use stdx::Rng;
use testkit::wait_until;
use types::access::Role;
use types::app::{Map, Release};
use types::resource_operation::{OperationPhase, ResourceAction, ResourceOperation};
use types::{ApiError, Code, Fault};

use crate::host::PROVIDER;
use crate::people::send;
use crate::permissions::{outside, token};
use crate::world::cli::has;
use crate::world::{LIMIT, World, map, refusal};

const CREATE: Endpoint<Value, Value> = Endpoint::post("/databases");
const ROTATE: Endpoint<(), Value> = Endpoint::put("/databases");
const DELETE: Endpoint<(), ()> = Endpoint::delete("/databases");

#[derive(Default)]
struct State {
    /// The valid generations of credentials, by database.
    databases: BTreeMap<String, BTreeSet<u32>>,
    /// The request whose response is withheld, and whether one has arrived.
    held: Option<&'static str>,
    is_holding: bool,
    refuses_deletes: bool,
}

/// A provider that can withhold a response after it has acted.
pub(crate) struct Provider {
    state: Arc<Mutex<State>>,
    shutdown: Shutdown,
    listening: Option<Listening>,
}

fn respond(state: &Mutex<State>, request: &str) {
    wait_until("the response is released", LIMIT, || {
        let mut state = state.lock().unwrap();
        let is_held = state.held == Some(request);
        state.is_holding |= is_held;
        (!is_held).then_some(())
    });
}

impl Provider {
    pub(crate) fn start(world: &World) -> Provider {
        let state = Arc::new(Mutex::new(State::default()));
        let service = Service::new(Arc::clone(&state))
            .on(&CREATE, |state, call, config: Value| {
                if config["plan"] == "huge" {
                    return Err(ApiError::new(Code::NoCapacity, "no disk is large enough"));
                }
                let id = call.header("idempotency-key").unwrap();
                state.lock().unwrap().databases.entry(id.to_owned()).or_insert([1].into());
                respond(state, "create");
                let mut env = config.get("env").cloned().unwrap_or(json!({}));
                env["DATABASE_URL"] = "db://login1".into();
                Ok(json!({ "id": id, "env": env }))
            })
            .on(&ROTATE, |state, call, ()| {
                let id = call.query("id").unwrap();
                let mut locked = state.lock().unwrap();
                let valid = locked.databases.get_mut(id).unwrap();
                let newest = valid.first().unwrap() + u32::from(valid.len() > 1 || !call.flag("retire"));
                valid.insert(newest);
                valid.retain(|generation| *generation == newest || !call.flag("retire"));
                drop(locked);
                respond(state, if call.flag("retire") { "revoke" } else { "issue" });
                Ok(json!({ "id": id, "env": { "DATABASE_URL": format!("db://login{newest}") } }))
            })
            .on(&DELETE, |state, call, ()| {
                if state.lock().unwrap().refuses_deletes {
                    return Err(ApiError::new(Code::Conflict, "read-only today"));
                }
                let removed = state.lock().unwrap().databases.remove(call.query("id").unwrap());
                respond(state, "delete");
                removed.map(drop).ok_or_else(|| ApiError::not_found("database", "that"))
            });
        let shutdown = Shutdown::new();
        let listening = service.listen(&world.dir.path().join(PROVIDER), &shutdown).unwrap();
        let new = NewProvider { name: "db".into(), url: "http://databases-web.internal/databases".into() };
        world.client.call(&endpoints::PROVIDER_CREATE, &[], &new).unwrap();
        Provider { state, shutdown, listening: Some(listening) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn logins(&self) -> Vec<Vec<u32>> {
        self.state().databases.values().map(|valid| valid.iter().copied().collect()).collect()
    }

    fn hold(&self, request: Option<&'static str>) {
        let mut state = self.state();
        state.held = request;
        state.is_holding = false;
    }

    fn wait_holding(&self) {
        wait_until("the request reaches the provider", LIMIT, || self.state().is_holding.then_some(()));
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.hold(None);
        self.shutdown.ask();
        self.listening.take().unwrap().finish();
    }
}

pub(crate) fn add(config: Value) -> NewResourceOperation {
    let id = os::entropy::uuid();
    NewResourceOperation {
        id,
        action: ResourceAction::Add,
        provider: "db".into(),
        resource: String::new(),
        config,
        move_in: None,
    }
}

fn change(action: ResourceAction, added: &ResourceOperation) -> NewResourceOperation {
    NewResourceOperation { action, resource: added.resource.to_string(), ..add(Value::Null) }
}

/// Removals skip the trash, which has tests of its own.
pub(crate) fn start(client: &Client, app: &str, new: &NewResourceOperation) -> Result<ResourceOperation, CallError> {
    client.call_query(&endpoints::RESOURCE_OPERATION_START, &[app], &[("purge", "1")], new)
}

fn ended(client: &Client, operation: &ResourceOperation) -> ResourceOperation {
    wait_until("the operation ends", LIMIT, || {
        let now = client.call(&endpoints::RESOURCE_OPERATION, &[operation.app.as_str(), &operation.id], &()).ok()?;
        now.phase.is_final().then_some(now)
    })
}

fn complete(client: &Client, app: &str, new: &NewResourceOperation) -> ResourceOperation {
    let operation = ended(client, &start(client, app, new).unwrap());
    assert_eq!((operation.phase, &operation.error), (OperationPhase::Complete, &None));
    operation
}

fn failure(client: &Client, app: &str, new: &NewResourceOperation) -> ApiError {
    let operation = ended(client, &start(client, app, new).unwrap());
    assert_eq!(operation.phase, OperationPhase::Failed);
    operation.error.unwrap()
}

fn current(world: &World, app: &str) -> Release {
    world.client.call(&endpoints::APP_RELEASE, &[app], &()).unwrap()
}

/// Give an app that has no jobs these variables.
fn set_env(world: &World, app: &str, env: Map) {
    let new = NewRelease { app_id: app.into(), env, deploy: true, ..NewRelease::default() };
    world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
}

fn client(world: &World, role: Role, apps: &[&str]) -> Client {
    outside(world.dir.path(), &token(world, &format!("{role}-{}", apps.join("-")), role, apps))
}

#[test]
fn app_admin_adds_rotates_and_removes_with_an_audit_trail() {
    let world = World::new();
    let provider = Provider::start(&world);
    world.blog(2);
    let admin = client(&world, Role::AppAdmin, &["blog"]);
    let request = add(json!({ "env": { "PLAN": "small" } }));
    let added = complete(&admin, "blog", &request);
    let release = current(&world, "blog");
    assert_eq!(release.env, map(&[("DATABASE_URL", "db://login1"), ("PLAN", "small")]));
    assert_eq!(release.description, "set DATABASE_URL, PLAN");
    assert_eq!(release.created_by, "token app-admin-blog");
    world.wait_up("blog", &release, 2);
    assert_eq!(start(&admin, "blog", &request).unwrap(), added, "a repeated request starts nothing");
    let other = NewResourceOperation { id: request.id.clone(), ..change(ResourceAction::Remove, &added) };
    assert_eq!(refusal(start(&admin, "blog", &other)).code, Code::ObjectExists);

    complete(&admin, "blog", &change(ResourceAction::Rotate, &added));
    assert_eq!(current(&world, "blog").env["DATABASE_URL"], "db://login2");
    assert_eq!(admin.call(&endpoints::RESOURCES, &["blog"], &()).unwrap()[0].env["DATABASE_URL"], "db://login2");
    assert_eq!(provider.logins(), [[2]]);

    let request = change(ResourceAction::Remove, &added);
    let removed = complete(&admin, "blog", &request);
    assert!(!current(&world, "blog").env.contains_key("DATABASE_URL") && provider.logins().is_empty());
    assert_eq!(start(&admin, "blog", &request).unwrap(), removed, "also when the resource is gone");
    assert_eq!(admin.call(&endpoints::RESOURCE_OPERATIONS, &["blog"], &()).unwrap().len(), 3);

    let mut log = admin.call(&endpoints::AUDIT, &[], &()).unwrap();
    log.retain(|entry| entry.by == "token app-admin-blog" && entry.request == "POST /apps/blog/resource-operations");
    let changed: Vec<&String> = log.iter().flat_map(|entry| &entry.changed).collect();
    let expected = [
        format!("resource_operation {}", added.id),
        format!("release {}", release.id),
        format!("resource_deletion {}", added.resource),
    ];
    assert!(expected.iter().all(|entry| changed.contains(&entry)), "{changed:?}");
}

#[test]
fn rollback_through_every_door_keeps_the_credentials_that_work() {
    let world = World::new();
    let _provider = Provider::start(&world);
    world.blog(1);
    let cli = world.cli().app("blog");
    let url = || current(&world, "blog").env["DATABASE_URL"].clone();
    cli.ok("env set DATABASE_URL=db://old:x@server/app COLOUR=red");
    let earlier = current(&world, "blog");
    let resource = json!({ "external_id": "db1", "env": { "DATABASE_URL": "db://new:y@server/app" }, "apps": [] });
    send(&world.client, "PUT /providers/db/resources/r1", &resource).unwrap();
    cli.ok("env unset DATABASE_URL COLOUR");
    cli.ok("resource attach r1");

    let plan = cli.ok(&format!("rollback v{} --dry-run", earlier.version));
    assert!(plan.contains("COLOUR") && !plan.contains("DATABASE_URL"), "{plan}");
    let request =
        endpoints::NewDeployment { id: earlier.id.to_string(), deployment: os::entropy::uuid(), ..Default::default() };
    let deployment = world.client.call(&endpoints::DEPLOY, &["blog"], &request).unwrap();
    assert_eq!(world.client.call(&endpoints::DEPLOY, &["blog"], &request).unwrap().new_release, deployment.new_release);
    wait_until("the rollback ends", LIMIT, || {
        let now = world.client.call(&endpoints::DEPLOYMENT, &[deployment.id.as_str()], &()).unwrap();
        now.status.is_final().then_some(())
    });
    assert_eq!(current(&world, "blog").env, map(&[("COLOUR", "red"), ("DATABASE_URL", "db://new:y@server/app")]));

    cli.ok("env unset COLOUR");
    has(&cli.ok(&format!("rollback v{}", earlier.version)), &["credentials were rotated", "earlier values: COLOUR\n"]);
    assert_eq!(url(), "db://new:y@server/app");
    assert_eq!(current(&world, "blog").copy_of, Some(earlier.version));
    cli.ok("rollback");
    assert_eq!(current(&world, "blog").version, earlier.version - 1, "a second rollback goes further back");
    cli.ok("resource attach r1");

    // A new release may choose another login on purpose.
    let env = map(&[("DATABASE_URL", "db://reports:z@server/app")]);
    let new = NewRelease {
        env,
        deploy: false,
        ..appspec::next_release::copy(
            &world.client.call(&endpoints::APP, &["blog"], &()).unwrap(),
            Some(&current(&world, "blog")),
            "",
        )
    };
    let id = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap().id;
    let request = endpoints::NewDeployment { id: id.to_string(), ..Default::default() };
    assert_eq!(world.client.call(&endpoints::DEPLOY, &["blog"], &request).unwrap().new_release, id);
}

#[test]
fn permissions_and_input_are_checked_before_anything_starts() {
    let world = World::new();
    let provider = Provider::start(&world);
    controller::install_providers(&world.store).unwrap();
    world.app("mine");
    world.app("theirs");
    let shared = complete(&world.client, "mine", &add(Value::Null));
    let foreign = complete(&world.client, "theirs", &add(Value::Null));
    let deployer = client(&world, Role::AppDeploy, &["mine"]);
    for new in [add(Value::Null), change(ResourceAction::Rotate, &shared), change(ResourceAction::Remove, &shared)] {
        assert_eq!(refusal(start(&deployer, "mine", &new)).code, Code::Forbidden);
    }
    world.client.call(&endpoints::RESOURCE_ATTACH, &["db", shared.resource.as_str(), "theirs"], &()).unwrap();
    let in_use = refusal(start(&world.client, "mine", &change(ResourceAction::Remove, &shared)));
    assert!(in_use.message.starts_with("app theirs uses resource"), "{in_use:?}");
    let admin = client(&world, Role::AppAdmin, &["mine"]);
    let postgres = |config| NewResourceOperation { provider: "postgres".into(), ..add(config) };
    let cases = [
        (change(ResourceAction::Rotate, &shared), Code::NotFound),
        (change(ResourceAction::Remove, &shared), Code::NotFound),
        (change(ResourceAction::Remove, &foreign), Code::NotFound),
        (postgres(json!({ "fork": foreign.resource })), Code::NotFound),
        (postgres(json!({ "backup_url": "https://key:secret@s3.example.org/bucket" })), Code::Forbidden),
        (postgres(json!({ "alias": "lower" })), Code::Validation),
        (NewResourceOperation { action: ResourceAction::Rotate, ..add(Value::Null) }, Code::Validation),
        (NewResourceOperation { id: "1".into(), ..add(Value::Null) }, Code::Validation),
        (add(json!({ "text": "x".repeat(70_000) })), Code::Validation),
    ];
    for (index, (new, code)) in cases.iter().enumerate() {
        assert_eq!(refusal(start(&admin, "mine", new)).code, *code, "case {index}");
    }
    assert_eq!(refusal(admin.call(&endpoints::RESOURCE_OPERATION, &["mine", &foreign.id], &())).code, Code::NotFound);
    assert_eq!(admin.call(&endpoints::RESOURCE_OPERATIONS, &["mine"], &()).unwrap(), [shared]);
    assert_eq!(provider.logins(), [[1], [1]]);
}

#[test]
fn add_is_undone_when_it_cannot_finish() {
    let world = World::new();
    let provider = Provider::start(&world);
    let before = world.blog(1);
    let admin = client(&world, Role::AppAdmin, &["blog"]);
    let refused = failure(&admin, "blog", &add(json!({ "plan": "huge" })));
    assert!(refused.fault == Some(Fault::ProviderFailed) && refused.message.contains("no disk"), "{refused}");
    let crashed = failure(&admin, "blog", &add(json!({ "env": { "BEHAVE": "crash" } })));
    assert!(crashed.message.contains("v2 was not deployed") && crashed.advice().contains("was deleted"), "{crashed:?}");
    assert_eq!(failure(&admin, "blog", &add(json!({ "env": { "PORT": "1" } }))).code, Code::Validation);
    assert!(provider.logins().is_empty() && world.client.call(&endpoints::ALL_RESOURCES, &[], &()).unwrap().is_empty());
    assert_eq!(current(&world, "blog").id, before.id);

    provider.hold(Some("create"));
    start(&admin, "blog", &add(json!({ "password": "hunter2" }))).unwrap();
    provider.wait_holding();
    let records = world.store.select("objects/", |record| Ok(Some(record))).unwrap().0;
    assert!(records.iter().all(|record| !String::from_utf8_lossy(&record.value).contains("hunter2")));
    world.client.call(&endpoints::APP_DELETE, &["blog"], &()).unwrap();
    provider.hold(None);
    wait_until("the deleted app's resource is deleted", LIMIT, || provider.logins().is_empty().then_some(()));
}

#[test]
fn failed_rotation_leaves_both_logins_valid_and_is_continued() {
    let world = World::new();
    let provider = Provider::start(&world);
    world.app("shop");
    world.blog(1);
    let admin = client(&world, Role::AppAdmin, &["shop", "blog"]);
    let added = complete(&admin, "shop", &add(Value::Null));
    set_env(&world, "shop", map(&[("COPY", "db://login1"), ("DATABASE_URL", "db://login1")]));
    admin.call(&endpoints::RESOURCE_ATTACH, &["db", added.resource.as_str(), "blog"], &()).unwrap();
    let release = world.release("blog", &["web"], &[("COPY", "db://login1")]);
    world.ended(&world.deploy("blog", &release).unwrap());
    // Its next deployment does not finish in time.
    let timeout = |seconds| endpoints::NewApp { deploy_timeout: Some(seconds), ..Default::default() };
    let stuck = world.release("blog", &["web"], &[("BEHAVE", "never"), ("COPY", "db://login1")]);
    world.scale("blog", &release, &[("web", 0)]);
    world.ended(&world.deploy("blog", &stuck).unwrap());
    world.scale("blog", &stuck, &[("web", 1)]);
    world.client.call(&endpoints::APP_UPDATE, &["blog"], &timeout(1)).unwrap();

    provider.hold(Some("issue"));
    let rotation = start(&admin, "shop", &change(ResourceAction::Rotate, &added)).unwrap();
    for action in [ResourceAction::Rotate, ResourceAction::Remove] {
        assert_eq!(refusal(start(&admin, "shop", &change(action, &added))).code, Code::Conflict);
    }
    provider.hold(None);
    let error = ended(&admin, &rotation).error.unwrap();
    assert!(error.advice().contains("the old credentials are still valid"), "{error:?}");
    assert_eq!(provider.logins(), [[1, 2]]);

    world.client.call(&endpoints::APP_UPDATE, &["blog"], &timeout(60)).unwrap();
    world.ended(&world.deploy("blog", &release).unwrap());
    let continued = complete(&admin, "shop", &change(ResourceAction::Rotate, &added));
    assert_eq!((continued.deployments.len(), provider.logins()), (1, vec![vec![2]]));
    assert_eq!(current(&world, "shop").env, map(&[("COPY", "db://login2"), ("DATABASE_URL", "db://login2")]));
    assert_eq!(current(&world, "blog").env, map(&[("COPY", "db://login2")]));
}

#[test]
fn removal_is_finished_in_the_background_when_the_provider_refuses() {
    let world = World::new();
    let provider = Provider::start(&world);
    world.app("shop");
    let added = complete(&world.client, "shop", &add(Value::Null));
    provider.state().refuses_deletes = true;
    let error = failure(&world.client, "shop", &change(ResourceAction::Remove, &added));
    assert!(error.advice().contains("retried in the background"), "{error:?}");
    assert!(current(&world, "shop").env.is_empty());
    provider.state().refuses_deletes = false;
    world.run_loop(controller::Loop::Resources);
    assert!(provider.logins().is_empty());
}

#[test]
fn removal_describes_only_the_variables_that_it_unsets() {
    let world = World::new();
    let _provider = Provider::start(&world);
    world.app("shop");
    let added = complete(&world.client, "shop", &add(json!({ "env": { "PLAN": "small" } })));
    set_env(&world, "shop", map(&[("DATABASE_URL", "db://login1"), ("PLAN", "mine")]));
    complete(&world.client, "shop", &change(ResourceAction::Remove, &added));
    let release = current(&world, "shop");
    assert_eq!((release.description.as_str(), release.env), ("unset DATABASE_URL", map(&[("PLAN", "mine")])));
}

#[test]
fn resource_that_is_being_removed_cannot_be_attached() {
    let world = World::new();
    let _provider = Provider::start(&world);
    world.app("shop");
    world.app("late");
    let added = complete(&world.client, "shop", &add(Value::Null));
    // The removal's deployment does not finish.
    let stuck = world.release("shop", &["web"], &[("BEHAVE", "never"), ("DATABASE_URL", "db://login1")]);
    world.ended(&world.deploy("shop", &world.release("shop", &["web"], &[])).unwrap());
    world.scale("shop", &current(&world, "shop"), &[("web", 0)]);
    world.ended(&world.deploy("shop", &stuck).unwrap());
    world.scale("shop", &stuck, &[("web", 1)]);
    start(&world.client, "shop", &change(ResourceAction::Remove, &added)).unwrap();
    let error = refusal(world.client.call(&endpoints::RESOURCE_ATTACH, &["db", added.resource.as_str(), "late"], &()));
    assert!(error.message.contains("is being removed"), "{error:?}");
}

#[test]
fn operation_is_refused_during_a_deployment() {
    let world = World::new();
    let provider = Provider::start(&world);
    world.blog(1);
    world.deploy("blog", &world.release("blog", &["web"], &[("BEHAVE", "never")])).unwrap();
    assert_eq!(refusal(start(&world.client, "blog", &add(Value::Null))).fault, Some(Fault::DeploymentUnderWay));
    assert!(provider.logins().is_empty());
}

#[test]
fn add_is_listed_and_undoes_itself_when_it_is_cancelled() {
    let world = World::new();
    let provider = Provider::start(&world);
    world.blog(1);
    let before = current(&world, "blog");
    provider.hold(Some("create"));
    let operation = start(&world.client, "blog", &add(Value::Null)).unwrap();
    provider.wait_holding();
    let reader = client(&world, Role::AppRead, &["blog"]);
    let listed = reader.call(&endpoints::OPERATIONS, &["blog"], &()).unwrap();
    assert!(matches!(listed.as_slice(), [one] if one.id == operation.id && one.kind == "resource" && one.can_cancel));
    let path = ["blog", &operation.id[..8]];
    assert_eq!(refusal(reader.call(&endpoints::OPERATION_CANCEL, &path, &())).code, Code::Forbidden);
    world.client.call(&endpoints::OPERATION_CANCEL, &path, &()).unwrap();
    provider.hold(None);
    assert!(ended(&world.client, &operation).error.unwrap().message.contains("cancelled by"));
    wait_until("the provider deletes it", LIMIT, || provider.logins().is_empty().then_some(()));
    assert_eq!(current(&world, "blog").id, before.id);
    assert_eq!(refusal(world.client.call(&endpoints::OPERATION_CANCEL, &path, &())).code, Code::NotFound);
}

#[test]
fn controller_that_was_frozen_and_deposed_writes_nothing() {
    let world = World::without_controller();
    let leader = || api::cell::LEADERS.get(&world.store, &["deployer"]).unwrap().map(|row| row.value.job.to_string());
    let frozen = world.process("h1-22222222-k0");
    let provider = Provider::start(&world);
    world.blog(1);
    provider.hold(Some("create"));
    let operation = start(&world.client, "blog", &add(Value::Null)).unwrap();
    provider.wait_holding();
    frozen.signal("STOP");
    // The response waits for it, and nobody else leads, so every later write would be its own.
    provider.hold(None);
    wait_until("its lease expires", LIMIT, || leader().is_none().then_some(()));
    let rival = api::cell::Leader { job: "h1-22222222-k1".parse().unwrap() };
    let deposed_at = api::cell::LEADERS.put(&world.store, &["deployer"], &rival, None).unwrap();
    frozen.signal("CONT");
    let threads = format!("/proc/{}/task", frozen.id());
    wait_until("its operation's thread ends", LIMIT, || {
        let mut all = std::fs::read_dir(&threads).unwrap().flatten();
        let name = |thread: std::fs::DirEntry| std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
        all.all(|thread| name(thread) != "resource\n").then_some(())
    });
    let written = world.store.scan("objects/").map(Result::unwrap).filter(|row| row.revision > deposed_at);
    assert_eq!(Vec::from_iter(written.map(|row| row.key)), [""; 0]);
    api::cell::LEADERS.delete(&world.store, &["deployer"]).unwrap();
    assert_eq!(ended(&world.client, &operation).phase, OperationPhase::Complete);
    assert_eq!(provider.logins(), [[1]]);
}

#[test]
fn operations_finish_however_often_the_controller_is_killed() {
    let world = World::without_controller();
    let job = "h1-22222222-k0";
    let mut process = world.process(job);
    let provider = Provider::start(&world);
    world.blog(2);
    let admin = client(&world, Role::AppAdmin, &["blog"]);
    let mut rng = Rng::new(25);
    // Each kill comes while the provider withholds the named response, or else after a random number of writes.
    let mut survive = |new: NewResourceOperation, kills: &[Option<&'static str>]| {
        provider.hold(kills[0]);
        let operation = start(&admin, "blog", &new).unwrap();
        for (index, kill) in kills.iter().enumerate() {
            let revision = || world.store.revision("none/").unwrap();
            let due = revision() + rng.below(12);
            wait_until("the moment of the kill", LIMIT, || {
                let now = admin.call(&endpoints::RESOURCE_OPERATION, &["blog", &operation.id], &()).ok()?;
                let is_due = if kill.is_some() { provider.state().is_holding } else { revision() >= due };
                (is_due || kill.is_none() && now.phase.is_final()).then_some(())
            });
            process.kill();
            provider.hold(kills.get(index + 1).copied().flatten());
            process = world.process(job);
        }
        let operation = ended(&admin, &operation);
        assert_eq!((operation.phase, operation.deployments.len()), (OperationPhase::Complete, 1), "{operation:?}");
        let release = current(&world, "blog");
        world.wait_up("blog", &release, 2);
        (operation, release.env, provider.logins())
    };
    let (added, env, logins) = survive(add(Value::Null), &[Some("create"), None, None]);
    assert_eq!((env, logins), (map(&[("DATABASE_URL", "db://login1")]), vec![vec![1]]));
    let (_, env, logins) = survive(change(ResourceAction::Rotate, &added), &[Some("issue"), Some("revoke"), None]);
    assert_eq!((env, logins), (map(&[("DATABASE_URL", "db://login2")]), vec![vec![2]]));
    let (_, env, logins) = survive(change(ResourceAction::Rotate, &added), &[None, None, None]);
    assert_eq!((env, logins), (map(&[("DATABASE_URL", "db://login3")]), vec![vec![3]]));
    let (_, env, logins) = survive(change(ResourceAction::Remove, &added), &[Some("delete"), None]);
    assert!(env.is_empty() && logins.is_empty());
}

//! Providers: a service that creates databases, called through the host, when it works and when it fails.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use api::controller::{self as endpoints, KnownResource, NewProvider, NewResource};
use os::signal::Shutdown;
use rpc::endpoint::Endpoint;
use rpc_server::Service;
use rpc_server::serve::Listening;
use serde_json::{Value, json};
use types::access::Role;
use types::provider::Resource;
use types::{ApiError, Code, Fault};

use crate::host::PROVIDER;
use crate::permissions::{outside, token};
use crate::world::{World, refusal};

/// A provider of databases. It remembers for which of our ids it has made which.
#[derive(Default)]
pub(crate) struct Databases {
    made: Mutex<BTreeMap<String, String>>,
    /// Whether it refuses to delete any.
    is_broken: AtomicBool,
}

impl Databases {
    pub(crate) fn count(&self) -> usize {
        self.made.lock().unwrap().len()
    }
}

const MAKE: Endpoint<Value, Value> = Endpoint::post("/databases");
const REMOVE: Endpoint<(), ()> = Endpoint::delete("/databases");

pub(crate) fn databases(dir: &Path, shutdown: &Shutdown) -> (Arc<Databases>, Listening) {
    let databases = Arc::new(Databases::default());
    let service = Service::new(Arc::clone(&databases))
        .on(&MAKE, |all, call, config: Value| {
            if config["plan"] == "huge" {
                return Err(ApiError::new(Code::NoCapacity, "no disk is large enough"));
            }
            let key = call.header("idempotency-key").unwrap().to_owned();
            let mut made = all.made.lock().unwrap();
            let id = format!("db&{}", made.len());
            let id = made.entry(key).or_insert(id);
            let port = if config["plan"] == "odd" { "1" } else { "5432" };
            let name = if config["plan"] == "odd" { "1PORT" } else { "PGPORT" };
            Ok(json!({ "id": id, "env": { "PGDATABASE": id, name: port } }))
        })
        .on(&REMOVE, |all, call, ()| {
            if all.is_broken.load(Ordering::Relaxed) {
                return Err(ApiError::new(Code::Internal, "the disk is read-only"));
            }
            let id = call.query("id").unwrap();
            let mut made = all.made.lock().unwrap();
            let before = made.len();
            made.retain(|_, other| other != id);
            if made.len() < before { Ok(()) } else { Err(ApiError::not_found("database", id)) }
        });
    let listening = service.listen(&dir.join(PROVIDER), shutdown).unwrap();
    (databases, listening)
}

fn add(world: &World, id: &str, app: &str, config: Value) -> Result<Resource, rpc::CallError> {
    let new = NewResource { id: id.into(), apps: vec![app.into()], config };
    world.client.call(&endpoints::RESOURCE_CREATE, &["pg"], &new)
}

fn register(world: &World) {
    world.app("databases");
    let new = NewProvider { name: "pg".into(), url: "http://databases-web.internal/databases".into() };
    world.client.call(&endpoints::PROVIDER_CREATE, &[], &new).unwrap();
    assert_eq!(refusal(world.client.call(&endpoints::PROVIDER_CREATE, &[], &new)).code, Code::ObjectExists);
}

#[test]
fn purge_warns_of_a_resource_that_its_provider_has_not_deleted() {
    let world = World::new();
    let (databases, _listening) = databases(world.dir.path(), &world.shutdown);
    register(&world);
    for app in ["blog", "shop"] {
        world.app(app);
        add(&world, "", app, json!(null)).unwrap();
    }
    let cli = world.cli();
    cli.ok("delete blog --yes");
    assert!(!cli.run("trash purge blog --yes").stderr.contains("warning") && databases.count() == 1);

    databases.is_broken.store(true, Ordering::Relaxed);
    let output = cli.run("delete shop --yes --purge");
    assert!(output.code == 0 && output.stderr.contains("is not deleted yet") && databases.count() == 1, "{output}");
    databases.is_broken.store(false, Ordering::Relaxed);
    world.run_loop(controller::Loop::Resources);
    assert_eq!(databases.count(), 0);
}

#[test]
fn resource_is_made_once_used_and_removed() {
    let world = World::new();
    let shutdown = Shutdown::new();
    let (databases, listening) = databases(world.dir.path(), &shutdown);
    register(&world);
    world.app("blog");
    let id = "11111111-2222-3333-4444-555555555555";
    let made = add(&world, id, "blog", json!(null)).unwrap();
    assert_eq!((made.external_id.as_str(), made.env["PGPORT"].as_str()), ("db&0", "5432"));
    assert_eq!(add(&world, id, "blog", json!(null)).unwrap(), made, "the first answer was lost");
    // Its jobs may connect to what was made, and others may not.
    let links = |app| world.client.call(&endpoints::LINKS, &[app], &()).unwrap();
    assert_eq!(links("blog")[0].as_str(), "databases");
    let second = add(&world, "", "blog", json!(null)).unwrap();
    assert_eq!((databases.count(), second.external_id.as_str()), (2, "db&1"));
    let path = |one: &Resource| [one.provider.to_string(), one.id.to_string()];
    let remove = |one: &Resource| {
        let [provider, id] = path(one);
        world.client.call_query(&endpoints::RESOURCE_DELETE, &[&provider, &id], &[("purge", "1")], &())
    };
    assert_eq!(remove(&made).unwrap().env, made.env);
    assert_eq!((databases.count(), links("blog").len()), (1, 1));
    assert_eq!(refusal(remove(&made)).code, Code::NotFound);
    // Another app uses it too, until it does not.
    world.app("shop");
    let [provider, id] = path(&second);
    let shared = world.client.call(&endpoints::RESOURCE_ATTACH, &[&provider, &id, "shop"], &()).unwrap();
    assert_eq!((shared.apps.len(), links("shop").len()), (2, 1));
    world.client.call(&endpoints::RESOURCE_DETACH, &[&provider, &id, "blog"], &()).unwrap();
    assert!(links("blog").is_empty() && world.client.call(&endpoints::RESOURCES, &["blog"], &()).unwrap().is_empty());
    // What only a deleted app used goes with it.
    let used = refusal(world.client.call(&endpoints::PROVIDER_DELETE, &["pg"], &()));
    assert_eq!((used.code, used.fault), (Code::Conflict, Some(Fault::ProviderInUse)));
    assert_eq!(world.purge("shop").resources, 1);
    assert_eq!(databases.count(), 0);
    world.client.call(&endpoints::PROVIDER_DELETE, &["pg"], &()).unwrap();
    shutdown.ask();
    listening.finish();
}

#[test]
fn provider_that_fails_leaves_nothing() {
    let world = World::new();
    let shutdown = Shutdown::new();
    let (databases, listening) = databases(world.dir.path(), &shutdown);
    register(&world);
    world.app("blog");
    let huge = refusal(add(&world, "", "blog", json!({ "plan": "huge" })));
    assert_eq!(
        (huge.fault, huge.message.as_str()),
        (Some(Fault::ProviderFailed), "provider pg failed: no disk is large enough")
    );
    let odd = refusal(add(&world, "", "blog", json!({ "plan": "odd" })));
    assert!(odd.message.contains("its response cannot be used: env name \"1PORT\""), "{odd}");
    assert_eq!(databases.count(), 0, "what nobody can use is removed");
    assert_eq!(refusal(add(&world, "", "nobody", json!(null))).code, Code::NotFound);
    let new = NewProvider { name: "gone".into(), url: "http://gone-web.internal:80".into() };
    world.client.call(&endpoints::PROVIDER_CREATE, &[], &new).unwrap();
    let new = NewResource { apps: vec!["blog".into()], ..NewResource::default() };
    let gone = refusal(world.client.call(&endpoints::RESOURCE_CREATE, &["gone"], &new));
    assert_eq!(gone.message, "provider gone failed: service gone-web has no job that is up");
    for url in
        ["http://127.0.0.1:80/", "http://169.254.169.254/latest", "https://db.internal", "http://db.example.com/", "x"]
    {
        let new = NewProvider { name: "bad".into(), url: url.into() };
        assert_eq!(refusal(world.client.call(&endpoints::PROVIDER_CREATE, &[], &new)).code, Code::Validation, "{url}");
    }
    shutdown.ask();
    listening.finish();
}

#[test]
fn resources_are_for_those_who_have_the_app() {
    let world = World::new();
    register(&world);
    for app in ["mine", "theirs"] {
        world.app(app);
        let known = KnownResource {
            external_id: format!("old-{app}"),
            env: crate::world::map(&[("PGPASSWORD", "s3cret")]),
            apps: vec![app.into()],
        };
        world.client.call(&endpoints::RESOURCE_SET, &["pg", app], &known).unwrap();
    }
    let client = |role| outside(world.dir.path(), &token(&world, &format!("{role}"), role, &["mine"]));
    let reader = client(Role::AppRead);
    let seen = reader.call(&endpoints::ALL_RESOURCES, &[], &()).unwrap();
    assert_eq!((seen.len(), seen[0].env["PGPASSWORD"].as_str()), (1, "[hidden]"));
    let deployer = client(Role::AppDeploy);
    assert_eq!(deployer.call(&endpoints::RESOURCES, &["mine"], &()).unwrap()[0].env["PGPASSWORD"], "s3cret");
    let admin = client(Role::AppAdmin);
    let taken = |result: Result<Resource, rpc::CallError>| refusal(result).code;
    assert_eq!(taken(admin.call(&endpoints::RESOURCE, &["pg", "theirs"], &())), Code::NotFound);
    assert_eq!(taken(admin.call(&endpoints::RESOURCE_DELETE, &["pg", "theirs"], &())), Code::NotFound);
    assert_eq!(taken(admin.call(&endpoints::RESOURCE_ATTACH, &["pg", "mine", "theirs"], &())), Code::NotFound);
    assert_eq!(taken(deployer.call(&endpoints::RESOURCE_DELETE, &["pg", "mine"], &())), Code::Forbidden);
}

#[test]
fn own_provider_called_mysql_keeps_its_name_before_and_after_an_upgrade() {
    for is_added_first in [true, false] {
        let world = World::new();
        let own = |name: &str| NewProvider { name: name.into(), url: "http://own-web.internal/".into() };
        if !is_added_first {
            controller::install_providers(&world.store).unwrap();
        }
        let added = world.client.call(&endpoints::PROVIDER_CREATE, &[], &own("mysql")).unwrap();
        controller::install_providers(&world.store).unwrap();
        let all = world.client.call(&endpoints::PROVIDERS, &[], &()).unwrap();
        let names = Vec::from_iter(all.iter().map(|one| one.name.as_str()));
        assert_eq!(names, ["mysql", "postgres", "redis", "slipway-mysql"]);
        assert_eq!(all[0], added);
        assert_eq!(all[3].built_in(), Some(types::datastore::Kind::Mysql));
        for taken in names {
            assert_eq!(
                refusal(world.client.call(&endpoints::PROVIDER_CREATE, &[], &own(taken))).code,
                Code::ObjectExists
            );
        }
    }
}

#[test]
fn end_of_a_preview_deletes_its_resource_or_warns() {
    let world = World::new();
    let (databases, _listening) = databases(world.dir.path(), &world.shutdown);
    register(&world);
    world.app("blog");
    crate::backups::ask(&world, http1::Method::Put, "/apps/blog/preview-settings", json!({}));
    for is_broken in [false, true] {
        let preview = crate::previews::prepared(&world, "blog", "fix", None);
        add(&world, "", preview.id.as_str(), json!(null)).unwrap();
        databases.is_broken.store(is_broken, Ordering::Relaxed);
        let ended = world.client.call(&endpoints::PREVIEW_DELETE, &["blog", preview.id.as_str()], &()).unwrap();
        assert_eq!([databases.count(), ended.warnings.len()], [usize::from(is_broken); 2], "{ended:?}");
    }
}

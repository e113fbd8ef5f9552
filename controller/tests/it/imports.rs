//! Imports by an app-admin: complete, rejected, without the client, and with a killed controller.

use std::io::Write as _;
use std::os::unix::net::UnixStream;

use api::controller::{self as endpoints, ImportPart, ImportState, NewImport, OUTSIDE};
use api::objects::{IMPORTS, PUSHED, PushedLayer, STACK_LAYERS};
use rpc::Client;
use serde_json::{Value, json};
use testkit::wait_until;
use types::Code;
use types::access::Role;
use types::app::DeploymentStatus;

use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, digest, refusal};

fn admin(world: &World) -> Client {
    outside(world.dir.path(), &token(world, "mover", Role::AppAdmin, &[]))
}

/// The import of `shop`, exported as `blog`, with further routes.
pub(crate) fn shop(routes: usize) -> NewImport {
    let routes: Vec<Value> = (0..routes)
        .map(|number| json!({ "domain": format!("r{number}.example.com"), "service": "blog-web" }))
        .collect();
    let request = json!({
        "id": os::entropy::uuid(),
        "app": { "name": "shop" },
        "service_prefix": "blog",
        "release": { "env": { "TOKEN": "s3cret" }, "deploy": true },
        "routes": routes,
    });
    serde_json::from_value(request).unwrap()
}

/// The same, with two `web` jobs, a task and an autoscaling rule.
fn running_shop(world: &World, routes: usize) -> NewImport {
    world.app("source");
    let source = world.release("source", &["web"], &[]);
    // These records stand for an upload, since the test has no blob store.
    let upload = PushedLayer { by: "token mover".into(), apps: [].into(), bytes: 1, proved: true, until_ms: None };
    for layer in [digest('a'), digest('b')] {
        STACK_LAYERS.put(&world.store, &[layer.as_str()], &(), None).unwrap();
        PUSHED.put(&world.store, &[layer.as_str(), "all"], &upload, None).unwrap();
    }
    let mut request = json!(shop(routes));
    request["artifacts"] = json!([{ "type": "slug", "layers": [digest('a'), digest('b')] }]);
    request["release"]["processes"] = json!(source.processes);
    request["scale"] = json!({ "new_processes": { "web": 2 } });
    request["autoscale"] = json!({ "web": { "min": 2, "max": 3, "cpu_percent": 70 } });
    request["tasks"] = json!({ "report": { "args": ["true"], "parts": 1, "parallel": 1 } });
    serde_json::from_value(request).unwrap()
}

fn route_count(client: &Client) -> usize {
    client.call(&endpoints::ROUTES, &["shop"], &()).map_or(0, |routes| routes.len())
}

fn is_absent(client: &Client) -> bool {
    client.call(&endpoints::APP, &["shop"], &()).is_err_and(|error| error.is_not_found())
}

#[test]
fn import_creates_every_part_and_warns_about_skipped_ones() {
    let world = World::new();
    let admin = admin(&world);
    let mut new = running_shop(&world, 2);
    new.routes[1].domain = "source.example.org".into();
    new.links = vec!["source".parse().unwrap(), "absent".parse().unwrap()];
    let imported = admin.call(&endpoints::IMPORT, &[], &new).unwrap();
    let skipped: Vec<_> = imported.warnings.iter().map(|warning| (warning.part, warning.name.as_str())).collect();
    assert_eq!(skipped, [(ImportPart::Link, "absent"), (ImportPart::Route, "source.example.org")]);
    let deployment =
        admin.call(&endpoints::DEPLOYMENT, &[imported.deployment.as_ref().unwrap().as_str()], &()).unwrap();
    assert_eq!(world.ended(&deployment).status, DeploymentStatus::Complete);
    let release = admin.call(&endpoints::APP_RELEASE, &["shop"], &()).unwrap();
    world.wait_up("shop", &release, 2);
    assert_eq!(release.env["TOKEN"], "s3cret");
    let routes = admin.call(&endpoints::ROUTES, &["shop"], &()).unwrap();
    assert_eq!(routes.iter().map(|route| route.service.as_str()).collect::<Vec<_>>(), ["shop-web"; 2]);
    assert_eq!(admin.call(&endpoints::LINKS, &["shop"], &()).unwrap(), new.links[..1]);
    assert_eq!(admin.call(&endpoints::TASKS, &["shop"], &()).unwrap().len(), 1);
    assert_eq!(admin.call(&endpoints::APP, &["shop"], &()).unwrap().autoscale, new.autoscale);

    assert_eq!(admin.call(&endpoints::IMPORT, &[], &new).unwrap(), imported);
    assert_eq!(refusal(world.client.call(&endpoints::IMPORT, &[], &new)).code, Code::ObjectExists);
    let audit = world.client.call(&endpoints::AUDIT, &[], &()).unwrap();
    let entry = audit.iter().find(|entry| entry.changed == [format!("app_import {}", new.id)]).unwrap();
    assert_eq!((entry.by.as_str(), entry.request.as_str()), ("token mover", "POST /imports"));
    let stored = world.store.select("objects/", |record| Ok(Some(record))).unwrap().0;
    assert!(!stored.iter().any(|record| String::from_utf8_lossy(&record.value).contains("s3cret")));
}

#[test]
fn release_without_deploy_becomes_current_and_starts_nothing() {
    let world = World::new();
    let mut new = running_shop(&world, 0);
    new.release.as_mut().unwrap().deploy = false;
    new.scale = None;
    new.autoscale.clear();
    assert_eq!(admin(&world).call(&endpoints::IMPORT, &[], &new).unwrap().deployment, None);
    assert_eq!(world.client.call(&endpoints::APP_RELEASE, &["shop"], &()).unwrap().version, 1);
    assert!(world.client.call(&endpoints::FORMATIONS, &["shop"], &()).unwrap().is_empty());
}

#[test]
fn rejected_import_leaves_no_app() {
    let world = World::new();
    let admin = admin(&world);
    let new = running_shop(&world, 1);
    let limited = outside(world.dir.path(), &token(&world, "limited", Role::AppAdmin, &["source"]));
    assert!(refusal(limited.call(&endpoints::IMPORT, &[], &new)).message.contains("token limited"));
    let mut privileged = new.clone();
    privileged.release.as_mut().unwrap().processes.values_mut().for_each(|spec| spec.host_network = true);
    let mut unknown_type = new.clone();
    unknown_type.scale.as_mut().unwrap().new_processes.insert("absent".parse().unwrap(), 1);
    for (request, cause) in [(privileged, "host_network"), (unknown_type, "absent")] {
        let error = refusal(admin.call(&endpoints::IMPORT, &[], &request));
        assert!(error.message.contains(cause), "{error}");
        assert!(is_absent(&admin));
    }
    assert_eq!(admin.call(&endpoints::IMPORT, &[], &new).unwrap().warnings, []);
}

#[test]
fn import_completes_after_the_client_disconnects() {
    let world = World::new();
    let secret = token(&world, "mover", Role::AppAdmin, &[]);
    let body = json!(running_shop(&world, 60)).to_string();
    let mut socket = UnixStream::connect(api::paths::sockets_here(world.dir.path(), OUTSIDE).remove(0)).unwrap();
    let head = format!("POST /imports HTTP/1.1\r\nHost: api\r\nAuthorization: Bearer {secret}\r\n");
    write!(socket, "{head}Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    wait_until("the app exists", LIMIT, || (route_count(&world.client) > 0).then_some(()));
    drop(socket);
    let release =
        wait_until("it is deployed", LIMIT, || world.client.call(&endpoints::APP_RELEASE, &["shop"], &()).ok());
    world.wait_up("shop", &release, 2);
    assert_eq!(route_count(&world.client), 61);
}

#[test]
fn import_of_a_killed_controller_is_rolled_back_and_can_be_repeated() {
    let mut world = World::without_controller();
    let mut first = world.process("h1-00000000-c1");
    let admin = admin(&world);
    let mut new = shop(500);
    std::thread::scope(|scope| {
        let request = scope.spawn(|| admin.call(&endpoints::IMPORT, &[], &new).is_ok());
        wait_until("some routes exist", LIMIT, || (route_count(&world.client) > 1).then_some(()));
        first.kill();
        assert!(!request.join().unwrap());
    });
    assert_eq!(IMPORTS.get(&world.store, &[&new.id]).unwrap().unwrap().value.state, ImportState::Running);
    world.controller("h1-00000000-c2");
    wait_until("the rollback ends", LIMIT * 2, || {
        IMPORTS.get(&world.store, &[&new.id]).unwrap().is_none().then_some(())
    });
    assert!(is_absent(&admin));
    assert!(world.client.call(&endpoints::ALL_ROUTES, &[], &()).unwrap().is_empty());
    new.routes.truncate(3);
    assert_eq!(admin.call(&endpoints::IMPORT, &[], &new).unwrap().warnings, []);
    assert_eq!(route_count(&admin), 4);
}

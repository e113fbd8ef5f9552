//! Protected apps: no token destroys their data without a person's confirmation.

use api::backup_tables::SETTINGS;
use api::controller::{self as endpoints, Confirmation, Protection};
use api::objects::LATEST;
use rpc::Client;
use serde_json::{Value, json};
use types::access::Role;
use types::{ApiError, Code, Fault};

use crate::people::{self, join, log_in, send};
use crate::permissions::{outside, token};
use crate::world::{World, refusal};

fn protect(by: &Client, app: &str, protected: bool) -> Result<(), ApiError> {
    Ok(by.call(&endpoints::PROTECTION_SET, &[app], &Protection { protected }).map(drop)?)
}

fn needs_confirmation<T>(result: Result<T, ApiError>) -> bool {
    result.is_err_and(|error| testkit::codes::record(error.fault()) == Fault::ConfirmationRequired)
}

fn furnish(world: &World) {
    let backups =
        json!({ "destination": {}, "shown": "", "schedule": {}, "history": "", "ancestors": [], "read_only": false });
    SETTINGS.put(&world.store, &[LATEST], &serde_json::from_value(backups).unwrap(), None).unwrap();
    send(&world.client, "POST /providers", &json!({ "name": "pg", "url": "http://shop-web.internal/databases" }))
        .unwrap();
    send(
        &world.client,
        "PUT /providers/pg/resources/r1",
        &json!({ "external_id": "db1", "env": {}, "apps": ["blog"] }),
    )
    .unwrap();
}

/// The requests that destroy data of `blog` or a copy of it, or that lead to a person or to root.
fn destructive() -> Vec<(&'static str, Value)> {
    let oidc = json!({ "issuer": "https://id.example.org", "client_id": "a", "client_secret": "b", "rules": [{ "users": "a@example.org", "role": "cluster-admin" }] });
    let without_body = [
        "DELETE /apps/blog/volumes/data",
        "DELETE /apps/blog/volumes/data?purge=1",
        "DELETE /apps/blog/volumes/data/snapshots/first",
        "DELETE /apps/blog/volumes/data/standby",
        "PUT /apps/blog/volumes/data/decommission",
        "POST /apps/blog/volumes/data/promote?accept_loss=1",
        "DELETE /providers/pg/resources/r1?purge=1",
        "DELETE /providers/pg/resources/r1/apps/blog",
        "DELETE /providers/pg",
        "DELETE /backups",
        "POST /invitations",
    ];
    let mut all = vec![
        ("PUT /apps/blog/protection", json!({ "protected": false })),
        ("PUT /apps/blog/volumes/data", json!({ "from": "data@first", "replace": true })),
        ("POST /apps/blog/volumes/data/restore", json!({})),
        ("POST /apps/blog/resource-operations", json!({ "action": "remove", "provider": "pg", "resource": "r1" })),
        ("POST /users", json!({ "name": "friend", "role": "app-admin" })),
        ("PUT /oidc", oidc),
        ("PUT /providers/pg/resources/alias", json!({ "external_id": "db1", "env": {}, "apps": [] })),
        ("POST /apps/slipway-dashboard/jobs", json!({ "args": ["sh"] })),
    ];
    all.extend(without_body.map(|request| (request, Value::Null)));
    all.extend([("DELETE /apps/blog?purge=1", Value::Null)]);
    all
}

#[test]
fn no_token_of_any_role_destroys_a_protected_app() {
    let world = &people::world(&["blog", "shop"]);
    furnish(world);
    let owned = log_in(world, &join(world, "kim", Role::ClusterAdmin, &[]).browser);
    let tokens = Role::ALL.map(|role| outside(world.dir.path(), &token(world, role.as_str(), role, &[])));
    let session = crate::sessions::sign_in(world, &tokens[4]).unwrap();
    protect(&tokens[3], "blog", true).unwrap();

    for (request, body) in destructive() {
        for client in [&tokens[4], &owned, &session] {
            let result = send(client, request, &body);
            assert!(needs_confirmation(result.clone()), "{request}: {result:?}");
        }
        for client in &tokens[..4] {
            let result = send(client, request, &body);
            assert!(
                result.as_ref().is_err_and(|error| matches!(error.code, Code::Forbidden | Code::NotFound))
                    || needs_confirmation(result),
                "{request}"
            );
        }
    }
    // No route at all removes the app, its resource or its protection.
    for entry in endpoints::TABLE.iter().filter(|entry| entry.method != "get") {
        let path =
            entry.path.replace(":app", "blog").replace(":provider", "pg").replace(":resource", "r1").replace(':', "");
        let _ = send(&tokens[4], &format!("{} {path}", entry.method), &json!({}));
        let is_whole = world.client.call(&endpoints::APP, &["blog"], &()).is_ok_and(|app| app.protected)
            && world
                .client
                .call(&endpoints::RESOURCES, &["blog"], &())
                .unwrap()
                .iter()
                .any(|resource| resource.external_id == "db1");
        assert!(is_whole, "{} {path}", entry.method);
    }

    protect(&world.client, "blog", false).unwrap();
    for (request, body) in destructive() {
        assert!(!needs_confirmation(send(&tokens[4], request, &body)), "{request}");
    }
}

#[test]
fn confirmation_by_an_admin_in_a_browser_admits_one_request_of_one_token() {
    let world = &people::world(&["blog", "shop"]);
    let [admin, deployer, stranger] =
        [("kim", Role::AppAdmin, "blog"), ("lee", Role::AppDeploy, "blog"), ("max", Role::AppAdmin, "shop")]
            .map(|(name, role, app)| join(world, name, role, &[app]).browser);
    let [asking, other] =
        ["asking", "other"].map(|name| outside(world.dir.path(), &token(world, name, Role::AppAdmin, &["blog"])));
    protect(&asking, "blog", true).unwrap();
    let delete = |client, query| send(client, &format!("DELETE /apps/blog{query}"), &Value::Null);
    let error = delete(&asking, "").unwrap_err();
    let (_, id) = Confirmation::link_in(&error).unwrap();

    for client in
        [&asking, &log_in(world, &admin), &crate::sessions::sign_in(world, &asking).unwrap(), &deployer, &stranger]
    {
        assert!(matches!(refusal(client.call(&endpoints::CONFIRM, &[id], &())).code, Code::Forbidden | Code::NotFound));
    }
    assert!(needs_confirmation(delete(&asking, "")));
    assert_eq!(admin.call(&endpoints::CONFIRM, &[id], &()).unwrap().action, "delete app blog");
    assert!(needs_confirmation(delete(&other, "")) && needs_confirmation(delete(&asking, "?purge=1")));
    delete(&asking, "").unwrap();

    // The trash keeps the protection.
    let entry = world.client.call(&endpoints::TRASH, &[], &()).unwrap().remove(0).id;
    assert!(needs_confirmation(send(&asking, &format!("DELETE /trash/{entry}"), &Value::Null)));
    send(&world.client, &format!("DELETE /trash/{entry}"), &Value::Null).unwrap();
}

#[test]
fn dump_is_recorded_and_its_load_needs_the_confirmation() {
    let world = &people::world(&["blog"]);
    controller::install_providers(&world.store).unwrap();
    let new = endpoints::NewResource { apps: vec!["blog".into()], ..Default::default() };
    let id = world.client.call(&endpoints::RESOURCE_CREATE, &["redis"], &new).unwrap().id;
    let [deployer, admin] = [Role::AppDeploy, Role::AppAdmin]
        .map(|role| outside(world.dir.path(), &token(world, role.as_str(), role, &["blog"])));
    let request = format!("POST /providers/redis/resources/{id}/datastore/tool?before_load=1");
    send(&deployer, &request, &json!("summary")).unwrap();
    protect(&world.client, "blog", true).unwrap();
    assert!(needs_confirmation(send(&deployer, &request, &json!("summary"))));
    send(&deployer, &request.replace("before_load", "before_dump"), &json!("summary")).unwrap();
    let log = admin.call_query(&endpoints::AUDIT, &[], &[("app", "blog")], &()).unwrap();
    let newest = Vec::from_iter(log.iter().take(2).map(|entry| entry.action.as_str()));
    assert_eq!(newest, ["exported a dump of the database of blog", "protected blog"]);
    let refused = world.client.call(&endpoints::AUDIT, &[], &()).unwrap().remove(1);
    assert!(refused.action.starts_with("was refused POST") && refused.refused.unwrap().contains("blog is protected"));
}

fn join_project(by: &Client, app: &str) {
    send(by, &format!("POST /apps/{app}/meta"), &json!({ "change": { types::compose::META_PROJECT: "site" } }))
        .unwrap();
}

#[test]
fn admin_of_one_service_confirms_nothing_for_the_others() {
    let world = &people::world(&["blog", "own"]);
    let asking = outside(world.dir.path(), &token(world, "asking", Role::ClusterAdmin, &[]));
    let [of_one, of_all] = [("kim", &["own"][..]), ("lee", &["own", "blog"])]
        .map(|(name, apps)| join(world, name, Role::AppAdmin, apps).browser);
    join_project(&asking, "blog");
    protect(&asking, "blog", true).unwrap();
    join_project(&asking, "own");
    assert!(world.client.call(&endpoints::APP, &["own"], &()).unwrap().protected, "it stays so in the trash");

    let error = protect(&asking, "own", false).unwrap_err();
    let (_, id) = Confirmation::link_in(&error).unwrap();
    assert!(of_one.call(&endpoints::CONFIRM, &[id], &()).is_err());
    of_all.call(&endpoints::CONFIRM, &[id], &()).unwrap();
    protect(&asking, "own", false).unwrap();
}

#[test]
fn resource_leaves_the_trash_for_another_app_only_with_a_confirmation() {
    let world = &people::world(&["blog", "shop", "scratch"]);
    furnish(world);
    let admin = outside(world.dir.path(), &token(world, "admin", Role::AppAdmin, &[]));
    protect(&admin, "blog", true).unwrap();
    send(&world.client, "DELETE /providers/pg/resources/r1", &Value::Null).unwrap();
    let undelete = format!("POST /trash/{}/undelete", admin.call(&endpoints::TRASH, &[], &()).unwrap()[0].id);
    assert!(needs_confirmation(send(&admin, &undelete, &json!({ "app": "scratch" }))));
    send(&admin, &undelete, &json!({ "app": "blog" })).unwrap();
}

#[test]
fn host_port_needs_the_role_of_a_tcp_route_where_that_rule_is_on() {
    let world = &people::world(&["blog"]);
    let deployer = outside(world.dir.path(), &token(world, "ci", Role::AppDeploy, &["blog"]));
    let release = |client, port: u16| {
        let ports = json!([{ "port": 8080, "proto": "tcp", "host_port": port }]);
        send(client, "POST /releases", &json!({ "app_id": "blog", "processes": { "web": { "ports": ports } } }))
    };
    let rule = |restricted: bool| {
        send(&world.client, "PUT /network/host-ports", &json!({ "restricted": restricted })).unwrap()
    };
    rule(true);
    assert_eq!(release(&deployer, 9_100).unwrap_err().code, Code::Forbidden);
    release(&world.client, 9_100).unwrap();
    rule(false);
    release(&deployer, 9_101).unwrap();
}

#[test]
fn restore_that_was_staged_before_an_app_was_protected_needs_the_confirmation() {
    let world = &people::world(&[]);
    let admin = outside(world.dir.path(), &token(world, "admin", Role::ClusterAdmin, &[]));
    let head = crate::backups::Backup::read(crate::backups::download(world)).index.head;
    admin.call(&endpoints::RESTORE_BEGIN, &[], &head).unwrap();
    world.app("blog");
    protect(&world.client, "blog", true).unwrap();
    let end = |by: &Client| by.call(&endpoints::RESTORE_END, &[&head.id], &()).map_err(ApiError::from);
    assert!(needs_confirmation(end(&admin)));
    end(&world.client).unwrap();
}

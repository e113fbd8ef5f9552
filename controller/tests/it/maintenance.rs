//! Maintenance mode for all routes of an app.

use std::collections::BTreeSet;

use api::controller::{self as endpoints, MaintenanceMode, NewRoute};
use api::objects::ROUTES;
use rpc::{CallError, Client};
use types::access::Role;
use types::route::Route;
use types::{Code, Fault};

use crate::permissions::{outside, token};
use crate::world::{World, refusal};

fn set(client: &Client, app: &str, enabled: bool) -> Result<Vec<Route>, CallError> {
    client.call(&endpoints::MAINTENANCE_SET, &[app], &MaintenanceMode { enabled })
}

fn add_route(world: &World, domain: &str) {
    let new = NewRoute { domain: domain.into(), ..NewRoute::default() };
    world.client.call(&endpoints::ROUTE_CREATE, &["shop"], &new).unwrap();
}

/// The number of routes in maintenance mode, and the revisions that wrote them.
fn closed(world: &World) -> (usize, BTreeSet<u64>) {
    let mut rows = ROUTES.select(&world.store, Some).unwrap();
    rows.retain(|row| row.value.policy.maintenance);
    (rows.len(), rows.iter().map(|row| row.revision).collect())
}

#[test]
fn app_admin_switches_all_routes_in_one_transaction() {
    let world = World::new();
    world.app("shop");
    world.app("other");
    let admin = outside(world.dir.path(), &token(&world, "admin", Role::AppAdmin, &["shop"]));
    let deployer = outside(world.dir.path(), &token(&world, "deployer", Role::AppDeploy, &["shop"]));
    assert_eq!(refusal(set(&deployer, "shop", true)).code, Code::Forbidden);
    assert_eq!(refusal(set(&admin, "other", true)).code, Code::NotFound);
    let mut count = 1;
    // The most routes with an event each, the most in one transaction, and one more.
    for (routes, transactions) in [(60, 1), (120, 1), (121, 2)] {
        (count..routes).for_each(|number| add_route(&world, &format!("n{number}.shop.test")));
        count = routes;
        let returned = set(&admin, "shop", true).unwrap();
        assert!(returned.len() == routes && returned.iter().all(|route| route.policy.maintenance));
        let after = closed(&world);
        assert_eq!((after.0, after.1.len()), (routes, transactions));
        set(&admin, "shop", true).unwrap();
        assert_eq!(closed(&world), after, "a repeated request writes nothing");
        set(&admin, "shop", false).unwrap();
        assert_eq!(closed(&world).0, 0);
    }
    let log = admin.call(&endpoints::AUDIT, &[], &()).unwrap();
    assert_eq!((log[0].by.as_str(), log[0].request.as_str()), ("token admin", "PUT /apps/shop/maintenance"));
}

#[test]
fn routes_with_large_error_pages_fit_into_one_transaction() {
    let world = World::new();
    world.app("shop");
    for number in 0..16 {
        let mut policy = types::route::Policy::default();
        policy.pages.insert("maintenance".into(), "x".repeat(63_000));
        let new = NewRoute { domain: format!("n{number}.shop.test"), policy: Some(policy), ..NewRoute::default() };
        world.client.call(&endpoints::ROUTE_CREATE, &["shop"], &new).unwrap();
    }
    set(&world.client, "shop", true).unwrap();
    let (count, revisions) = closed(&world);
    assert_eq!((count, revisions.len()), (17, 1));
}

#[test]
fn one_refused_route_leaves_all_routes_unchanged() {
    let world = World::new();
    world.app("shop");
    add_route(&world, types::route::ANY_HOST);
    let admin = outside(world.dir.path(), &token(&world, "admin", Role::AppAdmin, &["shop"]));
    assert_eq!(refusal(set(&admin, "shop", true)).code, Code::Forbidden);
    assert_eq!(closed(&world).0, 0);
    for route in set(&world.client, "shop", true).unwrap() {
        world.client.call(&endpoints::ROUTE_DELETE, &["shop", "http", route.id.as_str()], &()).unwrap();
    }
    assert_eq!(refusal(set(&admin, "shop", true)).fault, Some(Fault::RouteNotFound));
}

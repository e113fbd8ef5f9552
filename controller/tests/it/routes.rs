//! TCP routes, policies, certificates, and isolation between tenants.

use std::time::Duration;

use api::acme::{ORDERS, Order};
use api::certificates::CERTIFICATES;
use api::controller::{self as endpoints, DomainMigration, NewRelease};
use os::clock::WallTime;
use rpc::{CallError, Client, Endpoint};
use serde_json::{Value, json};
use testkit::wait_until;
use types::access::Role;
use types::route::{Policy, Route};
use types::{Code, Fault};

use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, refusal};

fn add(client: &Client, app: &str, body: Value) -> Result<Route, CallError> {
    client.call(&Endpoint::post("/apps/:app/routes"), &[app], &body)
}

fn put(client: &Client, route: &Route, body: Value) -> Result<Route, CallError> {
    let id = [route.kind.as_str(), route.id.as_str()];
    client.call(&Endpoint::put("/apps/blog/routes/:type/:route"), &id, &body)
}

/// Two apps, and who administers `blog` alone.
fn tenants() -> (World, Client) {
    let world = World::new();
    world.app("blog");
    world.app("shop");
    let tenant = outside(world.dir.path(), &token(&world, "tenant", Role::AppAdmin, &["blog"]));
    (world, tenant)
}

/// A certificate and its key, valid for an hour from then.
pub(crate) fn certificate(name: &str, from: WallTime) -> (String, String) {
    let key = trust::Secret::new().unwrap();
    (key.self_signed(&[name], from, Duration::from_secs(3_600)).unwrap(), key.pem())
}

#[test]
fn port_of_a_tcp_route_is_nobody_elses() {
    let (world, tenant) = tenants();
    let publish = |port| {
        let mut like = world.release("shop", &["web"], &[]);
        like.processes.values_mut().for_each(|spec| spec.ports[0].host_port = Some(port));
        let artifacts = like.artifacts.iter().map(ToString::to_string).collect();
        let new = NewRelease { app_id: "shop".into(), artifacts, processes: like.processes, ..NewRelease::default() };
        world.client.call(&endpoints::RELEASE_CREATE, &[], &new)
    };
    world.ended(&world.deploy("shop", &publish(3001).unwrap()).unwrap());
    let later = publish(3002).unwrap();
    let tcp = |client: &Client, port: u16| add(client, "blog", json!({"type": "tcp", "port": port}));
    let first = tcp(&tenant, 0).unwrap();
    assert_eq!([first.port, tcp(&tenant, 0).unwrap().port, tcp(&tenant, 3500).unwrap().port], [3000, 3002, 3500]);
    for port in [80, 443, 2222, 8443, 7401, 3000, 3001] {
        assert_eq!(refusal(tcp(&world.client, port)).code, Code::Conflict, "{port}");
    }
    assert_eq!(refusal(publish(3000)).code, Code::Conflict);
    assert_eq!(refusal(world.deploy("shop", &later)).code, Code::Conflict);
    assert_eq!(refusal(tcp(&tenant, 5432)).code, Code::Forbidden);
    tcp(&world.client, 5432).unwrap();
    for body in [json!({"port": 3009}), json!({"sticky": true}), json!({"policy": {"compress": true}})] {
        assert_eq!(refusal(put(&tenant, &first, body)).code, Code::Validation);
    }
    tenant.call(&endpoints::ROUTE_DELETE, &["blog", "tcp", first.id.as_str()], &()).unwrap();
    assert_eq!(tcp(&tenant, 0).unwrap().port, 3000);
    assert_eq!(std::iter::from_fn(|| tcp(&tenant, 0).ok()).count(), 16, "twenty for one app");
}

#[test]
fn tenant_gets_no_requests_of_another() {
    let (world, tenant) = tenants();
    let taken = |body| assert_eq!(refusal(add(&tenant, "blog", body)).code, Fault::RouteTaken.entry().kind);
    taken(json!({"domain": "shop.example.org", "path": "/login"}));
    assert_eq!(refusal(add(&tenant, "blog", json!({"domain": "*"}))).code, Code::Forbidden);
    let any = add(&world.client, "blog", json!({"domain": "*"})).unwrap();
    assert_eq!(refusal(put(&tenant, &any, json!({}))).code, Code::Forbidden);

    // Nor by a path that waits for the next owner of its domain, ...
    world.app("gone");
    add(&world.client, "shop", json!({"domain": "gone.example.org", "path": "/login"})).unwrap();
    world.client.call(&endpoints::APP_DELETE, &["gone"], &()).unwrap();
    taken(json!({"domain": "gone.example.org"}));

    // ... or for the next domain of the cluster.
    add(&world.client, "shop", json!({"domain": "blog.example.net"})).unwrap();
    add(&tenant, "blog", json!({"domain": "blog.example.org", "path": "/login"})).unwrap();
    add(&tenant, "blog", json!({"domain": "www.example.org", "sticky": true, "policy": {"rate": 5}})).unwrap();
    let new = DomainMigration { domain: "example.net".into(), ..DomainMigration::default() };
    world.client.call(&endpoints::DOMAIN_SET, &[], &new).unwrap();
    let routes = tenant.call(&endpoints::ROUTES, &["blog"], &()).unwrap();
    let twins = routes.iter().filter(|route| route.domain.ends_with(".net"));
    let twins: Vec<_> = twins.map(|route| (route.domain.as_str(), route.sticky, route.policy.rate)).collect();
    assert_eq!(twins, [("www.example.net", true, Some(5))]);
}

#[test]
fn policy_is_checked_and_kept_by_those_who_know_none() {
    let (world, tenant) = tenants();
    world.app("blog-x");
    add(&world.client, "blog-x", json!({"domain": "x.org"})).unwrap();
    let policy = json!({"rate": 5, "weights": {"blog-next": 10}});
    let route = add(&tenant, "blog", json!({"domain": "a.org", "policy": policy})).unwrap();
    assert!(route.drain_backends);
    for (policy, said) in [
        (json!({"rat": 5}), "no setting rat"),
        (json!({"rate": 0}), "policy.rate"),
        (json!({"weights": {"shop-web": 10}}), "policy.weights"),
        (json!({"weights": {"blog-x-web": 10}}), "belongs to app blog-x"),
        (json!({"pages": {"503": "\u{1}".repeat(60_000)}}), "as JSON"),
    ] {
        let error = refusal(put(&tenant, &route, json!({"policy": policy})));
        assert!(error.message.contains(said), "{error}");
    }
    assert_eq!(json!(put(&tenant, &route, json!({"sticky": true})).unwrap().policy), policy);
    assert_eq!(put(&tenant, &route, json!({"policy": {}})).unwrap().policy, Policy::default());
}

#[test]
fn certificate_is_checked_and_its_key_is_seen_nowhere() {
    let (world, tenant) = tenants();
    let (chain, key) = certificate("*.a.org", os::clock::wall());
    let both = format!("{key}{chain}");
    let body = json!({"domain": "www.a.org", "certificate": {"cert": both, "key": both}});
    let route = add(&tenant, "blog", body).unwrap();
    assert_eq!(route.certificate.as_ref().unwrap().cert, chain.trim());
    let kept = || CERTIFICATES.get(&world.store, &["www.a.org"]).unwrap().map(|row| row.value);
    assert_eq!(
        crate::keyring::ring(world.dir.path()).open(api::keyring::ROUTERS, &kept().unwrap().key.0).unwrap(),
        both
    );
    let secret = key.lines().nth(1).unwrap();
    for record in
        ["objects/", "routes/", "certificates/"].iter().flat_map(|all| world.store.scan(all).map(Result::unwrap))
    {
        assert!(!String::from_utf8_lossy(&record.value).contains(secret), "{}", record.key);
    }

    let (old, old_key) = certificate("*.a.org", WallTime::from_unix_millis(1 << 40));
    for (domain, path, chain, key, said) in [
        ("a.org", "", &chain, &key, "does not cover"),
        ("x.y.a.org", "", &chain, &key, "does not cover"),
        ("x.a.org", "", &chain, &old_key, "does not match"),
        ("x.a.org", "", &old, &old_key, "valid only"),
        ("x.a.org", "", &key, &chain, "in PEM"),
        ("x.a.org", "", &chain, &String::new(), "in PEM"),
        ("x.a.org", "", &chain.repeat(100), &key, "bytes"),
        ("www.a.org", "/x", &chain, &key, "whole domain"),
    ] {
        let body = json!({"domain": domain, "path": path, "tls_cert": chain, "tls_key": key});
        let error = refusal(add(&tenant, "blog", body));
        assert!(error.message.contains(said) && !error.message.contains(secret), "{error}");
    }

    for unchanged in [json!({}), json!(route)] {
        assert_eq!(put(&tenant, &route, unchanged).unwrap().certificate, route.certificate);
    }
    assert_eq!(tenant.call(&endpoints::ALL_ROUTES, &[], &()).unwrap()[1].certificate, route.certificate);
    put(&tenant, &route, json!({"remove_certificate": true})).unwrap();
    assert_eq!(kept(), None);
    put(&tenant, &route, json!({"tls_cert": chain, "tls_key": key})).unwrap();
    world.client.call(&endpoints::APP_DELETE, &["blog"], &()).unwrap();
    assert_eq!(kept(), None);
}

#[test]
fn acme_is_off_until_it_is_set_and_tenants_see_their_own_failures() {
    let (world, tenant) = tenants();
    let status = || tenant.call(&endpoints::ACME, &[], &()).unwrap();
    assert_eq!(status().settings, None);
    let set = |body: &Value| world.client.call(&Endpoint::<_, Value>::put("/acme"), &[], body);
    let good = json!({"directory": "https://ca.invalid/dir", "email": "a@b.org", "agree_terms": true});
    let bad = json!({"directory": "http://ca.invalid/dir", "email": "a b", "agree_terms": false, "authorities": "x"});
    for (field, value) in bad.as_object().unwrap() {
        let mut body = good.clone();
        body[field] = value.clone();
        assert!(refusal(set(&body)).message.starts_with(field), "{field}");
    }
    set(&good).unwrap();
    for domain in ["blog.example.org", "shop.example.org"] {
        ORDERS.put(&world.store, &[domain], &Order { failures: 1, ..Order::default() }, None).unwrap();
    }
    assert_eq!(status().failures.iter().map(|one| &one.domain).collect::<Vec<_>>(), ["blog.example.org"]);
    assert_eq!(status().settings.unwrap().email, "");
    world.client.call(&endpoints::ACME_DELETE, &[], &()).unwrap();
    assert_eq!(status().settings, None);
}

#[test]
fn tenant_takes_no_requests_from_the_wildcard_of_another() {
    let (world, tenant) = tenants();
    let route = |client, app, domain| add(client, app, json!({ "domain": domain }));
    for shared in ["*.org", "*.example.org"] {
        assert!(route(&tenant, "blog", shared).is_err(), "{shared}");
    }
    route(&world.client, "shop", "*.example.org").unwrap();
    route(&tenant, "blog", "news.example.org").unwrap();
    route(&world.client, "shop", "*.shop.net").unwrap();
    for below in ["pay.shop.net", "a.b.shop.net", "*.eu.shop.net"] {
        assert_eq!(refusal(route(&tenant, "blog", below)).fault(), Fault::RouteTaken, "{below}");
    }
    route(&world.client, "blog", "*.eu.shop.net").unwrap();
    route(&tenant, "blog", "www.eu.shop.net").unwrap();
}

#[test]
fn policies_of_a_tenant_are_bounded_together() {
    let (world, tenant) = tenants();
    let large =
        |n: usize| json!({ "domain": format!("{n}.a.org"), "policy": { "pages": { "503": "\u{1}".repeat(16_000) } } });
    assert_eq!((0..20).take_while(|n| add(&tenant, "blog", large(*n)).is_ok()).count(), 10);
    assert_eq!(refusal(add(&tenant, "blog", large(10))).code, Code::Forbidden);
    add(&world.client, "blog", large(10)).unwrap();
}

#[test]
fn tenant_can_neither_fence_another_in_nor_sit_below_its_name() {
    let (world, tenant) = tenants();
    add(&world.client, "shop", json!({"domain": "www.shop.net"})).unwrap();
    for domain in
        ["*.shop.net", "*.www.shop.net", "login.shop.example.org", "www.shop.net", "*.co.uk", "*.later.example.org"]
    {
        let error = refusal(add(&tenant, "blog", json!({"domain": domain})));
        assert!(
            [Code::Conflict, Code::Forbidden].contains(&error.code) && !error.message.contains("app shop"),
            "{error}"
        );
    }
    for domain in ["*.hop.net", "login.blog.example.org", "*.blog.co.uk"] {
        add(&tenant, "blog", json!({"domain": domain})).unwrap();
    }
}

#[test]
fn tenant_cannot_fill_the_routers_with_rates_or_certificates() {
    let (_world, tenant) = tenants();
    let (chain, key) = certificate("*.a.org", os::clock::wall());
    let padded = json!({"tls_cert": chain.repeat(50), "tls_key": key + &"x\n".repeat(16_000)});
    for (name, mut body, allowed) in [("rate", json!({"policy": {"rate": 1}}), 64..65), ("key", padded, 20..40)] {
        let mut refused = (0..70).filter_map(|nth| {
            body["domain"] = json!(format!("{name}{nth}.a.org"));
            Some((nth, add(&tenant, "blog", body.clone()).err()?.to_string()))
        });
        let (nth, why) = refused.next().unwrap();
        assert!(allowed.contains(&nth) && why.contains("of one app"), "{nth}: {why}");
    }
}

#[test]
fn client_timeouts_are_validated_and_restored() {
    let world = World::new();
    let set = |timeouts| world.client.call(&endpoints::ROUTE_TIMEOUTS_SET, &[], &timeouts);
    let timeouts = types::route::ClientTimeouts { header_timeout_ms: 5_000, keepalive_timeout_ms: 120_000 };
    assert_eq!(set(timeouts).unwrap(), timeouts);
    let error = refusal(set(types::route::ClientTimeouts { header_timeout_ms: 5, ..timeouts }));
    assert!(error.message.contains("header_timeout_ms"), "{error:?}");
    let is_chosen = |object: &_| matches!(object, endpoints::BackupObject::RouteTimeouts(_));
    let restored = crate::logs::restore_all(&world, is_chosen);
    assert_eq!(restored.client.call(&endpoints::ROUTE_TIMEOUTS, &[], &()).unwrap(), timeouts);
}

#[test]
fn requests_fail_at_once_for_a_lost_volume_and_wait_while_it_is_held() {
    let world = World::new();
    world.app("blog");
    let mut like = world.release("blog", &["web"], &[]);
    let volume = types::app::ProcessVolume { path: "/data".into(), name: Some("data".into()), each_host: false };
    like.processes.values_mut().for_each(|spec| spec.volumes.push(volume.clone()));
    let artifacts = like.artifacts.iter().map(ToString::to_string).collect();
    let new = NewRelease { app_id: "blog".into(), artifacts, processes: like.processes, ..NewRelease::default() };
    let release = world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap();
    world.ended(&world.deploy("blog", &release).unwrap());
    let job = world.wait_up("blog", &release, 1).remove(0).id;
    let mut row = api::cell::VOLUMES.select(&world.store, Some).unwrap().remove(0);
    let is_blocked = || api::discovery::BLOCKED.get(&world.store, &["blog-web"]).unwrap().is_some();

    (row.value.blank, row.value.missing) = (false, true);
    api::cell::VOLUMES.put(&world.store, &[&row.id], &row.value, None).unwrap();
    crate::host::end(&world.store, job.as_str(), 1);
    wait_until("routers refuse requests", LIMIT, || is_blocked().then_some(()));
    row.value.held = Some("a restore".to_owned());
    api::cell::VOLUMES.put(&world.store, &[&row.id], &row.value, None).unwrap();
    wait_until("routers let requests wait", LIMIT, || (!is_blocked()).then_some(()));
}

#[test]
fn delete_warns_of_the_path_of_another_app_and_its_advice_works() {
    let (world, _) = tenants();
    add(&world.client, "blog", json!({ "domain": "www.example.com" })).unwrap();
    add(&world.client, "shop", json!({ "domain": "www.example.com", "path": "/shop/" })).unwrap();
    let cli = world.cli();
    crate::world::cli::has(&cli.ok("delete blog --yes"), &["another app still has the route www.example.com/shop/"]);
    cli.ok("route add www.example.com --app shop");
    assert!(!cli.ok("delete shop --yes").contains("another app"));
}

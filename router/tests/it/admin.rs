//! The admin API: request streams, and reconfiguring and replacing a router while it serves.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use api::router::{REQUESTS, TRAFFIC};
use serde_json::{Value, json};

use crate::standalone::{Standalone, plan, write};
use crate::toy::{Client, Toy, wait};

#[test]
fn event_stream_is_counted_without_a_latency() {
    let toy = Toy::start("toy");
    let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
    for kind in ["text/event-stream; charset=utf-8", "text/plain"] {
        let response =
            format!("HTTP/1.1 200 OK\r\nContent-Type: {kind}\r\nConnection: close\r\nContent-Length: 1\r\n\r\na");
        router.client().post("/say", response.as_bytes()).unwrap();
    }
    let tally = || router.admin.call(&TRAFFIC, &[], &()).unwrap().into_values().next().unwrap_or_default();
    wait("both requests", || tally().statuses.get(&200) == Some(&2));
    assert_eq!(tally().durations.iter().sum::<u64>(), 1);
}

#[test]
fn requests_are_counted_and_shown_by_route() {
    let toy = Toy::start("toy");
    let routes = json!([{ "domain": "toy.example", "service": "toy" }, { "domain": "toy.example", "path": "/echo", "service": "toy" }]);
    let (_dir, router) =
        Standalone::with(&json!({ "routes": routes, "services": { "toy": [toy.addr] }, "workers": 2 }));
    (0..10).for_each(|_| drop(router.client().post("/echo", b"abc").unwrap()));
    let (id, tally) = router.admin.call(&TRAFFIC, &[], &()).unwrap().pop_first().unwrap();
    assert!((tally.statuses[&200], tally.bytes_in) == (10, 30) && tally.percentile_us(99).is_some());
    let metrics = router.metrics();
    for line in [
        "route_requests_total{route=\"toy.example/echo\",class=\"2xx\",status=\"200\"} 10\n".to_owned(),
        format!("backend_request_seconds_bucket{{service=\"toy\",backend=\"{}\",le=\"+Inf\"}} 10\n", toy.addr),
    ] {
        assert!(metrics.contains(&line), "{line} in {metrics}");
    }
    let mut watched = router.admin.lines(&REQUESTS, &[id.as_str()], &[], &()).unwrap();
    ["/other", "/echo?secret"].iter().for_each(|path| drop(router.client().get(path).unwrap()));
    let seen = watched.next().unwrap().unwrap();
    assert_eq!(
        (seen.path.as_str(), seen.client.as_str(), seen.instance),
        ("/echo", "127.0.0.1", Some(toy.addr.to_string()))
    );
    assert!(router.admin.lines(&REQUESTS, &["none"], &[], &()).unwrap_err().is_not_found());
    let more: Vec<_> = (0..20).map_while(|_| router.admin.lines(&REQUESTS, &[id.as_str()], &[], &()).ok()).collect();
    assert_eq!(more.len(), 7, "one app does not take all places");
}

#[test]
fn listeners_change_with_the_file_or_nothing_does() {
    let (toy, addr) = (Toy::start("toy"), testkit::unused_address());
    let mut plan = plan(Value::Null, &[toy.addr]);
    let (dir, router) = Standalone::with(&plan);
    let refusal = router.reload(dir.path(), &json!({ "listen": [{ "address": toy.addr }], "routes": [] })).unwrap_err();
    assert!(refusal.to_string().contains("Address already in use"), "{refusal}");
    router
        .reload(dir.path(), &crate::standalone::plan(json!({ "port": toy.addr.port() }), &[]))
        .expect_err("nor for a TCP route");
    let mut kept = router.client();
    assert_eq!(kept.get("/").unwrap().1, b"toy");
    plan["listen"] = json!([{ "address": addr }]);
    router.reload(dir.path(), &plan).unwrap();
    wait("the old port is closed", || std::net::TcpStream::connect(router.addrs[0]).is_err());
    assert!([kept, Client::new(addr)].iter_mut().all(|client| client.get("/").unwrap().1 == b"toy"));
}

#[test]
fn successor_takes_the_listeners_and_no_request_fails() {
    let (toy, addr) = (Toy::start("toy"), testkit::unused_address());
    let mut plan = plan(Value::Null, &[toy.addr]);
    plan["listen"] = json!([{ "address": addr }]);
    let (dir, mut router) = Standalone::with(&plan);
    let (is_over, answered) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for connection in ["Connection: close|", "Connection: close|", ""] {
            let (mut client, is_over, answered) = (Client::new(addr), &is_over, &answered);
            scope.spawn(move || {
                for _ in (0..200_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    assert!(client.ask("POST /echo", connection, "x").ends_with("||x"));
                    answered.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        write(dir.path(), &json!({ "listen": plan["listen"], "routes": [{ "domain": "h", "service": "none" }] }));
        let (file, never) = (dir.path().join("router.json"), os::signal::Shutdown::new());
        router::run_standalone(&file, std::time::Duration::ZERO, &never)
            .expect_err("one that cannot start replaces nobody");
        for workers in [3, 1, 2].repeat(3) {
            let before = answered.load(Ordering::Relaxed);
            wait("requests", || answered.load(Ordering::Relaxed) > before + 20);
            plan["workers"] = json!(workers);
            write(dir.path(), &plan);
            let old = std::mem::replace(&mut router, Standalone::start(dir.path()));
            wait("the old router ends by itself", || old.has_ended());
        }
        is_over.store(true, Ordering::Relaxed);
    });
}

#[test]
fn redirect_follows_the_port_for_https_also_on_a_kept_connection() {
    let (mut plan, addr) = (plan(json!({ "policy": { "https_only": true } }), &[]), testkit::unused_address());
    let (dir, router) = Standalone::with(&plan);
    let mut kept = router.client();
    kept.get("/").unwrap();
    plan["listen"] = json!([{ "address": addr, "tls": true }]);
    router.reload(dir.path(), &plan).unwrap();
    wait("the new port is named", || kept.ask("GET /", "", "").contains(&format!(":{}/|", addr.port())));
}

#[test]
fn file_is_taken_in_when_a_certificate_that_it_names_comes_later() {
    let (dir, router) = Standalone::with(&plan(Value::Null, &[]));
    let later = json!({ "routes": [], "certificates": [{ "certificate": "late.pem", "key": "late.key" }] });
    router.reload(dir.path(), &later).unwrap_err();
    crate::tls::certificate(dir.path(), "late", &["h"]);
    wait("it is taken in", || router.get("/routes") == json!([]));
}

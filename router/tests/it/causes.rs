//! The log of a route names the exact cause of every refusal and failure, and the setting of every timeout.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use api::router::REQUESTS;
use http1::Method;
use serde_json::{Value, json};

use crate::ordinary::{accept_request, router_with_listener};
use crate::standalone::{Standalone, plan};
use crate::toy::{Toy, wait};

/// Runs `provoke`, and returns the code and the cause of the next line in the log of the router's only route.
fn logged(router: &Standalone, provoke: impl FnOnce()) -> String {
    let id = router.get("/routes")[0]["id"].as_str().unwrap().to_owned();
    let mut lines = router.admin.lines(&REQUESTS, &[id.as_str()], &[], &()).unwrap();
    provoke();
    let line = lines.next().unwrap().unwrap();
    format!("{}: {}", line.code.unwrap_or_default(), line.cause.unwrap_or_default())
}

#[track_caller]
fn assert_mentions(line: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| line.contains(part)), "{line:?} lacks one of {parts:?}");
}

#[test]
fn invalid_response_is_explained() {
    let long = format!("HTTP/1.1 200 OK\r\nA: {}\r\n\r\n", "a".repeat(20_000));
    for (response, cause) in [
        (long.as_str(), "17408 bytes"),
        ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nab", "Content-Length"),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n", "chunk"),
        (&format!("HTTP/1.1 200 {}\r\n\r\n", "a".repeat(20_000)), "16384 bytes"),
        (
            &format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n{}\r\n", "A: b\r\n".repeat(33)),
            "32 fields",
        ),
        ("SSH-2.0-OpenSSH\r\n\r\n", "status line"),
        ("HTTP/1.1 101 Switching Protocols\r\nUpgrade: toy\r\n\r\n", "did not offer"),
    ] {
        let toy = Toy::start("toy");
        let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
        let line = logged(&router, || {
            let (head, page) = router.client().post("/say", response.as_bytes()).unwrap();
            assert_eq!(head.status, 502);
            assert!(!String::from_utf8(page).unwrap().contains(cause), "the public page keeps the cause to itself");
        });
        assert_mentions(&line, &["backend_invalid: invalid response", cause]);
    }
}

#[test]
fn refused_request_is_explained_to_the_route_that_it_was_meant_for() {
    let many = "A: b\r\n".repeat(101);
    for (fields, cause) in [
        (many.as_str(), "100 fields"),
        ("Content-Length: 1\r\nTransfer-Encoding: chunked\r\n", "Content-Length"),
        ("Bad Name: a\r\n", "header"),
    ] {
        let (_dir, router, _server) = router_with_listener(Value::Null);
        let request = format!("POST / HTTP/1.1\r\nHost: h\r\n{fields}\r\n");
        let line = logged(&router, || drop(router.client().send(request.as_bytes(), &Method::Post).unwrap()));
        assert_mentions(&line, &["bad_request: invalid request", cause]);
        assert!(!router.metrics().contains("route_requests_total{"), "a stranger cannot raise an app's error rate");
    }
}

#[test]
fn dot_segment_beside_a_path_route_is_explained_to_the_route_of_the_host() {
    let toy = Toy::start("toy");
    let mut plan = plan(Value::Null, &[toy.addr]);
    let mut below = plan["routes"][0].clone();
    below["path"] = json!("/api");
    plan["routes"].as_array_mut().unwrap().push(below);
    let (_dir, router) = Standalone::with(&plan);
    let routes = router.get("/routes");
    let root = routes.as_array().unwrap().iter().find(|route| route["path"] == "/").unwrap();
    let mut lines = router.admin.lines(&REQUESTS, &[root["id"].as_str().unwrap()], &[], &()).unwrap();
    assert_eq!(router.client().get("/a/../b").unwrap().0.status, 404);
    assert_mentions(&lines.next().unwrap().unwrap().cause.unwrap(), &[".. segment"]);
}

#[test]
fn backend_that_closes_or_refuses_is_explained() {
    let (_dir, router, server) = router_with_listener(Value::Null);
    let mut client = router.client();
    let line = logged(&router, || {
        client.stream().write_all(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        accept_request(&server).write_all(b"HTTP/1.1 200").unwrap();
    });
    assert_mentions(&line, &["backend_closed", "inside the response head"]);

    let closed = testkit::unused_address();
    let (_dir, router) = Standalone::with(&plan(json!({ "policy": { "queue_timeout_ms": 1 } }), &[closed]));
    assert_mentions(&logged(&router, || drop(router.client().get("/"))), &["Connection refused"]);
}

#[test]
fn timeouts_of_a_route_are_named() {
    let stream = "HTTP/1.1 200 OK\r\n\r\ndata: 1\n\n";
    for (setting, response) in [("response_timeout", ""), ("stream_timeout", stream), ("idle_timeout", stream)] {
        let (_dir, router, server) = router_with_listener(json!({ "policy": { format!("{setting}_ms"): 50 } }));
        let (mut client, mut app) = (router.client(), None);
        let line = logged(&router, || {
            client.stream().write_all(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
            app.insert(accept_request(&server)).write_all(response.as_bytes()).unwrap();
        });
        assert_mentions(&line, &["backend_timeout", "50ms", setting]);
    }
}

#[test]
fn timeouts_of_clients_are_reloaded() {
    let toy = Toy::start("toy");
    let mut plan = plan(Value::Null, &[toy.addr]);
    let (dir, router) = Standalone::with(&plan);
    let mut idle = router.client();
    idle.get("/").unwrap();
    plan["header_timeout_ms"] = json!(999);
    assert_mentions(&router.reload(dir.path(), &plan).unwrap_err().to_string(), &["header_timeout_ms", "1000"]);
    (plan["header_timeout_ms"], plan["keepalive_timeout_ms"]) = (json!(1_000), json!(1_000));
    router.reload(dir.path(), &plan).unwrap();
    // The read times out before the default of one minute ends.
    assert_eq!(idle.stream().read(&mut [0]).unwrap(), 0);
    let mut slow = TcpStream::connect(router.addrs[0]).unwrap();
    let line = logged(&router, || slow.write_all(b"GET / HTTP/1.1\r\nHost: h\r\n").unwrap());
    assert_mentions(&line, &["request_timeout", "after 1s (header_timeout)"]);
}

#[test]
fn app_without_http2_behind_an_h2c_route_is_explained() {
    let (_dir, router, server) = router_with_listener(json!({ "policy": { "h2c": true } }));
    let (mut client, mut app) = (router.client(), None);
    let line = logged(&router, || {
        client.stream().write_all(b"POST / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        app.insert(accept_request(&server)).write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
    });
    assert_mentions(&line, &["h2c=on"]);
}

#[test]
fn interim_responses_that_no_client_receives_do_not_extend_the_timeout() {
    let (_dir, router, server) = router_with_listener(json!({ "policy": { "response_timeout_ms": 200 } }));
    let mut client = router.client();
    let line = logged(&router, || {
        client.stream().write_all(b"GET / HTTP/1.0\r\nHost: h\r\n\r\n").unwrap();
        let mut app = accept_request(&server);
        wait("the router hangs up", || app.write_all(b"HTTP/1.1 102 Processing\r\n\r\n").is_err());
    });
    assert_mentions(&line, &["response_timeout"]);
}

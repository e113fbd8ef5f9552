//! Ordinary traffic that a strict proxy would turn away: early responses, many interim responses and clients that leave.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;

use http1::Method;
use serde_json::{Value, json};

use crate::standalone::{Standalone, plan};
use crate::tcp::accept;
use crate::toy::{Toy, wait};

const UPLOAD_BYTES: usize = 40 << 20;

/// A router with one route to a listener that the test serves itself.
pub(crate) fn router_with_listener(route: Value) -> (testkit::TempDir, Standalone, TcpListener) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (dir, router) = Standalone::with(&plan(route, &[server.local_addr().unwrap()]));
    (dir, router, server)
}

/// Accepts a connection and reads exactly the head of its request.
pub(crate) fn accept_request(server: &TcpListener) -> TcpStream {
    let (mut stream, mut head, mut byte) = (accept(server), Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    stream
}

#[test]
fn app_learns_that_its_client_has_gone() {
    let (_dir, router, server) = router_with_listener(Value::Null);
    let mut client = router.client();
    client.stream().write_all(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
    let mut app = accept_request(&server);
    drop(client);
    // The read times out before the router would give up on a half-closed client.
    assert_eq!(app.read(&mut [0]).unwrap(), 0);
    drop(app);
    wait("the request counts as cancelled", || router.metrics().contains("status=\"499\"} 1\n"));
}

#[test]
fn client_that_closes_its_sending_side_still_gets_the_response() {
    let (_dir, router, server) = router_with_listener(Value::Null);
    let mut client = router.client();
    client.stream().write_all(b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
    client.stream().shutdown(Shutdown::Write).unwrap();
    let mut app = accept_request(&server);
    assert_eq!(app.read(&mut [0]).unwrap(), 0);
    app.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nlate").unwrap();
    assert_eq!(client.answer(&Method::Get).unwrap().1, b"late");
}

const UNAUTHORIZED: &[u8] = b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 2\r\n\r\nno";

#[test]
fn early_response_reaches_a_client_that_reads_only_after_its_upload() {
    let (_dir, router, server) = router_with_listener(Value::Null);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| router.client().post("/", &vec![b'u'; UPLOAD_BYTES]));
        let mut app = accept_request(&server);
        app.write_all(UNAUTHORIZED).unwrap();
        let (head, body) = client.join().unwrap().unwrap();
        assert_eq!((head.status, body.as_slice()), (401, b"no".as_slice()));
    });
}

#[test]
fn body_limit_reaches_a_client_that_reads_only_after_its_upload() {
    let (_dir, router, _server) = router_with_listener(json!({ "policy": { "body_bytes": 1000 } }));
    assert_eq!(router.client().post("/", &vec![b'u'; UPLOAD_BYTES]).unwrap().0.status, 413);
}

#[test]
fn early_response_reaches_curl_over_every_protocol() {
    let Some(curl) = testkit::program("curl") else { return };
    let (dir, router, server) = router_with_listener(Value::Null);
    std::fs::write(dir.path().join("upload"), vec![b'u'; UPLOAD_BYTES]).unwrap();
    for flags in ["--http1.1", "--http2"] {
        let args = format!("-sSk -m 60 --noproxy * -w %{{http_code}} -H Expect: -T upload {flags}");
        let mut command = Command::new(&curl);
        command.args(args.split(' ')).arg(format!("https://{}/", router.addrs[1])).current_dir(dir.path());
        std::thread::scope(|scope| {
            let client = scope.spawn(|| command.output().unwrap());
            let mut app = accept_request(&server);
            app.write_all(UNAUTHORIZED).unwrap();
            let output = client.join().unwrap();
            assert!(output.status.success() && output.stdout == b"no401", "{flags}: {output:?}");
        });
    }
}

#[test]
fn any_number_of_interim_responses_pass() {
    let toy = Toy::start("toy");
    let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
    let response = "HTTP/1.1 102 Processing\r\n\r\n".repeat(5_000) + "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone";
    assert_eq!(router.client().post("/say", response.as_bytes()).unwrap().1, b"done");
}

#[test]
fn response_with_a_thousand_fields_passes() {
    let toy = Toy::start("toy");
    let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
    let response = format!("HTTP/1.1 200 OK\r\n{}Content-Length: 0\r\n\r\n", "Set-Cookie: a=b\r\n".repeat(1_000));
    let (mut client, mut received) = (router.client(), String::new());
    let head =
        format!("POST /say HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", response.len());
    client.stream().write_all((head + &response).as_bytes()).unwrap();
    client.stream().read_to_string(&mut received).unwrap();
    assert_eq!(received.matches("Set-Cookie: a=b\r\n").count(), 1_000);
}

#[test]
fn backend_connection_is_reused_only_after_regular_framing() {
    for (fields, body, connects) in [
        ("Content-Length: 2", "hi", 1),
        ("Content-Length: 2\r\nTransfer-Encoding: chunked", "2\r\nhi\r\n0\r\n\r\n", 2),
        ("Transfer-Encoding: chunked", "2\nhi\n0\n\n", 2),
    ] {
        let toy = Toy::start("toy");
        let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
        let (mut client, response) = (router.client(), format!("HTTP/1.1 200 OK\r\n{fields}\r\n\r\n{body}"));
        for _ in 0..2 {
            assert_eq!(client.post("/say", response.as_bytes()).unwrap().1, b"hi");
        }
        assert!(router.metrics().contains(&format!("upstream_connects_total {connects}\n")), "{fields}");
    }
}

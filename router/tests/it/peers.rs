//! Other people's implementations on both sides of the router: Python's `h2`, `hpack` and `h11`, llhttp, gunicorn, gRPC's own library, curl.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command};
use std::time::Duration;

use serde_json::{Value, json};

use crate::standalone::{Standalone, plan};
use crate::tcp::{accept, noise};
use crate::toy::{Toy, wait};

/// A program that ends with this.
pub(crate) struct Running(Child);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Running {
        Running(command.spawn().unwrap())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Run a script of `tests/peers` against a router with that route. It is told the router's ports, the backend's, and the certificate.
fn python(script: &str, route: Value, backend: SocketAddr) {
    let Some(python) = testkit::python("python") else { return };
    let (dir, router) = Standalone::with(&plan(route, &[backend]));
    let ports = [router.addrs[0], router.addrs[1], backend].map(|addr| addr.port().to_string());
    let mut command = Command::new(python);
    command.arg(format!("tests/peers/{script}")).args(ports).arg(dir.path().join("toy.pem"));
    let errors = dir.path().join("errors");
    command.stderr(std::fs::File::create(&errors).unwrap());
    let mut running = Running::start(command.env("SEEDS", testkit::seed_count().to_string()));
    let limit = Duration::from_secs(testkit::seed_count().max(120));
    let status = testkit::wait_until(script, limit, || running.0.try_wait().unwrap());
    assert!(status.success(), "{script}: {}", std::fs::read_to_string(errors).unwrap());
    wait("nothing is left", || {
        router.metrics().contains("connections_open 0\n") && router.get("/backends")[0]["in_flight"] == 0
    });
}

#[test]
fn fuzz_h2_of_another_implementation_is_served() {
    python("with_h2.py", Value::Null, Toy::start("toy").addr);
}

#[test]
fn grpc_passes_in_all_its_forms() {
    python("with_grpc.py", json!({ "policy": { "h2c": true, "breaker": 5 } }), testkit::unused_address());
}

#[test]
fn fuzz_h1_means_to_other_parsers_what_it_means_to_the_router() {
    python("with_h11.py", Value::Null, testkit::unused_address());
}

/// From curl by each protocol to a router, from there by h2c to another one, and on by HTTP/1.1.
#[test]
fn content_outlives_every_change_of_protocol() {
    let (Some(curl), toy, sent) = (testkit::program("curl"), Toy::start("toy"), noise(1, 3_000_000)) else { return };
    let (_dir, inner) = Standalone::with(&plan(Value::Null, &[toy.addr]));
    let (dir, outer) = Standalone::with(&plan(json!({ "policy": { "h2c": true } }), &[inner.addrs[0]]));
    std::fs::write(dir.path().join("sent"), &sent).unwrap();
    let (plain, secure) = (format!("http://{}", outer.addrs[0]), format!("https://{}", outer.addrs[1]));
    for (url, flags, version) in [
        (&plain, "--http1.1", "1.1"),
        (&plain, "--http2-prior-knowledge", "2"),
        (&secure, "--tls-max 1.2", "2"),
        (&secure, "--http1.1", "1.1"),
    ] {
        for path in ["echo", "chunked"] {
            let args = format!("-sSk -m 60 --noproxy * -w %{{http_version}} --data-binary @sent {flags} {url}/{path}");
            let out = Command::new(&curl).args(args.split(' ')).current_dir(dir.path()).output().unwrap();
            assert!(out.stdout == [&sent, version.as_bytes()].concat(), "{args}: {}", out.stderr.escape_ascii());
        }
    }
    let mut client = outer.client();
    assert!((0..20).all(|_| client.ask("GET /head", "", "").contains("Via: 2 slipway")));
    assert!(!outer.metrics().contains("upstream_reused_total 0\n"));
}

#[test]
fn request_that_its_backend_cancels_is_cancelled_and_counts_against_nobody() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let (_dir, router) =
        Standalone::with(&plan(json!({ "policy": { "h2c": true, "breaker": 1 } }), &[server.local_addr().unwrap()]));
    let (mut line, mut client, mut space) = (router.client(), http2::Connection::client(), [0; 4096]);
    for _ in 0..2 {
        let id = client.open().unwrap();
        client.write(id, b"GET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
        client.wrote(line.stream().write(client.pending()).unwrap());
        let mut served = accept(&server);
        served.write_all(b"\0\0\0\x04\0\0\0\0\0\0\0\x04\x03\0\0\0\0\x01\0\0\0\x08").expect("settings, and CANCEL");
        while !client.is_cancelled(id) {
            let n @ 1.. = line.stream().read(&mut space).unwrap() else { panic!("closed") };
            client.receive(stdx::Instant::START, &space[..n]).unwrap();
        }
    }
}

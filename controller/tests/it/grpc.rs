//! The gRPC service: its behaviour through Google's client, and its transport byte by byte.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use api::controller::{self as endpoints, OUTSIDE};
use data_encoding::BASE64;
use http1::Method;
use http2::{Connection, Read, StreamId};
use rpc::Client;
use rpc::client::{Body, Response};
use testkit::wait_until;
use types::access::Role;

use crate::openapi::content;
use crate::permissions::{outside, token};
use crate::world::{LIMIT, World};

pub(crate) const WEB: (&str, &str) = ("Content-Type", "application/grpc-web+proto");

/// A `StreamAppsRequest` with `stream_updates`.
const UPDATES: &[u8] = b"\x28\x01";

fn socket(world: &World) -> PathBuf {
    api::paths::sockets_here(world.dir.path(), OUTSIDE).remove(0)
}

pub(crate) fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

pub(crate) fn post(client: &Client, method: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    client.ask(&Method::Post, &format!("/flynn.api.v1.Controller/{method}"), headers, Body::Bytes(body)).unwrap().1
}

pub(crate) fn body(mut response: Response) -> Vec<u8> {
    let mut body = Vec::new();
    response.read_to_end(&mut body).unwrap();
    body
}

/// Wait for the end of a call.
pub(crate) fn status(response: Response) -> u8 {
    if let Some(status) = response.head.headers.get_str("grpc-status") {
        return status.parse().unwrap();
    }
    let body = String::from_utf8_lossy(&body(response)).into_owned();
    body.rsplit_once("grpc-status: ").unwrap().1.lines().next().unwrap().parse().unwrap()
}

#[test]
fn googles_client_uses_every_method() {
    let Some(python) = testkit::python("python") else { return };
    let world = World::new();
    world.app("mine");
    world.release("mine", &["web"], &[]);
    let tokens = [
        token(&world, "admin", Role::ClusterAdmin, &[]),
        token(&world, "deployer", Role::AppDeploy, &["mine"]),
        token(&world, "reader", Role::AppRead, &["mine"]),
    ];
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new(python);
    command.arg(here.join("tests/it/grpc_client.py")).arg(socket(&world)).args(tokens);
    content(command.env("PYTHONPATH", here.join("../docs")));
}

#[test]
fn web_is_spoken_in_binary_and_in_text() {
    let world = World::new();
    let (stranger, secret) = (outside(world.dir.path(), ""), token(&world, "reader", Role::AppRead, &[]));
    let key = ("Auth-Key", secret.as_str());
    let empty_page = b"\0\0\0\0\x02\x10\x01\x80\0\0\0\x10grpc-status: 0\r\n";
    assert_eq!(body(post(&stranger, "StreamApps", &[WEB, key], &framed(b""))), empty_page);
    let text = [("Content-Type", "application/grpc-web-text"), key];
    // Each piece that a client sends may have its own padding.
    assert_eq!(BASE64.decode(&body(post(&stranger, "StreamApps", &text, b"AA==AAAAAA=="))).unwrap(), empty_page);
    assert_eq!(status(post(&stranger, "StreamApps", &text, b"!")), 3);
    assert_eq!(post(&stranger, "Status", &[key], b"{}").head.status, 415);

    let refused = post(&stranger, "Status", &[WEB], &framed(b""));
    let asked = stranger.request(&Method::Options, "/flynn.api.v1.Controller/Status", &[], Body::Bytes(b"")).unwrap();
    for reply in [&refused, &asked] {
        assert_eq!(reply.head.headers.get_str("access-control-allow-origin"), Some("*"));
    }
    assert_eq!(status(refused), 16);
}

#[test]
fn hostile_messages_get_a_status() {
    let world = World::new();
    world.app("a");
    let said = |method: &str, body: &[u8]| status(post(&world.client, method, &[WEB], body));
    let bodies: [(&[u8], u8); 9] = [
        (b"", 3),
        (b"\0\0\0\0\x09short", 3),
        (&[0; 10], 3),
        (b"\x01\0\0\0\0", 12),
        (b"\0\xff\xff\xff\xff", 8),
        (&framed(&[8; 70_000]), 8),
        (&framed(b"\x1a\x01\xff"), 3),
        (&framed(b"\x1a\xff\xff\xff\xff\x0f"), 3),
        // Groups within groups.
        (&framed(&[0x7b; 60_000]), 3),
    ];
    for (at, (body, expected)) in bodies.into_iter().enumerate() {
        assert_eq!(said("StreamApps", body), expected, "body {at}");
    }
    assert_eq!(said("Other", &framed(b"")), 12);

    let within = |tag: u8, inner: &[u8]| [&[tag, u8::try_from(inner.len()).unwrap()], inner].concat();
    let port = [b"\x08\x50", &within(0x1a, &within(0x1a, b"\x0a\x04http\x1a\x02\x08\x01\x20\x02"))[..]].concat();
    let web = [within(0x0a, b"web"), within(0x12, &within(0x1a, &port))].concat();
    let release = [within(0x32, &web), within(0x42, b"\x08\x01\x10\x01")].concat();
    let valid = [within(0x0a, b"apps/a"), within(0x12, &release)].concat();
    assert_eq!(said("CreateRelease", &framed(&valid)), 0);
    for (at, byte) in (0..valid.len()).flat_map(|at| [(at, 0), (at, 0x7f), (at, 0xff)]) {
        let mut changed = valid.clone();
        changed[at] = byte;
        let status = said("CreateRelease", &framed(&changed));
        assert!([0, 3, 5].contains(&status), "{status} for {changed:?}");
    }
}

#[test]
fn streams_are_limited_and_end_with_their_deadline_token_or_controller() {
    let mut world = World::new();
    let client = |name| outside(world.dir.path(), &token(&world, name, Role::AppRead, &[])).timeout(Some(LIMIT * 2));
    let (greedy, other) = (client("greedy"), client("other"));
    let follow = |client| post(client, "StreamApps", &[WEB], &framed(UPDATES));
    let mut streams: Vec<Response> = (0..64).map(|_| follow(&greedy)).collect();
    assert_eq!(status(follow(&greedy)), 8);
    let lasting = follow(&other);
    streams.truncate(1);
    wait_until("places are free", LIMIT, || (status(post(&greedy, "Status", &[WEB], &framed(b""))) == 0).then_some(()));

    for (timeout, expected) in [("50m", 4), ("soon", 3)] {
        assert_eq!(status(post(&other, "StreamApps", &[WEB, ("grpc-timeout", timeout)], &framed(UPDATES))), expected);
    }
    world.client.call(&endpoints::TOKEN_DELETE, &["greedy"], &()).unwrap();
    assert_eq!(status(streams.remove(0)), 16);
    world.stop(0);
    assert_eq!(status(lasting), 14);
}

/// A scripted HTTP/2 client.
struct Peer(UnixStream, Connection);

impl Peer {
    fn begin(&mut self, line: &str, secret: &str, body: &[u8]) -> StreamId {
        let id = self.1.open().unwrap();
        let fields = format!("Host: c\r\nContent-Type: application/grpc\r\nAuth-Key: {secret}\r\nContent-Length: 7");
        self.1.write(id, &[format!("{line} HTTP/1.1\r\n{fields}\r\n\r\n").as_bytes(), body].concat()).unwrap();
        id
    }

    /// Read a stream until it has had these words.
    fn expect(&mut self, id: StreamId, words: &str) {
        let (mut heard, mut space) = (String::new(), [0; 4096]);
        while !heard.contains(words) {
            // A server that has left may still have last words.
            let _ = self.0.write_all(self.1.pending());
            self.1.wrote(self.1.pending().len());
            match self.1.read(id, &mut space).unwrap() {
                Read::Bytes(got) => heard.push_str(&String::from_utf8_lossy(&space[..got])),
                Read::End => panic!("no {words:?} in {heard:?}"),
                Read::Wait => {
                    let got = self.0.read(&mut space).unwrap();
                    assert!(got > 0, "closed before {words:?}");
                    self.1.receive(os::clock::now(), &space[..got]).unwrap();
                }
            }
        }
    }
}

#[test]
fn http2_is_for_grpc_alone_and_keeps_no_controller_from_ending() {
    const APPS: &str = "POST /flynn.api.v1.Controller/StreamApps";
    let mut world = World::new();
    let secret = token(&world, "reader", Role::AppRead, &[]);
    let connect = || {
        let socket = UnixStream::connect(socket(&world)).unwrap();
        socket.set_read_timeout(Some(LIMIT)).unwrap();
        socket
    };
    let mut rude = connect();
    rude.write_all(&[http2::PREFACE, &[0xff; 20]].concat()).unwrap();
    rude.read_to_end(&mut Vec::new()).unwrap();

    // None of these waits for the body that it was promised.
    let mut peer = Peer(connect(), Connection::client());
    for (line, words) in [("GET /ping", " 505 "), ("POST /apps", "grpc-status: 12"), (APPS, "grpc-status: 16")] {
        let id = peer.begin(line, "none", b"");
        peer.expect(id, words);
    }
    let streams: Vec<StreamId> = (0..64).map(|_| peer.begin(APPS, &secret, &framed(UPDATES))).collect();
    streams.iter().for_each(|id| peer.expect(*id, "\x10\x01"));
    peer.1.close(streams[1]);
    world.app("news");
    world.client.call(&endpoints::APP_DELETE, &["news"], &()).unwrap();
    peer.expect(streams[0], "apps/");
    let client = outside(world.dir.path(), &secret);
    let is_let_in = || (status(post(&client, "Status", &[WEB], &framed(b""))) == 0).then_some(());
    wait_until("the stream that was reset frees its place", LIMIT, is_let_in);
    let stopping = os::thread::spawn("stop", move || world.stop(0)).unwrap();
    peer.expect(streams[0], "grpc-status: 14");
    wait_until("the controller ends while the client stays", LIMIT, || stopping.is_finished().then_some(()));
}

//! One request at a time, of every kind.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use http1::Method;

use router::Engine;

use crate::toy::{Client, Toy, engine, engine_within, instance, service, tell, wait};

#[test]
fn requests_of_every_kind_come_through() {
    let engine = engine(1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut client = Client::new(engine.addrs()[0]);
    for round in 0..20 {
        let (head, body) = client.get("/").unwrap();
        assert_eq!((head.status, body.as_slice()), (200, b"one".as_slice()), "round {round}");
        let sent: Vec<u8> = (0..200_000_u32).map(|n| b"0123456789"[(n % 10) as usize]).collect();
        assert_eq!(client.post("/echo", &sent).unwrap().1, sent, "round {round}");
        assert_eq!(client.post("/chunked", &sent).unwrap().1, sent, "round {round}");
        assert_eq!(client.get("/large").unwrap().1.len(), 3_000_000);
        let chunks = "POST /echo HTTP/1.1\r\nHost: toy.example\r\nTransfer-Encoding: chunked\r\n\r\n3;x=y\r\nabc\r\n2\r\nde\r\n0\r\n\r\n";
        assert_eq!(client.send(chunks.as_bytes(), &Method::Post).unwrap().1, b"abcde");
        let head = client.send(b"HEAD / HTTP/1.1\r\nHost: toy.example\r\n\r\n", &Method::Head).unwrap().0;
        assert_eq!(head.headers.get_str("content-length"), Some("3"));
    }
    let text = String::from_utf8(client.get("/headers").unwrap().1).unwrap();
    assert!(text.contains("\"X-Forwarded-For\": \"127.0.0.1\""), "{text}");
    assert!(text.contains("\"X-Request-Start\": \"t="), "{text}");
    let metrics = engine.metrics();
    assert!(metrics.contains("slipway_router_requests_total{class=\"2xx\",status=\"200\"} 121"), "{metrics}");
    assert!(metrics.contains("slipway_router_upstream_connects_total 1\n"), "one connection was used again: {metrics}");
    engine.finish(Duration::from_secs(5));
}

#[test]
fn bytes_one_by_one_and_pipelined_come_through() {
    let engine = engine(1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut client = Client::new(engine.addrs()[0]);
    for byte in b"POST /echo HTTP/1.1\r\nHost: TOY.example:80\r\nContent-Length: 3\r\n\r\nabc" {
        client.stream().write_all(&[*byte]).unwrap();
    }
    assert_eq!(client.answer(&Method::Post).unwrap().1, b"abc");
    let two = "GET / HTTP/1.1\r\nHost: toy.example\r\n\r\nPOST /echo HTTP/1.1\r\nHost: toy.example\r\nContent-Length: 2\r\n\r\nhi";
    assert_eq!(client.send(two.as_bytes(), &Method::Get).unwrap().1, b"one");
    assert_eq!(client.answer(&Method::Post).unwrap().1, b"hi");
    engine.finish(Duration::from_secs(5));
}

#[test]
fn upgraded_connection_is_a_tunnel_until_both_close() {
    let engine = engine(1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut stream = TcpStream::connect(engine.addrs()[0]).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
        .write_all(b"GET /upgrade HTTP/1.1\r\nHost: toy.example\r\nConnection: Upgrade\r\nUpgrade: toy\r\n\r\n")
        .unwrap();
    let sent: Vec<u8> = (0..300_000_u32).map(|n| b"abcdefg"[(n % 7) as usize]).collect();
    let mut writer = stream.try_clone().unwrap();
    let copy = sent.clone();
    let writing = os::thread::spawn("writer", move || {
        writer.write_all(&copy).unwrap();
        writer.shutdown(std::net::Shutdown::Write).unwrap();
    })
    .unwrap();
    let mut got = Vec::new();
    stream.read_to_end(&mut got).unwrap();
    writing.join().unwrap();
    let end = got.windows(4).position(|part| part == b"\r\n\r\n").unwrap() + 4;
    assert!(got.starts_with(b"HTTP/1.1 101 "));
    assert!(got[end..] == sent, "{} of {} bytes came back", got.len() - end, sent.len());
    engine.finish(Duration::from_secs(5));
}

/// A web socket to the toy, with its handshake done.
fn web_socket(engine: &Engine) -> TcpStream {
    let mut stream = TcpStream::connect(engine.addrs()[0]).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let ask = "GET /socket HTTP/1.1\r\nHost: toy.example\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
               Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    stream.write_all(ask.as_bytes()).unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.contains("Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo="), "{head}");
    stream
}

/// A masked "Hello", as in RFC 6455, 5.7.
const HELLO: [u8; 11] = [0x81, 0x85, 0x37, 0xfa, 0x21, 0x3d, 0x7f, 0x9f, 0x4d, 0x51, 0x58];

fn echo(stream: &mut TcpStream, frame: &[u8]) {
    let mut back = vec![0; frame.len()];
    stream.write_all(frame).unwrap();
    stream.read_exact(&mut back).unwrap();
    assert_eq!(back, frame);
}

#[test]
fn web_socket_speaks_both_ways_until_it_is_closed() {
    let engine = engine(1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut stream = web_socket(&engine);
    echo(&mut stream, &HELLO);
    echo(&mut stream, &[0x8a, 0x00]);
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0, "the end comes through, too");
    engine.finish(Duration::from_secs(5));
}

/// The close frame comes between two frames. The core's script `websocket_leaves.txt` fixes the moment, in virtual time.
#[test]
fn web_socket_of_a_draining_backend_ends_with_a_close_frame() {
    let engine = engine(1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut stream = web_socket(&engine);
    echo(&mut stream, &HELLO);
    tell(&engine, instance(&toy, true), 2);
    assert_eq!(engine.progress().drained, 1, "an open web socket is waited for");
    let frames = wait_for_end(&mut stream);
    assert!(frames.chunks(HELLO.len()).rev().skip(1).all(|frame| frame == HELLO), "{frames:?}");
    assert!(frames.ends_with(&[0x88, 2, 0x03, 0xf4]), "1012, the service restarts: {frames:?}");
    drop(stream);
    wait("the backend is drained", || engine.progress().drained == 2);
    engine.finish(Duration::from_secs(5));
}

/// Speak until the other side ends; what it said.
fn wait_for_end(stream: &mut TcpStream) -> Vec<u8> {
    let (mut all, mut part) = (Vec::new(), [0; 64]);
    loop {
        // It may close just now.
        let _ = stream.write_all(&HELLO);
        match stream.read(&mut part) {
            Ok(0) | Err(_) => return all,
            Ok(n) => all.extend_from_slice(&part[..n]),
        }
        os::clock::pause(Duration::from_millis(20));
    }
}

#[test]
fn upload_beyond_the_memory_streams_through() {
    const BYTES: u64 = 64 << 20;
    let engine = engine_within(Some(8 << 20), 1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut client = Client::new(engine.addrs()[0]);
    let head = format!("PUT /size HTTP/1.1\r\nHost: toy.example\r\nContent-Length: {BYTES}\r\n\r\n");
    client.stream().write_all(head.as_bytes()).unwrap();
    std::io::copy(&mut std::io::repeat(b'x').take(BYTES), client.stream()).unwrap();
    assert_eq!(client.answer(&Method::Put).unwrap().1, BYTES.to_string().as_bytes());
    engine.finish(Duration::from_secs(5));
}

#[test]
fn trailers_expectations_and_old_clients_are_served() {
    let engine = engine(1);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let mut client = Client::new(engine.addrs()[0]);
    client
        .stream()
        .write_all(b"POST /echo HTTP/1.1\r\nHost: toy.example.\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n")
        .unwrap();
    let mut interim = [0; 25];
    client.stream().read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    assert_eq!(client.send(b"hi", &Method::Post).unwrap().1, b"hi");
    let mut old = TcpStream::connect(engine.addrs()[0]).unwrap();
    old.write_all(b"POST /trailed HTTP/1.0\r\nHost: toy.example\r\nContent-Length: 3\r\n\r\nold").unwrap();
    let mut text = String::new();
    old.read_to_string(&mut text).unwrap();
    assert!(!text.contains("chunked") && text.ends_with("\r\n\r\nold"), "{text}");
    let mut new = TcpStream::connect(engine.addrs()[0]).unwrap();
    let chunked = "POST /trailed HTTP/1.1\r\nHost: toy.example\r\nConnection: close\r\n\
                   Transfer-Encoding: chunked\r\n\r\n3\r\nnew\r\n0\r\nX-Sum: 7\r\n\r\n";
    new.write_all(chunked.as_bytes()).unwrap();
    text.clear();
    new.read_to_string(&mut text).unwrap();
    assert!(text.ends_with("3\r\nnew\r\n0\r\nX-Sum: 7\r\n\r\n"), "{text}");
    engine.finish(Duration::from_secs(5));
}

#[test]
fn own_answers_say_what_to_do() {
    let engine = engine(1);
    let mut client = Client::new(engine.addrs()[0]);
    let (head, body) = client.get("/").unwrap();
    assert_eq!((head.status, head.headers.get_str("x-slipway-error")), (503, Some("no_backend")));
    assert!(String::from_utf8(body).unwrap().contains("slipway scale"));
    engine.want([service()].into());
    wait("it is known that the app is to have jobs", || {
        let head = client.get("/").unwrap().0;
        (head.status, head.headers.get_str("x-slipway-error")) == (503, Some("app_starting"))
    });
    let (head, body) =
        client.send(b"GET / HTTP/1.1\r\nHost: other\r\nAccept: text/html\r\n\r\n", &Method::Get).unwrap();
    assert_eq!(head.status, 404);
    assert!(String::from_utf8(body).unwrap().starts_with("<!doctype html>"));
    let toy = Toy::start("gone");
    tell(&engine, instance(&toy, false), 1);
    toy.kill();
    let (head, _) = client.get("/").unwrap();
    assert_eq!((head.status, head.headers.get_str("x-slipway-error")), (502, Some("backend_refused")));
    let bad = client.send(b"GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", &Method::Get).unwrap();
    assert_eq!(bad.0.status, 400);
    engine.finish(Duration::from_secs(5));
}

#[test]
fn finish_lets_the_request_in_flight_end() {
    let engine = engine(2);
    let toy = Toy::start("one");
    tell(&engine, instance(&toy, false), 1);
    let addr = engine.addrs()[0];
    let clients: Vec<_> = (0..4)
        .map(|_| {
            os::thread::spawn("client", move || {
                let mut client = Client::new(addr);
                client.get("/").unwrap();
                client.stream().write_all(b"GET /slow HTTP/1.1\r\nHost: toy.example\r\n\r\n").unwrap();
                client.answer(&Method::Get)
            })
            .unwrap()
        })
        .collect();
    let placed = || engine.backends().first().map_or(0, |backend| backend.requests);
    crate::toy::wait("all slow requests are in flight", || placed() == 8);
    engine.finish(Duration::from_secs(10));
    for client in clients {
        let (head, body) = client.join().unwrap().unwrap();
        assert_eq!((head.status, body.as_slice()), (200, b"one".as_slice()));
    }
    assert!(TcpStream::connect(addr).is_err(), "nobody listens any more");
}

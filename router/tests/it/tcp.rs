//! TCP routes, the PROXY protocol, and content that goes through pipes.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use stdx::Rng;

use crate::peers::Running;
use crate::standalone::{Standalone, plan};
use crate::toy::{Client, Toy, wait};

pub(crate) fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    let mut all = (0..8191).map(|_| rng.next_u64().to_le_bytes()[0]).collect::<Vec<_>>().repeat(bytes / 8191 + 1);
    all.truncate(bytes);
    all
}

fn connect(addr: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(addr).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    stream
}

pub(crate) fn accept(server: &TcpListener) -> TcpStream {
    server.set_nonblocking(true).unwrap();
    let (served, _) = testkit::wait_until("a connection", Duration::from_secs(20), || server.accept().ok());
    served.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    served
}

#[test]
fn tcp_connection_that_breaks_on_one_side_breaks_on_the_other() {
    let (server, addr) = (TcpListener::bind("127.0.0.1:0").unwrap(), testkit::unused_address());
    let (_dir, _router) = Standalone::with(&plan(json!({ "port": addr.port() }), &[server.local_addr().unwrap()]));
    for turn in [0, 1].repeat(50) {
        let mut ends = [connect(addr), accept(&server)];
        ends.rotate_left(turn);
        let [mut breaking, mut other] = ends;
        // A socket that is closed with something unread sends a reset.
        other.write_all(b"x").and_then(|()| breaking.peek(&mut [0])).unwrap();
        breaking.write_all(b"why").unwrap();
        drop(breaking);
        other.read_exact(&mut [0; 3]).expect("its last words arrive");
        assert_eq!(other.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}

#[test]
fn tcp_route_carries_both_ways_and_each_way_ends_by_itself() {
    let (server, addr, nobody) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), testkit::unused_address(), testkit::unused_address());
    let (dir, router) =
        Standalone::with(&plan(json!({ "port": addr.port() }), &[nobody, server.local_addr().unwrap()]));
    let (mut client, (mut served, _), sent) = (connect(addr), server.accept().unwrap(), noise(1, 20_000_000));
    served.write_all(b"hi").unwrap();
    client.read_exact(&mut [0; 2]).expect("the server may speak first");
    router.reload(dir.path(), &json!({ "routes": [] })).unwrap();
    wait("the port goes with its route, and the connection stays", || TcpStream::connect(addr).is_err());
    let mut heard = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(move || io::copy(&mut &served, &mut &served).and_then(|_| (&served).write_all(b"bye")).unwrap());
        scope.spawn(|| (&client).write_all(&sent).and_then(|()| client.shutdown(Shutdown::Write)).unwrap());
        (&client).read_to_end(&mut heard).unwrap();
    });
    assert!(heard == [&sent, b"bye".as_slice()].concat());
    wait("it is counted", || router.metrics().contains("slipway_router_received_bytes_total 20000000\n"));
}

#[test]
fn tcp_route_gets_its_port_when_that_is_free_and_holds_connections_until_there_is_a_server() {
    let (other, toy) = (TcpListener::bind(testkit::unused_address()).unwrap(), Toy::start("toy"));
    let addr = other.local_addr().unwrap();
    let (_dir, router) = Standalone::with(&plan(json!({ "port": addr.port(), "leader": true }), &[]));
    assert_eq!(router.get("/.well-known/status")["missing_ports"], json!([addr.port()]));
    drop(other);
    wait("the port is had", || router.get("/.well-known/status")["missing_ports"] == json!([]));
    let mut client = connect(addr);
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").and_then(|()| client.shutdown(Shutdown::Write)).unwrap();
    wait("the connection waits", || router.metrics().contains("connections_open 1\n"));
    router.admin.call::<_, ()>(&rpc::Endpoint::put("/services/toy"), &[], &[toy.addr]).unwrap();
    assert!(io::read_to_string(client).unwrap().ends_with("toy"));
}

#[test]
fn large_content_arrives_whole_and_what_one_client_leaves_reaches_no_other() {
    let toy = Toy::start("toy");
    let (_dir, router) = Standalone::with(&plan(Value::Null, &[toy.addr]));
    let mut client = router.client();
    for seed in 0..24 {
        let mut leaver = connect(router.addrs[0]);
        leaver
            .write_all(&b"GET /large HTTP/1.1\r\nHost: h\r\n\r\n".repeat(3))
            .and_then(|()| leaver.read_exact(&mut [0]))
            .unwrap();
        let sent = noise(seed, Rng::new(seed).index(2_000_000));
        assert!(client.post("/echo", &sent).unwrap().1 == sent, "seed {seed}");
    }
}

#[test]
fn proxy_protocol_is_demanded_of_balancers_and_refused_from_others() {
    let (toy, said) = (Toy::start("toy"), "PROXY TCP4 192.0.2.9 192.0.2.1 5000 8443|GET /head HTTP/1.1|Host: h||");
    let mut plan = plan(Value::Null, &[toy.addr]);
    assert!(Standalone::with(&plan).1.client().say(said).contains("400 Bad Request"));
    plan["proxy_protocol_from"] = json!(["127.0.0.0/8"]);
    let (_dir, router) = Standalone::with(&plan);
    let mut client = router.client();
    client.stream().write_all(&said.as_bytes()[..9]).unwrap();
    assert!(router.client().get("/").is_err());
    assert!(
        client.say(&said[9..]).contains("X-Forwarded-For: 192.0.2.9|X-Forwarded-Proto: http|X-Forwarded-Port: 8443|")
    );
}

/// A client's address goes through us, HAProxy and us again, in both versions.
#[test]
fn proxy_protocol_is_spoken_as_haproxy_speaks_it() {
    let Some(haproxy) = testkit::program("haproxy") else { return };
    for (version, send) in [(1, "send-proxy"), (2, "send-proxy-v2 proxy-v2-options crc32c")] {
        let (server, [front, middle]) =
            (TcpListener::bind("127.0.0.1:0").unwrap(), [testkit::unused_address(), testkit::unused_address()]);
        let (dir, router) = Standalone::with(&json!({
            "proxy_protocol_from": ["127.0.0.1"],
            "routes": [
                { "port": front.port(), "service": "middle", "policy": { "proxy_protocol": version } },
                { "domain": "*", "service": "end", "policy": { "proxy_protocol": 1 } },
            ],
            "services": { "middle": [middle], "end": [server.local_addr().unwrap()] },
        }));
        let config = format!(
            "global\n maxconn 50\nlisten l\n bind {middle} accept-proxy\n server s {} {send}\n",
            router.addrs[0]
        );
        std::fs::write(dir.path().join("haproxy.cfg"), config).unwrap();
        let _haproxy = Running::start(
            Command::new(&haproxy).args(["-db", "-f"]).arg(dir.path().join("haproxy.cfg")).stderr(Stdio::null()),
        );
        wait("HAProxy listens", || TcpStream::connect(middle).is_ok());
        for said in ["PROXY TCP4 192.0.2.9 192.0.2.1 5000 80", "PROXY TCP6 2001:db8::9 2001:db8::1 65535 443"] {
            let mut client = Client::new(front);
            write!(client.stream(), "{said}\r\nGET / HTTP/1.1\r\nHost: h\r\n\r\n").unwrap();
            assert_eq!(BufReader::new(accept(&server)).lines().next().unwrap().unwrap(), said);
        }
    }
}

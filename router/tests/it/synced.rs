//! The whole role: routes and instances from a store, progress back to it.

use std::io::Read as _;
use std::net::SocketAddr;
use std::time::Duration;

use api::discovery::{INSTANCES, Instance, InstanceState, LOADS, OBSERVERS, SHARES, Share, WANTED};
use api::objects::ROUTES;
use api::router::{TIMEOUTS, TIMEOUTS_ROW};
use http1::Method;
use os::signal::Shutdown;
use router::{AccessLog, Options, Settings};
use rpc::Client as ApiClient;
use rpc::endpoint::Endpoint;
use store_client::StoreClient;
use types::route::ClientTimeouts;
use types::{JobId, ReleaseId, ServiceName};

use crate::store::{Disk, Store};
use crate::toy::{Client, Toy, route, service, wait};

const STATUS: Endpoint<(), serde_json::Value> = Endpoint::get("/.well-known/status");
const BACKENDS: Endpoint<(), serde_json::Value> = Endpoint::get("/backends");

fn register(store: &StoreClient, toy: &Toy, state: InstanceState) -> u64 {
    register_for(store, &service(), toy, state)
}

/// Each is of a release of its own name.
fn register_for(store: &StoreClient, service: &ServiceName, toy: &Toy, state: InstanceState) -> u64 {
    let (job, release) = (JobId::parse(&toy.name).unwrap(), ReleaseId::parse(&toy.name).ok());
    let drain_ms = (state == InstanceState::Draining).then_some(4_000);
    let instance = Instance { state, release, drain_ms, ..Instance::up(service.clone(), job, toy.addr.to_string()) };
    INSTANCES.put(store, &[service.as_str(), &toy.name], &instance, None).unwrap()
}

/// A request for a service without an instance waits, the store is told, and the first instance has it.
fn wakes_what_sleeps(store: &StoreClient, addr: SocketAddr) {
    let later = ServiceName::parse("later").unwrap();
    want(store, 1);
    let waiting = || LOADS.list(store, &["later"]).unwrap().0.iter().map(|row| row.value.waiting).sum::<u64>();
    let asking = os::thread::spawn("asking", move || {
        let mut web = Client::new(addr);
        loop {
            let answer = web.send(b"GET / HTTP/1.1\r\nHost: later.example\r\n\r\n", &Method::Get).unwrap();
            // Until the router knows of the route, and that there are to be instances.
            if !matches!(answer.0.headers.get_str("x-slipway-error"), Some("no_such_app" | "no_backend")) {
                return answer;
            }
        }
    })
    .unwrap();
    wait("the store is told that somebody waits", || waiting() == 1);
    let woken = Toy::start("woken");
    register_for(store, &later, &woken, InstanceState::Up);
    let (head, body) = asking.join().unwrap();
    assert_eq!((head.status, body.as_slice()), (200, b"woken".as_slice()));
    wait("the store is told that nobody waits", || waiting() == 0);
    INSTANCES.delete(store, &["later", "woken"]).unwrap();
}

/// Say how many jobs of the service `later` are wanted.
fn want(store: &StoreClient, count: u32) {
    let wanted = (count > 0).then(|| ServiceName::parse("later").unwrap());
    WANTED.put(store, &["a", "r"], &wanted.into_iter().collect(), None).unwrap();
}

/// While a new release is tried, it has the part that it was given.
fn keeps_shares(store: &StoreClient, web: &mut Client) {
    for wanted in ["new", "old"] {
        let share = Share { release: ReleaseId::parse("new").unwrap(), percent: if wanted == "new" { 100 } else { 0 } };
        SHARES.put(store, &[service().as_str()], &share, None).unwrap();
        wait("the share is kept", || (0..10).all(|_| web.get("/").unwrap().1 == wanted.as_bytes()));
    }
    SHARES.delete(store, &[service().as_str()]).unwrap();
}

/// The cluster's keepalive timeout applies to a connection that is already open.
fn follows_timeouts(store: &StoreClient, addr: SocketAddr) {
    let mut idle = Client::new(addr);
    idle.get("/").unwrap();
    let timeouts = ClientTimeouts { keepalive_timeout_ms: 1_000, ..ClientTimeouts::STANDARD };
    TIMEOUTS.put(store, &[TIMEOUTS_ROW], &timeouts, None).unwrap();
    // The read times out before the default of one minute ends.
    assert_eq!(idle.stream().read(&mut [0]).unwrap(), 0);
}

#[test]
fn role_follows_the_store_reports_back_and_outlives_it() {
    let dir = testkit::TempDir::new("router");
    let (disk, shutdown) = (Disk::default(), Shutdown::new());
    let socket = api::paths::store_socket(dir.path());
    let mut up = Some(Store::start(&disk, &socket));
    let store = StoreClient::new(&socket);
    let first = route("r1", "toy.example");
    ROUTES.put(&store, &["r1"], &first, None).unwrap();
    let old = Toy::start("old");
    let at = register(&store, &old, InstanceState::Up);

    let job = JobId::parse("h1-11111111").unwrap();
    // Another program has the port for HTTPS, which keeps nothing else from working.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let options = Options {
        listen: vec![SocketAddr::from(([127, 0, 0, 1], 0))],
        listen_tls: Some(taken.local_addr().unwrap()),
        run_dir: dir.path().to_path_buf(),
        job: job.clone(),
        workers: 2,
        // Long enough for an app that is woken, and then it is over.
        settings: Settings { held_wait: Duration::from_secs(5), ..Settings::STANDARD },
        access_log: AccessLog::Off,
        memory_bytes: None,
        drain_wait: Duration::from_secs(5),
    };
    let ended = shutdown.clone();
    let running = os::thread::spawn("router", move || router::run(&options, &ended)).unwrap();
    let observer = || OBSERVERS.get(&store, &[job.as_str()]).unwrap().map(|row| row.value);
    wait("the router has seen the first instance", || observer().is_some_and(|row| row.seen >= at));
    let client = ApiClient::socket(&api::paths::service_socket(dir.path(), "router", &job));
    // It lets clients in as soon as it knows where they are to go.
    wait("the router is healthy", || client.call(&STATUS, &[], &()).is_ok_and(|status| status["status"] == "healthy"));
    let status = client.call(&STATUS, &[], &()).unwrap();
    assert_eq!(status["status"], "healthy");
    let addr: SocketAddr = status["listen"][0].as_str().unwrap().parse().unwrap();
    let mut web = Client::new(addr);
    assert_eq!(web.get("/").unwrap().1, b"old");

    let mut second = route("r2", "later.example");
    second.service = ServiceName::parse("later").unwrap();
    ROUTES.put(&store, &["r2"], &second, None).unwrap();
    wakes_what_sleeps(&store, addr);
    for (count, code) in [(1, "app_starting"), (0, "no_backend")] {
        want(&store, count);
        wait(code, || {
            let answer = web.send(b"GET / HTTP/1.1\r\nHost: later.example\r\n\r\n", &Method::Get).unwrap();
            answer.0.headers.get_str("x-slipway-error") == Some(code)
        });
    }

    let new = Toy::start("new");
    let at = register(&store, &new, InstanceState::Up);
    wait("the new one is seen", || observer().is_some_and(|row| row.seen >= at));
    keeps_shares(&store, &mut web);
    let at = register(&store, &old, InstanceState::Draining);
    wait("the old one is drained", || observer().is_some_and(|row| row.drained >= at));
    old.kill();
    INSTANCES.delete(&store, &[service().as_str(), "old"]).unwrap();
    assert_eq!(web.get("/").unwrap().1, b"new");

    drop(up.take());
    for _ in 0..50 {
        assert_eq!(web.get("/").unwrap().1, b"new", "without a store the last state serves");
    }
    up = Some(Store::start(&disk, &socket));
    let again = Toy::start("again");
    let at = register(&store, &again, InstanceState::Up);
    wait("the router follows the store again", || observer().is_some_and(|row| row.seen >= at));
    wait("the one that is gone is forgotten", || {
        client.call(&BACKENDS, &[], &()).is_ok_and(|backends| backends.as_array().is_some_and(|all| all.len() == 2))
    });

    follows_timeouts(&store, addr);

    shutdown.ask();
    running.join().unwrap().unwrap();
    assert!(observer().is_none(), "the row ends with the lease");
    drop(up);
}

use std::vec;

use super::*;

const DRAIN: Duration = Duration::from_secs(30);

fn instance(id: &str, port: u16, draining: bool) -> Instance {
    let service = ServiceName::parse("web").unwrap();
    Instance {
        service,
        id: id.into(),
        addr: SocketAddr::from(([10, 0, 0, 1], port)),
        release: None,
        drains: draining.then_some(DRAIN),
    }
}

fn hub() -> Hub {
    let mut hub = Hub::new(Rng::new(7), DRAIN);
    let route = Route::http(RouteId::parse("r1").unwrap(), ServiceName::parse("web").unwrap(), "h");
    hub.apply(Change::Route(route), &mut Due::default());
    hub
}

#[test]
fn progress_holds_back_until_the_draining_backend_is_idle() {
    let (mut hub, mut due) = (hub(), Due::default());
    assert_eq!(hub.open(Instant::START, "h", "/", &[]), Err(Unroutable::NoBackend));
    assert_eq!(hub.open(Instant::START, "x", "/", &[]), Err(Unroutable::NoRoute));
    hub.apply(Change::Instance(instance("old", 1, false), 5), &mut due);
    hub.apply(Change::Seen(5), &mut due);
    assert_eq!(hub.progress(), Progress { seen: 5, drained: 5 });
    let held = hub.open(Instant::START, "h", "/", &[]).unwrap();
    hub.apply(Change::Instance(instance("new", 2, false), 6), &mut due);
    assert_eq!(due, Due::default());
    hub.apply(Change::Instance(instance("old", 1, true), 8), &mut due);
    hub.apply(Change::Seen(8), &mut due);
    assert_eq!((due.retired, due.leaving), (vec![held.backend], vec![(held.backend, DRAIN)]));
    assert_eq!(hub.progress(), Progress { seen: 8, drained: 7 });
    let other = hub.open(Instant::START, "h", "/", &[]).unwrap();
    assert_ne!(other.backend, held.backend);
    assert!(!hub.close(Instant::START, held.backend, Outcome::Done));
    assert_eq!(hub.progress(), Progress { seen: 8, drained: 8 });
    assert!(hub.close(Instant::START, other.backend, Outcome::Done));
}

#[test]
fn seen_never_goes_back() {
    let mut hub = hub();
    hub.apply(Change::Seen(9), &mut Due::default());
    hub.apply(Change::Seen(4), &mut Due::default());
    assert_eq!(hub.progress().seen, 9);
}

#[test]
fn requests_wait_for_a_service_that_is_to_have_backends() {
    let (mut hub, mut due, now) = (hub(), Due::default(), Instant::START);
    assert_eq!(hub.queue(now, "h", "/", 7), Err(Unroutable::NoBackend));
    hub.apply(Change::Wanted([ServiceName::parse("web").unwrap()].into()), &mut due);
    assert_eq!(hub.open(now, "h", "/", &[]), Err(Unroutable::Starting));
    hub.queue(now, "h", "/", 7).unwrap();
    assert_eq!((hub.waits(), hub.loads(now).values().map(|load| load.waiting).sum::<u64>()), (1, 1));
    hub.apply(Change::Instance(instance("one", 1, false), 5), &mut due);
    assert_eq!(due.awaited, [7]);
    let choice = hub.open(now, "h", "/", &[]).unwrap();
    hub.unqueue(now, 7);
    assert_eq!(hub.waits(), 2);
    assert_eq!(hub.open(now, "h", "/", &[choice.backend]), Err(Unroutable::Starting), "it refused: another may come");
}

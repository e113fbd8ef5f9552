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
        since: port.into(),
    }
}

fn route() -> Route {
    Route::http(RouteId::parse("r1").unwrap(), ServiceName::parse("web").unwrap(), "h")
}

fn ask<'a>(route: &'a Route, tried: &'a [BackendId]) -> Ask<'a> {
    Ask { route, tried, mark: None }
}

fn hub() -> Hub {
    Hub::new(Rng::new(7), DRAIN)
}

#[test]
fn leader_is_the_oldest_or_the_chosen_one_and_nobody_stands_in_for_it() {
    let (mut hub, mut due, now, route) = (hub(), Due::default(), Instant::START, Route { leader: true, ..route() });
    hub.apply(Change::Wanted([route.service.clone()].into()), &mut due);
    hub.apply(Change::Instance(instance("young", 2, false), 5), &mut due);
    hub.apply(Change::Instance(instance("old", 1, false), 6), &mut due);
    let first = hub.open(now, ask(&route, &[])).unwrap();
    assert_eq!((first.addr.port(), hub.open(now, ask(&route, &[first.backend]))), (1, Err(Unroutable::Starting)));
    hub.apply(Change::Leaders([(route.service.clone(), "absent".into())].into()), &mut due);
    assert_eq!(hub.open(now, ask(&route, &[])), Err(Unroutable::Starting));
    hub.queue(now, &route.service, 7).unwrap();
    hub.apply(Change::Leaders([(route.service.clone(), "young".into())].into()), &mut due);
    assert_eq!((due.awaited, hub.open(now, ask(&route, &[])).unwrap().addr.port()), (vec![7], 2));
}

#[test]
fn weights_share_requests_between_services_that_have_backends() {
    let (mut hub, mut due, mut route) = (hub(), Due::default(), route());
    let [beta, absent] = ["beta", "absent"].map(|name| ServiceName::parse(name).unwrap());
    route.policy.weights = [(beta.clone(), 20), (absent, 30)].into();
    hub.apply(Change::Instance(instance("own", 1, false), 5), &mut due);
    hub.apply(Change::Instance(Instance { service: beta, ..instance("other", 2, false) }, 6), &mut due);
    let others = (0..10_000).filter(|_| hub.open(Instant::START, ask(&route, &[])).unwrap().addr.port() == 2).count();
    assert!((1_850..2_150).contains(&others), "{others}");
}

#[test]
fn progress_holds_back_until_the_draining_backend_is_idle() {
    let (mut hub, mut due) = (hub(), Due::default());
    assert_eq!(hub.open(Instant::START, ask(&route(), &[])), Err(Unroutable::NoBackend));
    hub.apply(Change::Instance(instance("old", 1, false), 5), &mut due);
    hub.apply(Change::Seen(5), &mut due);
    assert_eq!(hub.progress(), Progress { seen: 5, drained: 5 });
    let held = hub.open(Instant::START, ask(&route(), &[])).unwrap();
    hub.apply(Change::Instance(instance("new", 2, false), 6), &mut due);
    assert_eq!(due, Due::default());
    hub.apply(Change::Instance(instance("old", 1, true), 8), &mut due);
    hub.apply(Change::Seen(8), &mut due);
    assert_eq!((due.retired, due.leaving), (vec![held.backend], vec![(held.backend, DRAIN)]));
    assert_eq!(hub.progress(), Progress { seen: 8, drained: 7 });
    let other = hub.open(Instant::START, ask(&route(), &[])).unwrap();
    assert_ne!(other.backend, held.backend);
    assert!(!hub.close(Instant::START, held.backend, Outcome::Done));
    assert_eq!(hub.progress(), Progress { seen: 8, drained: 8 });
    assert!(hub.close(Instant::START, other.backend, Outcome::Done));
}

#[test]
fn backend_is_not_waited_for_if_none_of_its_routes_drains() {
    for (wishes, drained) in [([false, false], 8), ([false, true], 7)] {
        let (mut hub, mut due) = (hub(), Due::default());
        for (id, drain_backends) in ["r1", "r2"].into_iter().zip(wishes) {
            hub.apply(Change::route(Route { id: RouteId::parse(id).unwrap(), drain_backends, ..route() }), &mut due);
        }
        hub.apply(Change::Instance(instance("old", 1, false), 5), &mut due);
        hub.open(Instant::START, ask(&route(), &[])).unwrap();
        hub.apply(Change::Instance(instance("old", 1, true), 8), &mut due);
        hub.apply(Change::Seen(8), &mut due);
        assert_eq!(hub.progress(), Progress { seen: 8, drained });
        assert_eq!(hub.open(Instant::START, ask(&route(), &[])), Err(Unroutable::NoBackend));
    }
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
    assert_eq!(hub.queue(now, &route().service, 7), Err(Unroutable::NoBackend));
    hub.apply(Change::Wanted([ServiceName::parse("web").unwrap()].into()), &mut due);
    assert_eq!(hub.open(now, ask(&route(), &[])), Err(Unroutable::Starting));
    hub.queue(now, &route().service, 7).unwrap();
    assert_eq!((hub.waits(), hub.loads(now).values().map(|load| load.waiting).sum::<u64>()), (1, 1));
    hub.apply(Change::Instance(instance("one", 1, false), 5), &mut due);
    assert_eq!(due.awaited, [7]);
    let choice = hub.open(now, ask(&route(), &[])).unwrap();
    hub.unqueue(now, 7);
    assert_eq!(hub.waits(), 2);
    assert_eq!(
        hub.open(now, ask(&route(), &[choice.backend])),
        Err(Unroutable::Starting),
        "it refused: another may come"
    );
}

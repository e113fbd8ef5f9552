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

fn ask<'a>(route: &'a Route, tried: &'a [BackendId]) -> BackendQuery<'a> {
    BackendQuery { route, tried, mark: None }
}

fn routing() -> RoutingState {
    RoutingState::new(Rng::new(7), DRAIN)
}

#[test]
fn leader_is_the_oldest_or_the_chosen_one_and_nobody_stands_in_for_it() {
    let (mut routing, mut due, now, route) =
        (routing(), Due::default(), Instant::START, Route { leader: true, ..route() });
    routing.apply(Change::DesiredServices([route.service.clone()].into()), &mut due);
    routing.apply(Change::Instance(instance("young", 2, false), 5), &mut due);
    routing.apply(Change::Instance(instance("old", 1, false), 6), &mut due);
    let first = routing.open(now, ask(&route, &[])).unwrap();
    assert_eq!((first.addr.port(), routing.open(now, ask(&route, &[first.backend]))), (1, Err(Unroutable::Starting)));
    routing.apply(Change::Leaders([(route.service.clone(), "absent".into())].into()), &mut due);
    assert_eq!(routing.open(now, ask(&route, &[])), Err(Unroutable::Starting));
    routing.queue(now, &route, 7).unwrap();
    routing.apply(Change::Leaders([(route.service.clone(), "young".into())].into()), &mut due);
    assert_eq!((due.awaited, routing.open(now, ask(&route, &[])).unwrap().addr.port()), (vec![7], 2));
}

#[test]
fn weights_share_requests_between_services_that_have_backends() {
    let (mut routing, mut due, mut route) = (routing(), Due::default(), route());
    let [beta, absent] = ["beta", "absent"].map(|name| ServiceName::parse(name).unwrap());
    route.policy.weights = [(beta.clone(), 20), (absent, 30)].into();
    routing.apply(Change::Instance(instance("own", 1, false), 5), &mut due);
    routing.apply(Change::Instance(Instance { service: beta, ..instance("other", 2, false) }, 6), &mut due);
    let others =
        (0..10_000).filter(|_| routing.open(Instant::START, ask(&route, &[])).unwrap().addr.port() == 2).count();
    assert!((1_850..2_150).contains(&others), "{others}");
}

#[test]
fn progress_holds_back_until_the_draining_backend_is_idle() {
    let (mut routing, mut due) = (routing(), Due::default());
    assert_eq!(routing.open(Instant::START, ask(&route(), &[])), Err(Unroutable::NoBackend));
    routing.apply(Change::Instance(instance("old", 1, false), 5), &mut due);
    routing.apply(Change::Seen(5), &mut due);
    assert_eq!(routing.progress(), Progress { seen: 5, drained: 5 });
    let held = routing.open(Instant::START, ask(&route(), &[])).unwrap();
    routing.apply(Change::Instance(instance("new", 2, false), 6), &mut due);
    assert_eq!(due, Due::default());
    routing.apply(Change::Instance(instance("old", 1, true), 8), &mut due);
    routing.apply(Change::Seen(8), &mut due);
    assert_eq!((due.retired, due.leaving), (vec![held.backend], vec![(held.backend, DRAIN)]));
    assert_eq!(routing.progress(), Progress { seen: 8, drained: 7 });
    let other = routing.open(Instant::START, ask(&route(), &[])).unwrap();
    assert_ne!(other.backend, held.backend);
    assert!(!routing.close(Instant::START, held.backend, Outcome::Done));
    assert_eq!(routing.progress(), Progress { seen: 8, drained: 8 });
    assert!(routing.close(Instant::START, other.backend, Outcome::Done));
}

#[test]
fn backend_is_not_waited_for_if_none_of_its_routes_drains() {
    for (wishes, drained) in [([false, false], 8), ([false, true], 7)] {
        let (mut routing, mut due) = (routing(), Due::default());
        for (id, drain_backends) in ["r1", "r2"].into_iter().zip(wishes) {
            routing
                .apply(Change::route(Route { id: RouteId::parse(id).unwrap(), drain_backends, ..route() }), &mut due);
        }
        routing.apply(Change::Instance(instance("old", 1, false), 5), &mut due);
        routing.open(Instant::START, ask(&route(), &[])).unwrap();
        routing.apply(Change::Instance(instance("old", 1, true), 8), &mut due);
        routing.apply(Change::Seen(8), &mut due);
        assert_eq!(routing.progress(), Progress { seen: 8, drained });
        assert_eq!(routing.open(Instant::START, ask(&route(), &[])), Err(Unroutable::NoBackend));
    }
}

#[test]
fn seen_never_goes_back() {
    let mut routing = routing();
    routing.apply(Change::Seen(9), &mut Due::default());
    routing.apply(Change::Seen(4), &mut Due::default());
    assert_eq!(routing.progress().seen, 9);
}

#[test]
fn requests_wait_for_a_service_that_is_to_have_backends() {
    let (mut routing, mut due, now) = (routing(), Due::default(), Instant::START);
    assert_eq!(routing.queue(now, &route(), 7), Err(Unroutable::NoBackend));
    routing.apply(Change::DesiredServices([ServiceName::parse("web").unwrap()].into()), &mut due);
    assert_eq!(routing.open(now, ask(&route(), &[])), Err(Unroutable::Starting));
    routing.queue(now, &route(), 7).unwrap();
    assert_eq!((routing.waits(), routing.loads(now).values().map(|load| load.waiting).sum::<u64>()), (1, 1));
    routing.apply(Change::Instance(instance("one", 1, false), 5), &mut due);
    assert_eq!(due.awaited, [7]);
    let choice = routing.open(now, ask(&route(), &[])).unwrap();
    routing.unqueue(now, 7);
    assert_eq!(routing.waits(), 2);
    assert_eq!(
        routing.open(now, ask(&route(), &[choice.backend])),
        Err(Unroutable::Starting),
        "it refused: another may come"
    );
}

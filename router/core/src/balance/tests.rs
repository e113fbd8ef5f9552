use alloc::collections::BTreeMap;
use alloc::format;

use super::*;

fn service() -> ServiceName {
    ServiceName::parse("web").unwrap()
}

fn addr(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn instance(id: &str, addr: SocketAddr) -> Instance {
    Instance::up(service(), id.into(), addr)
}

impl Balance {
    fn place(&mut self, now: Instant, tried: &[BackendId], rng: &mut Rng) -> Option<(BackendId, SocketAddr)> {
        self.open(now, self.choose(now, &service(), tried, rng)?).map(|choice| (choice.backend, choice.addr))
    }
}

fn with(count: u16) -> Balance {
    let mut balance = Balance::new();
    for port in 1..=count {
        assert_eq!(balance.put(&instance(&format!("i{port}"), addr(port)), BackendState::Up), None);
    }
    balance
}

#[test]
fn open_spreads_by_in_flight() {
    let (mut balance, mut rng) = (with(4), Rng::new(1));
    for _ in 0..400 {
        balance.place(Instant::START, &[], &mut rng).unwrap();
    }
    let loads: Vec<u64> = balance.iter().map(|(_, backend)| backend.in_flight).collect();
    assert!(loads.iter().all(|load| (95..=105).contains(load)), "two choices keep the loads close: {loads:?}");
}

#[test]
fn open_passes_over_tried_and_refused() {
    let (mut balance, mut rng) = (with(3), Rng::new(1));
    let mut tried = Vec::new();
    for _ in 0..3 {
        let (id, _) = balance.place(Instant::START, &tried, &mut rng).unwrap();
        assert!(!tried.contains(&id));
        tried.push(id);
    }
    assert_eq!(balance.place(Instant::START, &tried, &mut rng), None);
    let now = Instant::from_millis(10);
    balance.refused(now, tried[0]);
    for _ in 0..50 {
        assert_ne!(balance.place(now, &[], &mut rng).unwrap().0, tried[0]);
    }
    let later = now.after(EJECT_FIRST);
    let mut seen = BTreeMap::new();
    for _ in 0..50 {
        *seen.entry(balance.place(later, &[], &mut rng).unwrap().0).or_insert(0) += 1;
    }
    assert!(seen.contains_key(&tried[0]), "it comes back after its time");
    tried.iter().for_each(|id| balance.refused(later, *id));
    assert!(balance.place(later, &[], &mut rng).is_some(), "all ejected is as good as none ejected");
}

#[test]
fn draining_reports_the_lowest_busy_revision() {
    let (mut balance, mut rng) = (with(2), Rng::new(1));
    let (one, _) = balance.place(Instant::START, &[], &mut rng).unwrap();
    let (two, _) = balance.place(Instant::START, &[one], &mut rng).unwrap();
    let name = |id| balance.get(id).map(|backend: &Backend| (backend.instance.clone(), backend.addr)).unwrap();
    let ((a, a_addr), (b, b_addr)) = (name(one), name(two));
    assert_eq!(balance.put(&instance(&a, a_addr), BackendState::Draining(7)), Some(one));
    assert_eq!(balance.put(&instance(&b, b_addr), BackendState::Draining(9)), Some(two));
    assert_eq!(balance.place(Instant::START, &[], &mut rng), None);
    assert_eq!(balance.draining_since(), Some(7));
    assert!(!balance.close(Instant::START, one), "its connection must not be kept");
    assert_eq!(balance.draining_since(), Some(9));
    assert_eq!(balance.remove(&service(), &b), Some(two));
    assert_eq!(balance.draining_since(), None, "nobody waits for one that is gone");
    assert!(balance.get(two).is_some());
    balance.close(Instant::START, two);
    assert!(balance.get(two).is_none());
}

#[test]
fn put_with_a_new_address_is_a_new_backend() {
    let (mut balance, mut rng) = (with(1), Rng::new(1));
    let (old, _) = balance.place(Instant::START, &[], &mut rng).unwrap();
    assert_eq!(balance.put(&instance("i1", addr(99)), BackendState::Up), Some(old));
    let (new, at) = balance.place(Instant::START, &[], &mut rng).unwrap();
    assert_ne!(new, old);
    assert_eq!(at, addr(99));
    balance.close(Instant::START, old);
    assert!(balance.get(old).is_none());
}

fn release(name: &str) -> ReleaseId {
    ReleaseId::parse(name).unwrap()
}

/// Three instances of the old release and one of the new one, which has a share.
fn shared(percent: u8) -> Balance {
    let mut balance = Balance::new();
    for (port, of) in [(1, "old"), (2, "old"), (3, "old"), (4, "new")] {
        let one = Instance { release: Some(release(of)), ..instance(&format!("i{port}"), addr(port)) };
        balance.put(&one, BackendState::Up);
    }
    balance.share(BTreeMap::from([(service(), Share { release: release("new"), percent })]));
    balance
}

/// Of 10,000 requests, how many went to the new release. Each ends before the next but one begins.
fn to_new(balance: &mut Balance, now: Instant) -> u64 {
    let (mut rng, mut last) = (Rng::new(3), None);
    let of_new = |balance: &Balance| {
        let new = balance.iter().filter(|(_, backend)| backend.release == Some(release("new")));
        new.map(|(_, backend)| backend.requests).sum::<u64>()
    };
    let before = of_new(balance);
    for _ in 0..10_000 {
        let (id, _) = balance.place(now, &[], &mut rng).unwrap();
        last.replace(id).map(|id| balance.close(Instant::START, id));
    }
    last.map(|id| balance.close(Instant::START, id));
    of_new(balance) - before
}

#[test]
fn shares_hold_whatever_the_number_of_instances() {
    for (percent, expected) in [(0, 0..=0), (5, 400..=600), (50, 4_800..=5_200), (100, 10_000..=10_000)] {
        let new = to_new(&mut shared(percent), Instant::START);
        assert!(expected.contains(&new), "{percent} %: {new} of 10,000");
    }
    let mut balance = shared(5);
    balance.share(BTreeMap::new());
    let new = to_new(&mut balance, Instant::START);
    assert!((2_000..=3_000).contains(&new), "without a share all instances are alike: {new} of 10,000");
}

#[test]
fn share_of_a_side_without_instances_goes_to_the_other() {
    let mut balance = shared(50);
    let new = balance.iter().find(|(_, backend)| backend.instance == "i4").unwrap().0;
    balance.refused(Instant::START, new);
    assert_eq!(to_new(&mut balance, Instant::START), 0, "it refuses connections");
    assert!(to_new(&mut balance, Instant::START.after(EJECT_FIRST)) > 4_000, "it is back");
    balance.remove(&service(), "i4");
    assert_eq!(to_new(&mut balance, Instant::START), 0);
    let mut balance = shared(0);
    for port in 1..=3 {
        balance.remove(&service(), &format!("i{port}"));
    }
    assert_eq!(to_new(&mut balance, Instant::START), 10_000, "better than an error");
}

#[test]
fn share_leaves_open_requests_where_they_are() {
    let (mut balance, mut rng) = (shared(100), Rng::new(5));
    let (held, _) = balance.place(Instant::START, &[], &mut rng).unwrap();
    balance.share(BTreeMap::from([(service(), Share { release: release("new"), percent: 0 })]));
    assert_eq!(balance.get(held).map(|backend| (backend.state, backend.in_flight)), Some((BackendState::Up, 1)));
    assert!(balance.close(Instant::START, held), "and its connection may be kept");
}

#[test]
fn loads_add_up_and_outlive_backends() {
    let (mut balance, mut rng) = (with(2), Rng::new(1));
    let at = Instant::from_millis;
    let (one, _) = balance.place(at(1_000), &[], &mut rng).unwrap();
    let (two, _) = balance.place(at(2_000), &[one], &mut rng).unwrap();
    let load = |balance: &Balance, now| balance.loads(now)[&service()];
    let both = Load { in_flight: 2, waiting: 0, requests: 2, busy_ms: 3_000 };
    assert_eq!(load(&balance, at(3_000)), both, "one for two seconds, one for one");
    balance.close(at(4_000), one);
    balance.close(at(6_000), two);
    balance.remove(&service(), "i1");
    balance.remove(&service(), "i2");
    let done = Load { in_flight: 0, waiting: 0, requests: 2, busy_ms: 7_000 };
    assert_eq!(load(&balance, at(9_000)), done);
    balance.forget_all_but(&BTreeSet::from([service()]));
    assert_eq!(load(&balance, at(9_000)), done);
    balance.forget_all_but(&BTreeSet::new());
    assert!(balance.loads(at(9_000)).is_empty());
}

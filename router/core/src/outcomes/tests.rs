use alloc::format;
use alloc::vec::Vec;

use http1::Method;

use super::*;
use crate::{BackendState, Balance, Instance};

fn release(number: u32) -> ReleaseId {
    format!("00000000-0000-4000-8000-{number:012}").parse().unwrap()
}

fn backend(service: &str, number: u32) -> Backend {
    let instance = Instance::up(service.parse().unwrap(), "job".into(), "127.0.0.1:80".parse().unwrap());
    let mut balance = Balance::new();
    balance.put(&Instance { release: Some(release(number)), ..instance }, BackendState::Up);
    balance.iter().next().unwrap().1.clone()
}

fn answered(path: &str, status: u16) -> Record {
    Record {
        method: Some(Method::Get),
        path: path.into(),
        host: String::new(),
        status,
        is_event_stream: false,
        service: Duration::ZERO,
        unanswered_after: Duration::ZERO,
        connect: None,
        responded: Some(Duration::ZERO),
        bytes_out: 0,
        bytes_in: 0,
        request_id: String::new(),
        code: None,
        cause: None,
        backend: None,
        entry: None,
        client: [10, 0, 0, 1].into(),
        protocol: "http",
    }
}

/// A word that is no id.
fn word(number: u32) -> String {
    format!("{number}").bytes().map(|digit| char::from(digit - b'0' + b'p')).collect()
}

#[test]
fn only_the_apps_own_faults_are_failures() {
    let seconds = Duration::from_secs;
    let ended = |status, code, after| Record {
        code: Some(code),
        responded: None,
        service: seconds(after),
        ..answered("/", status)
    };
    for (name, record, outcome) in [
        ("a login", answered("/", 401), Some(Outcome::Denied)),
        ("a redirect", answered("/", 302), Some(Outcome::Redirected)),
        ("a cached page", answered("/", 304), Some(Outcome::Served)),
        ("a missing page", answered("/", 404), Some(Outcome::Rejected)),
        ("an error", answered("/", 503), Some(Outcome::Failed)),
        ("a long download", Record { service: seconds(99), ..answered("/", 200) }, Some(Outcome::Served)),
        ("a late page", Record { responded: Some(seconds(11)), ..answered("/", 200) }, Some(Outcome::ServedLate)),
        (
            "a wait for a sleeping app",
            Record { connect: Some(seconds(10)), responded: Some(seconds(11)), ..answered("/", 200) },
            Some(Outcome::Served),
        ),
        ("a slow upload", Record { bytes_in: 1 << 20, ..ended(499, "client_closed", 30) }, None),
        ("a client that leaves at once", ended(499, "client_closed", 0), None),
        ("a client that gives up", ended(499, "client_closed", 2), Some(Outcome::TimedOut)),
        ("a crash", ended(502, "backend_closed", 0), Some(Outcome::Failed)),
        ("a router without memory", ended(503, "overloaded", 0), None),
        ("a TCP connection", Record { method: None, ..ended(502, "backend_refused", 0) }, None),
    ] {
        assert_eq!(Outcome::of(&record), outcome, "{name}");
    }
}

#[test]
fn counts_have_the_latest_requests_and_those_that_still_wait() {
    let (mut outcomes, web) = (Outcomes::default(), backend("web", 1));
    for number in 0..100 {
        let status = if number < 97 { 200 } else { 500 };
        outcomes.record(Instant::START, &web, &answered(&format!("/orders/{number}"), status));
    }
    let waiting = Record { client: [10, 0, 0, 2].into(), ..answered("/orders/7", 0) };
    let counts = &outcomes.of(&release(1), [&waiting].into_iter()).paths["/orders/:id"];
    assert_eq!((counts.served, counts.timeouts, counts.latest, counts.failed.latest), (97, 1, 8, 4));
    assert_eq!((Vec::from_iter(counts.failed.by_client.values().copied()), counts.failed_last), ([3, 1].into(), 4));

    (0..100)
        .for_each(|number| outcomes.record(Instant::START, &web, &answered(&format!("/blog/{}", word(number)), 500)));
    let paths = outcomes.of(&release(1), [].into_iter()).paths;
    assert_eq!((paths.len(), paths["/blog/*"].failed.count()), (SIBLINGS_MAX + 2, 100 - SIBLINGS_MAX as u64));
}

#[test]
fn million_paths_and_many_releases_use_bounded_memory() {
    let (mut outcomes, web) = (Outcomes::default(), backend("web", 0));
    for number in 0..1_000_000 {
        outcomes.record(Instant::START, &web, &answered(&format!("/{}", word(number)), 404));
    }
    outcomes.record(Instant::START, &web, &answered("/checkout", 200));
    let counts = outcomes.of(&release(0), [].into_iter());
    assert_eq!((counts.paths.len(), counts.total(PathCounts::requests)), (REJECTED_PATHS_MAX + 2, 1_000_001));
    assert_eq!(counts.paths["/checkout"].served, 1);

    for number in 1..=600 {
        let job = backend(&format!("app-{}", number % 100), number);
        let now = Instant::START.after(Duration::from_secs(number.into()));
        (0..300).for_each(|path| outcomes.record(now, &job, &answered(&format!("/{}/a", word(path)), 200)));
    }
    assert_eq!(outcomes.releases.len(), 100 * RELEASES_MAX + 1);
    assert!(!outcomes.releases.contains_key(&release(100)) && outcomes.releases[&release(600)].paths.len() > PATHS_MIN);
    assert!(outcomes.paths <= ALL_PATHS_MAX + outcomes.releases.len() * (PATHS_MIN + 1));
    outcomes.forget_all_but(&[web.service].into());
    assert_eq!(outcomes.paths, REJECTED_PATHS_MAX + 2);
}

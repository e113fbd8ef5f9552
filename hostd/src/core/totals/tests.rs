use stdx::Rng;

use super::*;

const DAEMON_STARTED_MS: u64 = 1_000;

fn blog() -> AppId {
    "blog".parse().unwrap()
}

fn at(seconds: u64) -> Instant {
    Instant::from_millis(seconds * 1_000)
}

fn job(name: u64, started_ms: u64, cpu_us: u64) -> JobReading {
    JobReading {
        job: format!("h1-{name:08}").parse().unwrap(),
        app: blog(),
        process_type: "web".parse().unwrap(),
        started_ms,
        usage: ProcessSample { cpu_us, throttled_us: cpu_us / 2, memory_bytes: 2_048, memory_limit_bytes: 4_096 },
    }
}

fn router(started_ms: u64, good: u64, bad: u64) -> RouterCounters {
    let tally = Tally { statuses: [(200, good), (503, bad)].into(), ..Tally::default() };
    RouterCounters { started_ms, routes: [("r1".parse().unwrap(), (blog(), tally))].into() }
}

fn web(totals: &Totals) -> ProcessSample {
    totals.sample().processes.remove(&blog()).and_then(|types| types.into_values().next()).unwrap_or_default()
}

fn route(totals: &Totals) -> (u64, u64) {
    totals.sample().routes.into_values().next().unwrap_or_default()
}

#[test]
fn sources_count_from_their_start_unless_they_may_have_been_counted() {
    let mut totals = Totals::new(DAEMON_STARTED_MS);
    // The time, the sources, and the expected CPU time, requests and errors.
    let steps = [
        (0, vec![job(1, 500, 900)], vec![router(500, 90, 9)], (0, 0, 0)),
        (10, vec![job(1, 500, 910), job(2, 2_000, 5)], vec![router(500, 92, 10)], (15, 3, 1)),
        // Neither responds.
        (20, vec![], vec![], (15, 3, 1)),
        (30, vec![job(2, 2_000, 7)], vec![router(500, 93, 10), router(500, 94, 10), router(3_000, 4, 1)], (17, 10, 2)),
        // A restart in place, and a route that was undeleted.
        (40, vec![job(2, 4_000, 3)], vec![router(3_000, 1, 0)], (20, 11, 2)),
        // Both are forgotten, and return.
        (700, vec![], vec![], (20, 11, 2)),
        (710, vec![job(2, 4_000, 50)], vec![router(3_000, 50, 0)], (20, 11, 2)),
        (720, vec![job(2, 4_000, 51)], vec![router(3_000, 51, 0)], (21, 12, 2)),
        (720 + 86_401, vec![], vec![], (0, 0, 0)),
    ];
    for (seconds, jobs, routers, expected) in steps {
        totals.add(at(seconds), Reading { jobs, routers, ..Reading::default() });
        assert_eq!((web(&totals).cpu_us, route(&totals).0, route(&totals).1), expected, "at {seconds} s");
    }
    assert_eq!(totals.sample(), HostSample::default());
}

#[test]
fn records_hold_the_use_since_the_previous_reading() {
    let mut totals = Totals::new(DAEMON_STARTED_MS);
    let machine =
        |cpu_us| MachineSample { cpu_us, memory_bytes: 9_216, memory_available_bytes: 1_024, ..Default::default() };
    let first = totals.add(at(0), Reading { machine: machine(7_000), ..Reading::default() });
    assert_eq!(first, [(Series::Host, Record::default())].into());
    let jobs = vec![job(1, 2_000, 30), job(2, 2_000, 12)];
    let used = totals.add(at(10), Reading { machine: machine(7_500), jobs, routers: vec![router(2_000, 5, 2)] });
    let traffic = Record { millis: 10_000, requests: 7, errors: 2, ..Record::default() };
    assert_eq!(used[&Series::Host], Record { cpu_us: 500, memory_kib_ms: 80_000, ..traffic });
    assert_eq!(used[&Series::App(blog())], Record { cpu_us: 42, memory_kib_ms: 40_000, ..traffic });
    assert_eq!(
        web(&totals),
        ProcessSample { cpu_us: 42, throttled_us: 21, memory_bytes: 4_096, memory_limit_bytes: 8_192 }
    );
    totals.add(at(20), Reading { routers: vec![router(2_000, 6, 2)], ..Reading::default() });
    assert_eq!(web(&totals), ProcessSample { cpu_us: 42, throttled_us: 21, ..ProcessSample::default() });
    assert_eq!(totals.recent(at(69)), [AppTraffic { app: blog(), requests: 8, errors: 2, abandoned: 0 }]);
    assert_eq!(totals.recent(at(70)), [AppTraffic { app: blog(), requests: 1, errors: 0, abandoned: 0 }]);
    assert_eq!(totals.recent(at(80)), []);
    let mut in_maintenance = router(2_000, 6, 9);
    in_maintenance.routes.values_mut().for_each(|(_, tally)| tally.maintenance = 6);
    totals.add(at(90), Reading { routers: vec![in_maintenance], ..Reading::default() });
    assert_eq!(totals.recent(at(90)), [AppTraffic { app: blog(), requests: 7, errors: 1, abandoned: 0 }]);
}

#[test]
fn sim_totals_count_every_request_once_across_replaced_and_silent_routers() {
    testkit::sweep("sim_totals_count_every_request_once_across_replaced_and_silent_routers", |seed| {
        let mut rng = Rng::new(seed);
        let mut totals = Totals::new(DAEMON_STARTED_MS);
        let mut live = (DAEMON_STARTED_MS, 0);
        let mut served = 0;
        let mut recorded = 0;
        for step in 1..=100 {
            let requests = rng.below(50);
            live.1 += requests;
            served += requests;
            let mut routers = Vec::new();
            if rng.chance(3, 4) {
                routers.push(router(live.0, live.1, 0));
            }
            if step == 100 || rng.chance(1, 8) {
                // It serves one more request while it drains, and leaves its final counters.
                served += 1;
                routers.push(router(live.0, live.1 + 1, 0));
                live = (DAEMON_STARTED_MS + step * 10_000, 0);
            }
            recorded += totals.add(at(step * 10), Reading { routers, ..Reading::default() })[&Series::Host].requests;
            assert!(recorded <= served && route(&totals).0 == recorded, "step {step}");
        }
        assert_eq!(totals.sample().apps[&blog()].requests(), served);
    });
}

//! The verdict on a release, against a model of clients, routers and two releases.

use std::collections::VecDeque;
use std::time::Duration;

use controller_core::verdict::{Evaluator, Finding, RouterCounts, Rules, SAMPLE_INTERVAL, Sample, ServingJob, Stage};
use stdx::{Instant, Rng};
use types::JobId;
use types::outcomes::{PathCounts, ReleaseCounts};

const PATHS: [&str; 5] = ["/", "/cart", "/items/:id", "/search", "/checkout"];
const WATCH_S: u64 = 300;

/// The client that misbehaves, and the first of the scanners.
const BAD_CLIENT: u8 = 20;
const SCANNER: u8 = 21;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Page,
    Denied,
    Redirect,
    Missing,
    Error,
    Hang,
    Late,
}

/// The new release's reply to a path, so many seconds after the switch.
type Code = fn(&str, u64, &mut Rng) -> Reply;

/// Times are in seconds after the switch.
#[derive(Clone, Copy, Debug)]
struct Scenario {
    code: Code,
    per_minute: u64,
    clients: u64,
    history_s: u64,
    background_percent: u64,
    /// A path that has always failed, and that is in more demand after the switch.
    has_old_fault: bool,
    /// The number of scanners, their start, and the app's reply to them.
    scanners: Option<(u8, u64, Reply)>,
    /// The start of one client's flood of bad requests, and the app's reply.
    bad_client: Option<(u64, Reply)>,
    /// The start and the end of a database's outage, and the app's reply.
    outage: Option<(u64, u64, Reply)>,
    /// The time before the switch at which a service that nobody observes fails for good.
    fails_before_s: Option<u64>,
    canary_percent: Option<u64>,
    rules: Rules,
}

fn usual(code: Code) -> Scenario {
    Scenario {
        code,
        per_minute: 300,
        clients: 4,
        history_s: 60,
        background_percent: 2,
        has_old_fault: false,
        scanners: None,
        bad_client: None,
        outage: None,
        fails_before_s: None,
        canary_percent: None,
        rules: Rules::default(),
    }
}

const HEALTHY: Code = |_, _, _| Reply::Page;

#[derive(Default)]
struct Router {
    counts: RouterCounts,
    /// The latest replies of each path of the old release.
    latest: std::collections::BTreeMap<String, VecDeque<Reply>>,
}

fn count(counts: &mut ReleaseCounts, path: &str, client: u8, reply: Reply) {
    let path: &mut PathCounts = counts.paths.entry(path.to_owned()).or_default();
    match reply {
        Reply::Page | Reply::Denied | Reply::Redirect => path.served += 1,
        Reply::Missing => *path.rejected.by_client.entry(client).or_default() += 1,
        Reply::Error | Reply::Hang | Reply::Late => *path.failed.by_client.entry(client).or_default() += 1,
    }
    path.denied += u64::from(reply == Reply::Denied);
    path.redirected += u64::from(reply == Reply::Redirect);
    path.timeouts += u64::from(matches!(reply, Reply::Hang | Reply::Late));
    path.served_late += u64::from(reply == Reply::Late);
}

impl Router {
    fn record(&mut self, is_new: bool, path: &str, client: u8, reply: Reply) {
        if is_new {
            let of_job =
                if reply == Reply::Hang { &mut self.counts.new.unanswered } else { &mut self.counts.new.responses };
            *of_job.entry(job().to_string()).or_default() += 1;
            return count(&mut self.counts.new, path, client, reply);
        }
        count(&mut self.counts.old, path, client, reply);
        let latest = self.latest.entry(path.to_owned()).or_default();
        latest.push_front(reply);
        latest.truncate(8);
        let among = |wanted: &[Reply]| latest.iter().filter(|reply| wanted.contains(reply)).count() as u64;
        let counts = self.counts.old.paths.get_mut(path).unwrap();
        counts.latest = latest.len() as u64;
        counts.failed_last =
            latest.iter().take_while(|reply| [Reply::Error, Reply::Hang].contains(reply)).count() as u64;
        counts.failed.latest = among(&[Reply::Error, Reply::Hang]);
        counts.rejected.latest = among(&[Reply::Missing]);
    }
}

fn job() -> JobId {
    "h1-11111111".parse().unwrap()
}

impl Scenario {
    /// The requests of one second, each with its client, and the reply that it gets from any release.
    fn requests(&self, second: Option<u64>, rng: &mut Rng) -> Vec<(String, u8, Option<Reply>)> {
        let mut requests = Vec::new();
        for _ in 0..self.per_minute / 60 + u64::from(rng.chance(self.per_minute % 60, 60)) {
            let client = u8::try_from(rng.below(self.clients)).unwrap();
            if self.has_old_fault && rng.chance(if second.is_some() { 60 } else { 15 }, 100) {
                requests.push(("/export".to_owned(), client, Some(Reply::Error)));
            } else {
                let background = rng.chance(self.background_percent, 100).then_some(Reply::Error);
                requests.push((PATHS[rng.index(PATHS.len())].to_owned(), client, background));
            }
        }
        if let Some((count, start, reply)) = self.scanners
            && second >= Some(start)
        {
            requests
                .extend((0..count * 4).map(|at| (format!("/scan-{}", rng.below(40)), SCANNER + at / 4, Some(reply))));
        }
        if let Some((start, reply)) = self.bad_client
            && second >= Some(start)
        {
            requests.extend((0..20).map(|_| ("/search".to_owned(), BAD_CLIENT, Some(reply))));
        }
        requests
    }

    /// The reply of either release while something that it needs is down.
    fn outage_reply(&self, second: u64) -> Option<Reply> {
        match self.outage {
            _ if self.fails_before_s.is_some() => Some(Reply::Error),
            Some((start, end, reply)) if (start..end).contains(&second) => Some(reply),
            _ => None,
        }
    }

    /// The finding at the end of the watch, or the one that ends it, with its second.
    fn run(&self, rng: &mut Rng) -> (Finding, u64) {
        let mut routers = [Router::default(), Router::default()];
        for left in (0..self.history_s).rev() {
            for (path, client, reply) in self.requests(None, rng) {
                let is_down = self.fails_before_s.is_some_and(|before| left < before);
                let reply = if is_down { Reply::Error } else { reply.unwrap_or(Reply::Page) };
                routers[rng.index(2)].record(false, &path, client, reply);
            }
        }
        let mut evaluator = Evaluator::new(self.rules);
        let stage = if self.canary_percent.is_some() { Stage::Canary } else { Stage::Live };
        let (mut hanging, mut probe) = (VecDeque::new(), None);
        for second in 0..WATCH_S {
            let now = Instant::START.after(Duration::from_secs(second));
            if let Some((_, has_answered)) = probe.take_if(|(due, _)| *due <= second) {
                evaluator.probed(&job(), Some(has_answered));
            }
            if second % SAMPLE_INTERVAL.as_secs() == 0 {
                // A failover is noticed when a lease runs out, and the app reconnects a while after its end.
                let is_noticed =
                    self.outage.is_some_and(|(start, end, _)| (start + 10..end.max(start + 22) - 10).contains(&second));
                let sample = Sample {
                    locked: None,
                    routers: routers.iter().enumerate().map(|(at, one)| (at.to_string(), one.counts.clone())).collect(),
                    jobs: vec![ServingJob { id: job(), process_type: "web".parse().unwrap(), is_healthy: true }],
                    outage: (is_noticed && !self.rules.has_outside_database).then(|| "db".to_owned()),
                };
                if !evaluator.observe(now, sample).is_empty() {
                    let hangs =
                        self.outage_reply(second).unwrap_or_else(|| (self.code)("/", second, rng)) == Reply::Hang;
                    probe = Some(if hangs { (second + 10, false) } else { (second, true) });
                }
                if let finding @ Finding::Broken(..) = evaluator.finding(now, stage) {
                    return (finding, second);
                }
            }
            for (path, client, reply) in self.requests(Some(second), rng) {
                let is_new = self.canary_percent.is_none_or(|percent| rng.chance(percent, 100));
                let own = if is_new { (self.code)(&path, second, rng) } else { Reply::Page };
                let reply = if own == Reply::Hang { own } else { reply.or(self.outage_reply(second)).unwrap_or(own) };
                if reply == Reply::Hang {
                    hanging.push_back((second + 10, is_new, path, client));
                } else {
                    routers[rng.index(2)].record(is_new, &path, client, reply);
                }
            }
            while let Some((_, is_new, path, client)) = hanging.pop_front_if(|(due, ..)| *due <= second) {
                routers[rng.index(2)].record(is_new, &path, client, Reply::Hang);
            }
        }
        (evaluator.finding(Instant::START.after(Duration::from_secs(WATCH_S)), stage), WATCH_S)
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.index(choices.len())]
}

fn healthy(rng: &mut Rng) -> Scenario {
    let mut scenario = Scenario {
        per_minute: pick(rng, &[6, 60, 300, 600]),
        clients: pick(rng, &[1, 2, 4, 16]),
        history_s: pick(rng, &[0, 15, 60, 300]),
        background_percent: pick(rng, &[2, 2, 2, 10]),
        canary_percent: pick(rng, &[None, None, None, Some(10), Some(50)]),
        ..usual(HEALTHY)
    };
    // Without any earlier request, a fault that the old release had too cannot be told from a new one.
    let has_history = scenario.per_minute * scenario.history_s >= 60 * 60;
    scenario.has_old_fault = has_history && rng.chance(1, 4);
    if has_history && rng.chance(1, 8) {
        scenario.fails_before_s = Some(scenario.history_s.min(20 * 300 / scenario.per_minute));
    }
    if rng.chance(1, 2) {
        scenario.scanners = Some(pick(rng, &[(1, 0, Reply::Missing), (1, 30, Reply::Error), (8, 5, Reply::Missing)]));
    } else if rng.chance(1, 2) {
        scenario.bad_client = Some((rng.below(200), pick(rng, &[Reply::Missing, Reply::Error, Reply::Hang])));
    }
    if rng.chance(1, 3) {
        let start = rng.below(250);
        scenario.outage = Some((start, start + 8 + rng.below(120), pick(rng, &[Reply::Error, Reply::Hang])));
    }
    scenario.rules.migrates = rng.chance(1, 2);
    scenario
}

fn assert_healthy_releases_stay(seeds: std::ops::Range<u64>) {
    let mut broken = Vec::new();
    for seed in seeds {
        let mut rng = Rng::new(seed);
        let scenario = healthy(&mut rng);
        let (finding, second) = scenario.run(&mut rng);
        if let Finding::Broken(summary, _) = finding {
            broken.push(format!("seed {seed}, at {second} s: {summary} for {scenario:?}"));
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn sim_healthy_releases_are_never_rolled_back() {
    assert_healthy_releases_stay(0..10);
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn sim_thousand_more_healthy_releases_are_never_rolled_back() {
    assert_healthy_releases_stay(10..1_010);
}

#[test]
fn sim_ordinary_traffic_with_a_scanner_and_a_failover_raises_no_alert() {
    testkit::sweep("sim_ordinary_traffic_with_a_scanner_and_a_failover_raises_no_alert", |seed| {
        let scanners = Some((1, 0, Reply::Missing));
        let scenario = Scenario { scanners, outage: Some((40, 60, Reply::Error)), ..usual(HEALTHY) };
        let (finding, _) = scenario.run(&mut Rng::new(seed));
        assert!(matches!(finding, Finding::Good(_)), "{finding:?}");
    });
}

fn except_home(path: &str, reply: Reply) -> Reply {
    if path == "/" { Reply::Page } else { reply }
}

const BROKEN: [(&str, Code); 7] = [
    ("failed", |path, _, _| except_home(path, Reply::Error)),
    ("client error", |path, _, _| except_home(path, Reply::Missing)),
    ("timed out|failed", |path, _, _| except_home(path, Reply::Hang)),
    ("failed", |_, _, rng| pick(rng, &[Reply::Page, Reply::Error])),
    ("/checkout", |path, _, _| if matches!(path, "/cart" | "/checkout") { Reply::Error } else { Reply::Page }),
    ("failed", |_, second, _| if second < 12 { Reply::Page } else { Reply::Error }),
    ("stopped answering|timed out|failed", |_, second, _| if second < 12 { Reply::Page } else { Reply::Hang }),
];

#[test]
fn sim_broken_release_is_found_in_time() {
    testkit::sweep("sim_broken_release_is_found_in_time", |seed| {
        let mut rng = Rng::new(seed);
        let (words, code) = pick(&mut rng, &BROKEN);
        let scanners = pick(&mut rng, &[None, Some((1, 0, Reply::Missing))]);
        let (finding, second) = Scenario { scanners, ..usual(code) }.run(&mut rng);
        let Finding::Broken(summary, _) = &finding else { panic!("{words}: {finding:?}") };
        assert!(
            second <= 50 && words.split('|').any(|word| summary.contains(word)),
            "{words}: {summary} at {second} s"
        );
    });
}

#[test]
fn sim_canary_that_fails_a_fifth_is_withdrawn_within_a_minute() {
    testkit::sweep("sim_canary_that_fails_a_fifth_is_withdrawn_within_a_minute", |seed| {
        let code: Code = |_, _, rng| if rng.chance(1, 5) { Reply::Error } else { Reply::Page };
        let scenario =
            Scenario { per_minute: 3_000, clients: 1, history_s: 5, canary_percent: Some(10), ..usual(code) };
        let (finding, second) = scenario.run(&mut Rng::new(seed));
        assert!(matches!(finding, Finding::Broken(..)) && second <= 60, "{finding:?} at {second} s");
    });
}

#[test]
fn lesser_evidence_and_little_traffic_are_reported_as_such() {
    let failing = usual(BROKEN[0].1);
    let outside = Rules { has_outside_database: true, ..Rules::default() };
    let accepted = Rules { accepts_worse: true, ..Rules::default() };
    let later: Code = |_, second, _| if second < 100 { Reply::Page } else { Reply::Error };
    let rarely: Code = |path, _, rng| if path == "/checkout" && rng.chance(4, 10) { Reply::Error } else { Reply::Page };
    for (name, scenario, expected) in [
        ("no traffic", Scenario { per_minute: 0, ..failing }, r#"NotJudged("it has had no requests"#),
        ("little traffic", Scenario { per_minute: 2, ..usual(HEALTHY) }, "too few to compare"),
        ("little traffic that fails", Scenario { per_minute: 30, history_s: 600, ..failing }, "Broken"),
        ("no earlier traffic", Scenario { history_s: 0, ..failing }, "had no requests for"),
        ("one client", Scenario { clients: 1, ..failing }, "all from one client"),
        ("a freeze that one client meets", Scenario { clients: 1, ..usual(BROKEN[6].1) }, r#"Broken("web has stopped"#),
        ("one path", Scenario { history_s: 600, ..usual(rarely) }, "before: /checkout ("),
        ("consent", Scenario { rules: accepted, ..failing }, "Worse"),
        ("pages removed on purpose", Scenario { rules: accepted, ..usual(BROKEN[1].1) }, "Good"),
        (
            "an outside database fails",
            Scenario { rules: outside, outage: Some((20, 999, Reply::Error)), ..usual(HEALTHY) },
            "Worse",
        ),
        ("an outside database is fine", Scenario { rules: outside, ..failing }, "Broken"),
        ("a long outage", Scenario { outage: Some((0, 999, Reply::Error)), ..usual(HEALTHY) }, "db was unavailable"),
        ("a fault after a failover", Scenario { outage: Some((10, 30, Reply::Error)), ..usual(later) }, "Broken"),
        (
            "connections do not survive a failover",
            Scenario { outage: Some((90, 110, Reply::Error)), ..usual(later) },
            "Worse",
        ),
        (
            "it fails as the release before",
            Scenario { fails_before_s: Some(30), ..usual(HEALTHY) },
            "no sign that the release",
        ),
    ] {
        let (finding, _) = scenario.run(&mut Rng::new(1));
        let shown = format!("{finding:?}");
        assert!(shown.contains(expected), "{name}: {shown}");
        let may_break = expected.starts_with("Broken") || name == "no earlier traffic";
        assert_eq!(matches!(finding, Finding::Broken(..)), may_break, "{name}: {shown}");
    }
}

#[test]
fn failing_health_checks_break_a_release_once_half_of_its_jobs_have_them() {
    let finding = |from_start: usize, unhealthy: usize| {
        let mut evaluator = Evaluator::new(Rules::default());
        let job = |at: usize, unhealthy: usize| ServingJob {
            id: format!("h1-1111111{at}").parse().unwrap(),
            process_type: "web".parse().unwrap(),
            is_healthy: at >= unhealthy,
        };
        let end = Instant::START.after(Duration::from_secs(30));
        for (now, unhealthy) in [(Instant::START, from_start), (Instant::START, unhealthy), (end, unhealthy)] {
            let jobs = (0..4).map(|at| job(at, unhealthy)).collect();
            assert!(evaluator.observe(now, Sample { jobs, ..Sample::default() }).is_empty());
        }
        evaluator.finding(end, Stage::Live)
    };
    assert!(matches!([finding(0, 1), finding(4, 4)], [Finding::NotJudged(_), Finding::NotJudged(_)]));
    assert!(
        matches!(finding(0, 2), Finding::Broken(text, _) if text.contains("in 2 of 4 jobs: it has failed its health check"))
    );
}

/// The findings of a minute, in which each path has so many requests a second from up to four clients. The old release has these counts.
fn findings(rules: Rules, old: &[(&str, PathCounts)], new: &[(&str, Reply, u8)]) -> Vec<Finding> {
    findings_after(rules, &[], old, new)
}

/// The same for an old release that was replaced during its watch.
fn findings_after(
    rules: Rules,
    baseline: &[(&str, PathCounts)],
    old: &[(&str, PathCounts)],
    new: &[(&str, Reply, u8)],
) -> Vec<Finding> {
    let mut counts = RouterCounts::default();
    for (all, paths) in [(&mut counts.baseline, baseline), (&mut counts.old, old)] {
        all.paths.extend(paths.iter().map(|(path, counts)| ((*path).to_owned(), counts.clone())));
    }
    let (mut evaluator, mut findings) = (Evaluator::new(rules), Vec::new());
    for second in 0..60 {
        let now = Instant::START.after(Duration::from_secs(second));
        evaluator.observe(now, Sample { routers: [(String::new(), counts.clone())].into(), ..Sample::default() });
        findings.push(evaluator.finding(now, Stage::Live));
        for (path, reply, requests) in new {
            (0..*requests).for_each(|client| count(&mut counts.new, path, client % 4, *reply));
        }
    }
    findings
}

fn served(served: u64) -> PathCounts {
    PathCounts { served, ..PathCounts::default() }
}

#[test]
fn release_that_fails_steadily_is_never_called_good() {
    let traffic = [("/", Reply::Page, 4), ("/login", Reply::Error, 2)];
    let mut failing = served(0);
    failing.failed.by_client.insert(0, 100);
    for (name, login, last) in [
        ("few earlier requests", Some(served(1)), "Worse"),
        ("no earlier requests", None, "Worse"),
        ("the release before failed too", Some(failing), "Unclear"),
    ] {
        let old = Vec::from_iter([("/", served(500))].into_iter().chain(login.map(|counts| ("/login", counts))));
        let all = findings(Rules::default(), &old, &traffic);
        assert!(all[10..].iter().all(|finding| !matches!(finding, Finding::Good(_))), "{name}: {all:?}");
        assert!(format!("{:?}", all[59]).starts_with(last), "{name}: {:?}", all[59]);
    }
}

#[test]
fn release_is_not_rolled_back_to_one_that_failed_after_its_migration() {
    let mut notes = PathCounts { failed_last: 3, ..served(500) };
    notes.failed.by_client.insert(0, 3);
    let old = [("/add", served(500)), ("/notes", notes)];
    let last = |migrates| {
        let traffic = [("/notes", Reply::Page, 4), ("/add", Reply::Error, 4)];
        findings(Rules { migrates, ..Rules::default() }, &old, &traffic).remove(59)
    };
    assert!(matches!(last(false), Finding::Broken(..)));
    assert!(matches!(last(true), Finding::Worse(text) if text.contains("the previous release failed on /notes")));
}

#[test]
fn release_that_was_replaced_during_its_watch_excuses_no_failure() {
    let mut failing = served(0);
    failing.failed.by_client.insert(0, 100);
    let mut failing_lately = PathCounts { latest: 8, ..served(500) };
    (failing_lately.failed.latest, failing_lately.failed.by_client) = (8, [(0, 8)].into());
    let cart = |counts: Option<&PathCounts>| Vec::from_iter(counts.map(|counts| ("/cart", counts.clone())));
    let working = served(500);
    for (name, baseline, old, is_broken) in [
        ("restarted while broken", Some(&working), Some(&failing), true),
        ("restarted soon after it broke", Some(&working), Some(&failing_lately), true),
        ("restarted at once", Some(&working), None, true),
        ("fixed, and broken again", Some(&failing), Some(&working), true),
        ("a new path", None, Some(&working), true),
        ("it has always failed", Some(&failing), Some(&failing), false),
        ("the old release is the standard", None, Some(&failing), false),
    ] {
        let traffic = [("/", Reply::Page, 4), ("/cart", Reply::Error, 2)];
        let last = findings_after(Rules::default(), &cart(baseline), &cart(old), &traffic).remove(59);
        assert_eq!(matches!(last, Finding::Broken(..)), is_broken, "{name}: {last:?}");
    }
    let outside = Rules { has_outside_database: true, ..Rules::default() };
    let (baseline, old) = (cart(Some(&working)), cart(Some(&failing_lately)));
    let restarted = findings_after(outside, &baseline, &old, &[("/cart", Reply::Error, 4)]).remove(59);
    assert!(!matches!(restarted, Finding::Broken(..)), "{restarted:?}");
}

#[test]
fn release_that_is_watched_again_goes_back_only_to_one_that_has_worked() {
    let last = |is_watched_again, old: &[(&str, PathCounts)]| {
        findings(Rules { is_watched_again, ..Rules::default() }, old, &[("/cart", Reply::Error, 4)]).remove(59)
    };
    assert!(matches!(last(false, &[]), Finding::Broken(..)));
    assert!(matches!(last(true, &[]), Finding::Worse(_)));
    assert!(matches!(last(true, &[("/cart", served(500))]), Finding::Broken(..)));
}

#[test]
fn waits_and_client_errors_count_by_what_the_path_did_before() {
    let mut polled = PathCounts { timeouts: 90, served_late: 90, ..served(10) };
    polled.failed.by_client.insert(0, 90);
    let mut lacking = served(0);
    lacking.rejected.by_client.insert(0, 200);
    let mut switching = served(0);
    switching.rejected.by_client.insert(0, 3);
    for (name, before, reply, requests, last) in [
        ("new long polls", None, Reply::Late, 20, r#"Good("0 of"#),
        ("old long polls", Some(polled), Reply::Late, 20, r#"Good("0 of"#),
        ("a new path that never answers", None, Reply::Hang, 20, "Worse"),
        ("a page that has become slow", Some(served(500)), Reply::Late, 4, "Broken"),
        (
            "a form that is denied",
            Some(served(50)),
            Reply::Denied,
            1,
            r#"Unclear("59 of 59 requests to /other got 401"#,
        ),
        (
            "no login holds",
            Some(served(50)),
            Reply::Redirect,
            1,
            r#"Unclear("59 of 59 requests to /other got a redirect"#,
        ),
        ("it has always redirected", Some(PathCounts { redirected: 50, ..served(50) }), Reply::Redirect, 1, "Good"),
        ("a new stylesheet is missing", None, Reply::Missing, 4, "Worse"),
        ("the old release lacked it during the switch", Some(switching), Reply::Missing, 4, "Worse"),
        ("an icon has always been missing", Some(lacking), Reply::Missing, 4, "Good"),
        ("one client guesses", None, Reply::Missing, 1, "Good"),
    ] {
        let old = Vec::from_iter([("/", served(500))].into_iter().chain(before.map(|counts| ("/other", counts))));
        let found = findings(Rules::default(), &old, &[("/", Reply::Page, 8), ("/other", reply, requests)]).remove(59);
        assert!(format!("{found:?}").starts_with(last), "{name}: {found:?}");
    }
}

#[test]
fn failures_of_the_old_release_after_a_migration_excuse_nothing() {
    let mut counts = RouterCounts::default();
    counts.old.paths.insert("/tickets".to_owned(), served(100));
    let mut evaluator = Evaluator::new(Rules { migrates: true, ..Rules::default() });
    let mut now = Instant::START;
    for second in 0..70 {
        now = Instant::START.after(Duration::from_secs(second));
        evaluator.observe(now, Sample { routers: [(String::new(), counts.clone())].into(), ..Sample::default() });
        let serving = if second < 10 { &mut counts.old } else { &mut counts.new };
        (0..4).for_each(|client| count(serving, "/tickets", client, Reply::Error));
        let old = counts.old.paths.get_mut("/tickets").unwrap();
        (old.latest, old.failed.latest, old.failed_last) = (8, 8, 8);
    }
    let finding = evaluator.finding(now, Stage::Live);
    assert!(matches!(&finding, Finding::Worse(text) if text.contains("may not help")), "{finding:?}");
}

#[test]
fn only_a_migration_that_broke_the_old_release_prevents_a_rollback() {
    let failing = |served_before, failed, failed_last, latest| {
        let mut path = PathCounts { failed_last, latest, ..served(served_before) };
        path.failed.by_client.insert(0, failed);
        path
    };
    for (name, report, has_run_before, is_broken) in [
        ("a page has failed for days", failing(50, 500, 8, 8), false, true),
        ("it has failed since the last rollback", failing(50, 500, 8, 8), true, false),
        ("two of twelve workers had an error last", failing(5_000, 100, 2, 96), false, true),
    ] {
        let rules = Rules { migrates: true, has_run_before, ..Rules::default() };
        let traffic = [("/report", Reply::Page, 4), ("/add", Reply::Error, 4)];
        let last = findings(rules, &[("/add", served(500)), ("/report", report)], &traffic).remove(59);
        assert_eq!(matches!(last, Finding::Broken(..)), is_broken, "{name}: {last:?}");
    }
}

#[test]
fn visitors_who_wait_behind_one_clients_flood_roll_nothing_back() {
    let old = [("/", served(500)), ("/report", served(50))];
    let flood = [("/report", Reply::Hang, 1); 30];
    let last =
        |traffic: &[_]| findings(Rules::default(), &old, &[traffic, &[("/", Reply::Hang, 4)]].concat()).remove(59);
    assert!(matches!(last(&flood), Finding::Worse(text) if text.contains("most from one client")));
    assert!(matches!(last(&[]), Finding::Broken(text, _) if text.starts_with("in 3")));
}

/// The findings of three minutes with eight requests a second. `at` gives their reply, and whether a lock is reported.
fn findings_over_time(rules: Rules, at: impl Fn(u64, &mut RouterCounts) -> (Reply, bool)) -> Vec<Finding> {
    let mut counts = RouterCounts::default();
    counts.old.paths.extend([("/".to_owned(), served(500)), ("/add".to_owned(), served(20))]);
    let mut evaluator = Evaluator::new(rules);
    let step = |second| {
        let now = Instant::START.after(Duration::from_secs(second));
        let (reply, is_locked) = at(second, &mut counts);
        let locked = is_locked.then(|| "its database".to_owned());
        evaluator
            .observe(now, Sample { routers: [(String::new(), counts.clone())].into(), locked, ..Sample::default() });
        (0..8).for_each(|client| count(&mut counts.new, "/", client % 4, reply));
        evaluator.finding(now, Stage::Live)
    };
    (0..180).map(step).collect()
}

#[test]
fn waits_for_a_database_roll_back_only_a_release_that_has_never_worked() {
    let rules = Rules { has_database: true, ..Rules::default() };
    for (name, hangs, lock, is_broken, last) in [
        ("it locks its database at once", 0..180, 22..180, true, "Broken"),
        ("the lock is older than the release", 0..60, 0..60, false, "Good"),
        ("a lock begins later, and stays", 20..180, 42..180, false, r#"Worse("1104 requests failed during a lock"#),
        ("a lock begins later, and ends", 20..80, 42..80, false, "Good"),
        ("statements become slow", 20..180, 0..0, false, "Worse"),
    ] {
        let reply = |second| if hangs.contains(&second) { Reply::Hang } else { Reply::Page };
        let all = findings_over_time(rules, |second, _| (reply(second), lock.contains(&second)));
        assert_eq!(all.iter().any(|finding| matches!(finding, Finding::Broken(..))), is_broken, "{name}: {all:?}");
        assert!(format!("{:?}", all[179]).starts_with(last), "{name}: {:?}", all[179]);
    }
}

#[test]
fn first_error_of_a_flawless_release_after_a_migration_prevents_a_rollback_to_it() {
    let all = findings_over_time(Rules { migrates: true, ..Rules::default() }, |second, counts| {
        if second == 1 {
            count(&mut counts.old, "/add", 0, Reply::Error);
            counts.old.paths.get_mut("/add").unwrap().failed_last = 1;
        }
        (Reply::Error, false)
    });
    assert!(matches!(&all[59], Finding::Worse(text) if text.contains("previous release failed on /add")), "{all:?}");
}

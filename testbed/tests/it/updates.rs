//! Stack updates, from a fix in a signed mirror to the apps, the databases and the reboots of hosts.

use std::collections::BTreeSet;
use std::time::Duration;

use api::controller as endpoints;
use testbed::cluster::{Held, Options};
use testbed::mirror::Mirror;
use testbed::scenario::failover::internet::{Internet, Resolver};
use testbed::scenario::failover::{self, await_page};
use testbed::scenario::pg::PATIENCE;
use testbed::shell::Output;
use testbed::{App, Cluster, Hosts, say};
use testkit::wait_until;
use types::stack_update::{StackUpdate, StepKind, StepState};

const LAYERS: &[&str] = &["run", "git", "python-3.13", "installer", "redis", "mysql", "pgbouncer", "postgresql-18"];

const APP: &str = include_str!("updates/app.py");

/// The time for a whole update.
const UPDATE_MAX: Duration = Duration::from_mins(22);

/// Appends the body of each request to the file of its argument.
const RECEIVER: &str = r"
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open(sys.argv[1], 'ab') as out:
            out.write(self.rfile.read(int(self.headers['Content-Length'])) + b'\n')
        self.send_response(204)
        self.end_headers()
http.server.HTTPServer(('', 8800), Handler).serve_forever()
";

/// An alert destination of the cluster.
struct Receiver {
    _server: Held,
    file: std::path::PathBuf,
}

impl Receiver {
    fn add(host: &Cluster, machine: &Cluster) -> Receiver {
        let file = machine.path("alerts");
        let server = machine.hold(&["python3", "-c", RECEIVER, file.to_str().unwrap()]);
        let _ = run(host, &format!("alert add slack http://{}/", machine.address(8800))).ok();
        Receiver { _server: server, file }
    }

    fn messages(&self) -> Vec<String> {
        std::fs::read_to_string(&self.file).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn await_message(&self, text: &str) {
        let found = testkit::wait_for(PATIENCE, || self.messages().iter().any(|one| one.contains(text)).then_some(()));
        assert!(found.is_some(), "no message has {text:?}: {:#?}", self.messages());
    }
}

fn run(host: &Cluster, line: &str) -> Output {
    let out = host.slipway(&Vec::from_iter(line.split(' ')));
    say(&format!("slipway {line}\n{}{}", out.stderr, out.stdout));
    out
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} are not all in:\n{text}");
}

/// Push an app whose release command fails on every planted layer, so that no rebase may run it.
fn deploy(host: &Cluster, name: &str, requirements: &str) {
    let procfile = "web: exec python app.py\nrelease: test ! -e /etc/planted-fix\n";
    let files =
        [("app.py", APP), ("Procfile", procfile), ("requirements.txt", requirements), (".python-version", "3.13\n")];
    App::from_files(host, name, &files).deploy(&[]);
    let _ = host.slipway(&["deployments", "set", "watch=10s", "--app", name]).ok();
}

fn page(host: &Cluster, app: &str, path: &str) -> String {
    await_page(host, app, path, os::clock::now()).0
}

fn jobs(host: &Cluster) -> BTreeSet<String> {
    let all = host.controller().call(&endpoints::ACTIVE_JOBS, &[], &()).unwrap();
    all.iter().map(|job| job.id.to_string()).collect()
}

fn ended(host: &Cluster, earlier: Option<&StackUpdate>) -> Option<StackUpdate> {
    let client = host.controller().timeout(Some(Duration::from_secs(5)));
    let latest = client.call(&endpoints::STACK_UPDATE, &[], &()).ok()?;
    (latest.ended_ms.is_some() && earlier.is_none_or(|earlier| earlier.id != latest.id)).then_some(latest)
}

#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_broken_layer_stops_at_the_first_app_and_a_single_copy_waits_for_consent() {
    let mut mirror = Mirror::start();
    let binary = mirror.machine.path("slipway");
    std::fs::copy(testbed::shell::binary(), &binary).unwrap();
    let earlier_release = Some(binary.clone());
    let mut host = Cluster::start(Options { layers: Some(LAYERS), earlier_release, ..Options::default() });
    mirror.connect(&host);
    let receiver = Receiver::add(&host, &mirror.machine);
    deploy(&host, "shop", "redis==5.*\n");
    deploy(&host, "shop-staging", "");
    let _ = run(&host, "resource add redis --app shop").ok();
    let compose = "name: site\nx-slipway: {variables: {KEY: {stored: true, default: a}}}\nservices:\n  web:\n    build: .\n    ports: [8080]\n    \
        environment: {KEY: '${KEY}'}\n    x-slipway: {builder: buildpacks, rollout: {watch_s: 5}}\n";
    let files = [
        ("compose.yaml", compose),
        ("app.py", APP),
        ("Procfile", "web: exec python app.py\n"),
        ("requirements.txt", ""),
    ];
    let _ = App::from_files(&host, "checkout", &files).slipway_here(&["project", "up"]).ok();
    assert_eq!(page(&host, "shop", "/redis"), "none 1");
    has(&run(&host, "doctor").stdout, &["stack set window=weekly"]);

    mirror.publish("99.1", "broken");
    let plan = run(&host, "stack update --all --dry-run").ok();
    has(&plan, &["Security run (", "rebase shop-staging", "Left out update redis-", "downtime=allow"]);
    assert!(plan.find("rebase shop-staging") < plan.find("rebase shop "), "{plan}");
    has(&run(&host, "doctor").stdout, &["(updates_pending)", "shop runs without security updates for run"]);
    let before = (jobs(&host), host.json(&["stack"])["generation"].clone());
    has(&run(&host, "stack update --all").failed(), &["nothing was changed", "--yes"]);
    let failed = run(&host, "stack update --all --yes");
    has(&failed.stdout, &["Failed: rebase shop-staging", "it was rolled back to v", "Not done (3): rebase shop,"]);
    has(&failed.failed(), &["(update_failed)"]);
    assert_eq!((jobs(&host), host.json(&["stack"])["generation"].clone()), before);
    assert_eq!([page(&host, "shop", "/"), page(&host, "shop-staging", "/")], ["none"; 2]);
    receiver.await_message("The stack update has failed");

    mirror.publish("99.2", "fixed");
    host.require_reboot();
    let done = run(&host, "stack update --all --yes").ok();
    has(
        &done,
        &["Apps updated (3): shop-staging, shop, site-web", "Left out: update redis-", "Left out: reboot host1"],
    );
    assert_eq!([page(&host, "shop", "/redis"), page(&host, "shop-staging", "/")], ["fixed 2", "fixed"]);
    // A project's next revision has the same build, and must not take it back to its earlier layers.
    has(&run(&host, "env set KEY=b --app site").to_string(), &["revision 2 runs"]);
    assert_eq!(page(&host, "site-web", "/"), "fixed");
    let doctor = run(&host, "doctor").stdout;
    has(&doctor, &["(reboot_needed)", "of shop runs without security updates"]);
    assert!(!doctor.contains("shop-staging runs without"), "{doctor}");

    // With consent, the update continues after the reboot of its only host.
    let earlier = ended(&host, None);
    let every_minute = ["stack", "set", "window=* * * * *", "downtime=allow"];
    let _ = host.slipway(&every_minute).ok();
    wait_until("the reboot", UPDATE_MAX, || host.shut_down_if_requested().then_some(()));
    mirror.connect(&host);
    host.boot();
    let window = wait_until("the end", UPDATE_MAX, || ended(&host, earlier.as_ref()));
    assert!(window.steps.iter().all(|step| step.state == StepState::Done), "{window:#?}");
    assert_eq!(page(&host, "shop", "/redis"), "fixed 3");
    receiver.await_message("Hosts rebooted (1): host1");

    let before = jobs(&host);
    let idle = wait_until("the next window", UPDATE_MAX, || ended(&host, Some(&window)));
    let _ = run(&host, "stack set window=weekly").ok();
    assert_eq!((&idle.steps[..], &idle.warnings[..], jobs(&host)), (&[][..], &[][..], before));
    receiver.await_message("found nothing to do");
    let doctor = run(&host, "doctor").stdout;
    assert!(!doctor.contains("updates_pending") && !doctor.contains("stack set"), "{doctor}");

    // The binary is replaced, as by an upgrade.
    std::fs::copy(&binary, binary.with_extension("new")).unwrap();
    std::fs::rename(binary.with_extension("new"), &binary).unwrap();
    host.kill_daemon();
    host.boot();
    let _ = run(&host, "host start --wait").ok();
    has(&run(&host, "doctor").stdout, &["has been replaced still runs redis-", "shop-staging"]);
    has(&run(&host, "stack update --all --yes").ok(), &["restart shop", "Databases updated (1)"]);
    assert!(!run(&host, "doctor").stdout.contains("has been replaced"));

    mirror.serve(false);
    has(&run(&host, "stack update --all --yes").failed(), &["it is unknown", "trixie-security cannot be read"]);
    has(&run(&host, "doctor").stdout, &["it is unknown whether the stack has security updates"]);
    host.purge();
}

/// Check that the database behind a page of the shop has every write that was acknowledged.
fn assert_kept(host: &Cluster, path: &str, writes: &[String], visits_per_page: usize) {
    let stored = page(host, "shop", &format!("{path}/all"));
    let stored = BTreeSet::from_iter(stored.split(' '));
    let acknowledged = Vec::from_iter(writes.iter().filter_map(|line| line.strip_prefix(&path[1..])).map(str::trim));
    let lost = acknowledged.iter().filter(|id| !stored.contains(*id)).count();
    say(&format!("{path}: {lost} of {} acknowledged writes are lost", acknowledged.len()));
    assert!(lost == 0 && acknowledged.len() >= visits_per_page - 1 && stored.contains("fixed"));
}

/// `SLIPWAY_TEST_APPS` sets the number of apps.
#[test]
#[ignore = "slow: `script/test --all` runs it"]
fn cluster_window_patches_apps_and_databases_and_reboots_every_host_under_load() {
    const PAGES: [&str; 4] = ["/", "/postgres", "/mysql", "/redis"];
    let count = std::env::var("SLIPWAY_TEST_APPS").map_or(3, |text| text.parse().unwrap());
    let mirror = Mirror::start();
    let mut hosts = Hosts::start_with(&vec![Options { layers: Some(LAYERS), ..Options::default() }; 3]);
    hosts.hosts.iter().for_each(|host| mirror.connect(host));
    let host = &hosts.hosts[0];
    deploy(host, "shop", "pg8000==1.*\npymysql==1.*\nredis==5.*\n");
    for line in ["resource add postgres", "resource add mysql", "resource add redis", "scale web=2"] {
        let _ = run(host, &format!("{line} --app shop")).ok();
    }
    let others = Vec::from_iter((1..count).map(|number| format!("app{number}")));
    others.iter().for_each(|name| deploy(host, name, ""));
    failover::entry::await_protection(host);
    PAGES.iter().for_each(|path| drop(page(host, "shop", path)));
    let resolvers = Vec::from_iter(hosts.hosts.iter().map(|host| host.inside("cat", &["/etc/resolv.conf"]).ok()));
    let mut internet = Internet::start(&hosts, Resolver::Unbound);
    internet.delegate(host);
    hosts.hosts.iter().zip(resolvers).for_each(|(host, text)| host.set_resolv_conf(&text));
    // Without a window the apps would get alerts, which stay open until they have the fix.
    let _ = run(host, "stack set check=1m window=weekly").ok();

    mirror.publish("99.1", "fixed");
    let planted_ms = os::clock::wall().unix_millis();
    let names = || {
        host.controller()
            .call(&endpoints::CONDITIONS, &[], &())
            .ok()?
            .into_iter()
            .find(|one| one.evidence.contains("99.1"))
    };
    let condition = wait_until("the condition", 2 * PATIENCE, names);
    say(&format!("after {} s: {}", (os::clock::wall().unix_millis() - planted_ms) / 1_000, condition.evidence));

    let _ = run(host, "stack set check=6h").ok();
    hosts.hosts.iter().for_each(Cluster::require_reboot);
    let sql = |statement: &str| host.slipway(&["pg", "psql", "--app", "shop", "--", "-c", statement]).ok();
    sql("create unlogged table cache ()");
    let plan = run(host, "stack update --all --dry-run").ok();
    assert_eq!(plan.matches("whose unlogged tables are emptied").count(), 2, "for its update and one reboot: {plan}");
    sql("drop table cache");

    let conditions = || host.controller().call(&endpoints::CONDITIONS, &[], &()).ok();
    let is_quiet = || conditions()?.iter().all(|one| one.severity == types::condition::Severity::Info).then_some(());
    assert!(testkit::wait_for(PATIENCE, is_quiet).is_some(), "warnings remain: {:#?}", conditions());
    let receiver = Receiver::add(host, &mirror.machine);
    let browser = internet.visit_with_timeout("shop", &PAGES, 30);
    let other_pages = Vec::from_iter(others.iter().map(|name| format!("{name}/")));
    let other_browser =
        internet.visit_with_timeout("app1", &Vec::from_iter(other_pages.iter().map(String::as_str)), 30);
    let began_ms = os::clock::wall().unix_millis();
    // Once, in a minute or two.
    let due = os::clock::WallTime::from_unix_millis(began_ms + 70_000).to_string();
    let _ = host.slipway(&["stack", "set", &format!("window={} {} * * *", &due[14..16], &due[11..13])]).ok();

    let mut reboots = Vec::new();
    let update = wait_until("the end of the update", UPDATE_MAX, || {
        for (place, host) in hosts.hosts.iter_mut().enumerate() {
            if host.shut_down_if_requested() {
                say(&format!("host {place} reboots"));
                // Long enough for its absence to be an alert, if it were unplanned.
                os::clock::pause(Duration::from_secs(30));
                mirror.connect(host);
                host.boot();
                reboots.push(place);
            }
        }
        ended(&hosts.hosts[0], None)
    });
    let host = &hosts.hosts[0];
    let (mut visits, writes) = (browser.since(began_ms), browser.writes());
    let visits_per_page = visits.len() / PAGES.len();
    visits.extend(other_browser.since(began_ms));
    drop((browser, other_browser));
    let failed = Vec::from_iter(visits.iter().filter(|visit| visit.error.is_some()));
    let slowest = visits.iter().map(|visit| visit.ended - visit.began).max().unwrap();
    let took_s = (update.ended_ms.unwrap() - update.began_ms) / 1_000;
    say(&format!(
        "{took_s} s: {:?}; {} of {} visits failed, the slowest took {slowest:.1?}",
        update.summary(),
        failed.len(),
        visits.len()
    ));
    let done = |kind| update.steps.iter().filter(|step| step.kind == kind && step.state == StepState::Done).count();
    assert_eq!([StepKind::App, StepKind::Datastore, StepKind::Host].map(done), [count, 3, 3], "{update:#?}");
    assert_eq!((update.summary().needs_attention, reboots.len()), (false, 3), "{update:#?}");
    assert!(failed.is_empty(), "{failed:#?}\n{}", host.slipway(&["log", "--app", "shop", "--lines", "40"]));

    let _ = run(host, "domain set slipway.localhost");
    PAGES[1..].iter().for_each(|path| assert_kept(host, path, &writes, visits_per_page));
    let log = host.slipway(&["log", "--app", "shop", "--lines", "10000"]).ok();
    say(&format!("the app has repeated {} attempts", log.matches("retry ").count()));
    others.iter().for_each(|name| assert_eq!(page(host, name, "/"), "fixed"));
    for app in
        host.controller().call(&endpoints::APPS, &[], &()).unwrap().iter().filter(|app| app.datastore().is_some())
    {
        assert_eq!(host.slipway(&["exec", "--app", app.name.as_str(), "m1", "cat", "/etc/planted-fix"]).ok(), "fixed");
    }
    receiver.await_message("The stack update is complete");
    assert_eq!(receiver.messages().len(), 1, "{:#?}", receiver.messages());
    hosts.purge();
}

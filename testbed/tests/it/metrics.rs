//! Metrics of a real host: exact counters across replaced jobs and routers, the shipped files in Prometheus, and the history.

use std::time::Duration;

use serde_json::Value;
use testbed::cluster::Options;
use testbed::{App, Cluster, shell};
use testkit::wait_until;

use crate::ANSWER;

const LIMIT: Duration = Duration::from_secs(90);

/// The address of Prometheus, in the host's own network namespace.
const PROMETHEUS: &str = "127.0.0.1:9090";

fn curl(host: &Cluster, args: &[&str]) -> shell::Output {
    host.inside("curl", &[&["-fsS", "--noproxy", "*"], args].concat())
}

fn api_url(host: &Cluster, path: &str) -> String {
    format!("https://{}{path}", host.address(api::paths::PORT))
}

/// The sum of the series that start with this text.
fn sum(host: &Cluster, secret: &str, start: &str) -> f64 {
    let text = curl(host, &["-k", "--oauth2-bearer", secret, &api_url(host, "/metrics")]).stdout;
    let values = text.lines().filter(|line| line.starts_with(start)).map(|line| line.rsplit_once(' ').unwrap().1);
    values.map(|value| value.parse::<f64>().unwrap()).sum()
}

fn request(host: &Cluster, domain: &str, count: usize, status: u16) {
    for _ in 0..count {
        assert_eq!(host.get_host(domain).unwrap().status, status);
    }
}

fn restart_daemon(host: &mut Cluster) {
    let pid = host.json(&["host", "status"])["pid"].to_string();
    let _ = host.inside("kill", &[&pid]).ok();
    wait_until("the daemon exits", LIMIT, || (host.inside("kill", &["-0", &pid]).code != 0).then_some(()));
    host.boot();
    let _ = host.slipway(&["host", "start", "--wait"]).ok();
}

/// The requests and the errors in a history.
fn totals(history: &Value) -> [u64; 2] {
    let points = history["points"].as_array().unwrap();
    ["requests", "errors"].map(|field| points.iter().map(|point| point[field].as_u64().unwrap()).sum())
}

/// Run Prometheus with the shipped configuration, rules and dashboard.
fn prometheus_reads_the_cluster(host: &Cluster, secret: &str) {
    let Some(prometheus) = testkit::program("prometheus") else { return };
    let shipped = shell::root().join("packaging/monitoring");
    let dir = host.path("prometheus");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("slipway.token"), format!("{secret}\n")).unwrap();
    std::fs::write(dir.join("slipway-ca.pem"), curl(host, &["-k", &api_url(host, "/ca-cert")]).ok()).unwrap();
    let config = std::fs::read_to_string(shipped.join("prometheus.yml"))
        .unwrap()
        .replace("/etc/prometheus", dir.to_str().unwrap())
        .replace("/usr/share/slipway/monitoring", shipped.to_str().unwrap())
        .replace("203.0.113.5:7400", &host.address(api::paths::PORT).to_string())
        .replace("example.com", "slipway.localhost")
        .replace("30s", "2s");
    std::fs::write(dir.join("prometheus.yml"), config).unwrap();
    let _running = host.hold(&[
        prometheus.to_str().unwrap(),
        &format!("--config.file={}/prometheus.yml", dir.display()),
        &format!("--storage.tsdb.path={}/data", dir.display()),
        &format!("--web.listen-address={PROMETHEUS}"),
    ]);
    let query = |expression: &str| -> Option<usize> {
        let out = curl(
            host,
            &["--data-urlencode", &format!("query={expression}"), &format!("http://{PROMETHEUS}/api/v1/query")],
        );
        Some(serde_json::from_str::<Value>(&out.stdout).ok()?["data"]["result"].as_array()?.len())
    };
    wait_until("Prometheus has rates", LIMIT, || {
        query("rate(slipway_app_requests_total[1m])").filter(|count| *count > 0)
    });
    let rules = curl(host, &[&format!("http://{PROMETHEUS}/api/v1/rules")]).ok();
    assert!(rules.contains("SlipwayUnreachable") && !rules.contains(r#""health":"err""#), "{rules}");
    let dashboard: Value = serde_json::from_slice(&std::fs::read(shipped.join("dashboard.json")).unwrap()).unwrap();
    // This cluster has none of these.
    let absent = ["condition_open", "datastore", "backup", "certificate"];
    for target in
        dashboard["panels"].as_array().unwrap().iter().filter_map(|panel| panel["targets"].as_array()).flatten()
    {
        let expression = (target["expr"].as_str().unwrap())
            .replace("$instance", &host.address(api::paths::PORT).to_string())
            .replace("$app", ".*")
            .replace("$host", ".*")
            .replace("$__rate_interval", "1m");
        // A scrape that times out hides every series until the next one.
        wait_until(&format!("data for {expression}"), LIMIT, || {
            let series = query(&expression).unwrap_or_else(|| panic!("Prometheus rejects {expression}"));
            (series > 0 || absent.iter().any(|name| expression.contains(name))).then_some(())
        });
    }
}

#[test]
fn cluster_counts_across_replacements_and_keeps_its_history() {
    if !testkit::root::granted("cluster_counts_across_replacements_and_keeps_its_history") {
        return;
    }
    let mut host = Cluster::start(Options { is_open: true, ..Options::default() });
    App::from_files(&host, "blog", &[("index.html", "hello\n")]).deploy(&[]);
    let _ = host.slipway(&["create", "empty", "--no-remote"]).ok();
    let made = host.json(&["token", "create", "prometheus", "--metrics"]);
    let secret = made["token"]["secret"].as_str().unwrap();
    let _ = host.wait_answer("blog", ANSWER);
    let total = |start: &str| sum(&host, secret, start);
    let reaches = |start: &str, expected: f64| {
        wait_until(start, LIMIT, || (total(start) >= expected).then_some(()));
        assert!((total(start) - expected).abs() < 0.5, "{start} is {}, not {expected}", total(start));
    };
    let cpu = r#"slipway_app_cpu_seconds_total{app="blog",type="web""#;
    let errors = r#"slipway_route_errors_total{app="empty""#;
    request(&host, "blog.slipway.localhost", 20, 200);
    request(&host, "empty.slipway.localhost", 3, 503);
    reaches(errors, 3.0);
    let cpu_before = total(cpu);
    assert!(cpu_before > 0.0 && total(r#"slipway_app_memory_bytes{app="blog""#) > 100_000.0);
    let recent =
        rpc::Client::socket(&host.path("run/host.sock")).call(&api::metrics::RECENT_TRAFFIC, &[], &()).unwrap();
    assert!(recent.iter().any(|app| (app.requests, app.errors) == (3, 3)), "{recent:?}");

    // No scrape comes between these requests and the end of the router that has counted them.
    request(&host, "empty.slipway.localhost", 4, 503);
    let _ = host.slipway(&["env", "set", "--app", "router", "REPLACED=1"]).ok();
    let _ = host.slipway(&["restart", "--app", "blog"]).ok();
    request(&host, "empty.slipway.localhost", 5, 503);
    reaches(errors, 12.0);
    reaches(r#"slipway_app_request_seconds_count{app="empty""#, 12.0);
    wait_until("the new job's CPU time is added", LIMIT, || (total(cpu) > cpu_before).then_some(()));
    prometheus_reads_the_cluster(&host, secret);

    let graphs = host.slipway(&["metrics", "--app", "empty"]).ok();
    assert!(graphs.contains('█') && graphs.contains("Requests: 12, with a 5xx status: 12"), "{graphs}");
    assert!(host.slipway(&["metrics", "--since", "8d"]).failed().contains("7d"));
    assert!(host.slipway(&["metrics", "--host", "nowhere"]).failed().contains("not found"));
    let before = host.json(&["metrics", "--app", "blog"]);
    let last = before["points"].as_array().unwrap().last().unwrap();
    assert!(totals(&before)[0] > 20 && last["memory_bytes"].as_u64() > Some(100_000), "{before}");
    restart_daemon(&mut host);
    let daemon = rpc::Client::socket(&host.path("run/host.sock"));
    wait_until("the new daemon's first reading of the router, which it counts from", LIMIT, || {
        daemon.call(&api::metrics::HOST_SAMPLE, &[], &()).ok().filter(|sample| !sample.routes.is_empty())
    });
    request(&host, "empty.slipway.localhost", 1, 503);
    let week = |app: &str| totals(&host.json(&["metrics", "--app", app, "--since", "7d"]));
    assert_eq!(week("blog"), totals(&before));
    wait_until("the new daemon adds to the history", LIMIT, || (week("empty")[1] > 12).then_some(()));
    assert_eq!(week("empty"), [13, 13]);
    assert_eq!(totals(&host.json(&["metrics", "--all"]))[1], 13 + totals(&before)[1]);
    host.purge();
}

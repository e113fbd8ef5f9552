//! `/metrics` and the history, with a host that reports samples and one that never responds.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use api::backup_tables::{SETTINGS, Settings};
use api::breakdown::{Grouping, HOST_BREAKDOWN, LoggedRequest, Table};
use api::certificates::{CERTIFICATES, CertificateRecord};
use api::controller::{self as endpoints, Build, BuildStatus, NewRoute, NewToken};
use api::health::CONDITIONS;
use api::metrics::{HOST_HISTORY, HOST_SAMPLE, HostSample, MetricsPoint, ProcessSample};
use api::objects::{LATEST, RESOURCES};
use api::paths::host_socket_of;
use http1::Method;
use os::signal::Shutdown;
use rpc::Client;
use rpc::client::Body;
use rpc::endpoint::Needs;
use rpc_server::Service;
use rpc_server::serve::Listening;
use serde_json::{from_value, json};
use testkit::wait_until;
use types::access::{METRICS_SCOPE, Role};
use types::datastore::{Datastore, Kind};
use types::traffic::Tally;
use types::{ApiError, Code, Fault};

use crate::openapi::content;
use crate::permissions::{outside, token};
use crate::world::{LIMIT, World, refusal};

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Give an app one of everything that has metrics, and add its figures to a host's sample.
fn furnish(world: &World, name: &str, sample: &mut HostSample) {
    let app = world.app_id(name);
    sample.standby_lag_ms.insert(app.clone(), [("data".to_owned(), 2_500)].into());
    let domain = format!("{name}.example.com");
    let route = |path: &str| {
        let new = NewRoute { domain: domain.clone(), path: path.into(), ..NewRoute::default() };
        world.client.call(&endpoints::ROUTE_CREATE, &[name], &new).unwrap().id
    };
    sample.routes.extend([(route("/"), (9, 2)), (route("/private/"), (1, 0))]);
    let certificate = CertificateRecord { expires_ms: 1_900_000_000_500, ..CertificateRecord::default() };
    CERTIFICATES.put(&world.store, &[&domain], &certificate, None).unwrap();
    for status in [BuildStatus::Deployed, BuildStatus::Failed, BuildStatus::Cancelled, BuildStatus::Running] {
        let build = Build { status, ..Build::default() };
        world.client.call(&endpoints::BUILD_SET, &[name, &os::entropy::uuid()], &build).unwrap();
    }
    let datastore = world.app(&format!("{name}-db"));
    let id = datastore.id.as_str();
    let resource = from_value(json!({ "id": id, "provider": "none", "apps": [app] })).unwrap();
    RESOURCES.put(&world.store, &[id], &resource, None).unwrap();
    let desired = Datastore::new(datastore.id.clone(), datastore.name, Kind::Redis);
    api::datastore::WANTED.put(&world.store, &[id, api::datastore::WANTED_ID], &desired, None).unwrap();
    for check in ["one", "two"] {
        open_condition(
            world,
            &format!("{check}-{name}"),
            &json!({ "kind": "app", "name": format!("{name} \"a\\\n"), "app": app }),
        );
    }
    let usage = ProcessSample { cpu_us: 1_500_000, memory_bytes: 7, ..ProcessSample::default() };
    sample.processes.insert(app.clone(), [("web".parse().unwrap(), usage)].into());
    sample.apps.insert(app, Tally { statuses: [(200, 7), (204, 1), (503, 2)].into(), ..Tally::default() });
}

fn open_condition(world: &World, id: &str, subject: &serde_json::Value) {
    let condition = json!({
        "id": id, "code": "crash_loop", "subject": subject, "severity": "critical", "since_ms": 1, "evidence": "", "next": ""
    });
    CONDITIONS.put(&world.store, &[id], &from_value(json!({ "condition": condition })).unwrap(), None).unwrap();
}

/// Add a host that reports this sample, and a history with one request in each step.
fn add_host(world: &World, name: &str, sample: HostSample, shutdown: &Shutdown) -> Listening {
    let host = crate::host::add(&world.store, name, &[]).id;
    let service = Service::new(Arc::new(sample)).on(&HOST_SAMPLE, |sample, _, ()| Ok(sample.clone()));
    let service = service.on(&HOST_HISTORY, |_, _, query| {
        let mut point = MetricsPoint { recorded_ms: 60_000, requests: 1, ..MetricsPoint::default() };
        point.durations[4] = 1;
        point.slowest_at_least_us = 6_000;
        point.cpu_milli = if query.app.is_some() { 5 } else { 500 };
        let step = |step: u64| MetricsPoint { time_ms: (query.from_s + step * query.step_s) * 1_000, ..point.clone() };
        Ok((0..query.steps).map(step).collect())
    });
    let service = service.on(&HOST_BREAKDOWN, |_, _, query| {
        let names = if query.by == Grouping::Path { ["/<b>", "/slow"] } else { ["10.0.0.1", "10.0.0.2"] };
        let mut table = Table::default();
        for (name, micros) in names.into_iter().zip([1_000, 9_000]) {
            let request =
                LoggedRequest { time_ms: query.since_ms, status: 500, duration_us: Some(micros), weight_milli: 1_000 };
            table.count(name.to_owned(), &request);
        }
        Ok(table)
    });
    service.listen(&host_socket_of(world.dir.path(), &host), shutdown).unwrap()
}

/// The first scrape that has all these lines. The hosts' samples and the mirrored tables can be a moment late.
fn scrape(client: &Client, lines: &[&str]) -> String {
    let mut text = String::new();
    let found = os::clock::wait_for(LIMIT, || {
        text.clear();
        client.request(&Method::Get, "/metrics", &[], Body::None).unwrap().read_to_string(&mut text).unwrap();
        lines.iter().all(|wanted| text.lines().any(|line| line == *wanted)).then_some(())
    });
    assert!(found.is_some(), "{lines:#?} are not all in:\n{text}");
    text
}

/// The names of the metrics that a text mentions, with a histogram under the name of its family.
fn names(text: &str) -> BTreeSet<&str> {
    let words =
        text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| word.starts_with("slipway_"));
    words
        .map(|name| ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(name))
        .collect()
}

const OF_BLOG: [&str; 13] = [
    r#"slipway_app_jobs{app="blog",type="web",state="up"} 2"#,
    r#"slipway_app_jobs_desired{app="blog",type="web"} 2"#,
    r#"slipway_app_cpu_seconds_total{app="blog",type="web",host="h2"} 1.5"#,
    r#"slipway_app_memory_bytes{app="blog",type="web",host="h2"} 7"#,
    r#"slipway_app_requests_total{app="blog",host="h2",class="2xx"} 8"#,
    r#"slipway_app_requests_total{app="blog",host="h2",class="4xx"} 0"#,
    r#"slipway_app_requests_total{app="blog",host="h2",class="5xx"} 2"#,
    r#"slipway_app_builds_running{app="blog"} 1"#,
    r#"slipway_app_last_build_failed{app="blog"} 1"#,
    r#"slipway_datastore_attached{app="blog",datastore="blog-db"} 1"#,
    r#"slipway_datastore_serving{datastore="blog-db",engine="redis"} 0"#,
    r#"slipway_certificate_expiry_timestamp_seconds{app="blog",domain="blog.example.com",source="upload"} 1900000000.5"#,
    r#"slipway_condition_open{app="blog",code="crash_loop",kind="app",subject="blog \"a\\\n",severity="critical"} 2"#,
];

const OF_CLUSTER: [&str; 7] = [
    r#"slipway_host_up{host="h3"} 1"#,
    r#"slipway_host_sampled{host="h2"} 1"#,
    r#"slipway_host_sampled{host="h3"} 0"#,
    r#"slipway_store_syncs_total{host="h2"} 1"#,
    r#"slipway_conditions{severity="critical"} 5"#,
    r#"slipway_app_requests_total{app="shop",host="h2",class="5xx"} 2"#,
    "slipway_backup_enabled 1",
];

#[test]
fn scrape_is_scoped_and_has_every_metric_of_the_rules_the_dashboard_and_the_docs() {
    let world = World::new();
    world.blog(2);
    world.app("shop");
    let store =
        "has_leader leader_changes_total keys bytes disk_bytes full requests_total sync_seconds_count sync_seconds_sum";
    let mut sample =
        HostSample { store: store.split(' ').map(|name| (name.to_owned(), 1.0)).collect(), ..HostSample::default() };
    for name in ["blog", "shop"] {
        furnish(&world, name, &mut sample);
    }
    open_condition(&world, "host", &json!({ "kind": "host", "name": "h3" }));
    let settings: Settings = from_value(
        json!({ "destination": {}, "shown": "", "schedule": {}, "history": "", "ancestors": [], "read_only": false }),
    )
    .unwrap();
    SETTINGS.put(&world.store, &[LATEST], &settings, None).unwrap();
    let shutdown = Shutdown::new();
    let host = add_host(&world, "h2", sample, &shutdown);
    let silent = crate::host::add(&world.store, "h3", &[]).id;
    let _silent = UnixListener::bind(host_socket_of(world.dir.path(), &silent)).unwrap();

    let prometheus = outside(world.dir.path(), &token(&world, "prometheus", Role::AppRead, &[METRICS_SCOPE]));
    let all = scrape(&prometheus, &[&OF_BLOG[..], &OF_CLUSTER].concat());
    assert!(
        all.lines().any(|line| line.starts_with(r#"slipway_route_errors_total{app="blog",domain="blog.example.com","#)
            && line.ends_with(" 2"))
    );
    assert!(!all.contains("private") && world.jobs("blog").iter().all(|job| !all.contains(job.id.short())), "{all}");
    let samples: Vec<&str> =
        all.lines().filter(|line| !line.starts_with('#')).map(|line| line.rsplit_once(' ').unwrap().0).collect();
    assert_eq!(samples.len(), samples.iter().collect::<BTreeSet<_>>().len(), "a series occurs twice:\n{all}");
    let samples = samples.join("\n");
    let served = names(&samples);
    assert_eq!(served, names(&all), "every family has a sample in this test");
    let read = |path: &str| std::fs::read_to_string(repository().join(path)).unwrap();
    for file in ["packaging/monitoring/alerts.yml", "packaging/monitoring/dashboard.json"] {
        let text = read(file);
        assert!(names(&text).len() > 15 && names(&text).is_subset(&served), "{file}: {:?}", &names(&text) - &served);
    }
    assert_eq!(names(&read("docs/metrics.md")), served);
    if let Some(promtool) = testkit::program("promtool") {
        let file = world.dir.path().join("scrape.txt");
        std::fs::write(&file, &all).unwrap();
        content(Command::new(promtool).args(["check", "metrics"]).stdin(std::fs::File::open(file).unwrap()));
    }

    let reader = outside(world.dir.path(), &token(&world, "reader", Role::AppRead, &["blog"]));
    let own = scrape(&reader, &[&OF_BLOG[..], &[r#"slipway_conditions{severity="critical"} 2"#]].concat());
    for hidden in ["shop", "h3", "slipway_host_", "slipway_store_", "slipway_backup_"] {
        assert!(!own.contains(hidden), "{hidden} is in:\n{own}");
    }
    CERTIFICATES.delete(&world.store, &["blog.example.com"]).unwrap();
    wait_until("the certificate is gone", LIMIT, || (!scrape(&reader, &[]).contains("source=")).then_some(()));
    shutdown.ask();
    host.finish();
    api::cell::PRESENCE.delete(&world.store, &["h2"]).unwrap();
    let without = scrape(&prometheus, &[r#"slipway_host_up{host="h2"} 0"#, OF_BLOG[1]]);
    assert!(!without.contains("slipway_app_requests_total{"), "{without}");
}

#[test]
fn metrics_token_reads_nothing_else_and_is_managed_only_by_cluster_admins() {
    let world = World::new();
    world.app("blog");
    let prometheus = outside(world.dir.path(), &token(&world, "prometheus", Role::AppRead, &[METRICS_SCOPE]));
    for entry in endpoints::TABLE.iter().filter(|entry| entry.needs != Needs::Nothing && entry.path != "/metrics") {
        let methods = [("get", Method::Get), ("post", Method::Post), ("put", Method::Put), ("delete", Method::Delete)];
        let (_, method) = methods.into_iter().find(|(name, _)| *name == entry.method).unwrap();
        let path = entry.path.replace(":app", "blog").replace(':', "");
        let error = prometheus.request(&method, &path, &[], Body::None).err().map(ApiError::from);
        assert_eq!(error.and_then(|error| error.fault), Some(Fault::RoleTooSmall), "{} {path}", entry.method);
    }
    let new = |role, apps: &[&str]| NewToken {
        name: "other".into(),
        role,
        apps: apps.iter().map(ToString::to_string).collect(),
        expires_in_s: None,
        service: false,
    };
    let admin = outside(world.dir.path(), &token(&world, "admin", Role::AppAdmin, &[]));
    assert_eq!(
        refusal(admin.call(&endpoints::TOKEN_CREATE, &[], &new(Role::AppRead, &[METRICS_SCOPE]))).code,
        Code::Forbidden
    );
    assert_eq!(refusal(admin.call(&endpoints::TOKEN_DELETE, &["prometheus"], &())).code, Code::NotFound);
    for mixed in [new(Role::AppAdmin, &[METRICS_SCOPE]), new(Role::AppRead, &[METRICS_SCOPE, "blog"])] {
        assert_eq!(refusal(world.client.call(&endpoints::TOKEN_CREATE, &[], &mixed)).code, Code::Validation);
    }
}

#[test]
fn breakdown_is_the_sum_of_the_hosts_and_names_those_that_are_missing() {
    let world = World::new();
    world.app("blog");
    let shutdown = Shutdown::new();
    let hosts = ["h2", "h3", "h4"].map(|name| add_host(&world, name, HostSample::default(), &shutdown));
    api::cell::PRESENCE.delete(&world.store, &["h4"]).unwrap();
    let get = |query: &[(&str, &str)]| world.client.call_query(&endpoints::REQUEST_BREAKDOWN, &["blog"], query, &());
    let paths = get(&[("limit", "1")]).unwrap();
    let first = &paths.groups[0];
    assert_eq!((first.name.as_str(), first.requests, first.errors, first.time_permille), ("/slow", 2, 2, 900));
    assert_eq!((paths.groups.len(), paths.other.unwrap().requests, paths.total.requests), (1, 2, 4));
    // The first host has no such endpoint, like one of an earlier release.
    assert_eq!(paths.missing, ["h1", "h4"].map(|name| name.parse().unwrap()));
    let clients = get(&[("by", "client"), ("range", "86400")]).unwrap();
    assert_eq!(clients.groups[0].name, "10.0.0.2");
    assert!(clients.from_ms < paths.from_ms && clients.first_ms == Some(clients.from_ms));
    for invalid in [("by", "host"), ("range", "0"), ("limit", "0"), ("limit", "501")] {
        assert_eq!(refusal(get(&[invalid])).code, Code::Validation, "{invalid:?}");
    }
    shutdown.ask();
    drop(hosts);
}

#[test]
fn history_is_the_sum_of_the_hosts_and_names_those_that_are_missing() {
    let world = World::new();
    world.app("blog");
    let shutdown = Shutdown::new();
    let hosts = ["h2", "h3", "h4"].map(|name| add_host(&world, name, HostSample::default(), &shutdown));
    api::cell::PRESENCE.delete(&world.store, &["h4"]).unwrap();
    let query = [("range", "600"), ("step", "100")];
    let history = world.client.call_query(&endpoints::APP_METRICS, &["blog"], &query, &()).unwrap();
    assert_eq!((history.step_s, history.points.len(), history.until_ms - history.from_ms), (120, 5, 600_000));
    let MetricsPoint { time_ms, recorded_ms, cpu_milli, requests, latency_p50_us, .. } = history.points[0];
    assert_eq!(
        (time_ms, recorded_ms, cpu_milli, requests, latency_p50_us),
        (history.from_ms, 60_000, 10, 2, Some(6_000))
    );
    // The first host has no such endpoint, like one of an earlier release.
    assert_eq!(history.missing, ["h1", "h4"].map(|name| name.parse().unwrap()));
    let of_cluster = |query: &[(&str, &str)]| world.client.call_query(&endpoints::CLUSTER_METRICS, &[], query, &());
    assert_eq!(of_cluster(&[]).unwrap().points[0].cpu_milli, 1_000);
    let one = of_cluster(&[("host", "h2")]).unwrap();
    assert_eq!((one.points[0].cpu_milli, one.missing.len()), (500, 0));
    assert_eq!(refusal(of_cluster(&[("host", "h9")])).code, Code::NotFound);
    assert_eq!(refusal(of_cluster(&[("range", "604801")])).code, Code::Validation);
    shutdown.ask();
    hosts.into_iter().for_each(Listening::finish);
}

#[test]
fn every_alert_rule_fires_on_its_problem_and_not_on_a_healthy_cluster() {
    let Some(promtool) = testkit::program("promtool") else { return };
    let [rules, cases] = ["monitoring", "tests"].map(|dir| repository().join("packaging").join(dir).join("alerts.yml"));
    content(Command::new(promtool).args(["test", "rules"]).arg(&cases));
    let [rules, cases] = [rules, cases].map(|path| std::fs::read_to_string(path).unwrap());
    for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        assert!(cases.contains(&format!("alertname=\"{name}\"")), "{name} has no case");
    }
}

use std::time::Duration;

use host_api::breakdown::{Grouping, HostBreakdown, RequestBreakdown};
use host_api::services::ACCESS_MARK;
use stdx::Instant;

use super::*;
use crate::{RequestLogs, breakdown};

fn line(app: &str, path: &str, more: &str) -> String {
    format!("time=T {ACCESS_MARK}{app} method=GET path={path} status=200 service_ms=2.00 client=10.0.0.1{more}\n")
}

impl Host {
    fn router(&self, job: &str) -> (JobLog, RequestLogs) {
        let log = self.job(job, "router", "web");
        let requests = RequestLogs::open(&self.logs, &log.job, Rng::new(1)).unwrap().unwrap();
        (log, requests)
    }

    fn breakdown(&self, app: &str, by: Grouping, since_ms: u64) -> RequestBreakdown {
        let query = HostBreakdown { by, since_ms };
        breakdown(&self.logs, &id(), &app.parse().unwrap(), &query, &mut || true).unwrap().unwrap().rank(10)
    }

    fn paths(&self) -> Vec<String> {
        let lines = self.messages(&[("requests", "1"), ("grep", "^method")]);
        lines.iter().map(|line| line.split(' ').nth(1).unwrap().to_owned()).collect()
    }
}

#[test]
fn flood_of_one_app_evicts_neither_the_requests_of_another_nor_its_own_output() {
    let host = Host::new();
    let retention = LogRetention { app_bytes: 2 << 20, ..LogRetention::default() };
    host.logs.set_retention(&retention).unwrap();
    let output = host.job("h-w", "a2", "web");
    host.write(&output, 1, &["0 oF started"]);
    host.archive(&output);
    let (_, mut requests) = host.router("h-r");
    requests.push(Instant::START, host.start_ms, line("a1", "/before", "").as_bytes());
    let flood = line("a2", "/flood", &"0".repeat(200)).repeat(1_000);
    for turn in 0..200 {
        let now = Instant::START.after(Duration::from_millis(20 * turn));
        requests.push(now, host.start_ms + 1, flood.as_bytes());
        requests.push(now, host.start_ms + 1, line("a1", "/during", "").as_bytes());
    }
    host.logs.trim_to(&retention, u64::MAX, os::clock::wall().unix_millis(), &|| false).unwrap();

    let quiet = host.breakdown("a1", Grouping::Path, 0);
    assert_eq!((quiet.total.requests, quiet.sampled, host.paths()[0].as_str()), (201, false, "path=/before"));
    assert!(host.breakdown("a2", Grouping::Path, 0).sampled);
    let flooded = &host.logs.request_logs(&output.app).unwrap()[0];
    let files = segments::numbers(flooded.dir()).unwrap();
    assert!(files.len() <= 2 && files[0] > 1, "{files:?}");
    assert_eq!(host.logs.archived(&output.app).unwrap().len(), 1);
}

#[test]
fn requests_are_read_once_from_old_current_and_replaced_routers() {
    let host = Host::new();
    let old = host.job("h-a", "router", "web");
    host.write(&old, 1, &[format!("1 eF {}", line("a1", "/old", "").trim_end())]);
    assert!(RequestLogs::open(&host.logs, &old.job, Rng::new(1)).unwrap().is_none());
    let [(replaced, _), (_, mut current)] =
        [("h-b", 2, "/replaced"), ("h-c", 3, "/current")].map(|(job, time, path)| {
            let (log, mut requests) = host.router(job);
            let text = [line("a1", path, ""), line("a12", "/other", ""), line("-", "/", ""), line("../a1", "/", "")];
            host.write(&log, 1, &[format!("{time} eF {}", text[0].trim_end())]);
            for piece in text.concat().as_bytes().chunks(7) {
                requests.push(Instant::START, host.start_ms + time, piece);
            }
            (log, requests)
        });
    let expected = ["path=/old", "path=/replaced", "path=/current"];
    assert_eq!(host.paths(), expected);
    assert_eq!(host.logs.apps_with_requests().unwrap().len(), 2);
    host.archive(&old);
    host.archive(&replaced);
    assert_eq!(host.paths(), expected);
    segments::remove(replaced.dir(), 1).unwrap();
    Logs::remove_if_empty(&replaced);
    assert_eq!(host.logs.archived(&replaced.app).unwrap().len(), 1);
    assert_eq!(host.paths(), expected);
    assert_eq!(host.breakdown("a1", Grouping::Client, 0).groups[0].requests, 3);
    assert!(host.messages(&[]).is_empty());

    let next_year_ms = host.start_ms + 365 * 86_400_000;
    host.logs.trim_to(&LogRetention::default(), u64::MAX, next_year_ms, &|| false).unwrap();
    assert!(host.paths().is_empty());
    current.push(Instant::START.after(Duration::from_secs(60)), host.start_ms + 4, line("a1", "/later", "").as_bytes());
    assert_eq!(host.paths(), ["path=/later"]);
    assert_eq!(host.logs.request_logs(&"a1".parse().unwrap()).unwrap().len(), 1);
}

#[test]
fn follower_gets_the_first_request_of_an_app() {
    let host = Host::new();
    let (_, mut requests) = host.router("h-r");
    let mut seen = None;
    let mut polls = 0;
    let mut emit = |event| {
        match event {
            SearchEvent::CaughtUp => requests.push(Instant::START, host.start_ms, line("a1", "/", "").as_bytes()),
            SearchEvent::Line(line) => seen = Some((line.source, line.process_type, line.msg)),
            SearchEvent::Count(_) | SearchEvent::Working => polls += 1,
        }
        seen.is_none() && polls < 100
    };
    read(&host.logs, &id(), &query(&[("follow", "1"), ("requests", "1")]).unwrap(), &mut emit).unwrap();
    let (source, process_type, message) = seen.unwrap();
    assert_eq!((source.as_str(), process_type.as_str()), ("slipway", "router"));
    assert!(message.starts_with("method=GET path=/ "), "{message}");
}

#[test]
fn breakdown_groups_ids_scales_samples_and_keeps_to_its_period() {
    let host = Host::new();
    let (_, mut requests) = host.router("h-r");
    requests.push(Instant::START, host.start_ms, line("a1", "/early", "").as_bytes());
    let lines = [
        line("a1", "/orders/1", " log_percent=10"),
        line("a1", "/orders/2", ""),
        line("a1", "/events", " event_stream=true"),
    ];
    requests.push(Instant::START, host.start_ms + 5, lines.concat().as_bytes());
    let found = host.breakdown("a1", Grouping::Path, host.start_ms + 1);
    let groups = Vec::from_iter(found.groups.iter().map(|group| (group.name.as_str(), group.requests, group.time_us)));
    assert_eq!(groups, [("/orders/:id", 11, 22_000), ("/events", 1, 0)]);
    assert_eq!(found.first_ms, Some(host.start_ms + 5));
}

#[test]
fn more_apps_than_open_files_all_get_their_lines() {
    let host = Host::new();
    let (_, mut requests) = host.router("h-r");
    let lines = String::from_iter((0..300).map(|app| line(&format!("a{app}"), "/", "")));
    for _ in 0..3 {
        requests.push(Instant::START, host.start_ms, lines.as_bytes());
    }
    for app in ["a0", "a299"] {
        assert_eq!(host.breakdown(app, Grouping::Path, 0).total.requests, 3);
    }
}

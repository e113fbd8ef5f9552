//! Request logs on a real host: the breakdown by path and by client, and percentiles.

use std::time::Duration;

use serde_json::Value;
use testbed::App;
use testbed::scenario::previews::get;
use testbed::shared::Shared;
use testkit::wait_until;

use crate::ANSWER;

const LIMIT: Duration = Duration::from_secs(60);

const SERVER: &str = r#"
import http.server, os, time

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path.startswith("/reports/"):
            time.sleep(1.1)
        self.send_response(500 if self.path == "/broken" else 200)
        self.send_header("Content-Length", "0")
        self.end_headers()

http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn group<'a>(breakdown: &'a Value, name: &str) -> Option<&'a Value> {
    breakdown["groups"].as_array().unwrap().iter().find(|group| group["name"] == name)
}

#[test]
fn shared_top_ranks_the_slow_path_first_and_allows_for_sampling() {
    let cluster = Shared::take();
    let files = [("requirements.txt", ""), ("server.py", SERVER), ("Procfile", "web: python server.py\n")];
    let app = App::from_files(&cluster, "ranked", &files);
    app.deploy(&[]);
    let _ = cluster.wait_answer("ranked", ANSWER);
    for turn in 0..4 {
        for page in 0..48 {
            assert_eq!(get(&cluster, "ranked", &format!("/page-{page}?turn={turn}")).status, 200);
        }
        assert_eq!(get(&cluster, "ranked", &format!("/reports/{turn}")).status, 200);
    }
    assert_eq!(get(&cluster, "ranked", "/broken").status, 500);
    let top = |by: &str| cluster.json(&["top", "--app", "ranked", "--by", by, "--since", "10m", "--limit", "100"]);
    let logged =
        |path: &str| wait_until(path, LIMIT, || Some(top("path")).filter(|paths| group(paths, path).is_some()));
    let paths = logged("/broken");
    let first = &paths["groups"][0];
    assert_eq!((&first["name"], &first["requests"]), (&"/reports/:id".into(), &4.into()), "{paths}");
    assert_eq!((&group(&paths, "/page-47").unwrap()["requests"], &paths["total"]["errors"]), (&4.into(), &1.into()));
    assert_eq!(top("client")["groups"][0]["requests"], paths["total"]["requests"]);
    let table = app.slipway_here(&["top", "--by", "path"]).ok();
    assert!(table.lines().nth(2).unwrap().starts_with("/reports/:id ") && table.contains("(other)"), "{table}");
    let lines = app.slipway_here(&["log", "--requests", "--raw", "--grep", "^method=GET path=/reports/"]).ok();
    assert_eq!(lines.lines().count(), 4, "{lines}");

    // The log rounds a duration to 10 microseconds.
    let slowest_us = paths["total"]["latency_max_us"].as_u64().unwrap() + 10;
    let p99_us = wait_until("the history has the slow requests", LIMIT, || {
        let history = cluster.json(&["metrics", "--app", "ranked"]);
        let p99_us = history["points"].as_array()?.iter().filter_map(|point| point["latency_p99_us"].as_u64()).max()?;
        Some(p99_us).filter(|micros| *micros > 1_000_000)
    });
    assert!(p99_us <= slowest_us, "p99 is {p99_us}, and the slowest request took {slowest_us}");

    let _ = app.slipway_here(&["route", "update", "ranked.slipway.localhost", "log=25%"]).ok();
    for _ in 0..400 {
        assert_eq!(get(&cluster, "ranked", "/sampled").status, 200);
    }
    // A failure is always logged, and marks the end.
    assert_eq!(get(&cluster, "ranked", "/broken").status, 500);
    let paths = wait_until("the failure", LIMIT, || Some(top("path")).filter(|paths| paths["total"]["errors"] == 2));
    let estimate = group(&paths, "/sampled").unwrap()["requests"].as_u64().unwrap();
    assert!((200..=600).contains(&estimate) && paths["sampled"] == true, "{paths}");
    let _ = app.slipway_here(&["delete", "--yes"]).ok();
}

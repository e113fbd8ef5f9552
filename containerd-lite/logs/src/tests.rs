use std::fmt::Write as _;
use std::fs;

use data_dir::jobdir::JobDir;
use host_api::logs::LogMessage;
use host_api::logs::{LogRetention, SearchEvent};
use host_types::host::Claim;
use host_types::job::Isolation;
use host_types::{HostId, JobId};
use os::clock::WallTime;
use stdx::Rng;

use super::{JobLog, LogQuery, Logs, Origin, Tail, read};
use crate::segments::{self, Position, Writer};

/// A host's data directory. Times of records are relative to an hour ago.
struct Host {
    dir: testkit::TempDir,
    logs: Logs,
    start_ms: u64,
}

impl Host {
    fn new() -> Host {
        let dir = testkit::TempDir::new("logs");
        fs::create_dir(dir.path().join("jobs")).unwrap();
        Host { logs: Logs::of(dir.path()), dir, start_ms: os::clock::wall().unix_millis() - 3_600_000 }
    }

    fn job(&self, job: &str, app: &str, process_type: &str) -> JobLog {
        let spec = r#"{"app":"a","app_name":"blog","process_type":"web","lifecycle":"service","args":["/bin/web"]}"#;
        let mut spec: host_types::job::JobSpec = serde_json::from_str(spec).unwrap();
        spec.app = app.parse().unwrap();
        spec.app_name = app.parse().unwrap();
        spec.process_type = process_type.parse().unwrap();
        if app == "router" {
            spec.isolation = Isolation::Platform;
        }
        let job = JobId::parse(job).unwrap();
        let claim =
            Claim { job: job.clone(), host: id(), spec, stop: None, created_ms: 0, history: Default::default() };
        fs::create_dir(JobDir::create(&self.dir.path().join("jobs"), &claim).unwrap().log()).unwrap();
        self.logs.of_job(&job).unwrap()
    }

    /// Append records like `5 oF text` to a segment.
    fn write(&self, log: &JobLog, number: u64, records: &[impl AsRef<str>]) {
        let path = segments::path(log.dir(), number);
        let mut text = fs::read_to_string(&path).unwrap_or_default();
        for (time, rest) in records.iter().map(|record| record.as_ref().split_once(' ').unwrap()) {
            writeln!(text, "{} {rest}", self.start_ms + time.parse::<u64>().unwrap()).unwrap();
        }
        fs::write(path, text).unwrap();
    }

    fn archive(&self, log: &JobLog) {
        self.logs.archive(&log.job).unwrap();
        fs::remove_dir_all(self.dir.path().join("jobs").join(log.job.as_str())).unwrap();
    }

    fn time(&self, offset_ms: u64) -> String {
        WallTime::from_unix_millis(self.start_ms + offset_ms).to_string()
    }

    fn lines(&self, pairs: &[(&str, &str)]) -> Vec<LogMessage> {
        let mut lines = Vec::new();
        let mut count = None;
        let mut emit = |event| {
            match event {
                SearchEvent::Line(line) => lines.push(*line),
                SearchEvent::Count(announced) => count = Some(announced),
                SearchEvent::Working | SearchEvent::CaughtUp => {}
            }
            true
        };
        read(&self.logs, &id(), &query(pairs).unwrap(), &mut emit).unwrap();
        assert!(count.is_none_or(|count| count == lines.len() as u64));
        lines
    }

    fn messages(&self, pairs: &[(&str, &str)]) -> Vec<String> {
        self.lines(pairs).into_iter().map(|line| line.msg).collect()
    }
}

fn id() -> HostId {
    HostId::parse("h").unwrap()
}

fn query(pairs: &[(&str, &str)]) -> Result<LogQuery, host_types::ApiError> {
    LogQuery::parse("a1".parse().ok(), |name| pairs.iter().find(|(key, _)| *key == name).map(|(_, value)| *value))
}

#[test]
fn app_is_shown_its_own_requests_and_nothing_else_of_a_router() {
    let host = Host::new();
    let mark = host_api::services::ACCESS_MARK;
    let router = host.job("h-r", "router", "web");
    let records = [format!("1 eF time=T {mark}a1 path=/own"), format!("2 eF time=T {mark}a12 path=/ {mark}a1 x")];
    host.write(&router, 1, &records);
    host.write(&router, 1, &["3 eF time=T msg=started"]);
    assert_eq!(host.messages(&[("requests", "1")]), ["path=/own"]);
    host.archive(&router);
    assert_eq!(host.messages(&[("requests", "1"), ("grep", "^path")]), ["path=/own"]);
    assert!(host.messages(&[]).is_empty());
}

#[test]
fn streams_types_and_jobs_are_chosen() {
    let host = Host::new();
    host.write(&host.job("h-aa", "a1", "web"), 1, &["0 oP one ", "1 eF error", "2 oF line", "3 sF note"]);
    host.write(&host.job("h-bb", "a1", "build"), 1, &["4 oF secret", "5 sF built"]);
    host.write(&host.job("h-cc", "a2", "web"), 1, &["6 oF other"]);
    assert_eq!(host.messages(&[]), ["error", "one line", "note", "secret", "built"]);
    assert_eq!(host.messages(&[("stream_types", "stdout"), ("process_type", "web")]), ["one line"]);
    assert_eq!(host.messages(&[("job_id", "b"), ("hide_builds", "1")]), ["built"]);
    for pair in [("stream_types", "stdin"), ("grep", "a("), ("grep", "(a{999}){999}"), ("lines", "-1")] {
        assert!(query(&[pair]).unwrap_err().message.starts_with(pair.0));
    }
}

#[test]
fn expired_lines_are_hidden_and_damage_is_passed() {
    let host = Host::new();
    let log = host.job("h-a", "a1", "web");
    host.write(&log, 1, &["0 oF old"]);
    let zeros = "\0".repeat(300_000);
    fs::write(segments::path(log.dir(), 2), format!("{zeros}\n")).unwrap();
    host.write(&log, 2, &["3599000 oF Größe"]);
    fs::write(segments::path(log.dir(), 3), "17 oF torn").unwrap();
    assert_eq!(host.messages(&[]), ["old", "Größe"]);
    host.logs.set_retention(&LogRetention { age_s: 1_800, ..LogRetention::default() }).unwrap();
    assert_eq!(host.messages(&[("since", &host.time(0)), ("grep", "old|öß")]), ["Größe"]);
}

/// Write the logs of a few jobs, with split lines and many equal times. Returns their lines in order, with their times.
fn random_logs(host: &Host, rng: &mut Rng) -> Vec<(u64, String)> {
    let mut expected = Vec::new();
    for job in ["h-a", "h-b", "h-c"] {
        let log = host.job(job, "a1", "web");
        let mut time = rng.below(20);
        let mut parts = [String::new(), String::new()];
        for number in 1..=rng.below(5) {
            let mut records = Vec::new();
            // A line ends at the latest in the segment after the one in which it began.
            let mut must_end = parts.clone().map(|part| !part.is_empty());
            let count = if rng.chance(1, 10) { 400 } else { rng.below(12) + 1 };
            while (records.len() as u64) < count || must_end.contains(&true) {
                time += rng.below(2);
                let stream = rng.index(2);
                let word = ["err", "or", "error ", "ok", "ERROR", " oP ", "7ms"][rng.index(7)];
                let is_whole = rng.chance(3, 4);
                parts[stream].push_str(word);
                records.push(format!("{time} {}{} {word}", ["o", "e"][stream], if is_whole { "F" } else { "P" }));
                if is_whole {
                    must_end[stream] = false;
                    expected.push((time, std::mem::take(&mut parts[stream])));
                }
            }
            host.write(&log, number, &records);
        }
        if rng.chance(1, 2) {
            host.archive(&log);
        }
    }
    expected.sort_by_key(|(time, _)| *time);
    expected
}

#[test]
fn sim_searches_and_pages_return_what_a_full_read_would() {
    type Matches = fn(&str) -> bool;
    let patterns: [(&str, Matches); 6] = [
        ("", |_| true),
        ("error", |line| line.contains("error")),
        ("^err", |line| line.starts_with("err")),
        ("(?i)error$", |line| line.to_lowercase().ends_with("error")),
        (r"\dms|oF", |line| line.contains("7ms")),
        ("^ok$", |line| line == "ok"),
    ];
    testkit::sweep("log_search", |seed| {
        let host = Host::new();
        let mut rng = Rng::new(seed);
        let all = random_logs(&host, &mut rng);
        let (pattern, matches) = patterns[rng.index(patterns.len())];
        let since = rng.below(25);
        let until = since + 1 + rng.below(250);
        let expected: Vec<String> = all
            .into_iter()
            .filter(|(time, line)| (since..until).contains(time) && matches(line))
            .map(|(_, line)| line)
            .collect();
        let [since, until] = [since, until].map(|time| host.time(time));
        let search = [("since", since.as_str()), ("until", &until), ("grep", pattern)];
        let whole = host.lines(&search);
        assert_eq!(Vec::from_iter(whole.iter().map(|line| line.msg.clone())), expected);

        let size = (whole.len() / 4 + 1).to_string();
        let page = |name, cursor: &str| host.lines(&[&search[..], &[("lines", &size), (name, cursor)]].concat());
        let cursor = |line: Option<&LogMessage>| line.and_then(|line| line.cursor.clone()).unwrap_or_default();
        let mut backward = Vec::new();
        let mut forward = Vec::from_iter(whole.first().cloned());
        for _ in 0..5 {
            backward = [page("before", &cursor(backward.first())), backward].concat();
            forward.extend(page("after", &cursor(forward.last())));
        }
        assert_eq!((&backward, &forward), (&whole, &whole));
    });
}

#[test]
fn follower_gets_the_last_lines_and_then_each_new_one_once() {
    let host = Host::new();
    let log = host.job("h-a", "a1", "web");
    host.write(&log, 1, &["1 oF hit 1", "2 oF hit 2", "3 oF miss", "4 oP hi"]);
    let mut seen = Vec::new();
    let mut polls = 0;
    let mut emit = |event| {
        match event {
            SearchEvent::CaughtUp => {
                host.write(&log, 2, &["5 oF t 3", "6 oF miss"]);
                host.archive(&log);
                host.write(&host.job("h-b", "a1", "web"), 1, &["7 oF hit 4"]);
            }
            SearchEvent::Line(line) => seen.push(line.msg),
            SearchEvent::Count(_) | SearchEvent::Working => polls += 1,
        }
        seen.len() < 3 && polls < 100
    };
    read(&host.logs, &id(), &query(&[("follow", "1"), ("lines", "1"), ("grep", "hit")]).unwrap(), &mut emit).unwrap();
    assert_eq!(seen, ["hit 2", "hit 3", "hit 4"]);
}

#[test]
fn batch_is_read_again_up_to_its_end() {
    let host = Host::new();
    let log = host.job("h-a", "a1", "web");
    host.write(&log, 1, &["1 oF one", "2 oF two"]);
    let mut tail = Tail::open_from(Origin::of(&id(), log.clone()), Position::default());
    let mut attempt = tail.clone();
    assert_eq!(attempt.read_on(None).unwrap().len(), 2);
    host.write(&log, 1, &["3 oF three"]);
    assert_eq!(tail.read_on(Some(attempt.position())).unwrap().len(), 2);
    assert_eq!(tail.read_on(None).unwrap()[0].message.msg, "three");
}

#[test]
fn logs_are_trimmed_by_size_share_disk_and_age() {
    const MIB: u64 = 1 << 20;
    let host = Host::new();
    let fill = |log: &JobLog, count| {
        (1..=count)
            .for_each(|number| fs::File::create(segments::path(log.dir(), number)).unwrap().set_len(MIB).unwrap());
    };
    let [ended, running, small] =
        [("h-a", "a1"), ("h-b", "a1"), ("h-c", "a2")].map(|(job, app)| host.job(job, app, "web"));
    fill(&ended, 10);
    for number in 1..=10 {
        let file = fs::File::open(segments::path(ended.dir(), number)).unwrap();
        file.set_modified(file.metadata().unwrap().modified().unwrap() - std::time::Duration::from_secs(60)).unwrap();
    }
    host.archive(&ended);
    fill(&running, 20);
    fill(&small, 3);
    let retention = LogRetention { app_bytes: 25 * MIB, ..LogRetention::default() };
    let now_ms = os::clock::wall().unix_millis();
    let trim = |budget, now_ms, is_short: bool| {
        host.logs.trim_to(&retention, budget, now_ms, &|| is_short).unwrap();
        [&ended, &running, &small].map(|log| segments::numbers(log.dir()).unwrap().len())
    };
    assert_eq!(trim(u64::MAX, now_ms, false), [5, 20, 3]);
    assert_eq!(trim(18 * MIB, now_ms, false), [0, 15, 3]);
    assert!(host.logs.archived_apps().unwrap().is_empty());
    assert_eq!(trim(u64::MAX, now_ms, true), [0, 8, 3]);
    assert_eq!(trim(u64::MAX, now_ms + 31 * 86_400_000, false), [0, 1, 1]);
    assert_eq!(segments::numbers(running.dir()).unwrap(), [20]);
}

#[test]
fn writer_follows_the_retention_setting() {
    let host = Host::new();
    let log = host.job("h-a", "a1", "web");
    host.logs.set_retention(&LogRetention { app_bytes: 3 << 20, ..LogRetention::default() }).unwrap();
    let mut writer = Writer::open(log.dir()).unwrap().retaining(Logs::of_job_dir(log.dir().parent().unwrap()));
    (0..5).for_each(|_| writer.append(&vec![b'\n'; 1 << 20]).unwrap());
    assert_eq!(segments::numbers(log.dir()).unwrap(), [3, 4, 5]);
}

mod request_logs;

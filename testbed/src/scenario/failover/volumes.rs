//! Faults on the host of a volume with a standby, under an app that writes to SQLite and to many files.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use api::standbys::StandbyStatus;
use stdx::{Instant, Rng};

use super::busy::Busy;
use super::{REQUEST_TIMEOUT, await_page, recover, spread};
use crate::cluster::{HTTP_PORT, Journal};
use crate::http::Connection;
use crate::scenario::percentile;
use crate::scenario::pg::PATIENCE;
use crate::{App, Cluster, Hosts, say};

/// All faults: a power cut at any time, or in the middle of a pass, also of the copy's host; and a host that is cut off without its daemon.
pub const FAULTS: [&str; 4] = ["power", "mid-pass", "both", "partition"];

const NAME: &str = "notes.slipway.localhost";
const WRITE_EVERY: Duration = Duration::from_millis(20);

/// Push the app `notes`, with a volume `data` of this size.
pub fn deploy(host: &Cluster, megabytes: u64) {
    let files = [
        ("notes.py", include_str!("notes.py")),
        ("requirements.txt", ""),
        (".python-version", "3.13\n"),
        ("Procfile", "web: python notes.py\n"),
    ];
    let app = App::from_files(host, "notes", &files);
    let _ = app.slipway_here(&["volume", "attach", "data", "web", "/data"]).ok();
    app.deploy(&[]);
    let _ =
        app.slipway_here(&["run", "--volume", "data:/data", "--", "python", "notes.py", &megabytes.to_string()]).ok();
}

/// Run `slipway volume` for the app.
pub fn volume(host: &Cluster, args: &[&str]) -> crate::shell::Output {
    host.slipway(&[&["--app", "notes", "volume"], args].concat())
}

fn storage(host: &Cluster) -> Option<api::controller::Storage> {
    host.controller().call(&api::controller::STORAGE, &["notes"], &()).ok()
}

/// Wait until the standby is current.
#[must_use]
pub fn protected(host: &Cluster) -> StandbyStatus {
    let is_ready =
        |status: &StandbyStatus| status.has_source && status.report.lag_ms.is_some_and(|lag_ms| lag_ms < 5_000);
    let found = testkit::wait_for(2 * PATIENCE, || storage(host)?.standbys.pop().filter(is_ready));
    found.unwrap_or_else(|| panic!("the standby does not catch up\n{}", volume(host, &[])))
}

/// A client beside a host that writes notes in order, until it is stopped or a write fails.
#[derive(Debug)]
pub struct Writer {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Written>>,
}

/// An acknowledged note.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    /// Its number.
    pub number: u64,
    sent: Instant,
    acknowledged: Instant,
}

/// The number of the last note, and the time from `since` until the app has answered.
#[must_use]
pub fn last_note(host: &Cluster, since: Instant) -> (u64, Duration) {
    let (body, took) = await_page(host, "notes", "/last", since);
    (body.parse().unwrap(), took)
}

impl Writer {
    /// Start after the last note.
    #[must_use]
    pub fn start(host: &Cluster) -> Writer {
        let first = last_note(host, os::clock::now()).0 + 1;
        let is_stopped = Arc::<AtomicBool>::default();
        let (net, stop) = (Arc::clone(&host.net), Arc::clone(&is_stopped));
        let body = move || {
            let write = |number| {
                os::clock::pause(WRITE_EVERY);
                let sent = os::clock::now();
                let answer = Connection::open(&net, HTTP_PORT, 2 * REQUEST_TIMEOUT)
                    .and_then(|mut one| one.get(NAME, &format!("/write/{number}")));
                answer.is_ok_and(|answer| answer.status == 200).then(|| Written {
                    number,
                    sent,
                    acknowledged: os::clock::now(),
                })
            };
            (first..).take_while(|_| !stop.load(Ordering::SeqCst)).map_while(write).collect()
        };
        let writer = Writer { is_stopped, thread: os::thread::spawn("writer", body).unwrap() };
        testkit::wait_until("a note", PATIENCE, || (last_note(host, os::clock::now()).0 > first).then_some(()));
        writer
    }

    /// The notes that were acknowledged.
    #[must_use]
    pub fn stop(self) -> Vec<Written> {
        self.is_stopped.store(true, Ordering::SeqCst);
        self.thread.join().unwrap()
    }
}

/// Have the app check its database and its files against each other.
pub fn check(host: &Cluster) {
    let answer = Connection::open(&host.net, HTTP_PORT, PATIENCE).and_then(|mut one| one.get(NAME, "/check")).unwrap();
    assert_eq!(answer.body, r#"{"integrity": "ok", "gaps": 0, "wrong_files": 0, "files_ahead": 0}"#);
}

/// Wait for the old host's data as a snapshot, check that no job has started on it since `struck_ms`, and delete it.
pub fn check_returned(hosts: &Hosts, home: usize, struck_ms: u64) {
    let host = &hosts.hosts[home];
    let snapshot = testkit::wait_for(PATIENCE, || {
        storage(host)?.snapshots.into_iter().find(|one| one.name.as_str().starts_with("before-promotion-"))
    });
    let snapshot = snapshot.unwrap_or_else(|| panic!("the old host's data is no snapshot\n{}", volume(host, &[])));
    let path = host.data().join(format!("volumes/.snapshots/{}/{}/tree/starts", snapshot.volume, snapshot.name));
    let starts = std::fs::read_to_string(path).unwrap();
    assert!(
        starts.lines().filter_map(|line| line.parse().ok()).all(|ms: u64| ms < struck_ms),
        "a job started on the old host: {starts}"
    );
    let _ = volume(host, &["delete", &format!("data@{}", snapshot.name), "--yes"]).ok();
}

/// Returns the hosts that are off.
fn strike(hosts: &mut Hosts, fault: &str, status: &StandbyStatus, [source, target]: [usize; 2]) -> Vec<usize> {
    if fault == "mid-pass" || fault == "both" {
        let journal = hosts.hosts[target].data().join(format!("volumes/.standby/copies/{}/journal", status.standby.id));
        let wait = r#"for _ in {1..30000}; do compgen -G "$0/*" >/dev/null && exit; sleep 0.002; done; exit 1"#;
        let _ = crate::shell::run(std::process::Command::new("bash").args(["-c", wait]).arg(journal)).ok();
    }
    match fault {
        "power" | "mid-pass" => hosts.unplug(source),
        "both" => {
            [target, source].iter().for_each(|host| Cluster::cut_power(&hosts.hosts[*host..=*host], Journal::Lost));
            hosts.unplug(source);
            hosts.power_off(target);
            hosts.hosts[target].boot();
        }
        "partition" => {
            hosts.cut(source, None);
            hosts.hosts[source].kill_daemon();
        }
        other => panic!("there is no fault {other}: {FAULTS:?}"),
    }
    vec![source]
}

/// Run faults of the given kinds in turn on a cluster with the app `notes`. Returns a summary.
///
/// # Panics
/// If the data is not that of one instant, two jobs have written, or anything does not come back by itself.
pub fn run(hosts: &mut Hosts, count: usize, faults: &[&str], seed: u64) -> String {
    let _ = volume(&hosts.hosts[0], &["standby", "data", "--max-loss", "1m"]).ok();
    let mut rng = Rng::new(seed);
    let mut losses = Vec::new();
    let mut outages = Vec::new();
    for number in 0..count {
        let fault = faults[number % faults.len()];
        let began = os::clock::now();
        let status = protected(&hosts.hosts[0]);
        let [source, target] =
            [&status.standby.from, status.standby.to.as_ref().unwrap()].map(|host| hosts.place(host.as_str()));
        // Beside the source, it reaches the old job for as long as that runs.
        let writer = Writer::start(&hosts.hosts[source]);
        os::clock::pause(Duration::from_millis(3_000 + rng.below(4_000)));
        let off = strike(hosts, fault, &status, [source, target]);
        let struck = (os::clock::now(), os::clock::wall().unix_millis());
        let (last, outage) = last_note(&hosts.hosts[3 - source - target], struck.0);
        let serving_at = os::clock::now();
        let written = writer.stop();
        let newest = written.last().unwrap();
        assert!(
            newest.sent < serving_at && last <= newest.number + 1,
            "two jobs have written, or a note is from nowhere: {last} {newest:?}"
        );
        let loss = written
            .iter()
            .find(|one| one.number > last)
            .map_or(Duration::ZERO, |first| newest.acknowledged.since(first.acknowledged));
        check(&hosts.hosts[target]);
        recover(hosts, &off);
        check_returned(hosts, target, struck.1);
        say(&format!(
            "{} {fault}: served after {outage:.1?}, lost {loss:.1?}; round {:.0?}",
            number + 1,
            os::clock::now().since(began)
        ));
        losses.push(loss);
        outages.extend((fault != "both").then_some(outage));
    }
    format!(
        "{count} faults: lost {}; without those of two hosts, served again after {}\n",
        spread(&losses),
        spread(&outages)
    )
}

/// The latency of writes without and with a standby, in alternating periods of `each`.
#[must_use]
pub fn latency(host: &Cluster, rounds: usize, each: Duration) -> String {
    let mut times = [Vec::new(), Vec::new()];
    let mut lags = Vec::new();
    let mut state = String::new();
    for has_standby in (0..2 * rounds).map(|round| round % 2 == 1) {
        if has_standby {
            let _ = volume(host, &["standby", "data"]).ok();
        }
        let writer = Writer::start(host);
        let until = os::clock::now().after(each);
        while os::clock::now() < until {
            os::clock::pause(Duration::from_secs(1));
            let status = storage(host).and_then(|mut found| found.standbys.pop());
            lags.extend(status.iter().filter_map(|status| status.report.lag_ms).map(Duration::from_millis));
            state = status.map_or(state, |status| {
                format!("{}; its jobs were last paused for {} ms", status.describe(), status.report.frozen_ms)
            });
        }
        times[usize::from(has_standby)].extend(writer.stop().iter().map(|one| one.acknowledged.since(one.sent)));
        if has_standby {
            let _ = volume(host, &["standby", "data", "--off"]).ok();
        }
    }
    let [without, with] = times.map(|all| {
        let [median, p99, longest] =
            [50, 99, 100].map(|percent| percentile(all.clone(), percent).as_secs_f64() * 1_000.0);
        format!("{} writes, median {median:.1} ms, p99 {p99:.1} ms, longest {longest:.0} ms", all.len())
    });
    format!("without a standby: {without}\nwith a standby: {with}\nlag: {}\nthe standby {state}\n", spread(&lags))
}

/// Keep the volume's host busy for a time, under writes and with 10,000 more files, and then cut its power. Returns the figures.
///
/// # Panics
/// If the standby does not take over.
pub fn on_busy_host(hosts: &mut Hosts, time: Duration) -> String {
    let fill = "mkdir /data/many; cd /data/many; for d in $(seq 100); do mkdir $d; for f in $(seq 100); do echo $f >$d/$f; done; done";
    let _ = hosts.hosts[0].slipway(&["--app", "notes", "run", "--volume", "data:/data", "--", "sh", "-ec", fill]).ok();
    let _ = volume(&hosts.hosts[0], &["standby", "data", "--max-loss", "1m"]).ok();
    let standby = protected(&hosts.hosts[0]).standby;
    let [source, target] = [&standby.from, standby.to.as_ref().unwrap()].map(|host| hosts.place(host.as_str()));
    let writer = Writer::start(&hosts.hosts[source]);
    let busy = Busy::start(&hosts.hosts[source], 16);
    let until = os::clock::now().after(time);
    let mut reports = Vec::new();
    while os::clock::now() < until {
        os::clock::pause(Duration::from_secs(1));
        reports.extend(storage(&hosts.hosts[target]).and_then(|mut found| Some(found.standbys.pop()?.report)));
    }
    let struck = os::clock::now();
    hosts.unplug(source);
    drop(busy);
    let (last, outage) = last_note(&hosts.hosts[target], struck);
    let written = writer.stop();
    let newest = written.last().unwrap();
    let lost = written.iter().find(|one| one.number > last).map(|first| newest.acknowledged.since(first.acknowledged));
    check(&hosts.hosts[target]);
    let lags = Vec::from_iter(reports.iter().filter_map(|report| report.lag_ms).map(Duration::from_millis));
    format!(
        "{} writes, the last {:.1?} before the cut; lag in {} of {} samples: {}; longest pause {} ms; served after {outage:.1?}, lost {:.1?}\n",
        written.len(),
        struck.since(newest.acknowledged),
        lags.len(),
        reports.len(),
        spread(&lags),
        reports.iter().map(|report| report.frozen_ms).max().unwrap_or(0),
        lost.unwrap_or_default()
    )
}

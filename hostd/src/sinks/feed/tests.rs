use std::fs;

use containerd_lite::jobdir::JobDir;
use containerd_lite::logs::Logs;
use containerd_lite::segments::Writer;
use serde_json::json;

use super::*;

const ADDED_MS: u64 = 1_000;

struct Host {
    dir: testkit::TempDir,
    index: Index,
    now: Instant,
}

impl Host {
    fn new() -> Host {
        let dir = testkit::TempDir::new("feed");
        fs::create_dir(dir.path().join("jobs")).unwrap();
        Host { index: Index::new(Logs::of(dir.path())), dir, now: Instant::START }
    }

    fn job(&self, job: &str, app: &str) -> Writer {
        let spec = json!({"app": app, "app_name": app, "process_type": "web", "lifecycle": "service", "args": ["web"]});
        let claim = serde_json::from_value(json!({"job": job, "host": "h", "spec": spec, "created_ms": 0})).unwrap();
        Writer::open(&JobDir::create(&self.dir.path().join("jobs"), &claim).unwrap().log()).unwrap()
    }

    fn refresh(&mut self) {
        self.now = self.now.after(Duration::from_secs(1));
        self.index.refresh(self.now, [None].into_iter());
    }

    fn feed(&mut self) -> Feed {
        self.refresh();
        Feed::open(
            &"h".parse().unwrap(),
            "blog".parse().ok(),
            Some(ADDED_MS),
            self.dir.path().join("positions"),
            &self.index,
        )
    }

    /// The unsent messages, and the bytes that were lost.
    fn drain(&mut self, feed: &mut Feed) -> (Vec<String>, u64) {
        self.refresh();
        feed.sync(&self.index);
        let mut all = (Vec::new(), 0);
        while let Some(batch) = feed.next(self.now) {
            all.0.extend(batch.lines.iter().map(|line| line.message.msg.clone()));
            all.1 += batch.lost_bytes;
            feed.commit(self.now, batch);
        }
        all
    }

    fn remove(&self, job: &str) {
        fs::remove_dir_all(self.dir.path().join("jobs").join(job)).unwrap();
    }
}

#[test]
fn sink_gets_the_later_lines_of_its_app_and_no_false_loss() {
    let mut host = Host::new();
    let mut old = host.job("h-a", "blog");
    old.append(b"1 oF before\n").unwrap();
    let mut feed = host.feed();
    old.append(b"2 oF after\n").unwrap();
    host.job("h-b", "blog").append(b"3 oF new job\n").unwrap();
    host.job("h-c", "shop").append(b"4 oF other app\n").unwrap();
    assert_eq!(host.drain(&mut feed), (vec!["after".into(), "new job".into()], 0));
    host.remove("h-b");
    assert_eq!(host.drain(&mut feed), (vec![], 0));
}

#[test]
fn unsent_batch_is_repeated_unchanged_and_survives_a_restart_and_the_archive() {
    let mut host = Host::new();
    let mut log = host.job("h-a", "blog");
    let mut feed = host.feed();
    log.append(b"1 oF sent\n").unwrap();
    host.drain(&mut feed);
    log.append(b"2 oF refused\n").unwrap();
    host.refresh();
    feed.sync(&host.index);
    assert_eq!(feed.next(host.now).unwrap().lines.len(), 1);
    log.append(b"3 oF later\n").unwrap();
    assert_eq!(feed.next(host.now).unwrap().lines.len(), 1);
    feed.save();
    let data = host.dir.path();
    fs::create_dir_all(data.join("logs/blog")).unwrap();
    fs::rename(data.join("jobs/h-a/log"), data.join("logs/blog/h-a.web")).unwrap();
    host.remove("h-a");
    let expected = (vec!["refused".into(), "later".into()], 0);
    assert_eq!(host.drain(&mut feed), expected);
    host.index = Index::new(host.index.logs.clone());
    let mut restarted = host.feed();
    assert_eq!(host.drain(&mut restarted), expected);
}

#[test]
fn log_that_is_deleted_unsent_counts_as_lost_once() {
    let mut host = Host::new();
    let mut log = host.job("h-a", "blog");
    let mut feed = host.feed();
    log.append(b"1 oF sent\n").unwrap();
    host.drain(&mut feed);
    log.append(b"2 oF never\n").unwrap();
    host.refresh();
    host.remove("h-a");
    assert_eq!(host.drain(&mut feed), (vec![], 11));
    assert_eq!(host.drain(&mut feed), (vec![], 0));
}

#[test]
fn new_sink_neither_gets_nor_misses_the_lines_of_earlier_jobs() {
    let mut host = Host::new();
    for job in ["h-archived", "h-deleted", "h-expired"] {
        host.job(job, "blog").append(b"1 oF before\n").unwrap();
    }
    host.refresh();
    let data = host.dir.path();
    fs::create_dir_all(data.join("logs/blog")).unwrap();
    fs::rename(data.join("jobs/h-archived/log"), data.join("logs/blog/h-archived.web")).unwrap();
    fs::remove_dir_all(data.join("jobs/h-expired/log")).unwrap();
    host.remove("h-archived");
    host.remove("h-deleted");
    let mut feed = host.feed();
    assert_eq!(host.drain(&mut feed), (vec![], 0));
}

#[test]
fn host_that_learns_of_a_sink_late_sends_the_lines_since_it_was_added() {
    let mut host = Host::new();
    host.job("h-a", "blog").append(b"999 oF before\n1000 oF cut off\n1001 oF still\n").unwrap();
    let mut feed = host.feed();
    assert_eq!(host.drain(&mut feed), (vec!["cut off".into(), "still".into()], 0));
}

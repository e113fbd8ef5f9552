//! Ships job logs to sinks.
//!
//! One thread per sink tails the logs of this host's jobs and saves its positions on disk. Lines that a sink does not accept are
//! retried and wait in the log; if the log is rotated away meanwhile, the lost bytes are counted. HTTP sinks get every line at least
//! once. Syslog has no acknowledgements, so lines in flight are lost when a connection breaks.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use api::controller::{LogMessage, LogStream, SinkState};
use api::objects::{APPS, SINK_STATES, SINKS};
use containerd_lite::jobdir::{self, JobDir};
use containerd_lite::logs::{Origin, Tail, Timed};
use containerd_lite::secrets::{ring, ring_file};
use containerd_lite::segments::{Position, Reader};
use os::file::Durability;
use os::signal::Shutdown;
use stdx::Instant;
use store_client::StoreClient;
use store_client::table::{Row, TableEvent};
use types::job::JobSpec;
use types::sink::Sink;
use types::{HostId, JobId, SinkId};

use self::transport::{Connection, Sent};
use crate::config::Config;

mod message;
mod transport;

/// Interval between polls for new lines.
const POLL: Duration = Duration::from_millis(250);

/// Intervals between scans for new jobs, and between saves of the positions.
const LIST_EVERY: Duration = Duration::from_secs(1);
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// Delay after the first failure; it doubles with each further one, up to the maximum.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Directory of the saved positions, below the data directory.
const DIR: &str = "sinks";

/// Runs a sender for each sink in the store, until `shutdown`.
pub(crate) fn follow(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> Result<()> {
    let (host, data_dir) = (config.host.clone(), config.data_dir.clone());
    os::file::make_dir(&data_dir.join(DIR), 0o700)?;
    let (store, shutdown) = (store.clone(), shutdown.clone());
    os::thread::spawn("sinks", move || {
        let mut rows: BTreeMap<String, Row<Sink>> = BTreeMap::new();
        let mut running: BTreeMap<String, (u64, Shutdown)> = BTreeMap::new();
        for event in SINKS.watch(&store, &[], &shutdown) {
            let is_whole = matches!(event, TableEvent::Reset { .. });
            event.apply(&mut rows);
            running.retain(|id, (created, enough)| {
                // A sink changes only when it is resealed, but a new sink may reuse its id.
                let stays = rows.get(id).is_some_and(|row| row.created == *created);
                if !stays {
                    enough.ask();
                }
                stays
            });
            if is_whole {
                tidy(&data_dir.join(DIR), &rows);
            }
            for (id, row) in &rows {
                if running.contains_key(id) {
                    continue;
                }
                let enough = Shutdown::new();
                let sender = Sender::new(&host, &data_dir, &store, row.value.clone(), [&enough, &shutdown]);
                match os::thread::spawn("sink", move || sender.work()) {
                    Ok(_) => drop(running.insert(id.clone(), (row.created, enough))),
                    Err(error) => log::warn!(sink:% = id, error:% = error; "cannot start the sink's thread"),
                }
            }
        }
        running.values().for_each(|(_, enough)| enough.ask());
    })?;
    Ok(())
}

/// Deletes the saved positions of removed sinks.
fn tidy(dir: &Path, rows: &BTreeMap<String, Row<Sink>>) {
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        if !entry.file_name().to_str().is_some_and(|name| rows.contains_key(name)) {
            let _ = std::fs::remove_file(entry.path());
        }
    }
}

/// The position up to which each job's log was sent.
type Positions = BTreeMap<JobId, Position>;

struct Source {
    /// The app's name or id, as the sink is configured.
    app: String,
    tail: Tail,
    /// Whether unread lines remained after the last poll.
    is_behind: bool,
}

struct Sender {
    host: HostId,
    jobs: PathBuf,
    file: PathBuf,
    ring: PathBuf,
    store: StoreClient,
    sink: Sink,
    enough: [Shutdown; 2],
    sources: BTreeMap<JobId, Source>,
    positions: Positions,
    state: SinkState,
}

impl Sender {
    fn new(host: &HostId, data_dir: &Path, store: &StoreClient, sink: Sink, enough: [&Shutdown; 2]) -> Sender {
        let state = SinkState { host: host.clone(), error: None, lost_bytes: 0, since: String::new() };
        Sender {
            host: host.clone(),
            jobs: data_dir.join("jobs"),
            file: data_dir.join(DIR).join(sink.id.as_str()),
            ring: ring_file(data_dir),
            store: store.clone(),
            sink,
            enough: enough.map(Shutdown::clone),
            sources: BTreeMap::new(),
            positions: Positions::new(),
            state,
        }
    }

    fn id(&self) -> &SinkId {
        &self.sink.id
    }

    fn is_over(&self) -> bool {
        self.enough.iter().any(Shutdown::asked)
    }

    fn work(mut self) {
        self.recall();
        let mut pause = RETRY_DELAY;
        while !self.is_over()
            && let Err(error) = self.open()
        {
            pause = self.trouble(&error, pause);
        }
        let (mut list_at, mut save_at) = (Instant::START, os::clock::now().after(SAVE_EVERY));
        let mut connection = None;
        while !self.is_over() {
            let now = os::clock::now();
            if now >= list_at {
                list_at = now.after(LIST_EVERY);
                self.list();
            }
            if now >= save_at {
                save_at = now.after(SAVE_EVERY);
                self.save();
            }
            if !self.forward(&mut connection) {
                let _ = self.enough[0].wait_for(POLL);
            }
        }
        self.save();
    }

    /// Opens the sink's sealed secrets. A key created while this host was down may not have been fetched yet.
    fn open(&mut self) -> Result<()> {
        let (ring, owner) = (ring(&self.ring)?, self.id().to_string());
        for text in self.sink.config.secrets() {
            *text = ring.open(&owner, text)?;
        }
        Ok(())
    }

    /// Resumes from the saved positions. Lines older than the sink are not sent.
    fn recall(&mut self) {
        let known = os::file::read_if_exists(&self.file).ok().flatten();
        if let Some(positions) = known.and_then(|text| serde_json::from_slice::<Positions>(&text).ok()) {
            self.positions = positions;
            return;
        }
        for job in jobdir::all(&self.jobs).unwrap_or_default() {
            if let Ok(end) = Reader::end(&JobDir::of(&self.jobs, &job).log()) {
                self.positions.insert(job, end);
            }
        }
        self.save();
    }

    fn save(&self) {
        let text = serde_json::to_vec(&self.positions).expect("ids and numbers are plain JSON");
        if let Err(error) = os::file::replace(&self.file, &text, 0o600, Durability::Synced) {
            log::warn!(sink:% = self.id(), error:% = os::text::chain(&error); "cannot save the sink's positions");
        }
    }

    /// Opens the logs of new jobs and closes those of removed jobs.
    fn list(&mut self) {
        let Ok(jobs) = jobdir::all(&self.jobs) else { return };
        self.sources.retain(|job, source| {
            let stays = jobs.binary_search(job).is_ok();
            if !stays && source.is_behind {
                log::warn!(job:% = job; "its log was removed before all of it could be sent");
            }
            stays
        });
        self.positions.retain(|job, _| jobs.binary_search(job).is_ok());
        for job in jobs {
            if self.sources.contains_key(&job) {
                continue;
            }
            let dir = JobDir::of(&self.jobs, &job);
            // A job that is being created has no claim yet.
            let Ok(Some(claim)) = dir.claim() else { continue };
            let Some((app, origin)) = self.origin(&job, &claim.spec) else { continue };
            let place = self.positions.get(&job).copied().unwrap_or_default();
            self.sources.insert(job, Source { app, tail: Tail::open_from(origin, &dir, place), is_behind: true });
        }
    }

    /// The part of a job's log that this sink gets, and the app it is attributed to. An app's sink also gets that app's requests from
    /// the routers' logs.
    fn origin(&self, job: &JobId, spec: &JobSpec) -> Option<(String, Origin)> {
        let origin = Origin::of(&self.host, job, spec);
        let (origin, id, name) = match &self.sink.app {
            Some(app) if *app != spec.app => {
                (origin.for_requests(spec, app)?, app, APPS.get(&self.store, &[app.as_str()]).ok()??.value.name)
            }
            _ => (origin, &spec.app, spec.app_name.clone()),
        };
        Some((if self.sink.config.use_ids { id.to_string() } else { name.to_string() }, origin))
    }

    /// Sends each job's new lines. Returns whether there were any.
    fn forward(&mut self, connection: &mut Option<Connection>) -> bool {
        let mut found = false;
        let mut sources = std::mem::take(&mut self.sources);
        for (job, source) in &mut sources {
            let lines = match source.tail.read_on() {
                Ok(lines) => lines,
                Err(error) => {
                    log::warn!(job:% = job, error:% = os::text::chain(&error); "cannot read a log for a sink");
                    continue;
                }
            };
            let lost = source.tail.take_lost();
            if lines.is_empty() && lost == 0 {
                source.is_behind = false;
                // It may have read past the requests of other apps.
                self.positions.extend(source.tail.position().map(|place| (job.clone(), place)));
                continue;
            }
            found = true;
            self.send(connection, &self.written(job, source, &lines, lost));
            if self.is_over() {
                break;
            }
            if lost > 0 {
                self.state.lost_bytes += lost;
                self.report(None);
            }
            source.is_behind = !lines.is_empty();
            if let Some(place) = source.tail.position() {
                self.positions.insert(job.clone(), place);
            }
        }
        self.sources = sources;
        found
    }

    /// Formats the lines for the sink.
    fn written(&self, job: &JobId, source: &Source, lines: &[Timed], lost: u64) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        let mut write = |line: &LogMessage| {
            let mut bytes = Vec::new();
            message::write(line, &source.app, &self.sink.config, &mut bytes);
            all.push(bytes);
        };
        if lost > 0 {
            let gap = LogMessage {
                host_id: self.host.to_string(),
                job_id: job.to_string(),
                msg: format!("about {} KiB of this log were removed before they could be sent", lost / 1024),
                process_type: "log".to_owned(),
                source: "slipway".to_owned(),
                stream: LogStream::Init,
                timestamp: os::clock::wall().to_string(),
            };
            write(&gap);
        }
        lines.iter().for_each(|(_, line)| write(line));
        all
    }

    /// Retries until the lines are accepted or the sink is stopped. A batch that the server rejects is split in halves; a single
    /// rejected line is dropped and counted.
    fn send(&mut self, connection: &mut Option<Connection>, lines: &[Vec<u8>]) {
        let (bytes, mut pause) = (lines.concat(), RETRY_DELAY);
        while !self.is_over() {
            let known = match connection.take() {
                Some(connection) => Ok(connection),
                None => Connection::to(&self.sink.config),
            };
            let sent = known.and_then(|mut known| known.send(&bytes).map(|sent| (known, sent)));
            match sent {
                Ok((known, Sent::Refused(why))) => {
                    *connection = Some(known);
                    if lines.len() > 1 {
                        let (first, rest) = lines.split_at(lines.len() / 2);
                        self.send(connection, first);
                        self.send(connection, rest);
                        return;
                    }
                    self.state.lost_bytes += bytes.len() as u64;
                    self.report(Some(format!("a line is lost: {why}")));
                    return;
                }
                Ok((known, Sent::Taken)) => {
                    *connection = Some(known);
                    if self.state.error.is_some() {
                        self.report(None);
                    }
                    return;
                }
                Ok((_, Sent::Throttled { why, wait })) => pause = self.trouble(&anyhow::anyhow!(why), pause.max(wait)),
                Err(error) => pause = self.trouble(&error, pause),
            }
        }
    }

    /// Reports the error and waits. Returns the next delay.
    fn trouble(&mut self, error: &anyhow::Error, pause: Duration) -> Duration {
        let why = format!("{error:#}");
        if self.state.error.as_ref() != Some(&why) {
            log::warn!(sink:% = self.id(), error:% = why; "cannot deliver logs; retrying");
            self.report(Some(why));
        }
        // The sink's removal ends the wait at once; the daemon's shutdown is noticed shortly after.
        let end = os::clock::now().after(pause);
        while !self.is_over() && os::clock::now() < end {
            let _ = self.enough[0].wait_for(POLL);
        }
        (pause * 2).min(RETRY_DELAY_MAX)
    }

    /// Publishes the sink's state in the store.
    fn report(&mut self, error: Option<String>) {
        self.state.error = error;
        self.state.since = os::clock::wall().to_string();
        let id = [self.id().as_str(), self.host.as_str()];
        // Not for a sink that was removed in the meantime.
        let is_there = SINKS.get(&self.store, &id[..1]).is_ok_and(|row| row.is_some());
        if is_there && let Err(error) = SINK_STATES.put(&self.store, &id, &self.state, None) {
            log::debug!(error:% = os::text::chain(&error); "cannot publish the sink's state");
        }
    }
}

//! Delivers the lines of one sink.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use api::controller::{LogMessage, LogStream};
use api::objects::APPS;
use api::sink_destination::{SinkDestination, SinkNetwork};
use containerd_lite::logs::Origin;
use containerd_lite::secrets::ring;
use os::signal::Shutdown;
use stdx::Instant;
use store_client::StoreClient;
use store_client::table::Row;
use types::sink::{Sink, SinkConfig};
use types::{AppId, HostId, SinkId};

use super::feed::{Batch, Feed};
use super::index::Index;
use super::states::States;
use super::transport::{Connection, Sent};
use super::turns::Demand;
use super::{POLL, message};
use crate::network::tenant::TenantNetwork;

/// Delay after the first failure; it doubles with each further one, up to the maximum.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The time without new lines after which a turn ends.
const IDLE_TIME: Duration = Duration::from_secs(30);

/// The time for finding the rejected lines of a batch. Afterwards, a rejected part is dropped whole.
const SPLIT_TIME: Duration = Duration::from_secs(60);

/// The state that all senders use.
pub(super) struct Shared {
    pub(super) host: HostId,
    pub(super) keyring: PathBuf,
    pub(super) index: Mutex<Index>,
    pub(super) states: States,
    pub(super) tenants: TenantNetwork,
    pub(super) store: StoreClient,
    pub(super) shutdown: Shutdown,
}

impl Shared {
    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The dispatcher's requests to a turn.
#[derive(Debug, Default)]
pub(super) struct Signals {
    must_make_way: AtomicBool,
    is_removed: AtomicBool,
}

impl Signals {
    /// End the turn after the current batch.
    pub(super) fn make_way(&self) {
        self.must_make_way.store(true, Ordering::Relaxed);
    }

    /// End the turn after the current request.
    pub(super) fn remove(&self) {
        self.is_removed.store(true, Ordering::Relaxed);
        self.make_way();
    }
}

/// A sink's settings, unsealed.
#[derive(Clone)]
struct Opened {
    config: SinkConfig,
    destination: SinkDestination,
    /// The app from whose network the sink is contacted.
    network: Option<AppId>,
}

pub(super) struct Sender {
    shared: Arc<Shared>,
    id: SinkId,
    pub(super) created: u64,
    opened: Option<Opened>,
    feed: Feed,
    /// The connection of a syslog sink on the host's network, which stays open between turns.
    connection: Option<Connection>,
    /// The name of the sink's app, for its request lines.
    app_name: Option<String>,
    waiting_since: Option<Instant>,
    /// The last delivery's error.
    failure: Option<String>,
    retry_at: Instant,
    retry_delay: Duration,
}

impl Sender {
    pub(super) fn new(shared: &Arc<Shared>, row: &Row<Sink>, file: PathBuf) -> Sender {
        shared.states.add(row.value.id.as_str(), row.created);
        let added = row.value.updated_at.as_deref().and_then(os::clock::WallTime::parse);
        Sender {
            shared: Arc::clone(shared),
            id: row.value.id.clone(),
            created: row.created,
            opened: None,
            feed: Feed::open(
                &shared.host,
                row.value.app.clone(),
                added.map(os::clock::WallTime::unix_millis),
                file,
                &shared.index(),
            ),
            connection: None,
            app_name: None,
            waiting_since: None,
            failure: None,
            retry_at: Instant::START,
            retry_delay: RETRY_DELAY,
        }
    }

    pub(super) fn save(&mut self) {
        self.feed.save();
    }

    /// Whether the sink wants a turn now. `sink` is its current row.
    pub(super) fn demand(&mut self, now: Instant, sink: &Sink) -> Option<Demand> {
        self.feed.sync(&self.shared.index());
        self.feed.save_if_due(now);
        if now < self.retry_at {
            return None;
        }
        if self.opened.is_none() {
            self.opened = self.open(sink).map_err(|error| self.failed(&error)).ok();
        }
        let app = self.opened.as_ref()?.network.clone();
        if self.waiting_since.is_none() && self.feed.next(now).is_none() {
            self.succeeded();
            return None;
        }
        Some(Demand { app, is_failing: self.failure.is_some(), since: *self.waiting_since.get_or_insert(now) })
    }

    /// Opens the sink's sealed secrets. A key created while this host was down may not have been fetched yet.
    fn open(&self, sink: &Sink) -> Result<Opened> {
        let keyring = ring(&self.shared.keyring)?;
        let mut config = sink.config.clone();
        for text in config.secrets() {
            *text = keyring.open(sink.id.as_str(), text)?;
        }
        let destination = SinkDestination::decode(&config.url);
        config.url.clone_from(&destination.url);
        let network = match destination.network {
            SinkNetwork::Host => None,
            SinkNetwork::App => {
                Some(sink.app.clone().ok_or_else(|| anyhow!("it is on an app's network, but has no app"))?)
            }
        };
        Ok(Opened { config, destination, network })
    }

    fn succeeded(&mut self) {
        self.failure = None;
        self.retry_delay = RETRY_DELAY;
        self.shared.states.update(self.id.as_str(), |outcome| outcome.delivered(Ok(())));
    }

    fn failed(&mut self, error: &anyhow::Error) {
        let cause = format!("{error:#}");
        if self.failure.as_ref() != Some(&cause) {
            log::warn!(sink:% = self.id, error:% = cause; "cannot deliver logs; retrying");
        }
        self.shared.states.update(self.id.as_str(), |outcome| outcome.delivered(Err(cause.clone())));
        self.failure = Some(cause);
        self.retry_at = os::clock::now().after(self.retry_delay);
        self.retry_delay = (self.retry_delay * 2).min(RETRY_DELAY_MAX);
    }

    /// Sends until the sink is idle, a delivery fails, or the dispatcher signals.
    pub(super) fn take_turn(&mut self, signals: &Signals) {
        self.waiting_since = None;
        self.app_name = None;
        let Some(opened) = self.opened.clone() else { return };
        let tenants = self.shared.tenants.clone();
        let result = match &opened.network {
            None => self.connect_and_send(&opened, signals),
            Some(app) => tenants.run(app, || self.connect_and_send(&opened, signals)).and_then(|result| result),
        };
        if signals.is_removed.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = result {
            self.failed(&error);
        }
        if self.shared.shutdown.asked() {
            self.save();
        }
    }

    fn connect_and_send(&mut self, opened: &Opened, signals: &Signals) -> Result<()> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::to(&self.id, &opened.config, opened.destination.credentials.clone())?,
        };
        // The turn of a failing sink ends with its first success, since it holds one of the few turns for such sinks.
        let is_retry = self.failure.is_some();
        let mut sent_at = os::clock::now();
        while !self.shared.shutdown.asked() {
            let now = os::clock::now();
            self.feed.sync(&self.shared.index());
            if let Some(batch) = self.feed.next(now) {
                self.deliver(&mut connection, opened, batch, signals)?;
                sent_at = os::clock::now();
            } else if is_retry || now.since(sent_at) >= IDLE_TIME || self.shared.shutdown.wait_for(POLL) {
                break;
            }
            if is_retry || signals.must_make_way.load(Ordering::Relaxed) {
                break;
            }
            self.feed.save_if_due(now);
        }
        if opened.network.is_none() && connection.is_stream() {
            self.connection = Some(connection);
        } else {
            connection.close();
        }
        Ok(())
    }

    /// Sends a batch. A part that the server rejects is split in halves; a single rejected line is dropped and counted.
    fn deliver(&mut self, connection: &mut Connection, opened: &Opened, batch: Batch, signals: &Signals) -> Result<()> {
        let messages = self.messages(connection, opened, &batch);
        let end = batch.tail.position();
        let name = format!("{} {} {} {}", self.id, batch.tail.origin().log.job, end.number, end.offset);
        let mut dropped = batch.error.clone().map(|error| (0, error));
        if batch.lost_bytes > 0 {
            dropped = Some((batch.lost_bytes, "they were deleted from the host before they could be sent".to_owned()));
        }
        let split_until = os::clock::now().after(SPLIT_TIME);
        let mut parts = Vec::from_iter(Some(0..messages.len()).filter(|all| !all.is_empty()));
        while let Some(part) = parts.pop() {
            if self.shared.shutdown.asked() || signals.is_removed.load(Ordering::Relaxed) {
                return Ok(());
            }
            match connection.send(&messages[part.clone()], &format!("{name} {part:?}"))? {
                Sent::Taken => {}
                Sent::Refused(_) if part.len() > 1 && os::clock::now() < split_until => {
                    let middle = part.start + part.len() / 2;
                    parts.extend([middle..part.end, part.start..middle]);
                }
                Sent::Refused(cause) => {
                    let bytes: usize = messages[part].iter().map(Vec::len).sum();
                    // The bytes count only once the batch is done, since a failure repeats it.
                    self.record_drop(0, &cause);
                    dropped = Some((dropped.map_or(0, |(earlier, _)| earlier) + bytes as u64, cause));
                }
                Sent::Throttled { why, wait } => {
                    self.retry_delay = self.retry_delay.max(wait);
                    bail!(why);
                }
            }
        }
        if let Some((bytes, cause)) = dropped {
            self.record_drop(bytes, &cause);
        }
        self.succeeded();
        self.feed.commit(os::clock::now(), batch);
        Ok(())
    }

    fn record_drop(&self, bytes: u64, cause: &str) {
        self.shared.states.update(self.id.as_str(), |outcome| {
            outcome.delivered(Ok(()));
            outcome.lost(os::clock::wall().unix_millis(), bytes, cause);
        });
    }

    /// Formats the lines for the sink, after a notice if some were lost.
    fn messages(&mut self, connection: &Connection, opened: &Opened, batch: &Batch) -> Vec<Vec<u8>> {
        let origin = batch.tail.origin();
        let app = self.app_label(origin, &opened.config);
        let notice = (batch.lost_bytes > 0).then(|| LogMessage {
            host_id: origin.host.to_string(),
            job_id: origin.log.job.to_string(),
            msg: format!(
                "about {} KiB of this log were removed before they could be sent",
                batch.lost_bytes.div_ceil(1024)
            ),
            process_type: "log".to_owned(),
            source: "slipway".to_owned(),
            stream: LogStream::Init,
            timestamp: os::clock::wall().to_string(),
            cursor: None,
        });
        let lines = notice.iter().chain(batch.lines.iter().map(|line| &line.message));
        lines.map(|line| message::format(line, &app, &opened.config, connection.framing)).collect()
    }

    /// The name or id of the lines' app. The id stands in for a name that is not known.
    fn app_label(&mut self, origin: &Origin, config: &SinkConfig) -> String {
        let app = origin.requests_of.as_ref().unwrap_or(&origin.log.app);
        if config.use_ids {
            return app.to_string();
        }
        if let Some(name) = origin.log.app_name.as_ref().filter(|_| origin.requests_of.is_none()) {
            return name.clone();
        }
        let look_up = || match APPS.get(&self.shared.store, &[app.as_str()]) {
            Ok(Some(row)) => row.value.name.to_string(),
            Ok(None) | Err(_) => app.to_string(),
        };
        if origin.requests_of.is_some() { self.app_name.get_or_insert_with(look_up).clone() } else { look_up() }
    }
}

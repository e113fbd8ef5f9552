//! The unsent lines of one sink: its position in each log, saved on disk. No line stays in memory between deliveries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::path::PathBuf;
use std::time::Duration;

use containerd_lite::logs::{JobLog, Line, Origin, Tail};
use containerd_lite::segments::{self, Position, Reader};
use os::file::Durability;
use stdx::Instant;
use stdx::IntoTree as _;
use types::{AppId, HostId, JobId};

use super::index::{Entry, Index};

/// Delay before positions are saved after a delivery, and after lines were only passed over.
const SAVE_DELAY: Duration = Duration::from_secs(5);
const SAVE_DELAY_PASSED: Duration = Duration::from_secs(60);

/// The position up to which each job's log was sent.
type Positions = BTreeMap<JobId, Position>;

struct Source {
    tail: Tail,
    /// The last position of `tail` between lines.
    saved: Position,
    /// The log's end and version in the index.
    end: Position,
    version: u64,
    /// The value of `end` when nothing was left to read.
    drained: Position,
    has_unread: bool,
}

/// The next lines of one log.
pub(super) struct Batch {
    pub(super) lines: Vec<Line>,
    /// Bytes before them that were deleted unread.
    pub(super) lost_bytes: u64,
    /// The reason why the log cannot be read.
    pub(super) error: Option<String>,
    /// The reader after them.
    pub(super) tail: Tail,
}

pub(super) struct Feed {
    host: HostId,
    app: Option<AppId>,
    file: PathBuf,
    sources: BTreeMap<JobId, Source>,
    /// The logs that were already archived when the sink was added.
    skipped: BTreeSet<JobId>,
    /// The index's version at the last sync.
    version: Option<u64>,
    /// The job of the last batch that was sent. Logs take turns.
    previous: Option<JobId>,
    /// The job and the end of a batch that was read but not sent. It is read again unchanged, so a server can recognize a repeat.
    pending: Option<(JobId, Position)>,
    save_at: Option<Instant>,
}

impl Feed {
    /// Resume from the saved positions. Without any, the sink is new, and gets the lines since it was added.
    /// That may be long ago, if this host was cut off.
    pub(super) fn open(host: &HostId, app: Option<AppId>, added_ms: Option<u64>, file: PathBuf, index: &Index) -> Feed {
        let text = os::file::read_if_exists(&file).ok().flatten();
        let saved: Option<Positions> = text.and_then(|text| serde_json::from_slice(&text).ok());
        let sources = BTreeMap::new();
        let save_at = saved.is_none().then_some(Instant::START);
        let mut feed = Feed {
            host: host.clone(),
            app,
            file,
            sources,
            skipped: BTreeSet::new(),
            version: None,
            previous: None,
            pending: None,
            save_at,
        };
        let Some(saved) = saved else {
            index.entries.values().for_each(|entry| feed.add_since(entry, added_ms));
            return feed;
        };
        let logs = index.entries.values().map(|entry| &entry.log);
        let mut archived = Vec::new();
        if saved.keys().any(|job| !index.entries.contains_key(job)) {
            let apps = index.logs.archived_apps().unwrap_or_default();
            let all = apps.iter().flat_map(|app| index.logs.archived(app).unwrap_or_default());
            archived.extend(all.filter(|log| saved.contains_key(&log.job)));
        }
        for log in archived.iter().chain(logs) {
            feed.add(log, saved.get(&log.job).copied().unwrap_or_default());
        }
        feed
    }

    /// The part of a log that this sink gets. An app's sink also gets that app's requests from the routers' logs.
    fn origin(&self, log: &JobLog) -> Option<Origin> {
        match &self.app {
            Some(app) if *app != log.app => {
                log.is_router.then(|| Origin::of(&self.host, log.clone()))?.for_requests(app)
            }
            _ => Some(Origin::of(&self.host, log.clone())),
        }
    }

    fn add(&mut self, log: &JobLog, position: Position) {
        let Some(origin) = self.origin(log) else { return };
        let tail = Tail::open_from(origin, position);
        let at = tail.position();
        self.sources
            .insert(log.job.clone(), Source { tail, saved: at, end: at, version: 0, drained: at, has_unread: true });
    }

    /// Adds a log that is older than the sink. Its earlier lines are neither sent nor missed, even if their files are gone.
    fn add_since(&mut self, entry: &Entry, added_ms: Option<u64>) {
        if self.origin(&entry.log).is_none() {
            return;
        }
        let end = Reader::end(entry.log.dir()).unwrap_or_default();
        if let Some(position) = added_ms.and_then(|ms| Reader::since(entry.log.dir(), ms).ok().flatten()) {
            self.add(&entry.log, position);
        } else if entry.archived_at.is_some() {
            self.skipped.insert(entry.log.job.clone());
        } else {
            self.add(&entry.log, end);
            self.sources.entry(entry.log.job.clone()).and_modify(|source| source.drained = entry.end.max(source.end));
        }
    }

    /// Take over the index's new jobs and ends.
    pub(super) fn sync(&mut self, index: &Index) {
        let version = Some(index.version(self.app.as_ref()));
        if std::mem::replace(&mut self.version, version) == version {
            return;
        }
        for (job, entry) in &index.entries {
            if !self.sources.contains_key(job) && !self.skipped.contains(job) {
                self.add(&entry.log, Position::default());
            }
            if let Some(source) = self.sources.get_mut(job).filter(|source| source.version != entry.version) {
                source.version = entry.version;
                source.end = entry.end;
                source.has_unread = true;
            }
        }
        self.sources.retain(|job, source| source.has_unread || index.entries.contains_key(job));
    }

    /// The next batch, which stays unsent until [`Feed::commit`].
    pub(super) fn next(&mut self, now: Instant) -> Option<Batch> {
        loop {
            let pending = self.pending.take().filter(|(job, _)| self.sources.contains_key(job));
            let job = pending.as_ref().map(|(job, _)| job.clone()).or_else(|| self.next_unread())?;
            let source = self.sources.get_mut(&job)?;
            let mut tail = source.tail.clone();
            let read = tail.read_on(pending.map(|(_, end)| end));
            let error = read.as_ref().err().map(|error| format!("cannot read the log of job {job}: {}", error.source));
            let mut batch = Batch { lines: read.unwrap_or_default(), lost_bytes: tail.take_lost(), error, tail };
            let dir = batch.tail.origin().log.dir();
            if batch.lines.is_empty()
                && source.drained < source.end
                && segments::numbers(dir).is_ok_and(|all| all.is_empty())
            {
                batch.lost_bytes += batch.tail.position().distance(source.end);
            }
            if !batch.lines.is_empty() || batch.lost_bytes > 0 || batch.error.is_some() {
                self.pending = Some((job, batch.tail.position()));
                return Some(batch);
            }
            self.advance(batch, now.after(SAVE_DELAY_PASSED));
        }
    }

    fn next_unread(&self) -> Option<JobId> {
        let after = self.previous.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut sources = self.sources.range::<JobId, _>((after, Bound::Unbounded)).chain(&self.sources);
        sources.find(|(_, source)| source.has_unread).map(|(job, _)| job.clone())
    }

    /// Record that a batch was sent.
    pub(super) fn commit(&mut self, now: Instant, batch: Batch) {
        self.pending = None;
        self.previous = Some(batch.tail.origin().log.job.clone());
        self.advance(batch, now.after(SAVE_DELAY));
    }

    fn advance(&mut self, batch: Batch, save_at: Instant) {
        let Some(source) = self.sources.get_mut(&batch.tail.origin().log.job) else { return };
        if batch.lines.is_empty() {
            source.has_unread = false;
            source.drained = source.end;
        }
        if batch.tail.is_between_lines() && source.saved != batch.tail.position() {
            source.saved = batch.tail.position();
            self.save_at = Some(self.save_at.map_or(save_at, |at| at.min(save_at)));
        }
        source.tail = batch.tail;
    }

    pub(super) fn save_if_due(&mut self, now: Instant) {
        if self.save_at.is_some_and(|at| at <= now) {
            self.save();
        }
    }

    /// Save the positions if they have changed.
    pub(super) fn save(&mut self) {
        if self.save_at.take().is_none() {
            return;
        }
        let positions: BTreeMap<&JobId, Position> =
            self.sources.iter().map(|(job, source)| (job, source.saved)).into_map();
        let text = serde_json::to_vec(&positions).expect("ids and numbers are plain JSON");
        if let Err(error) = os::file::replace(&self.file, &text, 0o600, Durability::Synced) {
            log::warn!(error:% = os::text::chain(&error); "cannot save a sink's positions");
            self.save_at = Some(os::clock::now().after(SAVE_DELAY_PASSED));
        }
    }
}

#[cfg(test)]
mod tests;

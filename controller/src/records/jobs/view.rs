//! An in-memory view of the cell's jobs for API callers: there may be ten thousand jobs, and they are listed frequently.
//!
//! Reads must reflect every earlier response of any controller. So every change also writes a mark among the cell's rows; a reader
//! fetches the latest mark and waits until this view has reached it. The view then includes all earlier changes, since the store
//! delivers them in order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::cell::{CLAIMS, ENDED, MARK, ONEOFFS, PRESENCE, STATUS};
use api::controller::Job;
use os::signal::Shutdown;
use store_client::table::Row;
use store_client::{Change, Record, Repeat, StoreClient, StoreError, Txn, WatchEvent};
use types::cell::OneOff;
use types::job::{JobSpec, JobState, JobStatus, LayerForm, Lifecycle};
use types::{ApiError, AppId, AppName, Code, Digest, Fault, HostId, JobId, ProcessType};

use super::convert::{Placed, from_oneoff};
use crate::records::change;

/// How long a caller waits for the view to catch up. It is some milliseconds behind at most, or the store is away.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The jobs there are.
#[derive(Debug, Default)]
pub(crate) struct View {
    state: Mutex<State>,
    changed: Condvar,
}

/// A row and the revision at which it was made, which gives the order of lists.
#[derive(Debug)]
struct Made<T> {
    created: u64,
    row: T,
    footprint: Footprint,
}

/// The parts of a job's spec that other checks than its own need.
#[derive(Debug)]
struct Footprint {
    /// The size of its row.
    bytes: usize,
    /// The name of its app and its layers, if it runs on an image that may be in no release.
    image: Option<(AppName, Vec<Digest>)>,
}

impl Footprint {
    fn of(record: &Record, spec: &JobSpec) -> Footprint {
        let is_loose = spec.release.is_none() || spec.lifecycle == Lifecycle::Batch;
        let image =
            (spec.layer_form == LayerForm::Image && is_loose).then(|| (spec.app_name.clone(), spec.layers.clone()));
        Footprint { bytes: record.value.len(), image }
    }
}

/// The part of a record that the view keeps, with the record's key.
struct Summary {
    key: String,
    row: SummaryRow,
}

enum SummaryRow {
    Status(String, Box<JobStatus>),
    Placed(String, Box<Made<Placed>>),
    Asked(String, Box<Made<Job>>),
    Present(String),
}

impl Summary {
    fn of(record: Record) -> Option<Summary> {
        let (created, is_of) = (record.created, |prefix: &str| record.key.starts_with(prefix));
        let row = if is_of(STATUS.prefix()) {
            let row = STATUS.readable(&record)?;
            SummaryRow::Status(row.id, Box::new(row.value))
        } else if is_of(CLAIMS.prefix()) {
            let row = CLAIMS.readable(&record)?;
            let footprint = Footprint::of(&record, &row.value.spec);
            SummaryRow::Placed(row.id, Box::new(Made { created, row: Placed::of(&row.value), footprint }))
        } else if is_of(ONEOFFS.prefix()) {
            let row = ONEOFFS.readable(&record)?;
            let footprint = Footprint::of(&record, &row.value.spec);
            SummaryRow::Asked(row.id, Box::new(Made { created, row: from_oneoff(&row.value), footprint }))
        } else {
            SummaryRow::Present(record.key.strip_prefix(PRESENCE.prefix())?.to_owned())
        };
        Some(Summary { key: record.key, row })
    }
}

#[derive(Debug, Default)]
struct State {
    /// Up to which revision of the cell all is known; 0 before the first word of the store.
    revision: u64,
    /// Jobs that a host was told to run, by host and job.
    placed: BTreeMap<String, Made<Placed>>,
    /// Their statuses, as reported by the hosts.
    status: BTreeMap<String, JobStatus>,
    /// Requests for jobs that run once, by UUID.
    asked: BTreeMap<String, Made<Job>>,
    /// Hosts that are there.
    present: BTreeSet<String>,
    /// The keys of placed and asked jobs, by app.
    of_app: BTreeMap<AppId, BTreeSet<String>>,
    /// Cached JSON of unchanged jobs, by the same keys: serializing ten thousand jobs takes longer than sending them.
    told: BTreeMap<String, CachedJob>,
}

/// A job with its JSON.
#[derive(Debug)]
struct CachedJob {
    created: u64,
    uuid: String,
    app: AppId,
    is_down: bool,
    json: String,
}

impl View {
    /// Keep it true to the store until the shutdown.
    pub(crate) fn follow(&self, store: &StoreClient, shutdown: &Shutdown) {
        for event in store.watch("cell/", shutdown).without_state_of(ENDED.prefix()).keeping(Summary::of) {
            self.state().apply(event);
            self.changed.notify_all();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state, including every change that was acknowledged before this call.
    fn current(&self, store: &StoreClient) -> Result<MutexGuard<'_, State>, ApiError> {
        let mark = MARK.get(store, &[MARK_ID])?.map_or(1, |row| row.revision);
        let deadline = os::clock::now().after(CATCH_UP);
        let mut state = self.state();
        while state.revision < mark {
            let left = deadline.since(os::clock::now());
            if left.is_zero() {
                let error = ApiError::retryable(Code::StoreUnavailable, "timed out reading the jobs from the store");
                return Err(error.hint("`slipway status` shows the store's health"));
            }
            state = self.changed.wait_timeout(state, left).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(state)
    }

    /// The jobs of an app, newest first.
    pub(crate) fn jobs(&self, store: &StoreClient, app: &AppId) -> Result<Vec<Job>, ApiError> {
        let state = self.current(store)?;
        let keys = state.of_app.get(app).into_iter().flatten();
        let mut found: Vec<(u64, Job)> = keys.filter_map(|key| state.job(key)).collect();
        drop(state);
        // A request and the job that came of it are one; the job is the later.
        found.sort_by_key(|(created, _)| std::cmp::Reverse(*created));
        let mut seen = BTreeSet::new();
        found.retain(|(_, job)| seen.insert(job.uuid.clone()));
        Ok(found.into_iter().map(|(_, job)| job).collect())
    }
}

impl View {
    /// The number and the stored size of these apps' requests for jobs that run once.
    pub(crate) fn waiting(&self, apps: &[AppId]) -> (usize, usize) {
        let state = self.state();
        let asked =
            apps.iter().filter_map(|app| state.of_app.get(app)).flatten().filter_map(|key| state.asked.get(key));
        asked.fold((0, 0), |(count, bytes), made| (count + 1, bytes + made.footprint.bytes))
    }

    /// Let later reads reflect the changes that schedulers and hosts have made until now, too. This costs a write.
    pub(crate) fn settle(store: &StoreClient) -> Result<(), ApiError> {
        store.txn(marked(Txn::new()), Repeat::Harmless)?;
        Ok(())
    }

    /// The claims of an app.
    pub(crate) fn claims(&self, store: &StoreClient, app: &AppId) -> Result<Vec<Job>, ApiError> {
        let state = self.current(store)?;
        let placed = state.of_app.get(app).into_iter().flatten().filter_map(|key| state.placed.get(key));
        Ok(placed.map(|made| made.row.job.clone()).collect())
    }

    /// The rows of an app's requests for jobs that run once, read one at a time.
    pub(crate) fn requests<'a>(
        &self,
        store: &'a StoreClient,
        app: &AppId,
    ) -> Result<impl Iterator<Item = Result<Row<OneOff>, StoreError>> + use<'a>, ApiError> {
        let state = self.current(store)?;
        let ids = Vec::from_iter(
            state.of_app.get(app).into_iter().flatten().filter(|key| state.asked.contains_key(*key)).cloned(),
        );
        Ok(ids.into_iter().filter_map(|id| ONEOFFS.get(store, &[&id]).transpose()))
    }

    /// The jobs that run on an image which may be in no release: the names of their apps, and their layers.
    pub(crate) fn on_images(&self, store: &StoreClient) -> Result<Vec<(AppName, Vec<Digest>)>, ApiError> {
        let state = self.current(store)?;
        let all =
            state.placed.values().map(|made| &made.footprint).chain(state.asked.values().map(|made| &made.footprint));
        Ok(all.filter_map(|footprint| footprint.image.clone()).collect())
    }
}

/// Where jobs are.
#[derive(Debug, Default)]
pub(crate) struct Places {
    pub(crate) jobs: BTreeSet<JobId>,
    /// Their hosts, as far as these are there.
    pub(crate) hosts: BTreeSet<HostId>,
    /// Their other hosts.
    pub(crate) missing: BTreeSet<HostId>,
}

impl View {
    /// Where the jobs are that are not down and whose app is one of these.
    pub(crate) fn places(&self, store: &StoreClient, is_of: impl Fn(&AppId) -> bool) -> Result<Places, ApiError> {
        let state = self.current(store)?;
        let mut places = Places::default();
        for (key, made) in state.placed.iter().filter(|(_, made)| is_of(&made.row.job.app)) {
            let is_down = state.status.get(key).is_some_and(|status| status.state.is_down());
            let Some(host) = made.row.job.host_id.as_ref().filter(|_| !is_down) else { continue };
            places.jobs.insert(made.row.job.id.clone());
            let is_there = state.present.contains(host.as_str());
            let hosts = if is_there { &mut places.hosts } else { &mut places.missing };
            hosts.insert(host.clone());
        }
        Ok(places)
    }

    /// The number of jobs that are up on a reachable host, for each of these apps and by process type.
    pub(crate) fn up_counts<'a>(
        &self,
        store: &StoreClient,
        apps: impl Iterator<Item = &'a AppId>,
    ) -> Result<Vec<BTreeMap<ProcessType, u32>>, ApiError> {
        let state = self.current(store)?;
        let count = |app| {
            let mut counts = BTreeMap::new();
            for key in state.of_app.get(app).into_iter().flatten() {
                let is_up = state.status.get(key).is_some_and(|status| status.state == JobState::Up);
                let Some(job) = state.placed.get(key).map(|made| &made.row.job).filter(|_| is_up) else { continue };
                if job.host_id.as_ref().is_some_and(|host| state.present.contains(host.as_str())) {
                    *counts.entry(job.process_type.clone()).or_default() += 1;
                }
            }
            counts
        };
        Ok(apps.map(count).collect())
    }

    /// The jobs of a host that are not down.
    pub(crate) fn on_host(&self, store: &StoreClient, host: &str) -> Result<Vec<Job>, ApiError> {
        let state = self.current(store)?;
        let prefix = format!("{host}/");
        let keys = state.placed.range(prefix.clone()..).map(|(key, _)| key).take_while(|key| key.starts_with(&prefix));
        Ok(keys.filter_map(|key| state.job(key)).map(|(_, job)| job).filter(|job| job.state != "down").collect())
    }

    /// All jobs.
    pub(crate) fn all(&self, store: &StoreClient) -> Result<Vec<Job>, ApiError> {
        let state = self.current(store)?;
        let keys = state.placed.keys().chain(state.asked.keys());
        Ok(keys.filter_map(|key| state.job(key)).map(|(_, job)| job).collect())
    }

    /// All jobs that are not down and whose app the caller may see, newest first: a JSON list.
    pub(crate) fn active(&self, store: &StoreClient, may_see: impl Fn(&AppId) -> bool) -> Result<String, ApiError> {
        let mut state = self.current(store)?;
        state.tell();
        let mut found: Vec<&CachedJob> =
            state.placed.keys().chain(state.asked.keys()).filter_map(|key| state.told.get(key)).collect();
        found.sort_by_key(|told| std::cmp::Reverse(told.created));
        let mut seen = BTreeSet::new();
        found.retain(|told| seen.insert(&told.uuid) && !told.is_down && may_see(&told.app));
        let mut text = String::with_capacity(found.iter().map(|told| told.json.len() + 1).sum::<usize>() + 2);
        for (at, told) in found.into_iter().enumerate() {
            text.push(if at == 0 { '[' } else { ',' });
            text.push_str(&told.json);
        }
        text.push_str(if text.is_empty() { "[]" } else { "]" });
        Ok(text)
    }
}

/// The id of the row that each change writes of which a caller is told.
const MARK_ID: &str = "objects";

/// A transaction whose effect every caller is to find from now on.
pub(crate) fn marked(txn: Txn) -> Txn {
    MARK.put_in(txn, &[MARK_ID], &())
}

impl State {
    fn apply(&mut self, event: WatchEvent<Summary>) {
        match event {
            WatchEvent::Reset { records, revision } => {
                *self = State { revision, ..State::default() };
                records.into_iter().for_each(|summary| self.put(summary));
            }
            WatchEvent::Changes { changes, revision } => {
                for change in changes {
                    match change {
                        Change::Put(summary) => self.put(summary),
                        Change::Deleted { key, .. } => self.remove(&key),
                    }
                }
                self.revision = revision;
            }
        }
    }

    /// Write those anew of which something has changed.
    fn tell(&mut self) {
        let keys = self.placed.keys().chain(self.asked.keys());
        let stale: Vec<String> = keys.filter(|key| !self.told.contains_key(*key)).cloned().collect();
        for key in stale {
            let Some((created, job)) = self.job(&key) else { continue };
            let json = change::json(&job);
            let told = CachedJob { created, uuid: job.uuid, app: job.app, is_down: job.state == "down", json };
            self.told.insert(key, told);
        }
    }

    /// Invalidate the cached JSON of the jobs whose records changed.
    fn forget_told(&mut self, key: &str) {
        if key.starts_with(PRESENCE.prefix()) {
            // All jobs of a host that comes or goes.
            self.told.clear();
        }
        for prefix in [STATUS.prefix(), CLAIMS.prefix(), ONEOFFS.prefix()] {
            let _ = key.strip_prefix(prefix).and_then(|id| self.told.remove(id));
        }
    }

    fn put(&mut self, summary: Summary) {
        self.forget_told(&summary.key);
        match summary.row {
            SummaryRow::Status(id, status) => drop(self.status.insert(id, *status)),
            SummaryRow::Placed(id, made) => {
                self.of_app.entry(made.row.job.app.clone()).or_default().insert(id.clone());
                self.placed.insert(id, *made);
            }
            SummaryRow::Asked(id, made) => {
                self.of_app.entry(made.row.app.clone()).or_default().insert(id.clone());
                self.asked.insert(id, *made);
            }
            SummaryRow::Present(host) => drop(self.present.insert(host)),
        }
    }

    fn remove(&mut self, key: &str) {
        self.forget_told(key);
        if let Some(id) = key.strip_prefix(STATUS.prefix()) {
            self.status.remove(id);
        } else if let Some(id) = key.strip_prefix(CLAIMS.prefix()) {
            let gone = self.placed.remove(id).map(|made| made.row.job.app);
            self.forget(gone.as_ref(), id);
        } else if let Some(id) = key.strip_prefix(ONEOFFS.prefix()) {
            let gone = self.asked.remove(id).map(|made| made.row.app);
            self.forget(gone.as_ref(), id);
        } else if let Some(id) = key.strip_prefix(PRESENCE.prefix()) {
            self.present.remove(id);
        }
    }

    fn forget(&mut self, app: Option<&AppId>, id: &str) {
        let Some(app) = app else { return };
        if let Some(keys) = self.of_app.get_mut(app) {
            keys.remove(id);
            if keys.is_empty() {
                self.of_app.remove(app);
            }
        }
    }

    fn job(&self, key: &str) -> Option<(u64, Job)> {
        let Some(placed) = self.placed.get(key) else {
            return self.asked.get(key).map(|made| (made.created, made.row.clone()));
        };
        let mut job = placed.row.with(self.status.get(key));
        let host = job.host_id.as_ref().map_or("", HostId::as_str);
        // Its last word is old. It may run on, and comes back or is replaced.
        if !self.present.contains(host) && job.state != "down" {
            job.reason = Some(Fault::HostLost.stamp(&format!("{host} is unreachable")));
            job.state = "lost".into();
        }
        Some((placed.created, job))
    }
}

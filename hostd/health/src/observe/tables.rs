//! The large tables that an observation needs. They are kept from one observation to the next, which reads only the rows that have
//! changed. Each observation compares them with the store first, so none is out of date, and nothing runs between two observations.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use api::cell::{FORMATIONS, TASK_PROGRESS, TASKS};
use api::certificates::{CERTIFICATES, CertificateRecord};
use api::discovery::INSTANCES;
use api::objects::{APPS, ROUTES};
use store_client::barrier::Fingerprint;
use store_client::table::Row;
use store_client::{Record, StoreClient, StoreError};
use types::AppId;
use types::app::App;
use types::cell::{FormationSpec, Overlap, Task, TaskProgress};
use types::route::Route;

/// The part of a record that checks use; `None` if they have no use for it.
type Keep<T> = fn(&Record) -> Result<Option<T>, StoreError>;

/// The parts of one table that checks use.
#[derive(Debug)]
pub(super) struct Kept<T> {
    prefix: &'static str,
    keep: Keep<T>,
    copy: Mutex<Copy<T>>,
}

#[derive(Debug)]
struct Copy<T> {
    fingerprint: Fingerprint,
    /// The revision and the kept part of each record, by its key.
    rows: BTreeMap<String, (u64, Option<Arc<T>>)>,
}

impl<T> Copy<T> {
    fn empty() -> Copy<T> {
        Copy { fingerprint: Fingerprint::default(), rows: BTreeMap::new() }
    }
}

impl<T> Kept<T> {
    fn new(prefix: &'static str, keep: Keep<T>) -> Kept<T> {
        Kept { prefix, keep, copy: Mutex::new(Copy::empty()) }
    }

    /// The rows, in the order of their keys. They include every change from before the call.
    pub(super) fn get(&self, store: &StoreClient) -> Result<Vec<Arc<T>>, StoreError> {
        let mut copy = self.copy.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(fingerprint) = store.compare(&[self.prefix], &copy.fingerprint)? {
            // After a failure, the next call starts from nothing.
            let earlier = std::mem::replace(&mut *copy, Copy::empty());
            *copy = self.updated(store, earlier, fingerprint)?;
        }
        Ok(copy.rows.values().filter_map(|(_, kept)| kept.clone()).collect())
    }

    fn updated(&self, store: &StoreClient, earlier: Copy<T>, fingerprint: Fingerprint) -> Result<Copy<T>, StoreError> {
        // A row that is newer than the fingerprint could be deleted without changing it.
        let store = store.clone().at(fingerprint.revision());
        // The revision goes back when an external store is restored.
        let Copy { fingerprint: known, mut rows } =
            if earlier.fingerprint.revision() <= fingerprint.revision() { earlier } else { Copy::empty() };
        for record in store.scan(self.prefix).newer_than(known.revision()) {
            let record = record?;
            let kept = (self.keep)(&record)?.map(Arc::new);
            rows.insert(record.key, (record.revision, kept));
        }
        if rows.len() as u64 != fingerprint.keys() {
            let keys = Vec::from_iter(rows.keys().map(String::as_str));
            for key in Vec::from_iter(store.deleted_among(self.prefix, &keys)?.into_iter().map(str::to_owned)) {
                rows.remove(&key);
            }
        }
        Ok(Copy { fingerprint, rows })
    }

    /// The revision of the newest row at the last [`Kept::get`].
    pub(super) fn newest_revision(&self) -> u64 {
        let copy = self.copy.lock().unwrap_or_else(PoisonError::into_inner);
        copy.rows.values().map(|(revision, _)| *revision).max().unwrap_or(0)
    }
}

/// A task that is on a schedule.
#[derive(Debug)]
pub(super) struct Timetable {
    /// The id of its row, and of its progress.
    pub(super) row_id: String,
    pub(super) task_id: String,
    pub(super) app: AppId,
    pub(super) name: String,
    pub(super) overlap: Overlap,
    schedule: String,
    since_ms: u64,
    /// The last argument of [`Timetable::due_ms`], with its result. A search can take a tenth of a millisecond.
    last_due: Mutex<Option<(u64, Option<u64>)>>,
}

impl Timetable {
    fn of(Row { id, value: task, .. }: Row<Task>) -> Option<Timetable> {
        if task.schedule.is_empty() || task.paused {
            return None;
        }
        Some(Timetable {
            row_id: id,
            task_id: task.id,
            app: task.app,
            name: task.name.to_string(),
            overlap: task.overlap,
            schedule: task.schedule,
            since_ms: task.since_ms,
            last_due: Mutex::default(),
        })
    }

    /// The first time at which it is due after `processed_ms`.
    pub(super) fn due_ms(&self, processed_ms: u64) -> Option<u64> {
        let mut last = self.last_due.lock().unwrap_or_else(PoisonError::into_inner);
        match *last {
            Some((known_ms, due_ms)) if known_ms == processed_ms => due_ms,
            _ => {
                last.insert((processed_ms, calendar::timetable::next(&self.schedule, processed_ms.max(self.since_ms))))
                    .1
            }
        }
    }
}

/// The tables. The default has read nothing yet.
#[derive(Debug)]
pub struct Tables {
    pub(super) formations: Kept<FormationSpec>,
    pub(super) routes: Kept<Route>,
    pub(super) apps: Kept<App>,
    pub(super) tasks: Kept<Timetable>,
    pub(super) progress: Kept<Row<TaskProgress>>,
    pub(super) certificates: Kept<Row<CertificateRecord>>,
    /// Only their revisions.
    pub(super) instances: Kept<()>,
}

impl Default for Tables {
    fn default() -> Tables {
        Tables {
            formations: Kept::new(FORMATIONS.prefix(), |record| {
                Ok(Some(FORMATIONS.decode(record)?.value.without_values()))
            }),
            routes: Kept::new(ROUTES.prefix(), |record| Ok(Some(ROUTES.decode(record)?.value))),
            apps: Kept::new(APPS.prefix(), |record| Ok(Some(without_labels(APPS.decode(record)?.value)))),
            tasks: Kept::new(TASKS.prefix(), |record| Ok(Timetable::of(TASKS.decode(record)?))),
            progress: Kept::new(TASK_PROGRESS.prefix(), |record| TASK_PROGRESS.decode(record).map(Some)),
            certificates: Kept::new(CERTIFICATES.prefix(), |record| CERTIFICATES.decode(record).map(Some)),
            instances: Kept::new(INSTANCES.prefix(), |_| Ok(None)),
        }
    }
}

/// Metadata can be large, and checks ask only whether an app is a datastore.
fn without_labels(mut app: App) -> App {
    if app.datastore().is_none() {
        app.meta.clear();
    }
    app
}

//! The large tables that an observation needs. A periodic observer reads one again only after it has changed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use api::cell::{FORMATIONS, TASK_PROGRESS, TASKS};
use api::certificates::{CERTIFICATES, CertificateRecord};
use api::discovery::INSTANCES;
use api::objects::{APPS, ROUTES};
use os::signal::Shutdown;
use stdx::IntoTree as _;
use store_client::table::Row;
use store_client::{Changed, StoreClient, StoreError};
use types::app::App;
use types::cell::{FormationSpec, Task, TaskProgress};
use types::route::Route;

/// The parts of one table that checks use.
#[derive(Debug)]
pub(super) struct Kept<T> {
    read: fn(&StoreClient) -> Result<T, StoreError>,
    prefix: &'static str,
    changed: Option<Changed>,
    last: RefCell<Option<Arc<T>>>,
}

impl<T> Kept<T> {
    fn new(prefix: &'static str, read: fn(&StoreClient) -> Result<T, StoreError>) -> Kept<T> {
        Kept { read, prefix, changed: None, last: RefCell::default() }
    }

    fn follow(self, store: &StoreClient, shutdown: &Shutdown) -> io::Result<Kept<T>> {
        Ok(Kept { changed: Some(store.changed(&[self.prefix], shutdown)?), ..self })
    }

    pub(super) fn get(&self, store: &StoreClient) -> Result<Arc<T>, StoreError> {
        let is_changed = self.changed.as_ref().is_some_and(Changed::take);
        let last = self.last.take().filter(|_| !is_changed);
        let now = last.map_or_else(|| (self.read)(store).map(Arc::new), Ok)?;
        self.last.replace(Some(Arc::clone(&now)));
        Ok(now)
    }
}

/// The tables. The default is for one observation, and reads each once.
#[derive(Debug)]
pub struct Tables {
    pub(super) formations: Kept<Vec<FormationSpec>>,
    pub(super) routes: Kept<Vec<Route>>,
    pub(super) apps: Kept<Vec<App>>,
    /// The tasks that are on a schedule.
    pub(super) tasks: Kept<Vec<Row<Task>>>,
    pub(super) progress: Kept<BTreeMap<String, TaskProgress>>,
    pub(super) certificates: Kept<BTreeMap<String, CertificateRecord>>,
    /// The revision of the newest instance.
    pub(super) newest_instance: Kept<u64>,
}

impl Default for Tables {
    fn default() -> Tables {
        Tables {
            formations: Kept::new(FORMATIONS.prefix(), |store| {
                FORMATIONS.select(store, |row| Some(row.value.without_values()))
            }),
            routes: Kept::new(ROUTES.prefix(), |store| ROUTES.select(store, |row| Some(row.value))),
            apps: Kept::new(APPS.prefix(), |store| APPS.select(store, |row| Some(without_labels(row.value)))),
            tasks: Kept::new(TASKS.prefix(), |store| {
                TASKS.select(store, |mut row| {
                    row.value.template.spec.drop_values();
                    Some(row).filter(|row| !row.value.schedule.is_empty() && !row.value.paused)
                })
            }),
            progress: Kept::new(TASK_PROGRESS.prefix(), |store| {
                Ok(TASK_PROGRESS.select(store, |row| Some((row.id, row.value)))?.into_iter().into_map())
            }),
            certificates: Kept::new(CERTIFICATES.prefix(), |store| {
                Ok(CERTIFICATES.select(store, |row| Some((row.id, row.value)))?.into_iter().into_map())
            }),
            newest_instance: Kept::new(INSTANCES.prefix(), |store| {
                let mut records = store.scan(INSTANCES.prefix()).keys_only();
                records.try_fold(0, |newest, record| Ok(record?.revision.max(newest)))
            }),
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

impl Tables {
    /// Tables for repeated observations, until `shutdown`.
    ///
    /// # Errors
    /// If a thread cannot be started.
    pub fn follow(store: &StoreClient, shutdown: &Shutdown) -> io::Result<Tables> {
        let once = Tables::default();
        Ok(Tables {
            formations: once.formations.follow(store, shutdown)?,
            routes: once.routes.follow(store, shutdown)?,
            apps: once.apps.follow(store, shutdown)?,
            tasks: once.tasks.follow(store, shutdown)?,
            progress: once.progress.follow(store, shutdown)?,
            certificates: once.certificates.follow(store, shutdown)?,
            newest_instance: once.newest_instance.follow(store, shutdown)?,
        })
    }
}

//! An in-memory summary of a table that is too large to list for every scrape.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::IntoTree as _;
use store_client::table::{Row, RowChange, Table, TableEvent};
use types::{ApiError, Code};

use crate::records::state::Controller;

/// Timeout for the first listing of a table.
const LOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// Summaries by the ids of their rows.
pub(super) type Rows<T> = Arc<BTreeMap<String, T>>;

/// A summary `T` of each row `R`, which a thread keeps current from the first use on.
pub(super) struct Mirror<R: 'static, T> {
    table: &'static Table<R>,
    summarize: fn(Row<R>) -> T,
    state: Mutex<State<T>>,
    loaded: Condvar,
}

struct State<T> {
    is_watched: bool,
    rows: Option<Rows<T>>,
}

impl<R: Serialize + DeserializeOwned, T: Clone + Send + Sync + 'static> Mirror<R, T> {
    pub(super) fn new(table: &'static Table<R>, summarize: fn(Row<R>) -> T) -> Arc<Self> {
        let state = Mutex::new(State { is_watched: false, rows: None });
        Arc::new(Mirror { table, summarize, state, loaded: Condvar::new() })
    }

    pub(super) fn rows(self: &Arc<Self>, controller: &Controller) -> Result<Rows<T>, ApiError> {
        let mut state = self.state();
        if !state.is_watched {
            let mirror = Arc::clone(self);
            let watch = self.table.watch(&controller.store, &[], &controller.shutdown);
            let summarize = self.summarize;
            let watch = watch.keeping(move |row| Some(summarize(row)));
            os::thread::spawn("metrics-mirror", move || watch.for_each(|event| mirror.apply(event))).map_err(
                |error| ApiError::retryable(Code::Unavailable, format!("failed to start a thread: {error}")),
            )?;
            state.is_watched = true;
        }
        let waited = self.loaded.wait_timeout_while(state, LOAD_TIMEOUT, |state| state.rows.is_none());
        waited.unwrap_or_else(PoisonError::into_inner).0.rows.clone().ok_or_else(|| {
            let text = format!("timed out reading {} from the store", self.table.prefix());
            ApiError::retryable(Code::StoreUnavailable, text).hint("`slipway status` shows the store's health")
        })
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, event: TableEvent<T>) {
        let mut state = self.state();
        let own = Arc::make_mut(state.rows.get_or_insert_default());
        match event {
            TableEvent::Reset { rows, .. } => {
                *own = rows.into_iter().map(|(id, row)| (id, row.value)).into_map();
            }
            TableEvent::Changes { changes, .. } => {
                for change in changes {
                    match change {
                        RowChange::Put(row) => own.insert(row.id, row.value),
                        RowChange::Deleted { id, .. } => own.remove(&id),
                    };
                }
            }
        }
        self.loaded.notify_all();
    }
}

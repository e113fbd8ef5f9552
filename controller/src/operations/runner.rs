//! Runs the open operations of every kind for one term, and deletes the records of old ones.
//!
//! An operation's state is its record, so the next leader resumes it. Each has a thread, because a step can take minutes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use os::clock::WallTime;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stdx::Instant;
use store_client::table::{Row, RowChange, Table, TableEvent};
use store_client::{Repeat, Txn};
use types::ApiError;
use types::app::App;
use types::operation::Operation as Listed;

use crate::limits::{INBOX_MAX, OPERATION_AGE};
use crate::records::change::Change;
use crate::records::inputs;
use crate::records::state::Controller;
use crate::records::watch::forward;

/// The delay after an error, and the interval at which an open operation without a thread gets one.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The interval between checks for old records.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The runner's view of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Steps remain.
    Open,
    /// It ended at this time. The record stays for [`OPERATION_AGE`], for clients that repeat their request.
    Ended(WallTime),
    /// The record is an object on which no operation runs.
    Idle,
}

/// Operations in progress, each with its description.
pub(super) type Open<O> = Vec<(Row<<O as Operation>::Record>, Listed)>;

/// A kind of operation. A value is one thread's memory of it; losing that in a crash only repeats work.
pub(super) trait Operation: Sized + 'static {
    type Record: Serialize + DeserializeOwned + Send + 'static;

    /// The kind's name in logs and in the names of threads.
    const NAME: &'static str;
    const TABLE: Table<Self::Record>;

    fn state(record: &Self::Record) -> State;

    /// Begin, or continue where another thread or controller has stopped.
    fn resume(controller: &Controller, row: &Row<Self::Record>) -> Result<Self, ApiError>;

    /// Take a step, and return the delay before the next. After an error, the step is taken again.
    fn step(&mut self, controller: &Controller, row: &Row<Self::Record>) -> Result<Duration, ApiError>;

    /// The open operations of an app. Every role for the app may read their descriptions.
    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError>;

    /// The change after which an operation undoes itself, and ends with `cause`. Only for one that is listed with `can_cancel`.
    fn cancel(_: &Controller, _: &Row<Self::Record>, _cause: ApiError) -> Result<Change, ApiError> {
        Ok(Change::new())
    }
}

/// Decides whether a step that failed is taken again.
#[derive(Default)]
pub(super) struct Retries {
    failing_since: Option<Instant>,
}

impl Retries {
    /// The time for which temporary errors are retried. It covers an election in the store.
    const MAX: Duration = Duration::from_secs(60);

    /// Returns an error that ends the operation as the inner one, and a temporary error as the outer one.
    pub(super) fn judge<T>(&mut self, outcome: Result<T, ApiError>) -> Result<Result<T, ApiError>, ApiError> {
        let now = os::clock::now();
        match outcome {
            Err(error) if error.retryable && now.since(*self.failing_since.get_or_insert(now)) < Retries::MAX => {
                Err(error)
            }
            outcome => {
                self.failing_since = None;
                Ok(outcome)
            }
        }
    }
}

/// An [`Operation`] without its types.
pub(super) struct Kind {
    pub(super) name: &'static str,
    pub(super) of_app: fn(&Controller, &App) -> Result<Vec<Listed>, ApiError>,
    pub(super) cancel: fn(&Controller, &App, &str, ApiError) -> Result<Change, ApiError>,
    prefix: &'static str,
    watch: fn(&Controller, usize, SyncSender<Update>) -> std::io::Result<()>,
    run: fn(&Controller, &str),
}

impl Kind {
    pub(super) const fn of<O: Operation>() -> Kind {
        Kind {
            name: O::NAME,
            of_app: of_app::<O>,
            cancel: cancel::<O>,
            prefix: O::TABLE.prefix(),
            watch: watch::<O>,
            run: run::<O>,
        }
    }
}

fn of_app<O: Operation>(controller: &Controller, app: &App) -> Result<Vec<Listed>, ApiError> {
    Ok(O::of_app(controller, app)?
        .into_iter()
        .map(|(_, listed)| Listed { kind: O::NAME.to_owned(), ..listed })
        .collect())
}

fn cancel<O: Operation>(controller: &Controller, app: &App, id: &str, cause: ApiError) -> Result<Change, ApiError> {
    let found = O::of_app(controller, app)?.into_iter().find(|(_, listed)| listed.id == id && listed.can_cancel);
    let change = found.map(|(row, _)| O::cancel(controller, &row, cause)).transpose()?;
    let too_late = || ApiError::new(types::Code::Conflict, format!("operation {id:.8} can no longer be cancelled"));
    change.filter(|change| !change.txn.is_empty()).ok_or_else(too_late)
}

/// Changed rows of the kind with the index `kind`: the id, the state and the revision of each.
struct Update {
    kind: usize,
    /// Whether these are all of its rows.
    is_complete: bool,
    rows: Vec<(String, State, u64)>,
}

fn watch<O: Operation>(controller: &Controller, kind: usize, sender: SyncSender<Update>) -> std::io::Result<()> {
    let put = |row: Row<State>| (row.id, row.value, row.revision);
    let updates = O::TABLE
        .watch(&controller.store, &[], &controller.shutdown)
        .keeping(|row| Some(O::state(&row.value)))
        .map(move |event| match event {
            TableEvent::Reset { rows, .. } => {
                Update { kind, is_complete: true, rows: rows.into_values().map(put).collect() }
            }
            TableEvent::Changes { changes, .. } => {
                let rows = changes.into_iter().map(|change| match change {
                    RowChange::Put(row) => put(row),
                    RowChange::Deleted { id, revision } => (id, State::Idle, revision),
                });
                Update { kind, is_complete: false, rows: rows.collect() }
            }
        });
    forward("watch-operations", updates, sender, &controller.shutdown)
}

/// Take steps until the operation or the term ends.
fn run<O: Operation>(controller: &Controller, id: &str) {
    let mut memory = None;
    loop {
        let delay = advance::<O>(controller, id, &mut memory).unwrap_or_else(|error| {
            log::warn!(kind = O::NAME, operation = id, error:% = error; "step of an operation failed; retrying");
            Some(RETRY_DELAY)
        });
        if delay.is_none_or(|delay| controller.shutdown.wait_for(delay)) {
            return;
        }
    }
}

/// Returns the delay before the next step, if there is one.
fn advance<O: Operation>(
    controller: &Controller,
    id: &str,
    memory: &mut Option<O>,
) -> Result<Option<Duration>, ApiError> {
    let row = O::TABLE.get(&controller.store, &[id])?;
    let Some(row) = row.filter(|row| O::state(&row.value) == State::Open) else { return Ok(None) };
    // A step may call a provider or a host, which the store cannot fence.
    controller.store.check_term()?;
    match memory {
        Some(operation) => operation.step(controller, &row).map(Some),
        None => {
            *memory = Some(O::resume(controller, &row)?);
            Ok(Some(Duration::ZERO))
        }
    }
}

pub(super) fn start(controller: &Arc<Controller>, kinds: &'static [Kind]) -> std::io::Result<()> {
    let (sender, inbox) = sync_channel(INBOX_MAX);
    for (index, kind) in kinds.iter().enumerate() {
        (kind.watch)(controller, index, sender.clone())?;
    }
    let runner = Runner { controller: Arc::clone(controller), kinds, rows: BTreeMap::new(), threads: BTreeMap::new() };
    os::thread::spawn("operations", move || runner.supervise(&inbox)).map(drop)
}

/// The index of a kind, and the id of a row.
type Key = (usize, String);

struct Runner {
    controller: Arc<Controller>,
    kinds: &'static [Kind],
    /// The state and the revision of each record that is not idle.
    rows: BTreeMap<Key, (State, u64)>,
    threads: BTreeMap<Key, JoinHandle<()>>,
}

impl Runner {
    fn supervise(mut self, inbox: &Receiver<Update>) {
        let mut sweep_at = os::clock::now();
        while !self.controller.shutdown.asked() {
            let is_busy = self.rows.values().any(|(state, _)| *state == State::Open);
            match inbox.recv_timeout(if is_busy { RETRY_DELAY } else { SWEEP_INTERVAL }) {
                Ok(update) => std::iter::once(update).chain(inbox.try_iter()).for_each(|update| self.apply(update)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.dispatch();
            if os::clock::now() >= sweep_at {
                sweep_at = os::clock::now().after(SWEEP_INTERVAL);
                if let Err(error) = self.sweep() {
                    log::warn!(error:% = error; "records of old operations not deleted; retrying later");
                }
            }
        }
    }

    fn apply(&mut self, Update { kind, is_complete, rows }: Update) {
        self.rows.retain(|(other, _), _| !is_complete || *other != kind);
        for (id, state, revision) in rows {
            match state {
                State::Idle => self.rows.remove(&(kind, id)),
                _ => self.rows.insert((kind, id), (state, revision)),
            };
        }
    }

    /// Start a thread for each open operation that has none.
    fn dispatch(&mut self) {
        self.threads.retain(|_, thread| !thread.is_finished());
        for (key, _) in self.rows.iter().filter(|(_, (state, _))| *state == State::Open) {
            if self.threads.contains_key(key) {
                continue;
            }
            let Kind { name, run, .. } = self.kinds[key.0];
            let controller = Arc::clone(&self.controller);
            let id = key.1.clone();
            match os::thread::spawn(name, move || run(&controller, &id)) {
                Ok(thread) => drop(self.threads.insert(key.clone(), thread)),
                Err(error) => log::warn!(kind = name, error:% = error; "no thread for an operation; retrying"),
            }
        }
    }

    fn sweep(&self) -> Result<(), ApiError> {
        let now = os::clock::wall();
        for ((kind, id), (state, revision)) in &self.rows {
            if matches!(state, State::Ended(at) if now.since(*at) > OPERATION_AGE) {
                let key = format!("{}{id}", self.kinds[*kind].prefix);
                self.controller.store.txn(Txn::new().if_unchanged(&key, *revision).delete(&key), Repeat::Harmless)?;
            }
        }
        inputs::expire(&self.controller)
    }
}

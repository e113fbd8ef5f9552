//! Runs the moves of volumes, and starts those that drains need, while this controller is the leader.
//!
//! Each move gets a thread. `controller_core::volume_move` decides the steps.

mod drain;
mod observe;
mod runner;
mod transfer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use api::cell::{HOSTS, VOLUMES};
use api::controller::VolumeMove;
use api::objects::VOLUME_MOVES;
use os::clock::WallTime;
use store_client::table::{Row, TableEvent};
use store_client::{Repeat, StoreClient, Txn};
use types::ApiError;

use crate::limits::{INBOX_MAX, OPERATION_AGE};
use crate::loops::watch::forward;
use crate::records::state::Controller;

/// The interval at which leadership is checked while a move is running. Its jobs may be stopped.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(250);

/// The interval between checks for draining hosts.
const DRAIN_INTERVAL: Duration = Duration::from_secs(2);

/// The interval between removals of records that are of no more use.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

type Rows = BTreeMap<String, Row<VolumeMove>>;

/// Start the loop. It runs until the shutdown.
pub(crate) fn run(controller: &Arc<Controller>) -> std::io::Result<()> {
    let (sender, inbox) = sync_channel(INBOX_MAX);
    let watch = VOLUME_MOVES.watch(&controller.store, &[], &controller.shutdown);
    forward("watch-moves", watch, sender, &controller.shutdown)?;
    let controller = Arc::clone(controller);
    os::thread::spawn("moves", move || supervise(&controller, &inbox)).map(drop)
}

fn supervise(controller: &Arc<Controller>, inbox: &Receiver<TableEvent<VolumeMove>>) {
    let mut rows = Rows::new();
    let mut threads = BTreeMap::new();
    let mut drain_at = os::clock::now();
    let mut sweep_at = drain_at.after(SWEEP_INTERVAL);
    while !controller.shutdown.asked() {
        let is_idle = rows.values().all(|row| row.value.phase.is_final());
        match inbox.recv_timeout(if is_idle { DRAIN_INTERVAL } else { TAKEOVER_INTERVAL }) {
            Ok(event) => drop(event.apply(&mut rows)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let mut work = || {
            dispatch(controller, &rows, &mut threads);
            let now = os::clock::now();
            if now >= drain_at {
                drain_at = now.after(DRAIN_INTERVAL);
                drain::start_moves(controller)?;
            }
            if now >= sweep_at {
                sweep_at = now.after(SWEEP_INTERVAL);
                sweep(&controller.store, &rows)?;
            }
            Ok::<(), ApiError>(())
        };
        if let Err(error) = work() {
            log::warn!(error:% = error; "moves of volumes not checked; retrying");
        }
    }
}

/// Start a thread for each running move that has none.
fn dispatch(controller: &Arc<Controller>, rows: &Rows, threads: &mut BTreeMap<String, JoinHandle<()>>) {
    threads.retain(|_, thread| !thread.is_finished());
    for (id, _) in rows.iter().filter(|(_, row)| !row.value.phase.is_final()) {
        if threads.contains_key(id) {
            continue;
        }
        let controller = Arc::clone(controller);
        let row_id = id.clone();
        match os::thread::spawn("move", move || runner::run(&controller, &row_id)) {
            Ok(thread) => drop(threads.insert(id.clone(), thread)),
            Err(error) => log::warn!(error:% = error; "no thread for a move of volumes; retrying"),
        }
    }
}

/// Delete the records of old moves, and those of deleted volumes whose host was removed and cannot delete them.
fn sweep(store: &StoreClient, rows: &Rows) -> Result<(), ApiError> {
    let delete =
        |key: String, revision| store.txn(Txn::new().if_unchanged(&key, revision).delete(&key), Repeat::Harmless);
    for row in rows.values().filter(|row| row.value.phase.is_final()) {
        if os::clock::wall().since(WallTime::from_unix_millis(row.value.ended_ms)) > OPERATION_AGE {
            delete(VOLUME_MOVES.key(&[&row.id]), row.revision)?;
        }
    }
    for row in VOLUMES.list(store, &[])?.0.iter().filter(|row| row.value.unwanted) {
        if HOSTS.get(store, &[row.value.host.as_str()])?.is_none() {
            delete(VOLUMES.key(&[&row.id]), row.revision)?;
        }
    }
    Ok(())
}

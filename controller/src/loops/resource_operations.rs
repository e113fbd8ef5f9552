//! Runs the operations that add, rotate and remove resources, while this controller is the leader.
//!
//! Each operation gets a thread, because a provider can take minutes. `controller_core::resource_operation` decides the steps.

mod observe;
mod runner;
mod steps;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use api::controller::OperationRecord;
use api::objects::RESOURCE_OPERATIONS;
use os::clock::WallTime;
use store_client::table::{Row, TableEvent};
use store_client::{Repeat, Txn};
use types::ApiError;

use crate::limits::{INBOX_MAX, OPERATION_AGE};
use crate::loops::watch::forward;
use crate::records::state::Controller;

/// The interval at which leadership is checked while an operation has no thread here. New operations start at once.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(500);

type Rows = BTreeMap<String, Row<OperationRecord>>;

/// Start the loop. It runs until the shutdown.
pub(crate) fn run(controller: &Arc<Controller>) -> std::io::Result<()> {
    let (sender, inbox) = sync_channel(INBOX_MAX);
    let watch = RESOURCE_OPERATIONS.watch(&controller.store, &[], &controller.shutdown);
    forward("watch-operations", watch, sender, &controller.shutdown)?;
    let controller = Arc::clone(controller);
    os::thread::spawn("operations", move || supervise(&controller, &inbox)).map(drop)
}

fn supervise(controller: &Arc<Controller>, inbox: &Receiver<TableEvent<OperationRecord>>) {
    let mut rows = Rows::new();
    let mut threads = BTreeMap::new();
    while !controller.shutdown.asked() {
        let is_idle = rows.values().all(|row| row.value.operation.phase.is_final());
        match inbox.recv_timeout(if is_idle { OPERATION_AGE / 24 } else { TAKEOVER_INTERVAL }) {
            Ok(event) => drop(event.apply(&mut rows)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if let Err(error) = dispatch(controller, &rows, &mut threads) {
            log::warn!(error:% = error; "resource operations not checked; retrying");
        }
    }
}

/// Start a thread for each running operation that has none, and delete expired records.
fn dispatch(
    controller: &Arc<Controller>,
    rows: &Rows,
    threads: &mut BTreeMap<String, JoinHandle<()>>,
) -> Result<(), ApiError> {
    threads.retain(|_, thread| !thread.is_finished());
    for (id, row) in rows {
        let operation = &row.value.operation;
        let finished_at = operation.finished_at.as_deref().and_then(WallTime::parse);
        let is_expired = finished_at.is_some_and(|time| os::clock::wall().since(time) > OPERATION_AGE);
        let needs_thread = !operation.phase.is_final() && !threads.contains_key(id);
        if is_expired {
            let key = RESOURCE_OPERATIONS.key(&[id]);
            controller.store.txn(Txn::new().if_unchanged(&key, row.revision).delete(&key), Repeat::Harmless)?;
        } else if needs_thread {
            let controller = Arc::clone(controller);
            let row_id = id.clone();
            match os::thread::spawn("operation", move || runner::run(&controller, &row_id)) {
                Ok(thread) => drop(threads.insert(id.clone(), thread)),
                Err(error) => log::warn!(error:% = error; "no thread for a resource operation; retrying"),
            }
        }
    }
    Ok(())
}

//! Rolls back imports whose heartbeat has stopped, and deletes expired records. Both are safe on several controllers at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};

use api::controller::{ImportRecord, ImportState};
use api::objects::IMPORTS;
use stdx::Instant;
use stdx::IntoTree as _;
use store_client::table::{Row, TableEvent};
use types::ApiError;
use types::access::{Grant, Principal};

use crate::changes::imports;
use crate::changes::imports::core::{Cleanup, cleanup};
use crate::limits::{IMPORT_HEARTBEAT, INBOX_MAX, OPERATION_AGE};
use crate::loops::watch::forward;
use crate::records::change::{By, Caller};
use crate::records::state::Controller;

/// Start the loop. It runs until the shutdown.
pub(crate) fn run(controller: &Arc<Controller>) -> std::io::Result<()> {
    let (sender, inbox) = sync_channel(INBOX_MAX);
    let watch = IMPORTS.watch(&controller.store, &[], &controller.shutdown);
    forward("watch-imports", watch, sender, &controller.shutdown)?;
    let controller = Arc::clone(controller);
    os::thread::spawn("imports", move || supervise(&controller, &inbox)).map(drop)
}

fn supervise(controller: &Controller, inbox: &Receiver<TableEvent<ImportRecord>>) {
    let mut rows: BTreeMap<String, Row<ImportRecord>> = BTreeMap::new();
    // The time at which each revision was first seen here, so that the clocks of hosts need not agree.
    let mut seen: BTreeMap<u64, Instant> = BTreeMap::new();
    while !controller.shutdown.asked() {
        let is_idle = rows.values().all(|row| matches!(row.value.state, ImportState::Complete { .. }));
        match inbox.recv_timeout(if is_idle { OPERATION_AGE / 24 } else { IMPORT_HEARTBEAT }) {
            Ok(event) => drop(event.apply(&mut rows)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let now = os::clock::now();
        seen = rows.values().map(|row| (row.revision, seen.get(&row.revision).copied().unwrap_or(now))).into_map();
        for row in rows.values() {
            let due = cleanup(&row.value.state, now.since(seen[&row.revision]), os::clock::wall().unix_millis());
            if let Some(Err(error)) = due.map(|due| clean(controller, row, due)) {
                log::warn!(import:% = row.id, error:% = error; "import not cleaned up; retrying");
            }
        }
    }
}

fn clean(controller: &Controller, row: &Row<ImportRecord>, due: Cleanup) -> Result<(), ApiError> {
    let record = &row.value;
    // The watch can lag behind a heartbeat.
    if imports::find(controller, &row.id, &record.app)?.is_none_or(|current| current.revision != row.revision) {
        return Ok(());
    }
    match due {
        Cleanup::Forget => imports::forget(controller, &row.id, &record.app),
        Cleanup::RollBack => {
            // The caller is only named in the audit log, so it needs no permissions.
            let principal = Principal { name: record.created_by.clone(), grant: Grant::default(), ends_ms: 0 };
            let caller = Caller { principal, request: record.request.clone() };
            imports::roll_back(controller, By::Caller(&caller), &row.id, &record.app)
        }
    }
}

//! Prepares new previews, and ends those that have expired or lost their parent, while this controller is the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use api::objects::{APPS, CONNECTIONS};
use controller_core::preview::reason_to_end;
use store_client::table::{Row, TableEvent};
use types::app::App;
use types::preview::{Preview, PreviewPhase};
use types::{ApiError, AppId, Code};

use crate::changes::previews::{self, prepare};
use crate::limits::INBOX_MAX;
use crate::loops::watch::forward;
use crate::records::change::By;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;

/// The intervals of checks while a preview is being prepared, while there are previews, and while there are none.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_hours(1);

/// The pause before a preparation is tried again, and the time after which it fails.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const PREPARE_TIMEOUT: Duration = Duration::from_hours(1);

/// Start the loop. It runs until the shutdown.
pub(crate) fn run(controller: &Arc<Controller>) -> std::io::Result<()> {
    let (sender, inbox) = sync_channel(INBOX_MAX);
    forward("watch-previews", APPS.watch(&controller.store, &[], &controller.shutdown), sender, &controller.shutdown)?;
    let controller = Arc::clone(controller);
    os::thread::spawn("previews", move || supervise(&controller, &inbox)).map(drop)
}

fn supervise(controller: &Arc<Controller>, inbox: &Receiver<TableEvent<App>>) {
    let mut apps: BTreeMap<String, Row<App>> = BTreeMap::new();
    let mut threads = BTreeMap::new();
    while !controller.shutdown.asked() {
        let phases = apps.values().filter_map(|row| Some(row.value.preview.as_ref()?.phase));
        let interval =
            phases.map(|phase| if phase == PreviewPhase::Preparing { BUSY_INTERVAL } else { CHECK_INTERVAL });
        match inbox.recv_timeout(interval.min().unwrap_or(IDLE_INTERVAL)) {
            Ok(event) => std::iter::once(event).chain(inbox.try_iter()).for_each(|event| _ = event.apply(&mut apps)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        apps.retain(|_, row| row.value.preview.is_some() || row.value.previews.is_some());
        if let Err(error) = dispatch(controller, &apps, &mut threads) {
            log::warn!(error:% = error; "previews not checked; retrying");
        }
    }
}

fn dispatch(
    controller: &Arc<Controller>,
    apps: &BTreeMap<String, Row<App>>,
    threads: &mut BTreeMap<AppId, JoinHandle<()>>,
) -> Result<(), ApiError> {
    threads.retain(|_, thread| !thread.is_finished());
    let all = Vec::from_iter(apps.values().filter_map(|row| Some((&row.value, row.value.preview.as_deref()?))));
    if all.is_empty() {
        return Ok(());
    }
    let mut connected = BTreeMap::new();
    let mut outcome = Ok(());
    for (app, preview) in all {
        let parent = &preview.parent;
        if preview.pull_request.is_some() && !connected.contains_key(parent) {
            connected.insert(parent, CONNECTIONS.get(&controller.store, &[parent.as_str()])?.is_some());
        }
        let is_connected = connected.get(parent) == Some(&true);
        let known = apps.get(parent.as_str()).map(|row| &row.value);
        if reason_to_end(preview, known, is_connected, os::clock::wall().unix_millis()).is_some() {
            outcome = outcome.and(end_if_due(controller, &app.id));
        } else if preview.phase == PreviewPhase::Preparing && !threads.contains_key(&app.id) {
            let controller = Arc::clone(controller);
            let id = app.id.clone();
            match os::thread::spawn("preview", move || prepare_until_done(&controller, &id)) {
                Ok(thread) => drop(threads.insert(app.id.clone(), thread)),
                Err(error) => log::warn!(error:% = error; "no thread for a preview; retrying"),
            }
        }
    }
    outcome
}

/// Decides again on current records, since the watch may lag behind a push.
fn end_if_due(controller: &Controller, id: &AppId) -> Result<(), ApiError> {
    let store = &controller.store;
    let Some(app) = find_app_by_id(store, id)?.map(|row| row.value) else { return Ok(()) };
    let Some(preview @ Preview { parent, .. }) = app.preview.as_deref() else { return Ok(()) };
    let is_connected = CONNECTIONS.get(store, &[parent.as_str()])?.is_some();
    let parent = find_app_by_id(store, parent)?.map(|row| row.value);
    let reason = reason_to_end(preview, parent.as_ref(), is_connected, os::clock::wall().unix_millis());
    reason.map_or(Ok(()), |reason| previews::end(controller, By::Platform, &app, reason).map(drop))
}

fn prepare_until_done(controller: &Controller, id: &AppId) {
    let deadline = os::clock::now().after(PREPARE_TIMEOUT);
    while let Err(error) = prepare::run(controller, id) {
        let is_transient = error.retryable || matches!(error.code, Code::Unavailable | Code::StoreUnavailable);
        if !is_transient || os::clock::now() >= deadline {
            log::warn!(app:% = id, error:% = error; "preview not prepared");
            // If this fails too, the loop starts the preparation again.
            let _ = prepare::finish(controller, id, PreviewPhase::Failed, Some(&error.message));
            return;
        }
        if controller.shutdown.wait_for(RETRY_INTERVAL) {
            return;
        }
    }
}

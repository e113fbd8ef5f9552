//! Ends the previews that have expired or lost their parent, and finishes an interrupted change of their visitors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use api::objects::{APPS, CONNECTIONS};
use controller_core::preview::reason_to_end;
use store_client::table::{Row, TableEvent};
use types::app::App;
use types::preview::Preview;
use types::{ApiError, AppId};

use super::failures::Failures;
use crate::changes::previews;
use crate::limits::INBOX_MAX;
use crate::records::change::By;
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::watch::forward;

/// The intervals of checks while there are previews, and while there are none.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_hours(1);

/// Start the loop. It runs until the term ends.
pub(crate) fn run(controller: &Arc<Controller>) -> std::io::Result<()> {
    let (sender, inbox) = sync_channel(INBOX_MAX);
    let apps = APPS.watch(&controller.store, &[], &controller.shutdown);
    let apps = apps.keeping(|row| {
        Some(row.value).filter(|app| app.preview.is_some() || app.previews.is_some() || !app.visitors.is_default())
    });
    forward("watch-previews", apps, sender, &controller.shutdown)?;
    let controller = Arc::clone(controller);
    os::thread::spawn("previews", move || supervise(&controller, &inbox)).map(drop)
}

fn supervise(controller: &Controller, inbox: &Receiver<TableEvent<App>>) {
    let mut apps: BTreeMap<String, Row<App>> = BTreeMap::new();
    let mut failures = Failures::new("update or end previews");
    while !controller.shutdown.asked() {
        let has_previews = apps.values().any(|row| row.value.preview.is_some());
        match inbox.recv_timeout(if has_previews { CHECK_INTERVAL } else { IDLE_INTERVAL }) {
            Ok(event) => std::iter::once(event).chain(inbox.try_iter()).for_each(|event| _ = event.apply(&mut apps)),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        failures.record(&controller.store, &check(controller, &apps));
    }
}

fn check(controller: &Controller, apps: &BTreeMap<String, Row<App>>) -> Result<(), ApiError> {
    let all = Vec::from_iter(apps.values().filter_map(|row| Some((&row.value, row.value.preview.as_deref()?))));
    let mut connected = BTreeMap::new();
    let mut outcome = Ok(());
    // A role can also come from an app whose data a preview forks.
    let has_roles = apps.values().any(|row| row.value.visitors.login_role.is_some());
    for (app, preview) in all {
        let followed = crate::records::audience::followed(app).and_then(|id| apps.get(id.as_str()));
        if has_roles || followed.is_some_and(|parent| parent.value.visitors != app.visitors) {
            outcome = outcome.and(crate::changes::audience::follow(controller, &app.id));
        }
        if let Some(group) = &preview.group {
            if !apps.contains_key(group.as_str()) {
                outcome = outcome.and(end_if_due(controller, &app.id));
            }
            continue;
        }
        let parent = &preview.parent;
        if preview.pull_request.is_some() && !connected.contains_key(parent) {
            connected.insert(parent, CONNECTIONS.get(&controller.store, &[parent.as_str()])?.is_some());
        }
        let is_connected = connected.get(parent) == Some(&true);
        let known = apps.get(parent.as_str()).map(|row| &row.value);
        if reason_to_end(preview, known, is_connected, os::clock::wall().unix_millis()).is_some() {
            outcome = outcome.and(end_if_due(controller, &app.id));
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
    let reason = match &preview.group {
        Some(group) => find_app_by_id(store, group)?.is_none().then_some("its project's preview has ended"),
        None => reason_to_end(preview, parent.as_ref(), is_connected, os::clock::wall().unix_millis()),
    };
    reason.map_or(Ok(()), |reason| previews::end(controller, By::Platform, &app, reason).map(drop))
}

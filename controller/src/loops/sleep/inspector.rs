//! A thread that finds out whether idle jobs may stop. It asks their hosts, and a silent one must delay no wake.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use api::health::CONDITIONS;
use stdx::Instant;
use types::app::App;
use types::{ApiError, ProcessType};

use super::Message;
use crate::changes::formations::sleep;
use crate::changes::stray_data;
use crate::limits::INBOX_MAX;
use crate::records::state::Controller;

/// A process type that is due to sleep.
pub(super) struct Question {
    pub(super) app: App,
    pub(super) kind: ProcessType,
    /// The start of its idle period.
    pub(super) since: Instant,
}

/// Start the thread, which ends with the returned sender.
pub(super) fn start(controller: Arc<Controller>, tell: SyncSender<Message>) -> std::io::Result<SyncSender<Question>> {
    let (ask, questions) = sync_channel(INBOX_MAX);
    os::thread::spawn("sleep-inspector", move || {
        for question in questions {
            let may_stop = may_stop(&controller, &question);
            if tell.send(Message::Inspected(Box::new(question), may_stop)).is_err() {
                return;
            }
        }
    })?;
    Ok(ask)
}

fn may_stop(controller: &Controller, Question { app, kind, .. }: &Question) -> bool {
    let reason = match reason_to_stay(controller, app, kind) {
        Ok(None) => return true,
        Ok(Some(reason)) => reason,
        Err(error) => error.to_string(),
    };
    log::info!(app:% = app.name, process_type:% = kind, reason; "an idle process type stays awake");
    false
}

fn reason_to_stay(controller: &Controller, app: &App, kind: &ProcessType) -> Result<Option<String>, ApiError> {
    // Without a job, its condition would be resolved or never raised, although the next visitor meets the same fault.
    let jobs = controller.view.jobs(&controller.store, &app.id)?;
    if !jobs.iter().any(|job| job.process_type == *kind && job.state == "up") {
        return Ok(Some("it has no job that is up".to_owned()));
    }
    // The row outlasts the problem and its alert, so that a return counts as flapping.
    let crash = CONDITIONS.get(&controller.store, &[&format!("crash/{}/{kind}", app.id)])?;
    if crash.is_some_and(|row| row.value.cleared_ms.is_none() || row.value.fired.is_some()) {
        return Ok(Some("it has crashed".to_owned()));
    }
    // A preview's data is a copy.
    if app.preview.is_some() {
        return Ok(None);
    }
    let release = controller.release(app.release.as_ref().map_or("", |id| id.as_str()))?.value;
    if !sleep::has_route(controller, app, &release, kind)? {
        return Ok(Some("it has no route, so no request could wake it".to_owned()));
    }
    Ok(match stray_data::first_of(controller, (app, kind.as_str()), None)? {
        Ok(None) => None,
        Ok(Some(stray)) => Some(format!("it has written {}, outside any volume", stray.what)),
        Err(unknown) => Some(unknown),
    })
}

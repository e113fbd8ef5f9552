//! A thread that asks hosts whether idle jobs have data outside their volumes, so that a silent host delays no wake.

use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};

use stdx::Instant;
use types::ProcessType;
use types::app::App;

use super::Message;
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
    let reason = match stray_data::first_of(controller, (app, kind.as_str()), None) {
        Ok(Ok(None)) => return true,
        // A preview's data is a copy.
        Ok(Ok(Some(_))) if app.preview.is_some() => return true,
        Ok(Ok(Some(stray))) => format!("it has written {}, outside any volume", stray.what),
        Ok(Err(unknown)) => unknown,
        Err(error) => error.to_string(),
    };
    log::info!(app:% = app.name, process_type:% = kind, reason; "an idle process type stays awake");
    false
}

//! Notes about the automatic deployments of a connected repository, for `repo` and `rollback`.

use api::controller::{self as endpoints, Connection, Head, HeadStatus};
use rpc::Client;
use types::app::App;

use crate::support::term;

/// The API's name of a status or a setting.
pub(super) fn word(value: impl serde::Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().to_owned()
}

/// Says why automatic deployments are held, if they are.
pub(super) fn note_hold(app: &App, connection: &Connection) {
    let Some(hold) = &connection.hold else { return };
    let app = &app.name;
    term::note(&hold.message);
    term::note(&format!("`slipway repo resume --app {app}` deploys the latest commit of the branch"));
    if hold.paused_by.is_none() {
        term::note(&format!("`slipway repo pause --app {app}` holds all commits"));
    }
}

/// After a rollback, says what a connected repository will do next.
pub(super) fn note_rollback(controller: &Client, app: &App) {
    // Only a note depends on it.
    let Ok(connection) = controller.call(&endpoints::CONNECTION, &[app.id.as_str()], &()) else { return };
    let is_pending =
        |head: &&Head| matches!(head.status, HeadStatus::Queued | HeadStatus::Waiting | HeadStatus::Building);
    let is_paused = connection.hold.as_ref().is_some_and(|hold| hold.paused_by.is_some());
    note_hold(app, &connection);
    if let Some(head) = connection.state.branch.as_ref().filter(is_pending).filter(|_| !is_paused) {
        term::note(&format!(
            "warning: commit {:.7} of {} is {}, and may replace this release; `slipway repo pause --app {}` stops it",
            head.commit,
            head.branch,
            word(head.status),
            app.name
        ));
    }
}

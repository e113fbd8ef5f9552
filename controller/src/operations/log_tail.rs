//! The output of a failed job.

use api::host::APP_LOG;
use api::paths::host_socket_of;
use controller_core::deployment::output::{excerpt, without_port_advice};
use rpc::Client;
use types::JobId;
use types::app::Deployment;

use crate::limits::{LAST_WORDS_LINES, LAST_WORDS_WAIT};
use crate::records::secrets;
use crate::records::state::Controller;

/// A deployment's error, followed by the lines of the job's log that explain it, if they are available in time.
pub(crate) fn explained(controller: &Controller, failed: &Deployment, job: &JobId) -> String {
    let error = failed.error.clone().unwrap_or_default();
    let count = LAST_WORDS_LINES.to_string();
    let query = [("job_id", job.as_str()), ("lines", count.as_str())];
    let Some(host) = job.host() else { return error };
    let client = Client::socket(&host_socket_of(&controller.run_dir, &host)).timeout(Some(LAST_WORDS_WAIT));
    let Ok(lines) = client.lines(&APP_LOG, &[failed.app.as_str()], &query, &()) else { return error };
    let lines = lines.map_while(Result::ok).map(|line| line.msg).collect();
    let shown = excerpt(&secrets::masked(controller, failed.new_release.as_str(), lines));
    if shown.lines.is_empty() {
        return error;
    }
    let error = if shown.has_error { without_port_advice(&error) } else { error };
    format!("{error}\nlast output of job {}:\n  {}", job.short(), shown.lines.join("\n  "))
}

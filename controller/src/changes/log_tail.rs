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

/// The last lines of the log of one of a deployment's jobs, if they are available in time.
pub(crate) fn read(controller: &Controller, deployment: &Deployment, job: &JobId) -> Option<Vec<String>> {
    let count = LAST_WORDS_LINES.to_string();
    let query = [("job_id", job.as_str()), ("lines", count.as_str())];
    let client = Client::socket(&host_socket_of(&controller.run_dir, &job.host()?)).timeout(Some(LAST_WORDS_WAIT));
    let lines = client.lines(&APP_LOG, &[deployment.app.as_str()], &query, &()).ok()?;
    Some(lines.map_while(Result::ok).map(|line| line.msg).collect())
}

/// A deployment's error, followed by the lines of the job's log that explain it, if they are available in time.
pub(crate) fn explained(controller: &Controller, failed: &Deployment, job: &JobId) -> String {
    let error = failed.error.clone().unwrap_or_default();
    let Some(lines) = read(controller, failed, job) else { return error };
    let shown = excerpt(&secrets::masked(controller, failed.new_release.as_str(), lines));
    if shown.lines.is_empty() {
        return error;
    }
    let error = if shown.has_error { without_port_advice(&error) } else { error };
    format!("{error}\nlast output of job {}:\n  {}", job.short(), shown.lines.join("\n  "))
}

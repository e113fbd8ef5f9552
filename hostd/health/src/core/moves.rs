//! Checks of the databases that are being moved in. A source keeps its log for the move, so one that falls behind fills that server's disk.

use types::Fault;
use types::condition::Severity::Warning;
use types::move_in::Method;
use types::units::format_size;

use super::observation::Observation;
use super::report::{Found, Report};
use crate::limits::MINUTE;

/// The log that a source may keep. That is PostgreSQL's default for all of its log, so its disk has room for about as much.
const RETAINED_BYTES_MAX: u64 = 1_000_000_000;

/// The time for which a move may go without progress. It covers the replacement of its job, and a failover on either side.
const STALL_MS_MAX: u64 = 3 * MINUTE;

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.skip("move-in/") };
    for operation in &objects.adding {
        let Some(progress) = operation.moving().filter(|progress| progress.method == Some(Method::Follow)) else {
            continue;
        };
        let Some(app) = objects.apps.get(&operation.app).map(|app| &app.name) else { continue };
        // The job's own words stay out, because they may quote the source.
        let problem = if seen.now_ms.saturating_sub(progress.working_ms) > STALL_MS_MAX {
            "has stopped following its source, which keeps its log meanwhile".to_owned()
        } else if progress.retained_bytes > Some(RETAINED_BYTES_MAX) {
            format!("is behind: its source keeps more than {} of log for it", format_size(RETAINED_BYTES_MAX))
        } else {
            continue;
        };
        let subject = objects.subject("app", app.to_string(), Some(&operation.app));
        let evidence = format!("the database that is being moved into {app} {problem}");
        let next = format!(
            "`slipway resource --app {app}` shows its state; `slipway kill {:.8} --app {app}` cancels the move, which frees the log",
            operation.id
        );
        report.add(
            Found::new(format!("move-in/{}", operation.id), Fault::MoveInBehind, subject, Warning, &evidence)
                .next(next),
        );
    }
}

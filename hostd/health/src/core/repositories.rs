//! Checks of connected repositories. Nobody watches their builds and polls, so a failure would go unnoticed.

use types::Fault;
use types::condition::Severity::{Info, Warning};

use super::cluster::SCHEDULER;
use super::observation::{Objects, Observation, Repository};
use super::report::{Found, Report};
use crate::limits::{HOLD_MS, MINUTE};

/// The time for which a server may be unavailable before an alert fires. Its restart takes less.
const OUTAGE_HOLD_MS: u64 = MINUTE;

pub(super) fn check(seen: &Observation, report: &mut Report) {
    let Some(objects) = &seen.objects else { return report.skip("repository/") };
    for repository in &objects.repositories {
        of_repository(objects, repository, report);
    }
}

fn of_repository(objects: &Objects, Repository { app: id, state, running, hold }: &Repository, report: &mut Report) {
    let Some(app) = objects.apps.get(id).map(|app| &app.name) else { return };
    let found = |check: &str, code, severity, evidence: String| {
        let subject = objects.subject("repository", app.to_string(), Some(id));
        Found::new(format!("repository/{id}/{check}"), code, subject, severity, &evidence)
    };
    let sync = format!("`slipway repo sync --app {app}` tries again");
    let contact = match (&state.error, &state.report_error) {
        (Some(error), _) => Some((state.error_code, format!("polling the repository of {app} fails: {error}"))),
        (_, Some(error)) => Some((state.report_error_code, format!("{app} cannot post to its repository: {error}"))),
        (None, None) => None,
    };
    if let Some((code, evidence)) = contact {
        let code = code.unwrap_or(Fault::RepositoryUnavailable);
        let (hold_ms, next) = match code {
            Fault::RepositoryAccessDenied => (
                HOLD_MS,
                format!("restore the access, or store a new token with `slipway repo set --token --app {app}`"),
            ),
            Fault::RepositoryMoved => (
                HOLD_MS,
                format!("`slipway repo connect URL --app {app}` stores a new address, with --token if it needs one"),
            ),
            _ => (OUTAGE_HOLD_MS, "check the server, and the app's network policy".to_owned()),
        };
        // Each poll is a job.
        let is_explained = report.has("controller") || report.has(SCHEDULER);
        let found = found("contact", code, Warning, evidence).next(format!("{next}; {sync}"));
        report.add(found.hold(hold_ms).effect_if(is_explained));
    }
    if let Some(failed) = state.failed.as_ref().filter(|failed| running.as_ref() != Some(&failed.commit)) {
        let evidence =
            format!("commit {:.7} of the repository of {app} was not deployed: {}", failed.commit, failed.message);
        let next = format!("push a fix, or build it again with `slipway repo sync --retry --app {app}`");
        let is_explained = failed.was_built && report.has(&format!("deployment/{id}"));
        report
            .add(found("branch", Fault::RepositoryDeployFailed, Warning, evidence).next(next).effect_if(is_explained));
    }
    if let Some(error) = &state.end_error {
        let next = format!("correct the cause; `slipway previews end NUMBER --app {app}` tries again");
        report.add(
            found("preview", Fault::PreviewStuck, Warning, format!("{app}: {error}")).next(next).hold(OUTAGE_HOLD_MS),
        );
    }
    if let Some(hold) = hold {
        let next = format!("`slipway repo resume --app {app}` deploys the latest commit of the branch");
        report.add(found("hold", Fault::RepositoryHeld, Info, format!("{app}: {}", hold.message)).next(next));
    }
}

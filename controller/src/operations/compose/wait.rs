//! The waits of `up` for the deployments of services, and its reports on them.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_core::compose::Command;
use stdx::Instant;
use types::app::App;
use types::{ApiError, Fault};

use super::observe;
use super::progress::Progress;
use crate::records::deployments;
use crate::records::state::Controller;

pub(super) const POLL: Duration = Duration::from_millis(100);

/// The interval of reports on the reason for a wait.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Waits {
    /// The apps that the run waits for, by service. The project is not planned again until one is idle.
    pub(super) busy: Vec<(String, App)>,
    reported_at: Option<Instant>,
    /// The last reported reason for the wait of each service.
    reasons: BTreeMap<String, String>,
}

/// While all awaited apps are busy, returns the delay before the next look.
pub(super) fn all_busy(
    controller: &Controller,
    memory: &mut Waits,
    progress: &mut Progress<'_>,
) -> Result<Option<Duration>, ApiError> {
    let busy = std::mem::take(&mut memory.busy);
    // A cancellation ends the wait.
    let Some((service, app)) = busy.first().filter(|_| progress.0.wait.is_some()) else { return Ok(None) };
    for (_, app) in &busy {
        if !observe::is_busy(controller, app)? || observe::command(controller, app)? == Command::Passed {
            progress.go_on();
            return Ok(None);
        }
    }
    if progress.is_overdue() {
        let error =
            Fault::DeploymentUnderWay.error(format!("the deployment of service {service} has not ended in an hour"));
        let error = error.hint(format!("`slipway deployments show --app {}` shows its progress", app.name));
        return Err(ApiError { retryable: false, ..error });
    }
    let now = os::clock::now();
    if now.since(*memory.reported_at.get_or_insert(now)) >= REPORT_INTERVAL {
        memory.reported_at = Some(now);
        for (service, app) in &busy {
            let active = deployments::of_app(controller, app)?.into_iter().rfind(|one| !one.status.is_final());
            let reason = active
                .and_then(|one| one.progress.paused_by.map(|by| format!("paused by {by}")).or(one.progress.waiting));
            let reason = reason.unwrap_or_default();
            if memory.reasons.insert(service.clone(), reason.clone()).as_ref() != Some(&reason) {
                progress.report(service, &reason);
            }
        }
    }
    memory.busy = busy;
    Ok(Some(POLL * u32::try_from(memory.busy.len().div_ceil(5)).unwrap_or(1).clamp(1, 10)))
}

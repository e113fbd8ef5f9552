//! Prints the progress of a backup operation until it ends.

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, BackupOperation};
use rpc::Client;
use types::ApiError;

use crate::support::term;

const POLL: Duration = Duration::from_millis(250);

/// Time for which an unreachable controller is waited for. The operation does not depend on it.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

/// Time before an operation shows that it is still in progress.
const QUIET: Duration = Duration::from_secs(10);

pub(super) fn follow(controller: &Client, id: &str) -> Result<BackupOperation> {
    let start = os::clock::now();
    let mut heard = start;
    let mut steps = 0;
    let mut warnings = 0;
    let mut waiting = None;
    loop {
        let now = os::clock::now();
        let operation = match controller.call(&endpoints::BACKUP_OPERATION, &[id], &()).map_err(ApiError::from) {
            Ok(operation) => operation,
            Err(error) if error.code.status() < 500 => bail!(error),
            Err(error) if now.since(heard) > OUTAGE_MAX => {
                bail!(error.also(&format!("the operation continues: slipway backups wait {id}")))
            }
            Err(_) => {
                os::clock::pause(POLL);
                continue;
            }
        };
        heard = now;
        let reason = operation.error.as_ref().map(|error| error.message.clone());
        if (operation.steps.len(), operation.warnings.len(), &reason) != (steps, warnings, &waiting)
            || operation.ended_ms.is_some()
        {
            term::passing_ends();
        }
        operation.steps.iter().skip(steps).for_each(|line| term::step(line));
        operation.warnings.iter().skip(warnings).for_each(|line| term::note(&format!("warning: {line}")));
        steps = operation.steps.len();
        warnings = operation.warnings.len();
        match (operation.ended_ms, &operation.error) {
            (Some(_), Some(error)) => bail!(error.clone()),
            (Some(_), None) => return Ok(operation),
            (None, Some(error)) if reason != waiting => {
                term::note(&format!("waiting: {error}; it is retried, and `slipway backups cancel {id}` gives up"));
            }
            (None, _) if now.since(start) > QUIET => term::passing("       in progress", now.since(start)),
            (None, _) => {}
        }
        waiting = reason.or(waiting);
        os::clock::pause(POLL);
    }
}

//! Prints the progress of a backup operation until it ends.

use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::{self as endpoints, BackupOperation};
use rpc::Client;

use crate::support::follow::Follower;
use crate::support::term;

/// Time before an operation shows that it is still in progress.
const QUIET: Duration = Duration::from_secs(10);

pub(super) fn follow(controller: &Client, id: &str) -> Result<BackupOperation> {
    let follower = Follower::new(format!(
        "the operation continues; `slipway backups wait {id}` follows it, and `slipway backups cancel {id}` cancels it"
    ));
    let read = || controller.call(&endpoints::BACKUP_OPERATION, &[id], &());
    let mut steps = 0;
    let mut warnings = 0;
    let mut waiting = None;
    loop {
        let operation = follower.poll(read)?;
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
            (None, _) if follower.elapsed() > QUIET => term::passing("       in progress", follower.elapsed()),
            (None, _) => {}
        }
        waiting = reason.or(waiting);
    }
}

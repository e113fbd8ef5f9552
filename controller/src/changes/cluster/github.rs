//! Stores the cluster's GitHub App.

use api::controller::{GithubAppRecord, Restored};
use api::objects::{GITHUB_APP, LATEST};
use types::{ApiError, Fault};

use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::secrets;
use crate::records::state::Controller;

pub(crate) fn check_absent(controller: &Controller) -> Result<(), ApiError> {
    GITHUB_APP.get(&controller.store, &[LATEST])?.map_or(Ok(()), |row| {
        let error = Fault::Conflict.error(format!("this cluster has the GitHub App {}", row.value.app.name));
        Err(error.hint("`slipway repo github --remove` removes it"))
    })
}

pub(crate) fn store(controller: &Controller, caller: &Caller, mut record: GithubAppRecord) -> Result<(), ApiError> {
    secrets::seal_texts(controller, GithubAppRecord::OWNER, record.secrets())?;
    let stored = controller.writer.commit(caller, || {
        check_absent(controller)?;
        let change = Change::new().with(|txn| GITHUB_APP.put_in(txn, &[LATEST], &record));
        Ok((change.tell(None, "github_app", LATEST, json(&record.app)), ()))
    });
    stored.map(drop)
}

/// Take the App of a backup, unless this cluster has its own.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    record: &GithubAppRecord,
) -> Result<Restored, ApiError> {
    if GITHUB_APP.get(&controller.store, &[LATEST])?.is_none() {
        store(controller, caller, record.clone())?;
    }
    Ok(Restored::default())
}

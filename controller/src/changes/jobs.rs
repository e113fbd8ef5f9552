//! Asks a job to stop.

use api::cell::{CLAIMS, ONEOFFS};
use api::controller::Job;
use store_client::{Repeat, StoreClient, Txn};
use types::host::StopOrder;
use types::{ApiError, Code};

use crate::limits::COMMIT_TRIES_MAX;
use crate::records::jobs::view;

/// Request a job's stop. It is not an error if the job has already ended.
pub(crate) fn order_stop(store: &StoreClient, job: &Job, how: StopOrder) -> Result<(), ApiError> {
    for _ in 0..COMMIT_TRIES_MAX {
        let Some(txn) = stop_txn(store, job, how)? else { return Ok(()) };
        if store.txn(view::marked(txn), Repeat::Harmless)?.succeeded {
            return Ok(());
        }
    }
    Err(ApiError::retryable(Code::Conflict, format!("job {} kept changing", job.id)))
}

fn stop_txn(store: &StoreClient, job: &Job, how: StopOrder) -> Result<Option<Txn>, ApiError> {
    if let Some(mut row) = ONEOFFS.get(store, &[&job.uuid])? {
        let same = row.value.stop == Some(how) || row.value.stop == Some(StopOrder::Kill);
        if same {
            return Ok(None);
        }
        row.value.stop = Some(how);
        let txn = Txn::new().if_unchanged(&ONEOFFS.key(&[&job.uuid]), row.revision);
        return Ok(Some(ONEOFFS.put_in(txn, &[&job.uuid], &row.value)));
    }
    let Some(host) = &job.host_id else { return Ok(None) };
    let id = [host.as_str(), job.id.as_str()];
    let Some(mut row) = CLAIMS.get(store, &id)? else { return Ok(None) };
    let same = row.value.stop == Some(how) || (row.value.stop == Some(StopOrder::Kill));
    if same {
        return Ok(None);
    }
    row.value.stop = Some(how);
    let txn = Txn::new().if_unchanged(&CLAIMS.key(&id), row.revision);
    Ok(Some(CLAIMS.put_in(txn, &id, &row.value)))
}

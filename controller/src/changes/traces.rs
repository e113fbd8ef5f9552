//! Removes the traces of one-off jobs that have ended, and those in apps that were purged.

use api::cell::ONEOFFS;
use api::users::{JOB_TRACES, TRACES, TRACES_BY_APP};
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::{ApiError, AppId};

use crate::records::lookup::find_app_by_id;
use crate::records::{index, trash};

pub(crate) fn remove_of_app(store: &StoreClient, app: &AppId) -> Result<(), ApiError> {
    for row in index::rows(store, &TRACES, &TRACES_BY_APP, app.as_str())? {
        TRACES.delete(store, &[&row.id])?;
    }
    Ok(())
}

pub(crate) fn remove_of_ended_jobs(store: &StoreClient) -> Result<(), ApiError> {
    for row in index::rows(store, &TRACES, &TRACES_BY_APP, JOB_TRACES)? {
        if ONEOFFS.get(store, &[&row.value.object])?.is_none() {
            TRACES.delete(store, &[&row.id])?;
        }
    }
    Ok(())
}

/// Remove the index entries of revoked tokens, and the traces that were written while their app was purged. This reads all traces.
pub(crate) fn repair(store: &StoreClient) -> Result<(), ApiError> {
    TRACES.repair_indexes(store)?;
    for app in TRACES.select(store, |row| row.value.app)?.into_iter().into_set() {
        if find_app_by_id(store, &app)?.is_none() && trash::of_object(store, app.as_str())?.is_none() {
            remove_of_app(store, &app)?;
        }
    }
    Ok(())
}

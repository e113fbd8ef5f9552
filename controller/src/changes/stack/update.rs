//! Starts and cancels a stack update. `operations::stack_update` carries it out.

use api::objects::LATEST;
use api::stack_updates::{self, UPDATES};
use store_client::table::Row;
use types::stack_update::{NewStackUpdate, StackUpdate};
use types::{ApiError, Code};

use super::settings;
use crate::records::change::{By, Caller, Change};
use crate::records::ids::new_id;
use crate::records::state::Controller;

/// The author of the update of a window, and of its releases.
const WINDOW_AUTHOR: &str = "update window";

pub(crate) fn latest(controller: &Controller) -> Result<StackUpdate, ApiError> {
    stack_updates::latest(&controller.store)?.ok_or_else(|| ApiError::not_found("stack update", LATEST))
}

/// Add to a change that the record is replaced, unless it has changed since it was read as `row`.
pub(crate) fn put(change: Change, row: Option<&Row<StackUpdate>>, new: &StackUpdate) -> Change {
    let key = UPDATES.key(&[LATEST]);
    change.with(|txn| {
        let txn = match row {
            Some(row) => txn.if_unchanged(&key, row.revision),
            None => txn.if_absent(&key),
        };
        UPDATES.put_in(txn, &[LATEST], new)
    })
}

pub(crate) fn start(controller: &Controller, caller: &Caller, new: &NewStackUpdate) -> Result<StackUpdate, ApiError> {
    let id = new_id(&new.id)?;
    let (update, _) = controller.writer.commit(caller, || {
        let row = UPDATES.get(&controller.store, &[LATEST])?;
        match row.as_ref().map(|row| &row.value) {
            // A retry after a lost response.
            Some(known) if known.id == id => return Ok((Change::new(), known.clone())),
            Some(other) if other.ended_ms.is_none() => {
                let error = ApiError::new(Code::Conflict, format!("a stack update by {} is running", other.created_by));
                return Err(error.hint("`slipway stack` shows it, and `slipway stack update --cancel` ends it"));
            }
            _ => {}
        }
        let update = StackUpdate {
            id: id.clone(),
            created_by: caller.principal.name.clone(),
            allows_downtime: new.allows_downtime || stack_updates::settings(&controller.store)?.allows_downtime,
            began_ms: os::clock::wall().unix_millis(),
            suspect: row.as_ref().and_then(|row| row.value.suspect.clone()),
            ..StackUpdate::default()
        };
        Ok((put(Change::new(), row.as_ref(), &update), update))
    })?;
    Ok(update)
}

/// Start the update of a window that is due.
pub(crate) fn start_if_due(controller: &Controller) -> Result<(), ApiError> {
    let started = controller.writer.commit(By::Platform, || {
        let row = UPDATES.get(&controller.store, &[LATEST])?;
        let settings = stack_updates::settings(&controller.store)?;
        let now_ms = os::clock::wall().unix_millis();
        let is_due = settings::next_window(&controller.store, &settings)?.is_some_and(|due_ms| due_ms <= now_ms);
        if !is_due || row.as_ref().is_some_and(|row| row.value.ended_ms.is_none()) {
            return Ok((Change::new(), ()));
        }
        let update = StackUpdate {
            id: os::entropy::uuid(),
            created_by: WINDOW_AUTHOR.to_owned(),
            is_scheduled: true,
            allows_downtime: settings.allows_downtime,
            began_ms: now_ms,
            suspect: row.as_ref().and_then(|row| row.value.suspect.clone()),
            ..StackUpdate::default()
        };
        Ok((put(Change::new(), row.as_ref(), &update), ()))
    });
    started.map(drop)
}

pub(crate) fn cancel(controller: &Controller, caller: &Caller) -> Result<StackUpdate, ApiError> {
    let (update, _) = controller.writer.commit(caller, || {
        let row = UPDATES.get(&controller.store, &[LATEST])?.filter(|row| row.value.ended_ms.is_none());
        let row = row.ok_or_else(|| ApiError::new(Code::Conflict, "no stack update is running"))?;
        let mut update = StackUpdate { is_cancelled: true, ..row.value.clone() };
        update.error.get_or_insert_with(|| format!("{} has cancelled it", caller.principal.name));
        Ok((put(Change::new(), Some(&row), &update), update))
    })?;
    Ok(update)
}

//! Watches a restore of a datastore in place, which its members carry out, and withdraws one that has not begun in time.
//!
//! A request that stayed queued would replace the data whenever the datastore's host came back.

use std::time::Duration;

use api::cell::{HOSTS, PRESENCE};
use api::controller::DatastoreRestore;
use api::datastore::{STATE_ID, STATES};
use api::objects::DATASTORE_RESTORES;
use os::clock::WallTime;
use store_client::table::{Row, Table};
use types::app::App;
use types::datastore::{Action, ClusterState, Request, View};
use types::operation::Operation as Listed;
use types::{ApiError, AppId, Fault};

use super::runner::{Open, Operation, State};
use crate::records::change::{By, Change};
use crate::records::state::Controller;

const POLL: Duration = Duration::from_millis(500);

/// The time within which a member must begin. It covers the start of a member on a new directory.
const BEGIN_MAX: Duration = Duration::from_mins(10);

/// Add the record of a restore to the change that requests it from the members.
pub(crate) fn begin(change: Change, view: &View, request: Request, apps: &[AppId], by: &str) -> Change {
    let record = DatastoreRestore {
        apps: apps.to_vec(),
        request,
        created_by: by.to_owned(),
        deadline_ms: os::clock::wall().unix_millis() + BEGIN_MAX.as_secs() * 1_000,
    };
    change.with(|txn| DATASTORE_RESTORES.put_in(txn, &[view.wanted.app.as_str()], &record))
}

/// Refuse a restore that no member can take, because a host with the data is down.
pub(crate) fn check_reachable(controller: &Controller, view: &View) -> Result<(), ApiError> {
    let store = &controller.store;
    for host in view.wanted.seats.values().map(|slot| &slot.host).filter(|_| view.members.is_empty()) {
        if PRESENCE.get(store, &[host.as_str()])?.is_none() && HOSTS.get(store, &[host.as_str()])?.is_some() {
            let text =
                format!("{} was not restored, because its data is on {host}, which is unreachable", view.wanted.name);
            return Err(Fault::HostAbsent.error(text).hint(format!(
                "it continues with all of its data when {host} returns; if {host} is lost for good, \
                 `slipway host remove {host} --force` restores the latest backup on another host"
            )));
        }
    }
    Ok(())
}

/// The datastore, while it has not answered the request.
fn open(controller: &Controller, row: &Row<DatastoreRestore>) -> Result<Option<View>, ApiError> {
    Ok(api::datastore::view(&controller.store, &row.id)?.filter(|view| view.open_request() == Some(row.value.request)))
}

/// The state of a datastore whose members have not begun the request.
fn waiting(view: &View, request: Request) -> Option<&ClusterState> {
    view.state.as_ref().filter(|state| state.source.map(Action::Renew) != Some(request.action))
}

pub(super) struct Restore;

impl Operation for Restore {
    type Record = DatastoreRestore;

    const NAME: &'static str = "restore";
    const TABLE: Table<DatastoreRestore> = DATASTORE_RESTORES;

    fn state(_: &DatastoreRestore) -> State {
        State::Open
    }

    fn resume(_: &Controller, _: &Row<DatastoreRestore>) -> Result<Restore, ApiError> {
        Ok(Restore)
    }

    fn step(&mut self, controller: &Controller, row: &Row<DatastoreRestore>) -> Result<Duration, ApiError> {
        controller.writer.commit(By::Platform, || {
            let key = DATASTORE_RESTORES.key(&[&row.id]);
            if controller.store.get(&key)?.is_none_or(|now| now.revision != row.revision) {
                return Ok((Change::new(), ()));
            }
            let Some(view) = open(controller, row)? else {
                return Ok((Change::new().with(|txn| txn.delete(&key)), ()));
            };
            let lapse = match check_reachable(controller, &view) {
                Err(error) if error.fault() == Fault::HostAbsent => error,
                Err(error) => return Err(error),
                Ok(()) if os::clock::wall().unix_millis() < row.value.deadline_ms => return Ok((Change::new(), ())),
                Ok(()) => Fault::DatastoreNotReady.error("no member began the restore in time, so it was withdrawn"),
            };
            Ok((Restore::cancel(controller, row, lapse)?, ()))
        })?;
        Ok(POLL)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let mut found = Vec::new();
        for row in DATASTORE_RESTORES.list(&controller.store, &[])?.0 {
            let Some(view) = open(controller, &row)?.filter(|_| row.value.apps.contains(&app.id)) else { continue };
            let can_cancel = waiting(&view, row.value.request).is_some();
            let progress = if can_cancel { "waiting for a member" } else { "replacing its data" };
            let listed = Listed {
                id: row.id.clone(),
                summary: format!("restore of {} from its backups: {progress}", view.wanted.name),
                created_by: row.value.created_by.clone(),
                deadline: can_cancel.then(|| WallTime::from_unix_millis(row.value.deadline_ms).to_string()),
                can_cancel,
                ..Listed::default()
            };
            found.push((row, listed));
        }
        Ok(found)
    }

    /// Refuses the request in the members' place. A member that begins it writes the same row, so only one of the two succeeds.
    fn cancel(controller: &Controller, row: &Row<DatastoreRestore>, cause: ApiError) -> Result<Change, ApiError> {
        let request = row.value.request;
        let view = open(controller, row)?;
        let Some((view, state)) = view.as_ref().and_then(|view| Some((view, waiting(view, request)?))) else {
            return Ok(Change::new());
        };
        let state = ClusterState { answered: request.serial, refusal: Some(cause.message), ..state.clone() };
        let id = [row.id.as_str(), STATE_ID];
        Ok(Change::new()
            .with(|txn| STATES.put_in(txn.if_unchanged(&STATES.key(&id), view.state_revision), &id, &state)))
    }
}

//! Watches a restore of a datastore in place, which its members carry out, and withdraws one that has not begun in time.
//!
//! A request that stayed queued would replace the data whenever the datastore's host came back.

use std::time::Duration;

use api::cell::{HOSTS, PRESENCE};
use api::controller::DatastoreRestore;
use api::datastore::{STATE_ID, STATES};
use api::objects::{DATASTORE_RESTORES, RESOURCES};
use os::clock::WallTime;
use store_client::table::{Row, Table};
use types::app::App;
use types::datastore::{Action, ClusterState, Request, Source, View};
use types::operation::Operation as Listed;
use types::{ApiError, Fault};

use super::runner::{Open, Operation, State};
use crate::changes::datastores::slots;
use crate::records::change::{By, Change};
use crate::records::state::Controller;

const POLL: Duration = Duration::from_millis(500);

/// The time within which a member must begin. It covers the start of a member on a new directory.
const BEGIN_MAX: Duration = Duration::from_mins(10);

/// Add the record of a restore to the change that requests it from the members. Members whose directories are lost get empty ones.
pub(crate) fn begin(
    controller: &Controller,
    change: Change,
    view: &View,
    request: Request,
    by: &str,
) -> Result<Change, ApiError> {
    let writes = change.txn.len();
    let change = slots::accept_loss(&controller.store, view, change)?;
    let has_lost_nothing = change.txn.len() == writes;
    let id = [view.wanted.app.as_str()];
    let record = DatastoreRestore {
        apps: RESOURCES.get(&controller.store, &id)?.map(|row| row.value.apps).unwrap_or_default(),
        request,
        created_by: by.to_owned(),
        deadline_ms: has_lost_nothing.then(|| os::clock::wall().unix_millis() + BEGIN_MAX.as_secs() * 1_000),
    };
    Ok(change.with(|txn| DATASTORE_RESTORES.put_in(txn, &id, &record)))
}

/// Give a record to a restore that a controller of 103bc085 has requested.
pub(crate) fn adopt(controller: &Controller, view: &View) -> Result<(), ApiError> {
    let is_restore = |request: &Request| matches!(request.action, Action::Renew(Source::Backup(_)));
    let Some(request) = view.open_request().filter(is_restore) else { return Ok(()) };
    let adopted = controller.writer.commit(By::Platform, || {
        let is_known = DATASTORE_RESTORES.get(&controller.store, &[view.wanted.app.as_str()])?.is_some();
        let now = api::datastore::view(&controller.store, view.wanted.app.as_str())?;
        match now.filter(|now| !is_known && now.open_request() == Some(request)) {
            Some(now) => Ok((begin(controller, Change::new(), &now, request, "")?, ())),
            None => Ok((Change::new(), ())),
        }
    });
    adopted.map(drop)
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
                 `slipway host remove {host} --force` gives that data up, and the latest backup, if there is one, is restored elsewhere"
            )));
        }
    }
    Ok(())
}

/// The datastore, while it has not answered the request.
fn open(controller: &Controller, row: &Row<DatastoreRestore>) -> Result<Option<View>, ApiError> {
    Ok(api::datastore::view(&controller.store, &row.id)?.filter(|view| view.open_request() == Some(row.value.request)))
}

/// The state of a datastore whose restore can still be withdrawn, because its members have not begun it.
fn waiting<'a>(view: &'a View, record: &DatastoreRestore) -> Option<&'a ClusterState> {
    record.deadline_ms?;
    view.state.as_ref().filter(|state| state.source.map(Action::Renew) != Some(record.request.action))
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
                Ok(()) if row.value.deadline_ms.is_none_or(|ms| os::clock::wall().unix_millis() < ms) => {
                    return Ok((Change::new(), ()));
                }
                Ok(()) => Fault::DatastoreNotReady.error("no member began the restore in time, so it was withdrawn"),
            };
            Ok((Restore::cancel(controller, row, lapse)?, ()))
        })?;
        Ok(POLL)
    }

    fn of_app(controller: &Controller, app: &App) -> Result<Open<Self>, ApiError> {
        let mut found = Vec::new();
        for row in DATASTORE_RESTORES.scan(&controller.store) {
            let row = row?;
            let Some(view) = open(controller, &row)?.filter(|_| row.value.apps.contains(&app.id)) else { continue };
            let can_cancel = waiting(&view, &row.value).is_some();
            let progress = if can_cancel { "waiting for a member" } else { "replacing its data" };
            let listed = Listed {
                id: row.id.clone(),
                summary: format!("restore of {} from its backups: {progress}", view.wanted.name),
                created_by: row.value.created_by.clone(),
                deadline: row
                    .value
                    .deadline_ms
                    .filter(|_| can_cancel)
                    .map(|ms| WallTime::from_unix_millis(ms).to_string()),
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
        let Some((view, state)) = view.as_ref().and_then(|view| Some((view, waiting(view, &row.value)?))) else {
            return Ok(Change::new());
        };
        let state = ClusterState { answered: request.serial, refusal: Some(cause.message), ..state.clone() };
        let id = [row.id.as_str(), STATE_ID];
        Ok(Change::new()
            .with(|txn| STATES.put_in(txn.if_unchanged(&STATES.key(&id), view.state_revision), &id, &state)))
    }
}

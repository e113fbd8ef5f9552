//! Host timeouts: the time for which a host may be silent before its jobs are replaced. The scheduler reads them from the cell.

use api::cell::{CLUSTER, HOST_TIMEOUTS};
use api::controller::{self as endpoints, EffectiveHostTimeouts, NewHostTimeout, Restored};
use store_client::StoreClient;
use types::app::App;
use types::host::{HOST_TIMEOUT_S, HOST_TIMEOUT_S_MAX, HostTimeouts};
use types::{ApiError, ProcessType};

use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::jobs::known_type;
use crate::records::state::Controller;

/// Overrides per app. Those of process types that later releases have dropped stay until they are unset.
const OVERRIDES_MAX: usize = 100;

fn id(app: Option<&App>) -> [&str; 1] {
    [app.map_or(CLUSTER, |app| app.id.as_str())]
}

fn stored(store: &StoreClient, app: Option<&App>) -> Result<HostTimeouts, ApiError> {
    Ok(HOST_TIMEOUTS.get(store, &id(app))?.map(|row| row.value).unwrap_or_default())
}

pub(crate) fn effective(store: &StoreClient, app: Option<&App>) -> Result<EffectiveHostTimeouts, ApiError> {
    let cluster_s = stored(store, None)?.timeout_s.unwrap_or(HOST_TIMEOUT_S);
    let HostTimeouts { timeout_s, processes } =
        if app.is_some() { stored(store, app)? } else { HostTimeouts::default() };
    Ok(EffectiveHostTimeouts { cluster_s, timeout_s, processes })
}

pub(crate) fn set(
    controller: &Controller,
    caller: &Caller,
    app: Option<&App>,
    new: &NewHostTimeout,
) -> Result<EffectiveHostTimeouts, ApiError> {
    controller.writer.commit(caller, || {
        let mut timeouts = stored(&controller.store, app)?;
        match (&new.process_type, new.timeout_s) {
            (None, timeout_s) => timeouts.timeout_s = timeout_s,
            (Some(kind), None) if timeouts.processes.contains_key(kind) => drop(timeouts.processes.remove(kind)),
            (Some(kind), timeout_s) => {
                check_type(controller, app, kind)?;
                timeouts.processes.extend(timeout_s.map(|timeout_s| (kind.clone(), timeout_s)));
            }
        }
        Ok((put(app, &timeouts)?.compared(&stored(&controller.store, app)?, &timeouts), ()))
    })?;
    effective(&controller.store, app)
}

fn check_type(controller: &Controller, app: Option<&App>, kind: &ProcessType) -> Result<(), ApiError> {
    let app = app.filter(|app| app.datastore().is_none());
    let app = app.ok_or_else(|| ApiError::invalid("process_type", "can be given only for an app"))?;
    known_type(&controller.release_of(app, endpoints::CURRENT)?.value, kind.as_str()).map(drop)
}

/// Validate and store the timeouts of an app, or of the cluster.
fn put(app: Option<&App>, timeouts: &HostTimeouts) -> Result<Change, ApiError> {
    let mut all = timeouts.timeout_s.iter().chain(timeouts.processes.values());
    if !all.all(|timeout_s| (HOST_TIMEOUT_S..=HOST_TIMEOUT_S_MAX).contains(timeout_s)) {
        let why = format!("must be from {HOST_TIMEOUT_S} to {HOST_TIMEOUT_S_MAX} seconds");
        return Err(ApiError::invalid("timeout_s", &why));
    }
    let most = if app.is_some() { OVERRIDES_MAX } else { 0 };
    if timeouts.processes.len() > most {
        return Err(ApiError::invalid("process_type", &format!("would make more than {most} overrides")));
    }
    let id = id(app);
    let change = Change::new().with(|txn| match *timeouts == HostTimeouts::default() {
        true => txn.delete(&HOST_TIMEOUTS.key(&id)),
        false => HOST_TIMEOUTS.put_in(txn, &id, timeouts),
    });
    let object = app.map_or("cluster", |app| app.id.as_str());
    Ok(change.tell(app.map(|app| &app.id), "host_timeout", object, json(timeouts)))
}

/// Restore timeouts, unless others are set.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    app: Option<&App>,
    timeouts: &HostTimeouts,
) -> Result<Restored, ApiError> {
    let step = || match HOST_TIMEOUTS.get(&controller.store, &id(app))? {
        None => Ok((put(app, timeouts)?, Restored::default())),
        Some(row) => {
            let owner = app.map_or("the cluster", |app| app.name.as_str());
            let warning = format!("the host timeout of {owner} was not restored: another one is set");
            Ok((Change::new(), Restored { warning: (row.value != *timeouts).then_some(warning) }))
        }
    };
    Ok(controller.writer.commit(caller, step)?.0)
}

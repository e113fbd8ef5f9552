//! Stores alert destinations.

use api::alerts::{DESTINATIONS, DestinationRecord};
use api::controller::Restored;
use api::indexes::DESTINATIONS_BY_ID;
use serde_json::json;
use types::secret::HIDDEN;
use types::{ApiError, AppId, Code};

use crate::limits::{APP_ALERT_DESTINATIONS_MAX, CLUSTER_ALERT_DESTINATIONS_MAX};
use crate::records::change::Caller;
use crate::records::change::Change;
use crate::records::ids::new_id;
use crate::records::index;
use crate::records::lookup::{find_app_by_id, no_such_app};
use crate::records::secrets;
use crate::records::state::Controller;

pub(crate) const KIND: &str = "alert destination";

/// The destination with that id, whoever has it.
pub(crate) fn with_id(
    controller: &Controller,
    id: &str,
) -> Result<Option<store_client::table::Row<DestinationRecord>>, ApiError> {
    Ok(index::rows(&controller.store, &DESTINATIONS, &DESTINATIONS_BY_ID, id)?.pop())
}

pub(crate) fn check_count(controller: &Controller, app: Option<&AppId>) -> Result<(), ApiError> {
    let (owner, limit) = match app {
        Some(_) => ("an app", APP_ALERT_DESTINATIONS_MAX),
        None => ("the cluster", CLUSTER_ALERT_DESTINATIONS_MAX),
    };
    if DESTINATIONS.count(&controller.store, &[app.map_or("cluster", AppId::as_str)])? < limit {
        return Ok(());
    }
    let error = ApiError::new(Code::OverLimit, format!("{owner} can have {limit} alert destinations"));
    Err(error.hint("remove one with `slipway alert remove ID`"))
}

/// The change that stores a destination, sealed.
pub(crate) fn add(controller: &Controller, mut record: DestinationRecord) -> Result<Change, ApiError> {
    secrets::seal_texts(controller, &record.owner(), record.secrets())?;
    let change = Change::new().with(|txn| DESTINATIONS.put_in(txn, &[&record.key()], &record));
    Ok(with_event(change, "alert_destination", &record))
}

/// Every reader of an app sees its events, so they have no recipients and no user name.
pub(crate) fn with_event(change: Change, object_type: &str, record: &DestinationRecord) -> Change {
    let data = json!({ "id": record.id, "kind": record.settings.kind, "address": record.address });
    change.tell(record.app.as_ref(), object_type, &record.id, data.to_string())
}

/// Restore a destination of a backup, unless it exists.
pub(crate) fn restore(
    controller: &Controller,
    caller: &Caller,
    record: &DestinationRecord,
) -> Result<Restored, ApiError> {
    let mut record = DestinationRecord { id: new_id(&record.id)?, ..record.clone() };
    let id = record.id.clone();
    let left_out = |why: &str| Restored { warning: Some(format!("{KIND} {id} was not restored: {why}")) };
    if record.secrets().any(|text| text == HIDDEN) {
        return Ok(left_out("the key that sealed its secrets was lost"));
    }
    record.address = record.check()?.address.to_owned();
    let build = || {
        if with_id(controller, &id)?.is_some() {
            return Ok((Change::new(), Restored::default()));
        }
        if let Some(app) = &record.app {
            find_app_by_id(&controller.store, app)?.ok_or_else(|| no_such_app(app.as_str()))?;
        }
        match check_count(controller, record.app.as_ref()) {
            Err(error) if error.code == Code::OverLimit => Ok((Change::new(), left_out(&error.message))),
            Err(error) => Err(error),
            Ok(()) => Ok((add(controller, record.clone())?, Restored::default())),
        }
    };
    Ok(controller.writer.commit(caller, build)?.0)
}

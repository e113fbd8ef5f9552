//! Alert destinations. The host that evaluates conditions delivers to them and records the results.

use api::alerts::{
    self, AlertDelivery, AlertDestination, AlertKind, DESTINATIONS, DeliveryState, DeliveryStatus, DestinationRecord,
    NewAlertDestination, QUEUE, SIGNING_SECRET_PREFIX, STATES, TESTS,
};
use api::keyring::Confidential;
use data_encoding::BASE64;
use rpc_server::serve::Call;
use types::ApiError;
use types::access::Role;
use types::app::App;

use crate::changes::cluster::alerts::{KIND, add, check_count, with_event, with_id};
use crate::records::change::{Change, now_text};
use crate::records::ids::{id_taken, new_id};
use crate::records::lookup::find_app_by_id;
use crate::records::state::Controller;
use crate::records::{permissions, secrets};

/// A destination with its app.
struct Found {
    record: DestinationRecord,
    app: Option<App>,
}

/// The destinations that the caller administers and that `is_selected`, oldest first. Those of deleted apps are left out.
fn managed(
    controller: &Controller,
    call: &Call,
    is_selected: impl Fn(&DestinationRecord) -> bool,
) -> Result<Vec<Found>, ApiError> {
    let grant = &call.by().grant;
    let mut rows = Vec::new();
    match permissions::visible_apps(controller, call.by())?.filter(|_| !grant.apps.is_empty()) {
        Some(apps) => {
            for app in apps {
                rows.extend(DESTINATIONS.list(&controller.store, &[app.as_str()])?.0);
            }
        }
        None => rows = DESTINATIONS.select(&controller.store, Some)?,
    }
    rows.sort_by_key(|row| row.created);
    let mut found = Vec::new();
    for record in rows.into_iter().map(|row| row.value).filter(is_selected) {
        let app = record.app.as_ref().map(|id| find_app_by_id(&controller.store, id)).transpose()?.flatten();
        let app = app.map(|row| row.value);
        let is_orphan = app.is_none() && record.app.is_some();
        if !is_orphan && permissions::may(grant, Role::AppAdmin, app.as_ref().into()) {
            found.push(Found { record, app });
        }
    }
    Ok(found)
}

/// The destination whose id begins with the call's parameter.
fn find(controller: &Controller, call: &Call) -> Result<Found, ApiError> {
    let id = call.param(0);
    let mut found = managed(controller, call, |record| !id.is_empty() && record.id.starts_with(id))?;
    if found.len() > 1 {
        return Err(ApiError::invalid("id", "matches several alert destinations").hint("give more of the id"));
    }
    found.pop().ok_or_else(|| ApiError::not_found(KIND, id).hint("`slipway alert list` shows the ids"))
}

fn state(controller: &Controller, record: &DestinationRecord) -> Result<DeliveryState, ApiError> {
    Ok(STATES.get(&controller.store, &[&record.key()])?.map(|row| row.value).unwrap_or_default())
}

fn shown(controller: &Controller, Found { record, app }: Found) -> Result<AlertDestination, ApiError> {
    let state = state(controller, &record)?;
    Ok(AlertDestination {
        id: record.id,
        app: record.app,
        app_name: app.map(|app| app.name),
        address: record.address,
        settings: record.settings,
        signing_secret: None,
        created_at: record.created_at,
        queued: state.queued,
        dropped: state.dropped,
        failure: state.failure,
        last: state.recent.into_iter().next(),
    })
}

/// The app of this name or id, if the caller administers it.
fn own_app(controller: &Controller, call: &Call, name: &str) -> Result<App, ApiError> {
    let app = controller.app(name)?.value;
    permissions::check(call.by(), Role::AppAdmin, &app, name)?;
    Ok(app)
}

/// `GET /alert-destinations`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<AlertDestination>, ApiError> {
    let app = call.query("app").map(|name| own_app(controller, call, name)).transpose()?.map(|app| app.id);
    let found = managed(controller, call, |record| app.is_none() || record.app == app)?;
    found.into_iter().map(|found| shown(controller, found)).collect()
}

/// `POST /alert-destinations`
pub(crate) fn create(
    controller: &Controller,
    call: &Call,
    new: &NewAlertDestination,
) -> Result<AlertDestination, ApiError> {
    let id = new_id(&new.id)?;
    let (found, _) = controller.writer.commit(call, || {
        let app = if new.app.is_empty() {
            permissions::need_cluster_admin(call.by(), "an alert destination of the cluster")
                .map_err(|error| error.hint("add --app NAME for a destination of one app"))?;
            None
        } else {
            Some(own_app(controller, call, &new.app)?)
        };
        let mut record = DestinationRecord {
            id: id.clone(),
            app: app.as_ref().map(|app| app.id.clone()),
            address: String::new(),
            settings: new.settings.clone(),
            url: new.url.clone(),
            password: new.password.clone(),
            signing_secret: signing_secret(new.settings.kind),
            created_at: now_text(),
        };
        record.address = record.check()?.address.to_owned();
        let Some(row) = with_id(controller, &id)? else {
            check_count(controller, record.app.as_ref())?;
            return Ok((add(controller, record.clone())?, Found { record, app }));
        };
        // A retry after a lost response.
        let known = opened(controller, row.value)?;
        let signing_secret = known.signing_secret.clone();
        if known != (DestinationRecord { signing_secret, created_at: known.created_at.clone(), ..record }) {
            return Err(id_taken(KIND, &id));
        }
        Ok((Change::new(), Found { record: known, app }))
    })?;
    let signing_secret = Some(found.record.signing_secret.clone()).filter(|secret| !secret.0.is_empty());
    Ok(AlertDestination { signing_secret, ..shown(controller, found)? })
}

fn signing_secret(kind: AlertKind) -> Confidential {
    if kind != AlertKind::Webhook {
        return Confidential::default();
    }
    let mut key = [0; 32];
    os::entropy::fill(&mut key);
    Confidential(format!("{SIGNING_SECRET_PREFIX}{}", BASE64.encode(&key)))
}

/// `DELETE /alert-destinations/:destination`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<AlertDestination, ApiError> {
    let build = || {
        let found = find(controller, call)?;
        let change = Change::new().with(|txn| alerts::delete(txn, &found.record));
        Ok((with_event(change, "alert_destination_deletion", &found.record), shown(controller, found)?))
    };
    Ok(controller.writer.commit(call, build)?.0)
}

/// `POST /alert-destinations/:destination/test`
pub(crate) fn test(controller: &Controller, call: &Call) -> Result<AlertDelivery, ApiError> {
    let build = || {
        let Found { record, app } = find(controller, call)?;
        if let Some(waiting) = TESTS.get(&controller.store, &[&record.key()])? {
            return Ok((Change::new(), waiting.value));
        }
        let owner = app.map_or_else(|| "the cluster".to_owned(), |app| format!("app {}", app.name));
        let test = AlertDelivery {
            id: os::entropy::uuid().replace('-', ""),
            event: "test".to_owned(),
            title: format!("Test alert for {owner}"),
            status: DeliveryStatus::Queued,
            attempts: 0,
            at_ms: os::clock::wall().unix_millis(),
            error: None,
        };
        let change = Change::new().with(|txn| TESTS.put_in(txn, &[&record.key()], &test));
        Ok((with_event(change, "alert_test", &record), test))
    };
    Ok(controller.writer.commit(call, build)?.0)
}

/// `GET /alert-destinations/:destination/deliveries`
pub(crate) fn deliveries(controller: &Controller, call: &Call) -> Result<Vec<AlertDelivery>, ApiError> {
    let key = find(controller, call)?.record.key();
    let (queue, revision) = QUEUE.list(&controller.store, &[&key])?;
    // At one revision, so that a delivery that ends meanwhile is listed once.
    let store = controller.store.clone().at(revision);
    let state = STATES.get(&store, &[&key])?.map(|row| row.value).unwrap_or_default();
    let mut queued: Vec<_> = queue.iter().map(|row| row.value.delivery(DeliveryStatus::Queued)).collect();
    if let Some(first) = queued.first_mut().filter(|_| state.attempts > 0) {
        first.attempts = state.attempts;
        first.error = state.failure.map(|failure| failure.error);
    }
    let test = TESTS.get(&store, &[&key])?.map(|row| row.value);
    Ok(test.into_iter().chain(queued.into_iter().rev()).chain(state.recent).collect())
}

/// A destination with its secrets in plaintext, as backups have it.
pub(crate) fn opened(controller: &Controller, mut record: DestinationRecord) -> Result<DestinationRecord, ApiError> {
    secrets::open_texts(controller, &record.owner(), record.secrets())?;
    Ok(record)
}

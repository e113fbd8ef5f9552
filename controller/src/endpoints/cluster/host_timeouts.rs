//! Endpoints for the host timeouts of the cluster, of apps and of datastores.

use api::cell::{CLUSTER, HOST_TIMEOUTS};
use api::controller::{self as endpoints, BackupObject};
use rpc_server::serve::{Call, Service};
use store_client::StoreClient;
use types::ApiError;
use types::access::Role;
use types::app::App;

use crate::changes::cluster::host_timeouts::{effective, set};
use crate::changes::resources;
use crate::records::change::Caller;
use crate::records::resources::datastores;
use crate::records::state::Controller;

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::HOST_TIMEOUT, |c, _, ()| effective(&c.store, None))
        .on(&endpoints::HOST_TIMEOUT_SET, |c, call, new| set(c, &Caller::of(call), None, &new))
        .on(&endpoints::APP_HOST_TIMEOUT, |c, call, ()| effective(&c.store, Some(&c.app(call.param(0))?.value)))
        .on(&endpoints::APP_HOST_TIMEOUT_SET, |c, call, new| {
            let app = c.app(call.param(0))?.value;
            datastores::refuse(&app, "host-timeout show --resource NAME")?;
            set(c, &Caller::of(call), Some(&app), &new)
        })
        .on(&endpoints::DATASTORE_HOST_TIMEOUT, |c, call, ()| {
            effective(&c.store, Some(&datastore(c, call, Role::AppRead)?))
        })
        .on(&endpoints::DATASTORE_HOST_TIMEOUT_SET, |c, call, new| {
            set(c, &Caller::of(call), Some(&datastore(c, call, Role::AppAdmin)?), &new)
        })
}

/// The app of the datastore that the path names.
fn datastore(controller: &Controller, call: &Call, role: Role) -> Result<App, ApiError> {
    let wanted = datastores::view(controller, resources::allowed(controller, call, role)?.id.as_str())?.wanted;
    if !wanted.replicates() {
        let error =
            ApiError::invalid("resource", "has one member, which has no failover and always waits for its host");
        return Err(error.hint(format!("`slipway {} set plan=standard` adds standbys", wanted.kind.engine().command)));
    }
    Ok(datastores::running(controller, &wanted.app)?.0)
}

/// The timeouts of the cluster and of `apps`, for a backup.
pub(crate) fn backup(store: &StoreClient, apps: &[App]) -> Result<Vec<BackupObject>, ApiError> {
    let rows = HOST_TIMEOUTS.select(store, Some)?.into_iter();
    let objects = rows.filter_map(|row| {
        let app = apps.iter().find(|app| app.id.as_str() == row.id).map(|app| app.id.clone());
        (app.is_some() || row.id == CLUSTER).then_some(BackupObject::HostTimeouts { app, timeouts: row.value })
    });
    Ok(objects.collect())
}

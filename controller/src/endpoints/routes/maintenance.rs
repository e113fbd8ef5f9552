//! The endpoint that switches maintenance mode for all routes of an app.

use api::controller::MaintenanceMode;
use api::objects::ROUTES;
use rpc_server::serve::Call;
use types::app::App;
use types::route::Route;
use types::{ApiError, Fault};

use crate::limits::{MAINTENANCE_BYTES_MAX, MAINTENANCE_ROUTES_MAX};
use crate::records::change::Caller;
use crate::records::change::{Change, json, now_text};
use crate::records::routes;
use crate::records::state::Controller;

/// `PUT /apps/:app/maintenance`. It takes one transaction, unless the app's routes exceed the size of one.
pub(crate) fn set(controller: &Controller, call: &Call, mode: MaintenanceMode) -> Result<Vec<Route>, ApiError> {
    loop {
        let (is_done, _) = controller.writer.commit(call, || {
            let app = controller.app(call.param(0))?.value;
            let mut pending = routes::of_app(&controller.store, &app)?;
            if pending.is_empty() {
                return Err(Fault::RouteNotFound.error(format!("{} has no route", app.name)));
            }
            pending.retain(|route| route.policy.maintenance != mode.enabled);
            for route in &mut pending {
                crate::changes::routes::check_any_host(&Caller::of(call), route)?;
                route.policy.maintenance = mode.enabled;
                route.policy.check(route.kind)?;
                route.updated_at = Some(now_text());
            }
            let (change, written) = write(&app, mode, &pending);
            Ok((change, written == pending.len()))
        })?;
        if is_done {
            return super::list(controller, call);
        }
    }
}

/// Write as many routes as fit into one transaction. Returns their number.
fn write(app: &App, mode: MaintenanceMode, routes: &[Route]) -> (Change, usize) {
    let mut change = Change::new();
    let mut count = 0;
    let mut bytes = 0;
    for route in routes.iter().take(MAINTENANCE_ROUTES_MAX) {
        bytes += json(route).len();
        if count > 0 && bytes > MAINTENANCE_BYTES_MAX {
            break;
        }
        change = change.with(|txn| ROUTES.put_in(txn, &[route.id.as_str()], route));
        count += 1;
    }
    if count == 0 {
        return (change, 0);
    }
    // An event for each route doubles the transaction. A single transaction matters more than those events.
    if count <= MAINTENANCE_ROUTES_MAX / 2 && bytes <= MAINTENANCE_BYTES_MAX / 3 {
        change = routes.iter().fold(change, |change, route| routes::announce(change, app, route));
    }
    (
        change.compared(&!mode.enabled, &mode.enabled).tell(
            Some(&app.id),
            "app_maintenance",
            app.id.as_str(),
            json(&mode),
        ),
        count,
    )
}

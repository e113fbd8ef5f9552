//! The endpoint that collects an app's garbage on request.

use api::controller::Collected;
use rpc_server::serve::Call;
use types::ApiError;

use crate::changes::garbage;
use crate::records::change::{Change, json};
use crate::records::cluster::retention;
use crate::records::deployments;
use crate::records::releases;
use crate::records::state::Controller;

/// `POST /apps/:app/gc`: collect one app's garbage immediately.
pub(crate) fn collect(controller: &Controller, call: &Call) -> Result<Collected, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let (deployments, kept) = (deployments::of_app(controller, &app)?, retention::of_cluster(&controller.store)?);
    let artifacts = releases::artifacts(&controller.store, &app.id)?;
    let deleted_releases = garbage::trim_app(controller, call.into(), &app.id, &deployments, &kept)?;
    let collected = Collected { app: app.id, deleted_releases };
    let news = serde_json::json!({
        "app_garbage_collection": { "app_id": collected.app, "deleted_releases": collected.deleted_releases },
        "error": "",
    });
    controller.writer.commit(call, || {
        let id = collected.app.as_str();
        Ok((Change::new().tell(Some(&collected.app), "app_garbage_collection", id, json(&news)), ()))
    })?;
    garbage::artifacts::mark(controller, &artifacts)?;
    Ok(collected)
}

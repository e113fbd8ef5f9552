//! Expanded formations, which include the objects that they refer to: a single one, those of all apps, or a stream of changes.

use api::objects::{FORMATIONS, SCALES};
use rpc_server::serve::{Call, Exchange};
use serde_json::{Value, json};
use types::access::Role;
use types::app::{App, Formation, Release};
use types::{ApiError, AppId, Code};

use crate::endpoints::events::feeds::{self, Feed, Rows};
use crate::endpoints::releases::none_yet;
use crate::records::change::now_text;
use crate::records::flynn::{self, Listener};
use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::releases::without_secrets;
use crate::records::secrets;
use crate::records::state::Controller;

/// `release` as its reader may see it.
fn expand(
    controller: &Controller,
    listener: Listener,
    app: &App,
    release: &Release,
    formation: &Formation,
) -> Result<Value, ApiError> {
    let mut told = flynn::formation(app, formation, release);
    told["app"] = json!(app);
    told["release"] = flynn::release(release, listener);
    told["artifacts"] =
        controller.artifacts(release)?.iter().map(|one| flynn::artifact(&[app.id.clone()].into(), one)).collect();
    told["deleted"] = false.into();
    if let Some(scale) = SCALES.get(&controller.store, &[app.id.as_str(), release.id.as_str()])? {
        told["pending_scale_request"] = json!(scale.value);
    }
    Ok(told)
}

/// `GET /apps/:app/formations/:release?expand=true`
pub(crate) fn one(
    controller: &Controller,
    call: &Call,
    exchange: &mut Exchange<'_>,
    listener: Listener,
) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let release = controller.release_of(&app, call.param(1))?.value;
    let Some(row) = controller.formation(&app, &release)? else {
        none_yet(exchange);
        return Ok(());
    };
    let release = secrets::shown(controller, call, &app, release)?;
    exchange.json(200, &expand(controller, listener, &app, &release, &row.value)?)
}

/// The formation of that row, if the caller may see its app. A deleted one is reported by its ids.
fn of_row(controller: &Controller, call: &Call, listener: Listener, id: &str) -> Result<Option<Value>, ApiError> {
    let Some((app_id, release_id)) = id.split_once('/') else { return Ok(None) };
    let app = match AppId::parse(app_id) {
        Ok(id) => find_app_by_id(&controller.store, &id)?.map(|row| row.value),
        Err(_) => None,
    };
    if !permissions::may(&call.by().grant, Role::AppRead, app.as_ref().into()) {
        return Ok(None);
    }
    let release = match controller.release(release_id) {
        Ok(row) => Some(without_secrets(&row.value)),
        Err(error) if error.code == Code::NotFound => None,
        Err(error) => return Err(error),
    };
    let formation = FORMATIONS.get(&controller.store, &[app_id, release_id])?;
    if let (Some(app), Some(release), Some(formation)) = (&app, &release, formation) {
        return expand(controller, listener, app, release, &formation.value).map(Some);
    }
    let app = app.map_or_else(|| json!({ "id": app_id }), |app| json!(app));
    let release = release.map_or_else(|| json!({ "id": release_id }), |release| flynn::release(&release, listener));
    Ok(Some(json!({ "app": app, "release": release, "deleted": true, "updated_at": now_text() })))
}

/// `GET /formations`
pub(crate) fn all(
    controller: &Controller,
    call: &Call,
    exchange: &mut Exchange<'_>,
    listener: Listener,
) -> Result<(), ApiError> {
    let store = &controller.store;
    if feeds::is_wanted(call) {
        // The counts may be reached without a change of the formation itself.
        let feed = Feed::new().follow(store, &FORMATIONS, Rows::All)?.follow(store, &SCALES, Rows::Changed)?;
        return feeds::stream(controller, call, exchange, &feed, |ids| {
            ids.iter().filter_map(|id| of_row(controller, call, listener, id).transpose()).collect()
        });
    }
    let mut rows = FORMATIONS.select(store, Some)?;
    if call.flag("active") {
        rows.retain(|row| row.value.processes.values().any(|count| *count > 0));
    }
    let mut all = Vec::new();
    for row in rows {
        // One may go while others are read.
        all.extend(of_row(controller, call, listener, &row.id)?.filter(|told| told["deleted"] == false));
    }
    exchange.json(200, &all)
}

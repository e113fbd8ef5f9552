//! Releases: immutable, numbered within their app.

pub(crate) mod builds;
pub(crate) mod history;
pub(crate) mod plans;
pub(crate) mod promotion;
pub(crate) mod stack;

use api::controller::{Deleted, NewRelease, ReleaseChoice};
use api::objects::APP_RELEASES;
use api::releases::Reader;
use rpc_server::serve::{Call, Exchange};
use types::access::Role;
use types::app::Release;
use types::{ApiError, Code};

use crate::changes::deployments::queue::{self, Queue};
use crate::changes::{self, garbage};
use crate::records::change::Caller;
use crate::records::change::Change;
use crate::records::lookup::{deployment_under_way, find_app_by_id};
use crate::records::state::Controller;
use crate::records::{permissions, releases, secrets};

/// Those of all apps that the caller may see. Lists have the names of variables: who needs their values asks for one release.
pub(crate) fn all<'a>(
    controller: &'a Controller,
    call: &Call,
) -> Result<impl Iterator<Item = Result<Release, ApiError>> + use<'a>, ApiError> {
    let store = &controller.store;
    let mut numbers = Vec::new();
    for app in permissions::apps_of(store, &call.by().grant, |app| Some(app.id))? {
        // A number is written with its release.
        numbers.extend(APP_RELEASES.list(store, &[app.as_str()])?.0.into_iter().map(|row| (row.created, row.value)));
    }
    numbers.sort();
    let mut reader = Reader::new(store);
    let found = numbers.into_iter().rev().filter_map(move |(_, id)| reader.get(id.as_str()).transpose());
    Ok(found.map(|row| Ok(releases::without_secrets(&row?.value))))
}

/// `GET /releases/:release`
pub(crate) fn one(controller: &Controller, call: &Call) -> Result<Release, ApiError> {
    let release = controller.release(call.param(0))?.value;
    let app = find_app_by_id(&controller.store, &release.app_id)?.map(|row| row.value);
    let app = app.filter(|app| call.by().grant.allows(Role::AppRead, app));
    let app = app.ok_or_else(|| ApiError::not_found("release", call.param(0)))?;
    secrets::shown(controller, call, &app, release)
}

/// `GET /apps/:app/releases`
pub(crate) fn list<'a>(
    controller: &'a Controller,
    call: &Call,
) -> Result<impl Iterator<Item = Result<Release, ApiError>> + use<'a>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    Ok(releases::of_app(&controller.store, &app).map(|release| Ok(releases::without_secrets(&release?))))
}

/// Flynn's clients know "there is none yet" by a bare 404 alone.
pub(crate) fn none_yet(exchange: &mut Exchange<'_>) {
    exchange.whole(404, "text/plain", b"");
}

/// `GET /apps/:app/release`
pub(crate) fn current(controller: &Controller, call: &Call) -> Result<Option<Release>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let queue = if call.flag("coming") { Some(queue::of(controller, &app)?) } else { None };
    let Some(id) = queue.as_ref().and_then(Queue::coming).or(app.release.as_ref()) else { return Ok(None) };
    Ok(Some(secrets::shown(controller, call, &app, controller.release(id.as_str())?.value)?))
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (release, _) = controller.writer.commit(call, || {
        let app = controller.app(call.param(0))?.value;
        let release = unused(controller, &app, call.param(1))?;
        Ok((changes::releases::remove(Change::new(), &app, &release), release))
    })?;
    garbage::remove_bases(controller, &release.app_id)?;
    garbage::artifacts::mark(controller, &release.artifacts)?;
    Ok(Deleted { id: release.id.to_string(), releases: 1, ..Deleted::default() })
}

/// A release that can be deleted.
pub(crate) fn unused(controller: &Controller, app: &types::app::App, id: &str) -> Result<Release, ApiError> {
    let release = controller.release_of(app, id)?.value;
    let in_use = |why: &str| Err(ApiError::new(Code::Conflict, format!("release v{} is {why}", release.version)));
    if app.release.as_ref() == Some(&release.id) {
        return in_use("current");
    }
    if let Some(first) = queue::of(controller, app)?.first() {
        return Err(deployment_under_way(app, first));
    }
    let formation = controller.formation(app, &release)?;
    if formation.is_some_and(|row| row.value.processes.values().any(|count| *count > 0)) {
        return in_use("scaled: scale it to zero first");
    }
    Ok(release)
}

/// `POST /releases`
pub(crate) fn create(controller: &Controller, call: &Call, new: &NewRelease) -> Result<Release, ApiError> {
    let (app, release) = changes::releases::new::create(controller, &Caller::of(call), new)?;
    secrets::shown(controller, call, &app, release)
}

/// `PUT /apps/:app/release`
pub(crate) fn choose(controller: &Controller, call: &Call, choice: &ReleaseChoice) -> Result<Release, ApiError> {
    let (app, release) = changes::releases::choice::choose(controller, &Caller::of(call), call.param(0), &choice.id)?;
    secrets::shown(controller, call, &app, release)
}

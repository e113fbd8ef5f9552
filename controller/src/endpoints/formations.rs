//! Endpoints that read, set and scale formations.

pub(crate) mod expanded;
pub(crate) mod schedulers;

use api::controller::{Deleted, NewFormation, NewScale, ScaleRequest, ScaleState};
use api::objects::{ACTIVE_DEPLOYMENTS, FORMATIONS, SCALES};
use rpc_server::serve::{Call, Exchange};
use stdx::IntoTree as _;
use types::ApiError;
use types::app::Formation;

use crate::changes::formations;
use crate::changes::previews::sleep::need_awake;
use crate::endpoints::releases::none_yet;
use crate::records::change::Caller;
use crate::records::change::{Change, json, now_text};
use crate::records::formations::Counts;
use crate::records::lookup::deployment_under_way;
use crate::records::state::Controller;
use crate::records::{self, flynn};

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<Formation>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let (mut rows, _) = FORMATIONS.list(&controller.store, &[app.id.as_str()])?;
    rows.sort_by_key(|row| std::cmp::Reverse(row.created));
    Ok(rows.into_iter().map(|row| row.value).collect())
}

pub(crate) fn one(controller: &Controller, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let app = controller.app(call.param(0))?.value;
    let release = controller.release_of(&app, call.param(1))?.value;
    match controller.formation(&app, &release)? {
        Some(row) => exchange.json(200, &flynn::formation(&app, &row.value, &release)),
        None => {
            none_yet(exchange);
            Ok(())
        }
    }
}

/// `PUT formations`: all counts.
pub(crate) fn set(controller: &Controller, call: &Call, new: &NewFormation) -> Result<Formation, ApiError> {
    need_awake(controller, &controller.app(call.param(0))?.value)?;
    formations::change(controller, call.into(), call.param(0), call.param(1), formations::Basis::Request, |old| {
        // All of them are said anew.
        let none = old.keys().map(|kind| (kind.clone(), 0));
        let new_processes = none.chain(new.processes.clone()).into_map();
        (new.processes.clone(), NewScale { new_processes, new_tags: new.tags.clone(), ..NewScale::default() })
    })?;
    let app = controller.app(call.param(0))?.value;
    let release = controller.release_of(&app, call.param(1))?.value;
    let row = controller.formation(&app, &release)?;
    Ok(row.ok_or_else(|| ApiError::not_found("formation", release.id.as_str()))?.value)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let id = os::entropy::uuid();
    let (release, _) = controller.writer.commit(call, || {
        let app = controller.app(call.param(0))?.value;
        let release = controller.release_of(&app, call.param(1))?.value;
        if let Some(active) = ACTIVE_DEPLOYMENTS.get(&controller.store, &[app.id.as_str()])? {
            return Err(deployment_under_way(&app, active.value.as_str()));
        }
        let old = controller.formation(&app, &release)?.map(|row| row.value.processes).unwrap_or_default();
        formations::refuse_end_of_critical(&app, &old, &Counts::new())?;
        let change = Change::new().with(|txn| records::formations::remove(txn, &app, release.id.as_str()));
        let key = [app.id.as_str(), release.id.as_str()];
        let change = change.with(|txn| txn.delete(&SCALES.key(&key)));
        let change = SCALES.get(&controller.store, &key)?.into_iter().fold(change, records::formations::tell_cancelled);
        let now = Some(now_text());
        let request = ScaleRequest {
            id: id.clone(),
            app: app.id.clone(),
            release: release.id.clone(),
            state: ScaleState::Complete,
            new_processes: old.keys().map(|kind| (kind.clone(), 0)).into_map(),
            old_processes: old,
            old_tags: flynn::tags(&app, &release),
            new_tags: flynn::tags(&app, &release),
            notes: Vec::new(),
            created_at: now.clone(),
            updated_at: now,
        };
        Ok((change.tell(Some(&app.id), "scale_request", &id, json(&request)), release.id))
    })?;
    Ok(Deleted { id: release.to_string(), ..Deleted::default() })
}

/// `PUT scale`: the counts that are named.
pub(crate) fn scale(controller: &Controller, call: &Call, new: &NewScale) -> Result<ScaleRequest, ApiError> {
    formations::scale::set(controller, &Caller::of(call), call.param(0), call.param(1), new)
}

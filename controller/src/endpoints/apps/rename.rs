//! Renames an app. Jobs, releases and services are tied to its id and its service prefix, so nothing restarts.

use api::certificates::CERTIFICATES;
use api::controller::AppRename;
use api::objects::APP_NAMES;
use rpc_server::serve::Call;
use types::app::App;
use types::{ApiError, Fault};

use crate::changes::routes::quota;
use crate::records::apps::{self, names};
use crate::records::change::Caller;
use crate::records::change::{Change, json, now_text};
use crate::records::state::Controller;
use crate::records::{formations, routes};

/// The most routes that move with a name. Each takes several operations of the one transaction.
const ROUTES_MAX: usize = 12;

pub(crate) fn rename(controller: &Controller, call: &Call, request: &AppRename) -> Result<App, ApiError> {
    let name = names::parse(&request.name)?;
    let (app, _) = controller.writer.commit(call, || {
        let old = controller.app(call.param(0))?.value;
        if old.is_system() || old.datastore().is_some() {
            return Err(
                Fault::PartOfPlatform.error(format!("{} is managed by the platform and cannot be renamed", old.name))
            );
        }
        if old.preview.is_some() {
            let error = Fault::Conflict.error(format!("{} is a preview, and cannot be renamed", old.name));
            return Err(error.hint("`slipway route add` gives it another host name"));
        }
        if old.name == name {
            return Ok((Change::new(), old));
        }
        names::check_free(controller, &name, Some(&old))?;
        let service_prefix = Some(old.service_prefix().clone()).filter(|prefix| *prefix != name);
        let app = App { name: name.clone(), service_prefix, updated_at: Some(now_text()), ..old.clone() };
        let change = Change::new()
            .described(format!("renamed {} to {name}", old.name))
            .with(|txn| apps::put(txn, &app).delete(&APP_NAMES.key(&[old.name.as_str()])))
            .with(|txn| APP_NAMES.put_in(txn, &[name.as_str()], &app.id))
            .tell(Some(&app.id), "app", app.id.as_str(), json(&app));
        let change = formations::rename(&controller.store, change, &app)?;
        Ok((move_routes(controller, call, change, &old, &app, request.keep_url)?, app))
    })?;
    log::info!(app:% = app.name, id:% = app.id; "app renamed");
    Ok(app)
}

/// Give the routes of `OLD.DOMAIN` copies at `NEW.DOMAIN`, and remove them unless they are kept.
fn move_routes(
    controller: &Controller,
    call: &Call,
    mut change: Change,
    old: &App,
    app: &App,
    keep: bool,
) -> Result<Change, ApiError> {
    let domain = controller.domain()?;
    let from = format!("{}.{domain}", old.name);
    let to = format!("{}.{domain}", app.name);
    let (own, others): (Vec<_>, Vec<_>) = routes::of_domain(&controller.store, &from)?
        .into_iter()
        .partition(|route| route.parent_ref == routes::parent_of(app));
    if !keep && !own.is_empty() && !others.is_empty() {
        let error =
            Fault::RouteTaken.error(format!("another app has a route below {from}, which depends on this app's"));
        return Err(error.hint("--keep-url keeps the old URL beside the new one"));
    }
    if own.len() > ROUTES_MAX {
        let error =
            Fault::OverLimit.error(format!("{from} has {} routes, and at most {ROUTES_MAX} can move", own.len()));
        return Err(error.hint("remove some, and add them again under the new name"));
    }
    let existing = routes::of_domain(&controller.store, &to)?;
    let missing = own.iter().filter(|route| existing.iter().all(|other| other.path != route.path));
    let added = Vec::from_iter(missing.map(|route| routes::twin(route, to.clone())));
    change = added.iter().fold(change, |change, route| routes::put(change, app, route));
    let certificate = CERTIFICATES.get(&controller.store, &[&from])?.map(|row| row.value);
    if let Some(record) =
        certificate.filter(|record| record.directory.is_none() && record.covers(&to, os::clock::wall()))
        && added.iter().any(types::route::Route::owns_domain)
    {
        change = change.with(|txn| CERTIFICATES.put_in(txn, &[&to], &record));
    }
    if keep {
        quota::check_totals(&Caller::of(call), &Vec::from_iter(&routes::of_app(&controller.store, app)?), &added)?;
        return Ok(change);
    }
    Ok(own.iter().fold(change, |change, route| routes::remove(change, app, route)))
}

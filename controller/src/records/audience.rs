//! The visitors that an app admits, and the guards of its routes.

use controller_core::exposure::Guards;
use store_client::StoreClient;
use types::app::App;
use types::audience::{Admission, Audience};
use types::{ApiError, AppId};

use crate::records::cluster::hosts;
use crate::records::routes;
use crate::records::state::Controller;

/// Validate a setting, and refuse it while a part of the cluster would ignore it.
pub(crate) fn check(controller: &Controller, visitors: &Audience) -> Result<(), ApiError> {
    visitors.check()?;
    if visitors.is_default() { Ok(()) } else { hosts::need_visitors(controller, "the visitors of an app") }
}

pub(crate) fn guards(store: &StoreClient, app: &App) -> Result<Guards, ApiError> {
    Ok(Guards { visitors: app.visitors.clone(), routes: routes::of_app(store, app)? })
}

/// The app whose visitors a preview has. A service that only its branch has follows that branch's file.
pub(crate) fn followed(app: &App) -> Option<&AppId> {
    let preview = app.preview.as_ref()?;
    if preview.group.is_some() { preview.model.as_ref() } else { Some(&preview.parent) }
}

/// Whether an app refuses strangers, by its setting or on each of its routes.
pub(crate) fn is_private(store: &StoreClient, app: &App) -> Result<bool, ApiError> {
    if app.visitors.is_private() {
        return Ok(true);
    }
    let all = routes::of_app(store, app)?;
    Ok(!all.is_empty() && all.iter().all(|route| Admission::of(route, &app.visitors).is_private()))
}

//! Endpoints for the links of an app.

use rpc_server::serve::Call;
use types::{ApiError, AppName};

use crate::changes::links;
use crate::endpoints::etag;
use crate::records::change::Caller;
use crate::records::state::Controller;

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<AppName>, ApiError> {
    links::list(controller, &Caller::of(call), call.param(0))
}

pub(crate) fn set(controller: &Controller, call: &Call, requested: &[AppName]) -> Result<Vec<AppName>, ApiError> {
    links::set(controller, &Caller::of(call), call.param(0), requested, || etag::check(call, || list(controller, call)))
}

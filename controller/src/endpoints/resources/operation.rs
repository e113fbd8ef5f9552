//! Endpoints that start and show operations on resources. The leader runs them: see `operations::resource`.

use api::controller::NewResourceOperation;
use rpc_server::serve::Call;
use types::ApiError;
use types::resource_operation::ResourceOperation;

use crate::changes::{self};
use crate::records::change::Caller;
use crate::records::resources::operation;
use crate::records::state::Controller;

/// `GET /apps/:app/resource-operations`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<ResourceOperation>, ApiError> {
    operation::of_app(&controller.store, &controller.app(call.param(0))?.value.id)
}

/// `GET /apps/:app/resource-operations/:operation`
pub(crate) fn one(controller: &Controller, call: &Call) -> Result<ResourceOperation, ApiError> {
    let found = list(controller, call)?.into_iter().find(|operation| operation.id == call.param(1));
    found.ok_or_else(|| ApiError::not_found("resource operation", call.param(1)))
}

/// `POST /apps/:app/resource-operations`
pub(crate) fn start(
    controller: &Controller,
    call: &Call,
    new: &NewResourceOperation,
) -> Result<ResourceOperation, ApiError> {
    let caller = Caller::of(call);
    changes::resources::operation::check_last_user(controller, &caller, call.param(0), new)?;
    changes::resources::operation::start(controller, &caller, call.param(0), new, call.flag("purge"))
}

/// `PUT /apps/:app/resource-operations/:operation/finish`
pub(crate) fn finish(controller: &Controller, call: &Call) -> Result<ResourceOperation, ApiError> {
    changes::resources::move_in::finish(controller, &Caller::of(call), call.param(0), call.param(1))
}

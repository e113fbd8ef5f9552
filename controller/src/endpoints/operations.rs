//! Endpoints that list and cancel the operations of an app, of every kind.

use api::controller as endpoints;
use rpc_server::Service;
use rpc_server::serve::Call;
use types::operation::Operation;
use types::{ApiError, Code};

use crate::operations;
use crate::records::state::Controller;

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::OPERATIONS, |c, call, ()| operations::of_app(c, &c.app(call.param(0))?.value))
        .on(&endpoints::OPERATION_CANCEL, |c, call, ()| cancel(c, call))
}

fn cancel(controller: &Controller, call: &Call) -> Result<Operation, ApiError> {
    let app = controller.app(call.param(0))?.value;
    let typed = call.param(1);
    let (cancelled, _) = controller.writer.commit(call, || {
        let mut all = operations::of_app(controller, &app)?;
        all.retain(|operation| operation.id.starts_with(typed));
        let [operation] = all.as_slice() else {
            let hint = format!("`slipway info --app {}` lists the operations in progress", app.name);
            return Err(match all.len() {
                0 => ApiError::not_found("operation", typed).hint(hint),
                _ => ApiError::invalid("the operation's id", "fits several operations").hint(hint),
            });
        };
        if !operation.can_cancel {
            let text = format!("operation {:.8} can no longer be cancelled: {}", operation.id, operation.summary);
            return Err(ApiError::new(Code::Conflict, text).hint("it ends by itself"));
        }
        if let Some(project) = app.meta.get(types::compose::META_PROJECT).filter(|_| operation.kind == "compose") {
            super::compose::check_cancel(controller, call, project)?;
        }
        let error = ApiError::new(Code::Conflict, format!("the operation was cancelled by {}", call.by().name));
        let change = operations::cancel(controller, &app, operation, error)?;
        Ok((
            change.tell(
                Some(&app.id),
                "operation_cancellation",
                &operation.id,
                crate::records::change::json(operation),
            ),
            operation.clone(),
        ))
    })?;
    Ok(cancelled)
}

//! Stops the operations and the one-off jobs of a user who has been removed.

use api::cell::ONEOFFS;
use api::controller::{AbortDeployment, Authored, Holdings};
use api::objects::{ACTIVE_DEPLOYMENTS, APPS, DEPLOYMENTS, QUEUED_DEPLOYMENTS};
use api::users::{TRACES, UserRecord};
use rpc_server::serve::Call;
use types::app::App;
use types::host::StopOrder;

use types::operation::Operation;
use types::{ApiError, Code};

use crate::endpoints::deployments;
use crate::operations;
use crate::records::audit;
use crate::records::change::{Change, author, json};
use crate::records::jobs::convert;
use crate::records::state::Controller;

/// Returns what was ordered to stop, and the operations that have to finish.
pub(super) fn stop(controller: &Controller, call: &Call, user: &UserRecord) -> Result<Holdings, ApiError> {
    let store = &controller.store;
    let mut found = Holdings::default();
    for trace in TRACES.list(store, &[user.id.as_str()])?.0.iter().filter(|row| row.value.kind == "job") {
        let uuid = &trace.value.object;
        let Some(row) = ONEOFFS.get(store, &[uuid])?.filter(|row| row.value.stop != Some(StopOrder::Kill)) else {
            continue;
        };
        crate::changes::jobs::order_stop(store, &convert::from_oneoff(&row.value), StopOrder::Kill)?;
        let job = format!("the one-off job {uuid:.8} of {}", row.value.spec.app_name);
        audit::note_as(
            controller,
            call,
            Some(&row.value.spec.app),
            format!("job {uuid}"),
            Some(format!("stopped {job}, which {} had started", user.name)),
        );
        found.stopped.push(job);
    }
    // Each app of a project lists the project's run.
    let mut seen = std::collections::BTreeSet::new();
    for app in APPS.select(store, |row| Some(row.value))? {
        for operation in operations::of_app(controller, &app)? {
            if author::first_user(&operation.created_by) != Some(&user.name) || !seen.insert(operation.id.clone()) {
                continue;
            }
            if cancel(controller, call, &app, &operation, user)? {
                found.stopped.push(format!("the {} ({})", operation.summary, app.name));
            } else {
                found.objects.push(Authored {
                    kind: "operation".to_owned(),
                    description: format!("the {}, which has to finish", operation.summary),
                    command: format!("slipway info --app {}", app.name),
                    is_in_trash: false,
                });
            }
        }
    }
    found.stopped.extend(abort_deployments(controller, call, user)?);
    Ok(found)
}

/// The queued ones come first, since one would start when the running one has ended.
fn abort_deployments(controller: &Controller, call: &Call, user: &UserRecord) -> Result<Vec<String>, ApiError> {
    let store = &controller.store;
    let mut stopped = Vec::new();
    for row in QUEUED_DEPLOYMENTS.scan(store).chain(ACTIVE_DEPLOYMENTS.scan(store)) {
        let id = row?.value;
        let deployment = DEPLOYMENTS.get(store, &[id.as_str()])?.map(|row| row.value);
        let Some(own) = deployment.filter(|one| author::first_user(&one.created_by) == Some(&user.name)) else {
            continue;
        };
        match deployments::abort(controller, &call.with_params(&[id.as_str()]), &AbortDeployment::default()) {
            // It has ended meanwhile.
            Err(error) if matches!(error.code, Code::Conflict | Code::NotFound) => continue,
            outcome => outcome?,
        };
        stopped.push(format!("a deployment of {}", controller.app(own.app.as_str())?.value.name));
    }
    Ok(stopped)
}

fn cancel(
    controller: &Controller,
    call: &Call,
    app: &App,
    operation: &Operation,
    user: &UserRecord,
) -> Result<bool, ApiError> {
    let cancelled = controller.writer.commit(call, || {
        if !operations::of_app(controller, app)?.iter().any(|now| now.id == operation.id && now.can_cancel) {
            return Ok((Change::new(), false));
        }
        let cause = ApiError::new(
            Code::Conflict,
            format!("the operation was cancelled, because user {} was removed", user.name),
        );
        let change = operations::cancel(controller, app, operation, cause)?
            .tell(Some(&app.id), "operation_cancellation", &operation.id, json(operation))
            .described(format!("cancelled the {}, which {} had started", operation.summary, user.name));
        Ok((change, true))
    });
    Ok(cancelled?.0)
}

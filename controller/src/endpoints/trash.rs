//! Lists, undeletes and purges deleted apps, resources and volumes. A caller sees only those that it could have deleted.

use api::controller::{NewUndelete, Undeleted};
use api::objects::TRASH;
use rpc_server::serve::Call;
use store_client::table::Row;
use types::access::Role;
use types::resource_operation::ResourceOperation;
use types::trash::{TrashEntry, TrashKind, TrashRecord, TrashState};
use types::{ApiError, Code};

use crate::changes::trash::undelete_resource::{self, Request};
use crate::changes::trash::{delete, purge, undelete, volumes};
use crate::records::apps::names;
use crate::records::change::{Caller, Change};
use crate::records::cluster::retention;
use crate::records::resources::datastores;
use crate::records::state::Controller;
use crate::records::{permissions, trash};

fn is_listed(call: &Call, record: &TrashRecord) -> bool {
    let is_gone = matches!(record.state, TrashState::Restoring { .. } | TrashState::Evicted { .. });
    !is_gone && record.is_open_to(&call.by().grant)
}

/// `GET /trash`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<TrashEntry>, ApiError> {
    let days = retention::of_cluster(&controller.store)?.trash_days;
    let rows = trash::select(&controller.store, |record| is_listed(call, record))?;
    Ok(rows.iter().map(|row| trash::entry(&row.value, days)).collect())
}

/// The entry that the path names.
pub(crate) fn find(controller: &Controller, call: &Call) -> Result<Row<TrashRecord>, ApiError> {
    let id = call.param(0);
    TRASH.get(&controller.store, &[id])?.filter(|row| is_listed(call, &row.value)).ok_or_else(|| trash::missing(id))
}

/// The same, if no change of it is under way.
fn find_kept(controller: &Controller, call: &Call) -> Result<Row<TrashRecord>, ApiError> {
    let row = find(controller, call)?;
    if row.value.state == TrashState::Kept {
        return Ok(row);
    }
    let text = format!("{} {} is being changed", row.value.kind().as_str(), row.value.name);
    Err(ApiError::retryable(Code::Conflict, text).hint("try again in two minutes"))
}

/// `DELETE /trash/:entry`
pub(crate) fn purge(controller: &Controller, call: &Call) -> Result<TrashEntry, ApiError> {
    let id = find(controller, call)?.id;
    delete::finish(controller, &id)?;
    let row = find_kept(controller, call)?;
    let mut resources = Vec::from_iter(row.value.resource.iter().map(|resource| resource.id.clone()));
    // The app goes last, so that an interrupted request can be repeated.
    if let (TrashKind::App, Some(deleted)) = (row.value.kind(), &row.value.app) {
        resources.extend(purge::resources_of(&controller.store, &deleted.app)?);
        purge::belongings(controller, call.into(), &deleted.app.id)?;
    }
    purge::entry(controller, call.into(), &row)?;
    let entry = trash::entry(&row.value, retention::of_cluster(&controller.store)?.trash_days);
    Ok(TrashEntry { warnings: purge::at_providers(controller, &resources), ..entry })
}

/// `POST /trash/:entry/undelete`
pub(crate) fn undelete(controller: &Controller, call: &Call, new: &NewUndelete) -> Result<Undeleted, ApiError> {
    let Row { id, value: record, .. } = find(controller, call)?;
    let kind = record.kind();
    if kind != TrashKind::Resource && !new.app.is_empty() {
        return Err(ApiError::invalid("app", "can be given only for a resource"));
    }
    let given = Some(new.name.as_str()).filter(|name| !name.is_empty());
    if kind == TrashKind::Volume {
        let name = volumes::undelete(controller, call.into(), &find_kept(controller, call)?, given)?;
        return Ok(Undeleted { id, kind, name, notes: Vec::new(), operation: None });
    }
    delete::finish(controller, &id)?;
    let name = given.filter(|_| kind == TrashKind::App).map_or(record.name, str::to_owned);
    let ((mut notes, operation), _) = controller.writer.commit(call, || {
        let row = find_kept(controller, call)?;
        let ((change, notes), operation) = begin(controller, call, &row, given, &new.app)?;
        let message = [format!("{} {name} was undeleted", kind.as_str())].into_iter().chain(notes.clone());
        let message = Vec::from_iter(message).join("; ");
        Ok((trash::announce(&controller.store, change, "undelete", &row.value, &message)?, (notes, operation)))
    })?;
    let continues =
        |error: ApiError| ApiError { retryable: false, ..error }.also("the undelete continues in the background");
    notes.extend(undelete::finish(controller, &id).map_err(continues)?);
    if let Some(deleted) = &record.app {
        let resources = crate::records::resources::of_app(&controller.store, &deleted.app.id)?;
        let apps =
            Vec::from_iter(resources.iter().filter_map(|row| row.id.parse().ok()).chain([deleted.app.id.clone()]));
        notes.extend(crate::records::traces::of_removed_users(&controller.store, &apps)?);
    }
    log::info!(kind = kind.as_str(), name:% = name, id:% = id; "undeleted");
    Ok(Undeleted { id, kind, name, notes, operation })
}

/// The first transaction for an app or a resource with its notes, and the operation that it starts.
type Begun = ((Change, Vec<String>), Option<ResourceOperation>);

fn begin(
    controller: &Controller,
    call: &Call,
    row: &Row<TrashRecord>,
    name: Option<&str>,
    app: &str,
) -> Result<Begun, ApiError> {
    match (&row.value.resource, &row.value.app) {
        (Some(resource), _) => {
            let target = (!app.is_empty()).then(|| controller.app(app)).transpose()?.map(|row| row.value);
            if let Some(target) = &target {
                permissions::check(call.by(), Role::AppAdmin, target, app)?;
                datastores::refuse(target, "resource")?;
            }
            let request = Request { caller: &Caller::of(call), app: target.as_ref(), alias: name };
            undelete_resource::begin(controller, row, resource, &request)
        }
        (None, Some(deleted)) => {
            let name = name.map(names::parse).transpose()?;
            Ok((undelete::begin(controller, row, deleted, &call.by().grant, name.as_ref())?, None))
        }
        (None, None) => Err(trash::missing(&row.id)),
    }
}

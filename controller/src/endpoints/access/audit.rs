//! The endpoint that lists the audit log.

use std::collections::BTreeMap;

use api::controller::AuditEntry;
use api::objects::AUDIT;
use rpc_server::serve::Call;
use types::ApiError;
use types::access::Role;

use crate::limits::AUDIT_COUNT;
use crate::records::change;
use crate::records::lookup::find_app_by_id;
use crate::records::permissions;
use crate::records::state::Controller;

/// `GET /audit`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<AuditEntry>, ApiError> {
    let before = call.number("before")?;
    let count = call.number("count")?.unwrap_or(AUDIT_COUNT);
    // One that is gone still has entries, under its id.
    let id = |text: &str| controller.app(text).map_or_else(|_| text.to_owned(), |row| row.value.id.to_string());
    let wanted = call.query("app").filter(|app| !app.is_empty()).map(id);
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    let (mut found, mut owners) = (Vec::new(), BTreeMap::new());
    for entry in change::newest(&controller.store, &AUDIT, (None, before), count) {
        if found.len() == count {
            break;
        }
        let entry = entry?;
        let is_of_app =
            wanted.as_ref().is_none_or(|wanted| entry.app.as_ref().is_some_and(|app| app.as_str() == wanted));
        if !is_of_app || call.query("by").is_some_and(|text| !entry.by.contains(text)) {
            continue;
        }
        if !owners.contains_key(&entry.app) {
            let app = entry.app.as_ref().map(|id| find_app_by_id(&controller.store, id)).transpose()?.flatten();
            let app = app.map(|row| row.value);
            let is_visible = permissions::may(&call.by().grant, Role::AppAdmin, app.as_ref().into());
            owners.insert(entry.app.clone(), (is_visible, app.map(|app| app.name)));
        }
        if let (true, name) = &owners[&entry.app] {
            found.push(AuditEntry { app_name: name.clone().or(entry.app_name), ..entry });
        }
    }
    Ok(found)
}

//! The endpoint that lists the audit log.

use std::collections::BTreeMap;

use api::controller::AuditEntry;
use api::objects::{APPS, AUDIT};
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::access::Role;
use types::app::App;
use types::{ApiError, AppId};

use crate::limits::AUDIT_COUNT;
use crate::records::change;
use crate::records::permissions;
use crate::records::state::Controller;

/// `GET /audit`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<AuditEntry>, ApiError> {
    let before = call.number("before")?;
    let count = call.number("count")?.unwrap_or(AUDIT_COUNT);
    // One that is gone still has entries, under its id.
    let id = |text: &str| controller.app(text).map_or_else(|_| text.to_owned(), |row| row.value.id.to_string());
    let wanted = call.query("app").filter(|app| !app.is_empty()).map(id);
    let apps: BTreeMap<AppId, App> =
        APPS.list(&controller.store, &[])?.0.into_iter().map(|row| (row.value.id.clone(), row.value)).into_map();
    let by = call.by();
    let owner = |entry: &AuditEntry| entry.app.as_ref().and_then(|id| apps.get(id));
    let visible = |entry: &AuditEntry| permissions::may(&by.grant, Role::AppAdmin, owner(entry).into());
    let matches = |entry: &AuditEntry| {
        let app = wanted.as_ref().is_none_or(|wanted| entry.app.as_ref().is_some_and(|app| app.as_str() == wanted));
        let who = call.query("by").is_none_or(|text| entry.by.contains(text));
        app && who && before.is_none_or(|before| entry.id < before) && visible(entry)
    };
    let entries = change::newest(&controller.store, &AUDIT, change::last_entry(&controller.store)?, count, matches)?;
    let named = entries.into_iter().map(|entry| {
        let app_name = entry.app.as_ref().and_then(|id| apps.get(id)).map(|app| app.name.clone());
        AuditEntry { app_name: app_name.or(entry.app_name), ..entry }
    });
    Ok(named.collect())
}

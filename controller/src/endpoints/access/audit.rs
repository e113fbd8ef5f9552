//! The endpoint that lists the audit log.

use std::collections::BTreeMap;

use api::controller::AuditEntry;
use api::objects::AUDIT;
use rpc_server::serve::Call;
use types::access::Role;
use types::app::App;
use types::{ApiError, AppId};

use crate::limits::AUDIT_COUNT;
use crate::records::change::{self, entry, wording};
use crate::records::state::Controller;

/// `GET /audit`
pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<AuditEntry>, ApiError> {
    let before = call.number("before")?;
    let count = usize::try_from(call.number("count")?.unwrap_or(AUDIT_COUNT)).unwrap_or(usize::MAX);
    // One that is gone still has entries, under its id and its name.
    let id = |text: &str| controller.app(text).map_or_else(|_| text.to_owned(), |row| row.value.id.to_string());
    let wanted = call.query("app").filter(|app| !app.is_empty()).map(id);
    let grant = &call.by().grant;
    let (mut found, mut owners) = (Vec::new(), BTreeMap::<AppId, Vec<App>>::new());
    for entry in change::newest(&controller.store, &AUDIT, (None, before), count) {
        if found.len() == count {
            break;
        }
        let mut entry = entry?;
        if call.query("by").is_some_and(|text| !entry.by.contains(text)) {
            continue;
        }
        let is_wanted = |text: &str| wanted.as_ref().is_none_or(|wanted| wanted == text);
        let named = Vec::from_iter(entry.app.iter().chain(&entry.other_apps).cloned());
        let is_named = wanted.is_none()
            || named.iter().any(|id| is_wanted(id.as_str()))
            || entry.app_name.as_ref().is_some_and(|name| is_wanted(name.as_str()));
        // An earlier version filed an entry under the app of a datastore or a preview alone.
        let is_earlier = entry.action.is_empty();
        if !is_named && !is_earlier {
            continue;
        }
        for id in &named {
            if !owners.contains_key(id) {
                owners.insert(id.clone(), entry::owners(&controller.store, id, None)?);
            }
        }
        let apps = Vec::from_iter(
            named.iter().flat_map(|id| owners[id].iter().filter(move |app| is_earlier || app.id == *id)),
        );
        let visible = apps.iter().find(|app| grant.allows(Role::AppAdmin, **app));
        if (!is_named && !apps.iter().any(|app| is_wanted(app.id.as_str())))
            || (visible.is_none() && grant.role < Role::ClusterAdmin)
        {
            continue;
        }
        // The entry of a preview that has ended keeps its name. That of a shared object gets the name of the reader's app.
        let is_gone = entry.app.as_ref().is_some_and(|id| owners[id].is_empty());
        if let Some(app) = visible.filter(|_| !is_gone) {
            (entry.app, entry.app_name) = (Some(app.id.clone()), Some(app.name.clone()));
        }
        entry.other_apps.retain(|id| apps.iter().any(|app| app.id == *id && grant.allows(Role::AppRead, *app)));
        let name = entry.app_name.as_ref().map(|name| name.as_str()).or(entry.app.as_ref().map(|_| "a deleted app"));
        let action = if is_earlier { wording::action(&entry.request, &[]) } else { entry.action };
        entry.action = match &entry.refused {
            Some(_) => format!("was refused {}", entry.request),
            None => action.replace(wording::APP, name.unwrap_or("the cluster")),
        };
        found.push(entry);
    }
    Ok(found)
}

//! Builds the audit entry of a change, files it under the apps that own its objects, and records the caller's traces.

use api::controller::AuditEntry;
use api::objects::RESOURCES;
use api::users::Trace;
use stdx::IntoTree as _;
use store_client::{StoreClient, Txn};
use types::access::Principal;
use types::app::{App, Event};
use types::harm::HarmKind;
use types::{ApiError, AppId};

use super::{author, wording};
use crate::records::lookup::find_app_by_id;

/// The further apps under which one entry is filed.
const OTHER_APPS_MAX: usize = 16;

/// The types of the objects that go on working for somebody after they have left.
const TRACED: [&str; 6] = ["sink", "alert_destination", "connection", "registry", "provider", "trusted_proxies"];

/// The length of an entry's details.
const DETAILS_CHARS_MAX: usize = 700;

/// The parts of an audit entry that do not follow from the request and the events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Remarks {
    /// Whether the entry is written even if nothing changes.
    pub(crate) is_needed: bool,
    pub(crate) apps: Vec<AppId>,
    pub(crate) changed: Vec<String>,
    /// The words, in place of the endpoint's phrase.
    pub(crate) action: Option<String>,
    /// The settings that changed, or the command that was run.
    pub(crate) details: Vec<String>,
    /// The lasting things that the caller has set up, each with its kind and its app.
    pub(crate) authored: Vec<(&'static str, String, Option<AppId>)>,
    /// The secrets that the caller gets.
    pub(crate) secret: Option<String>,
    pub(crate) refused: Option<String>,
}

/// The apps that an app's entries are filed under, the closest first. A datastore's belong to the apps that use it, and a preview's
/// also to its parent. `known` is the app if it is not stored yet.
pub(crate) fn owners(store: &StoreClient, id: &AppId, known: Option<App>) -> Result<Vec<App>, ApiError> {
    let find = |id: &AppId| Ok::<_, ApiError>(find_app_by_id(store, id)?.map(|row| row.value));
    let Some(app) = find(id)?.or(known) else { return Ok(Vec::new()) };
    let resource = app.datastore().map(|_| RESOURCES.get(store, &[id.as_str()])).transpose()?.flatten();
    let mut all = Vec::new();
    for user in resource.iter().flat_map(|row| &row.value.apps).take(OTHER_APPS_MAX) {
        all.extend(find(user)?);
    }
    all.push(app);
    if let Some(preview) = all[0].preview.clone() {
        for parent in [Some(&preview.parent), preview.model.as_ref(), preview.group.as_ref()].into_iter().flatten() {
            all.extend(find(parent)?);
        }
    }
    Ok(all)
}

/// The entry of a change, and its transaction with the caller's traces.
pub(super) fn build(
    store: &StoreClient,
    (by, request): (&Principal, String),
    (events, remarks): (&[Event], Remarks),
    mut txn: Txn,
) -> Result<(AuditEntry, Txn), ApiError> {
    let mut named = remarks.apps.into_iter().chain(events.iter().find_map(|event| event.app.clone()));
    let first = named.next();
    let is_creation = |event: &&Event| event.object_type == "app" && event.app == first;
    let created = events.iter().find(is_creation).and_then(|event| serde_json::from_str(&event.data).ok());
    let owners = first.as_ref().map(|id| owners(store, id, created)).transpose()?.unwrap_or_default();
    let app = owners.first().map(|app| app.id.clone()).or(first);
    let mut other_apps = Vec::from_iter(owners.iter().map(|app| app.id.clone()).chain(named).take(OTHER_APPS_MAX));
    other_apps.retain(|other| Some(other) != app.as_ref());
    let at = os::clock::wall().to_string();

    let secret = remarks.secret.or_else(|| wording::secret(&request)).filter(|_| remarks.refused.is_none());
    // Previews come and go, and their secrets are those that they inherit.
    let secret = secret.map(|secret| match owners.first().and_then(|app| app.preview.as_ref()) {
        Some(preview) => ("secret", "the variables and data of a preview".to_owned(), Some(preview.parent.clone())),
        None => ("secret", secret, app.clone()),
    });
    let set_up = events.iter().filter(|event| TRACED.contains(&event.object_type.as_str()));
    let mut traces =
        Vec::from_iter(set_up.map(|event| (event.object_type.as_str(), event.object_id.clone(), event.app.clone())));
    if by.origin.harms.iter().any(|harm| harm.kind == HarmKind::Exposes) && remarks.authored.is_empty() {
        traces.push(("exposure", String::new(), app.clone()));
    }
    traces.extend(remarks.authored);
    if let Some(holder) = author::holder(by) {
        let creator = if traces.is_empty() { None } else { author::creator(store, holder)? };
        for (kind, object, app) in traces.into_iter().chain(secret) {
            let trace = Trace { kind: kind.to_owned(), object, app, app_name: None, at: at.clone() };
            txn = author::put(txn, holder, &trace);
            // The jobs of a service token are the team's work, which a removal lists and does not stop.
            if let (Some(creator), false) = (&creator, matches!(kind, "secret" | "job")) {
                txn = author::put(txn, creator, &trace);
            }
        }
    }
    let mut action = remarks.action.unwrap_or_else(|| wording::action(&request, events));
    for remark in by.origin.harms.iter().map(|harm| &harm.remark).filter(|remark| !remark.is_empty()).into_set() {
        action = format!("{action} ({remark})");
    }
    if !remarks.details.is_empty() {
        // A user's text must not become the name of an app.
        let details = remarks.details.join(", ").replace(wording::APP, "{ app }");
        action = format!("{action}: {}", os::text::printable(&details, DETAILS_CHARS_MAX));
    }
    let objects = events.iter().map(|event| format!("{} {}", event.object_type, event.object_id));
    let entry = AuditEntry {
        id: 0,
        at,
        by: by.name.clone(),
        user: by.origin.ownership.user.clone(),
        action,
        request,
        app,
        app_name: owners.into_iter().next().map(|app| app.name),
        changed: remarks.changed.into_iter().chain(objects).collect(),
        refused: remarks.refused,
        other_apps,
    };
    Ok((entry, txn))
}

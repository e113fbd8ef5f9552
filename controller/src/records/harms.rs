//! Decides whether a harmful request may go ahead: first by its client's consent, then by a person's confirmation.
//!
//! A request that lacks a confirmation leaves a row. Once a person has confirmed that row in a browser, the same credential can do
//! the harms in it, and no other. The rows are no changes of an object, so they are written without the writer.

pub(crate) mod data;

use api::controller::Confirmation;
use api::dashboard::CONFIRM_PATH;
use api::objects::CONFIRMATIONS;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use store_client::StoreClient;
use types::access::Principal;
use types::app::{App, Map};
use types::error::ErrorDetail;
use types::harm::{CONSENT, Harm, HarmKind};
use types::{ApiError, AppId, Fault};

use crate::limits::{CONFIRMATION_LASTS_MS, CONFIRMATIONS_MAX};
use crate::records::change::json;
use crate::records::ids::digest;
use crate::records::state::Controller;
use crate::records::{dashboard, protection};

/// The length of one action as people see it.
const ACTION_CHARS_MAX: usize = 1_000;

/// A harm, with what decides who has to confirm it.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) harm: Harm,
    /// The apps that it affects. `None` is the cluster, which is protected while any app is.
    apps: Option<Vec<App>>,
    /// The parts of the request that a confirmation is bound to, and that its words leave out.
    detail: String,
    /// Whether a release has allowed it without a confirmation, so that only a strict cluster needs one.
    is_strict_only: bool,
}

impl Finding {
    pub(crate) fn of_cluster(kind: HarmKind, action: impl Into<String>) -> Finding {
        let whole = action.into();
        let harm = Harm { kind, action: os::text::printable(&whole, ACTION_CHARS_MAX), remark: String::new() };
        Finding { harm, apps: None, detail: whole, is_strict_only: false }
    }

    pub(crate) fn of_apps(kind: HarmKind, apps: Vec<App>, action: impl Into<String>) -> Finding {
        Finding { apps: Some(apps), ..Finding::of_cluster(kind, action) }
    }

    pub(crate) fn of_app(kind: HarmKind, app: &App, action: impl Into<String>) -> Finding {
        Finding::of_apps(kind, vec![app.clone()], action)
    }

    /// One for each way in which an app becomes less private. A preview may have its parent's data.
    pub(crate) fn exposures(store: &StoreClient, app: &App, openings: Vec<String>) -> Result<Vec<Finding>, ApiError> {
        let mut found = Vec::new();
        for opening in openings {
            let mut apps = vec![app.clone()];
            if let Some(preview) = &app.preview {
                apps.extend(protection::find(store, std::slice::from_ref(&preview.parent))?);
            }
            let finding =
                Finding::of_apps(HarmKind::Exposes, apps, format!("make {} less private: {opening}", app.name));
            found.push(finding.remarked("less private").strict_only());
        }
        Ok(found)
    }

    pub(crate) fn app(&self) -> Option<&AppId> {
        Some(&self.apps.as_ref()?.first()?.id)
    }

    pub(crate) fn remarked(mut self, remark: &str) -> Finding {
        remark.clone_into(&mut self.harm.remark);
        self
    }

    pub(crate) fn bound_to(mut self, detail: &str) -> Finding {
        self.detail = format!("{}\n{detail}", self.detail);
        self
    }

    pub(crate) fn strict_only(self) -> Finding {
        Finding { is_strict_only: true, ..self }
    }

    /// The protected apps because of which a caller needs a confirmation.
    pub(crate) fn protected(&self, store: &StoreClient, by: &Principal) -> Result<Vec<App>, ApiError> {
        if by.origin.is_person || (self.is_strict_only && !protection::is_strict(store)?) {
            return Ok(Vec::new());
        }
        match &self.apps {
            Some(apps) => protection::protected(store, apps),
            None => Ok(Vec::from_iter(protection::any(store)?)),
        }
    }
}

/// Refuse a request unless all of its harms are accepted. Returns them.
pub(crate) fn decide(controller: &Controller, call: &Call, findings: &[Finding]) -> Result<Vec<Harm>, ApiError> {
    let harms = Vec::from_iter(findings.iter().map(|finding| finding.harm.clone()));
    check_consent(call, &harms)?;
    let mut parts = Map::new();
    let mut protected = Vec::new();
    let mut needs_cluster_admin = false;
    for finding in findings {
        let apps = finding.protected(&controller.store, call.by())?;
        if apps.is_empty() {
            continue;
        }
        let ids = finding.apps.as_ref().map(|_| Vec::from_iter(apps.iter().map(|app| &app.id)));
        parts.insert(digest(&format!("{ids:?} {}", finding.detail))[..24].to_owned(), finding.harm.action.clone());
        needs_cluster_admin |= ids.is_none();
        protected.extend(apps);
    }
    if let Some(app) = protected.first() {
        let ids = Vec::from_iter(protected.iter().map(|app| app.id.clone()).into_set());
        check_confirmation(controller, call.by(), app, if needs_cluster_admin { Vec::new() } else { ids }, parts)?;
    }
    Ok(harms)
}

/// A client that sends no header accepts everything, as all released ones do.
fn check_consent(call: &Call, harms: &[Harm]) -> Result<(), ApiError> {
    let harms = Vec::from_iter(harms.iter().filter(|harm| harm.kind != HarmKind::Controls).cloned());
    if harms.is_empty() {
        return Ok(());
    }
    let consent = digest(&json(&harms))[..24].to_owned();
    if call.header(CONSENT).is_none_or(|given| given == consent) {
        return Ok(());
    }
    let actions = Vec::from_iter(harms.iter().map(|harm| harm.action.as_str())).join("; ");
    let error = Fault::ConsentRequired.error(format!("this would {actions:.1000}"));
    Err(ApiError { detail: Some(Box::new(ErrorDetail { harms, consent, ..ErrorDetail::default() })), ..error })
}

/// The start of the ids of a caller's rows.
pub(crate) fn prefix(by: &Principal) -> String {
    digest(by.origin.credential.as_ref().map_or(&by.name, |id| id.as_str()))[..12].to_owned()
}

/// `app` is named in the error, and an admin of all `apps` can confirm.
fn check_confirmation(
    controller: &Controller,
    by: &Principal,
    app: &App,
    apps: Vec<AppId>,
    parts: Map,
) -> Result<(), ApiError> {
    let store = &controller.store;
    let now_ms = os::clock::wall().unix_millis();
    let mut rows = CONFIRMATIONS.rows(store.scan(&CONFIRMATIONS.key(&[&prefix(by)]))).collect::<Result<Vec<_>, _>>()?;
    let open = || rows.iter().map(|row| &row.value).filter(|one| now_ms < one.expires_ms);
    if open().any(|one| one.confirmed_by.is_some() && parts.keys().all(|part| one.parts.contains_key(part))) {
        return Ok(());
    }
    let id = format!("{}{:.20}", prefix(by), digest(&json(&parts)));
    let action = Vec::from_iter(parts.values().map(String::as_str).into_set()).join("; ");
    let reach = if apps.is_empty() { "this can affect the whole cluster, and " } else { "" };
    let error = Fault::ConfirmationRequired.error(format!(
        "{reach}app {} is protected, so a person has to confirm this: {}",
        app.name,
        os::text::printable(&action, ACTION_CHARS_MAX)
    ));
    if open().all(|one| one.id != id) {
        rows.sort_by_key(|row| std::cmp::Reverse(row.value.expires_ms));
        for row in rows.iter().skip(CONFIRMATIONS_MAX - 1) {
            CONFIRMATIONS.delete(store, &[&row.id])?;
        }
        let expires_ms = now_ms + CONFIRMATION_LASTS_MS;
        let row = Confirmation {
            id: id.clone(),
            action,
            parts,
            apps,
            requested_by: by.name.clone(),
            confirmed_by: None,
            expires_ms,
        };
        CONFIRMATIONS.put(store, &[&id], &row, None)?;
    }
    Err(error.hint(match dashboard::address(controller) {
        Ok(address) => format!(
            "confirm it at {}{CONFIRM_PATH}{id} and repeat the request, or run it as root on a host",
            address.origin
        ),
        Err(_) => "this cluster has no dashboard, so run it as root on a host".to_owned(),
    }))
}

/// Delete the rows that have expired.
pub(crate) fn expire(store: &StoreClient) -> Result<(), ApiError> {
    let now_ms = os::clock::wall().unix_millis();
    let expired = CONFIRMATIONS.select(store, |row| (row.value.expires_ms <= now_ms).then_some(row.id))?;
    Ok(expired.iter().try_for_each(|id| CONFIRMATIONS.delete(store, &[id]).map(drop))?)
}

//! The endpoints that protect apps and confirm requests, and the review of all guards.

use api::controller::{self as endpoints, AccessReview, Confirmation, Protection, Strictness};
use api::objects::{CONFIRMATIONS, ROUTES};
use api::router::VISITORS;
use rpc_server::Service;
use rpc_server::serve::Call;
use stdx::IntoTree as _;
use types::access::{Principal, Role};
use types::app::App;
use types::audience::Audience;
use types::{ApiError, Code, Fault};

use crate::endpoints::routes::audience;
use crate::limits::CONFIRMATION_LASTS_MS;
use crate::records::change::wording::APP;
use crate::records::change::{Change, json, now_text};
use crate::records::cluster::hosts;
use crate::records::state::Controller;
use crate::records::users::sign_in;
use crate::records::{apps, harms, permissions, protection};

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::PROTECTION_SET, |c, call, body| set(c, call, &body))
        .on(&endpoints::CONFIRMATION, |c, call, ()| find(c, call))
        .on(&endpoints::CONFIRM, |c, call, ()| confirm(c, call))
        .on(&endpoints::ACCESS_REVIEW, |c, call, ()| review(c, call))
        .on(&endpoints::STRICTNESS, |c, _, ()| Ok(Strictness { strict: protection::is_strict(&c.store)? }))
        .on(&endpoints::STRICTNESS_SET, set_strictness)
}

fn review(controller: &Controller, call: &Call) -> Result<AccessReview, ApiError> {
    let store = &controller.store;
    let mut guarded = VISITORS.select(store, |row| row.id.parse().ok())?;
    guarded.extend(ROUTES.select(store, |row| {
        if Audience::of_policy(&row.value.policy).is_private() { row.value.app() } else { None }
    })?);
    let mut apps = Vec::new();
    for app in protection::find(store, &Vec::from_iter(guarded.into_iter().into_set()))?
        .iter()
        .filter(|app| app.preview.is_none())
    {
        let warnings = audience::get(controller, &call.with_params(&[app.id.as_str()]))?.warnings;
        apps.extend(warnings.iter().map(|warning| format!("{}: {warning}", app.name)));
    }
    Ok(AccessReview { strict: protection::is_strict(store)?, apps, users: sign_in::doubts(controller)? })
}

fn set_strictness(controller: &Controller, call: &Call, wanted: Strictness) -> Result<Strictness, ApiError> {
    controller.writer.commit(call, || {
        let change = Change::new().compared(&protection::is_strict(&controller.store)?, &wanted.strict);
        Ok((protection::set_strictness(change, &wanted), ()))
    })?;
    Ok(wanted)
}

/// The apps that are protected together with the one in the path. The caller must administer all of them.
pub(crate) fn members(controller: &Controller, call: &Call) -> Result<Vec<App>, ApiError> {
    let app = controller.app(call.param(0))?.value;
    if app.preview.is_some() || app.is_system() || app.datastore().is_some() {
        let error = Fault::Validation.error(format!("app {} is a preview or a part of the platform", app.name));
        return Err(error.hint("protect the app that it belongs to"));
    }
    let members = protection::environment(&controller.store, &app)?;
    if !members.iter().all(|member| call.by().grant.allows(Role::AppAdmin, member)) {
        let text = format!(
            "this affects all apps of the environment, and {} lacks the role app-admin for some",
            call.by().name
        );
        return Err(Fault::RoleTooSmall.error(text));
    }
    Ok(members)
}

fn set(controller: &Controller, call: &Call, wanted: &Protection) -> Result<Vec<App>, ApiError> {
    if wanted.protected {
        hosts::need_users(&controller.store, "protected apps")?;
    }
    // One protected app protects its environment, so the first transaction protects all, and only the last one lifts it.
    for id in members(controller, call)?.into_iter().map(|member| member.id) {
        controller.writer.commit(call, || {
            let old = controller.app(id.as_str())?.value;
            if old.protected == wanted.protected {
                return Ok((Change::new(), ()));
            }
            let app = App { protected: wanted.protected, updated_at: Some(now_text()), ..old.clone() };
            let change =
                Change::new().with(|txn| apps::put(api::objects::APPS.unindex(txn, &[id.as_str()], &old), &app));
            let action =
                if wanted.protected { format!("protected {APP}") } else { format!("lifted the protection of {APP}") };
            Ok((change.tell(Some(&id), "app", id.as_str(), json(&app)).described(action), ()))
        })?;
    }
    members(controller, call)
}

/// Whether a caller has the role to confirm. An app may be in the trash, and then only its id is known.
fn can_confirm(controller: &Controller, by: &Principal, confirmation: &Confirmation) -> Result<bool, ApiError> {
    let mut may = by.grant.role == Role::ClusterAdmin || !confirmation.apps.is_empty();
    for app in &confirmation.apps {
        may &= permissions::may(&by.grant, Role::AppAdmin, permissions::Owner::Id(app))
            || permissions::may_by_id(controller, &by.grant, Role::AppAdmin, Some(app))?;
    }
    Ok(may)
}

fn find(controller: &Controller, call: &Call) -> Result<Confirmation, ApiError> {
    let (id, by) = (call.param(0), call.by());
    let missing = || {
        ApiError::new(Code::NotFound, "this request has expired, or you lack the role to confirm it")
            .hint("run the command again for a new link, and open that as an admin of all apps that it affects")
    };
    let row = CONFIRMATIONS.get(&controller.store, &[id])?.map(|row| row.value);
    let found = row.filter(|one| os::clock::wall().unix_millis() < one.expires_ms).ok_or_else(missing)?;
    if id.starts_with(&harms::prefix(by)) || can_confirm(controller, by, &found)? { Ok(found) } else { Err(missing()) }
}

fn confirm(controller: &Controller, call: &Call) -> Result<Confirmation, ApiError> {
    let by = call.by();
    let confirmed = controller.writer.commit(call, || {
        let found = find(controller, call)?;
        if !by.origin.is_person || !can_confirm(controller, by, &found)? {
            let error = ApiError::new(Code::Forbidden, format!("{} cannot confirm, because no token can", by.name));
            return Err(
                error.hint("sign in with a passkey, through the identity provider, or with a link from root on a host")
            );
        }
        let expires_ms = os::clock::wall().unix_millis() + CONFIRMATION_LASTS_MS;
        let found = Confirmation { confirmed_by: Some(by.name.clone()), expires_ms, ..found };
        let change =
            Change::new().with(|txn| CONFIRMATIONS.put_in(txn, &[&found.id], &found)).filed_under(found.apps.clone());
        Ok((change.described(format!("confirmed for {}: {}", found.requested_by, found.action)), found))
    });
    Ok(confirmed?.0)
}

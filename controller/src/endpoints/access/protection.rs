//! The endpoints that protect apps and confirm requests, and the requests whose path alone shows that they need a confirmation.

use api::controller::{self as endpoints, Confirmation, Protection};
use api::objects::CONFIRMATIONS;
use http1::Method;
use rpc_server::Service;
use rpc_server::serve::{Call, match_path};
use types::access::{Principal, Role};
use types::app::App;
use types::{ApiError, Code, Fault};

use crate::limits::CONFIRMATION_LASTS_MS;
use crate::records::change::wording::APP;
use crate::records::change::{self, Change, json, now_text};
use crate::records::cluster::hosts;
use crate::records::state::Controller;
use crate::records::{apps, permissions, protection};

/// The endpoints of an app that destroy data or a copy of it, each with the start of its action. `{}` is the volume.
const OF_APP: [(&str, &str); 6] = [
    ("APP_DELETE", "delete app"),
    ("VOLUME_DELETE", "delete the volume {} of"),
    ("SNAPSHOT_DELETE", "delete the snapshot {} of"),
    ("VOLUME_DECOMMISSION", "decommission the volume {} of"),
    ("STANDBY_DELETE", "remove the standby of the volume {} of"),
    ("STANDBY_PROMOTE", "promote the standby of the volume {} of"),
];

/// The endpoints of the cluster that do, or that lead to root on a host or to a person's session.
const OF_CLUSTER: [(&str, &str); 3] = [
    ("BACKUPS_OFF", "turn scheduled backups off"),
    ("INVITATION_CREATE", "invite a host, whose root controls the cluster"),
    ("PROVIDER_DELETE", "remove the provider {}"),
];

pub(crate) fn with_endpoints(service: Service<Controller>) -> Service<Controller> {
    service
        .on(&endpoints::PROTECTION_SET, |c, call, body| set(c, call, &body))
        .on(&endpoints::CONFIRMATION, |c, call, ()| find(c, call))
        .on(&endpoints::CONFIRM, |c, call, ()| confirm(c, call))
}

fn action(table: &[(&str, &'static str)], call: &Call, params: &[String]) -> Option<String> {
    let path = Vec::from_iter(call.path().split('/'));
    let is_called = |entry: &&rpc::endpoint::Entry| {
        entry.method.eq_ignore_ascii_case(call.method().as_str())
            && match_path(&Vec::from_iter(entry.path.split('/')), &path).is_some()
    };
    let entries = endpoints::TABLE.iter().filter(|entry| table.iter().any(|(name, _)| *name == entry.name));
    let name = entries.clone().find(is_called)?.name;
    let action = table.iter().find(|(other, _)| *other == name)?.1.replace("{}", &params.join("@"));
    let flags = [
        ("purge", "for good, "),
        ("accept_loss", "with the loss of its latest writes, "),
        ("force", "with its resources, "),
    ];
    Some(
        flags
            .into_iter()
            .filter(|(flag, _)| call.flag(flag))
            .map(|(_, words)| words)
            .chain([action.as_str()])
            .collect(),
    )
}

/// Check a request that its caller's role allows. `app` is the one that its path names.
pub(super) fn check_path(
    controller: &Controller,
    by: &Principal,
    call: &Call,
    app: Option<&App>,
) -> Result<(), ApiError> {
    if by.origin.is_person || *call.method() == Method::Get {
        return Ok(());
    }
    let Some(app) = app else {
        return action(&OF_CLUSTER, call, &call.params)
            .map_or(Ok(()), |action| protection::check_cluster(controller, by, &action));
    };
    if app.is_system() {
        return protection::check_cluster(
            controller,
            by,
            &format!("change the system app {}: {}", app.name, change::request(call)),
        );
    }
    let of_datastore = app.datastore().map(|_| format!("{} in the datastore", change::request(call)));
    of_datastore
        .or_else(|| action(&OF_APP, call, &call.params[1..]))
        .map_or(Ok(()), |action| protection::check_app(controller, by, app, &action))
}

fn set(controller: &Controller, call: &Call, wanted: &Protection) -> Result<Vec<App>, ApiError> {
    let store = &controller.store;
    let members = || {
        let app = controller.app(call.param(0))?.value;
        if app.preview.is_some() || app.is_system() || app.datastore().is_some() {
            let error = Fault::Validation.error(format!("app {} is a preview or a part of the platform", app.name));
            return Err(error.hint("protect the app that it belongs to"));
        }
        let members = protection::environment(store, &app)?;
        match members.iter().all(|member| call.by().grant.allows(Role::AppAdmin, member)) {
            true => Ok(members),
            false => Err(Fault::RoleTooSmall.error(format!(
                "this affects all apps of the environment, and {} lacks the role app-admin for some",
                call.by().name
            ))),
        }
    };
    match wanted.protected {
        true => hosts::need_users(store, "protected apps")?,
        false => {
            let members = members()?;
            let names = Vec::from_iter(members.iter().map(|app| app.name.as_str())).join(", ");
            protection::check(controller, call.by(), &members, &format!("lift the protection of {names}"))?;
        }
    }
    // One protected app protects its environment, so the first transaction protects all, and only the last one lifts it.
    for id in members()?.into_iter().map(|member| member.id) {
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
    members()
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
    if id.starts_with(&protection::prefix(by)) || can_confirm(controller, by, &found)? {
        Ok(found)
    } else {
        Err(missing())
    }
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

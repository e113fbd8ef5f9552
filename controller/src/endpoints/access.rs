//! Authentication and authorization.
//!
//! The controller has two sockets. Callers on the internal one are a host's root or a system app, which may act for the holder of an
//! SSH key. Callers on the external one come from a network and authenticate with a token or a session.

mod app_logins;
pub(crate) mod audit;
mod bearer;
mod delegation;
mod devices;
mod holdings;
pub(crate) mod invitations;
pub(crate) mod keys;
pub(crate) mod oidc;
mod passkeys;
pub(crate) mod protection;
mod running_work;
pub(crate) mod sessions;
pub(crate) mod tokens;
pub(crate) mod users;

use api::controller::{AS_CONNECTOR, BY, FOR_APP, FOR_KEY, METRICS};
use api::dashboard::SessionParent;
use api::objects::{CONNECTIONS, TOKENS, TokenRecord, USED};
use rpc::endpoint::Needs;
use rpc_server::serve::Call;
use types::access::{Grant, Principal, Role};
use types::{ApiError, Code, Fault, KeyId};

use self::bearer::{MARK, secret_of};
use crate::limits::USED_EVERY;
use crate::records::ids::digest;
use crate::records::state::Controller;
use crate::records::{self, credentials, permissions};

/// Maximum length of a self-declared caller name.
const NAME_CHARS_MAX: usize = 100;

/// The name of a caller without credentials.
const STRANGER: &str = "a stranger";

/// Identify a caller on the internal socket.
pub(crate) fn inside(controller: &Controller, needs: Needs, call: &Call) -> Result<Principal, ApiError> {
    if let Some(app) = call.header(FOR_APP) {
        let app: types::AppId = app.parse().map_err(|_| ApiError::invalid(FOR_APP, "is not the id of an app"))?;
        let by = match call.header(AS_CONNECTOR) {
            None => Principal::new("repository", Grant::new(Role::AppDeploy, [app])),
            Some(_) => connector(controller, &app)?,
        };
        return admit(controller, by, needs, call);
    }
    let Some(id) = call.header(FOR_KEY) else {
        let said = call.header(BY).map(|name| name.chars().filter(|c| !c.is_control()).take(NAME_CHARS_MAX).collect());
        let name: String = said.unwrap_or_default();
        return Ok(Principal::operator(if name.is_empty() { "root" } else { &name }));
    };
    let key = keys::valid(controller, id)?;
    note_use(controller, &key.id);
    admit(controller, credentials::of_key(&controller.store, &key)?, needs, call)
}

/// The caller that has connected a project to its repository.
fn connector(controller: &Controller, app: &types::AppId) -> Result<Principal, ApiError> {
    let ended = |cause: &str| {
        let text = format!("a project is deployed with the permissions of whoever connected it, and {cause}");
        Fault::RoleTooSmall.error(text).hint("connect it again: slipway repo connect URL")
    };
    let connector = CONNECTIONS.get(&controller.store, &[app.as_str()])?.and_then(|row| row.value.connector);
    credentials::of_connector(&controller.store, connector.ok_or_else(|| ended("they are not known"))?)
        .map_err(|error| if error.code == Code::Unauthorized { ended(&error.message) } else { error })
}

/// Identify a caller on the external socket.
pub(crate) fn outside(controller: &Controller, needs: Needs, call: &Call) -> Result<Principal, ApiError> {
    if needs == Needs::Nothing {
        return Ok(Principal::new(STRANGER, Grant::nothing()));
    }
    let secret = secret_of(call).ok_or_else(|| {
        Fault::TokenMissing.error("a token is required").hint(
            "create one with `slipway token create NAME` on a host, and send it as the password or as a bearer token",
        )
    })?;
    if secret.starts_with(records::sessions::MARK) {
        let (record, user) = records::sessions::authenticate(&controller.store, &secret)?;
        if let SessionParent::Token(id) = &record.parent {
            note_use(controller, id);
        }
        return admit(controller, user, needs, call);
    }
    let record = known(controller, &secret)?;
    let by = credentials::of_token(&controller.store, &record)?;
    note_use(controller, &record.token.id);
    admit(controller, by, needs, call)
}

/// The token with this secret, valid or not.
fn known(controller: &Controller, secret: &str) -> Result<TokenRecord, ApiError> {
    let unknown = || Fault::TokenUnknown.error("the token is unknown: it is mistyped, or it or its user was removed");
    let (id, secret) = secret.strip_prefix(MARK).and_then(|rest| rest.split_once('_')).ok_or_else(unknown)?;
    let id = KeyId::parse(id).map_err(|_| unknown())?;
    let row = TOKENS.get(&controller.store, &[id.as_str()])?;
    // Digests are compared, not secrets, so timing reveals nothing useful.
    row.map(|row| row.value).filter(|record| record.proof == digest(secret)).ok_or_else(unknown)
}

/// Reject a caller without the permission that an endpoint requires.
///
/// The caller keeps only the roles that are enough for the endpoint. A handler can therefore rely on that role for every app that the
/// caller sees, although a user may have several roles.
pub(crate) fn admit(controller: &Controller, by: Principal, needs: Needs, call: &Call) -> Result<Principal, ApiError> {
    let admitted = || match needs {
        Needs::Nothing => Ok(by.grant.clone()),
        _ if by.grant.is_metrics() && call.path() != METRICS.path => {
            let error =
                Fault::RoleTooSmall.error(format!("{} is a metrics token, which can only read /metrics", by.name));
            Err(error.hint("`slipway token create NAME --role ROLE` creates a token for other requests"))
        }
        Needs::Some(role) => {
            let grant = permissions::narrowed(&controller.store, &by.grant, role)?;
            if grant.role >= role { Ok(grant) } else { Err(permissions::too_little(&by, role, "this")) }
        }
        Needs::Cluster => permissions::has_role(&by, Role::ClusterAdmin).map(|()| by.grant.clone()),
        Needs::App(role) => {
            let app = controller.app(call.param(0))?.value;
            permissions::check(&by, role, &app, call.param(0))?;
            Ok(permissions::narrowed_at(&by.grant, role, &app))
        }
    };
    let grant = admitted().inspect_err(|error| record_refusal_of(controller, &by, call, error))?;
    Ok(Principal { grant, ..by })
}

/// Put a handler's refusal into the audit log. The role that a request needs can depend on its body.
pub(crate) fn record_refusal(controller: &Controller, call: &Call, error: &ApiError) {
    if call.by().name != STRANGER {
        record_refusal_of(controller, call.by(), call, error);
    }
}

fn record_refusal_of(controller: &Controller, by: &Principal, call: &Call, error: &ApiError) {
    if error.code == Code::Forbidden {
        let app = call.path().starts_with("/apps/").then(|| controller.app(call.param(0)).ok()).flatten();
        records::audit::refused(controller, by, call, app.map(|row| row.value.id), error);
    }
}

/// Remember, to some minutes, when a key or token was last used.
fn note_use(controller: &Controller, id: &KeyId) {
    let now = os::clock::now();
    {
        let mut used = controller.used.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if used.get(id).is_some_and(|last| now.since(*last) < USED_EVERY) {
            return;
        }
        used.retain(|_, last| now.since(*last) < USED_EVERY);
        used.insert(id.clone(), now);
    }
    // This write must neither delay nor fail the request.
    if let Err(error) = USED.put(&controller.store, &[id.as_str()], &os::clock::wall().unix_millis(), None) {
        log::debug!(id:% = id, error:% = os::text::chain(&error); "failed to record the last use");
    }
}

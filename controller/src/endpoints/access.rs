//! Authentication and authorization.
//!
//! The controller has two sockets. Callers on the internal one are a host's root or a system app, which may act for the holder of an
//! SSH key. Callers on the external one come from a network and authenticate with a token or a session.

pub(crate) mod audit;
pub(crate) mod keys;
pub(crate) mod oidc;
pub(crate) mod sessions;
pub(crate) mod tokens;

use api::controller::{AS_CONNECTOR, BY, Connector, FOR_APP, FOR_KEY, METRICS};
use api::dashboard::SessionParent;
use api::objects::{CONNECTIONS, TOKENS, TokenRecord, USED};
use data_encoding::BASE64;
use os::clock::WallTime;
use rpc::endpoint::Needs;
use rpc_server::serve::Call;
use types::access::{Grant, Principal, Role};
use types::{ApiError, Code, Fault, KeyId};

use crate::limits::USED_EVERY;
use crate::records::sessions::proof;
use crate::records::state::Controller;
use crate::records::{self, permissions};

/// The prefix of every token, by which people and secret scanners recognize it.
const MARK: &str = "slipway_";

/// Bytes of randomness in a secret, written as hexadecimal digits.
const SECRET_DIGITS: usize = 64;

/// Maximum length of a self-declared caller name.
const NAME_CHARS_MAX: usize = 100;

/// A new secret for the token with that id, and the digest that is stored.
pub(crate) fn new_secret(id: &KeyId) -> (String, String) {
    let secret = os::entropy::secret();
    assert_eq!(secret.len(), SECRET_DIGITS, "a secret has all of its randomness");
    (format!("{MARK}{id}_{secret}"), proof(&secret))
}

/// Identify a caller on the internal socket.
pub(crate) fn inside(controller: &Controller, needs: Needs, call: &Call) -> Result<Principal, ApiError> {
    if let Some(app) = call.header(FOR_APP) {
        let app: types::AppId = app.parse().map_err(|_| ApiError::invalid(FOR_APP, "is not the id of an app"))?;
        let grant = match call.header(AS_CONNECTOR) {
            None => Grant::new(Role::AppDeploy, [app]),
            Some(_) => {
                let connector =
                    CONNECTIONS.get(&controller.store, &[app.as_str()])?.and_then(|row| row.value.connector);
                let error = Fault::RoleTooSmall
                    .error("a project is deployed with the permissions of whoever connected it, whose credential is not known or has expired");
                let is_valid = |one: &Connector| one.ends_ms == 0 || os::clock::wall().unix_millis() < one.ends_ms;
                connector
                    .filter(is_valid)
                    .ok_or_else(|| error.hint("connect it again: slipway repo connect URL"))?
                    .grant
            }
        };
        return admit(controller, Principal::new("repository", grant), needs, call);
    }
    let Some(id) = call.header(FOR_KEY) else {
        let said = call.header(BY).map(|name| name.chars().filter(|c| !c.is_control()).take(NAME_CHARS_MAX).collect());
        let name: String = said.unwrap_or_default();
        return Ok(Principal::operator(if name.is_empty() { "root" } else { &name }));
    };
    let key = keys::valid(controller, id)?;
    note_use(controller, &key.id);
    let name = if key.comment.is_empty() { &key.fingerprint } else { &key.comment };
    let end = key.expires_at.as_deref().and_then(WallTime::parse);
    let principal = Principal {
        ends_ms: end.map_or(0, WallTime::unix_millis),
        ..Principal::new(&format!("key {name}"), key.grant.clone())
    };
    admit(controller, principal, needs, call)
}

/// Identify a caller on the external socket.
pub(crate) fn outside(controller: &Controller, needs: Needs, call: &Call) -> Result<Principal, ApiError> {
    if needs == Needs::Nothing {
        return Ok(Principal::new("a stranger", Grant::nothing()));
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
    let TokenRecord { token, expires_ms, .. } = known(controller, &secret)?;
    note_use(controller, &token.id);
    let principal = Principal { ends_ms: expires_ms, ..Principal::new(&format!("token {}", token.name), token.grant) };
    admit(controller, principal, needs, call)
}

/// The secret of a token or a session that a request has.
fn secret_of(call: &Call) -> Option<String> {
    // Flynn's gRPC clients have a header of their own.
    call.header("authorization").and_then(password).or_else(|| call.header("auth-key").map(str::to_owned))
}

/// The credential of a call that has been admitted.
enum Credential {
    Token(KeyId),
    Session(KeyId),
    /// The caller is on the internal socket.
    None,
}

impl Credential {
    fn of(call: &Call) -> Credential {
        let secret = secret_of(call).unwrap_or_default();
        let id = |mark| KeyId::parse(secret.strip_prefix(mark)?.split_once('_')?.0).ok();
        let session = id(records::sessions::MARK).map(Credential::Session);
        session.or_else(|| id(MARK).map(Credential::Token)).unwrap_or(Credential::None)
    }
}

/// The secret in an `Authorization` header: a basic password with any user name, or a bearer token.
fn password(header: &str) -> Option<String> {
    let (scheme, rest) = header.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(rest.trim().to_owned());
    }
    let decoded = BASE64.decode(rest.trim().as_bytes()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    Some(String::from_utf8(decoded).ok()?.split_once(':')?.1.to_owned())
}

/// The token with this secret, if it is still valid.
fn known(controller: &Controller, secret: &str) -> Result<TokenRecord, ApiError> {
    let unknown = || Fault::TokenUnknown.error("the token is unknown");
    let (id, secret) = secret.strip_prefix(MARK).and_then(|rest| rest.split_once('_')).ok_or_else(unknown)?;
    let id = KeyId::parse(id).map_err(|_| unknown())?;
    let row = TOKENS.get(&controller.store, &[id.as_str()])?;
    // Digests are compared, not secrets, so timing reveals nothing useful.
    let record = row.map(|row| row.value).filter(|record| record.proof == proof(secret)).ok_or_else(unknown)?;
    if crate::changes::credentials::is_expired_token(&record, os::clock::wall()) {
        return Err(Fault::TokenExpired.error(format!("token {} has expired", record.token.name)));
    }
    Ok(record)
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
    match admitted() {
        Ok(grant) => Ok(Principal { grant, ..by }),
        Err(error) => {
            if error.code == Code::Forbidden {
                records::audit::refused(controller, &by, call, &error);
            }
            Err(error)
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_is_found_in_every_form_that_clients_use() {
        let basic = |text: &str| format!("Basic {}", BASE64.encode(text.as_bytes()));
        for header in [basic(":s"), basic("anna:s"), basic("Bearer:s"), "Bearer s".to_owned(), "bearer  s".to_owned()] {
            assert_eq!(password(&header).as_deref(), Some("s"), "{header}");
        }
        for wrong in ["", "Basic", "Basic !", "Digest s", &basic("no colon")] {
            assert_eq!(password(wrong), None, "{wrong}");
        }
    }
}

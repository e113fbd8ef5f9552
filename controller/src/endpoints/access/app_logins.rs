//! Signs the cookie with which a browser passes the login in front of an app. [`types::login`] has the steps.

use api::controller::NewAppLogin;
use api::dashboard::LOGINS;
use api::keyring::Confidential;
use data_encoding::BASE64URL_NOPAD;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use rpc_server::serve::Call;
use types::login::{LoginProof, RETURN_PATH, signed_text};
use types::{ApiError, Code};

use super::bearer::{Credential, secret_of};
use crate::records::change::{By, Change};
use crate::records::state::Controller;
use crate::records::{dashboard, logins, routes, sessions};

/// The host name in a URL that leads to the routers. On another port, somebody else could get the signature.
fn host_name<'a>(controller: &Controller, url: &'a str) -> Option<(&'a str, &'a str)> {
    let host = dashboard::secure_host(url)?;
    let (name, port) = host.split_once(':').map_or((host, None), |(name, port)| (name, Some(port)));
    let own = if url.starts_with("https:") { controller.https_port } else { Some(controller.http_port) };
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    (is_name && port.is_none_or(|port| own.is_some_and(|own| own.to_string() == port))).then_some((name, host))
}

/// Whether a host name has a route with a login, which the caller's role for its app passes.
fn is_admitted(controller: &Controller, call: &Call, name: &str) -> Result<bool, ApiError> {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let wildcards = name.match_indices('.').map(|(at, _)| format!("*{}", &name[at..]));
    for domain in [name.clone()].into_iter().chain(wildcards) {
        let found = routes::of_domain(&controller.store, &domain)?;
        if !found.is_empty() {
            let mut owned = found.iter().filter_map(|route| Some((route, routes::owner(controller, route)?)));
            return Ok(owned.any(|(route, app)| {
                let visitors = types::audience::Admission::of(route, &app.visitors).visitors;
                visitors.login && call.by().grant.allows(visitors.least_role(), &app)
            }));
        }
    }
    Ok(false)
}

/// `POST /app-logins`
pub(super) fn create(controller: &Controller, call: &Call, new: &NewAppLogin) -> Result<Confidential, ApiError> {
    let (Credential::Session(_), Some(secret)) = (Credential::of(call), secret_of(call)) else {
        return Err(ApiError::new(Code::PreconditionFailed, "only a browser's session signs in to an app")
            .hint("a program sends its token to the app, as `Authorization: Bearer TOKEN`"));
    };
    let invalid = || ApiError::invalid("url", "is not the address of an app");
    let (name, host) = host_name(controller, &new.url).filter(|(name, _)| name.len() <= 255).ok_or_else(invalid)?;
    if !is_admitted(controller, call, name)? {
        let message = format!("{} has no role that passes a login at {name}", call.by().name);
        return Err(ApiError::new(Code::Forbidden, message).hint("ask an admin of the app for a role"));
    }
    let seed = ring::digest::digest(&ring::digest::SHA256, format!("app login {secret}").as_bytes());
    let key = Ed25519KeyPair::from_seed_unchecked(seed.as_ref()).expect("a digest has the length of a seed");
    let store = &controller.store;
    let (id, _) = controller.writer.commit(By::Platform, || {
        let (record, holder) = sessions::authenticate(store, &secret)?;
        let proof = LoginProof::PublicKey(BASE64URL_NOPAD.encode(key.public_key().as_ref()));
        let (id, row) = logins::credential(record.session.id.as_str(), holder, record.expires_ms, proof);
        let parts = Vec::from_iter(id.split('/'));
        let change = match LOGINS.get(store, &parts)? {
            Some(known) if known.value == row => Change::new(),
            _ => Change::new().with(|txn| LOGINS.put_in(txn, &parts, &row)),
        };
        Ok((change, record.session.id))
    })?;
    let signature = BASE64URL_NOPAD.encode(key.sign(&signed_text(name, id.as_str(), &new.nonce_digest)).as_ref());
    let (scheme, rest) = new.url.split_once("://").ok_or_else(invalid)?;
    let target = BASE64URL_NOPAD.encode(&rest.as_bytes()[host.len()..]);
    Ok(Confidential(format!("{scheme}://{host}{RETURN_PATH}?{id}.{signature}.{target}")))
}

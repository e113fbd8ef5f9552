//! Signs users in through OpenID Connect, with the authorization code flow and PKCE.
//!
//! The controller has no network, so its host's daemon sends the requests. The ID token comes straight from the provider's token
//! endpoint over TLS, which takes the place of its signature (OpenID Connect Core 3.1.3.7). A token from a client is never accepted.

mod claims;
mod enrolment;

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::controller::{
    CreatedSession, OidcRule, OidcRuleChange, OidcSettings, OidcSignIn, OidcStart, OidcStatus, SignInMethod,
    SignInOptions,
};
use api::dashboard::{OIDC, OIDC_OWNER, OIDC_PATH, OidcRecord, SessionParent};
use api::keyring::Confidential;
use api::objects::LATEST;
use api::operator::{FETCH, Fetch};
use api::users::{Scope, USERS};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use rpc::Client;
use rpc::client::with_query;
use rpc::endpoint::percent_encode;
use rpc_server::serve::Call;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};
use types::access::{Grant, Principal};
use types::{ApiError, Code};

use self::claims::Claims;
use super::delegation;
use super::sessions::Applicant;
use crate::changes::cluster::oidc::{put, store, validate, with_present_names, without_secret, words};
use crate::endpoints::etag;
use crate::limits::OIDC_REQUESTS_MAX;
use crate::records::change::Caller;
use crate::records::change::{Change, json};
use crate::records::dashboard::{self, secure_host};
use crate::records::state::Controller;
use crate::records::users::{self, scopes};
use crate::records::{audit, credentials, secrets};

/// The time for which a discovery document is used. Anybody can start a sign-in, and must not cause a request each time.
const DISCOVERY_REUSE: Duration = Duration::from_secs(60);

/// The discovery document.
#[derive(Deserialize)]
struct Provider {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    scopes_supported: Vec<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    #[serde(default)]
    access_token: String,
}

fn provider_error(message: String) -> ApiError {
    ApiError::new(Code::PreconditionFailed, message)
        .hint("a cluster-admin can compare `slipway dashboard oidc` with the client's settings at the provider")
}

/// Send a request to the provider, and read its JSON.
fn fetch<T: DeserializeOwned>(controller: &Controller, settings: &OidcSettings, request: Fetch) -> Result<T, ApiError> {
    let url = os::text::printable(&request.url, 200);
    if secure_host(&request.url).is_none() {
        return Err(provider_error(format!("the OpenID provider's address {url} does not have HTTPS")));
    }
    let request = Fetch { ca: settings.ca.clone(), ..request };
    let has_slot = controller.oidc_requests.fetch_add(1, Ordering::Relaxed) < OIDC_REQUESTS_MAX;
    let daemon = Client::socket(&api::paths::host_socket(&controller.run_dir));
    let response = has_slot.then(|| daemon.call(&FETCH, &[], &request));
    controller.oidc_requests.fetch_sub(1, Ordering::Relaxed);
    let busy = || ApiError::retryable(Code::RateLimited, "too many sign-ins are in progress").hint("try again");
    let response = response.ok_or_else(busy)??;
    if response.status != 200 {
        let body: serde_json::Value = serde_json::from_str(&response.body.0).unwrap_or_default();
        let reason =
            Vec::from_iter(["error", "error_description"].iter().filter_map(|name| body[name].as_str())).join(": ");
        let reason = os::text::printable(if reason.is_empty() { "no reason given" } else { &reason }, 200);
        return Err(provider_error(format!("{url} responded with status {}: {reason}", response.status)));
    }
    // The parser's message may quote a token.
    serde_json::from_str(&response.body.0)
        .map_err(|_| provider_error(format!("{url} did not respond as an OpenID provider")))
}

fn discover(controller: &Controller, record: &OidcRecord) -> Result<Provider, ApiError> {
    let issuer = record.settings.issuer.trim_end_matches('/');
    let url = format!("{issuer}/.well-known/openid-configuration");
    let cache = || controller.oidc_provider.lock().unwrap_or_else(PoisonError::into_inner);
    let cached =
        cache().clone().filter(|(id, time, _)| *id == record.id && os::clock::now().since(*time) < DISCOVERY_REUSE);
    let entry = match cached {
        Some(entry) => entry,
        None => {
            let document = fetch(controller, &record.settings, Fetch { url: url.clone(), ..Fetch::default() })?;
            cache().insert((record.id.clone(), os::clock::now(), document)).clone()
        }
    };
    let provider: Provider = serde_json::from_value(entry.2)
        .map_err(|_| provider_error(format!("{url} did not respond as an OpenID provider")))?;
    if provider.issuer.trim_end_matches('/') != issuer {
        let other = os::text::printable(&provider.issuer, 200);
        return Err(provider_error(format!("the provider's issuer is {other}, and not {issuer}")));
    }
    if secure_host(&provider.authorization_endpoint).is_none() {
        return Err(provider_error("the provider's authorization endpoint does not have HTTPS".to_owned()));
    }
    Ok(provider)
}

/// The settings with the client secret in plain text.
pub(crate) fn opened(controller: &Controller, mut record: OidcRecord) -> Result<OidcRecord, ApiError> {
    secrets::open_texts(controller, OIDC_OWNER, std::iter::once(&mut record.settings.client_secret.0))?;
    Ok(record)
}

/// The settings for a sign-in that returns to `redirect_uri`, which must be the dashboard's.
fn for_sign_in(controller: &Controller, redirect_uri: &str) -> Result<OidcRecord, ApiError> {
    let off = || ApiError::new(Code::NotFound, "OpenID Connect is off").hint("sign in with `slipway dashboard`");
    let record = users::oidc(&controller.store)?.ok_or_else(off)?;
    dashboard::own_name(controller, "redirect_uri", redirect_uri, OIDC_PATH)?;
    Ok(record)
}

/// `GET /sign-in`
pub(crate) fn options(controller: &Controller) -> Result<SignInOptions, ApiError> {
    Ok(SignInOptions {
        oidc_issuer: users::oidc(&controller.store)?.map(|record| record.settings.issuer),
        has_users: USERS.count(&controller.store, &[])? > 0,
        dashboard: dashboard::address(controller).ok().map(|address| address.origin),
    })
}

/// `POST /sign-in/oidc/start`
pub(crate) fn start(controller: &Controller, request: &OidcStart) -> Result<String, ApiError> {
    let record = for_sign_in(controller, &request.redirect_uri)?;
    let provider = discover(controller, &record)?;
    let settings = record.settings;
    let scope = match (settings.scopes.is_empty(), provider.scopes_supported.iter().any(|scope| scope == "groups")) {
        (false, _) => settings.scopes.join(" "),
        (true, true) => "openid email profile groups".to_owned(),
        (true, false) => "openid email profile".to_owned(),
    };
    let query = form(&[
        ("response_type", "code"),
        ("client_id", &settings.client_id),
        ("redirect_uri", &request.redirect_uri),
        ("scope", &scope),
        ("state", &request.state),
        ("nonce", &request.challenge),
        ("code_challenge", &request.challenge),
        ("code_challenge_method", "S256"),
    ]);
    let separator = if provider.authorization_endpoint.contains('?') { '&' } else { '?' };
    Ok(format!("{}{separator}{query}", provider.authorization_endpoint))
}

fn form(fields: &[(&str, &str)]) -> String {
    with_query(String::new(), fields).split_off(1)
}

/// Exchange the authorization code.
fn redeem(
    controller: &Controller,
    settings: &OidcSettings,
    provider: &Provider,
    request: &OidcSignIn,
) -> Result<Tokens, ApiError> {
    let attempt = |in_form: bool| {
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", request.code.0.as_str()),
            ("redirect_uri", &request.redirect_uri),
            ("code_verifier", &request.verifier.0),
        ];
        let mut authorization = None;
        if in_form {
            fields.extend([("client_id", settings.client_id.as_str()), ("client_secret", &settings.client_secret.0)]);
        } else {
            let login =
                format!("{}:{}", percent_encode(&settings.client_id), percent_encode(&settings.client_secret.0));
            authorization = Some(Confidential(format!("Basic {}", BASE64.encode(login.as_bytes()))));
        }
        let form = Some(Confidential(form(&fields)));
        fetch(
            controller,
            settings,
            Fetch { url: provider.token_endpoint.clone(), authorization, form, ..Fetch::default() },
        )
    };
    // Providers disagree about the encoding of a secret in the header, so the form is preferred. They list the methods of all
    // clients, though, and this one may be registered for the other.
    let in_form = provider.token_endpoint_auth_methods_supported.iter().any(|method| method == "client_secret_post");
    attempt(in_form)
        .or_else(|error| if error.message.contains(": invalid_client") { attempt(!in_form) } else { Err(error) })
}

/// The settings, and the provider's claims about the account behind an authorization code.
fn identify(controller: &Controller, request: &OidcSignIn) -> Result<(OidcRecord, Claims), ApiError> {
    let record = opened(controller, for_sign_in(controller, &request.redirect_uri)?)?;
    let settings = &record.settings;
    let provider = discover(controller, &record)?;
    let tokens = redeem(controller, settings, &provider, request)?;
    let nonce = BASE64URL_NOPAD.encode(&Sha256::digest(request.verifier.0.as_bytes()));
    let now_s = os::clock::wall().unix_millis() / 1_000;
    let mut claims = Claims::of_id_token(&tokens.id_token, &provider.issuer, &settings.client_id, &nonce, now_s)
        .map_err(|rule| provider_error(format!("the provider's ID token {rule}")))?;
    let is_needed = claims.needs_more(settings);
    if let Some(url) = provider.userinfo_endpoint.filter(|_| is_needed || claims.lacks_verification(settings)) {
        let authorization = Some(Confidential(format!("Bearer {}", tokens.access_token)));
        match fetch(controller, settings, Fetch { url, authorization, ..Fetch::default() }) {
            Ok(info) => claims.add(info),
            Err(error) if is_needed => return Err(error),
            Err(error) => log::warn!(error:% = error; "failed to get the user info"),
        }
    }
    Ok((record, claims))
}

/// `POST /identity`
pub(crate) fn link(controller: &Controller, call: &Call, request: &OidcSignIn) -> Result<(), ApiError> {
    let store = &controller.store;
    // An account that was linked by its address must not vouch for itself.
    let session = super::bearer::secret_of(call)
        .map(|secret| crate::records::sessions::find(store, &secret))
        .transpose()?
        .flatten();
    if !session.is_some_and(|session| matches!(session.parent, SessionParent::Passkey(_))) {
        let error = ApiError::new(
            Code::PreconditionFailed,
            "only a browser that was signed in with a passkey can link an account",
        );
        return Err(error.hint("without a passkey, use the link of `slipway user invite NAME`"));
    }
    let (record, claims) = identify(controller, request)?;
    let identity = claims.identity(&record.settings, os::clock::wall().unix_millis());
    let change = || {
        let old = super::sessions::person(store, call)?;
        let change = users::put(Change::new(), Some(&old), &enrolment::link(store, old.clone(), &identity)?);
        Ok((change.described(format!("linked {} while signed in", enrolment::account(&identity))), ()))
    };
    controller.writer.commit(call, change).map(drop)
}

/// `POST /sign-in/oidc`
pub(crate) fn finish(controller: &Controller, call: &Call, request: &OidcSignIn) -> Result<CreatedSession, ApiError> {
    let store = &controller.store;
    let (record, claims) = identify(controller, request)?;
    let identity = claims.identity(&record.settings, os::clock::wall().unix_millis());
    let enrol = || match &request.invitation {
        Some(code) => {
            let old = users::invited(store, &code.0)?;
            let user = enrolment::link(store, api::users::UserRecord { invitation: None, ..old.clone() }, &identity)?;
            Ok((Some(old), user))
        }
        None => enrolment::enrol(store, &record, &claims, &identity),
    };
    let admitted = enrol().and_then(|(_, user)| Ok((credentials::person(store, &user, None)?, user)));
    let (user, drafted) = admitted.inspect_err(|error| {
        if error.code == Code::Forbidden {
            let name =
                format!("user {}", os::text::printable(identity.address.as_deref().unwrap_or(claims.name()), 100));
            audit::refused(controller, &Principal { name, ..call.by().clone() }, call, None, error);
        }
    })?;
    let parent = SessionParent::Oidc { settings: record.id.clone(), subject: identity.subject.clone() };
    let applicant = Applicant { user, parent, method: SignInMethod::Oidc, client: &request.client };
    applicant.sign_in(controller, call, || {
        let (old, mut user) = enrol()?;
        if old.as_ref().is_some_and(|old| old.id != drafted.id) {
            return Err(ApiError::new(Code::Conflict, "the user was created during this sign-in").hint("sign in again"));
        }
        user.id = drafted.id.clone();
        let change = users::put(Change::new(), old.as_ref(), &user);
        let account = enrolment::account(&identity);
        Ok(match (&request.invitation, old) {
            (Some(_), _) => change.described(format!("linked {account} through an invitation, and signed in")),
            (None, None) => change.detailed(format!("joined as a new user with {account}")),
            (None, Some(_)) => change,
        })
    })
}

/// `GET /oidc`
pub(crate) fn status(controller: &Controller) -> Result<OidcStatus, ApiError> {
    let address = dashboard::address(controller).ok();
    Ok(OidcStatus {
        settings: with_present_names(controller)?.map(|record| without_secret(&record)),
        redirect_uri: address.map(|address| address.origin + OIDC_PATH),
    })
}

/// `PUT /oidc`
pub(crate) fn set(controller: &Controller, call: &Call, settings: OidcSettings) -> Result<OidcStatus, ApiError> {
    validate(&settings)?;
    delegation::check_lasting(call.by())?;
    let grants = settings.rules.iter().map(|rule| grant(controller, call, rule)).collect::<Result<_, _>>()?;
    let revocations = users::oidc(&controller.store)?.map_or(0, |old| old.revocations + 1);
    let record = OidcRecord { id: os::entropy::uuid(), settings, grants, revocations };
    discover(controller, &record)?;
    store(controller, &Caller::of(call), record, || etag::check(call, || status(controller)))?;
    status(controller)
}

/// The grant of a rule. Its projects are resolved with each request instead.
fn grant(controller: &Controller, call: &Call, rule: &OidcRule) -> Result<Grant, ApiError> {
    scopes::check_role(&controller.store, rule.role, &rule.apps)?;
    let mut parts = Vec::from_iter(rule.apps.is_empty().then(|| Grant::new(rule.role, [])));
    let present = users::oidc(&controller.store)?.map(|record| record.grants).unwrap_or_default();
    for name in &rule.apps {
        // A deleted app keeps its rule, since it can return.
        if let Some(id) = present.iter().flat_map(|grant| &grant.apps).find(|id| id.as_str() == name) {
            parts.push(Grant::new(rule.role, [id.clone()]));
        } else if let Scope::App(id) = scopes::find(&controller.store, call.by(), name)?.0 {
            parts.push(Grant::new(rule.role, [id]));
        }
    }
    Ok(Grant::union(parts))
}

/// The settings after a change of their rules.
pub(crate) fn with_rule(controller: &Controller, call: &Call, change: &OidcRuleChange) -> Result<OidcRecord, ApiError> {
    let off = || {
        ApiError::new(Code::NotFound, "OpenID Connect is off").hint("`slipway dashboard oidc` shows how to set it up")
    };
    let mut record = with_present_names(controller)?.ok_or_else(off)?;
    let mut all = Vec::from_iter(record.settings.rules.drain(..).zip(record.grants.drain(..)));
    let count = all.len();
    all.retain(|(rule, _)| match change {
        OidcRuleChange::Add(new) => (&rule.users, &rule.apps) != (&new.users, &new.apps),
        OidcRuleChange::Remove(users) => rule.users != *users,
    });
    record.revocations += u64::from(all.len() < count);
    match change {
        OidcRuleChange::Add(rule) => {
            delegation::check_lasting(call.by())?;
            all.push((rule.clone(), grant(controller, call, rule)?));
        }
        OidcRuleChange::Remove(users) if all.len() == count => {
            return Err(ApiError::not_found("rule for", users).hint("`slipway dashboard oidc` lists the rules"));
        }
        OidcRuleChange::Remove(_) => {}
    }
    (record.settings.rules, record.grants) = all.into_iter().unzip();
    validate(&record.settings)?;
    Ok(record)
}

/// `PUT /oidc/rules`
pub(crate) fn set_rule(controller: &Controller, call: &Call, change: &OidcRuleChange) -> Result<OidcStatus, ApiError> {
    controller.writer.commit(call, || {
        let stored = put(&with_rule(controller, call, change)?);
        let stored = match change {
            OidcRuleChange::Add(rule) => stored.authored("oidc_rule", rule.users.clone(), None).detailed(words(rule)),
            OidcRuleChange::Remove(users) => stored.detailed(format!("none for {users}")),
        };
        Ok((stored, ()))
    })?;
    status(controller)
}

/// `DELETE /oidc`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<OidcStatus, ApiError> {
    let change = Change::new().with(|txn| txn.delete(&OIDC.key(&[LATEST]))).tell(None, "oidc", LATEST, json(&()));
    controller.writer.commit(call, || Ok((change.clone(), ())))?;
    status(controller)
}

//! Signs users in through OpenID Connect, with the authorization code flow and PKCE.
//!
//! The controller has no network, so its host's daemon sends the requests. The ID token comes straight from the provider's token
//! endpoint over TLS, which takes the place of its signature (OpenID Connect Core 3.1.3.7). A token from a client is never accepted.

mod claims;

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::controller::{
    CreatedSession, OidcSettings, OidcSignIn, OidcStart, OidcStatus, Restored, SignInMethod, SignInOptions,
};
use api::dashboard::{OIDC, OIDC_OWNER, OIDC_PATH, OidcRecord, SessionParent, is_localhost};
use api::keyring::Confidential;
use api::objects::LATEST;
use api::operator::{FETCH, Fetch};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use rpc::Client;
use rpc::client::with_query;
use rpc::endpoint::percent_encode;
use rpc_server::serve::Call;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};
use types::access::Principal;
use types::{ApiError, Code};

use self::claims::Claims;
use super::sessions::Applicant;
use super::tokens;
use crate::limits::{OIDC_REQUESTS_MAX, OIDC_RULES_MAX};
use crate::records::change::{Change, json};
use crate::records::state::Controller;
use crate::records::{audit, dashboard, secrets};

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

/// The host and port of a URL with HTTPS, or of one on localhost.
fn secure_host(url: &str) -> Option<&str> {
    let (scheme, rest) = url.split_once("://").filter(|_| url.bytes().all(|byte| byte.is_ascii_graphic()))?;
    let host = rest.split(['/', '?', '#']).next().filter(|host| !host.is_empty() && !host.contains(['@', '\\']))?;
    (scheme == "https" || (scheme == "http" && is_localhost(host))).then_some(host)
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
        let reason = body["error_description"].as_str().or(body["error"].as_str()).unwrap_or("no reason given");
        let reason = os::text::printable(reason, 200);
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

fn stored(controller: &Controller) -> Result<Option<OidcRecord>, ApiError> {
    Ok(OIDC.get(&controller.store, &[LATEST])?.map(|row| row.value))
}

/// The settings with the client secret in plain text.
pub(crate) fn opened(controller: &Controller, mut record: OidcRecord) -> Result<OidcRecord, ApiError> {
    secrets::open_texts(controller, OIDC_OWNER, std::iter::once(&mut record.settings.client_secret.0))?;
    Ok(record)
}

/// The settings for a sign-in that returns to `redirect_uri`, which must be the dashboard's.
fn for_sign_in(controller: &Controller, redirect_uri: &str) -> Result<OidcRecord, ApiError> {
    let off = || ApiError::new(Code::NotFound, "OpenID Connect is off").hint("sign in with `slipway dashboard`");
    let record = stored(controller)?.ok_or_else(off)?;
    let host = secure_host(redirect_uri).filter(|host| redirect_uri.ends_with(&format!("://{host}{OIDC_PATH}")));
    let name = host.and_then(|host| host.split(':').next());
    if !dashboard::addresses(controller)?.iter().any(|address| Some(address.domain.as_str()) == name) {
        return Err(ApiError::invalid("redirect_uri", "is not an address of the dashboard"));
    }
    Ok(record)
}

/// `GET /sign-in`
pub(crate) fn options(controller: &Controller) -> Result<SignInOptions, ApiError> {
    Ok(SignInOptions { oidc_issuer: stored(controller)?.map(|record| record.settings.issuer) })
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
    let mut fields = vec![
        ("grant_type", "authorization_code"),
        ("code", request.code.0.as_str()),
        ("redirect_uri", &request.redirect_uri),
        ("code_verifier", &request.verifier.0),
    ];
    let mut authorization = None;
    // Providers disagree about the encoding of a secret in the header, so the form is preferred.
    if provider.token_endpoint_auth_methods_supported.iter().any(|method| method == "client_secret_post") {
        fields.extend([("client_id", settings.client_id.as_str()), ("client_secret", &settings.client_secret.0)]);
    } else {
        let login = format!("{}:{}", percent_encode(&settings.client_id), percent_encode(&settings.client_secret.0));
        authorization = Some(Confidential(format!("Basic {}", BASE64.encode(login.as_bytes()))));
    }
    let form = Some(Confidential(form(&fields)));
    fetch(controller, settings, Fetch { url: provider.token_endpoint.clone(), authorization, form, ..Fetch::default() })
}

/// `POST /sign-in/oidc`
pub(crate) fn finish(controller: &Controller, call: &Call, request: &OidcSignIn) -> Result<CreatedSession, ApiError> {
    let record = opened(controller, for_sign_in(controller, &request.redirect_uri)?)?;
    let settings = &record.settings;
    let provider = discover(controller, &record)?;
    let tokens = redeem(controller, settings, &provider, request)?;
    let nonce = BASE64URL_NOPAD.encode(&Sha256::digest(request.verifier.0.as_bytes()));
    let now_s = os::clock::wall().unix_millis() / 1_000;
    let mut claims = Claims::of_id_token(&tokens.id_token, &provider.issuer, &settings.client_id, &nonce, now_s)
        .map_err(|rule| provider_error(format!("the provider's ID token {rule}")))?;
    if let Some(url) = provider.userinfo_endpoint.filter(|_| claims.needs_more(settings)) {
        let authorization = Some(Confidential(format!("Bearer {}", tokens.access_token)));
        claims.add(fetch(controller, settings, Fetch { url, authorization, ..Fetch::default() })?);
    }
    let name = format!("user {}", os::text::printable(claims.name(), 100));
    let Some(grant) = claims.grant(settings, &record.grants) else {
        let error = ApiError::new(Code::Forbidden, format!("{name} has no role in this cluster"))
            .hint("a cluster-admin can add a rule for one of your groups, or for your verified e-mail address");
        audit::refused(controller, &Principal { name, ..call.by().clone() }, call, &error);
        return Err(error);
    };
    let parent = SessionParent::Oidc { settings: record.id.clone(), subject: claims.subject().to_owned() };
    let user = Principal::new(&name, grant);
    let applicant = Applicant { user, parent, method: SignInMethod::Oidc, client: &request.client };
    applicant.sign_in(controller, call, || Ok(Change::new()))
}

/// `GET /oidc`
pub(crate) fn status(controller: &Controller) -> Result<OidcStatus, ApiError> {
    let address = dashboard::addresses(controller).ok().and_then(|all| all.into_iter().next());
    Ok(OidcStatus {
        settings: stored(controller)?.map(|record| without_secret(&record)),
        redirect_uri: address.map(|address| address.origin + OIDC_PATH),
    })
}

fn without_secret(record: &OidcRecord) -> OidcSettings {
    OidcSettings { client_secret: Confidential::default(), ..record.settings.clone() }
}

fn validate(settings: &OidcSettings) -> Result<(), ApiError> {
    if secure_host(&settings.issuer).is_none() || settings.issuer.contains(['?', '#']) {
        return Err(ApiError::invalid("issuer", "must be an https:// URL without a query"));
    }
    if settings.client_id.is_empty() || settings.client_secret.0.is_empty() {
        return Err(ApiError::invalid("client_id", "and client_secret are required"));
    }
    if !settings.scopes.is_empty() && !settings.scopes.iter().any(|scope| scope == "openid") {
        return Err(ApiError::invalid("scopes", "must include openid"));
    }
    if !(1..=OIDC_RULES_MAX).contains(&settings.rules.len()) {
        return Err(ApiError::invalid("rules", &format!("must have 1 to {OIDC_RULES_MAX} entries")));
    }
    match settings.rules.iter().find(|rule| !claims::is_users(&rule.users)) {
        Some(rule) => Err(ApiError::invalid(
            "rules",
            &format!("has {:?}, which is not group:NAME, an address or *@DOMAIN", rule.users),
        )),
        None => Ok(()),
    }
}

/// `PUT /oidc`
pub(crate) fn set(controller: &Controller, call: &Call, settings: OidcSettings) -> Result<OidcStatus, ApiError> {
    validate(&settings)?;
    if call.by().ends_ms > 0 {
        let error =
            ApiError::new(Code::Forbidden, format!("{} expires, and the roles of these rules do not", call.by().name));
        return Err(error.hint("set them on a host, or with a token that does not expire"));
    }
    let grants = settings.rules.iter().map(|rule| tokens::grant(controller, call, rule.role, &rule.apps));
    let grants = grants.collect::<Result<_, _>>()?;
    let record = OidcRecord { id: os::entropy::uuid(), settings, grants };
    discover(controller, &record)?;
    store(controller, call, record)?;
    status(controller)
}

fn store(controller: &Controller, call: &Call, mut record: OidcRecord) -> Result<(), ApiError> {
    secrets::seal_texts(controller, OIDC_OWNER, std::iter::once(&mut record.settings.client_secret.0))?;
    let change = Change::new().with(|txn| OIDC.put_in(txn, &[LATEST], &record));
    let change = change.tell(None, "oidc", LATEST, json(&without_secret(&record)));
    controller.writer.commit(call, || Ok((change.clone(), ()))).map(drop)
}

/// `DELETE /oidc`
pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<OidcStatus, ApiError> {
    let change = Change::new().with(|txn| txn.delete(&OIDC.key(&[LATEST]))).tell(None, "oidc", LATEST, json(&()));
    controller.writer.commit(call, || Ok((change.clone(), ())))?;
    status(controller)
}

/// Take the settings of a backup, unless this cluster has its own.
pub(crate) fn restore(controller: &Controller, call: &Call, record: &OidcRecord) -> Result<Restored, ApiError> {
    validate(&record.settings)?;
    if stored(controller)?.is_none() {
        store(controller, call, record.clone())?;
    }
    Ok(Restored::default())
}

//! Signs a browser in with a passkey, a link, a token or OpenID Connect. Each ends with a session of the API, whose secret is the cookie.

use std::sync::{Mutex, PoisonError};

use api::controller::{
    self as endpoints, CreatedSession, DeviceApproval, LinkSignIn, NewSession, OidcSignIn, OidcStart, PasskeyResponse,
    PasskeyStart,
};
use api::dashboard::{INVITATION_PATH, LINK_PATH, OIDC_PATH};
use api::keyring::Confidential;
use os::clock::WallTime;
use rpc::Client;
use rpc::endpoint::{percent_decode, percent_encode};
use rpc_server::serve::{Call, Exchange};
use serde_json::json;
use types::{ApiError, Code};

use crate::core::form::Form;
use crate::core::security::{self, OIDC_COOKIE, SESSION_COOKIE, SIGN_IN_COOKIE, derive, local_path, set_cookie};
use crate::core::throttle::Throttle;
use crate::render::{error_data, render};
use crate::reply::{self, HTML, Outcome};
use crate::request::{FIRST_CALL_TIMEOUT, Request, address, client, cookie};

/// The time for which a sign-in form can stay open, and the time at the OpenID provider, in seconds.
const FORM_AGE_S: u64 = 86_400;
const PROVIDER_AGE_S: u64 = 900;

/// The purposes of a visit to the provider besides a sign-in, in its cookie. The first is followed by an invitation's code, and the
/// second by a digest of the session that has begun it.
const JOINS: &str = "joins ";
const LINKS: &str = "links ";

/// A request that may be a part of signing in.
pub(crate) struct SignIn<'a> {
    pub(crate) api: &'a Client,
    pub(crate) throttle: &'a Mutex<Throttle>,
    pub(crate) call: &'a Call,
    /// The dashboard's own origin.
    pub(crate) origin: &'a str,
}

impl SignIn<'_> {
    pub(crate) fn has_path(&self) -> bool {
        self.call.path().split('/').nth(1) == Some("sign-in")
    }

    /// Makes an attempt, unless too many of this client's have failed.
    fn throttled<T>(&self, attempt: impl FnOnce() -> Result<T, ApiError>) -> Result<T, ApiError> {
        let client =
            address(self.call).map(|address| os::socket::client_prefix(address).to_string()).unwrap_or_default();
        let throttle = || self.throttle.lock().unwrap_or_else(PoisonError::into_inner);
        throttle().begin(os::clock::now(), &client).map_err(|wait| {
            ApiError::new(Code::RateLimited, "too many sign-ins from your address have failed")
                .hint(format!("try again in {} s", wait.as_secs() + 1))
        })?;
        attempt()
            .inspect(|_| throttle().succeed(&client))
            .inspect_err(|error| log::warn!(client, error:% = error; "sign-in failed"))
    }

    pub(crate) fn get(&self, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
        let mut error = None;
        if self.call.path() == OIDC_PATH {
            exchange.add_header("Set-Cookie", &set_cookie(OIDC_COOKIE, "", 0));
            match self.finish_oidc(exchange) {
                Ok(next) => {
                    reply::redirect(exchange, &next);
                    return Ok(());
                }
                Err(cause) => error = Some(cause),
            }
        }
        // An app could otherwise send its visitors to a link of its owner's, and they would work in that session.
        let is_from_app = matches!(self.call.header("sec-fetch-site"), Some("same-site" | "cross-site"));
        let is_link = self.call.path() == LINK_PATH;
        if is_link && is_from_app {
            let refusal = ApiError::new(Code::Forbidden, "a sign-in link cannot be opened from another page");
            error = Some(refusal.hint("run `slipway dashboard`, and paste its link into the address bar"));
        }
        let nonce = cookie(self.call, SIGN_IN_COOKIE).map_or_else(os::entropy::secret, str::to_owned);
        exchange.add_header("Set-Cookie", &set_cookie(SIGN_IN_COOKIE, &nonce, FORM_AGE_S));
        let options = self.api.clone().timeout(Some(FIRST_CALL_TIMEOUT)).call(&endpoints::SIGN_IN_OPTIONS, &[], &());
        let options = options.unwrap_or_default();
        let data = json!({
            "csrf": security::csrf_token(&nonce),
            "next": local_path(self.call.query("next").unwrap_or("/")),
            "app_host": self.call.query("next").and_then(app_host),
            "has_ended": self.call.query("ended").is_some(),
            "is_link": is_link && !is_from_app,
            "is_invitation": self.call.path() == INVITATION_PATH,
            "user_code": self.call.query("code").filter(|_| self.call.path() == INVITATION_PATH),
            "has_users": options.has_users,
            "usual_origin": options.dashboard.filter(|origin| origin.split("://").nth(1) != self.call.header("host")),
            "provider": options.oidc_issuer.as_ref().and_then(|issuer| issuer.split('/').nth(2)),
            "error": error.as_ref().map(error_data),
        });
        let status = error.map_or(200, |error| error.code.status());
        reply::send(self.call, exchange, status, HTML, &render("sign-in", &data)?);
        Ok(())
    }

    pub(crate) fn post(&self, form: &Form, exchange: &mut Exchange<'_>) -> Result<Outcome, ApiError> {
        let next = local_path(form.raw("next"));
        let client = client(self.call);
        let session = match self.call.path() {
            OIDC_PATH => {
                let code = form.text("code").split('.').next().unwrap_or_default();
                let purpose = if form.raw("joins") == "on" { format!("{JOINS}{code}") } else { String::new() };
                return self.throttled(|| start_oidc(self.api, self.origin, (next, &purpose), exchange));
            }
            "/sign-in/passkey/start" => {
                // The fragment of an invitation link also has the API's address.
                let code = form.text("code").split('.').next().map(|code| Confidential(code.to_owned()));
                let start = PasskeyStart {
                    origin: self.origin.to_owned(),
                    invitation: code.filter(|_| form.raw("joins") == "on"),
                };
                return Ok(Outcome::Data(json!(self.api.call(&endpoints::SIGN_IN_PASSKEY_START, &[], &start)?)));
            }
            "/sign-in/passkey" => self.throttled(|| {
                Ok(self.api.call(&endpoints::SIGN_IN_PASSKEY, &[], &passkey_response(self.call, form)?)?)
            }),
            LINK_PATH => self.throttled(|| {
                let request = LinkSignIn { code: Confidential(form.text("code").to_owned()), client };
                Ok(self.api.call(&endpoints::SIGN_IN_LINK, &[], &request)?)
            }),
            _ => self.throttled(|| {
                let token = form.required("token")?;
                if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
                    return Err(ApiError::invalid("token", "is not the secret of a token, which starts with slipway_"));
                }
                let api = self.api.clone().header("Authorization", format!("Bearer {token}"));
                Ok(api.call(&endpoints::SESSION_CREATE, &[], &NewSession { client })?)
            }),
        }?;
        keep_session(exchange, &session);
        if let Ok(code) = form.required("user_code") {
            let api = self.api.clone().header("Authorization", format!("Bearer {}", session.secret.0));
            api.call(&endpoints::DEVICE_APPROVE, &[], &DeviceApproval { user_code: code.to_owned() })?;
            return Ok(Outcome::Go("You have joined. Go back to your terminal".to_owned(), next.to_owned()));
        }
        Ok(Outcome::Go(format!("Signed in as {}", session.session.name), next.to_owned()))
    }

    /// Returns the page to go to.
    fn finish_oidc(&self, exchange: &mut Exchange<'_>) -> Result<String, ApiError> {
        let refusal = |message: String| ApiError::new(Code::Forbidden, message).hint("sign in again");
        let begun = cookie(self.call, OIDC_COOKIE).and_then(|value| value.split_once(':'));
        let begun = begun.filter(|(verifier, _)| self.call.query("state") == Some(&derive("state ", verifier)));
        let (verifier, next) =
            begun.ok_or_else(|| refusal("this sign-in did not start in this browser, or took too long".into()))?;
        let Some(code) = self.call.query("code") else {
            let reason = self.call.query("error_description").or(self.call.query("error")).unwrap_or("no reason given");
            return Err(refusal(format!("the provider refused the sign-in: {}", os::text::printable(reason, 200))));
        };
        let (next, purpose) = next.split_once(':').unwrap_or((next, ""));
        let purpose = percent_decode(purpose).unwrap_or_default();
        let request = OidcSignIn {
            invitation: purpose.strip_prefix(JOINS).map(|code| Confidential(code.to_owned())),
            redirect_uri: format!("{}{OIDC_PATH}", self.origin),
            code: Confidential(code.to_owned()),
            verifier: Confidential(verifier.to_owned()),
            client: client(self.call),
        };
        if let Some(begun_by) = purpose.strip_prefix(LINKS) {
            let session = cookie(self.call, SESSION_COOKIE).filter(|session| derive(LINKS, session) == begun_by);
            let session =
                session.ok_or_else(|| refusal("the session that began to link this account has ended".into()))?;
            self.api.clone().header("Authorization", format!("Bearer {session}")).call(
                &endpoints::IDENTITY_LINK,
                &[],
                &request,
            )?;
        } else {
            keep_session(exchange, &self.throttled(|| Ok(self.api.call(&endpoints::SIGN_IN_OIDC, &[], &request)?))?);
        }
        Ok(local_path(&percent_decode(next).unwrap_or_default()).to_owned())
    }
}

fn start_oidc(
    api: &Client,
    origin: &str,
    (next, purpose): (&str, &str),
    exchange: &mut Exchange<'_>,
) -> Result<Outcome, ApiError> {
    let verifier = os::entropy::secret();
    let request = OidcStart {
        redirect_uri: format!("{origin}{OIDC_PATH}"),
        state: derive("state ", &verifier),
        challenge: derive("", &verifier),
    };
    let url = api.call(&endpoints::SIGN_IN_OIDC_START, &[], &request)?;
    let value = format!("{verifier}:{}:{}", percent_encode(next), percent_encode(purpose));
    exchange.add_header("Set-Cookie", &set_cookie(OIDC_COOKIE, &value, PROVIDER_AGE_S));
    Ok(Outcome::Go(String::new(), url))
}

/// Send a user who is signed in to the provider, to link their account there. The form's origin has been checked to be our own.
pub(crate) fn start_link(request: &Request<'_>, exchange: &mut Exchange<'_>) -> Result<Outcome, ApiError> {
    let purpose = format!("{LINKS}{}", derive(LINKS, cookie(request.call, SESSION_COOKIE).unwrap_or_default()));
    start_oidc(&request.api, request.call.header("origin").unwrap_or_default(), ("/account", &purpose), exchange)
}

/// The host name of the app whose login has sent the browser here, if `next` is that step.
fn app_host(next: &str) -> Option<String> {
    let query = next.strip_prefix(types::login::DASHBOARD_PATH)?.strip_prefix('?')?;
    let url = query.split('&').find_map(|pair| pair.strip_prefix("url="))?;
    let url = String::from_utf8(data_encoding::BASE64URL_NOPAD.decode(url.as_bytes()).ok()?).ok()?;
    let is_name = |host: &&str| {
        host.len() < 260 && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte))
    };
    url.split('/').nth(2).filter(is_name).map(str::to_owned)
}

/// The result of a WebAuthn ceremony, which the script has put into a form.
pub(crate) fn passkey_response(call: &Call, form: &Form) -> Result<PasskeyResponse, ApiError> {
    let credential = serde_json::from_str(form.raw("credential"));
    let credential = credential.map_err(|_| ApiError::invalid("credential", "is missing: passkeys need JavaScript"))?;
    Ok(PasskeyResponse { state: form.raw("state").to_owned(), credential, client: client(call) })
}

/// The URL at which the browser gets its cookie for the app that has sent it here.
pub(crate) fn sign_in_to_app(request: &Request<'_>) -> Result<String, ApiError> {
    let url = data_encoding::BASE64URL_NOPAD.decode(request.query("url").as_bytes()).unwrap_or_default();
    let url = String::from_utf8(url).unwrap_or_default();
    let new = endpoints::NewAppLogin { url, nonce_digest: request.query("nonce").to_owned() };
    let url = request.api.call(&endpoints::APP_LOGIN_CREATE, &[], &new)?.0;
    // A router refuses a session that it does not know yet. A redirect has no place for warnings.
    drop(api::barrier::wait(&request.api));
    Ok(url)
}

fn keep_session(exchange: &mut Exchange<'_>, created: &CreatedSession) {
    let left = WallTime::parse(&created.session.expires_at).map(|end| end.since(os::clock::wall()));
    exchange
        .add_header("Set-Cookie", &set_cookie(SESSION_COOKIE, &created.secret.0, left.unwrap_or_default().as_secs()));
}

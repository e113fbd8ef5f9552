//! Applies the login of a route to an exchange. [`types::login`] has the steps.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use data_encoding::BASE64URL_NOPAD;
use http1::{Headers, Method, ResponseHead};
use stdx::Instant;
use types::access::Role;
use types::audience::Audience;
use types::login::{DASHBOARD_PATH, LoginCredential, RETURN_PATH, is_plain_path};
use types::route::{APP_PARENT, is_localhost};

use super::answer::Fault;
use super::exchange::Exchange;
use super::rewrite::{add, equal_folded};
use super::{Effect, Session};
use crate::Entry;
use crate::limits::{NONCE_AGE_S, RETURN_BYTES_MAX};
use crate::logins::{Secret, TOKEN_MARK, digest};

/// Browsers accept a `__Host-` cookie only from the host itself, so a sibling app cannot plant one.
const COOKIE: &str = "__Host-slipway-login";
const NONCE_COOKIE: &str = "__Host-slipway-login-nonce";

/// The header for a token, where the app needs `Authorization` for itself.
const TOKEN_HEADER: &str = "x-slipway-token";

/// Headers by which some frameworks serve another path than the request names.
const PATH_OVERRIDES: [&str; 2] = ["x-original-url", "x-rewrite-url"];

/// The reason why a login does not admit a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Denial {
    /// No valid cookie or token.
    Anonymous,
    /// A token that is unknown or has ended.
    Token,
    /// The return from the dashboard lacks its nonce.
    Nonce,
    /// No role for the app, or one below that of its login.
    Role,
    /// A page of another origin has sent the request with the user's cookie.
    Origin,
}

/// The secrets of a request, which no app gets.
#[derive(Debug, Default)]
pub(super) struct Secrets {
    cookie: Option<String>,
    nonce: Option<String>,
    token: Option<String>,
}

impl Secrets {
    /// Removes them from a request. Without a login, `Authorization` stays: the app may be the platform's own API.
    pub(super) fn take(headers: &mut Headers, has_login: bool) -> Secrets {
        let mut secrets = Secrets::default();
        let is_ours = |pair: &[u8]| pair.trim_ascii_start().starts_with(COOKIE.as_bytes());
        let pairs = |line| <[u8]>::split(line, |byte| *byte == b';');
        if headers.get_all("cookie").flat_map(pairs).any(is_ours) {
            let (mut others, mut counts) = (Vec::new(), [0, 0]);
            for pair in headers.get_all("cookie").flat_map(pairs).map(<[u8]>::trim_ascii) {
                if !is_ours(pair) {
                    others.extend(b"; ".iter().filter(|_| !pair.is_empty()).chain(pair));
                    continue;
                }
                match str::from_utf8(pair).ok().and_then(|pair| pair.split_once('=')) {
                    Some((COOKIE, value)) => (secrets.cookie, counts[0]) = (Some(value.into()), counts[0] + 1),
                    Some((NONCE_COOKIE, value)) => (secrets.nonce, counts[1]) = (Some(value.into()), counts[1] + 1),
                    _ => {}
                }
            }
            // Two cookies of one name mean that somebody has planted one.
            secrets.cookie.take_if(|_| counts[0] > 1);
            secrets.nonce.take_if(|nonce| counts[1] > 1 || !is_word(nonce));
            headers.remove("cookie");
            others.get(2..).into_iter().for_each(|others| add(headers, "Cookie", others));
        }
        if let Some(token) = headers.get(TOKEN_HEADER) {
            secrets.token = Some(String::from_utf8_lossy(token).into());
            headers.remove(TOKEN_HEADER);
        }
        if has_login && let Some(token) = headers.get_str("authorization").and_then(bearer_token) {
            secrets.token = secrets.token.or_else(|| Some(token.into()));
            headers.remove("authorization");
        }
        secrets
    }
}

fn bearer_token(value: &str) -> Option<&str> {
    let (scheme, token) = value.split_once(' ')?;
    Some(token.trim()).filter(|token| scheme.eq_ignore_ascii_case("bearer") && token.starts_with(TOKEN_MARK))
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

fn set_cookie(name: &str, value: &str, age_s: u64) -> String {
    format!("{name}={value}; Max-Age={age_s}; Path=/; Secure; HttpOnly; SameSite=Lax")
}

/// Whether a path needs no login. Servers disagree on where an odd one leads, so that always needs it.
pub(super) fn is_exempt(visitors: &Audience, path: &str) -> bool {
    visitors.exempts(path) && is_plain_path(path)
}

/// Whether a secret can be sent to this host without crossing a network in clear text.
pub(super) fn is_private(exchange: &Exchange, host: &str) -> bool {
    exchange.wants.is_secure || is_localhost(host)
}

/// Whether a page of another origin makes a change with the user's cookie. To `SameSite`, a sibling app is the same site.
fn is_forged(exchange: &Exchange) -> bool {
    let headers = &exchange.head.headers;
    if matches!(exchange.head.method, Method::Get | Method::Head) && exchange.wants.upgrade.is_none() {
        return false;
    }
    match (headers.get("sec-fetch-site"), headers.get("origin")) {
        (Some(site), _) => site != b"same-origin" && site != b"none",
        (None, Some(origin)) => {
            let scheme: &[u8] = if exchange.wants.is_secure { b"https://" } else { b"http://" };
            let host = headers.get("host").unwrap_or_default();
            let host = host.strip_suffix(b":443").filter(|_| exchange.wants.is_secure).unwrap_or(host);
            !origin.strip_prefix(scheme).is_some_and(|origin| origin.eq_ignore_ascii_case(host))
        }
        (None, None) => false,
    }
}

/// The role of a credential for the route's app, if it passes the login of these visitors.
fn role(entry: &Entry, visitors: &Audience, credential: &LoginCredential) -> Option<Role> {
    let role = entry.logins.borrow().role(credential, entry.route().parent_ref.strip_prefix(APP_PARENT)?)?;
    if role >= visitors.least_role() { Some(role) } else { None }
}

impl Exchange {
    /// Identifies the sender of a request to a route with a login.
    fn identify(
        &self,
        entry: &Entry,
        secrets: &Secrets,
        host: &str,
        now_ms: u64,
    ) -> Result<(Arc<LoginCredential>, Role), Denial> {
        let verify = |secret| entry.logins.borrow_mut().verify(secret, now_ms);
        let credential = match (&secrets.token, &secrets.cookie) {
            _ if !is_private(self, host) => return Err(Denial::Anonymous),
            (Some(token), _) => verify(Secret::Token(token)).ok_or(Denial::Token)?,
            (None, Some(cookie)) => verify(Secret::Cookie(cookie, host)).ok_or(Denial::Anonymous)?,
            (None, None) => return Err(Denial::Anonymous),
        };
        if secrets.token.is_none() && is_forged(self) {
            return Err(Denial::Origin);
        }
        let role = role(entry, &entry.admission.visitors, &credential).ok_or(Denial::Role)?;
        Ok((credential, role))
    }
}

impl Session {
    fn unix_millis(&self, now: Instant) -> u64 {
        self.settings.unix_millis_at_start + now.millis()
    }

    /// Checks the login of the exchange's route. Returns false if the request has been answered.
    pub(super) fn pass_login(
        &mut self,
        now: Instant,
        entry: &Entry,
        secrets: Secrets,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let now_ms = self.unix_millis(now);
        let (Some(exchange), Some(record)) = (self.exchange.as_deref_mut(), &self.record) else { return false };
        exchange.head.headers.retain(|name, _| !PATH_OVERRIDES.iter().any(|other| equal_folded(name, other)));
        let denial = match exchange.identify(entry, &secrets, &record.host, now_ms) {
            Ok((credential, role)) => {
                // A name that no header can hold leaves the app with the role alone.
                let _ = exchange.head.headers.append("X-Slipway-User", &credential.name);
                add(&mut exchange.head.headers, "X-Slipway-Role", role.as_str());
                exchange.login = Some(credential);
                return true;
            }
            Err(_) if is_exempt(&entry.admission.visitors, &record.path) => return true,
            Err(denial) => denial,
        };
        let headers = &exchange.head.headers;
        let wants_page = exchange.head.method == Method::Get
            && exchange.wants.upgrade.is_none()
            && headers.get_str("accept").is_some_and(|accept| accept.contains("text/html"));
        let logins = entry.logins.borrow();
        let Some(dashboard) = logins.dashboard().filter(|_| wants_page && denial == Denial::Anonymous) else {
            drop(logins);
            self.answer(now, Fault::Login(denial), effects);
            return false;
        };
        // Several tabs of one browser share a nonce.
        let nonce = secrets.nonce.unwrap_or_else(|| logins.nonce(self.ids.next_u64()));
        let target = Some(exchange.head.target.path_and_query()).filter(|target| target.len() <= RETURN_BYTES_MAX);
        let scheme = if exchange.wants.is_secure { "https" } else { "http" };
        let url = format!("{scheme}://{}{}", headers.get_str("host").unwrap_or(""), target.unwrap_or("/"));
        let url = BASE64URL_NOPAD.encode(url.as_bytes());
        let location = format!("{dashboard}{DASHBOARD_PATH}?url={url}&nonce={}", digest(&nonce));
        drop(logins);
        self.redirect(now, &location, Some(set_cookie(NONCE_COOKIE, &nonce, NONCE_AGE_S)), effects);
        false
    }

    /// Answers the browser that the dashboard has sent back with `?SESSION.SIGNATURE.TARGET`.
    pub(super) fn finish_login(&mut self, now: Instant, entry: &Entry, effects: &mut Vec<Effect>) {
        let now_ms = self.unix_millis(now);
        let (Some(exchange), Some(record)) = (self.exchange.as_deref_mut(), &self.record) else { return };
        let nonce =
            Secrets::take(&mut exchange.head.headers, true).nonce.filter(|_| is_private(exchange, &record.host));
        let Some((_, query)) = exchange.head.target.path_and_query().split_once('?') else {
            return self.answer(now, Fault::Login(Denial::Nonce), effects);
        };
        let [id, signature, target] = {
            let mut parts = query.split('.');
            [(); 3].map(|()| parts.next().unwrap_or_default())
        };
        // The row of a new session may still be on its way to this router. The nonce's age ends the attempts.
        if nonce.is_some() && entry.logins.borrow().credential(id).is_none() {
            return self.reply(
                now,
                503,
                ("Refresh", "1"),
                "Signing in. If this page stays, the session has ended.\n",
                effects,
            );
        }
        let cookie = nonce.map(|nonce| format!("{id}.{signature}.{nonce}"));
        let verify = |cookie: &String| entry.logins.borrow_mut().verify(Secret::Cookie(cookie, &record.host), now_ms);
        let Some((credential, cookie)) = cookie.as_ref().and_then(verify).zip(cookie) else {
            // The signature must not stay in the address bar: whoever chose the nonce could ask for it.
            return self.redirect(now, RETURN_PATH, None, effects);
        };
        let target = BASE64URL_NOPAD.decode(target.as_bytes()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let is_local = |target: &String| {
            let is_plain = target.bytes().all(|byte| byte.is_ascii_graphic());
            is_plain && target.starts_with('/') && !target[1..].starts_with(['/', '\\'])
        };
        let age_s = credential.expires_ms.map_or(NONCE_AGE_S, |end| (end - now_ms).div_ceil(1_000));
        let target = target.filter(is_local).unwrap_or_else(|| "/".into());
        self.redirect(now, &target, Some(set_cookie(COOKIE, &cookie, age_s)), effects);
    }

    fn redirect(&mut self, now: Instant, location: &str, cookie: Option<String>, effects: &mut Vec<Effect>) {
        let mut head = ResponseHead::new(302);
        let fields = [("Location", location), ("Cache-Control", "no-store"), ("Referrer-Policy", "no-referrer")];
        for (name, value) in fields.into_iter().chain(cookie.as_deref().map(|cookie| ("Set-Cookie", cookie))) {
            // Only the dashboard's address can be unfit for a header, and the browser then shows an error.
            let _ = head.headers.append(name, value);
        }
        self.send_own(now, head, "", effects);
    }

    /// Whether the exchange passed a login with a credential that has since ended, or lost its role.
    pub(super) fn has_lost_login(&self, visitors: &Audience) -> bool {
        let Some(Exchange { login: Some(login), entry: Some(entry), .. }) = self.exchange.as_deref() else {
            return false;
        };
        let current = entry.logins.borrow().credential(&login.id).cloned();
        current.is_none_or(|current| role(entry, visitors, &current).is_none())
    }
}

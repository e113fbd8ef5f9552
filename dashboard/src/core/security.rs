//! The rules that protect a session from other sites. Apps on sibling subdomains are the same *site* to a browser, so `SameSite`
//! does not keep them out. Only the origin and `__Host-` cookies do.

use api::dashboard::is_localhost;
use data_encoding::BASE64URL_NOPAD;
use sha2::{Digest as _, Sha256};
use types::{ApiError, Code};

/// The cookie with the session's secret. Browsers accept a `__Host-` cookie only from the host itself.
pub(crate) const SESSION_COOKIE: &str = "__Host-slipway-session";

/// The cookie with a random value that ties the sign-in forms to one browser.
pub(crate) const SIGN_IN_COOKIE: &str = "__Host-slipway-sign-in";

/// The cookie with the PKCE verifier, and the page to return to.
pub(crate) const OIDC_COOKIE: &str = "__Host-slipway-oidc";

/// The `Content-Security-Policy` of a page, whose forms may also go to the origin `target`.
pub(crate) fn content_policy(target: Option<&str>) -> String {
    let target = target.map(|origin| format!(" {origin}")).unwrap_or_default();
    format!(
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; form-action 'self'{target}; \
         base-uri 'none'; frame-ancestors 'none'"
    )
}

/// The other header fields of every response.
pub(crate) const HEADERS: [(&str, &str); 5] = [
    ("X-Content-Type-Options", "nosniff"),
    ("Referrer-Policy", "same-origin"),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Cross-Origin-Resource-Policy", "same-origin"),
    ("X-Robots-Tag", "noindex"),
];

/// The origin at which the browser sees the dashboard; `None` if credentials would cross a network in clear text.
pub(crate) fn secure_origin(protocol: Option<&str>, host: &str) -> Option<String> {
    match protocol {
        Some("https") => Some(format!("https://{}", host.strip_suffix(":443").unwrap_or(host))),
        _ => is_localhost(host).then(|| format!("http://{host}")),
    }
}

/// The value of a cookie. Two of one name mean that somebody has planted one, so neither counts.
pub(crate) fn cookie<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let pairs = header.split(';').filter_map(|pair| pair.trim_start_matches(' ').split_once('='));
    let mut values = pairs.filter(|(other, _)| *other == name).map(|(_, value)| value);
    let value = values.next().filter(|_| values.next().is_none())?;
    Some(value).filter(|value| !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// A `Set-Cookie` value. An age of 0 removes the cookie.
pub(crate) fn set_cookie(name: &str, value: &str, age_s: u64) -> String {
    format!("{name}={value}; Max-Age={age_s}; Path=/; Secure; HttpOnly; SameSite=Lax")
}

/// A value that only the holder of `secret` can compute. Without a purpose, it is the PKCE challenge.
pub(crate) fn derive(purpose: &str, secret: &str) -> String {
    BASE64URL_NOPAD.encode(&Sha256::new().chain_update(purpose).chain_update(secret).finalize())
}

/// The CSRF token for the browser that has this cookie.
pub(crate) fn csrf_token(cookie: &str) -> String {
    derive("csrf ", cookie)
}

/// Admits a change only from one of the dashboard's own pages.
pub(crate) fn check_change(own: &str, origin: Option<&str>, cookie: Option<&str>, token: &str) -> Result<(), ApiError> {
    // Digests are compared, so timing reveals nothing.
    let has_token = cookie.is_some_and(|cookie| derive("", &csrf_token(cookie)) == derive("", token));
    let message = match (origin == Some(own), has_token) {
        (true, true) => return Ok(()),
        (false, _) => "the request did not come from a page of the dashboard",
        (true, false) => "the page is out of date, or the browser does not keep its cookie",
    };
    Err(ApiError::new(Code::Forbidden, message).hint("reload the page, and try again"))
}

/// Whether another origin loads a response into one of its own pages. It may only link to the dashboard.
pub(crate) fn is_embedded(site: Option<&str>, destination: Option<&str>) -> bool {
    matches!(site, Some("same-site" | "cross-site")) && destination != Some("document")
}

/// The page to return to after a sign-in: `path` if it cannot lead to another origin.
pub(crate) fn local_path(path: &str) -> &str {
    let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && path.starts_with('/') && !path.starts_with("//") { path } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_localhost() {
        assert_eq!(secure_origin(Some("http"), "dashboard.example.com"), None);
        assert_eq!(secure_origin(None, "localhost.example.com"), None);
        assert_eq!(secure_origin(Some("https"), "a.example.com:8443").unwrap(), "https://a.example.com:8443");
        assert_eq!(secure_origin(Some("http"), "a.localhost:8080").unwrap(), "http://a.localhost:8080");
    }

    #[test]
    fn cookie_of_a_sibling_is_never_taken_for_ours() {
        assert_eq!(cookie("a=1; __Host-x=ours; b", "__Host-x"), Some("ours"));
        for planted in ["__host-x=1", "\u{2000}__Host-x=1", "\t__Host-x=1", "=__Host-x=1", "__Host-x=1; __Host-x=2"] {
            assert_eq!(cookie(planted, "__Host-x"), None, "{planted}");
        }
    }

    #[test]
    fn change_needs_both_the_origin_and_the_token() {
        let own = "https://dashboard.example.com";
        let token = csrf_token("secret");
        assert_eq!(check_change(own, Some(own), Some("secret"), &token), Ok(()));
        for origin in [None, Some("null"), Some("https://app.example.com"), Some("http://dashboard.example.com")] {
            assert!(check_change(own, origin, Some("secret"), &token).is_err(), "{origin:?}");
        }
        for (cookie, token) in [(Some("other"), token.as_str()), (Some("secret"), ""), (None, &csrf_token(""))] {
            assert!(check_change(own, Some(own), cookie, token).is_err(), "{cookie:?}");
        }
    }

    #[test]
    fn return_path_stays_on_the_dashboard() {
        assert_eq!(local_path("/apps/blog/logs?grep=a%20b"), "/apps/blog/logs?grep=a%20b");
        for path in ["", "//example.com", "/\\example.com", "/\t/example.com", "https://example.com", "javascript:1"] {
            assert_eq!(local_path(path), "/", "{path}");
        }
    }

    #[test]
    fn challenge_is_that_of_rfc_7636() {
        let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
        assert_eq!(derive("", verifier), "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM");
    }
}

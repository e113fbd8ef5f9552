//! The browser's part of GitHub's manifest flow.

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};
use types::route::is_localhost;

use super::security::derive;

/// The page that starts the flow, and to which GitHub returns.
pub(crate) const PATH: &str = "/github";

/// The origin of a server as a user has typed it. It goes into a header, so it has no other characters than a host name's.
pub(crate) fn server(typed: &str) -> Option<String> {
    let host = typed.trim().trim_start_matches("https://").trim_end_matches('/').to_ascii_lowercase();
    let is_host = !host.is_empty() && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-:".contains(&byte));
    is_host.then(|| format!("https://{host}"))
}

/// The value that GitHub returns unchanged. It ties the return to the session and the server of the start.
pub(crate) fn state(session: &str, server: &str) -> String {
    format!("{}.{}", derive(&format!("github {server} "), session), BASE64URL_NOPAD.encode(server.as_bytes()))
}

/// The server in a state of this session.
pub(crate) fn server_in(state: &str, session: &str) -> Option<String> {
    let server = String::from_utf8(BASE64URL_NOPAD.decode(state.split_once('.')?.1.as_bytes()).ok()?).ok()?;
    (derive("", &self::state(session, &server)) == derive("", state)).then_some(server)
}

/// The address to which the browser posts the manifest.
pub(crate) fn form_url(server: &str, organization: &str, state: &str) -> String {
    let owner = if organization.is_empty() {
        String::new()
    } else {
        format!("/organizations/{}", rpc::endpoint::percent_encode(organization))
    };
    format!("{server}{owner}/settings/apps/new?state={state}")
}

/// The App that GitHub is asked to create. It can write statuses and comments, and no code.
pub(crate) fn manifest(origin: &str, webhook_url: &str) -> Value {
    let host = |url: &str| url.split('/').nth(2).unwrap_or_default().to_owned();
    let own = host(origin);
    let mut manifest = json!({
        // GitHub allows 34 characters, and the user can change them.
        "name": format!("Slipway {:.26}", own.split_once('.').map_or(own.as_str(), |(_, domain)| domain)),
        "url": origin,
        "redirect_url": format!("{origin}{PATH}"),
        "setup_url": format!("{origin}/new"),
        "public": false,
        "default_permissions": {
            "contents": "read", "metadata": "read", "checks": "read", "actions": "read", "pull_requests": "write", "statuses": "write",
        },
    });
    // GitHub refuses a webhook on localhost.
    if !is_localhost(&host(webhook_url)) {
        manifest["hook_attributes"] = json!({ "url": webhook_url });
        manifest["default_events"] = json!(["push", "pull_request", "status", "check_run", "workflow_run"]);
    }
    manifest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_names_its_server_only_to_its_own_session() {
        let own = state("session", "https://github.com");
        assert_eq!(server_in(&own, "session").as_deref(), Some("https://github.com"));
        let other = format!("{}.{}", own.split('.').next().unwrap(), BASE64URL_NOPAD.encode(b"https://example.com"));
        assert_eq!(
            [server_in(&own, "another"), server_in(&other, "session"), server_in("", "session")],
            [None, None, None]
        );
    }

    #[test]
    fn server_cannot_widen_the_content_security_policy() {
        assert_eq!(server(" https://GitHub.example.com:8443/").as_deref(), Some("https://github.example.com:8443"));
        ["", "a; script-src *", "a *", "*.example.com", "http://a", "a/b"]
            .iter()
            .for_each(|typed| assert_eq!(server(typed), None, "{typed}"));
    }
}

//! The requests for webhooks, Slack, ntfy and heartbeats, and the meaning of their responses.

use std::time::Duration;

use api::alerts::{Alert, AlertKind, DestinationRecord};
use data_encoding::BASE64;
use ring::hmac;
use serde_json::json;
use types::condition::Severity;

use super::mail::header_words;
use super::message::timestamp;
use super::outbox::Outcome;

/// A request to a destination's URL.
pub(crate) struct Request {
    pub(crate) method: &'static str,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: String,
}

/// The request for a destination whose secrets are open. `cluster` is the cluster's domain.
pub(crate) fn request(destination: &DestinationRecord, alert: &Alert, cluster: &str, now_ms: u64) -> Request {
    let mut request = match destination.settings.kind {
        AlertKind::Webhook => webhook(alert, cluster, &destination.signing_key().unwrap_or_default(), now_ms),
        AlertKind::Slack => slack(alert, cluster),
        AlertKind::Ntfy => ntfy(alert, cluster),
        AlertKind::Heartbeat | AlertKind::Email => Request { method: "GET", headers: Vec::new(), body: String::new() },
    };
    let authorization = match (destination.settings.username.as_str(), destination.password.0.as_str()) {
        (_, "") => None,
        ("", token) => Some(format!("Bearer {token}")),
        (name, password) => Some(format!("Basic {}", BASE64.encode(format!("{name}:{password}").as_bytes()))),
    };
    request.headers.extend(authorization.map(|value| ("authorization", value)));
    request
}

/// A request signed as the Standard Webhooks specification defines.
fn webhook(alert: &Alert, cluster: &str, key: &[u8], now_ms: u64) -> Request {
    let mut body = json!({
        "id": alert.id, "type": alert.event, "timestamp": timestamp(alert.at_ms), "cluster": cluster,
        "title": alert.title, "text": alert.text, "data": alert.data,
    });
    if let Some(firing) = &alert.resolves {
        body["resolves"] = json!(firing);
    }
    if let Some(firing) = &alert.escalates {
        body["escalates"] = json!(firing);
    }
    let body = body.to_string();
    let sent = (now_ms / 1_000).to_string();
    let signature =
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), format!("{}.{sent}.{body}", alert.id).as_bytes());
    let headers = vec![
        ("content-type", "application/json".to_owned()),
        ("webhook-id", alert.id.clone()),
        ("webhook-timestamp", sent),
        ("webhook-signature", format!("v1,{}", BASE64.encode(signature.as_ref()))),
    ];
    Request { method: "POST", headers, body }
}

/// Compatible services render Markdown and mentions whatever the request's options are. All text that could hold either is therefore
/// in a code block.
fn slack(alert: &Alert, cluster: &str) -> Request {
    let title = format!("{} ({cluster})", alert.title);
    // An underscore within a word starts no emphasis.
    let is_plain_word = |word: &str| {
        let parts = word.split('_');
        parts.clone().all(|part| part.chars().all(|c| c.is_ascii_alphanumeric() || ".,:/()-".contains(c)))
            && (!word.contains('_')
                || parts.clone().all(|part| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric())))
    };
    let (head, block) = match title.split(' ').all(is_plain_word) {
        true => (format!("{title}\n"), alert.text.clone()),
        false => (String::new(), format!("{title}\n{}", alert.text)),
    };
    let mut escaped = String::new();
    for c in block.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            // A zero-width space keeps a row of backticks from ending the block.
            '`' if escaped.ends_with('`') => escaped.push_str("\u{200b}`"),
            _ => escaped.push(c),
        }
    }
    let body = json!({ "text": format!("{head}```\n{escaped}\n```"), "unfurl_links": false, "unfurl_media": false });
    Request { method: "POST", headers: vec![("content-type", "application/json".to_owned())], body: body.to_string() }
}

fn ntfy(alert: &Alert, cluster: &str) -> Request {
    let (priority, tag) = match alert.severity {
        Some(Severity::Critical) => ("5", "rotating_light"),
        Some(Severity::Warning) => ("4", "warning"),
        None if alert.resolves.is_some() => ("3", "white_check_mark"),
        Some(Severity::Info) | None => ("3", "information_source"),
    };
    let headers = vec![
        ("content-type", "text/plain; charset=utf-8".to_owned()),
        ("x-title", header_words(&format!("{} ({cluster})", alert.title)).join(" ")),
        ("x-priority", priority.to_owned()),
        ("x-tags", tag.to_owned()),
    ];
    Request { method: "POST", headers, body: alert.text.clone() }
}

/// The meaning of a response. Its body is not reported, since servers repeat the URL there.
pub(crate) fn outcome(address: &str, status: u16, retry_after: Option<Duration>) -> Outcome {
    let advice = match status {
        200..=299 => return Outcome::Delivered,
        300..=399 => "; redirects are not followed, so use the final URL",
        401 | 403 => "; check the login or token",
        404 | 410 => "; check the URL",
        _ => "",
    };
    let error = format!("{address} responded with status {status}{advice}");
    match status {
        400 | 413 | 415 | 422 => Outcome::Rejected { error },
        _ => Outcome::Failed { error, retry_after },
    }
}

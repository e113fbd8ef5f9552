//! The requests for webhooks, chat services, ntfy and heartbeats, and the meaning of their responses.

use std::time::Duration;

use api::alerts::{Alert, AlertKind, AlertTarget, DestinationRecord};
use data_encoding::BASE64;
use ring::hmac;
use serde_json::{Value, json};
use types::condition::Severity;

use super::mail::header_words;
use super::message::timestamp;
use super::outbox::Outcome;

/// The length of an embed's description on Discord, in UTF-16 units, less the code block around it.
const DISCORD_UNITS_MAX: usize = 4_096 - 8;

/// Each line is an element of a card, and Teams takes about 28 KB.
const TEAMS_LINES_MAX: usize = 40;

/// A request to a destination's URL.
pub(crate) struct Request {
    pub(crate) method: &'static str,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: String,
}

/// The request for a destination whose secrets are open. `cluster` is the cluster's domain.
pub(crate) fn request(destination: &DestinationRecord, alert: &Alert, cluster: &str, now_ms: u64) -> Request {
    let mut request = match format_of(destination) {
        AlertKind::Webhook => webhook(alert, cluster, &destination.signing_key().unwrap_or_default(), now_ms),
        AlertKind::Slack if AlertTarget::required_kind(&destination.url.0) == Some(AlertKind::Teams) => {
            // A workflow of the user's own may read Slack's field.
            let mut body = teams(alert, cluster);
            body["text"] = slack(alert, cluster)["text"].take();
            post(&body)
        }
        AlertKind::Slack => post(&slack(alert, cluster)),
        AlertKind::Discord => post(&discord(alert, cluster)),
        AlertKind::Teams => post(&teams(alert, cluster)),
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

/// The kind whose format is sent. Each of Discord's URLs takes one format, and refuses all others.
fn format_of(destination: &DestinationRecord) -> AlertKind {
    match (destination.settings.kind, AlertTarget::required_kind(&destination.url.0)) {
        (
            AlertKind::Webhook | AlertKind::Slack | AlertKind::Discord,
            Some(kind @ (AlertKind::Discord | AlertKind::Slack)),
        ) => kind,
        (kind, _) => kind,
    }
}

/// The URL for a destination's requests. Unless it is asked to wait, Discord reports success for a message that it drops.
pub(crate) fn url(destination: &DestinationRecord) -> String {
    let url = &destination.url.0;
    match url.split_once('?') {
        _ if format_of(destination) != AlertKind::Discord => url.clone(),
        Some((_, query)) if query.split('&').any(|pair| pair.starts_with("wait=")) => url.clone(),
        Some(_) => format!("{url}&wait=true"),
        None => format!("{url}?wait=true"),
    }
}

fn post(body: &Value) -> Request {
    Request { method: "POST", headers: vec![("content-type", "application/json".to_owned())], body: body.to_string() }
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
fn slack(alert: &Alert, cluster: &str) -> Value {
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
    json!({ "text": format!("{head}```\n{escaped}\n```"), "unfurl_links": false, "unfurl_media": false })
}

/// The title is the message, which notifications show. The details are in an embed, since they may exceed a message's 2,000
/// characters. Both are code, so that no Markdown applies.
fn discord(alert: &Alert, cluster: &str) -> Value {
    let mut units = 0;
    let fits = |c: &char| {
        units += c.len_utf16();
        units <= DISCORD_UNITS_MAX
    };
    let block: String = alert.text.replace("``", "`\u{200b}`\u{200b}").chars().take_while(fits).collect();
    let color = match alert.severity {
        Some(Severity::Critical) => 0xd9_2d20,
        Some(Severity::Warning) => 0xf7_9009,
        None if alert.resolves.is_some() => 0x12_b76a,
        Some(Severity::Info) | None => 0x66_7085,
    };
    json!({
        "content": format!("`{} ({cluster})`", alert.title.replace('`', "'")),
        "embeds": [{ "description": format!("```\n{block}\n```"), "color": color }],
        "allowed_mentions": { "parse": [] },
    })
}

/// An Adaptive Card, which is all that a Teams workflow posts. Text runs, unlike text blocks, have no Markdown.
fn teams(alert: &Alert, cluster: &str) -> Value {
    let color = match alert.severity {
        Some(Severity::Critical) => "attention",
        Some(Severity::Warning) => "warning",
        None if alert.resolves.is_some() => "good",
        Some(Severity::Info) | None => "default",
    };
    let title = format!("{} ({cluster})", alert.title);
    let head = json!({ "type": "TextRun", "text": title, "weight": "bolder", "color": color });
    let lines = alert.text.splitn(TEAMS_LINES_MAX, '\n').filter(|line| !line.trim().is_empty());
    let runs = lines.map(|line| json!({ "type": "TextRun", "text": line.replace('\n', " ") }));
    let block = |run: Value| json!({ "type": "RichTextBlock", "spacing": "small", "inlines": [run] });
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "msteams": { "width": "Full" },
        "body": Vec::from_iter([head].into_iter().chain(runs).map(block)),
    });
    let attachment =
        json!({ "contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card });
    json!({ "type": "message", "attachments": [attachment] })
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

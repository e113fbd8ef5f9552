//! Tests of the messages and their formats.

use std::collections::VecDeque;

use api::alerts::{Alert, DeploymentStage, DestinationRecord, EventCursor, MailSecurity};
use data_encoding::BASE64;
use serde_json::{Value, json};
use types::condition::Condition;

use super::message::{self, DeploymentEvent};
use super::outbox::Outcome;
use super::{http, mail, smtp};

const HOSTILE: &str =
    "<!channel> & <https://a.example|b> @here ```\r\nBcc: x@a.example\n.\n..=?UTF-8?B?QQ==?= \u{1b}[31m\u{202e}é ";

pub(super) fn destination(app: Option<&str>, password: &str, settings: &Value) -> DestinationRecord {
    let secret = format!("whsec_{}", BASE64.encode(&[7; 32]));
    let record = json!({
        "id": "d", "app": app, "address": "smtp://h", "url": "", "password": password, "signing_secret": secret,
        "settings": settings, "created_at": "",
    });
    serde_json::from_value(record).unwrap()
}

pub(super) fn condition(id: &str, app: Option<&str>, severity: &str, since_ms: u64) -> Condition {
    let condition = json!({
        "id": id, "code": "disk_full", "subject": {"kind": "host", "name": id, "app": app}, "severity": severity,
        "since_ms": since_ms, "evidence": "it is full", "next": "run `df`",
    });
    serde_json::from_value(condition).unwrap()
}

fn firing(name: &str, evidence: &str) -> Alert {
    let condition = Condition { evidence: evidence.to_owned(), ..condition(name, None, "critical", 0) };
    message::firing("d", &condition, 1_700_000_000_000)
}

fn request(kind: &str, alert: &Alert) -> http::Request {
    http::request(&destination(None, "", &json!({ "kind": kind })), alert, "example.com", 1_700_000_001_999)
}

fn header<'a>(request: &'a http::Request, name: &str) -> &'a str {
    &request.headers.iter().find(|(one, _)| *one == name).unwrap().1
}

/// The text of a header value that is plain, or consists of encoded words.
fn decoded(value: &str) -> String {
    if !value.contains("=?") {
        return value.to_owned();
    }
    let word = |word: &str| {
        let encoded = word.strip_prefix("=?UTF-8?B?").unwrap().strip_suffix("?=").unwrap();
        String::from_utf8(BASE64.decode(encoded.as_bytes()).unwrap()).unwrap()
    };
    value.split_whitespace().map(word).collect()
}

#[test]
fn webhook_signature_matches_an_independent_implementation() {
    let alert = Alert { id: "i".into(), event: "test".into(), data: json!({}), ..Alert::default() };
    let request = request("webhook", &alert);
    let body: Value = serde_json::from_str(&request.body).unwrap();
    assert_eq!((&body["type"], &body["timestamp"]), (&json!("test"), &json!("1970-01-01T00:00:00Z")));
    assert_eq!((header(&request, "webhook-id"), header(&request, "webhook-timestamp")), ("i", "1700000001"));
    // Computed with Python's hmac.
    assert_eq!(
        header(&request, "webhook-signature"),
        "v1,7kp4RaL0ERvGNz42ePHuwR48LDUtN8WDznLU5eVOT9o=",
        "{}",
        request.body
    );
}

#[test]
fn slack_text_has_no_markup_outside_one_code_block() {
    let text = |alert: &Alert| {
        let body: Value = serde_json::from_str(&request("slack", alert).body).unwrap();
        body["text"].as_str().unwrap().to_owned()
    };
    let plain = text(&firing("host1", HOSTILE));
    assert!(
        plain.starts_with("CRITICAL: host host1: disk_full (example.com)\n```\n&lt;!channel&gt; &amp; &lt;https"),
        "{plain}"
    );
    assert!(plain.matches("``").count() == 2 && plain.ends_with("\n```") && !plain.contains(['<', '>']), "{plain}");
    for name in ["@here", "*a*", "_a_", "a/_b_/c", "[a](b)", "`a`", "<!here>", "~a~"] {
        assert!(text(&firing(name, "")).starts_with("```\nCRITICAL"), "{name}");
    }
}

#[test]
fn credentials_and_priority_are_headers() {
    let alert = firing("host1", "");
    let with = |username: &str| {
        http::request(
            &destination(None, "pw", &json!({"kind": "ntfy", "username": username})),
            &alert,
            "example.com",
            0,
        )
    };
    assert_eq!(header(&with(""), "authorization"), "Bearer pw");
    assert_eq!(header(&with("ann"), "authorization"), "Basic YW5uOnB3");
    assert_eq!(header(&with(""), "x-priority"), "5");
    assert_eq!(request("heartbeat", &alert).method, "GET");
}

#[test]
fn status_decides_between_retry_and_rejection() {
    let kind = |status| match http::outcome("https://h", status, None) {
        Outcome::Delivered | Outcome::Partial { .. } => 'd',
        Outcome::Failed { .. } => 'f',
        Outcome::Rejected { .. } => 'r',
    };
    assert_eq!(String::from_iter([200, 204, 302, 401, 404, 429, 503, 400, 413].map(kind)), "ddfffffrr");
}

#[test]
fn fuzz_alert_text_stays_text_in_every_format() {
    let mut parts: Vec<&str> = HOSTILE.split_inclusive([' ', '\n']).collect();
    parts.extend(["\0", "\r", "`", "=", "😀", "\t", "a", "\u{85}"]);
    let settings = destination(None, "", &json!({"kind": "email", "from": "a@h", "to": ["b@h", "c@h"]})).settings;
    testkit::sweep("fuzz_alert_text_stays_text_in_every_format", |seed| {
        let mut rng = stdx::Rng::new(seed);
        let mut text = |most| String::from_iter((0..rng.index(most)).map(|_| parts[rng.index(parts.len())]));
        let alert = firing(&text(40), &text(600));
        let title = format!("{} (example.com)", alert.title);
        assert!(!title.contains(char::is_control) && !alert.text.contains(|c: char| c.is_control() && c != '\n'));

        let ntfy = request("ntfy", &alert);
        assert!(header(&ntfy, "x-title").is_ascii() && ntfy.body.len() < 4_096);
        assert_eq!(decoded(header(&ntfy, "x-title")), title);
        assert_eq!(request("slack", &alert).body.matches("``").count(), 2);

        let message = mail::message(&settings, &alert, "example.com");
        let (head, body) = message.split_once("\r\n\r\n").unwrap();
        assert!(message.is_ascii() && !message.replace("\r\n", "").contains(char::is_control));
        assert!(body.lines().all(|line| line.len() <= 76 && !line.ends_with(' ')), "{body}");
        let head = head.replace("\r\n ", " ");
        let headers: Vec<_> = head.lines().map(|line| line.split_once(": ").unwrap()).collect();
        assert_eq!((headers.len(), headers[0].1), (9, "14 Nov 2023 22:13:20 +0000"));
        assert_eq!(decoded(headers[3].1), title);
        let body = body.replace("=\r\n", "").replace("\r\n", "\n");
        let mut pieces = body.split('=');
        let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
        for piece in pieces {
            bytes.push(u8::from_str_radix(&piece[..2], 16).unwrap());
            bytes.extend(piece[2..].bytes());
        }
        assert_eq!(String::from_utf8(bytes).unwrap(), format!("{}\n", alert.text));
    });
}

#[test]
fn deployment_has_one_start_and_one_end() {
    use DeploymentStage::{Failed, Started, Succeeded};
    let mut cursor = EventCursor::default();
    for (number, id, status, queued, finished_ms, expected) in [
        (1, "a", "pending", false, None, Some(Started)),
        (2, "a", "running", false, None, None),
        (3, "b", "pending", true, None, None),
        (4, "b", "failed", false, Some(99_000), Some(Failed)),
        (5, "a", "rolling-back", false, None, None),
        (6, "a", "failed", false, Some(0), Some(Failed)),
        (6, "a", "failed", false, Some(99_000), None),
        (7, "restored", "complete", false, Some(0), None),
        (8, "c", "running", false, None, Some(Started)),
        (9, "c", "complete", false, Some(99_000), Some(Succeeded)),
        (10, "c", "complete", false, Some(99_000), None),
    ] {
        let verdict = if number >= 9 { Some(types::verdict::Verdict::default()) } else { None };
        let deployment = json!({
            "id": id, "app": "blog", "new_release": "r", "strategy": types::app::Strategy::OneByOne, "status": status,
            "deploy_timeout": 1, "progress": {"queued": queued, "verdict": verdict},
        });
        let deployment = serde_json::from_value(deployment).unwrap();
        let event = DeploymentEvent { number, revision: 0, at_ms: 100_000, finished_ms, deployment };
        assert_eq!(message::advance(&mut cursor, &event), expected, "event {number}");
    }
    assert!(cursor.started.is_empty());
}

/// A server that gives one reply for each read.
struct Script {
    replies: VecDeque<Vec<u8>>,
    sent: String,
}

impl smtp::Wire for Script {
    fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.sent.push_str(&String::from_utf8_lossy(bytes).replace("\r\n", "|"));
        Ok(())
    }

    fn receive(&mut self, into: &mut [u8]) -> Result<usize, String> {
        let reply = self.replies.pop_front().unwrap_or_default();
        into[..reply.len()].copy_from_slice(&reply);
        Ok(reply.len())
    }

    fn start_tls(&mut self) -> Result<(), String> {
        self.sent.push_str("(TLS)");
        Ok(())
    }
}

fn submit(security: MailSecurity, replies: Vec<Vec<u8>>) -> (Outcome, String) {
    let settings = json!({"kind": "email", "username": "ann", "from": "a@h", "to": ["b@h", "c@h"]});
    let mut script = Script { replies: replies.into(), sent: String::new() };
    let outcome =
        smtp::submit(&mut script, &destination(None, "s3cret", &settings), security, "me", "A: b\r\n\r\n.\r\n.x\r\n");
    (outcome, script.sent)
}

fn replies(text: &str) -> Vec<Vec<u8>> {
    text.split('|').map(|reply| format!("{reply}\r\n").into_bytes()).collect()
}

const SESSION: &str =
    "220 hi|250-h\r\n250 starttls|220 go|250-h\r\n250-AUTH LOGIN PLAIN\r\n250|235 ok|250 a|250 b|251 c|354 go|250 ok";

#[test]
fn smtp_logs_in_only_after_tls_and_doubles_dots() {
    let transfer = "MAIL FROM:<a@h>|RCPT TO:<b@h>|RCPT TO:<c@h>|DATA|A: b||..|..x|.|QUIT|";
    for (security, script, start) in [
        (MailSecurity::StartTls, SESSION, "EHLO me|STARTTLS|(TLS)EHLO me|AUTH PLAIN AGFubgBzM2NyZXQ=|"),
        (
            MailSecurity::Tls,
            "220|250-h\r\n250 AUTH=LOGIN|334|334|235|250|250|250|354|250",
            "(TLS)EHLO me|AUTH LOGIN|YW5u|czNjcmV0|",
        ),
        (MailSecurity::Plain, "220|250-h\r\n250 AUTH PLAIN|250|250|250|354|250", "EHLO me|"),
    ] {
        assert_eq!(submit(security, replies(script)), (Outcome::Delivered, format!("{start}{transfer}")));
    }
}

#[test]
fn smtp_refusals_name_their_cause_without_the_password() {
    for (old, new, kind, cause, unsent) in [
        ("220 hi", "HTTP/1.1 400", "Failed", "not SMTP", "EHLO"),
        ("220 hi", "554 no", "Failed", "the connection: 554 no", "EHLO"),
        ("250 starttls", "250 AUTH PLAIN", "Failed", "does not offer STARTTLS", "AUTH"),
        ("220 go", "220 go\r\n250 injected", "Failed", "before the TLS handshake", "(TLS)"),
        ("LOGIN PLAIN", "XOAUTH2", "Failed", "neither", "AUTH"),
        ("235 ok", "535 s3cret AGFubgBzM2NyZXQ=", "Failed", "the login: 535 [hidden] [hidden]", "MAIL"),
        ("250 b", "450 later", "Failed", "b@h: 450", "DATA"),
        ("250 b|251 c", "550 no|550 no", "Failed", "b@h: 550", "DATA"),
        ("250 b", "550 no", "Partial", "b@h: 550", "RSET"),
        ("250 ok", "451 later", "Failed", "the message: 451", "RSET"),
        ("250 ok", "554 spam", "Rejected", "the message: 554", "RSET"),
        ("|250 ok", "", "Failed", "closed", "RSET"),
    ] {
        let (outcome, sent) = submit(MailSecurity::StartTls, replies(&SESSION.replace(old, new)));
        let shown = format!("{outcome:?}");
        assert!(
            shown.starts_with(kind) && shown.contains(cause) && !sent.contains(unsent),
            "{new}: {shown} after {sent}"
        );
    }
    let (endless, _) = submit(MailSecurity::Plain, vec![b"220-".repeat(250); 100]);
    assert!(endless.error().unwrap().contains("too long"));
}

#[test]
fn fuzz_smtp_replies() {
    testkit::sweep("fuzz_smtp_replies", |seed| {
        let mut rng = stdx::Rng::new(seed);
        for _ in 0..50 {
            let mut replies = replies(SESSION);
            let reply = rng.index(replies.len());
            let reply = &mut replies[reply];
            let at = rng.index(reply.len());
            reply[at] = b"\r\n -025\0\xff"[rng.index(9)];
            let (outcome, sent) = submit(MailSecurity::StartTls, replies);
            assert!(!sent.split("(TLS)").next().unwrap().contains("AUTH"), "{sent}");
            assert!(outcome != Outcome::Delivered || sent.contains("|.|"), "{sent}");
            assert!(!outcome.error().unwrap_or_default().contains(char::is_control));
        }
    });
}

#[test]
fn discord_and_teams_get_plain_text_within_their_limits() {
    for evidence in [HOSTILE.to_owned(), "`".repeat(3_000), "a\n".repeat(3_000), "😀".repeat(3_000)] {
        let alert = firing("`one` @everyone", &evidence);
        let body: Value = serde_json::from_str(&request("discord", &alert).body).unwrap();
        let (title, details) = (body["content"].as_str().unwrap(), body["embeds"][0]["description"].as_str().unwrap());
        assert_eq!((title.matches('`').count(), details.matches("``").count()), (2, 2), "{body}");
        assert!(details.encode_utf16().count() <= 4_096 && body["allowed_mentions"]["parse"] == json!([]));

        let text = request("teams", &alert).body;
        let body: Value = serde_json::from_str(&text).unwrap();
        let card = &body["attachments"][0]["content"];
        assert!(text.len() < 20_000 && card["type"] == "AdaptiveCard" && text.contains("Next: run"), "{text}");
        assert!(card["body"].as_array().unwrap().iter().all(|block| block["inlines"][0]["type"] == "TextRun"));
    }
}

#[test]
fn urls_of_discord_and_teams_get_their_format_whatever_the_kind() {
    let discord = "https://discord.com/api/webhooks/1/key";
    let teams =
        "https://a.b.environment.api.powerplatform.com:443/powerautomate/automations/direct/workflows/1/run?sig=a";
    for (kind, url, field, suffix) in [
        ("slack", discord.to_owned(), "embeds", "?wait=true"),
        ("webhook", format!("{discord}?thread_id=2"), "embeds", "&wait=true"),
        ("discord", format!("{discord}/slack"), "text", ""),
        ("slack", teams.to_owned(), "attachments", ""),
        ("slack", teams.to_owned(), "text", ""),
        ("webhook", teams.to_owned(), "data", ""),
        ("slack", "https://notdiscord.com/api/webhooks/1/key".to_owned(), "text", ""),
    ] {
        let mut record = destination(None, "", &json!({ "kind": kind }));
        record.url.0.clone_from(&url);
        let body: Value = serde_json::from_str(&http::request(&record, &firing("one", "full"), "c", 0).body).unwrap();
        assert!(!body[field].is_null(), "{kind} {url}: {body}");
        assert_eq!(http::url(&record), url + suffix);
    }
}

#[test]
fn failed_build_is_reported_unless_its_deployment_is() {
    let build = |fields: Value| serde_json::from_value::<api::controller::Build>(fields).unwrap();
    let failed = build(json!({ "id": "0a1b2c3d-4", "status": "failed", "error": "no module" }));
    let others = [json!({ "status": "failed", "version": 2 }), json!({ "status": "cancelled" })];
    assert!(message::is_failed_build(&failed) && !others.map(build).iter().any(message::is_failed_build));
    let event = message::FailedBuild { number: 1, revision: 1, at_ms: 1, app: "a1".parse().unwrap(), build: failed };
    let alert = message::failed_build("d", &event, "blog");
    assert!(alert.text.contains("no module") && alert.text.contains("builds log 0a1b2c3d --app blog"), "{alert:?}");
}

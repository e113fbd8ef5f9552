//! An alert as an Internet message (RFC 5322) with one plain-text part. The result is ASCII with short lines.

use std::fmt::Write as _;

use api::alerts::{Alert, AlertSettings};
use data_encoding::BASE64;

use super::message::timestamp;

/// The bytes in one encoded word, so that its line has at most 76 characters after `Subject: ` (RFC 2047, 2).
const WORD_BYTES_MAX: usize = 39;
/// The characters of a quoted-printable line before its soft line break (RFC 2045, 6.7).
const LINE_CHARS_MAX: usize = 75;

/// A header value as parts that are joined by whitespace: the text itself, or encoded words if it could be misread.
pub(super) fn header_words(text: &str) -> Vec<String> {
    if text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) && !text.contains("=?") {
        return vec![text.to_owned()];
    }
    let mut words = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let (word, after) = rest.split_at(rest.floor_char_boundary(WORD_BYTES_MAX));
        words.push(format!("=?UTF-8?B?{}?=", BASE64.encode(word.as_bytes())));
        rest = after;
    }
    words
}

fn quoted_printable(text: &str) -> String {
    let mut out = String::new();
    for line in text.split('\n') {
        let mut start = out.len();
        for (at, byte) in line.bytes().enumerate() {
            let is_literal = (byte.is_ascii_graphic() && byte != b'=') || (byte == b' ' && at + 1 < line.len());
            if out.len() - start + if is_literal { 1 } else { 3 } > LINE_CHARS_MAX {
                out.push_str("=\r\n");
                start = out.len();
            }
            if is_literal {
                out.push(char::from(byte));
            } else {
                let _ = write!(out, "={byte:02X}");
            }
        }
        out.push_str("\r\n");
    }
    out
}

/// RFC 5322, 3.3, where the day of the week is optional.
fn date(unix_ms: u64) -> String {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let text = timestamp(unix_ms);
    let month = text[5..7].parse::<usize>().map_or(MONTHS[0], |month| MONTHS[month - 1]);
    format!("{} {month} {} {} +0000", &text[8..10], &text[..4], &text[11..19])
}

/// The message. A resolution is a reply to its firing. The addresses in `settings` have been validated.
pub(crate) fn message(settings: &AlertSettings, alert: &Alert, cluster: &str) -> String {
    let domain = settings.from.rsplit('@').next().unwrap_or_default();
    let mut headers = vec![
        ("Date", date(alert.at_ms)),
        ("From", format!("Slipway <{}>", settings.from)),
        ("To", settings.to.join(",\r\n ")),
        ("Subject", header_words(&format!("{} ({cluster})", alert.title)).join("\r\n ")),
        ("Message-ID", format!("<{}@{domain}>", alert.id)),
        ("Auto-Submitted", "auto-generated".to_owned()),
        ("MIME-Version", "1.0".to_owned()),
        ("Content-Type", "text/plain; charset=utf-8".to_owned()),
        ("Content-Transfer-Encoding", "quoted-printable".to_owned()),
    ];
    if let Some(firing) = alert.resolves.as_ref().or(alert.escalates.as_ref()) {
        headers.extend(["In-Reply-To", "References"].map(|name| (name, format!("<{firing}@{domain}>"))));
    }
    let mut out = String::new();
    for (name, value) in headers {
        out.extend([name, ": ", &value, "\r\n"]);
    }
    out + "\r\n" + &quoted_printable(&alert.text)
}

//! Requests the renewal information of certificates (RFC 9773, 4), and stores it.

use std::collections::BTreeMap;

use api::acme::{RENEWALS, Renewal};
use api::certificates::CertificateRecord;
use os::clock::WallTime;
use serde::Deserialize;
use stdx::IntoTree as _;
use store_client::Txn;
use trust::Secret;

use crate::Error;
use crate::client::Server;
use crate::core::plan::{Cause, Snapshot};
use crate::core::renewal::{Advice, checked};
use crate::leader::Leader;
use crate::limits::{ERROR_CHARS_MAX, HOUR_MS, MINUTE_MS};

#[derive(Deserialize)]
struct RenewalInfo {
    #[serde(rename = "suggestedWindow")]
    window: Window,
    #[serde(rename = "explanationURL")]
    explanation: Option<String>,
}

#[derive(Deserialize)]
struct Window {
    start: String,
    end: String,
}

/// The outcome of one request.
#[derive(Clone)]
struct Reply {
    advice: Advice,
    retry_after_ms: u64,
    /// The error, or the server's explanation of its window.
    note: String,
}

impl From<Error> for Reply {
    fn from(error: Error) -> Reply {
        let (advice, retry_after_ms) = match &error {
            Error::Failed(failure) if failure.cause == Cause::Unavailable => {
                (Advice::TemporaryError, failure.retry_after_ms)
            }
            Error::Failed(failure) => (Advice::LongTermError, failure.retry_after_ms),
            Error::Interrupted | Error::Store(_) => (Advice::TemporaryError, 0),
        };
        Reply { advice, retry_after_ms, note: error.to_string() }
    }
}

/// The record for each certificate that `directory` issued and can identify: the stored one if it is for that very
/// certificate, or else a blank one.
pub(crate) fn current(
    certificates: &BTreeMap<String, CertificateRecord>,
    directory: &str,
    stored: &BTreeMap<String, Renewal>,
) -> BTreeMap<String, Renewal> {
    let issued = certificates.iter().filter(|(_, record)| record.directory.as_deref() == Some(directory));
    issued
        .filter_map(|(domain, record)| {
            let certificate = record.renewal_id()?;
            let known = stored.get(domain).filter(|known| known.certificate == certificate).cloned();
            Some((domain.clone(), known.unwrap_or_else(|| Renewal { certificate, ..Renewal::default() })))
        })
        .into_map()
}

/// Requests and stores the renewal information for the certificates of `domains`.
pub(crate) fn check(leader: &Leader<'_>, seen: &Snapshot, domains: &[&str]) -> Result<(), Error> {
    // These requests are not signed, so any key will do.
    let mut server = Server::open(&seen.settings, Secret::new()?, None).map_err(Reply::from);
    let mut txn = Txn::new();
    for (domain, last) in domains.iter().filter_map(|domain| Some((*domain, seen.renewals.get(*domain)?))) {
        let reply = match &mut server {
            Ok(server) => request(server, &last.certificate).unwrap_or_else(Reply::from),
            Err(reply) => reply.clone(),
        };
        let now_ms = os::clock::wall().unix_millis();
        let next = checked(last.clone(), reply.advice, reply.retry_after_ms, now_ms, os::entropy::seed());
        let note = os::text::printable(&reply.note, ERROR_CHARS_MAX);
        if matches!(reply.advice, Advice::TemporaryError | Advice::LongTermError) {
            log::warn!(domain, error:% = note; "no renewal information; keeping the current schedule");
        } else if let Some(window) = next.window.filter(|_| next.window != last.window) {
            let at = WallTime::from_unix_millis(window.renew_ms);
            log::info!(domain, at:% = at, explanation:% = note; "the server has suggested a time for the renewal");
        }
        txn = RENEWALS.put_in(txn, &[domain], &next);
        // The other requests would each wait for their timeout, and hold up orders.
        if reply.advice == Advice::TemporaryError {
            server = Err(reply);
        }
    }
    leader.write(txn)
}

fn request(server: &mut Server, certificate: &str) -> Result<Reply, Error> {
    let Some(response) = server.renewal_info(certificate)? else {
        return Ok(Reply { advice: Advice::Unsupported, retry_after_ms: 0, note: String::new() });
    };
    let (advice, note) = read(&response.body).unwrap_or_else(|| (Advice::LongTermError, "invalid response".to_owned()));
    Ok(Reply { advice, retry_after_ms: response.retry_after_ms, note })
}

/// A valid window, with its explanation.
fn read(body: &[u8]) -> Option<(Advice, String)> {
    let RenewalInfo { window, explanation } = serde_json::from_slice(body).ok()?;
    let start_ms = unix_millis(&window.start)?;
    let end_ms = unix_millis(&window.end).filter(|end_ms| *end_ms > start_ms)?;
    Some((Advice::Window { start_ms, end_ms }, explanation.unwrap_or_default()))
}

/// Parses a time in RFC 3339, with any offset from UTC.
fn unix_millis(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    if text.ends_with('Z') {
        return WallTime::parse(&text).map(WallTime::unix_millis);
    }
    let (local, offset) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
    let (hours, minutes) = offset.get(1..)?.split_once(':')?;
    let offset_ms = u64::from(hours.parse::<u8>().ok()?) * HOUR_MS + u64::from(minutes.parse::<u8>().ok()?) * MINUTE_MS;
    let local_ms = WallTime::parse(&format!("{local}Z"))?.unix_millis();
    match offset.chars().next()? {
        '+' => local_ms.checked_sub(offset_ms),
        '-' => local_ms.checked_add(offset_ms),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_is_read_with_any_offset_and_damage_is_survived() {
        let body = |start: &str| {
            format!(
                r#"{{"suggestedWindow": {{"start": "{start}", "end": "1970-01-02T00:00:00Z"}}, "explanationURL": "u"}}"#
            )
        };
        for (start, start_ms) in [
            ("1970-01-01T02:00:00Z", Some(2 * HOUR_MS)),
            ("1970-01-01t02:00:00.25z", Some(2 * HOUR_MS + 250)),
            ("1970-01-01T02:00:00.5+01:30", Some(30 * MINUTE_MS + 500)),
            ("1970-01-01T02:00:00-01:00", Some(3 * HOUR_MS)),
            ("1970-01-01T02:00:00+03:00", None),
            ("1970-01-02T00:00:00Z", None),
            ("1970-01-01T02:00:00", None),
            ("", None),
        ] {
            let expected = start_ms.map(|start_ms| (Advice::Window { start_ms, end_ms: 24 * HOUR_MS }, "u".to_owned()));
            assert_eq!(read(body(start).as_bytes()), expected, "{start}");
        }
        let whole = body("1970-01-01T02:00:00.5+01:30");
        for at in 0..whole.len() {
            assert_eq!(read(&whole.as_bytes()[..at]), None);
            for other in ["", "9", "-", ":", "\u{e9}", "\u{20ac}"] {
                let _ = read([&whole[..at], other, &whole[at + 1..]].concat().as_bytes());
            }
        }
    }
}

//! The system apps whose jobs the host agent treats specially, and the router's log lines, which it files under their apps.

/// The router's app and service.
pub const ROUTER: &str = "router";

/// The git receiver's app and service.
pub const RECEIVER: &str = "gitd";

/// The text between the timestamp and the app id in an access log line.
pub const ACCESS_MARK: &str = "level=info target=router::access msg=request app=";

/// Split a router's log line into the app id and the request's fields (logfmt or a JSON object).
#[must_use]
pub fn request_in(line: &[u8]) -> Option<(&[u8], &[u8])> {
    if let Some(rest) = line.strip_prefix(br#"{"app":""#) {
        return Some((rest.split(|byte| *byte == b'"').next()?, line));
    }
    let after_time = line.strip_prefix(b"time=")?.splitn(2, |byte| *byte == b' ').nth(1)?;
    let mut parts = after_time.strip_prefix(ACCESS_MARK.as_bytes())?.splitn(2, |byte| *byte == b' ');
    parts.next().zip(parts.next())
}

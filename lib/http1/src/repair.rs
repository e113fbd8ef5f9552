//! Reads heads that break the grammar but have only one meaning. Regular heads never come here.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::headers::trim;
use crate::{Error, ResponseHead, Version};

/// Parses a complete response head, with LF line ends (RFC 9112 2.2), extra spaces in its status line, and any number of fields.
pub(crate) fn response_head(text: &[u8]) -> Result<ResponseHead, Error> {
    let mut lines = text.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    let mut head = status_line(lines.next().unwrap_or_default())?;
    for line in lines.take_while(|line| !line.is_empty()) {
        let colon = line.iter().position(|byte| *byte == b':').ok_or(Error::HeaderName)?;
        let name = str::from_utf8(&line[..colon]).map_err(|_| Error::HeaderName)?;
        head.headers.append(name, trim(&line[colon + 1..]))?;
    }
    Ok(head)
}

fn status_line(line: &[u8]) -> Result<ResponseHead, Error> {
    let (version, rest) = match line.split_first_chunk::<9>() {
        Some((b"HTTP/1.0 ", rest)) => (Version::Http10, rest),
        Some((b"HTTP/1.1 ", rest)) => (Version::Http11, rest),
        _ if line.starts_with(b"HTTP/") => return Err(Error::Version),
        _ => return Err(Error::StatusLine),
    };
    let Some((digits @ [b'1'..=b'9', b'0'..=b'9', b'0'..=b'9'], reason @ ([] | [b' ', ..]))) =
        rest.trim_ascii_start().split_first_chunk::<3>()
    else {
        return Err(Error::StatusLine);
    };
    let mut head = ResponseHead::new(digits.iter().fold(0, |status, digit| status * 10 + u16::from(digit - b'0')));
    head.version = version;
    head.reason = str::from_utf8(trim(reason)).unwrap_or("").into();
    Ok(head)
}

/// Percent-encodes the bytes above 0x7f, which curl and PHP send unescaped in a request target.
#[must_use]
pub fn escape_target(target: &[u8]) -> Cow<'_, [u8]> {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    if target.is_ascii() {
        return target.into();
    }
    let mut escaped = Vec::with_capacity(target.len() * 2);
    for &byte in target {
        match byte {
            ..0x80 => escaped.push(byte),
            _ => escaped.extend([b'%', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]),
        }
    }
    escaped.into()
}

/// Returns a copy of a request head with its target escaped, or `None` if the target is ASCII.
pub(crate) fn with_escaped_target(text: &[u8]) -> Option<Vec<u8>> {
    let start = text.iter().position(|byte| *byte == b' ')? + 1;
    let end = start + text[start..].iter().position(|byte| matches!(byte, b' ' | b'\r'))?;
    let Cow::Owned(target) = escape_target(&text[start..end]) else { return None };
    Some([&text[..start], &target, &text[end..]].concat())
}

/// Guesses the host and the path of a request that could not be parsed, for a log line. Nothing may be forwarded on this basis.
#[must_use]
pub fn guess_destination(text: &[u8]) -> (Option<&str>, Option<&str>) {
    let mut lines = text.trim_ascii_start().split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let target = lines.next().and_then(|line| line.split(|byte| matches!(byte, b' ' | b'?' | b'#')).nth(1));
    let path = target.filter(|path| path.starts_with(b"/") && path.iter().all(u8::is_ascii_graphic));
    let host = lines.take_while(|line| !line.is_empty()).find_map(|line| {
        let (name, value) = line.split_at_checked("host:".len())?;
        let value = str::from_utf8(trim(value)).ok().filter(|_| name.eq_ignore_ascii_case(b"host:"))?;
        Some(crate::HostAndPort::parse(value).ok()?.host)
    });
    (host, path.and_then(|path| str::from_utf8(path).ok()))
}

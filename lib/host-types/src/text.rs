//! Decodes the text files that users write. Every encoding and line ending gives the same text, or an error that names the line.

use alloc::string::String;
use alloc::vec::Vec;

#[cfg(test)]
mod tests;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// A line that cannot be read. It does not quote values, which may be secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct LineError {
    /// The line, counted from 1.
    pub line: usize,
    /// The cause, with a fix if it is not obvious.
    pub cause: String,
}

impl LineError {
    /// An error at `line`.
    #[must_use]
    pub fn new(line: usize, cause: impl Into<String>) -> LineError {
        LineError { line, cause: cause.into() }
    }
}

/// The text of a file in UTF-8 or UTF-16, without byte order marks and with `\n` as its line ending.
///
/// Lines that begin with `#` may be in a legacy encoding: their bytes that are not UTF-8 become U+FFFD.
///
/// # Errors
/// At the first line that is not text in one of these encodings.
pub fn decode(bytes: &[u8]) -> Result<String, LineError> {
    let text = unicode(bytes)?;
    // A carriage return alone ends lines only in a file without line feeds.
    let ending = if text.contains('\n') { '\n' } else { '\r' };
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.split(ending)) {
        if line.contains('\0') {
            return Err(LineError::new(number, "there is a NUL byte, so this is not a text file in UTF-8 or UTF-16"));
        }
        // Files that were joined have a mark in the middle.
        lines.push(line.trim_start_matches(BYTE_ORDER_MARK).trim_end_matches('\r'));
    }
    Ok(lines.join("\n"))
}

/// One value that a program wrote or a file holds: without a byte order mark and final line endings, and otherwise unchanged.
///
/// # Errors
/// As [`decode`].
pub fn decode_value(bytes: &[u8]) -> Result<String, LineError> {
    let text = utf16(bytes).unwrap_or_else(|| utf8(bytes, Comments::Strict))?;
    let mut value = text.trim_start_matches(BYTE_ORDER_MARK);
    while let Some(rest) = value.strip_suffix('\n') {
        value = rest.strip_suffix('\r').unwrap_or(rest);
    }
    Ok(value.into())
}

fn unicode(bytes: &[u8]) -> Result<String, LineError> {
    utf16(bytes).unwrap_or_else(|| utf8(bytes, Comments::AnyEncoding))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Comments {
    Strict,
    AnyEncoding,
}

fn utf8(bytes: &[u8], comments: Comments) -> Result<String, LineError> {
    let mut text = String::with_capacity(bytes.len());
    for (number, line) in (1..).zip(bytes.split_inclusive(|byte| *byte == b'\n')) {
        let is_exempt = comments == Comments::AnyEncoding && line.trim_ascii_start().starts_with(b"#");
        if !is_exempt && str::from_utf8(line).is_err() {
            return Err(LineError::new(number, "a character is not in UTF-8; save the file as UTF-8"));
        }
        text.push_str(&String::from_utf8_lossy(line));
    }
    Ok(text)
}

/// `None` unless the bytes begin with a byte order mark of UTF-16, or with an ASCII character in it.
fn utf16(bytes: &[u8]) -> Option<Result<String, LineError>> {
    let unit = match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => u16::from_be_bytes,
        _ => return None,
    };
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    let damaged =
        |text: &str| LineError::new(text.split('\n').count(), "the UTF-16 is damaged; save the file as UTF-8");
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let Ok(character) = character else { return Some(Err(damaged(&text))) };
        text.push(character);
    }
    Some(if rest.is_empty() { Ok(text) } else { Err(damaged(&text)) })
}

/// The text between a pair of equal quotes, or `text` itself.
#[must_use]
pub fn unquote(text: &str) -> &str {
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

/// The line up to a `#` that begins it or follows white space.
#[must_use]
pub fn uncommented(line: &str) -> &str {
    let begins_word = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line[..line.match_indices('#').map(|(at, _)| at).find(begins_word).unwrap_or(line.len())].trim_end()
}

/// The lines that are neither empty nor comments, trimmed, each with its number.
pub fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Decode the `%` escapes of a URL; `None` for malformed escapes or invalid UTF-8.
#[must_use]
pub fn percent_decode(text: &str) -> Option<String> {
    let mut out = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let high = char::from(bytes.next()?).to_digit(16)?;
            let low = char::from(bytes.next()?).to_digit(16)?;
            out.push(u8::try_from(high * 16 + low).ok()?);
        } else {
            out.push(byte);
        }
    }
    String::from_utf8(out).ok()
}

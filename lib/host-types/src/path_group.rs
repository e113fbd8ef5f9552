//! Groups the paths of requests, so that `/orders/17` and `/orders/18?page=2` are counted together as `/orders/:id`.

use alloc::format;
use alloc::string::String;

#[cfg(test)]
mod tests;

/// The maximum length of a group. It bounds the memory of every table of groups, and fits a terminal's column.
pub const GROUP_BYTES_MAX: usize = 96;
/// Segments beyond this depth rarely select another handler.
const SEGMENTS_MAX: usize = 6;
/// The longest file extension that is kept after an id, as in `:id.woff2`.
const EXTENSION_BYTES_MAX: usize = 5;

const ID: &str = ":id";
/// Replaces the segments beyond the limits.
const REST: &str = "/*";

/// The group of a request target: its path without the query, with `:id` for numbers, UUIDs, hashes and tokens.
///
/// The result is printable ASCII of at most [`GROUP_BYTES_MAX`] bytes. It ends with `/*` if the path was too deep or too long.
#[must_use]
pub fn path_group(target: &str) -> String {
    let path = target.split(['?', '#']).next().unwrap_or_default();
    let mut group = String::new();
    for (depth, segment) in path.split('/').filter(|segment| !segment.is_empty()).enumerate() {
        let parent_bytes = group.len();
        group.push('/');
        push_segment(&mut group, segment);
        if depth == SEGMENTS_MAX || group.len() + REST.len() > GROUP_BYTES_MAX {
            group.truncate(parent_bytes);
            group.push_str(REST);
            break;
        }
    }
    if group.is_empty() {
        group.push('/');
    }
    group
}

fn push_segment(group: &mut String, segment: &str) {
    if is_mail_address(segment) {
        group.push_str(ID);
        return;
    }
    let (stem, extension) = split_extension(segment);
    if is_id(stem) {
        group.push_str(ID);
    } else {
        // A name can contain an id, as in `app-3f2a9c1b.js` or `order_10482`.
        for piece in stem.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            if is_id_within_name(word) {
                group.push_str(ID);
            } else {
                push_printable(group, word);
            }
            group.push_str(&piece[word.len()..]);
        }
    }
    group.push_str(extension);
}

fn push_printable(group: &mut String, text: &str) {
    for byte in text.bytes() {
        if byte.is_ascii_graphic() {
            group.push(char::from(byte));
        } else {
            group.push_str(&format!("%{byte:02X}"));
        }
    }
}

fn is_separator(character: char) -> bool {
    matches!(character, '-' | '_' | '.' | ',' | ':' | '=' | ';' | '~')
}

/// The extension includes its dot, and is empty if there is none.
fn split_extension(segment: &str) -> (&str, &str) {
    let Some((stem, extension)) = segment.rsplit_once('.') else { return (segment, "") };
    let is_extension = extension.len() <= EXTENSION_BYTES_MAX
        && extension.starts_with(|first: char| first.is_ascii_alphabetic())
        && extension.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if is_extension { segment.split_at(stem.len()) } else { (segment, "") }
}

fn is_mail_address(segment: &str) -> bool {
    let Some((user, domain)) = segment.split_once('@').or_else(|| segment.split_once("%40")) else { return false };
    // `logo@2x.png` and `react@18.2.0` are not addresses.
    !user.is_empty() && domain.contains('.') && domain.starts_with(|first: char| first.is_ascii_alphabetic())
}

/// Whether a whole segment, without its extension, identifies one object.
fn is_id(stem: &str) -> bool {
    // This covers dates, and slugs such as `42-first-post`.
    let begins_with_number = stem.split(is_separator).next().is_some_and(is_number);
    begins_with_number || contains_uuid(stem) || is_hash(stem, 6) || is_token(stem)
}

/// Short numbers are part of a name, as in `top-10` or `utf-8`.
fn is_id_within_name(word: &str) -> bool {
    (word.len() >= 4 && is_number(word)) || is_hash(word, 8) || is_token(word)
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

fn contains_uuid(text: &str) -> bool {
    let is_uuid = |window: &[u8]| {
        window.iter().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => *byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
    };
    text.as_bytes().windows(36).any(is_uuid)
}

/// A hash must have a digit, since `facade` is a word.
fn is_hash(word: &str, bytes_min: usize) -> bool {
    word.len() >= bytes_min
        && word.bytes().all(|byte| byte.is_ascii_hexdigit())
        && word.bytes().any(|byte| byte.is_ascii_digit())
}

/// Random text changes between digits, capitals and small letters far more often than words do.
fn is_token(text: &str) -> bool {
    let changes = text.as_bytes().windows(2).filter(|pair| is_change(pair[0], pair[1])).count();
    let has_digit = text.bytes().any(|byte| byte.is_ascii_digit());
    let is_one_word = text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if has_digit && is_one_word && text.len() >= 20 && changes >= 3 {
        return true;
    }
    let changes_min = if has_digit { 3 } else { 4 };
    changes >= changes_min && changes * 4 >= text.len()
}

/// A small letter after a capital is no change, because words begin like that.
fn is_change(before: u8, after: u8) -> bool {
    (before.is_ascii_digit() && after.is_ascii_alphabetic())
        || (before.is_ascii_alphabetic() && after.is_ascii_digit())
        || (before.is_ascii_lowercase() && after.is_ascii_uppercase())
}

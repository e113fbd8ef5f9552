//! Text encodings: UTF-8, and the UTF-16 that Windows programs write.

use crate::{Error, Finding, Location};

/// Decodes a file without its byte order mark. Invalid sequences become U+FFFD.
pub(crate) fn decode_lossy(bytes: &[u8]) -> String {
    let text = match utf16_order(bytes) {
        Some(unit) => {
            let units = bytes.chunks(2).map(|pair| <[u8; 2]>::try_from(pair).map_or(0xfffd, unit));
            String::from_utf16_lossy(&units.collect::<Vec<u16>>())
        }
        None => String::from_utf8_lossy(bytes).into_owned(),
    };
    text.trim_start_matches('\u{feff}').to_owned()
}

/// Decodes a file without its byte order mark. The error is the line of the first invalid sequence.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, u32> {
    let text = decode_lossy(bytes);
    match text.split_once(char::REPLACEMENT_CHARACTER) {
        Some((before, _)) if std::str::from_utf8(bytes).is_err() => Err(before.split('\n').map(|_| 1).sum()),
        _ => Ok(text),
    }
}

pub(crate) fn invalid(location: Location) -> Error {
    Finding::new("the text is not valid UTF-8 or UTF-16").at(location).with_hint("Save the file as UTF-8.").into()
}

fn utf16_order(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

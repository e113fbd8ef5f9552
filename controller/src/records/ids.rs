//! IDs of new objects.

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use types::{ApiError, Code};

/// A UUID derived from a name, so that retries use the same one.
pub(crate) fn uuid_of(name: &str) -> String {
    let digest = HEXLOWER.encode(&Sha256::digest(name.as_bytes()));
    [&digest[..8], &digest[8..12], &digest[12..16], &digest[16..20], &digest[20..32]].join("-")
}

/// The id of a new object: a UUID that the client made, or ours.
pub(crate) fn new_id(given: &str) -> Result<String, ApiError> {
    let of_uuid = |(at, byte): (usize, u8)| match at {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte),
    };
    match given {
        "" => Ok(os::entropy::uuid()),
        _ if given.len() == 36 && given.bytes().enumerate().all(of_uuid) => Ok(given.to_owned()),
        _ => Err(ApiError::invalid("id", "must be a UUID in lower case, or absent")),
    }
}

/// The error for a client-chosen id that belongs to a different object.
pub(crate) fn id_taken(kind: &str, id: &str) -> ApiError {
    ApiError::new(Code::ObjectExists, format!("{kind} {id} already exists with different content"))
        .hint("generate a new id for each new object")
}

/// The hexadecimal SHA-256 of a text: the key of a row that any text names, and the stored form of a secret.
pub(crate) fn digest(text: &str) -> String {
    data_encoding::HEXLOWER.encode(&<sha2::Sha256 as sha2::Digest>::digest(text.as_bytes()))
}

//! Secret values: recognizing encrypted ("sealed") values, and masking secrets in output.
//!
//! Environments and files are stored in widely readable rows: releases, formations and claims. Their values are
//! encrypted there, and only the host that starts a job decrypts them. `trust::Keyring` does the encryption.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

use crate::Map;

/// The first character of an encrypted value. Environment variables cannot contain NUL, so user input is never mistaken
/// for ciphertext, and the kernel refuses to start a program with a value that was not decrypted.
pub const SEAL: char = '\0';

/// The placeholder for a hidden value. In a new release, it keeps the previous value.
pub const HIDDEN: &str = "[hidden]";

/// Shorter values are not masked: they occur all over ordinary output, and are too short to be secure.
const MASKED_BYTES_MIN: usize = 6;

/// The maximum length of a name that replaces a masked value.
const NAME_BYTES_MAX: usize = 48;

/// Whether `text` is encrypted.
#[must_use]
pub fn is_sealed(text: &str) -> bool {
    text.starts_with(SEAL)
}

/// The id of the key that encrypted `text`.
#[must_use]
pub fn key_of(text: &str) -> Option<&str> {
    text.strip_prefix(SEAL)?.split_once('.').map(|(key, _)| key)
}

/// A copy of `env` with every value hidden.
#[must_use]
pub fn hide(env: &Map) -> Map {
    env.keys().map(|name| (name.clone(), HIDDEN.to_owned())).collect()
}

/// Replace each variable's value in `text` with `[NAME]`, since error output often repeats a program's configuration.
/// Each line of a multi-line value is masked separately, as is the password of a URL.
#[must_use]
pub fn mask(text: &str, env: &Map) -> String {
    let mut found: Vec<(&str, &str)> = Vec::new();
    for (name, value) in env {
        let lines = value.lines().map(str::trim).chain(password(value));
        found.extend(lines.filter(|part| part.len() >= MASKED_BYTES_MIN).map(|part| (part, name.as_str())));
    }
    // The longest first: one value may be a part of another.
    found.sort_by_key(|(part, name)| (core::cmp::Reverse(part.len()), *name));
    found.dedup_by_key(|(part, _)| *part);
    // Search only the original text: a name may contain a value, and would grow with each replacement.
    let mut places: BTreeMap<usize, (usize, &str)> = BTreeMap::new();
    for (part, name) in found {
        for (start, _) in text.match_indices(part) {
            let end = start + part.len();
            if places.range(..end).next_back().is_none_or(|(_, (before, _))| *before <= start) {
                places.insert(start, (end, name));
            }
        }
    }
    let (mut masked, mut done) = (String::new(), 0);
    for (start, (end, name)) in places {
        masked.extend([&text[done..start], "[", &name[..name.floor_char_boundary(NAME_BYTES_MAX)], "]"]);
        done = end;
    }
    masked + &text[done..]
}

/// The password of `scheme://user:password@host`.
#[must_use]
pub fn password(value: &str) -> Option<&str> {
    let (_, rest) = value.split_once("://")?;
    let (user, _) = rest.split(['/', '?', '#']).next()?.rsplit_once('@')?;
    user.split_once(':').map(|(_, password)| password)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env(pairs: &[(&str, &str)]) -> Map {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn sealed_text_names_its_key_and_nothing_typed_is_one() {
        assert_eq!(key_of("\0a1b2c3d4.rest"), Some("a1b2c3d4"));
        for typed in ["", "a1b2c3d4.rest", "[hidden]", " \0a1b2c3d4.rest", "\\0a.b"] {
            assert!(!is_sealed(typed) && key_of(typed).is_none(), "{typed:?}");
        }
    }

    #[test]
    fn masked_text_has_no_value_and_no_part_that_tells_it() {
        let env = env(&[
            ("DATABASE_URL", "postgres://web:s3same-open@db.internal:5432/web?sslmode=off"),
            ("KEY", "-----BEGIN KEY-----\nMIIEvQIBADAN\n-----END KEY-----\n"),
            ("LONG", "open-s3same-open-now"),
            ("PORT_BASE", "8080"),
        ]);
        let said = "cannot log in as web with s3same-open at db.internal:8080\nkey MIIEvQIBADAN, open-s3same-open-now";
        let masked = mask(said, &env);
        assert_eq!(masked, "cannot log in as web with [DATABASE_URL] at db.internal:8080\nkey [KEY], [LONG]");
        let whole = mask(&alloc::format!("<{}>", env["DATABASE_URL"]), &env);
        assert_eq!(whole, "<[DATABASE_URL]>");
    }

    #[test]
    fn url_without_a_password_is_masked_as_a_whole_only() {
        assert_eq!(password("https://example.org/a:b@c"), None);
        assert_eq!(password("redis://:only@cache"), Some("only"));
        assert_eq!(mask("GET https://example.org/x", &env(&[("BASE", "https://example.org/")])), "GET [BASE]x");
    }

    #[test]
    fn names_are_not_masked_again() {
        let env = [("secret_secret", "a value"), ("B", "secret")].map(|(name, value)| (name.into(), value.into()));
        assert_eq!(mask("a value, a secret", &env.into()), "[secret_secret], a [B]");
    }
}

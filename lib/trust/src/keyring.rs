//! The cluster's keyring, which encrypts ("seals") and decrypts ("opens") values.
//!
//! A sealed text is `NUL KEY . BASE64`, where KEY is the id of its key and the rest a nonce, the ciphertext and its tag
//! (AES-256-GCM). The owner is authenticated as associated data, so one app's value cannot be decrypted as another's.

use std::fmt;
use std::str::FromStr;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use host_types::secret::{SEAL, is_sealed, key_of};
use os::clock::WallTime;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use sha2::{Digest as _, Sha256};

/// The first line of a serialized keyring.
const HEADER: &str = "slipway key ring 1";

/// Digits of a key's id.
const ID_DIGITS: usize = 8;

/// An encryption key. Its id is derived from its digest, so a corrupt key is detected when it is read.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    id: String,
    created_ms: u64,
    secret: [u8; 32],
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id)
    }
}

impl Key {
    /// Generate a key.
    #[must_use]
    pub fn new(now: WallTime) -> Key {
        let mut secret = [0; 32];
        os::entropy::fill(&mut secret);
        Key::of(secret, now.unix_millis())
    }

    fn of(secret: [u8; 32], created_ms: u64) -> Key {
        let digest = Sha256::new().chain_update(HEADER).chain_update(secret).finalize();
        let mut id = HEXLOWER.encode(&digest);
        id.truncate(ID_DIGITS);
        Key { id, created_ms, secret }
    }

    /// The key's id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Creation time, in Unix milliseconds.
    #[must_use]
    pub fn created_ms(&self) -> u64 {
        self.created_ms
    }

    fn cipher(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.secret).expect("a key of this cipher has 32 bytes"))
    }
}

/// An error from parsing a keyring.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyringError {
    /// The header is missing.
    #[error("the text does not begin with {HEADER:?}")]
    Header,
    /// A line is not a key, or does not match its id.
    #[error("line {line} is not a valid key: it was truncated or modified")]
    Key {
        /// The line number, from 1.
        line: usize,
    },
}

/// An error from encrypting or decrypting a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// The key is not in the keyring.
    #[error("the key {key} is not in this host's keyring")]
    Missing {
        /// The key's id.
        key: String,
    },
    /// The ciphertext was modified, or belongs to another owner.
    #[error("a value encrypted with the key {key} cannot be decrypted: it was modified, or belongs to another app")]
    Damaged {
        /// The key's id.
        key: String,
    },
}

/// A set of keys, oldest first. Any of them can decrypt; the cluster chooses the one that encrypts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keyring {
    keys: Vec<Key>,
}

impl Keyring {
    /// Its keys, the oldest first.
    #[must_use]
    pub fn keys(&self) -> &[Key] {
        &self.keys
    }

    /// The key of that id.
    #[must_use]
    pub fn key(&self, id: &str) -> Option<&Key> {
        self.keys.iter().find(|key| key.id == id)
    }

    /// Add the keys that the keyring does not have yet.
    pub fn add(&mut self, keys: &[Key]) {
        for key in keys {
            if self.key(&key.id).is_none() {
                self.keys.push(key.clone());
            }
        }
        self.keys.sort_by(|a, b| (a.created_ms, &a.id).cmp(&(b.created_ms, &b.id)));
    }

    /// Retain only the keys whose ids satisfy `is_needed`.
    pub fn keep(&mut self, is_needed: impl Fn(&str) -> bool) {
        self.keys.retain(|key| is_needed(&key.id));
    }

    /// Serialize the keys, for a file that only its owner can read. Two concatenated keyrings also parse as a keyring.
    #[must_use]
    pub fn text(&self) -> String {
        let line = |key: &Key| format!("{} {} {}\n", key.id, key.created_ms, BASE64URL_NOPAD.encode(&key.secret));
        format!("{HEADER}\n{}", self.keys.iter().map(line).collect::<String>())
    }

    /// Encrypt a value for `owner` with the key `id`.
    ///
    /// # Errors
    /// If there is no such key.
    pub fn seal(&self, id: &str, owner: &str, value: &str) -> Result<String, SealError> {
        let key = self.key(id).ok_or_else(|| SealError::Missing { key: id.to_owned() })?;
        let mut nonce = [0; NONCE_LEN];
        os::entropy::fill(&mut nonce);
        let mut sealed = value.as_bytes().to_vec();
        let done = key.cipher().seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(owner.as_bytes()),
            &mut sealed,
        );
        done.expect("a value is shorter than the cipher's 64 GiB");
        let packed = [&nonce[..], &sealed].concat();
        Ok(format!("{SEAL}{id}.{}", BASE64URL_NOPAD.encode(&packed)))
    }

    /// Decrypt a value of `owner`. Unencrypted text is returned unchanged.
    ///
    /// # Errors
    /// See [`SealError`].
    pub fn open(&self, owner: &str, text: &str) -> Result<String, SealError> {
        if !is_sealed(text) {
            return Ok(text.to_owned());
        }
        let id = key_of(text).unwrap_or("?").to_owned();
        let damaged = || SealError::Damaged { key: id.clone() };
        let (_, body) = text.split_once('.').ok_or_else(damaged)?;
        let key = self.key(&id).ok_or_else(|| SealError::Missing { key: id.clone() })?;
        let mut packed = BASE64URL_NOPAD.decode(body.as_bytes()).map_err(|_| damaged())?;
        let nonce = packed.get(..NONCE_LEN).and_then(|nonce| Nonce::try_assume_unique_for_key(nonce).ok());
        let nonce = nonce.ok_or_else(damaged)?;
        let opened = key.cipher().open_in_place(nonce, Aad::from(owner.as_bytes()), &mut packed[NONCE_LEN..]);
        let opened = opened.map_err(|_| damaged())?;
        String::from_utf8(opened.to_vec()).map_err(|_| damaged())
    }
}

impl FromStr for Keyring {
    type Err = KeyringError;

    fn from_str(text: &str) -> Result<Keyring, KeyringError> {
        let mut lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()).peekable();
        if lines.peek().is_none_or(|(_, line)| line.trim() != HEADER) {
            return Err(KeyringError::Header);
        }
        let mut ring = Keyring::default();
        for (number, line) in lines.filter(|(_, line)| line.trim() != HEADER) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let key = match words.as_slice() {
                [id, created, secret] => read(created, secret).filter(|key| key.id == *id),
                _ => None,
            };
            ring.add(&[key.ok_or(KeyringError::Key { line: number + 1 })?]);
        }
        Ok(ring)
    }
}

fn read(created: &str, secret: &str) -> Option<Key> {
    let secret = BASE64URL_NOPAD.decode(secret.as_bytes()).ok()?;
    Some(Key::of(secret.try_into().ok()?, created.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring(keys: u64) -> Keyring {
        let mut ring = Keyring::default();
        for number in 0..keys {
            ring.add(&[Key::new(WallTime::from_unix_millis(1_000 + number))]);
        }
        ring
    }

    #[test]
    fn value_opens_for_its_owner_with_any_key_of_the_ring() {
        let ring = ring(2);
        for value in ["", "s3same", "two\nlines\0and a NUL", "\0a1b2c3d4.QUJD", &"ü".repeat(32 * 1024)] {
            for key in ring.keys() {
                let sealed = ring.seal(key.id(), "app", value).unwrap();
                assert_eq!(key_of(&sealed), Some(key.id()));
                assert_eq!(ring.open("app", &sealed).as_deref(), Ok(value));
                let damaged = SealError::Damaged { key: key.id().to_owned() };
                assert_eq!(ring.open("another", &sealed), Err(damaged));
            }
        }
        let key = ring.keys()[1].id();
        assert_ne!(ring.seal(key, "app", "same"), ring.seal(key, "app", "same"));
        assert_eq!(ring.open("app", "typed.text").as_deref(), Ok("typed.text"));
    }

    #[test]
    fn text_that_was_changed_opens_nowhere_and_harms_nobody() {
        let ring = ring(1);
        let sealed = ring.seal(ring.keys()[0].id(), "app", "s3same").unwrap();
        for at in 1..sealed.len() {
            assert!(ring.open("app", &sealed[..at]).is_err(), "cut at {at}");
            let mut other = sealed.clone().into_bytes();
            other[at] = if other[at] == b'A' { b'B' } else { b'A' };
            let other = String::from_utf8(other).unwrap();
            assert!(ring.open("app", &other).is_err(), "changed at {at}");
        }
        assert!(ring.open("app", "\0").is_err() && ring.open("app", "\0.").is_err());
        let unknown = Keyring::default().open("app", &sealed);
        assert_eq!(unknown, Err(SealError::Missing { key: ring.keys()[0].id().to_owned() }));
    }

    #[test]
    fn ring_is_what_was_written_and_nothing_less() {
        let ring = ring(3);
        let text = ring.text();
        assert_eq!(text.parse(), Ok(ring.clone()));
        assert_eq!(format!("{text}\n{text}").parse(), Ok(ring.clone()));
        assert!(!format!("{ring:?}").contains(text.lines().nth(1).unwrap().split(' ').nth(2).unwrap()));
        // A key that was cut or mistyped must not seal anything.
        let wrong = text.replacen(text.lines().nth(2).unwrap(), &text.lines().nth(2).unwrap().replace(' ', "  A"), 1);
        assert_eq!(wrong.parse::<Keyring>(), Err(KeyringError::Key { line: 3 }));
        assert_eq!(text[..text.len() - 3].parse::<Keyring>(), Err(KeyringError::Key { line: 4 }));
        assert_eq!("".parse::<Keyring>(), Err(KeyringError::Header));
    }
}

//! Parses public SSH keys.

use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER};
use sha2::{Digest as _, Sha256};
use types::access::{Grant, Ownership};
use types::app::SshKey;
use types::{ApiError, KeyId};

use crate::records::change::now_text;

/// Key types that OpenSSH still accepts by default.
const TYPES: [&str; 7] = [
    "ssh-ed25519",
    "ssh-rsa",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
];

/// A line longer than this is no key: the largest RSA key in use has about 3,000 bytes.
const LINE_BYTES_MAX: usize = 16 * 1024;

/// OpenSSH refuses shorter RSA keys.
const RSA_BITS_MIN: usize = 2_048;

fn invalid(why: &str) -> ApiError {
    ApiError::invalid("key", why).hint("give the line of a public key file, such as ~/.ssh/id_ed25519.pub")
}

/// A line of a public key file as a key.
pub(crate) fn parse(text: &str, grant: Grant) -> Result<SshKey, ApiError> {
    if text.contains("PRIVATE KEY") || text.contains("PuTTY-User-Key-File") {
        return Err(invalid("is a private key: keep it to yourself and give the .pub file"));
    }
    if text.contains("BEGIN SSH2 PUBLIC KEY") {
        return Err(invalid("is in PuTTY's format: `ssh-keygen -i -f FILE` prints it as OpenSSH's"));
    }
    let text = types::text::decode(text.as_bytes()).unwrap_or_default();
    let mut lines = types::text::content_lines(&text).map(|(_, line)| types::text::unquote(line));
    let is_plain = |line: &&str| line.len() <= LINE_BYTES_MAX && !line.chars().any(|c| c.is_control() && c != '\t');
    let Some(line) = lines.next().filter(is_plain).filter(|_| lines.next().is_none()) else {
        return Err(invalid("is not one line of a public key file"));
    };
    let (kind, rest) = first_word(line);
    let (text, comment) = first_word(rest);
    if !TYPES.contains(&kind) {
        return Err(invalid(&format!("has type {:?}, which is none of {}", shorten(kind), TYPES.join(", "))));
    }
    let blob = BASE64.decode(text.as_bytes()).or_else(|_| BASE64_NOPAD.decode(text.as_bytes()));
    let blob = blob.map_err(|_| invalid("is damaged: its second word is not base64"))?;
    check_blob(kind, &blob)?;
    let digest = Sha256::digest(&blob);
    Ok(SshKey {
        id: KeyId::parse(&HEXLOWER.encode(&digest)).expect("a digest in hexadecimal is an id"),
        fingerprint: format!("SHA256:{}", BASE64_NOPAD.encode(&digest)),
        public: format!("{kind} {}", BASE64.encode(&blob)),
        comment: comment.chars().take(200).collect(),
        grant,
        ownership: Ownership::default(),
        created_by: String::new(),
        created_at: Some(now_text()),
        expires_at: None,
        last_used_at: None,
    })
}

fn first_word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace).map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

fn shorten(text: &str) -> String {
    text.chars().take(40).collect()
}

/// The blob is strings with their lengths before them (RFC 4253, 6.6); the first one repeats the type.
fn check_blob(kind: &str, blob: &[u8]) -> Result<(), ApiError> {
    let damaged = || invalid("is damaged: its content does not fit its type");
    let (name, mut rest) = string(blob).ok_or_else(damaged)?;
    if name != kind.as_bytes() {
        return Err(damaged());
    }
    let mut last: &[u8] = &[];
    let mut fields = 0;
    while !rest.is_empty() {
        (last, rest) = string(rest).ok_or_else(damaged)?;
        fields += 1;
    }
    let wanted = match kind {
        "ssh-ed25519" => 1,
        "sk-ecdsa-sha2-nistp256@openssh.com" => 3,
        _ => 2,
    };
    if fields != wanted || (kind == "ssh-ed25519" && last.len() != 32) {
        return Err(damaged());
    }
    let bits = last.iter().skip_while(|byte| **byte == 0).count() * 8;
    if kind == "ssh-rsa" && bits < RSA_BITS_MIN {
        return Err(invalid(&format!("is an RSA key of {bits} bits; at least {RSA_BITS_MIN} are needed")));
    }
    Ok(())
}

fn string(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)
}

#[cfg(test)]
mod tests;

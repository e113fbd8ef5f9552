//! Public SSH keys, which authorize pushes. As with tokens, a caller sees and changes only keys with at most its own permissions.

use api::controller::{Deleted, NewSshKey};
use api::indexes::KEYS_BY_HOLDER;
use api::objects::SSH_KEYS;
use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER};
use rpc_server::serve::Call;
use sha2::{Digest as _, Sha256};
use types::access::{Grant, Role};
use types::app::SshKey;
use types::{ApiError, Fault, KeyId};

use super::tokens;
use crate::changes::credentials;
use crate::limits::KEYS_MAX;
use crate::records::change::{Change, json, now_text};
use crate::records::state::Controller;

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

pub(crate) fn create(controller: &Controller, call: &Call, new: &NewSshKey) -> Result<SshKey, ApiError> {
    let expires_at = tokens::end(call.by(), new.expires_in_s)?.map(|end| end.to_string());
    let key = SshKey { expires_at, ..parse(&new.key, tokens::grant(controller, call, new.role, &new.apps)?)? };
    let (key, _) = controller.writer.commit(call, || {
        let known = SSH_KEYS.get(&controller.store, &[key.id.as_str()])?;
        let change = check_new(controller, &call.by().grant, known.as_ref().map(|row| &row.value))?;
        let same = |known: &SshKey| (&known.grant, &known.expires_at) == (&key.grant, &key.expires_at);
        let change = match known {
            Some(row) if same(&row.value) => return Ok((Change::new(), row.value)),
            Some(row) => change.with(|txn| SSH_KEYS.unindex(txn, &[&row.id], &row.value)),
            None => change,
        };
        Ok((add_to(change, &key), key.clone()))
    })?;
    Ok(key)
}

/// The change that registers a key.
pub(crate) fn add(key: &SshKey) -> Change {
    add_to(Change::new(), key)
}

fn add_to(change: Change, key: &SshKey) -> Change {
    let id = key.id.as_str();
    change.with(|txn| SSH_KEYS.put_in(txn, &[id], key)).tell(None, "key", id, json(key))
}

/// Public keys are public: adding one again must not take it away from the apps of somebody else.
/// Returns the removal of an expired key, if the new one needs its place.
fn check_new(controller: &Controller, by: &Grant, known: Option<&SshKey>) -> Result<Change, ApiError> {
    if let Some(known) = known.filter(|known| !by.includes(&known.grant)) {
        let text = format!("key {} is already registered, with permissions that you cannot change", known.fingerprint);
        return Err(Fault::ObjectExists.error(text).hint("use another key, or ask a cluster-admin"));
    }
    if known.is_some() || by.role == Role::ClusterAdmin {
        return Ok(Change::new());
    }
    let mut rows = tokens::candidates(&controller.store, &SSH_KEYS, &KEYS_BY_HOLDER, by)?;
    rows.retain(|row| by.includes(&row.value.grant));
    if rows.len() < KEYS_MAX {
        return Ok(Change::new());
    }
    let Some(expired) = rows.iter().rfind(|row| credentials::is_expired_key(&row.value, os::clock::wall())) else {
        let error = Fault::OverLimit.error(format!("your apps have {KEYS_MAX} keys already"));
        return Err(error.hint("remove unused keys: `slipway key list` shows when each was last used"));
    };
    Ok(credentials::remove_key(Change::new(), &expired.value))
}

pub(crate) fn list(controller: &Controller, call: &Call) -> Result<Vec<SshKey>, ApiError> {
    let mut rows = tokens::candidates(&controller.store, &SSH_KEYS, &KEYS_BY_HOLDER, &call.by().grant)?;
    rows.retain(|row| call.by().grant.includes(&row.value.grant));
    let used = |key: SshKey| Ok(SshKey { last_used_at: tokens::last_used(controller, &key.id)?, ..key });
    rows.into_iter().map(|row| used(row.value)).collect()
}

/// The key of that id or fingerprint, with or without `SHA256:`.
fn find(controller: &Controller, by: &Grant, text: &str) -> Result<SshKey, ApiError> {
    let missing = || Fault::KeyNotFound.error(format!("key {text:?} is not registered"));
    let fingerprint = text.strip_prefix("SHA256:").map(|rest| rest.trim_end_matches('='));
    let id = match fingerprint {
        Some(rest) => HEXLOWER.encode(&BASE64_NOPAD.decode(rest.as_bytes()).map_err(|_| missing())?),
        None => text.to_owned(),
    };
    if id.contains('/') {
        return Err(missing());
    }
    Ok(SSH_KEYS.get(&controller.store, &[&id])?.filter(|row| by.includes(&row.value.grant)).ok_or_else(missing)?.value)
}

/// Look up a key for authentication. An expired key is treated as removed.
pub(crate) fn valid(controller: &Controller, text: &str) -> Result<SshKey, ApiError> {
    unexpired(find(controller, &Grant::everything(), text)?)
}

fn unexpired(key: SshKey) -> Result<SshKey, ApiError> {
    match key.expires_at.as_deref().filter(|_| credentials::is_expired_key(&key, os::clock::wall())) {
        Some(end) => Err(Fault::KeyNotFound.error(format!("key {} expired at {end}", key.fingerprint))),
        None => Ok(key),
    }
}

pub(crate) fn one(controller: &Controller, call: &Call) -> Result<SshKey, ApiError> {
    unexpired(find(controller, &call.by().grant, call.param(0))?)
}

pub(crate) fn delete(controller: &Controller, call: &Call) -> Result<Deleted, ApiError> {
    let (id, _) = controller.writer.commit(call, || {
        let key = find(controller, &call.by().grant, call.param(0))?;
        Ok((credentials::remove_key(Change::new(), &key), key.id))
    })?;
    Ok(Deleted { id: id.to_string(), ..Deleted::default() })
}

#[cfg(test)]
mod tests;

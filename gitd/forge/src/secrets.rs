//! Generates the ids and secrets of a connection.

use api::controller::{ConnectionChange, ConnectionRecord, ConnectionSettings};
use api::keyring::Confidential;
use data_encoding::BASE64;
use ring::signature::{Ed25519KeyPair, KeyPair};
use types::ApiError;
use types::app::App;

use crate::core::settings;

const KEY_TYPE: &str = "ssh-ed25519";

/// The app's connection after a change.
///
/// # Errors
/// If the result is not valid.
pub fn configure(
    app: &App,
    old: Option<ConnectionRecord>,
    change: &ConnectionChange,
) -> Result<ConnectionRecord, ApiError> {
    let old = old.unwrap_or_else(|| ConnectionRecord {
        app: app.id.clone(),
        id: String::new(),
        settings: ConnectionSettings::default(),
        token: None,
        user: None,
        private_key: Confidential(String::new()),
        public_key: String::new(),
        webhook_secret: Confidential(String::new()),
        known_hosts: String::new(),
        approved: [].into(),
        paused_by: None,
        resumes: 0,
        connector: None,
    });
    let mut new = settings::apply(&old, change)?;
    if new.settings.url != old.settings.url || change.known_hosts.as_ref().is_some_and(|keys| keys.trim().is_empty()) {
        new.id = os::entropy::uuid();
    }
    if change.rotate || old.id.is_empty() {
        let mut seed = [0; 32];
        os::entropy::fill(&mut seed);
        (new.private_key.0, new.public_key) = key_pair(&seed, &format!("slipway-{}", app.name));
        new.webhook_secret.0 = os::entropy::secret();
    }
    Ok(new)
}

/// Byte strings in SSH's wire format.
fn strings(parts: &[&[u8]]) -> Vec<u8> {
    let length = |part: &[u8]| u32::try_from(part.len()).expect("a key is short").to_be_bytes();
    parts.iter().flat_map(|part| [&length(part)[..], part].concat()).collect()
}

/// An unencrypted private key in the format of OpenSSH's PROTOCOL.key, and its line for `authorized_keys`.
fn key_pair(seed: &[u8; 32], comment: &str) -> (String, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed");
    let point = pair.public_key().as_ref();
    let public = strings(&[KEY_TYPE.as_bytes(), point]);
    // It starts with two equal numbers, by which a reader detects a wrong passphrase, and is padded to blocks of 8 bytes.
    let mut private = [&[0; 8][..], &public, &strings(&[&[seed, point].concat(), comment.as_bytes()])].concat();
    private.extend((1..).take(private.len().next_multiple_of(8) - private.len()));
    let head = [&b"openssh-key-v1\0"[..], &strings(&[b"none", b"none", b""]), &1_u32.to_be_bytes()].concat();
    let lines: String =
        [head, strings(&[&public, &private])].concat().chunks(48).map(|line| BASE64.encode(line) + "\n").collect();
    let label = "OPENSSH PRIVATE KEY";
    (
        format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n"),
        format!("{KEY_TYPE} {} {comment}", BASE64.encode(&public)),
    )
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn openssh_reads_the_private_key() {
        let dir = testkit::TempDir::new("deploy-key");
        let file = dir.path().join("key");
        // Each length of the comment gives another padding.
        for length in 1..=8 {
            let (private, public) = super::key_pair(&[length; 32], &"c".repeat(length.into()));
            std::fs::write(&file, private).unwrap();
            std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).unwrap();
            let output = std::process::Command::new("ssh-keygen").args(["-y", "-f"]).arg(&file).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), public, "{output:?}");
        }
    }
}

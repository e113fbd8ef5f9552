//! Verifies an OpenPGP cleartext signature (RFC 9580, 7) against one Ed25519 key. Pure.
//!
//! Debian signs each point release with such a key. A pinned key needs no keyring, certificates or other algorithms, which are nearly
//! all of OpenPGP.

use data_encoding::BASE64;
use ring::digest::{Context, SHA256, SHA512};
use ring::signature::{ED25519, UnparsedPublicKey};

/// The Debian Stable Release Key (13/trixie), whose fingerprint is `4158 7F7D B8C7 74BC CF13 1416 762F 67A0 B2C3 9DE4`.
pub(super) const DEBIAN_13: [u8; 32] = [
    0x46, 0x58, 0x75, 0x39, 0x7f, 0x38, 0x28, 0xf2, 0x51, 0x79, 0xd0, 0x0f, 0xfc, 0xce, 0xd6, 0xc4, 0xf1, 0x44, 0xb6,
    0x15, 0xb2, 0xa4, 0x0a, 0x7c, 0x9e, 0xf7, 0x9d, 0x16, 0x1a, 0x9a, 0x5f, 0x4a,
];

/// The text that `key` has signed, and nothing around it. Its lines end in CRLF.
pub(super) fn verify(message: &str, key: &[u8; 32]) -> Option<String> {
    let mut lines = message.lines();
    lines.next().filter(|first| *first == "-----BEGIN PGP SIGNED MESSAGE-----")?;
    let body = lines.by_ref().skip_while(|header| !header.is_empty()).skip(1);
    let body = body.take_while(|line| *line != "-----BEGIN PGP SIGNATURE-----");
    let text = Vec::from_iter(body.map(|line| line.strip_prefix("- ").unwrap_or(line).trim_end_matches([' ', '\t'])))
        .join("\r\n");
    let armor = lines.skip_while(|header| !header.is_empty()).take_while(|line| !line.starts_with(['=', '-']));
    let packets = BASE64.decode(String::from_iter(armor).as_bytes()).ok()?;
    let mut rest = &packets[..];
    loop {
        if is_valid(packet(&mut rest)?, &text, key).is_some() {
            return Some(text);
        }
    }
}

fn number(bytes: &mut &[u8], length: usize) -> Option<usize> {
    Some(bytes.split_off(..length)?.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// The body of the next packet, which must be a signature (4.2).
fn packet<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = match number(bytes, 1)? {
        legacy @ 0x88..=0x8a => number(bytes, 1 << (legacy & 3))?,
        0xc2 => match number(bytes, 1)? {
            short @ ..192 => short,
            high @ 192..224 => ((high - 192) << 8) + number(bytes, 1)? + 192,
            _ => return None,
        },
        _ => return None,
    };
    bytes.split_off(..length)
}

/// Check a signature of version 4 over a text, made with `EdDSALegacy` (5.2.3, 5.2.4).
fn is_valid(packet: &[u8], text: &str, key: &[u8; 32]) -> Option<()> {
    let mut rest = packet;
    let algorithm = match rest.split_off(..4)? {
        [4, 1, 22, 8] => &SHA256,
        [4, 1, 22, 10] => &SHA512,
        _ => return None,
    };
    let hashed_bytes = number(&mut rest, 2)?;
    rest.split_off(..hashed_bytes)?;
    let hashed = &packet[..packet.len() - rest.len()];
    // The unsigned subpackets, and the digest's first two bytes.
    let skipped = number(&mut rest, 2)? + 2;
    rest.split_off(..skipped)?;
    let mut signature = [0; 64];
    for half in signature.chunks_mut(32) {
        let length = number(&mut rest, 2)?.div_ceil(8);
        half[32_usize.checked_sub(length)?..].copy_from_slice(rest.split_off(..length)?);
    }
    let mut digest = Context::new(algorithm);
    for part in [text.as_bytes(), hashed, &[4, 0xff], &u32::try_from(hashed.len()).ok()?.to_be_bytes()] {
        digest.update(part);
    }
    UnparsedPublicKey::new(&ED25519, key).verify(digest.finish().as_ref(), &signature).ok()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const TEXT: &str = "Origin: test\r\n- dashed\r\n\r\nSHA256:";

    /// A message that GnuPG has signed with an RSA key and then with an Ed25519 key, and the latter.
    fn signed(digest: &str) -> (String, [u8; 32]) {
        let home = testkit::TempDir::new("gpg");
        let script = r#"trap 'gpgconf --kill gpg-agent' EXIT
            for kind in rsa2048 ed25519; do gpg --batch --passphrase '' --quick-generate-key $kind $kind sign; done
            gpg --with-colons --with-key-data --list-keys ed25519 | sed -n 's/^pkd:1:263:40\(.*\):/\1/p'
            printf 'Origin: test  \n- dashed\n\nSHA256:\n' | gpg --batch --digest-algo "$0" -u rsa2048 -u ed25519 --clearsign"#;
        let done = Command::new("sh").args(["-ec", script, digest]).env("GNUPGHOME", home.path()).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        let (key, message) = str::from_utf8(&done.stdout).unwrap().split_once('\n').unwrap();
        (message.to_owned(), data_encoding::HEXUPPER.decode(key.as_bytes()).unwrap().try_into().unwrap())
    }

    #[test]
    fn only_the_signed_text_of_the_right_key_is_returned() {
        for digest in ["SHA256", "SHA512"] {
            let (message, key) = signed(digest);
            assert_eq!(verify(&message, &key).as_deref(), Some(TEXT));
            assert_eq!(verify(&format!("{message} 00 1 main/Packages\n"), &key).as_deref(), Some(TEXT));
            assert_eq!(verify(&message, &DEBIAN_13), None);
            assert_eq!(verify(&message.replace("Origin: test", "Origin: tesT"), &key), None);
            assert_eq!(verify(&format!("Origin: other\n{message}"), &key), None);
        }
    }

    #[test]
    fn fuzz_changed_message_never_gives_another_text() {
        let (message, key) = signed("SHA256");
        testkit::sweep_wide("cleartext", 2_000, |seed| {
            let mut rng = stdx::Rng::new(seed);
            let mut bytes = message.clone().into_bytes();
            for _ in 0..=rng.index(2) {
                let at = rng.index(bytes.len());
                bytes[at] = b"\n -=A/z0"[rng.index(8)];
            }
            assert!(verify(str::from_utf8(&bytes).unwrap(), &key).is_none_or(|text| text == TEXT));
        });
    }
}

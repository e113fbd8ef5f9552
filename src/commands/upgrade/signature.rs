//! Whether the checksums of a release may be trusted. `packaging/install.sh` has the same rules.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;
use types::Fault;

/// The signatures of `SHA256SUMS`, in the format of `ssh-keygen -Y sign`. There are several while a key is being replaced.
pub(super) const SIGNATURES: &str = "SHA256SUMS.sig";

/// The file of public keys that every signed release lists.
pub(super) const KEYS: &str = "release-keys";

const SIGNER: &str = "slipway";
const NAMESPACE: &str = "slipway-release";
const LAST_LINE: &str = "-----END SSH SIGNATURE-----";

/// The signatures that are tried.
const SIGNATURES_MAX: usize = 8;

/// The result of comparing a release's signatures with the trusted keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signature {
    Good,
    Bad,
    Missing,
    /// There is one, and no key to compare it with.
    Unchecked,
}

/// The place and the kind of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Download,
    /// A directory whose checksums list [`KEYS`].
    LocalRelease,
    LocalBuild,
}

/// The reason for a refusal, or else for a warning.
pub(super) fn judge(signature: Signature, origin: Origin) -> Result<Option<&'static str>, &'static str> {
    let doubt = match signature {
        Signature::Good => return Ok(None),
        Signature::Bad => return Err("is not signed by a trusted key, or was changed after it was signed"),
        Signature::Missing => "has no signature",
        Signature::Unchecked => "has a signature, but this build of Slipway knows no key to check it with",
    };
    match (origin, signature) {
        (Origin::Download, _) | (Origin::LocalRelease, Signature::Missing) => Err(doubt),
        _ => Ok(Some(doubt)),
    }
}

/// The public keys in a file of them, or in [`KEYS`].
pub(super) fn keys_in(text: &str) -> Vec<String> {
    let lines = text.lines().map(|line| line.trim().trim_start_matches(SIGNER).trim_start());
    let is_key = |line: &&str| ["ssh-", "ecdsa-", "sk-"].iter().any(|kind| line.starts_with(kind));
    lines.filter(is_key).map(str::to_owned).collect()
}

/// Compare the signatures of `checksums` with `keys`. The files for ssh-keygen go into `work`.
pub(super) fn check(checksums: &[u8], signatures: Option<&str>, keys: &[String], work: &Path) -> Result<Signature> {
    let Some(signatures) = signatures else { return Ok(Signature::Missing) };
    if keys.is_empty() {
        return Ok(Signature::Unchecked);
    }
    os::file::make_dir(work, 0o700)?;
    std::fs::write(work.join("signed"), checksums)?;
    std::fs::write(work.join("signers"), String::from_iter(keys.iter().map(|key| format!("{SIGNER} {key}\n"))))?;
    for signature in signatures.split_inclusive(LAST_LINE).take(SIGNATURES_MAX) {
        std::fs::write(work.join("signature"), format!("{}\n", signature.trim()))?;
        let mut verify = Command::new("ssh-keygen");
        verify
            .args(["-Y", "verify", "-f", "signers", "-s", "signature", "-I", SIGNER, "-n", NAMESPACE])
            .current_dir(work);
        verify.stdin(File::open(work.join("signed"))?).stdout(Stdio::null()).stderr(Stdio::null());
        let status = verify.status().map_err(|error| {
            let error = Fault::UpgradeInvalid.error(format!("cannot run ssh-keygen to check the signature: {error}"));
            error.hint("install the package openssh-client")
        })?;
        if status.success() {
            return Ok(Signature::Good);
        }
    }
    Ok(Signature::Bad)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_local_build_is_installed_without_a_good_signature() {
        let verdicts = |signature| {
            [Origin::Download, Origin::LocalRelease, Origin::LocalBuild].map(|origin| match judge(signature, origin) {
                Ok(None) => "install",
                Ok(Some(_)) => "warn",
                Err(_) => "refuse",
            })
        };
        assert_eq!(verdicts(Signature::Good), ["install"; 3]);
        assert_eq!(verdicts(Signature::Bad), ["refuse"; 3]);
        assert_eq!(verdicts(Signature::Missing), ["refuse", "refuse", "warn"]);
        assert_eq!(verdicts(Signature::Unchecked), ["refuse", "warn", "warn"]);
    }

    #[test]
    fn keys_are_read_from_both_kinds_of_file() {
        let text = "# old\r\nslipway ssh-ed25519 AA\r\n\r\nsk-ssh-ed25519@openssh.com BB me\nAAAA\n";
        assert_eq!(keys_in(text), ["ssh-ed25519 AA", "sk-ssh-ed25519@openssh.com BB me"]);
    }
}

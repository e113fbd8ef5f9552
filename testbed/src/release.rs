//! Signed releases of the binary under test, and forgeries of them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::shell::{self, Output};

/// The stack layers that a release ships.
pub const FIRST_LAYERS: [&str; 3] = ["run", "git", "static"];

/// Scripts that spoil a copy of a release in the current directory, each with the words of its refusal.
const FORGERIES: [(&str, &str); 4] = [
    (
        "for file in *.deb *.tar.gz; do cp $file new; printf x | dd of=new bs=1 seek=999 conv=notrunc; mv new $file; done",
        "checksum mismatch",
    ),
    ("sed -i 's/^0/1/; t; s/^./0/' SHA256SUMS", "was changed after it was signed"),
    (
        "rm SHA256SUMS.sig; ssh-keygen -q -t ed25519 -N '' -f other; ssh-keygen -q -Y sign -n slipway-release -f other SHA256SUMS",
        "is not signed by a trusted key",
    ),
    ("rm SHA256SUMS.sig", "has no signature"),
];

/// The signing key in `dir`, which is made if it is missing.
///
/// # Panics
/// If ssh-keygen fails.
#[must_use]
pub fn key(dir: &Path) -> PathBuf {
    let key = dir.join("signing-key");
    if !key.exists() {
        let _ = shell::run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(&key)).ok();
    }
    key
}

/// Package `binary` into `out`, signed by `key`.
///
/// # Panics
/// If that fails.
pub fn publish(binary: &Path, revision: &str, key: &Path, out: &Path) {
    let mut dist = shell::xtask();
    dist.args(["dist", "--revision", revision, "--binary"]).arg(binary).arg("--sign").arg(key).arg("--out").arg(out);
    let _ = shell::run(dist.current_dir(shell::root())).ok();
}

/// Add the layers of a first app to the release in `out`, and sign it again. `stack` has those that need not be built.
///
/// # Panics
/// If that fails.
pub fn add_layers(binary: &Path, stack: &Path, key: &Path, out: &Path) {
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let file = out.join(format!("slipway-layers-{}-linux-{architecture}.tar.gz", env!("CARGO_PKG_VERSION")));
    let _ = shell::run(Command::new(binary).arg("pack-layers").arg(stack).arg(file).args(FIRST_LAYERS)).ok();
    let mut dist = shell::xtask();
    dist.args(["dist", "--collect"]).arg(out).arg("--sign").arg(key);
    let _ = shell::run(dist.current_dir(shell::root())).ok();
}

/// Make each forgery of `release` in its subdirectory `forged` with `sh`, and check that `install` refuses it.
///
/// # Panics
/// If one is accepted, or refused for another reason.
pub fn assert_forgeries_are_refused(release: &str, sh: impl Fn(&str) -> Output, install: impl Fn() -> Output) {
    for (spoil, cause) in FORGERIES {
        let _ =
            sh(&format!("cd {release}; mkdir forged; ln *.deb *.tar.gz SHA256SUMS* forged; cd forged; {spoil}")).ok();
        let refusal = install().failed();
        assert!(refusal.contains(cause), "{refusal}");
        let _ = sh(&format!("rm -r {release}/forged")).ok();
    }
}

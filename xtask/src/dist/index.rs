//! The files that describe all others of a release: the installer, the apt repository, the checksums and the signatures.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::{Options, output, source, source_date, write};

const KEYS: &str = "release-keys";
const APT_KEYRING: &str = "slipway-archive-keyring.gpg";

/// The place in `install.sh` for the keys that it trusts.
const PINNED: &str = "pinned=''";

/// The public keys that the release trusts, without their comments: those of `--trust`, else the signing keys.
pub(super) fn trusted_keys(options: &Options) -> Result<Vec<String>> {
    let mut text = String::new();
    for file in options.trust.iter().chain(options.sign.iter().filter(|_| options.trust.is_none())) {
        let content = fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        let is_private = content.contains("PRIVATE KEY");
        text += &if is_private { output(Command::new("ssh-keygen").args(["-y", "-f"]).arg(file))? } else { content };
        text.push('\n');
    }
    let key = |line: &str| {
        let words = Vec::from_iter(line.trim_start_matches("slipway ").split_whitespace().take(2));
        // They become part of a shell script.
        let is_plain = words.concat().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=@.-".contains(&byte));
        ensure!(
            is_plain && words.get(1).is_some_and(|key| key.starts_with("AAAA")),
            "{line:.40} is not a public SSH key"
        );
        Ok(words.join(" "))
    };
    let keys = text
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.starts_with('#'))
        .map(key)
        .collect::<Result<Vec<_>>>()?;
    ensure!(options.trust.is_none() || !keys.is_empty(), "the file of --trust has no key");
    Ok(keys)
}

/// Refuse to collect a release that its own script would refuse, or whose binaries trust other keys than its script.
pub(super) fn check_keys(dir: &Path, version: &str, options: &Options) -> Result<()> {
    let keys = trusted_keys(options)?;
    let signers = trusted_keys(&Options { trust: None, ..options.clone() })?;
    ensure!(
        signers.is_empty() || signers.iter().any(|key| keys.contains(key)),
        "no key of --sign is among those of --trust"
    );
    let prefix = format!("slipway-{version}-");
    for name in files(dir, |name| name.starts_with(&prefix) && name.ends_with(".tar.gz"))? {
        let mut last_lines = Command::new("sh");
        last_lines.args(["-c", r#"tar -xOzf "$0" --wildcards '*/bin/slipway' | tail -n 2 | tr -cd '[:print:]'"#]);
        let stamp = output(last_lines.arg(dir.join(&name)))?;
        ensure!(
            keys.is_empty() || stamp.contains(&serde_json::json!(keys).to_string()),
            "the binary in {name} trusts other keys: build it again with the same --trust"
        );
    }
    Ok(())
}

/// Write these files for all that `dir` holds.
pub(super) fn write_all(dir: &Path, options: &Options) -> Result<()> {
    // Those of an earlier run would be wrong.
    for name in [KEYS, APT_KEYRING, "SHA256SUMS.sig", "InRelease"] {
        let _ = fs::remove_file(dir.join(name));
    }
    let keys = trusted_keys(options)?;
    let installer = source("packaging/install.sh")?;
    ensure!(installer.contains(PINNED), "install.sh has no place for keys");
    write(&dir.join("install.sh"), installer.replace(PINNED, &format!("pinned='{}'", keys.join("\n"))), 0o755)?;
    if !options.sign.is_empty() {
        write(&dir.join(KEYS), String::from_iter(keys.iter().map(|key| format!("slipway {key}\n"))), 0o644)?;
    }
    apt_repository(dir, &options.apt_keys)?;
    let listed = files(dir, |name| name.starts_with("slipway") || ["install.sh", KEYS].contains(&name))?;
    write(&dir.join("SHA256SUMS"), output(Command::new("sha256sum").args(listed).current_dir(dir))?, 0o644)?;
    let mut signatures = String::new();
    for key in &options.sign {
        let mut sign = Command::new("sh");
        sign.args(["-c", r#"ssh-keygen -q -Y sign -n slipway-release -f "$0" <SHA256SUMS"#]).arg(key);
        signatures += &output(sign.current_dir(dir)).with_context(|| format!("sign with {}", key.display()))?;
    }
    if signatures.is_empty() { Ok(()) } else { write(&dir.join("SHA256SUMS.sig"), signatures, 0o644) }
}

fn files(dir: &Path, is_wanted: impl Fn(&str) -> bool) -> Result<BTreeSet<String>> {
    let names = fs::read_dir(dir)?.flatten().filter(|entry| entry.path().is_file());
    Ok(names.filter_map(|entry| entry.file_name().into_string().ok()).filter(|name| is_wanted(name)).collect())
}

fn digest_and_size(dir: &Path, name: &str) -> Result<(String, u64)> {
    let line = output(Command::new("sha256sum").arg(name).current_dir(dir))?;
    Ok((format!("{line:.64}"), dir.join(name).metadata()?.len()))
}

/// A flat repository, which needs no subdirectories and so works as the files of a GitHub release.
fn apt_repository(dir: &Path, keys: &[String]) -> Result<()> {
    let mut packages = String::new();
    for name in files(dir, |name| name.starts_with("slipway_") && name.ends_with(".deb"))? {
        let control = output(Command::new("dpkg-deb").arg("--field").arg(dir.join(&name)))?;
        let (digest, size) = digest_and_size(dir, &name)?;
        let _ = writeln!(packages, "{}\nFilename: {name}\nSize: {size}\nSHA256: {digest}\n", control.trim_end());
    }
    write(&dir.join("Packages"), packages, 0o644)?;
    let date = output(Command::new("date").args(["--utc", "--rfc-email", &format!("--date=@{}", source_date()?)]))?;
    let (digest, size) = digest_and_size(dir, "Packages")?;
    write(
        &dir.join("Release"),
        format!("Origin: Slipway\nLabel: Slipway\nDate: {date}SHA256:\n {digest} {size} Packages\n"),
        0o644,
    )?;
    if keys.is_empty() {
        return Ok(());
    }
    let gpg = |args: &[&str], each: &[&str], last: &[&str]| {
        let keys = keys.iter().flat_map(|key| each.iter().copied().chain([key.as_str()]));
        output(Command::new("gpg").arg("--batch").args(args).args(keys).args(last).current_dir(dir)).map(drop)
    };
    gpg(&["--digest-algo", "SHA512", "--output", "InRelease"], &["--local-user"], &["--clearsign", "Release"])?;
    gpg(&["--output", APT_KEYRING, "--export"], &[], &[])
}

//! The Debian package, from the files in `packaging/deb`, `packaging/monitoring` and `packaging/systemd`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::binary::Binary;
use super::{Options, last_commit, output, source, source_date, write};

/// Build the package in `stage` and return its path.
pub(super) fn build(binary: &Binary, options: &Options, notices: &str, stage: &Path) -> Result<PathBuf> {
    // A pre-release sorts before its release only with a tilde.
    let version = format!("{}-{}", binary.version.replacen('-', "~", 1), options.revision);
    let tree = stage.join("deb");
    install(binary, &version, notices, &tree.join("usr"))?;
    control(binary, &version, &tree)?;
    // Modes must not depend on the builder's umask.
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(&tree))?;
    // GitHub would replace a tilde in the name.
    let name = version.replace('~', "-");
    let file = stage.join(format!("slipway_{name}_{}.deb", binary.architecture.debian));
    let compression = if options.binary.is_some() { ["-Zgzip", "-z1"] } else { ["-Zxz", "-z6"] };
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.env("SOURCE_DATE_EPOCH", source_date()?.to_string()).arg("--root-owner-group").args(compression);
    output(dpkg.arg("--build").arg(&tree).arg(&file))?;
    Ok(file)
}

fn install(binary: &Binary, version: &str, notices: &str, usr: &Path) -> Result<()> {
    binary.install(usr, "zsh/vendor-completions", "fish/vendor_completions.d")?;
    for (from, to) in [
        ("systemd/slipway.service", "lib/systemd/system/slipway.service"),
        ("systemd/slipway-jobs.service", "lib/systemd/system/slipway-jobs.service"),
        ("monitoring/alerts.yml", "share/slipway/monitoring/alerts.yml"),
        ("monitoring/dashboard.json", "share/slipway/monitoring/dashboard.json"),
        ("monitoring/prometheus.yml", "share/slipway/monitoring/prometheus.yml"),
        ("deb/copyright", "share/doc/slipway/copyright"),
        ("deb/lintian-overrides", "share/lintian/overrides/slipway"),
    ] {
        write(&usr.join(to), source(&format!("packaging/{from}"))?, 0o644)?;
    }
    write(&usr.join("share/doc/slipway/third-party-notices"), notices, 0o644)?;
    write(&usr.join("share/doc/slipway/changelog.Debian"), changelog(binary, version)?, 0o644)?;
    let compressed = ["man", "doc/slipway/third-party-notices", "doc/slipway/changelog.Debian"];
    output(Command::new("gzip").args(["-9", "-n", "-r"]).args(compressed).current_dir(usr.join("share")))?;
    Ok(())
}

fn control(binary: &Binary, version: &str, tree: &Path) -> Result<()> {
    let listed = output(Command::new("find").args(["usr", "-type", "f"]).current_dir(tree))?;
    let mut files: Vec<&str> = listed.lines().collect();
    files.sort_unstable();
    let mut kibibytes = 0;
    for file in &files {
        kibibytes += fs::metadata(tree.join(file))?.len().div_ceil(1024);
    }
    let control = source("packaging/deb/control")?
        .replace("@VERSION@", version)
        .replace("@ARCHITECTURE@", binary.architecture.debian)
        .replace("@SIZE@", &kibibytes.to_string())
        .replace("@MAINTAINER@", &maintainer());
    let debian = tree.join("DEBIAN");
    write(&debian.join("control"), control, 0o644)?;
    write(&debian.join("md5sums"), output(Command::new("md5sum").args(files).current_dir(tree))?, 0o644)?;
    for script in ["postinst", "prerm", "postrm"] {
        let text = source("packaging/deb/common.sh")? + &source(&format!("packaging/deb/{script}"))?;
        write(&debian.join(script), text, 0o755)?;
    }
    Ok(())
}

fn changelog(binary: &Binary, version: &str) -> Result<String> {
    let date = output(Command::new("date").args(["--utc", "--rfc-email", &format!("--date=@{}", source_date()?)]))?;
    let commit = binary.commit.as_deref().unwrap_or("unknown");
    let entry = format!("  * Slipway {}.\n  * Source commit: {commit}.", binary.version);
    Ok(format!("slipway ({version}) unstable; urgency=medium\n\n{entry}\n\n -- {}  {date}", maintainer()))
}

/// `DEBFULLNAME` and `DEBEMAIL`, as for Debian's own tools; else the author of the last commit.
fn maintainer() -> String {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let name = variable("DEBFULLNAME").or_else(|| last_commit("%an"));
    let address = variable("DEBEMAIL").or_else(|| last_commit("%ae"));
    format!("{} <{}>", name.as_deref().unwrap_or("Local build"), address.as_deref().unwrap_or("root@localhost"))
}

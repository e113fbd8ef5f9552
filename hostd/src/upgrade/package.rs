//! The Debian package of Slipway, through dpkg and apt.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use super::builds::{digest_of, run};

const NAME: &str = "slipway";
const BINARY: &str = "/usr/bin/slipway";

/// Fields of dpkg's record that are not part of a package.
const STATE_FIELDS: [&str; 2] = ["Status:", "Config-Version:"];

/// Whether this binary is the package's.
pub(super) fn owns(binary: &Path) -> bool {
    binary == Path::new(BINARY) && query(&["--search", BINARY]).is_ok_and(|owner| owner.starts_with("slipway:"))
}

fn query(args: &[&str]) -> Result<String> {
    run(Command::new("dpkg-query").args(args))
}

pub(super) fn extract_binary(package: &Path, binary: &Path) -> Result<()> {
    let name = run(Command::new("dpkg-deb").arg("--field").arg(package).arg("Package"))?;
    ensure!(name.trim() == NAME, "the file is the package {}, not {NAME}", name.trim());
    let tree = binary.with_extension("tree");
    run(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&tree))?;
    let extracted = tree.join(BINARY.trim_start_matches('/'));
    ensure!(extracted.symlink_metadata().is_ok_and(|file| file.is_file()), "the package has no {BINARY}");
    Ok(fs::rename(extracted, binary)?)
}

/// Installs a package with its dependencies, as the installer of a release does. Under systemd, the package restarts the daemon.
pub(super) fn install(package: &Path) -> Result<()> {
    // apt refuses to work after dpkg was cut off. This fails for a package that needs no repair.
    let _ = run(Command::new("dpkg").args(["--configure", NAME]));
    let mut script = Command::new("sh");
    script.args(["-c", include_str!("../../../packaging/install.sh"), "install.sh", "--allow-downgrade", "--sha256"]);
    run(script.arg(digest_of(package)?.as_str()).arg(package)).map(drop).context("install the package")
}

/// Builds a package from the installed files, because apt keeps no copy of a package that came from a file.
pub(super) fn repack(tree: &Path, package: &Path) -> Result<()> {
    let control = tree.join("DEBIAN");
    fs::create_dir_all(&control)?;
    // Other lines describe diversions. Minimal systems lack the documentation.
    for file in query(&["--listfiles", NAME])?.lines().filter(|line| line.starts_with('/') && Path::new(line).is_file())
    {
        let copy = tree.join(file.trim_start_matches('/'));
        fs::create_dir_all(copy.parent().unwrap_or(tree))?;
        fs::copy(file, &copy).with_context(|| format!("copy {file}"))?;
    }
    let status = query(&["--status", NAME])?;
    let fields = status.lines().filter(|line| !STATE_FIELDS.iter().any(|field| line.starts_with(field)));
    fs::write(control.join("control"), fields.flat_map(|line| [line, "\n"]).collect::<String>())?;
    for name in query(&["--control-list", NAME])?.lines() {
        fs::write(control.join(name), query(&["--control-show", NAME, name])?)?;
        os::file::set_mode(&control.join(name), if name == "md5sums" { 0o644 } else { 0o755 })?;
    }
    run(Command::new("chmod").args(["-R", "u=rwX,go=rX,a-s"]).arg(tree))?;
    let mut dpkg = Command::new("dpkg-deb");
    dpkg.args(["--root-owner-group", "-Zgzip", "-z1", "--build"]).arg(tree).arg(package);
    run(&mut dpkg).map(drop).context("save the installed package")
}

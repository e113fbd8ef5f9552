//! Servers as users have them: booted by systemd, with Slipway installed from its package, and used from a laptop.
//!
//! A [`Container`] boots in seconds and runs in CI. A [`Vm`] is a stock Debian 13 with its own kernel. [`journey`] does the same
//! things to both.

use std::io::Write as _;
use std::path::Path;

use crate::shell::Output;

mod container;
pub mod first_url;
pub mod journey;
mod laptop;
mod vm;

pub use container::{Container, Init};
pub use laptop::{Laptop, SERVER_V4};
pub use vm::Vm;

/// A machine that a test controls as its owner would.
pub trait Server {
    /// Run a shell script as root; it ends at the first command that fails.
    fn sh(&self, script: &str) -> Output;

    /// Run `systemctl reboot` and wait until the machine takes commands again.
    fn reboot(&mut self);

    /// Reset the machine without warning and wait until it takes commands again.
    fn reset(&mut self);
}

/// Put two revisions of the package of `binary` and the provisioning script into `dir`, which a server sees as `/srv`.
///
/// # Panics
/// If the package cannot be made.
pub fn stage_releases(binary: &Path, dir: &Path) {
    // Symbols are half of a development binary, and would be compressed four times.
    let small = dir.join("binary");
    let _ = crate::shell::run(std::process::Command::new("strip").arg("-o").arg(&small).arg(binary)).ok();
    for revision in ["1", "2"] {
        // `slipway upgrade` tells builds apart by their digests.
        std::fs::File::options().append(true).open(&small).unwrap().write_all(revision.as_bytes()).unwrap();
        let out = dir.join(format!("release-{revision}"));
        let _ = std::fs::remove_dir_all(&out);
        let mut dist = crate::shell::xtask();
        dist.args(["dist", "--revision", revision, "--binary"]).arg(&small).arg("--out").arg(out);
        let _ = crate::shell::run(dist.current_dir(crate::shell::root())).ok();
    }
    std::fs::remove_file(small).unwrap();
    let _ = std::fs::copy(crate::shell::root().join("vagrant/provision.sh"), dir.join("provision.sh")).unwrap();
}

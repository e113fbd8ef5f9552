//! Servers as users have them: booted by systemd, with Slipway installed from its package, and used from a laptop.
//!
//! A [`Container`] boots in seconds and runs in CI. A [`Vm`] has its own kernel, and one of several [`System`]s. [`journey`] does the same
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

/// The operating system of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// A stock Debian.
    Debian,
    /// Debian 13 with the differences of Ubuntu 24.04, which `image.sh` lists.
    Ubuntu,
    /// One without apt, dpkg, mmdebstrap or Debian's keys, which installs the tarball.
    Bare,
}

impl System {
    /// All of them, with their names in commands and directories.
    pub const ALL: [(&str, System); 3] =
        [("debian", System::Debian), ("ubuntu", System::Ubuntu), ("bare", System::Bare)];
}

/// A machine that a test controls as its owner would.
pub trait Server {
    /// Run a shell script as root; it ends at the first command that fails.
    fn sh(&self, script: &str) -> Output;

    /// Run `systemctl reboot` and wait until the machine takes commands again.
    fn reboot(&mut self);

    /// Reset the machine without warning and wait until it takes commands again.
    fn reset(&mut self);
}

/// Put two signed releases of `binary` and the provisioning script into `dir`, which a server sees as `/srv`.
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
        crate::release::publish(&small, revision, &crate::release::key(dir), &out);
    }
    std::fs::remove_file(small).unwrap();
    let _ = std::fs::copy(crate::shell::root().join("vagrant/provision.sh"), dir.join("provision.sh")).unwrap();
}

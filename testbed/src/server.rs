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
pub mod vagrant;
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
    /// A stock Debian on arm64.
    Arm64,
}

impl System {
    /// All of them, with their names in commands and directories.
    pub const ALL: [(&str, System); 4] =
        [("debian", System::Debian), ("ubuntu", System::Ubuntu), ("bare", System::Bare), ("arm64", System::Arm64)];

    /// The programs that make and run its virtual machine, each with its package. The first is the emulator.
    #[must_use]
    pub fn programs(self) -> Vec<(&'static str, &'static str)> {
        let own: &[_] = match self {
            System::Arm64 => &[
                ("qemu-system-aarch64", "qemu-system-arm"),
                ("qemu-aarch64", "qemu-user"),
                ("qemu-aarch64-static", "qemu-user-static"),
                ("arch-test", "arch-test"),
            ],
            _ => &[("qemu-system-x86_64", "qemu-system-x86")],
        };
        [own, &[("mmdebstrap", "mmdebstrap"), ("mkfs.ext4", "e2fsprogs")]].concat()
    }
}

/// A machine that a test controls as its owner would.
pub trait Server {
    /// Run a shell script as root; it ends at the first command that fails.
    fn sh(&self, script: &str) -> Output;

    /// Run `systemctl reboot` and wait until the machine takes commands again.
    fn reboot(&mut self) {
        self.reboot_by("systemctl reboot");
    }

    /// The same for a script that leads to a reboot.
    fn reboot_by(&mut self, script: &str);

    /// Reset the machine without warning and wait until it takes commands again.
    fn reset(&mut self);
}

/// Put two signed releases of `binary` and the provisioning script into `dir`, which a server sees as `/srv`.
///
/// # Panics
/// If the package cannot be made.
pub fn stage_releases(binary: &Path, dir: &Path) {
    stage_revisions(binary, dir, &["1", "2"]);
}

/// The same with these revisions only.
///
/// # Panics
/// If the package cannot be made.
pub fn stage_revisions(binary: &Path, dir: &Path, revisions: &[&str]) {
    // Symbols are half of a development binary, and would be compressed four times.
    let small = dir.join("binary");
    // It refuses those of other architectures.
    if crate::shell::run(std::process::Command::new("strip").arg("-o").arg(&small).arg(binary)).code != 0 {
        let _ = std::fs::copy(binary, &small).unwrap();
    }
    for revision in revisions {
        // `slipway upgrade` tells builds apart by their digests.
        std::fs::File::options().append(true).open(&small).unwrap().write_all(revision.as_bytes()).unwrap();
        let out = dir.join(format!("release-{revision}"));
        let _ = std::fs::remove_dir_all(&out);
        crate::release::publish(&small, revision, &crate::release::key(dir), &out);
    }
    std::fs::remove_file(small).unwrap();
    let _ = std::fs::copy(crate::shell::root().join("vagrant/provision.sh"), dir.join("provision.sh")).unwrap();
}

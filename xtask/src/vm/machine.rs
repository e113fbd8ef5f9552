//! The architectures that QEMU emulates, with their compilers and kernels.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use super::{do_it, find};

const ARM64_TARGET: &str = "aarch64-unknown-linux-gnu";

/// The architecture of a guest. The machine that runs QEMU is x86-64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Machine {
    Amd64,
    Arm64,
}

impl Machine {
    /// The directory of its kernel and disks.
    pub(super) fn place(self) -> &'static Path {
        Path::new(match self {
            Machine::Amd64 => "target/vm",
            Machine::Arm64 => "target/vm/arm64",
        })
    }

    /// The emulator, and its package.
    pub(super) fn qemu(self) -> (&'static str, &'static str) {
        match self {
            Machine::Amd64 => ("qemu-system-x86_64", "qemu-system-x86"),
            Machine::Arm64 => ("qemu-system-aarch64", "qemu-system-arm"),
        }
    }

    /// The emulator's options for the processor and the console.
    pub(super) fn options(self) -> &'static [&'static str] {
        match self {
            Machine::Amd64 => &["-cpu", "max", "-append", "console=ttyS0 quiet panic=-1"],
            Machine::Arm64 => &["-machine", "virt", "-cpu", "neoverse-n1", "-append", "console=ttyAMA0 quiet panic=-1"],
        }
    }

    /// The `strip` for its programs, and its package.
    pub(super) fn strip(self) -> (&'static str, &'static str) {
        match self {
            Machine::Amd64 => ("strip", "binutils"),
            Machine::Arm64 => ("aarch64-linux-gnu-strip", "gcc-aarch64-linux-gnu"),
        }
    }

    /// A cargo that builds its programs.
    pub(super) fn cargo(self) -> Result<Command> {
        let mut cargo = crate::plain_cargo();
        if self == Machine::Amd64 {
            return Ok(cargo);
        }
        let has_library = |rustc: &&str| {
            let asked = Command::new(rustc).args(["--print", "target-libdir", "--target", ARM64_TARGET]).output();
            asked.is_ok_and(|asked| Path::new(String::from_utf8_lossy(&asked.stdout).trim()).exists())
        };
        let rustc = ["rustc", "/usr/bin/rustc"].into_iter().find(has_library).with_context(|| {
            format!(
                "no compiler has Rust's library for arm64: `rustup target add {ARM64_TARGET}`, or see CONTRIBUTING.md"
            )
        })?;
        // Another compiler would replace the build scripts in the usual directory.
        cargo.env("RUSTC", rustc).env("CARGO_TARGET_DIR", "target/arm64").env("CARGO_BUILD_TARGET", ARM64_TARGET);
        cargo.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc");
        Ok(cargo)
    }

    /// A directory with Debian's kernel, its modules and a static busybox, unpacked.
    pub(super) fn kernel(self) -> Result<PathBuf> {
        let place = std::path::absolute(self.place().join("kernel"))?;
        if place.join("bin/busybox").exists() {
            return Ok(place);
        }
        let architecture = self.architecture();
        // The package that names the current kernel's.
        let current = format!("linux-image-cloud-{architecture}:{architecture}");
        let depends =
            Command::new("apt-cache").args(["depends", &current]).output().context("ask apt for the kernel")?;
        let depends = String::from_utf8(depends.stdout)?;
        let kernel = depends.lines().find_map(|line| line.trim().strip_prefix("Depends: linux-image-"));
        let kernel = kernel.with_context(|| format!("apt knows no {current}; see CONTRIBUTING.md"))?;
        self.unpack(&[&format!("linux-image-{kernel}"), "busybox-static"], &place)?;
        // Debian 13 has it below `/usr`.
        if !place.join("bin").exists() {
            std::os::unix::fs::symlink("usr/bin", place.join("bin"))?;
        }
        Ok(place)
    }

    /// A directory with Debian's `cat` and `nsenter` and their libraries, unpacked.
    pub(super) fn programs(self) -> Result<PathBuf> {
        let place = std::path::absolute(self.place().join("programs"))?;
        if !place.join("usr/bin/nsenter").exists() {
            self.unpack(&["libc6", "libpcre2-8-0", "libselinux1", "coreutils", "util-linux"], &place)?;
        }
        Ok(place)
    }

    /// Debian's name for it.
    fn architecture(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn unpack(self, packages: &[&str], place: &Path) -> Result<()> {
        fs::create_dir_all(place)?;
        for package in packages {
            let architecture = self.architecture();
            let package = format!("{}:{architecture}", package.trim_end_matches(&format!(":{architecture}")));
            do_it(Command::new("apt-get").args(["download", &package]).current_dir(place))?;
            let deb = find(place, |name| name.ends_with(".deb")).context("apt-get left no package")?;
            do_it(Command::new("dpkg-deb").arg("-x").arg(&deb).arg(place))?;
            fs::remove_file(deb)?;
        }
        Ok(())
    }
}

//! The programs that build layers, and restic. They come from layers of their own, so that a host may have any distribution.

use std::path::{Path, PathBuf};
use std::process::Command;

use host_types::stack::{Distribution, LayerName};

use super::apt::System;
use super::error::StackError;
use super::{StackOptions, clients, make, manifest};

/// The host's programs that every build needs, each with its usual package. All are in a distribution's base system.
pub const HOST_PROGRAMS: [(&str, &str); 5] =
    [("chroot", "coreutils"), ("mount", "mount"), ("setpriv", "util-linux"), ("tar", "tar"), ("unshare", "util-linux")];

/// The programs that a host needs to do without the layer of tools.
const OWN_TOOLS: [(&str, &str); 3] = [("apt-get", "apt"), ("flock", "util-linux"), ("mmdebstrap", "mmdebstrap")];

/// Whether a program is installed. A daemon under systemd has the default directories, regardless of an operator's `PATH`.
#[must_use]
pub fn has_program(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain(["/usr/sbin", "/usr/bin"].map(PathBuf::from)).any(|dir| dir.join(name).is_file())
}

fn need(programs: &[(&'static str, &'static str)]) -> Result<(), StackError> {
    let missing = programs.iter().find(|(program, _)| !has_program(program));
    missing.map_or(Ok(()), |(program, package)| Err(StackError::Missing { program, package }))
}

/// The origin of apt, mmdebstrap and the other programs that a layer's scripts call.
pub(super) enum Tools {
    Host,
    /// The files of the layer [`LayerName::Tools`].
    Layer(PathBuf),
}

impl Tools {
    /// The host's own if they can verify Debian 13, which saves a download and suits mirrors that only the host's apt can read.
    pub(super) fn choose(options: &StackOptions, progress: &mut dyn FnMut(&str)) -> Result<Tools, StackError> {
        need(&HOST_PROGRAMS)?;
        let has_keys = options.distribution == Distribution::Host
            || options.keyrings_dir.join("debian-archive-trixie-stable.gpg").exists();
        match need(&OWN_TOOLS) {
            Ok(()) if has_keys => Ok(Tools::Host),
            // The layer has only Debian's keys.
            Err(missing) if !System::of(options)?.is_debian() => Err(missing),
            _ => make::ensure(options, &LayerName::Tools.into(), progress).map(|layer| Tools::Layer(layer.dir)),
        }
    }

    /// A command whose processes and mounts do not outlive this thread, however the thread ends.
    pub(super) fn command(&self, options: &StackOptions, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--fork", "--kill-child"]);
        command.args(["--propagation", "private"]);
        if let Tools::Layer(dir) = self {
            command.args(["/bin/sh", "-c", include_str!("enter.sh"), "enter.sh"]).args([
                dir,
                &options.dir,
                &options.apt_dir,
            ]);
            command.arg(clients::host_bundle());
        }
        command.arg(program);
        command
    }
}

/// The first words of a command that runs the cluster's restic. Without a mirror, that of an earlier generation serves.
///
/// # Errors
/// If no host has the layer, and it cannot be built.
pub fn restic(options: &StackOptions) -> Result<Vec<PathBuf>, StackError> {
    let layer = make::ensure(options, &LayerName::Restic.into(), &mut |_| ()).or_else(|error| {
        let earlier = manifest::all(&options.dir).into_iter().filter(|layer| layer.name == LayerName::Restic);
        earlier.max_by_key(|layer| layer.manifest.generation).ok_or(error)
    })?;
    Ok(with_own_loader(&layer.dir, "usr/bin/restic"))
}

/// A program of a layer with that layer's C library, on the host's file system.
fn with_own_loader(root: &Path, program: &str) -> Vec<PathBuf> {
    let libraries = root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH));
    let loader = if cfg!(target_arch = "aarch64") { "ld-linux-aarch64.so.1" } else { "ld-linux-x86-64.so.2" };
    vec![libraries.join(loader), "--library-path".into(), libraries, root.join(program)]
}

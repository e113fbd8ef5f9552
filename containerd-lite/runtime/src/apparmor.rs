//! The AppArmor profile of containers, which restricts nothing.
//!
//! The kernel gives an unconfined process the host's profile for the path that it executes, whatever root it has. A host's profile
//! for `/usr/sbin/mariadbd` would so break MariaDB in a job. A process that has a profile keeps it.

use std::fs;
use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use crate::plan::Label;

const NAME: &str = "slipway-job";

/// The kernel's interface, which exists only where AppArmor is on.
const DIR: &str = "/sys/kernel/security/apparmor";

/// The feature set of AppArmor 3.0 leaves newer classes of rules, such as user namespaces, unmediated.
const PROFILE: &str = "abi <abi/3.0>,
profile slipway-job flags=(attach_disconnected,mediate_deleted) {
  capability, dbus, file, mount, network, pivot_root, ptrace, signal, umount, unix,
}
";

/// The label for a container's programs, on a host with AppArmor. The profile is loaded if it is missing.
pub(crate) fn label() -> Option<Label> {
    let loaded = fs::read_to_string(format!("{DIR}/profiles")).ok().filter(|all| !all.is_empty())?;
    if !loaded.lines().any(|line| line.split(' ').next() == Some(NAME))
        && let Err(error) = load()
    {
        log::warn!(error:% = error; "cannot load the AppArmor profile of jobs, so the host's profiles apply to their programs");
        return None;
    }
    Some(Label { file: "/proc/self/attr/apparmor/exec".into(), text: format!("exec {NAME}") })
}

fn load() -> io::Result<()> {
    let mut parser = Command::new("/sbin/apparmor_parser");
    parser.args(["--replace", "--skip-cache"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut parser = parser.spawn()?;
    let written = parser.stdin.take().map_or(Ok(()), |mut input| input.write_all(PROFILE.as_bytes()));
    let done = parser.wait_with_output()?;
    if done.status.success() { written } else { Err(io::Error::other(String::from_utf8_lossy(&done.stderr).trim())) }
}

/// Unload the profile, if it is there. Programs that have it become unconfined, and the next container loads it again.
pub fn unload_profile() {
    let _ = fs::OpenOptions::new()
        .write(true)
        .open(format!("{DIR}/.remove"))
        .and_then(|mut file| file.write_all(NAME.as_bytes()));
}

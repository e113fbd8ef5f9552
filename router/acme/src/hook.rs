//! The operator's program for dns-01: `HOOK add|remove NAME VALUE`.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use os::signal::Shutdown;

use crate::Error;
use crate::core::plan::Cause;
use crate::leader::Leader;
use crate::limits::{HOOK_GRACE, HOOK_WAIT};

/// Run the hook and wait for it. Its output is left out of the error, which tenants can read: it may hold a DNS provider's keys.
pub(crate) fn run(leader: &Leader<'_>, verb: &str, domain: &str, key_authorization: &str) -> Result<(), Error> {
    let (hook, host) = (&leader.options.dns_hook, &leader.options.host);
    let failed = |cause, why: String| Error::new(cause, format!("{} on host {host}: {why}", hook.display()));
    let name = format!("_acme-challenge.{}", domain.trim_start_matches("*."));
    let mut command = Command::new(hook);
    command.args([verb, &name, &trust::dns_proof(key_authorization)]);
    match run_hook(&mut command, HOOK_WAIT, leader.shutdown)
        .map_err(|error| failed(Cause::Unavailable, error.to_string()))?
    {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(failed(Cause::Unfinished, status.to_string())),
        None if leader.shutdown.asked() => Err(Error::Interrupted),
        None => Err(failed(Cause::Unfinished, "timed out".to_owned())),
    }
}

/// Run a program of the operator's. Returns `None` if it was killed with its children, at the timeout or soon after a shutdown.
///
/// # Errors
/// If it cannot be started.
pub fn run_hook(command: &mut Command, timeout: Duration, shutdown: &Shutdown) -> std::io::Result<Option<ExitStatus>> {
    let mut child = command.stdin(Stdio::null()).process_group(0).spawn()?;
    let grace = os::clock::now().after(HOOK_GRACE);
    let ended = os::clock::wait_for(timeout, || match child.try_wait() {
        Ok(None) if !shutdown.asked() || os::clock::now() < grace => None,
        ended => Some(ended.ok().flatten()),
    });
    if ended.flatten().is_none() {
        // It may have ended by itself just now.
        let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
        let _ = child.wait();
    }
    Ok(ended.flatten())
}

//! Runs restic in namespaces of its own, and kills it when its operation has to stop.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use bucket::Bucket;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, gettid, sethostname};
use os::signal::Shutdown;

use super::{Alive, sandbox};
use crate::context::{Result, failed};

/// Interval between checks that restic should go on.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Failed checks in a row after which restic is killed, if their cause may pass.
const FAILED_CHECKS_MAX: u32 = 3;

/// Time for restic to remove its lock after an interrupt.
const INTERRUPT_WAIT: Duration = Duration::from_secs(3);

/// `MS_NOSYMFOLLOW`, which nix does not declare.
const NO_SYMLINKS: MsFlags = MsFlags::from_bits_retain(256);

#[derive(Clone, Copy, Default)]
pub(super) struct Isolation<'a> {
    /// A tree and the path at which restic sees it, read-only. A job that swaps a directory for a symbolic link meanwhile cannot
    /// lead restic out of it.
    pub(super) view: Option<(&'a Path, &'a Path)>,
    /// The bucket whose repository restic may read, without any other network.
    pub(super) sandbox: Option<&'a Bucket>,
    /// The host name in restic's locks. Machines of two clusters can have the same name, and would take each other's locks for stale.
    pub(super) lock_name: Option<&'a str>,
    /// Whether it removes stale locks. restic tests a lock of its own host by sending SIGHUP to the process id in it, which another
    /// process may have by now, so it gets a PID namespace.
    pub(super) unlocks: bool,
}

/// Start the program. This moves the calling thread into the new namespaces.
fn start(mut command: Command, isolation: Isolation<'_>) -> io::Result<(Child, Option<TcpListener>)> {
    const NONE: Option<&str> = None;
    if let Some((tree, at)) = isolation.view {
        unshare(CloneFlags::CLONE_NEWNS)?;
        mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_SLAVE, NONE)?;
        mount(Some(tree), at, NONE, MsFlags::MS_BIND, NONE)?;
        mount(
            NONE,
            at,
            NONE,
            MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY | MsFlags::MS_NODEV | NO_SYMLINKS,
            NONE,
        )?;
    }
    if let Some(name) = isolation.lock_name {
        unshare(CloneFlags::CLONE_NEWUTS)?;
        sethostname(name)?;
    }
    if isolation.unlocks {
        unshare(CloneFlags::CLONE_NEWPID)?;
    }
    let mut listener = None;
    if isolation.sandbox.is_some() {
        unshare(CloneFlags::CLONE_NEWNET)?;
        net::raise_loopback(gettid()).map_err(io::Error::other)?;
        let address = listener.insert(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?).local_addr()?;
        command.env("RESTIC_REPOSITORY", format!("rest:http://{address}/"));
    }
    Ok((command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?, listener))
}

pub(super) fn run(command: Command, isolation: Isolation<'_>, alive: Alive<'_>) -> Result<Output> {
    let (started, start_result) = sync_channel(1);
    let (ended, output) = sync_channel(1);
    let done = Shutdown::new();
    std::thread::scope(|scope| {
        // The program dies with this thread, and so with the daemon.
        let parent = move || match start(command, isolation) {
            Ok((child, listener)) => {
                let _ = started.send(Ok((Pid::from_raw(child.id().cast_signed()), listener)));
                let _ = ended.send(child.wait_with_output());
            }
            Err(error) => drop(started.send(Err(error))),
        };
        os::thread::scoped(scope, "restic", parent).map_err(failed("start a thread"))?;
        let (pid, listener) = start_result.recv().map_err(failed("start restic"))?.map_err(failed("start restic"))?;
        let done = &done;
        let served = listener.zip(isolation.sandbox).map(|(listener, bucket)| {
            os::thread::scoped(scope, "restic-sandbox", move || sandbox::serve(&listener, bucket, done)).map(drop)
        });
        let mut failures = 0;
        let result = served.unwrap_or(Ok(())).map_err(failed("start a thread")).and_then(|()| {
            loop {
                match output.recv_timeout(CHECK_EVERY) {
                    Err(RecvTimeoutError::Timeout) => match alive() {
                        Ok(()) => failures = 0,
                        Err(error) if error.retryable && failures + 1 < FAILED_CHECKS_MAX => failures += 1,
                        Err(error) => break Err(error),
                    },
                    output => break Ok(output),
                }
            }
        });
        if result.is_err() && output.try_recv().is_err() {
            let _ = kill(pid, Signal::SIGINT);
            if output.recv_timeout(INTERRUPT_WAIT).is_err() {
                let _ = kill(pid, Signal::SIGKILL);
            }
        }
        done.ask();
        result?.map_err(failed("wait for restic"))?.map_err(failed("wait for restic"))
    })
}

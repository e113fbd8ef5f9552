//! Runs an additional program in a running container.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::cgroup::Cgroup;
use crate::channel::Received;
use crate::console::Console;
use crate::container::{Exit, Runtime, Stdio, Target, exit_of, set_rlimits, signal_pidfd, start_error, started_ticks};
use crate::error::{ExecError, StartError};
use crate::launch::{Spaces, Staged};
use crate::limits::JOIN_WAIT;
use crate::plan::{self, Confinement, Join, JoinedUser, Order};
use crate::spec::{Program, UserNamespace};
use crate::stage::{JOIN_STEP, Report};
use crate::sys;

/// An additional program in a running container. It is killed when the container exits; dropping this handle does not kill it.
///
/// A background thread reaps it as soon as it exits: a container cannot finish exiting until all its processes are reaped, and this process
/// is the caller's child, not the container's.
#[derive(Debug)]
pub struct Joined {
    pid: i32,
    pidfd: OwnedFd,
    console: Option<Console>,
    reaper: Option<JoinHandle<io::Result<Exit>>>,
    ended: Option<Exit>,
}

/// Everything that a program needs to join a container.
pub(crate) struct Entry<'a> {
    /// The container's first process, and its number for messages.
    pub(crate) first: OwnedFd,
    pub(crate) pid: i32,
    pub(crate) cgroup: Option<&'a Cgroup>,
    pub(crate) join: Join,
    pub(crate) filter: &'a [u8],
    /// Stdio, unless there is a terminal, and the extra descriptors that the program keeps.
    pub(crate) fds: Vec<OwnedFd>,
    /// The timeout of each step.
    pub(crate) patience: Option<Duration>,
}

impl Runtime {
    /// Run a program in a running container, in all its namespaces and its control group, as a child of this process.
    ///
    /// # Errors
    /// When the container is gone or the program cannot be run.
    pub fn exec(&self, target: &Target, program: &Program, stdio: Stdio) -> Result<Joined, ExecError> {
        plan::check_program(program, target.user_namespace).map_err(|reason| ExecError::Invalid { reason })?;
        let pid = target.pid;
        let gone = || ExecError::NotRunning { pid };
        let first = sys::pidfd_open(pid).map_err(|_| gone())?;
        // Only now, with the pidfd held, does the pid's start time prove that it is the same process.
        if started_ticks(pid) != Some(target.started_ticks) {
            return Err(gone());
        }
        let cgroup = target.cgroup.as_ref().map(Cgroup::open).transpose()?;
        if cgroup.as_ref().is_some_and(Cgroup::is_frozen) {
            return Err(ExecError::Paused);
        }
        let private = matches!(target.user_namespace, UserNamespace::Private { .. });
        let join = Join {
            user: if private { JoinedUser::Own } else { JoinedUser::Host },
            stdio: stdio.plan(),
            program: program.clone(),
            confinement: Confinement { label: crate::apparmor::label(), ..Confinement::default() },
        };
        let fds = stdio.into_fds(target.user_namespace, program);
        let fds = fds.map_err(|source| ExecError::Launch { step: "prepare stdio", source })?;
        let filter = self.filter(program.seccomp);
        let patience = Some(JOIN_WAIT);
        let entry = Entry { first, pid, cgroup: cgroup.as_ref(), join, filter, fds, patience };
        let (staged, console) = self.enter(entry)?;
        match reap_on_thread(&staged) {
            Ok(reaper) => {
                Ok(Joined { pid: staged.pid, pidfd: staged.pidfd, console, reaper: Some(reaper), ended: None })
            }
            Err(source) => {
                staged.abandon();
                Err(ExecError::Launch { step: "watch it", source })
            }
        }
    }

    /// Start a program in a container and return when it runs.
    pub(crate) fn enter(&self, entry: Entry<'_>) -> Result<(Staged, Option<Console>), ExecError> {
        let launch = |(step, source)| ExecError::Launch { step, source };
        // The stage joins all namespaces by itself, so no ids are mapped for it here.
        let spaces = Spaces { flags: 0, cgroup: entry.cgroup, ids: None };
        let mut staged = Staged::start(self.binary(), &spaces).map_err(launch)?;
        staged.channel.set_timeout(entry.patience).map_err(|error| launch(("create a channel", error)))?;
        match order_join(&mut staged, entry) {
            Ok(console) => Ok((staged, console)),
            Err(error) => {
                staged.abandon();
                Err(error)
            }
        }
    }
}

fn order_join(staged: &mut Staged, entry: Entry<'_>) -> Result<Option<Console>, ExecError> {
    let launch = |step: &'static str| move |source| ExecError::Launch { step, source };
    let borrowed: Vec<BorrowedFd<'_>> = entry.fds.iter().map(AsFd::as_fd).chain([entry.first.as_fd()]).collect();
    let program = entry.join.program.clone();
    let sent = staged.channel.send(&Order::Join(entry.join), entry.filter, &borrowed);
    drop(entry.fds);
    let Received { body, fds, .. } = match (sent, staged.channel.receive::<Report>()) {
        (_, Ok(Some(received))) => received,
        (Err(error), _) | (_, Err(error)) => return Err(launch("send the plan")(error)),
        (Ok(()), Ok(None)) => return Err(StartError::Gone.into()),
    };
    let mut fds = fds.into_iter();
    match (body, fds.next()) {
        (Report::Joined(pid), Some(pidfd)) => staged.become_other(pid, pidfd).map_err(launch("wait for the stage"))?,
        (Report::Failed { step, errno: libc::ESRCH }, _) if step == JOIN_STEP => {
            return Err(ExecError::NotRunning { pid: entry.pid });
        }
        (other, _) => return Err(refusal(other, &program).into()),
    }
    for warning in set_rlimits(staged.pid, &program.rlimits) {
        log::warn!(pid = staged.pid, reason:% = warning; "program runs without a setting");
    }
    start(staged, &program)?;
    Ok(fds.next().map(Console::new))
}

/// The channel closes on exec, so EOF means success.
fn start(staged: &Staged, program: &Program) -> Result<(), StartError> {
    staged.channel.send_byte().map_err(|_| StartError::Gone)?;
    match staged.channel.receive::<Report>() {
        Ok(None) => Ok(()),
        Ok(Some(received)) => Err(refusal(received.body, program)),
        Err(_) => Err(StartError::Gone),
    }
}

/// Why a program was not started.
fn refusal(report: Report, program: &Program) -> StartError {
    match report {
        Report::NotStarted(fault) => {
            start_error(fault, program.args.first().cloned().unwrap_or_default(), program.cwd.clone())
        }
        Report::Failed { step, errno } => StartError::Setup { step, source: io::Error::from_raw_os_error(errno) },
        _ => StartError::Gone,
    }
}

impl Joined {
    /// Its pid on the host.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.pid
    }

    /// A pidfd of the program, which becomes readable when it exits.
    #[must_use]
    pub fn pidfd(&self) -> BorrowedFd<'_> {
        self.pidfd.as_fd()
    }

    /// Take the terminal's master; `None` if there is no terminal or it was already taken.
    pub fn take_console(&mut self) -> Option<Console> {
        self.console.take()
    }

    /// Send a signal to the program. Succeeds if it has already exited.
    ///
    /// # Errors
    /// If the signal number is invalid.
    pub fn signal(&self, signal: i32) -> io::Result<()> {
        signal_pidfd(self.pidfd(), signal)
    }

    /// The program's exit status, or `None` while it runs.
    ///
    /// # Errors
    /// If the wait fails.
    pub fn try_wait(&mut self) -> io::Result<Option<Exit>> {
        if self.ended.is_none() && poll(&mut [PollFd::new(self.pidfd(), PollFlags::POLLIN)], PollTimeout::ZERO)? > 0 {
            return self.wait().map(Some);
        }
        Ok(self.ended)
    }

    /// Wait for the program to exit.
    ///
    /// # Errors
    /// If the wait fails.
    pub fn wait(&mut self) -> io::Result<Exit> {
        if let Some(reaper) = self.reaper.take() {
            self.ended = Some(reaper.join().unwrap_or_else(|_| Err(io::Error::other("reaper ended early")))?);
        }
        self.ended.ok_or_else(|| io::Error::from_raw_os_error(libc::ECHILD))
    }
}

fn reap_on_thread(staged: &Staged) -> io::Result<JoinHandle<io::Result<Exit>>> {
    let pidfd = staged.pidfd.try_clone()?;
    os::thread::spawn("runtime-reap", move || {
        let ended = sys::wait_pidfd(pidfd.as_fd(), 0)?;
        ended.map(exit_of).ok_or_else(|| io::Error::from_raw_os_error(libc::ECHILD))
    })
}

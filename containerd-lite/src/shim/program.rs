//! Adapts the runtime's containers and processes for sessions.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use host_types::job::DownReason;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use runtime::cgroup::{Cgroup, Refusals};
use runtime::{Created, Exit, Joined, Running, Runtime, StageBinary, StartError, Stdio, Target, WindowSize};

use super::plan::{ShimPlan, Wiring};
use super::wire::ExecRequest;
use super::{ShimError, kernel};

/// A program in one of its states.
#[derive(Debug)]
pub(super) struct Program {
    kind: Kind,
    pid: i32,
    console: Option<OwnedFd>,
    is_attachable: bool,
    /// Whether SIGKILL was requested.
    was_killed: bool,
}

#[derive(Debug)]
enum Kind {
    Created(Box<Created>),
    Running(Box<Running>),
    Joined(Joined),
    Gone,
}

/// The shim's ends of a program's streams. Of a terminal input and output are the same.
#[derive(Debug)]
pub(super) struct Streams {
    pub(super) input: Option<File>,
    pub(super) output: Option<File>,
    pub(super) error: Option<File>,
    pub(super) is_terminal: bool,
}

/// The runtime, with this very binary as the first process of jobs. Not kept: it is needed for moments, and holds more than a
/// shim that waits.
fn runtime() -> Result<Runtime, runtime::CreateError> {
    Runtime::new(&StageBinary::Own)
}

/// Create the container, with a terminal if requested, without starting it. `born` receives the pid of its first
/// process as soon as that exists.
pub(super) fn create(
    plan: &ShimPlan,
    born: impl FnOnce(i32),
) -> Result<(Created, Option<OwnedFd>, Streams), ShimError> {
    let prepared = match plan.wiring {
        Wiring::Output => pipes(Input::Null),
        Wiring::Pipes => pipes(Input::Pipe),
        Wiring::Terminal { rows, columns } => Ok((Stdio::Terminal(WindowSize { rows, columns }), Streams::none())),
    };
    let (stdio, streams) = prepared.map_err(kernel("create the job's streams"))?;
    let mut created = runtime()?.create_telling(&plan.spec, stdio, born)?;
    let console = created.take_console().map(runtime::Console::into_fd);
    let (console, streams) = with_console(console, streams).map_err(kernel("use the job's terminal"))?;
    Ok((created, console, streams))
}

/// Run one more program in the job.
pub(super) fn exec(target: &Target, wish: &ExecRequest) -> Result<(Program, Streams), ShimError> {
    let prepared = match wish.terminal {
        None => pipes(Input::Pipe),
        Some((rows, columns)) => Ok((Stdio::Terminal(WindowSize { rows, columns }), Streams::none())),
    };
    let (stdio, streams) = prepared.map_err(kernel("create the program's streams"))?;
    let mut joined = runtime()?.exec(target, &wish.program, stdio).map_err(ShimError::Exec)?;
    let pid = joined.pid();
    let console = joined.take_console().map(runtime::Console::into_fd);
    let (console, streams) = with_console(console, streams).map_err(kernel("use the program's terminal"))?;
    Ok((Program { kind: Kind::Joined(joined), pid, console, is_attachable: true, was_killed: false }, streams))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Null,
    Pipe,
}

fn pipes(input: Input) -> io::Result<(Stdio, Streams)> {
    let (stdin, feed) = match input {
        Input::Null => (OwnedFd::from(File::open("/dev/null")?), None),
        Input::Pipe => {
            let (read, write) = io::pipe()?;
            (OwnedFd::from(read), Some(unblocked(write.into())?))
        }
    };
    let (output, stdout) = io::pipe()?;
    let (error, stderr) = io::pipe()?;
    let streams = Streams {
        input: feed,
        output: Some(unblocked(output.into())?),
        error: Some(unblocked(error.into())?),
        is_terminal: false,
    };
    Ok((Stdio::Fds { stdin, stdout: stdout.into(), stderr: stderr.into() }, streams))
}

fn with_console(console: Option<OwnedFd>, streams: Streams) -> io::Result<(Option<OwnedFd>, Streams)> {
    let Some(console) = console else { return Ok((None, streams)) };
    let streams = Streams {
        input: Some(unblocked(console.try_clone()?)?),
        output: Some(unblocked(console.try_clone()?)?),
        error: None,
        is_terminal: true,
    };
    Ok((Some(console), streams))
}

/// Reading and writing never wait: one slow program must not hold up the others.
fn unblocked(fd: OwnedFd) -> io::Result<File> {
    let flags = OFlag::from_bits_retain(fcntl(&fd, FcntlArg::F_GETFL)?);
    fcntl(&fd, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok(File::from(fd))
}

impl Streams {
    fn none() -> Streams {
        Streams { input: None, output: None, error: None, is_terminal: true }
    }
}

impl Program {
    /// The job's own program, not started.
    pub(super) fn created(created: Created, console: Option<OwnedFd>, is_attachable: bool) -> Program {
        Program {
            pid: created.pid(),
            kind: Kind::Created(Box::new(created)),
            console,
            is_attachable,
            was_killed: false,
        }
    }

    /// One that has ended.
    #[cfg(test)]
    pub(super) fn gone() -> Program {
        Program { kind: Kind::Gone, pid: 0, console: None, is_attachable: false, was_killed: false }
    }

    pub(super) fn pid(&self) -> i32 {
        self.pid
    }

    /// Becomes readable when the program ends.
    pub(super) fn exit_fd(&self) -> Option<BorrowedFd<'_>> {
        match &self.kind {
            Kind::Created(created) => Some(created.pidfd()),
            Kind::Running(running) => Some(running.pidfd()),
            Kind::Joined(joined) => Some(joined.pidfd()),
            Kind::Gone => None,
        }
    }

    /// How often the job was over its limits.
    pub(super) fn refusals(&self) -> Refusals {
        match &self.kind {
            Kind::Running(running) => running.cgroup().map(Cgroup::refusals).unwrap_or_default(),
            Kind::Created(_) | Kind::Joined(_) | Kind::Gone => Refusals::default(),
        }
    }

    /// Whether the job has stayed within its memory limit, so that any OOM kill was for the host's memory.
    pub(super) fn stayed_within_memory(&self) -> bool {
        let Kind::Running(running) = &self.kind else { return false };
        running.cgroup().and_then(Cgroup::reached_memory_limit) == Some(false)
    }

    pub(super) fn is_attachable(&self) -> bool {
        self.is_attachable
    }

    /// The handle for joining the container.
    pub(super) fn target(&self) -> Option<Target> {
        match &self.kind {
            Kind::Running(running) => Some(running.target().clone()),
            Kind::Created(_) | Kind::Joined(_) | Kind::Gone => None,
        }
    }

    pub(super) fn start(&mut self) -> Result<(), StartError> {
        match std::mem::replace(&mut self.kind, Kind::Gone) {
            Kind::Created(created) => {
                self.kind = Kind::Running(Box::new(created.start()?));
                Ok(())
            }
            other => {
                self.kind = other;
                Ok(())
            }
        }
    }

    /// Whether the signal was taken.
    pub(super) fn signal(&mut self, number: i32) -> bool {
        self.was_killed |= number == libc::SIGKILL;
        match &self.kind {
            Kind::Running(running) => running.signal(number).is_ok(),
            Kind::Joined(joined) => {
                if number == libc::SIGKILL {
                    // It is a session leader: kill the children of a shell with it.
                    let _ = killpg(Pid::from_raw(joined.pid()), Signal::SIGKILL);
                }
                joined.signal(number).is_ok()
            }
            Kind::Created(_) | Kind::Gone => false,
        }
    }

    pub(super) fn resize(&self, rows: u16, columns: u16) {
        if let Some(console) = &self.console {
            // A terminal whose last user left has no size to change.
            let _ = runtime::console::resize(console.as_fd(), WindowSize { rows, columns });
        }
    }

    /// How it ended, once it has.
    pub(super) fn try_wait(&mut self) -> Option<DownReason> {
        let exit = match &mut self.kind {
            Kind::Running(running) => running.try_wait(),
            Kind::Joined(joined) => joined.try_wait(),
            // Killed by a clean-up before it was started.
            Kind::Created(_) => {
                return Some(DownReason::Signaled { signal: libc::SIGKILL, oom: false, limit_bytes: None });
            }
            Kind::Gone => return None,
        };
        match exit {
            Ok(None) => None,
            Ok(Some(exit)) => Some(self.reason(exit)),
            Err(error) => Some(DownReason::Failed { reason: format!("its exit status is unknown: {error}") }),
        }
    }

    fn reason(&self, exit: Exit) -> DownReason {
        let ran_out = || !self.was_killed && self.refusals().oom_kills.is_some_and(|kills| kills > 0);
        match exit {
            // The second form is a shell reporting that its child was killed.
            Exit::Signaled(libc::SIGKILL) | Exit::Exited(137) if ran_out() && self.stayed_within_memory() => {
                let reason = "killed: the host ran out of memory, while the job was within its own limit";
                DownReason::Failed { reason: host_types::Fault::HostOutOfMemory.stamp(reason) }
            }
            Exit::Signaled(libc::SIGKILL) | Exit::Exited(137) if ran_out() => {
                DownReason::Signaled { signal: libc::SIGKILL, oom: true, limit_bytes: None }
            }
            Exit::Signaled(signal) => DownReason::Signaled { signal, oom: false, limit_bytes: None },
            Exit::Exited(code) => DownReason::Exited { code },
        }
    }

    /// Remove the container's resources.
    pub(super) fn delete(&mut self) {
        self.console = None;
        let deleted = match std::mem::replace(&mut self.kind, Kind::Gone) {
            Kind::Created(created) => created.delete(),
            Kind::Running(running) => running.delete(),
            Kind::Joined(_) | Kind::Gone => Ok(()),
        };
        if let Err(error) = deleted {
            // The daemon cleans up after every run and tries again.
            log::warn!(pid = self.pid, error:% = os::text::chain(&error); "cannot clean up after the job");
        }
    }
}

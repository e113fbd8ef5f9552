//! The init stage: this binary, re-executed as the first process of the new namespaces. It is single-threaded, works
//! only on the input from its channel, and reports every failure through that channel.

mod bundle;
mod diagnosis;
mod mounts;
mod pid1;
mod program;
mod special;
mod tree;

pub(crate) use tree::open_in_root;

use std::ffi::OsStr;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sched::{CloneFlags, setns};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{Gid, Uid, setgroups, setresgid, setresuid};
use serde::{Deserialize, Serialize};

use crate::channel::{Channel, Received};
use crate::plan::{Create, Join, JoinedUser, Label, Order, StdioPlan};
use crate::spec::{Init, NewPrivileges, OwnerExit, Program};
use crate::{INIT_STAGE_ARG, seccomp, sys};
use bundle::{PidVisibility, Restrictions};
use program::Bind;

/// The step that fails when the container is gone.
pub(crate) const JOIN_STEP: &str = "join the namespaces";

/// A message from the stage to the runtime.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// Set up; a terminal's master comes along. Waits for one byte before anything of the spec runs.
    Ready,
    /// A step failed.
    Failed { step: String, errno: i32 },
    /// A step needs the next mounts of the host, which the runtime then sends.
    Wants,
    /// Everything is mounted and nothing of the host is left behind yet. Waits for one byte.
    Mounted,
    /// A child takes over, because a process cannot change its own pid namespace: its pid, as the runtime sees it. It waits
    /// for one byte.
    Moved(i32),
    /// A copy of the stage is among the container's programs: its pid, as the runtime sees it. Its pidfd comes along, and a
    /// terminal's master. It waits for one byte.
    Joined(i32),
    /// The program runs.
    Started,
    /// The stage becomes the program. The channel closes if that succeeds.
    Executing,
    /// The program could not be run.
    NotStarted(Fault),
}

/// Why a program could not be run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fault {
    pub(crate) at: FaultAt,
    pub(crate) errno: i32,
    /// The defect of the program's file in words, if one was found.
    #[serde(default)]
    pub(crate) cause: Option<String>,
}

impl Fault {
    fn new(at: FaultAt, errno: i32) -> Fault {
        Fault { at, errno, cause: None }
    }
}

/// Where it went wrong, between fork and exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FaultAt {
    Fork,
    Session,
    Terminal,
    Stdio,
    Capabilities,
    Filter,
    Ids,
    Cwd,
    Descriptors,
    Interpreter,
    Exec,
}

/// A step that failed, inside the stage.
#[derive(Debug)]
pub(crate) struct StepError {
    step: String,
    errno: i32,
}

impl StepError {
    pub(crate) fn new(step: impl Into<String>, error: impl Into<io::Error>) -> StepError {
        StepError { step: step.into(), errno: error.into().raw_os_error().unwrap_or(libc::EIO) }
    }
}

/// Names the step that a failure belongs to.
pub(crate) trait At<T> {
    fn at(self, step: impl FnOnce() -> String) -> Result<T, StepError>;
}

impl<T, E: Into<io::Error>> At<T> for Result<T, E> {
    fn at(self, step: impl FnOnce() -> String) -> Result<T, StepError> {
        self.map_err(|error| StepError::new(step(), error))
    }
}

/// Where a program's standard input, output and error come from.
pub(crate) enum ProgramStdio {
    Fds([OwnedFd; 3]),
    Terminal(OwnedFd),
}

/// Become a container's first process and never return, if a runtime has re-executed this binary; otherwise do nothing.
/// Call it first in `main`, before starting threads or parsing options.
pub fn init_stage() {
    if std::env::args_os().nth(1).as_deref() != Some(OsStr::new(INIT_STAGE_ARG)) {
        return;
    }
    // Nothing in the container may trace us or open our files until exec replaces all of it.
    let hidden = nix::sys::prctl::set_dumpable(false);
    let channel = Channel::new(sys::adopt(sys::CHANNEL_FD).into());
    let result = hidden
        .and_then(|()| sys::block_signals())
        .map(|()| {
            umask(Mode::from_bits_truncate(0o022));
        })
        .and_then(|()| fcntl(channel.stream(), FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC)).map(drop))
        .at(|| String::from("hide the stage"))
        .and_then(|()| obey(&channel));
    if let Err(StepError { step, errno }) = result {
        // If the runtime is gone, the failure cannot be reported.
        channel.send(&Report::Failed { step, errno }, &[], &[]).ok();
    }
    sys::exit_now(1)
}

fn obey(channel: &Channel) -> Result<(), StepError> {
    let received = channel.receive::<Order>().at(|| String::from("receive the plan"))?;
    let Some(Received { body, blob, fds }) = received else { return Ok(()) };
    match body {
        Order::Create(plan) => create(channel, &plan, &blob, fds),
        Order::Join(plan) => join(channel, plan, &blob, fds),
        Order::Bundle(plan) => bundle::create(channel, *plan, &blob, fds),
    }
}

fn create(channel: &Channel, plan: &Create, filter: &[u8], mut fds: Vec<OwnedFd>) -> Result<(), StepError> {
    own_keyring()?;
    put_on(plan.label.as_ref())?;
    let stdio = take_stdio(plan.stdio, &mut fds);
    let mut work = mounts::Work::new(fds);
    work.execute(&plan.steps)?;
    let terminal = work.terminal.take();
    drop(work);
    let (stdio, master) = match (stdio, terminal) {
        (Some(fds), _) => (ProgramStdio::Fds(fds), None),
        (None, Some((master, peer))) => {
            own_terminal(&peer, &plan.program)?;
            (ProgramStdio::Terminal(peer), Some(master))
        }
        (None, None) => return Err(StepError::new("find stdio", io::Error::from_raw_os_error(libc::EPROTO))),
    };
    restrict(&plan.program, filter)?;
    let sent: Vec<_> = master.iter().map(AsFd::as_fd).collect();
    channel.send(&Report::Ready, &[], &sent).at(|| String::from("report"))?;
    drop(master);
    if channel.await_byte().is_err() {
        return Ok(()); // The owner went away before the start.
    }
    match plan.init {
        Init::Runtime => pid1::run(channel, plan, stdio),
        Init::None => become_first_process(channel, plan, stdio),
    }
}

fn become_first_process(channel: &Channel, plan: &Create, stdio: ProgramStdio) -> Result<(), StepError> {
    channel.send(&Report::Executing, &[], &[]).at(|| String::from("report"))?;
    // Last, because a change of user clears it.
    let end_with_owner = || {
        let set = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL);
        set.map_err(|errno| program::fault(FaultAt::Session)(errno.into()))
    };
    let bind = (plan.owner_exit == OwnerExit::Kill).then(|| Box::new(end_with_owner) as Bind<'_>);
    let fault = program::become_program(&plan.program, stdio, program::Last { bind, ..program::Last::default() });
    channel.send(&Report::NotStarted(fault), &[], &[]).at(|| String::from("report"))
}

/// Become an additional program of a container. Its processes may be able to trace any process that they see
/// (CAP_SYS_PTRACE), and `/proc/PID/{root,cwd,fd,exe}` exposes that process's resources. So all other namespaces are
/// entered first, and only a child without any access to the host is forked into the container's pid namespace.
fn join(channel: &Channel, mut plan: Join, filter: &[u8], mut fds: Vec<OwnedFd>) -> Result<(), StepError> {
    put_on(plan.confinement.label.take().as_ref())?;
    let target = fds.pop().ok_or_else(|| StepError::new("join", io::Error::from_raw_os_error(libc::EPROTO)))?;
    let listener = plan.confinement.listener.as_ref().and_then(|_| fds.pop()).map(UnixStream::from);
    enter(&target, plan.user)?;
    drop(target);
    let stdio = take_stdio(plan.stdio, &mut fds);
    let kept = fds;
    let (stdio, master) = match (stdio, plan.stdio) {
        (None, StdioPlan::Terminal(size)) => {
            let (master, peer) = mounts::joined_terminal(size)?;
            own_terminal(&peer, &plan.program)?;
            (ProgramStdio::Terminal(peer), Some(master))
        }
        (Some(fds), _) => (ProgramStdio::Fds(fds), None),
        (None, StdioPlan::Sent) => {
            return Err(StepError::new("find stdio", io::Error::from_raw_os_error(libc::EPROTO)));
        }
    };
    bundle::add_home(&mut plan.program);
    let channel = out_of_the_way(channel.stream(), kept.len()).at(|| String::from("keep the channel"))?;
    let channel = Channel::new(channel.into());
    let appear = (PidVisibility::Visible, Box::new(|| appear(&channel, master)) as Bind<'_>);
    let restrictions = Restrictions { filter, confinement: &plan.confinement, label: None, listener, appear };
    let fault = bundle::run(&plan.program, stdio, kept, restrictions);
    channel.send(&Report::NotStarted(fault), &[], &[]).ok();
    sys::exit_now(1)
}

/// Set the label on this process, while its own procfs is in reach. Copies have it too, and exec puts it on the program.
fn put_on(label: Option<&Label>) -> Result<(), StepError> {
    let Some(label) = label else { return Ok(()) };
    let put = bundle::open_label(label).and_then(|mut file| file.write_all(label.text.as_bytes()));
    put.at(|| String::from("put on the program's label"))
}

/// The namespaces of the process behind `target`; children are born in its pid namespace.
fn enter(target: &OwnedFd, user: JoinedUser) -> Result<(), StepError> {
    let mut spaces = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWUTS
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWCGROUP
        | CloneFlags::CLONE_NEWPID;
    if user == JoinedUser::Own {
        spaces |= CloneFlags::CLONE_NEWUSER;
    }
    // All at once: what the user namespace does not own could not be joined from within it.
    let all = spaces | CloneFlags::from_bits_retain(sys::CLONE_NEWTIME);
    let joined = match setns(target, all) {
        // A kernel that was built without time namespaces.
        Err(Errno::EINVAL) => setns(target, spaces),
        other => other,
    };
    joined.at(|| String::from(JOIN_STEP))?;
    if user == JoinedUser::Own { become_root() } else { Ok(()) }
}

/// Go on as a copy among the container's programs, when the runtime says so. This process ends.
fn appear(channel: &Channel, master: Option<OwnedFd>) -> Result<(), Fault> {
    if let Some((pid, pidfd)) = sys::fork_beside().map_err(program::fault(FaultAt::Fork))? {
        let sent: Vec<_> = [pidfd.as_fd()].into_iter().chain(master.iter().map(AsFd::as_fd)).collect();
        // If nobody listens any more, the copy hears of it too.
        channel.send(&Report::Joined(pid), &[], &sent).ok();
        sys::exit_now(0);
    }
    drop(master);
    if channel.await_byte().is_err() {
        sys::exit_now(1);
    }
    Ok(())
}

/// A descriptor that is needed until exec, behind those that the program keeps: they begin at number 3.
fn out_of_the_way(fd: impl AsFd, kept: usize) -> io::Result<OwnedFd> {
    sys::move_above(fd.as_fd(), sys::CHANNEL_FD + RawFd::try_from(kept).map_err(io::Error::other)?)
}

/// Create a session keyring, so that the container does not inherit its creator's keys.
fn own_keyring() -> Result<(), StepError> {
    match sys::new_session_keyring() {
        // A kernel without keys, or a filter around all of us that allows nobody to use them.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM)) => Ok(()),
        other => other.at(|| String::from("make a session keyring")),
    }
}

/// Needed after joining a user namespace: an unmapped id has no permissions in it.
fn become_root() -> Result<(), StepError> {
    let (root, group) = (Uid::from_raw(0), Gid::from_raw(0));
    // Where setgroups is denied there are no groups to lose.
    setgroups(&[]).ok();
    setresgid(group, group, group)
        .and_then(|()| setresuid(root, root, root))
        .at(|| String::from("become the container's root"))
}

fn take_stdio(plan: StdioPlan, fds: &mut Vec<OwnedFd>) -> Option<[OwnedFd; 3]> {
    match plan {
        StdioPlan::Sent if fds.len() >= 3 => fds.drain(..3).collect::<Vec<_>>().try_into().ok(),
        _ => None,
    }
}

fn own_terminal(peer: &OwnedFd, program: &Program) -> Result<(), StepError> {
    let (uid, gid) = (Uid::from_raw(program.user.uid), Gid::from_raw(program.user.gid));
    // devpts gives terminals to the group of its mount option; only the user matters for opening one again.
    nix::unistd::fchown(peer, Some(uid), Some(gid)).at(|| String::from("give the terminal to the user"))
}

/// Apply the restrictions that do not hinder later steps. The filter is installed before the fork, so that it also
/// binds the first process; without `no_new_privs`, installing it needs capabilities that the program is about to lose.
fn restrict(program: &Program, filter: &[u8]) -> Result<(), StepError> {
    if program.new_privileges == NewPrivileges::Denied {
        nix::sys::prctl::set_no_new_privs().at(|| String::from("deny new privileges"))?;
    }
    if !filter.is_empty() {
        sys::seccomp_install(&seccomp::decode(filter), 0).at(|| String::from("install the system call filter"))?;
    }
    Ok(())
}

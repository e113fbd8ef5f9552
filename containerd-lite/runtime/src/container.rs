//! The container lifecycle: create, start, exec and delete.

use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize};

use crate::cgroup::{Cgroup, CgroupSpec, Hierarchies};
use crate::channel::Channel;
use crate::error::{CreateError, DeleteError, StartError};
use crate::launch::{self, IdText, Spaces, StageBinary, Staged};
use crate::limits::KILL_WAIT;
use crate::plan::{self, Create, Facts, Order, Sent, StdioPlan};
use crate::rootfs::{self, Ids, host_id};
use crate::spec::{Init, Network, Program, Resource, Rlimit, Seccomp, Spec, UserNamespace, WindowSize};
use crate::stage::{Fault, FaultAt, Report};
use crate::sys::{self, Ended};
use crate::{console::Console, dropped_signal, seccomp};

/// Creates containers. One per process is enough; it holds the init stage's binary and the compiled seccomp filter.
#[derive(Debug)]
pub struct Runtime {
    binary: OwnedFd,
    filter: OnceLock<Vec<u8>>,
    hierarchies: OnceLock<Hierarchies>,
}

/// Standard input, output and error of a program.
#[derive(Debug)]
pub enum Stdio {
    /// All three streams are `/dev/null`.
    Null,
    /// The given descriptors. Pipes are chowned to the program's user, so that it can open `/dev/stdout` and similar paths.
    Fds {
        /// Standard input.
        stdin: OwnedFd,
        /// Standard output.
        stdout: OwnedFd,
        /// Standard error.
        stderr: OwnedFd,
    },
    /// A new terminal of the container, in a session of its own; its master is the [`Console`].
    Terminal(WindowSize),
}

/// A program's exit status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exit {
    /// It exited with this code.
    Exited(i32),
    /// It was killed by this signal.
    Signaled(i32),
}

/// A serializable handle to a running container, sufficient to join it from another process or after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Pid of its first process, on the host.
    pub pid: i32,
    /// That process's start time in clock ticks since boot, which guards against pid reuse.
    pub started_ticks: u64,
    /// The container's user namespace and id mapping.
    pub user_namespace: UserNamespace,
    /// Its control group.
    pub cgroup: Option<CgroupSpec>,
}

/// A container that is set up but whose program has not started. Dropping it kills it, and leaves an empty cgroup and a zombie process;
/// [`Created::delete`] removes those too.
#[derive(Debug)]
pub struct Created {
    held: Held,
    console: Option<Console>,
    warnings: Vec<String>,
    program: String,
    cwd: PathBuf,
}

/// The serializable state of a created container, for transfer to another process.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedContainer {
    target: Target,
    cgroup: Option<Cgroup>,
    warnings: Vec<String>,
    program: String,
    cwd: PathBuf,
}

impl SavedContainer {
    /// Rebuild the container from the descriptors returned by [`Created::pack`]. Its first process must already be a child of this process.
    ///
    /// # Errors
    /// When descriptors are missing.
    pub fn unpack(self, fds: Vec<OwnedFd>) -> io::Result<Created> {
        let [pidfd, channel] = <[OwnedFd; 2]>::try_from(fds).map_err(|_| io::Error::from_raw_os_error(libc::EPROTO))?;
        let SavedContainer { target, cgroup, warnings, program, cwd } = self;
        let staged = Staged { pid: target.pid, pidfd, channel: Channel::new(channel.into()) };
        Ok(Created { held: Held { staged, cgroup, target }, console: None, warnings, program, cwd })
    }
}

/// A container whose program was started. While [`crate::OwnerExit::Kill`] holds, dropping it kills it.
#[derive(Debug)]
pub struct Running {
    held: Held,
    ended: Option<Exit>,
    init: Init,
    /// The signal in whose place the container was killed; 0 if none.
    ended_by: AtomicI32,
}

#[derive(Debug)]
struct Held {
    staged: Staged,
    cgroup: Option<Cgroup>,
    target: Target,
}

impl Runtime {
    /// Open and write-protect the binary that becomes the first process of every container.
    ///
    /// # Errors
    /// If it cannot be opened.
    pub fn new(binary: &StageBinary) -> Result<Runtime, CreateError> {
        let binary = launch::sealed_binary(binary)?;
        Ok(Runtime { binary, filter: OnceLock::new(), hierarchies: OnceLock::new() })
    }

    /// Set up a container without starting its program.
    ///
    /// # Errors
    /// See [`CreateError`]; nothing remains.
    pub fn create(&self, spec: &Spec, stdio: Stdio) -> Result<Created, CreateError> {
        self.create_telling(spec, stdio, |_| {})
    }

    /// As [`Runtime::create`]. `born` receives the pid of the first process as soon as its namespaces exist, so that
    /// the network can be set up in parallel with the mounts.
    ///
    /// # Errors
    /// As [`Runtime::create`].
    pub fn create_telling(&self, spec: &Spec, stdio: Stdio, born: impl FnOnce(i32)) -> Result<Created, CreateError> {
        let stdio_plan = stdio.plan();
        plan::check(spec, stdio_plan).map_err(|reason| CreateError::Invalid { reason })?;
        let cgroup = match &spec.cgroup {
            Some(group) => Some(Cgroup::create_in(self.hierarchies()?, group)?),
            None => None,
        };
        let made = self.create_in(spec, stdio, cgroup.as_ref(), born);
        match made {
            Ok((staged, console, warnings)) => {
                let target = Target {
                    pid: staged.pid,
                    started_ticks: started_ticks(staged.pid).unwrap_or_default(),
                    user_namespace: spec.user_namespace,
                    cgroup: spec.cgroup.clone(),
                };
                let program = spec.program.args.first().cloned().unwrap_or_default();
                let cwd = spec.program.cwd.clone();
                Ok(Created { held: Held { staged, cgroup, target }, console, warnings, program, cwd })
            }
            Err(error) => {
                if let Some(Err(left)) = cgroup.map(|group| group.delete()) {
                    log::warn!(error:% = left; "cannot remove the control group of a failed container");
                }
                Err(error)
            }
        }
    }

    fn create_in(
        &self,
        spec: &Spec,
        stdio: Stdio,
        cgroup: Option<&Cgroup>,
        born: impl FnOnce(i32),
    ) -> Result<(Staged, Option<Console>, Vec<String>), CreateError> {
        let staged = self.stage(spec, cgroup)?;
        born(staged.pid);
        let ready = self.order(spec, stdio, &staged);
        match ready {
            Ok(console) => {
                let warnings = privileged_settings(staged.pid, spec);
                Ok((staged, console, warnings))
            }
            Err(error) => {
                staged.abandon();
                Err(error)
            }
        }
    }

    /// Start the stage in its control group.
    fn stage(&self, spec: &Spec, cgroup: Option<&Cgroup>) -> Result<Staged, CreateError> {
        let failed = |(step, source)| CreateError::Launch { step, source };
        let mut flags = libc::CLONE_NEWNS | libc::CLONE_NEWPID | libc::CLONE_NEWUTS | libc::CLONE_NEWIPC;
        if spec.user_namespace != UserNamespace::Host {
            flags |= libc::CLONE_NEWUSER;
        }
        if spec.network == Network::Private {
            flags |= libc::CLONE_NEWNET;
        }
        let flags = u64::from(flags.cast_unsigned());
        let spaces = Spaces { flags, cgroup, ids: IdText::of(spec.user_namespace) };
        let Network::Join(path) = &spec.network else {
            return Staged::start(self.binary.as_fd(), &spaces).map_err(failed);
        };
        // Joined out here, because inside a private user namespace the stage could not.
        let network = fs::File::open(path).map_err(|source| CreateError::Open { path: path.clone(), source })?;
        let mut started = Err(("start a thread", io::Error::from_raw_os_error(libc::EAGAIN)));
        launch::on_own_thread("runtime-network", || {
            nix::sched::setns(&network, nix::sched::CloneFlags::CLONE_NEWNET)?;
            started = Staged::start(self.binary.as_fd(), &spaces);
            Ok(())
        })
        .map_err(|source| CreateError::Launch { step: "join the network namespace", source })?;
        started.map_err(failed)
    }

    fn order(&self, spec: &Spec, stdio: Stdio, staged: &Staged) -> Result<Option<Console>, CreateError> {
        let stdio_plan = stdio.plan();
        let covered = match spec.user_namespace {
            UserNamespace::Host => Vec::new(),
            UserNamespace::Private { .. } => {
                plan::covered(&fs::read_to_string("/proc/thread-self/mountinfo").unwrap_or_default())
            }
        };
        let facts = Facts { hierarchies: self.hierarchies.get(), covered };
        let (steps, wanted) = plan::plan(spec, stdio_plan, &facts);
        let mounts = mounts_for(spec, &wanted, staged)?;
        let launch = |step: &'static str| move |source| CreateError::Launch { step, source };
        let mut fds = stdio.into_fds(spec.user_namespace, &spec.program).map_err(launch("prepare stdio"))?;
        fds.extend(mounts);
        let create = Create {
            steps,
            stdio: stdio_plan,
            owner_exit: spec.owner_exit,
            init: spec.init,
            program: spec.program.clone(),
            label: crate::apparmor::label(),
        };
        let borrowed: Vec<BorrowedFd<'_>> = fds.iter().map(AsFd::as_fd).collect();
        let filter = self.filter(spec.program.seccomp);
        let sent = staged.channel.send(&Order::Create(create), filter, &borrowed);
        drop(fds);
        match (sent, staged.channel.receive::<Report>()) {
            (_, Ok(Some(received))) => match received.body {
                Report::Ready => Ok(received.fds.into_iter().next().map(Console::new)),
                Report::Failed { step, errno } => {
                    Err(CreateError::Setup { step, source: io::Error::from_raw_os_error(errno) })
                }
                _ => Err(launch("read from it")(io::Error::from_raw_os_error(libc::EPROTO))),
            },
            (Err(error), _) | (Ok(()), Err(error)) => Err(launch("send the plan")(error)),
            (Ok(()), Ok(None)) => Err(launch("read from it")(io::Error::from_raw_os_error(libc::ECHILD))),
        }
    }

    pub(crate) fn hierarchies(&self) -> Result<&Hierarchies, CreateError> {
        if let Some(known) = self.hierarchies.get() {
            return Ok(known);
        }
        let found = Hierarchies::detect()?;
        Ok(self.hierarchies.get_or_init(|| found))
    }

    pub(crate) fn binary(&self) -> BorrowedFd<'_> {
        self.binary.as_fd()
    }

    /// The compiled filter.
    pub(crate) fn filter(&self, which: Seccomp) -> &[u8] {
        match which {
            Seccomp::Unconfined => &[],
            Seccomp::Default => self.filter.get_or_init(|| seccomp::encode(&seccomp::default_filter().compile())),
        }
    }
}

fn mounts_for(spec: &Spec, wanted: &[Sent<'_>], staged: &Staged) -> Result<Vec<OwnedFd>, CreateError> {
    let user = match spec.user_namespace {
        UserNamespace::Host => None,
        UserNamespace::Private { .. } => {
            let path = PathBuf::from(format!("/proc/{}/ns/user", staged.pid));
            Some(fs::File::open(&path).map_err(|source| CreateError::Open { path, source })?)
        }
    };
    let ids = Ids { namespace: spec.user_namespace, user: user.as_ref().map(AsFd::as_fd) };
    rootfs::detach_all(spec, wanted, &ids)
}

/// Apply the settings that need host privileges. Without them the container runs with the inherited values.
fn privileged_settings(pid: i32, spec: &Spec) -> Vec<String> {
    let mut warnings = set_rlimits(pid, &spec.program.rlimits);
    if let Some(score) = spec.oom_score_adj
        && let Err(error) = fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string())
    {
        warnings.push(format!("oom_score_adj {score} was not set: {error}"));
    }
    for warning in &warnings {
        log::warn!(pid, reason:% = warning; "container runs without a setting");
    }
    warnings
}

pub(crate) fn set_rlimits(pid: i32, rlimits: &[Rlimit]) -> Vec<String> {
    let refused = |limit: &Rlimit| {
        let Err(error) = sys::prlimit(pid, resource(limit.resource), limit.soft, limit.hard) else { return None };
        // As near as we may get: up to the hard limit that is in force.
        let raised = nearest(pid, limit);
        Some(format!("rlimit {:?} {}:{} was not set ({error}){raised}", limit.resource, limit.soft, limit.hard))
    };
    rlimits.iter().filter_map(refused).collect()
}

fn nearest(pid: i32, limit: &Rlimit) -> String {
    let Some(hard) = sys::hard_limit(pid, resource(limit.resource)) else { return String::new() };
    let soft = limit.soft.min(hard);
    match sys::prlimit(pid, resource(limit.resource), soft, hard.min(limit.hard)) {
        Ok(()) => format!(", {soft} is in force"),
        Err(_) => String::new(),
    }
}

fn resource(resource: Resource) -> libc::__rlimit_resource_t {
    match resource {
        Resource::As => libc::RLIMIT_AS,
        Resource::Core => libc::RLIMIT_CORE,
        Resource::Cpu => libc::RLIMIT_CPU,
        Resource::Data => libc::RLIMIT_DATA,
        Resource::Fsize => libc::RLIMIT_FSIZE,
        Resource::Locks => libc::RLIMIT_LOCKS,
        Resource::Memlock => libc::RLIMIT_MEMLOCK,
        Resource::Msgqueue => libc::RLIMIT_MSGQUEUE,
        Resource::Nice => libc::RLIMIT_NICE,
        Resource::Nofile => libc::RLIMIT_NOFILE,
        Resource::Nproc => libc::RLIMIT_NPROC,
        Resource::Rss => libc::RLIMIT_RSS,
        Resource::Rtprio => libc::RLIMIT_RTPRIO,
        Resource::Rttime => libc::RLIMIT_RTTIME,
        Resource::Sigpending => libc::RLIMIT_SIGPENDING,
        Resource::Stack => libc::RLIMIT_STACK,
    }
}

impl Stdio {
    pub(crate) fn plan(&self) -> StdioPlan {
        match self {
            Stdio::Terminal(size) => StdioPlan::Terminal(*size),
            Stdio::Null | Stdio::Fds { .. } => StdioPlan::Sent,
        }
    }

    pub(crate) fn into_fds(self, namespace: UserNamespace, program: &Program) -> io::Result<Vec<OwnedFd>> {
        let fds = match self {
            Stdio::Terminal(_) => Vec::new(),
            Stdio::Null => vec![rootfs::open_null()?, rootfs::open_null()?, rootfs::open_null()?],
            Stdio::Fds { stdin, stdout, stderr } => vec![stdin, stdout, stderr],
        };
        let id = |id| host_id(namespace, id);
        let (uid, gid) = (id(program.user.uid), id(program.user.gid));
        for fd in &fds {
            if sys::device_of(fd)?.0 == libc::S_IFIFO {
                std::os::unix::fs::fchown(fd, Some(uid), Some(gid))?;
                // An entry point often drops to another user. Only a process that has the pipe, or may trace one, can name it.
                nix::sys::stat::fchmod(fd, nix::sys::stat::Mode::from_bits_truncate(0o622))?;
            }
        }
        Ok(fds)
    }
}

/// Field 22 of proc_pid_stat(5), counted after the name, which may contain anything.
pub(crate) fn started_ticks(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()
}

impl Created {
    /// Pid of the container's first process, on the host. `/proc/PID/ns/net` is its network.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.held.staged.pid
    }

    /// A pidfd of the first process, which becomes readable when the container exits.
    #[must_use]
    pub fn pidfd(&self) -> BorrowedFd<'_> {
        self.held.staged.pidfd.as_fd()
    }

    /// The handle for joining the container.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.held.target
    }

    /// The container's control group.
    #[must_use]
    pub fn cgroup(&self) -> Option<&Cgroup> {
        self.held.cgroup.as_ref()
    }

    /// Take the terminal's master; `None` if there is no terminal or it was already taken.
    pub fn take_console(&mut self) -> Option<Console> {
        self.console.take()
    }

    /// Warnings about settings that this host did not permit. They are also logged.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Start the program.
    ///
    /// # Errors
    /// If the program cannot be run. The container and its cgroup are then removed.
    pub fn start(self) -> Result<Running, StartError> {
        let Created { held, program, cwd, .. } = self;
        let sent = held.staged.channel.send_byte();
        let mut answer = sent.and_then(|()| held.staged.channel.receive::<Report>());
        let running = |held, init| Ok(Running { held, ended: None, init, ended_by: AtomicI32::new(0) });
        if matches!(&answer, Ok(Some(received)) if matches!(received.body, Report::Executing)) {
            answer = held.staged.channel.receive::<Report>();
            if matches!(answer, Ok(None)) {
                return running(held, Init::None);
            }
        }
        let error = match answer {
            Ok(Some(received)) => match received.body {
                Report::Started => return running(held, Init::Runtime),
                Report::NotStarted(fault) => start_error(fault, program, cwd),
                Report::Failed { step, errno } => {
                    StartError::Setup { step, source: io::Error::from_raw_os_error(errno) }
                }
                _ => StartError::Gone,
            },
            Ok(None) | Err(_) => StartError::Gone,
        };
        if let Err(left) = held.remove() {
            log::warn!(error:% = left; "cannot clean up a container that did not start");
        }
        Err(error)
    }

    /// Prepare the container for transfer to another process. Take its console first.
    #[must_use]
    pub fn pack(self) -> (SavedContainer, Vec<OwnedFd>) {
        let Created { held: Held { staged, cgroup, target }, warnings, program, cwd, .. } = self;
        (SavedContainer { target, cgroup, warnings, program, cwd }, vec![staged.pidfd, staged.channel.into_fd()])
    }

    /// Remove the container without starting its program.
    ///
    /// # Errors
    /// If a process does not exit or the cgroup cannot be removed.
    pub fn delete(self) -> Result<(), DeleteError> {
        self.held.remove()
    }
}

pub(crate) fn start_error(fault: Fault, program: String, cwd: PathBuf) -> StartError {
    let source = io::Error::from_raw_os_error(fault.errno);
    // It quotes a file of the container.
    let cause = fault.cause.map(|cause| os::text::printable(&cause, 300));
    let detail = cause.as_ref().map(|cause| format!(": {cause}")).unwrap_or_default();
    let step = match (fault.at, fault.errno) {
        (FaultAt::Interpreter, _) => {
            let cause = cause.unwrap_or_else(|| "its interpreter does not exist".to_owned());
            return StartError::InterpreterMissing { program, cause };
        }
        (FaultAt::Exec, libc::ENOENT | libc::ENOTDIR) => return StartError::NotFound { program },
        (FaultAt::Exec, libc::EACCES | libc::EPERM) => return StartError::Denied { program, detail },
        (FaultAt::Exec, libc::ENOEXEC) => return StartError::BadFormat { program, detail },
        (FaultAt::Cwd, _) => return StartError::BadCwd { cwd, source },
        (FaultAt::Exec, _) => format!("exec `{program}`"),
        (FaultAt::Fork, _) => String::from("fork"),
        (FaultAt::Session, _) => String::from("start a session"),
        (FaultAt::Terminal, _) => String::from("take the terminal"),
        (FaultAt::Stdio, _) => String::from("place stdio"),
        (FaultAt::Capabilities, _) => String::from("set capabilities"),
        (FaultAt::Filter, _) => String::from("install the system call filter"),
        (FaultAt::Ids, _) => String::from("set user and groups"),
        (FaultAt::Descriptors, _) => String::from("close descriptors"),
    };
    StartError::Setup { step, source }
}

impl Running {
    /// Pid of the container's first process, on the host: the program, or the init whose child it is.
    #[must_use]
    pub fn pid(&self) -> i32 {
        self.held.staged.pid
    }

    /// A pidfd of the first process, which becomes readable when the container exits.
    #[must_use]
    pub fn pidfd(&self) -> BorrowedFd<'_> {
        self.held.staged.pidfd.as_fd()
    }

    /// The handle for joining the container.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.held.target
    }

    /// The container's control group, for limits, statistics and OOM notices.
    #[must_use]
    pub fn cgroup(&self) -> Option<&Cgroup> {
        self.held.cgroup.as_ref()
    }

    /// Send a signal to the program. Succeeds if it has already exited. A program that is PID 1 and has no handler for a request
    /// to end, such as SIGTERM, ends as any other process would, unless processes below it have one: they get the signal instead.
    ///
    /// # Errors
    /// If the signal number is invalid.
    pub fn signal(&self, signal: i32) -> io::Result<()> {
        if self.init == Init::None && self.ended.is_none() && dropped_signal::is_dropped(self.pid(), signal) {
            let pids = || self.cgroup().map(Cgroup::pids).unwrap_or_default();
            let receivers = dropped_signal::receivers(&pids(), self.pid(), signal);
            if receivers.is_empty() {
                self.ended_by.store(signal, Ordering::Relaxed);
                return self.kill();
            }
            for pid in receivers {
                // The number may have been reused by another process before the descriptor was opened.
                if let Some(pidfd) = sys::pidfd_open(pid).ok().filter(|_| pids().contains(&pid)) {
                    signal_pidfd(pidfd.as_fd(), signal)?;
                }
            }
            return Ok(());
        }
        // Signal 9 and 19 cannot be forwarded, because nobody can receive them; 9 means the whole container.
        signal_pidfd(self.pidfd(), signal)
    }

    /// Kill everything in the container.
    ///
    /// # Errors
    /// If a system call fails.
    pub fn kill(&self) -> io::Result<()> {
        signal_pidfd(self.pidfd(), libc::SIGKILL)
    }

    /// The program's exit status, or `None` while it runs.
    ///
    /// # Errors
    /// If the wait fails.
    pub fn try_wait(&mut self) -> io::Result<Option<Exit>> {
        self.reap(libc::WNOHANG)
    }

    /// Wait for the program, and with it the container, to exit.
    ///
    /// # Errors
    /// If the wait fails.
    pub fn wait(&mut self) -> io::Result<Exit> {
        self.reap(0)?.ok_or_else(|| io::Error::from_raw_os_error(libc::ECHILD))
    }

    fn reap(&mut self, flags: i32) -> io::Result<Option<Exit>> {
        if self.ended.is_none()
            && let Some(ended) = sys::wait_pidfd(self.pidfd(), flags)?
        {
            self.ended = Some(match (self.init, exit_of(ended), *self.ended_by.get_mut()) {
                (Init::Runtime, own, _) => reported(&self.held.staged.channel).unwrap_or(own),
                (Init::None, Exit::Signaled(libc::SIGKILL), signal @ 1..) => Exit::Signaled(signal),
                (Init::None, exit, _) => exit,
            });
        }
        Ok(self.ended)
    }

    /// Kill any remaining processes and remove the container's resources. The spec's directories belong to the caller.
    ///
    /// # Errors
    /// If a process does not exit or the cgroup cannot be removed.
    pub fn delete(self) -> Result<(), DeleteError> {
        if self.ended.is_some() { self.held.remove_group() } else { self.held.remove() }
    }
}

/// The exit status reported by the first process; `None` if that process was killed itself.
fn reported(channel: &Channel) -> Option<Exit> {
    channel.receive_number().ok().map(|status| exit_of(sys::ended(status)))
}

pub(crate) fn exit_of(ended: Ended) -> Exit {
    match ended {
        Ended::Code(code) => Exit::Exited(code),
        Ended::Signal(signal) => Exit::Signaled(signal),
    }
}

pub(crate) fn signal_pidfd(pidfd: BorrowedFd<'_>, signal: i32) -> io::Result<()> {
    match sys::pidfd_signal(pidfd, signal) {
        Err(error) if error.raw_os_error() == Some(libc::ESRCH) => Ok(()),
        other => other,
    }
}

impl Held {
    fn remove(&self) -> Result<(), DeleteError> {
        let (pid, pidfd) = (self.staged.pid, self.staged.pidfd.as_fd());
        let fail = |source| DeleteError::Kill { pid, source };
        signal_pidfd(pidfd, libc::SIGKILL).map_err(fail)?;
        let wait = PollTimeout::try_from(KILL_WAIT).unwrap_or(PollTimeout::MAX);
        let ended = poll(&mut [PollFd::new(pidfd, PollFlags::POLLIN)], wait).map_err(|errno| fail(errno.into()))?;
        if ended == 0 {
            return Err(DeleteError::StillRunning { pid });
        }
        match sys::wait_pidfd(pidfd, libc::WNOHANG) {
            Err(error) if error.raw_os_error() != Some(libc::ECHILD) => return Err(fail(error)),
            _ => {}
        }
        self.remove_group()
    }

    fn remove_group(&self) -> Result<(), DeleteError> {
        if let Some(group) = &self.cgroup {
            // The pid namespace died with its first process, but joined programs may have been born outside of it.
            group.kill_all()?;
            group.delete()?;
        }
        Ok(())
    }
}

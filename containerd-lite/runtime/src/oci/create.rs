//! `create`: set up a container from a bundle, without starting it.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use nix::sched::{CloneFlags, setns};

use crate::cgroup::{Cgroup, Controller, Hierarchies};
use crate::channel::Received;
use crate::container::{Runtime, set_rlimits, start_error, started_ticks};
use crate::error::CreateError;
use crate::launch::{Spaces, StageBinary, Staged};
use crate::plan::{Bundle, Confinement, Keyring, Label, MountBarrier, Order, StdioPlan};
use crate::rootfs::open_null;
use crate::spec::Program;
use crate::stage::Report;
use crate::{seccomp, sys};

use super::config::{Config, Process, Seccomp};
use super::filter::{self, Compiled};
use super::group::{Keeper, Origin, Pids, Tenancy};
use super::plan::{self, Blueprint, Facts, IdMaps, Source, flag};
use super::state::{Record, StateDir, Status};
use super::{OciError, console, group, hooks, kernel, sources, systemd};

/// There where the kernel uses SELinux.
const SELINUX: &str = "/sys/fs/selinux/enforce";

/// The arguments of `create`.
#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    pub(super) id: String,
    pub(super) bundle: PathBuf,
    pub(super) root: PathBuf,
    pub(super) systemd: bool,
    pub(super) pid_file: Option<PathBuf>,
    pub(super) console_socket: Option<PathBuf>,
    pub(super) kept: usize,
    pub(super) keyring: Keyring,
}

/// A container that waits, with its terminal where nobody else was given it.
pub(super) struct Created {
    pub(super) folder: StateDir,
    pub(super) record: Record,
    pub(super) terminal: Option<OwnedFd>,
    pub(super) pidfd: OwnedFd,
}

/// Read a bundle's configuration, logging unknown fields.
pub(super) fn load(bundle: &Path) -> Result<Config, OciError> {
    let path = bundle.join("config.json");
    let text = fs::read(&path).map_err(|source| OciError::File { action: "read", path, source })?;
    let mut unknown = Vec::new();
    let mut from = serde_json::Deserializer::from_slice(&text);
    let config = serde_ignored::deserialize(&mut from, |field| unknown.push(field.to_string()));
    let config = config.and_then(|config| from.end().map(|()| config));
    for field in unknown {
        log::warn!(field:% = field; "config.json has a field that this runtime does not know");
    }
    config.map_err(|error| OciError::Config { why: error.to_string() })
}

/// Whether a terminal requires a console socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Terminal {
    ToSocket,
    Kept,
}

pub(super) fn create(request: &Request, terminal: Terminal) -> Result<Created, OciError> {
    let bundle = fs::canonicalize(&request.bundle);
    let bundle = bundle.map_err(|source| OciError::File { action: "find", path: request.bundle.clone(), source })?;
    let request = &Request { bundle, ..request.clone() };
    let config = load(&request.bundle)?;
    let wants_terminal = config.process.as_ref().is_some_and(|process| process.terminal);
    if wants_terminal && request.console_socket.is_none() && terminal == Terminal::ToSocket {
        return Err(OciError::Usage { why: "process.terminal is set: --console-socket is required".to_owned() });
    }
    if !wants_terminal && request.console_socket.is_some() {
        return Err(OciError::Usage { why: "--console-socket is given, but process.terminal is not set".to_owned() });
    }
    let folder = StateDir::create(&request.root, &request.id)?;
    let made = Making::begin(request, &config).and_then(|making| making.finish(&folder));
    if made.is_err() {
        // Return the original error.
        folder.remove().ok();
    }
    let (record, terminal, pidfd) = made?;
    Ok(Created { folder, record, terminal, pidfd })
}

/// A container being created, with everything to undo on failure.
struct Making<'a> {
    request: &'a Request,
    config: &'a Config,
    runtime: Runtime,
    blueprint: Blueprint,
    filter: Option<Compiled>,
    name: PathBuf,
    controllers: BTreeSet<Controller>,
    group: Cgroup,
    tenancy: Tenancy,
    keeper: Option<Keeper>,
}

impl<'a> Making<'a> {
    fn begin(request: &'a Request, config: &'a Config) -> Result<Making<'a>, OciError> {
        let runtime = Runtime::new(&StageBinary::Own)?;
        let host = runtime.hierarchies()?;
        let name = group::name(config.linux.cgroups_path.as_deref(), &request.id, request.systemd)?;
        let mut group_plan = group::Plan::new(name, &config.linux.resources, host)?;
        if config.linux.cgroups_path.as_ref().is_some_and(|path| !path.is_empty()) {
            group_plan.join_used(host);
        }
        let facts = facts(&request.bundle, host, &group_plan);
        let invalid = |why| OciError::Config { why };
        let blueprint = plan::blueprint(config, &facts).map_err(invalid)?;
        let filter = config.linux.seccomp.as_ref().map(filter::compile).transpose().map_err(invalid)?;
        for warning in blueprint.warnings.iter().chain(group_plan.warnings()) {
            log::warn!(container:% = request.id, reason:% = warning; "container runs without a setting");
        }
        if !config.linux.mount_label.is_empty() && Path::new(SELINUX).exists() {
            log::warn!(container:% = request.id; "linux.mountLabel is ignored: new file systems get the kernel's default label");
        }
        if let Some(filter) = filter.as_ref().filter(|filter| !filter.unknown.is_empty()) {
            log::debug!(container:% = request.id, calls:% = filter.unknown.join(","); "system calls that this machine does not have");
        }
        let keeper = match request.systemd {
            true if systemd::is_there() => Some(group_plan.enclose(host, runtime.binary())?),
            true => {
                log::warn!(container:% = request.id; "systemd is not running, so it cannot manage the control group");
                None
            }
            false => None,
        };
        let (group, origin) = group_plan.make(host)?;
        let origin = if keeper.is_some() { Origin::Made } else { origin };
        let own_pids = blueprint.spaces & flag(libc::CLONE_NEWPID) != 0;
        let tenancy = Tenancy { origin, pids: if own_pids { Pids::Own } else { Pids::Shared } };
        let (name, controllers) = (group_plan.name, group_plan.controllers);
        Ok(Making { request, config, runtime, blueprint, filter, name, controllers, group, tenancy, keeper })
    }

    fn finish(mut self, folder: &StateDir) -> Result<(Record, Option<OwnedFd>, OwnedFd), OciError> {
        let launched = self.launch();
        self.keeper = None;
        let made = launched.and_then(|mut staged| {
            let done = self.set_up(folder, &mut staged);
            if done.is_err() {
                staged.abandon();
                // Undo the hooks' work too (runtime.md, "Lifecycle").
                let told = self.record(&staged).told(Status::Stopped);
                hooks::run_each("poststop", &self.config.hooks.poststop, &told);
            }
            done.map(|(record, terminal)| (record, terminal, staged.pidfd))
        });
        if made.is_err() {
            // Return the original error.
            group::release(&self.group, self.tenancy).ok();
        }
        made
    }

    /// The first process, in its new namespaces and its group.
    fn launch(&self) -> Result<Staged, OciError> {
        let joined = &self.blueprint.joined;
        let joins_user = joined.iter().any(|(of, _)| *of == flag(libc::CLONE_NEWUSER));
        if joins_user {
            // The first process will be a child of one that ends: it is to become ours, so that `run` can wait for it.
            nix::sys::prctl::set_child_subreaper(true).map_err(|errno| kernel("adopt orphans")(errno.into()))?;
        }
        let spaces = Spaces {
            // Namespaces that a joined user namespace must own are created after joining it.
            flags: if joins_user { 0 } else { self.blueprint.spaces },
            cgroup: Some(&self.group),
            ids: self.blueprint.ids.text(),
        };
        let start = || Staged::start(self.runtime.binary(), &spaces);
        let staged = match joined.iter().find(|(of, _)| *of == flag(libc::CLONE_NEWPID)) {
            Some((_, path)) if !joins_user => in_pid_namespace(path, start)?,
            _ => start(),
        };
        Ok(staged.map_err(|(step, source)| CreateError::Launch { step, source })?)
    }

    fn set_up(&self, folder: &StateDir, staged: &mut Staged) -> Result<(Record, Option<OwnedFd>), OciError> {
        let mut record = self.record(staged);
        folder.save(&record)?;
        let gate = folder.gate().map_err(kernel("create the start socket"))?;
        let process = self.config.process.clone().unwrap_or_default();
        for warning in set_rlimits(staged.pid, &self.blueprint.program.rlimits) {
            log::warn!(container:% = self.request.id, reason:% = warning; "container runs without a setting");
        }
        set_oom_score(staged.pid, process.oom_score_adj);
        let told = record.told(Status::Creating);
        let mut sources = self.blueprint.sources.as_slice();
        let mut runs = self.blueprint.runs.iter();
        let mut next =
            |pid| self.mounts(pid, sources.split_off(..runs.next().copied().unwrap_or(0)).unwrap_or_default());
        let mut fds = self.descriptors(gate.into())?;
        fds.extend(next(staged.pid)?);
        let borrowed: Vec<BorrowedFd<'_>> = fds.iter().map(AsFd::as_fd).collect();
        let filter = self.filter.as_ref().map(|filter| seccomp::encode(&filter.code)).unwrap_or_default();
        let order = Order::Bundle(Box::new(self.order(&process, &record, told)?));
        staged.channel.send(&order, &filter, &borrowed).map_err(kernel("send the plan"))?;
        drop(fds);
        let terminal = loop {
            let Received { body, fds, .. } = hear(staged)?;
            match body {
                Report::Moved(pid) => {
                    staged.pidfd = sys::pidfd_open(pid).map_err(kernel("find the first process"))?;
                    staged.pid = pid;
                    (record.pid, record.started_ticks) = (pid, started_ticks(pid).unwrap_or_default());
                    folder.save(&record)?;
                    staged.channel.send_byte().map_err(kernel("resume the first process"))?;
                }
                Report::Wants => {
                    let mounts = next(staged.pid)?;
                    let borrowed: Vec<BorrowedFd<'_>> = mounts.iter().map(AsFd::as_fd).collect();
                    staged.channel.send(&(), &[], &borrowed).map_err(kernel("send mounts"))?;
                }
                Report::Mounted => {
                    // Those of prestart belong to the start, for which the specification has no place any more.
                    hooks::run("prestart", &record.hooks.prestart, &record.told(Status::Created))?;
                    hooks::run("createRuntime", &record.hooks.create_runtime, &record.told(Status::Creating))?;
                    staged.channel.send_byte().map_err(kernel("resume after the hooks"))?;
                }
                Report::Ready => break fds.into_iter().next(),
                Report::Failed { step, errno } => {
                    let source = io::Error::from_raw_os_error(errno);
                    return Err(CreateError::Setup { step, source }.into());
                }
                Report::NotStarted(fault) => {
                    let Program { args, cwd, .. } = self.blueprint.program.clone();
                    let why = start_error(fault, args.into_iter().next().unwrap_or_default(), cwd);
                    return Err(OciError::NotStarted { id: record.id, why: os::text::chain(&why) });
                }
                _ => return Err(kernel("read from the first process")(io::Error::from_raw_os_error(libc::EPROTO))),
            }
        };
        let terminal = match (&self.request.console_socket, terminal) {
            (Some(socket), Some(terminal)) => console::hand_over(socket, &terminal).map(|()| None)?,
            (_, terminal) => terminal,
        };
        record.unfinished = false;
        folder.save(&record)?;
        if let Some(path) = &self.request.pid_file {
            write_pid(path, staged.pid)?;
        }
        Ok((record, terminal))
    }

    fn record(&self, staged: &Staged) -> Record {
        let ids = &self.blueprint.ids;
        let joined = &self.blueprint.joined;
        let own = !ids.uids.is_empty() || joined.iter().any(|(of, _)| *of == flag(libc::CLONE_NEWUSER));
        Record {
            id: self.request.id.clone(),
            bundle: self.request.bundle.clone(),
            annotations: self.config.annotations.clone(),
            created: os::clock::wall().to_string(),
            pid: staged.pid,
            started_ticks: started_ticks(staged.pid).unwrap_or_default(),
            cgroup: self.name.display().to_string(),
            controllers: self.controllers.iter().map(|controller| controller.name().to_owned()).collect(),
            own_user: own.then(|| (IdMaps::host(&ids.uids, 0), IdMaps::host(&ids.gids, 0))),
            has_program: self.config.process.as_ref().is_some_and(|process| !process.args.is_empty()),
            hooks: self.config.hooks.clone(),
            tenancy: self.tenancy,
            unfinished: true,
        }
    }

    fn order(&self, process: &Process, record: &Record, told: String) -> Result<Bundle, OciError> {
        let blueprint = &self.blueprint;
        let joins_user = blueprint.joined.iter().any(|(of, _)| *of == flag(libc::CLONE_NEWUSER));
        let hooks = &self.config.hooks;
        let waits = !(hooks.prestart.is_empty() && hooks.create_runtime.is_empty());
        Ok(Bundle {
            joined: self.to_join().map(|(of, _)| *of).collect(),
            late_spaces: if joins_user { blueprint.spaces } else { 0 },
            stdio: blueprint.stdio,
            kept: self.request.kept,
            steps: blueprint.steps.clone(),
            mount_barrier: if waits { MountBarrier::Hooks } else { MountBarrier::None },
            last_steps: blueprint.last_steps.clone(),
            program: blueprint.program.clone(),
            confinement: Confinement {
                filter_flags: self.filter.as_ref().map_or(0, |filter| filter.flags),
                listener: self.notifies().map(|seccomp| listener_text(seccomp, record)),
                personality: blueprint.personality,
                label: label(process)?,
            },
            keyring: self.request.keyring,
            create_container: hooks.create_container.clone(),
            start_container: hooks.start_container.clone(),
            state: told,
        })
    }

    fn notifies(&self) -> Option<&Seccomp> {
        self.config.linux.seccomp.as_ref().filter(|_| self.filter.as_ref().is_some_and(|filter| filter.notifies))
    }

    /// Namespaces that the stage joins by itself; the user namespace comes first, because it gives the right to the others.
    fn to_join(&self) -> impl Iterator<Item = &(u64, PathBuf)> {
        let user = flag(libc::CLONE_NEWUSER);
        let joined = &self.blueprint.joined;
        let has_user = joined.iter().any(|(of, _)| *of == user);
        let pid = flag(libc::CLONE_NEWPID);
        let first = joined.iter().filter(move |(of, _)| *of == user);
        first.chain(joined.iter().filter(move |(of, _)| *of != user && (has_user || *of != pid)))
    }

    /// In the order that [`Bundle`] says, without the mounts.
    fn descriptors(&self, gate: OwnedFd) -> Result<Vec<OwnedFd>, OciError> {
        let owner = IdMaps::host(&self.blueprint.ids.uids, self.blueprint.program.user.uid);
        let mut fds = stdio(self.blueprint.stdio, self.request.kept, owner)?;
        for (_, path) in self.to_join() {
            fds.push(open(path)?);
        }
        fds.push(gate);
        if let Some(seccomp) = self.notifies() {
            fds.push(answerer(seccomp)?);
        }
        Ok(fds)
    }

    /// Places of the host, as mounts for the container whose first process this is.
    fn mounts(&self, pid: i32, sources: &[Source]) -> Result<Vec<OwnedFd>, OciError> {
        let user = match self.blueprint.joined.iter().find(|(of, _)| *of == flag(libc::CLONE_NEWUSER)) {
            Some((_, path)) => Some(open(path)?),
            None if self.blueprint.ids.uids.is_empty() => None,
            None => Some(open(&PathBuf::from(format!("/proc/{pid}/ns/user")))?),
        };
        sources::detach(sources, user.as_ref().map(AsFd::as_fd), self.runtime.binary())
    }
}

fn facts(bundle: &Path, host: &Hierarchies, plan: &group::Plan) -> Facts {
    let mut hierarchies: Vec<(Vec<String>, PathBuf)> = Vec::new();
    for mount in plan.controllers.iter().filter_map(|controller| host.v1.get(controller)) {
        let folder = mount.join(&plan.name);
        if hierarchies.iter().all(|(_, known)| *known != folder) {
            let together = host.v1.iter().filter(|(_, other)| *other == mount);
            hierarchies.push((together.map(|(controller, _)| controller.name_v1().to_owned()).collect(), folder));
        }
    }
    let unified = host.v2.as_ref().map(|mount| mount.join(&plan.name));
    Facts { bundle: bundle.to_owned(), hierarchies, unified }
}

fn open(path: &Path) -> Result<OwnedFd, OciError> {
    let opened = fs::File::open(path);
    opened.map(OwnedFd::from).map_err(|source| OciError::File { action: "open", path: path.to_owned(), source })
}

/// A process cannot move to another pid namespace, only its children can: it says where they go, and takes it back.
fn in_pid_namespace<T>(path: &Path, start: impl FnOnce() -> T) -> Result<T, OciError> {
    let (own, other) = (open(Path::new("/proc/self/ns/pid"))?, open(path)?);
    let go = |to: &OwnedFd| setns(to, CloneFlags::CLONE_NEWPID).map_err(io::Error::from);
    go(&other).map_err(kernel("join the pid namespace"))?;
    let started = start();
    go(&own).map_err(kernel("return from the pid namespace"))?;
    Ok(started)
}

/// The connection to the seccomp notification agent.
pub(super) fn answerer(seccomp: &Seccomp) -> Result<OwnedFd, OciError> {
    let path = seccomp.listener_path.clone();
    let stream = UnixStream::connect(&path);
    Ok(stream.map_err(|source| OciError::File { action: "connect to", path, source })?.into())
}

/// This process's stdio for a program of the host's user `owner`, and the extra descriptors that it keeps.
pub(super) fn stdio(plan: StdioPlan, kept: usize, owner: u32) -> Result<Vec<OwnedFd>, OciError> {
    let mut fds = Vec::new();
    if plan == StdioPlan::Sent {
        for fd in [io::stdin().as_fd(), io::stdout().as_fd(), io::stderr().as_fd()] {
            // One that was closed leads nowhere.
            let fd = fd.try_clone_to_owned().or_else(|_| open_null()).map_err(kernel("pass on standard output"))?;
            give(&fd, owner);
            fds.push(fd);
        }
    }
    for number in (3..).take(kept) {
        let path = PathBuf::from(format!("/proc/self/fd/{number}"));
        let copy = sys::inherited(number);
        fds.push(copy.map_err(|source| OciError::File { action: "keep descriptor", path, source })?);
    }
    Ok(fds)
}

/// Let its user open a stream again, as images do whose log files lead to `/dev/stdout`.
fn give(stream: &OwnedFd, owner: u32) {
    let Ok(about) = nix::sys::stat::fstat(stream) else { return };
    let null = fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == about.st_rdev);
    if about.st_uid != owner && !null {
        // Where that is not ours to give, it stays as other programs have it.
        std::os::unix::fs::fchown(stream, Some(owner), None).ok();
    }
}

fn hear(staged: &Staged) -> Result<Received<Report>, OciError> {
    let heard = staged.channel.receive::<Report>().map_err(kernel("read from the first process"))?;
    heard.ok_or_else(|| kernel("read from the first process")(io::Error::from_raw_os_error(libc::ECHILD)))
}

pub(super) fn set_oom_score(pid: i32, score: Option<i32>) {
    if let Some(score) = score
        && let Err(error) = fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string())
    {
        log::warn!(pid, score, error:% = error; "container runs without its OOM score");
    }
}

/// Write atomically: a waiting engine reads the file as soon as it appears.
pub(super) fn write_pid(path: &Path, pid: i32) -> Result<(), OciError> {
    let mut name = path.file_name().map(|name| name.to_owned()).unwrap_or_default();
    name.push(".new");
    let new = path.with_file_name(name);
    let written = fs::write(&new, pid.to_string()).and_then(|()| fs::rename(&new, path));
    written.map_err(|source| OciError::File { action: "write", path: path.to_owned(), source })
}

/// `ContainerProcessState` of the specification, which is sent to the seccomp notification agent.
pub(super) fn listener_text(seccomp: &Seccomp, record: &Record) -> String {
    let text = serde_json::json!({
        "ociVersion": super::state::OCI_VERSION,
        "fds": ["seccompFd"],
        "pid": record.pid,
        "metadata": seccomp.listener_metadata,
        "state": record.state(Status::Creating),
    });
    text.to_string()
}

/// The label that exec applies to the program, if this kernel has the security module for it.
pub(super) fn label(process: &Process) -> Result<Option<Label>, OciError> {
    let wants = |name: &str, there: &str| match Path::new(there).exists() {
        true => Ok(()),
        false => Err(OciError::Config { why: format!("it has a label for {name}, which this kernel does not use") }),
    };
    if !process.apparmor_profile.is_empty() {
        wants("AppArmor", "/sys/kernel/security/apparmor")?;
        let own = Path::new("/proc/self/attr/apparmor/exec");
        let file = if own.exists() { own } else { Path::new("/proc/self/attr/exec") };
        return Ok(Some(Label { file: file.to_owned(), text: format!("exec {}", process.apparmor_profile) }));
    }
    if !process.selinux_label.is_empty() {
        wants("SELinux", SELINUX)?;
        let file = PathBuf::from("/proc/self/attr/exec");
        return Ok(Some(Label { file, text: process.selinux_label.clone() }));
    }
    Ok(None)
}

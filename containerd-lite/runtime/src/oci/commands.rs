//! Command dispatch and error reporting.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;

use nix::sys::signal::Signal;

use crate::cgroup::Hierarchies;
use crate::container::signal_pidfd;
use crate::limits::KILL_WAIT;
use crate::plan::Keyring;
use crate::{Exit, sys};

use super::args::{Command, GLOBAL, Given, help, parse, usage};
use super::config::Resources;
use super::create::{self, Created, Terminal, create};
use super::state::{OCI_VERSION, Record, StateDir, Status};
use super::{OciError, console, exec, group, hooks, journal, kernel, observe, template};

/// A shell's code for a program that was ended by signal n is this and n.
const SIGNALED_BASE: i32 = 128;

/// Run one command line, given without the program's name. The caller must be single-threaded.
pub fn main(words: Vec<OsString>) -> ExitCode {
    let (given, rest) = match parse(words, &[GLOBAL], 0) {
        Ok(parsed) => parsed,
        Err(error) => return fail(&error),
    };
    if given.has("help") || rest.is_empty() && !given.has("version") {
        return answer(&help(None));
    }
    if given.has("version") {
        return answer(&format!("containerd-lite version {}\nspec: {OCI_VERSION}\n", env!("CARGO_PKG_VERSION")));
    }
    journal::begin(&given).and_then(|()| obey(&given, rest)).unwrap_or_else(|error| fail(&error))
}

fn answer(text: &str) -> ExitCode {
    let written = io::stdout().lock().write_all(text.as_bytes());
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Report the error on standard error for users, and in the engine's log.
fn fail(error: &OciError) -> ExitCode {
    let text = os::text::chain(error);
    writeln!(io::stderr().lock(), "containerd-lite: {text}").ok();
    journal::failed(&text);
    ExitCode::from(if matches!(error, OciError::Usage { .. }) { 2 } else { 1 })
}

fn root_of(given: &Given) -> PathBuf {
    if let Some(root) = given.value("root") {
        return PathBuf::from(root);
    }
    let own = std::env::var_os("XDG_RUNTIME_DIR").filter(|_| !nix::unistd::geteuid().is_root());
    own.map_or_else(|| PathBuf::from("/run/containerd-lite"), |dir| PathBuf::from(dir).join("containerd-lite"))
}

fn obey(global: &Given, mut words: Vec<OsString>) -> Result<ExitCode, OciError> {
    let name = words.remove(0);
    let name = name.to_str().unwrap_or_default();
    let command = Command::named(name)?;
    let given = command.parse(words)?;
    if given.has("help") {
        return Ok(answer(&help(Some(command))));
    }
    let root = root_of(global);
    match name {
        "create" => create(&creation(global, &given, &root)?, Terminal::ToSocket).map(drop),
        "start" => start(&root, given.id()?),
        "state" => observe::state(&root, given.id()?),
        "kill" => kill(&root, &given),
        "delete" => delete(&root, given.id()?, given.has("force")),
        "run" => return run(global, &given, &root),
        "exec" => return exec(&given, &root),
        "ps" => observe::ps(&root, &given),
        "events" => observe::events(&root, &given),
        "list" => observe::list(&root, &given),
        "pause" => freeze(&root, given.id()?, Status::Running),
        "resume" => freeze(&root, given.id()?, Status::Paused),
        "update" => update(&root, &given),
        "spec" => template::spec(&given),
        _ => template::features(),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn creation(global: &Given, given: &Given, root: &Path) -> Result<create::Request, OciError> {
    Ok(create::Request {
        id: given.id()?.to_owned(),
        bundle: PathBuf::from(given.value("bundle").unwrap_or(".")),
        root: root.to_owned(),
        systemd: global.has("systemd-cgroup"),
        pid_file: given.value("pid-file").map(PathBuf::from),
        console_socket: given.value("console-socket").map(PathBuf::from),
        kept: given.number("preserve-fds")?.unwrap_or(0),
        keyring: if given.has("no-new-keyring") { Keyring::Callers } else { Keyring::Own },
    })
}

/// The state directory, record and status of a container.
fn find(root: &Path, id: &str) -> Result<(StateDir, Record, Status), OciError> {
    let folder = StateDir::of(root, id)?;
    let record = folder.load()?;
    let status = observe::status(&folder, &record, &Hierarchies::detect()?);
    Ok((folder, record, status))
}

fn expect(id: &str, is: Status, wanted: Status) -> Result<(), OciError> {
    if is == wanted {
        return Ok(());
    }
    Err(OciError::Status { id: id.to_owned(), is: is.name(), wanted: wanted.name() })
}

fn start(root: &Path, id: &str) -> Result<(), OciError> {
    let (folder, record, status) = find(root, id)?;
    expect(id, status, Status::Created)?;
    let_go(&folder, &record)
}

fn let_go(folder: &StateDir, record: &Record) -> Result<(), OciError> {
    let id = &record.id;
    if !record.has_program {
        return Err(OciError::Config { why: "it has no process to start".to_owned() });
    }
    let mut stream = folder.open_gate().map_err(kernel("reach the container's first process"))?;
    let mut why = String::new();
    // The program's exec closes the connection; any data on it is an error message.
    stream.read_to_string(&mut why).map_err(kernel("read the container's start result"))?;
    if !why.is_empty() {
        return Err(OciError::NotStarted { id: id.clone(), why });
    }
    hooks::run_each("poststart", &record.hooks.poststart, &record.told(Status::Running));
    Ok(())
}

fn kill(root: &Path, given: &Given) -> Result<(), OciError> {
    let id = given.id()?;
    let signal = signal(given.words.get(1).map_or("SIGTERM", String::as_str))?;
    let (_, record, status) = find(root, id)?;
    if given.has("all") {
        let cgroup = group::open(&Hierarchies::detect()?, &record.cgroup, &record.controllers)?;
        for pid in group::pids(&cgroup).unwrap_or_default() {
            // A process that has already exited is not an error.
            sys::kill(pid, signal).ok();
        }
        return Ok(());
    }
    if status == Status::Stopped {
        return Err(OciError::Status { id: id.to_owned(), is: status.name(), wanted: Status::Running.name() });
    }
    let pidfd = sys::pidfd_open(record.pid).map_err(kernel("find the container's first process"))?;
    if record.lives() {
        signal_pidfd(std::os::fd::AsFd::as_fd(&pidfd), signal).map_err(kernel("send the signal"))?;
    }
    if signal == libc::SIGKILL && status == Status::Paused {
        // With the v1 freezer, a frozen process cannot exit.
        group::open(&Hierarchies::detect()?, &record.cgroup, &record.controllers)?.thaw()?;
    }
    Ok(())
}

/// By number or by name, with or without `SIG`.
fn signal(text: &str) -> Result<i32, OciError> {
    if let Ok(number) = text.parse::<i32>() {
        return Ok(number);
    }
    let name = text.to_uppercase();
    let name = if name.starts_with("SIG") { name } else { format!("SIG{name}") };
    Signal::from_str(&name).map(|signal| signal as i32).map_err(|_| usage(format!("there is no signal {text:?}")))
}

fn delete(root: &Path, id: &str, force: bool) -> Result<(), OciError> {
    let (folder, record, status) = match find(root, id) {
        // Also one whose making was cut short: its name is free again.
        Err(OciError::Missing { .. }) if force => return StateDir::of(root, id)?.remove(),
        found => found?,
    };
    // Nothing of a container that was never started can be lost.
    if !force && !matches!(status, Status::Stopped | Status::Created) {
        return Err(OciError::Status { id: id.to_owned(), is: status.name(), wanted: Status::Stopped.name() });
    }
    let cgroup = group::open(&Hierarchies::detect()?, &record.cgroup, &record.controllers)?;
    if status != Status::Stopped {
        let pidfd = sys::pidfd_open(record.pid).map_err(kernel("find the container's first process"))?;
        if record.lives() {
            signal_pidfd(std::os::fd::AsFd::as_fd(&pidfd), libc::SIGKILL).map_err(kernel("end the container"))?;
        }
        if status == Status::Paused {
            cgroup.thaw()?;
        }
        let ended = os::clock::wait_for(KILL_WAIT, || (!record.lives()).then_some(()));
        ended.ok_or_else(|| kernel("end the container")(io::Error::from_raw_os_error(libc::ETIMEDOUT)))?;
    }
    group::release(&cgroup, record.tenancy)?;
    folder.remove()?;
    hooks::run_each("poststop", &record.hooks.poststop, &record.told(Status::Stopped));
    Ok(())
}

fn run(global: &Given, given: &Given, root: &Path) -> Result<ExitCode, OciError> {
    let request = creation(global, given, root)?;
    let detached = given.has("detach");
    let Created { folder, record, terminal, pidfd } =
        create(&request, if detached { Terminal::ToSocket } else { Terminal::Kept })?;
    if detached {
        let started = let_go(&folder, &record);
        if started.is_err() {
            delete(root, &record.id, true).ok();
        }
        return started.map(|()| ExitCode::SUCCESS);
    }
    let ended = console::signals().and_then(|signals| {
        let_go(&folder, &record)?;
        console::attend(&pidfd, terminal, &signals)
    });
    if ended.is_err() || !given.has("keep") {
        delete(root, &record.id, true)?;
    }
    ended.map(code)
}

fn exec(given: &Given, root: &Path) -> Result<ExitCode, OciError> {
    let path = |name: &str| given.value(name).map(PathBuf::from);
    let groups = given
        .values("additional-gids")
        .iter()
        .map(|group| group.parse().map_err(|_| usage(format!("--additional-gids takes a number, not {group:?}"))));
    let request = exec::Request {
        id: given.id()?.to_owned(),
        root: root.to_owned(),
        args: given.words[1..].to_vec(),
        process: path("process"),
        cwd: path("cwd"),
        env: given.values("env").to_vec(),
        user: given.value("user").map(str::to_owned),
        groups: groups.collect::<Result<_, _>>()?,
        capabilities: given.values("cap").to_vec(),
        terminal: given.has("tty"),
        no_new_privileges: given.has("no-new-privs"),
        apparmor: given.value("apparmor").map(str::to_owned),
        selinux: given.value("process-label").map(str::to_owned),
        ignore_paused: given.has("ignore-paused"),
        pid_file: path("pid-file"),
        console_socket: path("console-socket"),
        kept: given.number("preserve-fds")?.unwrap_or(0),
    };
    if given.value("cgroup").is_some_and(|path| !matches!(path, "/" | "." | "./")) {
        return Err(usage("--cgroup: a program joins the container's own group, not one below it".to_owned()));
    }
    if request.process.is_none() && request.args.is_empty() {
        return Err(usage("nothing to run: give a command, or --process FILE".to_owned()));
    }
    let signals = if given.has("detach") { None } else { Some(console::signals()?) };
    let joined = exec::exec(&request)?;
    let Some(signals) = signals else { return Ok(ExitCode::SUCCESS) };
    console::attend(&joined.pidfd, joined.terminal, &signals).map(code)
}

fn code(ended: Exit) -> ExitCode {
    let number = match ended {
        Exit::Exited(code) => code,
        Exit::Signaled(signal) => SIGNALED_BASE + signal,
    };
    ExitCode::from(u8::try_from(number).unwrap_or(u8::MAX))
}

fn freeze(root: &Path, id: &str, from: Status) -> Result<(), OciError> {
    let (_, record, status) = find(root, id)?;
    expect(id, status, from)?;
    let cgroup = group::open(&Hierarchies::detect()?, &record.cgroup, &record.controllers)?;
    if from == Status::Paused {
        return Ok(cgroup.thaw()?);
    }
    cgroup.freeze()?;
    let frozen = os::clock::wait_for(KILL_WAIT, || cgroup.is_frozen().then_some(()));
    frozen.ok_or_else(|| kernel("stop the container's processes")(io::Error::from_raw_os_error(libc::ETIMEDOUT)))
}

fn update(root: &Path, given: &Given) -> Result<(), OciError> {
    let id = given.id()?;
    let (_, record, status) = find(root, id)?;
    if status == Status::Stopped {
        return expect(id, status, Status::Running);
    }
    let host = Hierarchies::detect()?;
    let resources = wanted(given)?;
    let mut plan = group::Plan::new(PathBuf::from(&record.cgroup), &resources, &host)?;
    for warning in plan.warnings() {
        log::warn!(container:% = id, reason:% = warning; "container runs without a setting");
    }
    // On v1 a container cannot join another hierarchy, so adding a limit of a new kind is an error.
    let cgroup = group::open(&host, &record.cgroup, &record.controllers)?;
    plan.keep_to(&record.controllers);
    plan.apply(&cgroup)
}

fn wanted(given: &Given) -> Result<Resources, OciError> {
    if let Some(path) = given.value("resources") {
        let text = if path == "-" { io::read_to_string(io::stdin()) } else { fs::read_to_string(path) };
        let text = text.map_err(|source| OciError::File { action: "read", path: path.into(), source })?;
        return serde_json::from_str(&text).map_err(|error| OciError::Config { why: format!("{path}: {error}") });
    }
    let mut resources = Resources::default();
    let (memory, cpu) = (&mut resources.memory, &mut resources.cpu);
    memory.limit = given.number("memory")?;
    memory.reservation = given.number("memory-reservation")?;
    memory.swap = given.number("memory-swap")?;
    cpu.period = given.number("cpu-period")?;
    cpu.quota = given.number("cpu-quota")?;
    cpu.shares = given.number("cpu-share")?;
    given.value("cpuset-cpus").unwrap_or_default().clone_into(&mut cpu.cpus);
    given.value("cpuset-mems").unwrap_or_default().clone_into(&mut cpu.mems);
    resources.pids.limit = given.number("pids-limit")?;
    resources.block_io.weight = given.number("blkio-weight")?;
    Ok(resources)
}

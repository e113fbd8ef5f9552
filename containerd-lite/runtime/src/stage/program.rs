//! The last steps before the program: session, terminal, stdio, ids, capabilities, directory, exec.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use caps::{CapSet, Capability};
use nix::errno::Errno;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{AccessFlags, Gid, Uid, access, setgroups, setresgid, setresuid, setsid};

use super::{Fault, FaultAt, ProgramStdio, diagnosis};
use crate::spec::{Capabilities, Program};
use crate::sys;

/// Standard input, output and error.
const STDIO: std::os::fd::RawFd = 3;
/// Where names without a slash are looked for when the environment has no PATH.
const PATH_DEFAULT: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Options for the last steps before exec.
#[derive(Default)]
pub(super) struct Last<'a> {
    /// Descriptors that the program gets from number 3 on.
    pub(super) kept: Vec<OwnedFd>,
    /// A capability that is kept for the steps below.
    pub(super) spare: Option<Capability>,
    /// The step to run once privileges are dropped: waiting to be started, or joining the pid namespace.
    pub(super) appear: Option<Bind<'a>>,
    /// The last binding: a filter, which earlier steps could not live with.
    pub(super) bind: Option<Bind<'a>>,
}

/// One of these steps.
pub(super) type Bind<'a> = Box<dyn FnOnce() -> Result<(), Fault> + 'a>;

/// Run the program in place of this process. Returns only when that is impossible.
pub(super) fn become_program(program: &Program, stdio: ProgramStdio, last: Last<'_>) -> Fault {
    match prepare(program, stdio, last) {
        Err(fault) => fault,
        Ok(()) => exec(program),
    }
}

pub(super) fn fault(at: FaultAt) -> impl Fn(io::Error) -> Fault {
    move |error| Fault::new(at, error.raw_os_error().unwrap_or(libc::EIO))
}

fn prepare(program: &Program, stdio: ProgramStdio, last: Last<'_>) -> Result<(), Fault> {
    let terminal = matches!(stdio, ProgramStdio::Terminal(_));
    match stdio {
        ProgramStdio::Fds(fds) => place_stdio(fds.each_ref().map(AsFd::as_fd)),
        ProgramStdio::Terminal(peer) => place_stdio([peer.as_fd(); 3]),
    }
    .map_err(fault(FaultAt::Stdio))?;
    umask(Mode::from_bits_truncate(program.umask));
    sys::reset_signals().map_err(|errno| fault(FaultAt::Session)(errno.into()))?;
    let first = keep(last.kept).map_err(fault(FaultAt::Descriptors))?;
    // No descriptor of ours may survive exec: CVE-2024-21626 was one forgotten descriptor. Later ones are opened close-on-exec.
    sys::close_on_exec_from(first).map_err(fault(FaultAt::Descriptors))?;
    become_user(program, last.spare)?;
    enter(&program.cwd).map_err(fault(FaultAt::Cwd))?;
    last.appear.map_or(Ok(()), |appear| appear())?;
    setsid().map_err(|errno| fault(FaultAt::Session)(errno.into()))?;
    if terminal {
        sys::take_terminal(io::stdin().as_fd()).map_err(fault(FaultAt::Terminal))?;
    }
    last.bind.map_or(Ok(()), |bind| bind())
}

/// Place descriptors from number 3 on; the answer is the first number behind them.
fn keep(kept: Vec<OwnedFd>) -> io::Result<std::os::fd::RawFd> {
    let first_free = STDIO + std::os::fd::RawFd::try_from(kept.len()).map_err(io::Error::other)?;
    // First out of the way of each other, then to their places.
    let high = kept.iter().map(|fd| sys::move_above(fd.as_fd(), first_free)).collect::<io::Result<Vec<_>>>()?;
    for (number, fd) in (STDIO..).zip(high) {
        sys::place(fd.as_fd(), number)?;
    }
    Ok(first_free)
}

fn place_stdio(fds: [std::os::fd::BorrowedFd<'_>; 3]) -> io::Result<()> {
    nix::unistd::dup2_stdin(fds[0])?;
    nix::unistd::dup2_stdout(fds[1])?;
    nix::unistd::dup2_stderr(fds[2])?;
    Ok(())
}

fn capability(error: caps::errors::CapsError) -> Fault {
    log::debug!(error:% = error; "capabilities");
    Fault::new(FaultAt::Capabilities, Errno::last_raw())
}

fn become_user(program: &Program, spare: Option<Capability>) -> Result<(), Fault> {
    let ids = |errno: Errno| Fault::new(FaultAt::Ids, errno as i32);
    drop_bounding(&program.capabilities).map_err(capability)?;
    let groups: Vec<Gid> = program.user.groups.iter().copied().map(Gid::from_raw).collect();
    let (uid, gid) = (Uid::from_raw(program.user.uid), Gid::from_raw(program.user.gid));
    // The kernel would drop all capabilities with the last id 0, before the sets below are put in place.
    nix::sys::prctl::set_keepcaps(true).map_err(ids)?;
    setgroups(&groups).map_err(ids)?;
    setresgid(gid, gid, gid).map_err(ids)?;
    setresuid(uid, uid, uid).map_err(ids)?;
    nix::sys::prctl::set_keepcaps(false).map_err(ids)?;
    take_capabilities(program, spare)
}

/// Set the program's capabilities, plus `spare` if given. Exec drops that one, because it recomputes the sets from the
/// inheritable ones (capabilities(7)).
pub(super) fn take_capabilities(program: &Program, spare: Option<Capability>) -> Result<(), Fault> {
    let sets = &program.capabilities;
    // Only held capabilities can be granted, and on some hosts even root lacks a few.
    let own = caps::read(None, CapSet::Permitted).map_err(capability)?;
    let set = |names: &[String]| -> caps::CapsHashSet { set(names).intersection(&own).copied().collect() };
    let with_spare = |names: &[String]| -> caps::CapsHashSet {
        set(names).into_iter().chain(spare.filter(|one| own.contains(one))).collect()
    };
    caps::clear(None, CapSet::Ambient).map_err(capability)?;
    // Inheritable first, it draws on permitted; then effective, which must stay within permitted.
    caps::set(None, CapSet::Inheritable, &set(&sets.inheritable)).map_err(capability)?;
    caps::set(None, CapSet::Effective, &with_spare(&sets.effective)).map_err(capability)?;
    caps::set(None, CapSet::Permitted, &with_spare(&sets.permitted)).map_err(capability)?;
    for one in set(&sets.ambient) {
        caps::raise(None, CapSet::Ambient, one).map_err(capability)?;
    }
    Ok(())
}

fn drop_bounding(sets: &Capabilities) -> Result<(), caps::errors::CapsError> {
    let keep = set(&sets.bounding);
    for one in caps::all().into_iter().filter(|one| !keep.contains(one)) {
        // A kernel older than the capability does not know it: then nobody has it.
        if caps::has_cap(None, CapSet::Bounding, one).unwrap_or(false) {
            caps::drop(None, CapSet::Bounding, one)?;
        }
    }
    Ok(())
}

/// Names were checked with the spec.
fn set(names: &[String]) -> caps::CapsHashSet {
    names.iter().filter_map(|name| name.parse::<Capability>().ok()).collect()
}

/// Change directory as the user, so that the user's permissions apply. A directory outside the root, as reached through
/// a leaked descriptor, is rejected.
fn enter(cwd: &Path) -> io::Result<()> {
    nix::unistd::chdir(cwd)?;
    let found = nix::unistd::getcwd()?;
    if found.is_absolute() { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ENOENT)) }
}

fn exec(program: &Program) -> Fault {
    let invalid = Fault::new(FaultAt::Exec, libc::EINVAL);
    let words = |words: &[String]| -> Option<Vec<CString>> {
        words.iter().map(|word| CString::new(word.as_bytes()).ok()).collect()
    };
    let (Some(args), Some(env)) = (words(&program.args), words(&program.env)) else { return invalid };
    let Some(name) = program.args.first() else { return invalid };
    let mut worst = Fault::new(FaultAt::Exec, libc::ENOENT);
    for candidate in candidates(name, &program.env) {
        let Ok(path) = CString::new(candidate.as_os_str().as_bytes()) else { return invalid };
        let Err(errno) = nix::unistd::execve(&path, &args, &env);
        let diagnosed = |at| Fault { at, errno: errno as i32, cause: diagnosis::cause(&candidate, errno) };
        match errno {
            // The file is there, so it is the interpreter in it that is not.
            Errno::ENOENT if access(&candidate, AccessFlags::F_OK).is_ok() => return diagnosed(FaultAt::Interpreter),
            Errno::ENOENT | Errno::ENOTDIR => {}
            // Go on looking as a shell does, but remember that there was something.
            Errno::EACCES if worst.cause.is_some() => {}
            Errno::EACCES => worst = diagnosed(FaultAt::Exec),
            _ => return diagnosed(FaultAt::Exec),
        }
    }
    worst
}

fn candidates(name: &str, env: &[String]) -> Vec<std::path::PathBuf> {
    if name.contains('/') {
        return vec![name.into()];
    }
    let path = env.iter().find_map(|pair| pair.strip_prefix("PATH=")).unwrap_or(PATH_DEFAULT);
    path.split(':').map(|dir| Path::new(if dir.is_empty() { "." } else { dir }).join(name)).collect()
}

/// Close both ends that a child of the stage does not need.
pub(super) fn drop_stdio(stdio: ProgramStdio) {
    match stdio {
        ProgramStdio::Fds(fds) => drop::<[OwnedFd; 3]>(fds),
        ProgramStdio::Terminal(fd) => drop(fd),
    }
}

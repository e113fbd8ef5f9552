//! A bundle's container: it is set up, waits unprivileged for a connection that starts it, and then execs its program
//! as the container's first process. No supervisor process remains.

use std::cell::OnceCell;
use std::fs::{self, File};
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{UnixListener, UnixStream};

use caps::Capability;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::personality::{self, Persona};
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};

use super::program::{self, Bind, Last};
use super::{
    At, Fault, FaultAt, ProgramStdio, Report, StepError, become_root, mounts, out_of_the_way, own_keyring,
    own_terminal, take_stdio,
};
use crate::channel::Channel;
use crate::container::start_error;
use crate::limits::USERS_BYTES_MAX;
use crate::oci::hooks;
use crate::plan::{Bundle, Confinement, Keyring, Label, MountBarrier};
use crate::spec::{NewPrivileges, Program};
use crate::{seccomp, sys};

/// Ask for a descriptor on which calls are answered.
const NEW_LISTENER: u64 = 8;

pub(super) fn create(
    channel: &Channel,
    mut plan: Bundle,
    filter: &[u8],
    mut fds: Vec<OwnedFd>,
) -> Result<(), StepError> {
    let protocol = || StepError::new("find the received descriptors", io::Error::from_raw_os_error(libc::EPROTO));
    let stdio = take_stdio(plan.stdio, &mut fds);
    if fds.len() < plan.kept + plan.joined.len() + 1 + usize::from(plan.confinement.listener.is_some()) {
        return Err(protocol());
    }
    let kept = fds.drain(..plan.kept).collect();
    let spaces: Vec<OwnedFd> = fds.drain(..plan.joined.len()).collect();
    let gate = UnixListener::from(fds.remove(0));
    let listener = plan.confinement.listener.as_ref().map(|_| UnixStream::from(fds.remove(0)));
    if plan.keyring == Keyring::Own {
        own_keyring()?;
    }
    enter(channel, &plan, &spaces)?;
    drop(spaces);

    let mut work = mounts::Work::with(fds, channel);
    work.execute(&plan.steps)?;
    if plan.mount_barrier == MountBarrier::Hooks {
        channel.send(&Report::Mounted, &[], &[]).at(|| String::from("report"))?;
        channel.await_byte().at(|| String::from("wait for the hooks"))?;
    }
    hooks::run("createContainer", &plan.create_container, &plan.state).map_err(in_words)?;
    // Its place is on the host's procfs, which is left behind in a moment.
    let label = plan.confinement.label.take().map(|label| open_label(&label).map(|file| (file, label.text)));
    let label = label.transpose().at(|| String::from("open the program's label"))?;
    work.execute(&plan.last_steps)?;
    let terminal = work.terminal.take();
    drop(work);

    let (stdio, master) = match (stdio, terminal) {
        (Some(fds), _) => (ProgramStdio::Fds(fds), None),
        (None, Some((master, peer))) => {
            own_terminal(&peer, &plan.program)?;
            (ProgramStdio::Terminal(peer), Some(master))
        }
        (None, None) => return Err(protocol()),
    };
    add_home(&mut plan.program);
    wait_and_run(channel, &plan, gate, (stdio, master, kept), (filter, label, listener))
}

/// Wait with no more privileges than the program has: others may join the container before it is started.
fn wait_and_run(
    channel: &Channel,
    plan: &Bundle,
    gate: UnixListener,
    (stdio, master, kept): (ProgramStdio, Option<OwnedFd>, Vec<OwnedFd>),
    (filter, label, listener): (&[u8], Option<(File, String)>, Option<UnixStream>),
) -> Result<(), StepError> {
    let apart = |fd: BorrowedFd<'_>| out_of_the_way(fd, plan.kept).at(|| String::from("save the start state"));
    let channel = Channel::new(apart(channel.stream().as_fd())?.into());
    let gate = UnixListener::from(apart(gate.as_fd())?);
    let starter = OnceCell::new();
    let wait = || {
        let failed = program::fault(FaultAt::Descriptors);
        let sent: Vec<_> = master.iter().map(AsFd::as_fd).collect();
        channel.send(&Report::Ready, &[], &sent).map_err(&failed)?;
        drop(master);
        // The runtime exits here; later errors go to the client that starts the container.
        let (stream, _) = gate.accept().map_err(&failed)?;
        drop(gate);
        let mut stream = starter.get_or_init(|| stream);
        if let Err(error) = hooks::run("startContainer", &plan.start_container, &plan.state) {
            stream.write_all(os::text::chain(&error).as_bytes()).ok();
            sys::exit_now(1);
        }
        Ok(())
    };
    let appear = (PidVisibility::Hidden, Box::new(wait) as Bind<'_>);
    let fault = run(
        &plan.program,
        stdio,
        kept,
        Restrictions { filter, confinement: &plan.confinement, label, listener, appear },
    );
    match starter.get() {
        None => channel.send(&Report::NotStarted(fault), &[], &[]).ok(),
        Some(mut starter) => {
            let name = plan.program.args.first().cloned().unwrap_or_default();
            let why = os::text::chain(&start_error(fault, name, plan.program.cwd.clone()));
            starter.write_all(why.as_bytes()).ok()
        }
    };
    sys::exit_now(1)
}

fn in_words(error: hooks::HookError) -> StepError {
    StepError::new(os::text::chain(&error), io::Error::from_raw_os_error(libc::ECANCELED))
}

/// Join the existing namespaces, the user namespace first, then create those that it must own.
fn enter(channel: &Channel, plan: &Bundle, spaces: &[OwnedFd]) -> Result<(), StepError> {
    for (flag, space) in plan.joined.iter().zip(spaces) {
        let flag = i32::try_from(*flag).unwrap_or_default();
        setns(space, CloneFlags::from_bits_retain(flag)).at(|| format!("join a namespace of kind {flag:#x}"))?;
        if flag == libc::CLONE_NEWUSER {
            become_root()?;
        }
    }
    let late = i32::try_from(plan.late_spaces).unwrap_or_default();
    if late == 0 {
        return Ok(());
    }
    unshare(CloneFlags::from_bits_retain(late)).at(|| String::from("create namespaces"))?;
    if late & libc::CLONE_NEWPID == 0 {
        return Ok(());
    }
    match sys::fork().at(|| String::from("fork"))? {
        // Both would speak through the same channel.
        0 => channel.await_byte().at(|| String::from("wait until it is known")),
        child => {
            channel.send(&Report::Moved(child), &[], &[]).ok();
            sys::exit_now(0)
        }
    }
}

pub(super) fn open_label(label: &Label) -> io::Result<File> {
    fs::OpenOptions::new().write(true).open(&label.file)
}

/// The restrictions to apply before the program starts.
pub(super) struct Restrictions<'a> {
    pub(super) filter: &'a [u8],
    pub(super) confinement: &'a Confinement,
    pub(super) label: Option<(File, String)>,
    pub(super) listener: Option<UnixStream>,
    /// The step to run once privileges are dropped, and whether container processes can see this process after it.
    pub(super) appear: (PidVisibility, Bind<'a>),
}

/// Whether other processes in the container can see this process before it execs the program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PidVisibility {
    Hidden,
    Visible,
}

/// Apply the restrictions and exec the program. Returns only on failure.
///
/// The filter is installed last, so that it restricts no step of ours except exec. With `no_new_privs` that needs no
/// capability; without it, one capability is kept until then. Processes that can see this one might steal that
/// capability (ptrace(2)), so in that case the filter is installed before this process becomes visible, and must allow
/// clone, setsid and the ioctl that acquires a terminal.
pub(super) fn run(program: &Program, stdio: ProgramStdio, kept: Vec<OwnedFd>, restrictions: Restrictions<'_>) -> Fault {
    let Restrictions { filter, confinement, label, listener, appear: (visibility, appear) } = restrictions;
    let apart = |fd: OwnedFd| out_of_the_way(fd, kept.len()).map_err(program::fault(FaultAt::Descriptors));
    let label = label.map(|(file, text)| apart(file.into()).map(|file| (File::from(file), text))).transpose();
    let listener = listener.map(|socket| apart(socket.into()).map(UnixStream::from)).transpose();
    let (label, listener) = match (label, listener) {
        (Ok(label), Ok(listener)) => (label, listener),
        (Err(fault), _) | (_, Err(fault)) => return fault,
    };
    let denied = program.new_privileges == NewPrivileges::Denied;
    if denied && let Err(errno) = nix::sys::prctl::set_no_new_privs() {
        return Fault::new(FaultAt::Capabilities, errno as i32);
    }
    let spare = (!denied && !filter.is_empty()).then_some(Capability::CAP_SYS_ADMIN);
    let install = move || install(filter, confinement, listener.as_ref());
    let (mut early, mut late) = (None, Some(install));
    if spare.is_some() && visibility == PidVisibility::Visible {
        early = late.take();
    }
    let appear = move || {
        if let Some(install) = early {
            install()?;
            program::take_capabilities(program, None)?;
        }
        appear()
    };
    let bind = move || {
        if let Some(personality) = confinement.personality {
            let persona = Persona::from_bits_retain(i32::try_from(personality).unwrap_or_default());
            personality::set(persona).map_err(|errno| program::fault(FaultAt::Session)(errno.into()))?;
        }
        if let Some((mut file, text)) = label {
            file.write_all(text.as_bytes()).map_err(program::fault(FaultAt::Capabilities))?;
        }
        late.map_or(Ok(()), |install| install())
    };
    program::become_program(
        program,
        stdio,
        Last { kept, spare, appear: Some(Box::new(appear)), bind: Some(Box::new(bind)) },
    )
}

fn install(filter: &[u8], confinement: &Confinement, listener: Option<&UnixStream>) -> Result<(), Fault> {
    if filter.is_empty() {
        return Ok(());
    }
    let fault = program::fault(FaultAt::Filter);
    let wanted = if listener.is_some() { NEW_LISTENER } else { 0 };
    let answer = sys::seccomp_install(&seccomp::decode(filter), confinement.filter_flags | wanted).map_err(&fault)?;
    if let (Some(socket), Some(text)) = (listener, &confinement.listener) {
        let notices = sys::adopt(i32::try_from(answer).unwrap_or(-1));
        let (numbers, parts) = ([notices.as_raw_fd()], [IoSlice::new(text.as_bytes())]);
        let rights = [ControlMessage::ScmRights(&numbers)];
        sendmsg::<()>(socket.as_raw_fd(), &parts, &rights, MsgFlags::MSG_NOSIGNAL, None)
            .map_err(|errno| fault(errno.into()))?;
    }
    Ok(())
}

/// `HOME`, which shells need, from the container's own list of users.
pub(super) fn add_home(program: &mut Program) {
    if program.env.iter().any(|pair| pair.starts_with("HOME=")) {
        return;
    }
    let users = users().unwrap_or_default();
    let uid = program.user.uid.to_string();
    let home = users.lines().find_map(|line| {
        let fields: Vec<&str> = line.split(':').collect();
        (fields.get(2) == Some(&uid.as_str())).then(|| fields.get(5).copied()).flatten()
    });
    program.env.push(format!("HOME={}", home.filter(|home| !home.is_empty()).unwrap_or("/")));
}

/// The image's own file, which may be anything: a pipe that never ends, too.
fn users() -> io::Result<String> {
    let file = fs::OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open("/etc/passwd")?;
    let mut text = String::new();
    if file.metadata()?.is_file() {
        file.take(USERS_BYTES_MAX).read_to_string(&mut text)?;
    }
    Ok(text)
}

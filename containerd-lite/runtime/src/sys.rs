//! System calls that nix lacks, each behind a safe function. The only unsafe code of this crate.

use std::ffi::{CStr, CString};
use std::io;
use std::mem;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::ptr;

use nix::sys::signal::{SigSet, SigmaskHow, Signal};

/// libc's constants of these names are `c_int` and overflow to 0.
const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;
const CLONE_CLEAR_SIGHAND: u64 = 0x1_0000_0000;

const OPEN_TREE_CLONE: libc::c_uint = 1;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_uint = 0x4;
const MOVE_MOUNT_T_EMPTY_PATH: libc::c_uint = 0x40;
const FSOPEN_CLOEXEC: libc::c_uint = 1;
const FSMOUNT_CLOEXEC: libc::c_uint = 1;
const FSCONFIG_SET_FLAG: libc::c_uint = 0;
const FSCONFIG_SET_STRING: libc::c_uint = 1;
const FSCONFIG_SET_FD: libc::c_uint = 5;
const FSCONFIG_CMD_CREATE: libc::c_uint = 6;

pub(crate) const MOUNT_ATTR_RDONLY: u64 = 0x1;
pub(crate) const MOUNT_ATTR_NOSUID: u64 = 0x2;
pub(crate) const MOUNT_ATTR_NODEV: u64 = 0x4;
pub(crate) const MOUNT_ATTR_NOEXEC: u64 = 0x8;
/// The three bits that choose how access times are kept; 0 is `relatime`.
pub(crate) const MOUNT_ATTR_ATIME: u64 = 0x70;
pub(crate) const MOUNT_ATTR_NOATIME: u64 = 0x10;
pub(crate) const MOUNT_ATTR_STRICTATIME: u64 = 0x20;
pub(crate) const MOUNT_ATTR_NODIRATIME: u64 = 0x80;
pub(crate) const MOUNT_ATTR_NOSYMFOLLOW: u64 = 0x20_0000;
const MOUNT_ATTR_IDMAP: u64 = 0x0010_0000;

/// Missing from libc's constants and nix's flags.
pub(crate) const CLONE_NEWTIME: libc::c_int = 0x80;

/// Where the init stage finds its channel.
pub(crate) const CHANNEL_FD: RawFd = 3;
/// Descriptors used between clone and exec are moved up here, out of the way of 0 to 3.
const HIGH_FD: libc::c_int = 100;
/// Exit code of a child that could not become the init stage.
const NOT_EXECUTED: libc::c_int = 127;

fn check(result: libc::c_long) -> io::Result<libc::c_long> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn check_int(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn owned(result: libc::c_long) -> io::Result<OwnedFd> {
    let fd = RawFd::try_from(check(result)?).map_err(io::Error::other)?;
    // SAFETY: the kernel has just returned this descriptor to us and nobody else knows it.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Take over a descriptor number that recvmsg delivered or that the launcher placed for us.
pub(crate) fn adopt(fd: RawFd) -> OwnedFd {
    // SAFETY: callers name a descriptor that they were handed once and that nothing else owns.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

fn move_high(fd: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    move_above(fd, HIGH_FD)
}

/// Another descriptor of the same file, numbered `lowest` or higher.
pub(crate) fn move_above(fd: BorrowedFd<'_>, lowest: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: duplicates a valid descriptor; no memory is passed.
    owned(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_DUPFD_CLOEXEC, lowest) }.into())
}

/// A copy of a descriptor that the caller of this program left open under a number.
pub(crate) fn inherited(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: duplicates a number, or fails when nothing is open under it; no memory is passed.
    owned(unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, HIGH_FD) }.into())
}

/// Duplicate a descriptor to exactly this number, which survives exec. Any descriptor with that number is closed, so
/// this is only for a process that is about to exec.
pub(crate) fn place(fd: BorrowedFd<'_>, number: RawFd) -> io::Result<()> {
    // SAFETY: the caller owns every descriptor of this process and uses none of them any more.
    check_int(unsafe { libc::dup2(fd.as_raw_fd(), number) }).map(drop)
}

/// The inputs for starting the init stage.
pub(crate) struct Launch<'a> {
    pub(crate) namespaces: u64,
    pub(crate) cgroup: Option<BorrowedFd<'a>>,
    pub(crate) v1: Option<SelfMove<'a>>,
    pub(crate) binary: BorrowedFd<'a>,
    pub(crate) null: BorrowedFd<'a>,
    pub(crate) channel: BorrowedFd<'a>,
    /// Wait for one byte on the channel, then become id 0 of the new user namespace.
    pub(crate) new_user: NewUser,
}

/// How a child moves itself into cgroup v1 groups. Moving another process waits for every CPU, 5 to 20 ms. A thread that moves itself
/// does not wait.
#[derive(Clone, Copy)]
pub(crate) struct SelfMove<'a> {
    /// The `tasks` file of each group.
    pub(crate) tasks: &'a [OwnedFd],
    /// Receives one byte: the error number, or 0.
    pub(crate) result: BorrowedFd<'a>,
}

impl SelfMove<'_> {
    /// Makes only system calls, so it is safe between clone and exec.
    fn run(self) -> bool {
        let error = self.tasks.iter().find_map(|tasks| nix::unistd::write(tasks, b"0").err());
        nix::unistd::write(self.result, &[error.map_or(0, |errno| errno as u8)]).is_ok() && error.is_none()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewUser {
    Await,
    Keep,
}

/// Clone a child into new namespaces that executes `binary` at once. Between clone and exec it makes plain system
/// calls only, so the caller may have threads.
pub(crate) fn launch(launch: &Launch<'_>, argv: &[CString]) -> io::Result<(i32, OwnedFd)> {
    let binary = move_high(launch.binary)?;
    let null = move_high(launch.null)?;
    let channel = move_high(launch.channel)?;
    let mut pointers: Vec<*const libc::c_char> = argv.iter().map(|word| word.as_ptr()).collect();
    pointers.push(ptr::null());
    let environment: [*const libc::c_char; 1] = [ptr::null()];
    let mut pidfd: libc::c_int = -1;
    // SAFETY: clone_args is plain numbers, for which zero is valid.
    let mut args: libc::clone_args = unsafe { mem::zeroed() };
    args.flags = launch.namespaces | u64::from(libc::CLONE_PIDFD.cast_unsigned()) | CLONE_CLEAR_SIGHAND;
    args.pidfd = (&raw mut pidfd).addr() as u64;
    args.exit_signal = libc::SIGCHLD.cast_unsigned().into();
    if let Some(group) = launch.cgroup {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = group.as_raw_fd().cast_unsigned().into();
    }
    // SAFETY: without CLONE_VM this is a fork: the child has its own copy of all memory. It calls only functions
    // that make system calls and touch no lock or allocator of libc.
    let pid = unsafe { libc::syscall(libc::SYS_clone3, &raw mut args, mem::size_of::<libc::clone_args>()) };
    if pid == 0 {
        if launch.v1.is_some_and(|entry| !entry.run()) {
            exit_now(NOT_EXECUTED);
        }
        let numbers = [binary.as_raw_fd(), null.as_raw_fd(), channel.as_raw_fd()];
        // SAFETY: the arrays outlive the call, end with null, and point to strings that end with NUL.
        unsafe { become_stage(numbers, launch.new_user, pointers.as_ptr(), environment.as_ptr()) };
    }
    let pid = i32::try_from(check(pid)?).map_err(io::Error::other)?;
    // SAFETY: the kernel has just stored this descriptor for us.
    Ok((pid, unsafe { OwnedFd::from_raw_fd(pidfd) }))
}

/// The child's side of [`launch`].
///
/// # Safety
/// `argv` and `envp` are null-terminated arrays of C strings; runs in a fresh child only.
unsafe fn become_stage(
    [binary, null, channel]: [RawFd; 3],
    new_user: NewUser,
    argv: *const *const libc::c_char,
    envp: *const *const libc::c_char,
) -> ! {
    // SAFETY: plain system calls on valid descriptors and on the arrays that the caller vouches for. Ids are set by
    // syscall number because libc's own wrappers talk to other threads, which a child of clone does not have.
    unsafe {
        let mut byte = 0u8;
        let mut ok = true;
        if new_user == NewUser::Await {
            ok = libc::read(channel, (&raw mut byte).cast(), 1) == 1;
            // Denied where the owner is not root: then there is nothing to gain by it either.
            libc::syscall(libc::SYS_setgroups, 0, ptr::null::<libc::gid_t>());
            ok = ok
                && libc::syscall(libc::SYS_setresgid, 0, 0, 0) == 0
                && libc::syscall(libc::SYS_setresuid, 0, 0, 0) == 0;
        }
        ok = ok
            && libc::dup2(null, 0) == 0
            && libc::dup2(null, 1) == 1
            && libc::dup2(null, 2) == 2
            && libc::dup2(channel, CHANNEL_FD) == CHANNEL_FD
            && libc::syscall(libc::SYS_close_range, CHANNEL_FD + 1, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) == 0;
        if ok {
            libc::syscall(libc::SYS_execveat, binary, c"".as_ptr(), argv, envp, libc::AT_EMPTY_PATH);
        }
        libc::_exit(NOT_EXECUTED)
    }
}

/// Fork a process that has one thread, as the init stage has, and who calls [`crate::apart`].
pub(crate) fn fork() -> io::Result<i32> {
    // SAFETY: the callers have one thread, so the child finds no lock taken.
    check_int(unsafe { libc::fork() })
}

/// Start a copy of this process as its sibling, in the pid namespace that setns(2) chose for children: its pid and pidfd,
/// or None in the copy.
pub(crate) fn fork_beside() -> io::Result<Option<(i32, OwnedFd)>> {
    let mut pidfd: libc::c_int = -1;
    let flags = libc::CLONE_PARENT | libc::CLONE_PIDFD | libc::SIGCHLD;
    let none = ptr::null::<libc::c_void>();
    // SAFETY: without CLONE_VM this is a fork, and the integer outlives the call. Only the init stage calls it, which has one
    // thread and never asks libc who that is. Not clone3, which a filter that is in force already may not know.
    let pid = unsafe { libc::syscall(libc::SYS_clone, flags, none, &raw mut pidfd, none, none) };
    if check(pid)? == 0 {
        return Ok(None);
    }
    Ok(Some((i32::try_from(pid).map_err(io::Error::other)?, adopt(pidfd))))
}

/// End without destructors or exit hooks.
pub(crate) fn exit_now(code: i32) -> ! {
    // SAFETY: ends the process; touches nothing.
    unsafe { libc::_exit(code) }
}

pub(crate) fn pidfd_open(pid: i32) -> io::Result<OwnedFd> {
    // SAFETY: passes numbers only.
    owned(unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) })
}

pub(crate) fn pidfd_signal(pidfd: BorrowedFd<'_>, signal: i32) -> io::Result<()> {
    let none = ptr::null::<libc::siginfo_t>();
    // SAFETY: a null siginfo is allowed and means the same as for kill(2).
    check(unsafe { libc::syscall(libc::SYS_pidfd_send_signal, pidfd.as_raw_fd(), signal, none, 0) }).map(drop)
}

pub(crate) fn fsopen(kind: &CStr) -> io::Result<OwnedFd> {
    // SAFETY: the string ends with NUL and outlives the call.
    owned(unsafe { libc::syscall(libc::SYS_fsopen, kind.as_ptr(), FSOPEN_CLOEXEC) })
}

pub(crate) fn fsconfig_flag(context: BorrowedFd<'_>, key: &CStr) -> io::Result<()> {
    let none = ptr::null::<libc::c_char>();
    // SAFETY: the string ends with NUL and outlives the call; a flag has no value.
    let result =
        unsafe { libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), FSCONFIG_SET_FLAG, key.as_ptr(), none, 0) };
    check(result).map(drop)
}

pub(crate) fn fsconfig_string(context: BorrowedFd<'_>, key: &CStr, value: &CStr) -> io::Result<()> {
    // SAFETY: both strings end with NUL and outlive the call.
    let result = unsafe {
        libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), FSCONFIG_SET_STRING, key.as_ptr(), value.as_ptr(), 0)
    };
    check(result).map(drop)
}

pub(crate) fn fsconfig_fd(context: BorrowedFd<'_>, key: &CStr, value: BorrowedFd<'_>) -> io::Result<()> {
    let none = ptr::null::<libc::c_char>();
    // SAFETY: the string ends with NUL and outlives the call; the descriptor is passed as a number.
    let result = unsafe {
        libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), FSCONFIG_SET_FD, key.as_ptr(), none, value.as_raw_fd())
    };
    check(result).map(drop)
}

/// Create the superblock and mount it, attached nowhere.
pub(crate) fn fsmount(context: BorrowedFd<'_>, attributes: u64) -> io::Result<OwnedFd> {
    let none = ptr::null::<libc::c_char>();
    // SAFETY: the create command takes neither key nor value.
    let made = unsafe { libc::syscall(libc::SYS_fsconfig, context.as_raw_fd(), FSCONFIG_CMD_CREATE, none, none, 0) };
    check(made)?;
    // SAFETY: passes numbers only.
    owned(unsafe { libc::syscall(libc::SYS_fsmount, context.as_raw_fd(), FSMOUNT_CLOEXEC, attributes) })
}

/// A detached copy of the mount at `dir`/`path`; an empty path is `dir` itself.
pub(crate) fn open_tree(dir: BorrowedFd<'_>, path: &CStr, recursion: Recursion) -> io::Result<OwnedFd> {
    let mut flags = OPEN_TREE_CLONE | libc::O_CLOEXEC.cast_unsigned() | libc::AT_EMPTY_PATH.cast_unsigned();
    if recursion == Recursion::Tree {
        flags |= libc::AT_RECURSIVE.cast_unsigned();
    }
    // SAFETY: the string ends with NUL and outlives the call.
    owned(unsafe { libc::syscall(libc::SYS_open_tree, dir.as_raw_fd(), path.as_ptr(), flags) })
}

/// Whether mounts below a mount are meant too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recursion {
    One,
    Tree,
}

/// Attach a detached mount on the file or directory `target`.
pub(crate) fn move_mount(mount: BorrowedFd<'_>, target: BorrowedFd<'_>) -> io::Result<()> {
    let flags = MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH;
    let (from, to, empty) = (mount.as_raw_fd(), target.as_raw_fd(), c"".as_ptr());
    // SAFETY: both paths are the empty C string.
    check(unsafe { libc::syscall(libc::SYS_move_mount, from, empty, to, empty, flags) }).map(drop)
}

/// Add restrictions to a mount.
pub(crate) fn mount_restrict(mount: BorrowedFd<'_>, attributes: u64, recursion: Recursion) -> io::Result<()> {
    mount_setattr(mount, (attributes, 0), 0, None, recursion)
}

/// Set and clear attributes of a mount. Clearing needs privileges in the namespace that set them.
pub(crate) fn mount_change(mount: BorrowedFd<'_>, set: u64, clear: u64, recursion: Recursion) -> io::Result<()> {
    mount_setattr(mount, (set, clear), 0, None, recursion)
}

/// Say how mounts and unmounts spread: one of `MS_PRIVATE` and its kin.
pub(crate) fn mount_propagate(mount: BorrowedFd<'_>, propagation: u64, recursion: Recursion) -> io::Result<()> {
    mount_setattr(mount, (0, 0), propagation, None, recursion)
}

/// Make a mount and all below it private: nothing propagates in or out.
pub(crate) fn mount_private(mount: BorrowedFd<'_>) -> io::Result<()> {
    mount_propagate(mount, libc::MS_PRIVATE, Recursion::Tree)
}

/// Show the files of a detached mount under the ids of a user namespace.
pub(crate) fn mount_idmap(mount: BorrowedFd<'_>, user: BorrowedFd<'_>, recursion: Recursion) -> io::Result<()> {
    mount_setattr(mount, (MOUNT_ATTR_IDMAP, 0), 0, Some(user), recursion)
}

fn mount_setattr(
    mount: BorrowedFd<'_>,
    (set, clear): (u64, u64),
    propagation: u64,
    user: Option<BorrowedFd<'_>>,
    recursion: Recursion,
) -> io::Result<()> {
    let attributes = libc::mount_attr {
        attr_set: set,
        attr_clr: clear,
        propagation,
        userns_fd: user.map_or(0, |fd| u64::from(fd.as_raw_fd().cast_unsigned())),
    };
    let flags = match recursion {
        Recursion::One => libc::AT_EMPTY_PATH,
        Recursion::Tree => libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
    };
    // SAFETY: the structure outlives the call and its size is given.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            flags,
            &raw const attributes,
            mem::size_of::<libc::mount_attr>(),
        )
    };
    check(result).map(drop)
}

/// `pivot_root(".", ".")`: the old root ends up below the new one, ready to be detached.
pub(crate) fn pivot_root_here() -> io::Result<()> {
    // SAFETY: both paths are C strings.
    check(unsafe { libc::syscall(libc::SYS_pivot_root, c".".as_ptr(), c".".as_ptr()) }).map(drop)
}

/// Mark every descriptor from `first` on to close at exec.
pub(crate) fn close_on_exec_from(first: RawFd) -> io::Result<()> {
    // SAFETY: passes numbers only.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    check(result).map(drop)
}

/// Set a limit of another process; see `Errors` of prlimit(2).
pub(crate) fn prlimit(pid: i32, resource: libc::__rlimit_resource_t, soft: u64, hard: u64) -> io::Result<()> {
    let limit = libc::rlimit { rlim_cur: soft, rlim_max: hard };
    // SAFETY: the structure outlives the call; the old value is not asked for.
    check_int(unsafe { libc::prlimit(pid, resource, &raw const limit, ptr::null_mut()) }).map(drop)
}

/// Unlock a new pseudo terminal and open its other end without any path.
pub(crate) fn pty_peer(master: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let unlocked: libc::c_int = 0;
    // SAFETY: TIOCSPTLCK reads one int.
    check_int(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &raw const unlocked) })?;
    let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
    // SAFETY: TIOCGPTPEER takes open flags as a number and returns a descriptor.
    owned(unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags) }.into())
}

/// Make a terminal the controlling one of this session.
pub(crate) fn take_terminal(terminal: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: TIOCSCTTY takes a number.
    check_int(unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSCTTY, 0) }).map(drop)
}

/// Set the size of a terminal; the foreground group gets SIGWINCH.
pub(crate) fn set_window_size(terminal: BorrowedFd<'_>, rows: u16, columns: u16) -> io::Result<()> {
    let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCSWINSZ reads one winsize.
    check_int(unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) }).map(drop)
}

/// Rows and columns of a terminal.
pub(crate) fn window_size(terminal: BorrowedFd<'_>) -> io::Result<(u16, u16)> {
    let mut size = libc::winsize { ws_row: 0, ws_col: 0, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: TIOCGWINSZ writes one winsize.
    check_int(unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCGWINSZ, &raw mut size) })?;
    Ok((size.ws_row, size.ws_col))
}

/// Bring up the loopback interface of this network namespace.
pub(crate) fn loopback_up() -> io::Result<()> {
    // SAFETY: passes numbers only.
    let socket = owned(unsafe { libc::socket(libc::AF_INET, libc::SOCK_DGRAM | libc::SOCK_CLOEXEC, 0) }.into())?;
    // SAFETY: ifreq is plain numbers, for which zero is valid.
    let mut request: libc::ifreq = unsafe { mem::zeroed() };
    request.ifr_name[0] = libc::c_char::from_ne_bytes(*b"l");
    request.ifr_name[1] = libc::c_char::from_ne_bytes(*b"o");
    request.ifr_ifru.ifru_flags = 1; // IFF_UP
    // SAFETY: SIOCSIFFLAGS reads one ifreq.
    check_int(unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw const request) }).map(drop)
}

/// Install a seccomp filter for this thread and its descendants, with `SECCOMP_FILTER_FLAG_*`. Returns the listener if
/// one was requested, and otherwise 0.
pub(crate) fn seccomp_install(program: &[libc::sock_filter], flags: u64) -> io::Result<libc::c_long> {
    let len = libc::c_ushort::try_from(program.len()).map_err(io::Error::other)?;
    let filter = libc::sock_fprog { len, filter: program.as_ptr().cast_mut() };
    // SAFETY: the filter outlives the call, its length is given, and the kernel only reads it.
    check(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const filter) })
}

/// Leave the session keyring for a new one without a name (keyctl(2)).
pub(crate) fn new_session_keyring() -> io::Result<()> {
    const JOIN_SESSION_KEYRING: libc::c_int = 1;
    let none = ptr::null::<libc::c_char>();
    // SAFETY: no memory of ours is read: there is no name.
    check(unsafe { libc::syscall(libc::SYS_keyctl, JOIN_SESSION_KEYRING, none) }).map(drop)
}

/// Have a program decide which devices the processes of a v2 group open (bpf(2)).
pub(crate) fn restrict_devices(group: BorrowedFd<'_>, code: &[u64]) -> io::Result<()> {
    const PROG_LOAD: libc::c_int = 5;
    const PROG_ATTACH: libc::c_int = 8;
    const CGROUP_DEVICE: u32 = 15;
    const ATTACH_DEVICE: u32 = 6;
    const ALLOW_MULTI: u32 = 2;
    /// The first fields of `union bpf_attr` for loading.
    #[repr(C)]
    struct Load {
        kind: u32,
        count: u32,
        code: u64,
        licence: u64,
        log: [u32; 2],
        log_buffer: u64,
        version: u32,
        flags: u32,
    }
    let load = Load {
        kind: CGROUP_DEVICE,
        count: u32::try_from(code.len()).map_err(io::Error::other)?,
        code: code.as_ptr().addr() as u64,
        licence: c"Apache-2.0".as_ptr().addr() as u64,
        log: [0; 2],
        log_buffer: 0,
        version: 0,
        flags: 0,
    };
    // SAFETY: the structure, the code and the string outlive the call, and their sizes are given.
    let program = owned(unsafe { libc::syscall(libc::SYS_bpf, PROG_LOAD, &raw const load, mem::size_of::<Load>()) })?;
    let attach: [u32; 4] =
        [group.as_raw_fd().cast_unsigned(), program.as_raw_fd().cast_unsigned(), ATTACH_DEVICE, ALLOW_MULTI];
    // SAFETY: four numbers that outlive the call.
    check(unsafe { libc::syscall(libc::SYS_bpf, PROG_ATTACH, &raw const attach, mem::size_of_val(&attach)) }).map(drop)
}

/// Set the NIS domain name of this UTS namespace.
pub(crate) fn set_domainname(name: &str) -> io::Result<()> {
    // SAFETY: the length is given.
    check_int(unsafe { libc::setdomainname(name.as_ptr().cast(), name.len()) }).map(drop)
}

/// Block every signal, for a thread that takes them from a signalfd.
pub(crate) fn block_signals() -> nix::Result<()> {
    nix::sys::signal::sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::all()), None)
}

/// Let every signal through and give each its default action, as a fresh program expects.
pub(crate) fn reset_signals() -> nix::Result<()> {
    for signal in Signal::iterator().filter(|signal| !matches!(signal, Signal::SIGKILL | Signal::SIGSTOP)) {
        // SAFETY: installs no handler. Rust's runtime ignores SIGPIPE, which a program must not inherit.
        unsafe { nix::sys::signal::signal(signal, nix::sys::signal::SigHandler::SigDfl) }?;
    }
    nix::sys::signal::sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)
}

/// Send any signal number, real-time ones too.
pub(crate) fn kill(pid: i32, signal: i32) -> io::Result<()> {
    // SAFETY: passes numbers only.
    check_int(unsafe { libc::kill(pid, signal) }).map(drop)
}

/// Upper bound on the stack that earlier calls may have used; far less than the gap to any other mapping.
pub(crate) const STACK_USED_MAX: usize = 512 << 10;

/// Bytes of stack below the calling frame that may still be in use.
const STACK_KEPT: usize = 8 << 10;

/// Return the allocator's free memory to the kernel.
pub fn give_heap_back() {
    // SAFETY: only returns free memory.
    unsafe { libc::malloc_trim(0) };
}

/// Fix the sizes above which the allocator returns memory at once. glibc otherwise raises them to those of the largest block that
/// was ever freed, and each thread's arena then keeps that much. Also allow one arena for each core instead of eight, since each
/// has free memory of its own. Call this before threads start.
pub fn limit_free_heap() {
    const BYTES: libc::c_int = 512 << 10;
    let cores = std::thread::available_parallelism().ok().and_then(|cores| cores.get().try_into().ok());
    // SAFETY: these only set parameters of the allocator.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, cores.unwrap_or(0).max(2));
        libc::mallopt(libc::M_MMAP_THRESHOLD, BYTES);
        libc::mallopt(libc::M_TRIM_THRESHOLD, BYTES);
    }
}

/// Return free heap memory and the unused stack to the kernel. For single-threaded processes that stay mostly idle for
/// a job's lifetime.
pub fn give_memory_back() {
    give_heap_back();
    let here = 0_u8;
    let end = (&raw const here as usize - STACK_KEPT) & !0xfff;
    // SAFETY: empties pages below the frames in use, which hold nothing; the kernel keeps that range free of other
    // mappings. Whoever calls deeper finds zeros there, and expects nothing.
    unsafe {
        libc::madvise(std::ptr::with_exposed_provenance_mut(end - STACK_USED_MAX), STACK_USED_MAX, libc::MADV_DONTNEED);
    }
}

/// Wait for the child of a pidfd: its code, or its signal. None while it runs.
pub(crate) fn wait_pidfd(pidfd: BorrowedFd<'_>, flags: libc::c_int) -> io::Result<Option<Ended>> {
    // SAFETY: siginfo_t is plain numbers, for which zero is valid.
    let mut found: libc::siginfo_t = unsafe { mem::zeroed() };
    let id = pidfd.as_raw_fd().cast_unsigned();
    loop {
        // SAFETY: the structure outlives the call.
        let result = unsafe { libc::waitid(libc::P_PIDFD, id, &raw mut found, libc::WEXITED | flags) };
        match check_int(result) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
            Ok(_) => break,
        }
    }
    // SAFETY: waitid filled the fields of a child's end, or left them zero.
    let (pid, status) = unsafe { (found.si_pid(), found.si_status()) };
    if pid == 0 {
        return Ok(None);
    }
    Ok(Some(if found.si_code == libc::CLD_EXITED { Ended::Code(status) } else { Ended::Signal(status) }))
}

/// How a child ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    Code(i32),
    Signal(i32),
}

/// Decode a wait status.
pub(crate) fn ended(status: i32) -> Ended {
    if libc::WIFEXITED(status) { Ended::Code(libc::WEXITSTATUS(status)) } else { Ended::Signal(libc::WTERMSIG(status)) }
}

/// File type and device number behind a descriptor.
pub(crate) fn device_of(fd: impl AsFd) -> io::Result<(libc::mode_t, libc::dev_t)> {
    let stat = nix::sys::stat::fstat(fd)?;
    Ok((stat.st_mode & libc::S_IFMT, stat.st_rdev))
}

/// The hard limit in force for a process.
pub(crate) fn hard_limit(pid: i32, resource: libc::__rlimit_resource_t) -> Option<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the structure outlives the call; no new value is given.
    check_int(unsafe { libc::prlimit(pid, resource, ptr::null(), &raw mut limit) }).ok()?;
    Some(limit.rlim_max)
}

/// Mark a directory as opaque, so that overlayfs hides the lower layers' contents of it.
///
/// # Errors
/// The OS error.
pub fn hide_lower(dir: BorrowedFd<'_>) -> io::Result<()> {
    let (name, value) = (c"trusted.overlay.opaque", b"y");
    // SAFETY: the name ends with a zero byte, the value is as long as is said, and the kernel keeps neither.
    let set = unsafe { libc::fsetxattr(dir.as_raw_fd(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0) };
    check_int(set).map(drop)
}

//! The shared memory, the clock, and the functions that replace the C library's in the server.
//!
//! Those make system calls by number. Looking up the C library's own functions would allocate memory, and the server's allocator calls
//! them while it starts.
#![cfg_attr(not(preload), expect(dead_code, reason = "only the server calls the replacements"))]

use core::ffi::{c_char, c_int, c_long, c_void};
use core::ops::Deref;
use core::ptr::{self, NonNull};
use core::sync::atomic::{AtomicBool, AtomicPtr, Ordering};

use crate::{HAS_LOADED, HAS_READ, HAS_WRITTEN, NOT_PRIMARY, PAGE_VARIABLE, PLACEHOLDER, Page, Verdict};

#[cfg(target_arch = "x86_64")]
mod number {
    pub(super) const READ: i64 = 0;
    pub(super) const WRITE: i64 = 1;
    pub(super) const WRITEV: i64 = 20;
    pub(super) const BIND: i64 = 49;
    pub(super) const EPOLL_PWAIT: i64 = 281;
    pub(super) const ACCEPT4: i64 = 288;
}

#[cfg(target_arch = "aarch64")]
mod number {
    pub(super) const READ: i64 = 63;
    pub(super) const WRITE: i64 = 64;
    pub(super) const WRITEV: i64 = 66;
    pub(super) const BIND: i64 = 200;
    pub(super) const EPOLL_PWAIT: i64 = 22;
    pub(super) const ACCEPT4: i64 = 242;
}

const AF_INET: u16 = 2;
const CLOCK_MONOTONIC: c_int = 1;
const EAGAIN: c_int = 11;
const ECONNRESET: c_int = 104;
const MAP_SHARED: c_int = 1;
const O_RDWR: c_int = 2;
const PROT_READ_WRITE: c_int = 3;

/// The pause in a loop of the server that has found only held connections. They stay ready, so it would otherwise spin.
const HELD_PAUSE: Timespec = Timespec { seconds: 0, nanos: 2_000_000 };

#[repr(C)]
struct Timespec {
    seconds: i64,
    nanos: i64,
}

/// `struct sockaddr_in`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Address {
    family: u16,
    port: [u8; 2],
    host: [u8; 4],
    padding: [u8; 8],
}

const ADDRESS_BYTES: u32 = 16;

unsafe extern "C" {
    fn __errno_location() -> *mut c_int;
    fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int;
    fn close(fd: c_int) -> c_int;
    fn getenv(name: *const c_char) -> *const c_char;
    fn getsockname(fd: c_int, address: *mut Address, len: *mut u32) -> c_int;
    fn mmap(at: *mut c_void, len: usize, protection: c_int, flags: c_int, fd: c_int, offset: i64) -> *mut c_void;
    fn munmap(at: *mut c_void, len: usize) -> c_int;
    fn nanosleep(time: *const Timespec, left: *mut Timespec) -> c_int;
    fn open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn syscall(number: c_long, ...) -> c_long;
}

/// The kernel's monotonic clock, which all processes of a job share.
#[must_use]
pub fn monotonic_nanos() -> u64 {
    let mut time = Timespec { seconds: 0, nanos: 0 };
    // SAFETY: the pointer leads to a `struct timespec`.
    unsafe { clock_gettime(CLOCK_MONOTONIC, &raw mut time) };
    time.seconds.cast_unsigned().wrapping_mul(1_000_000_000).wrapping_add(time.nanos.cast_unsigned())
}

/// A [`Page`] in a file.
#[derive(Debug)]
pub struct Mapping(NonNull<Page>);

// SAFETY: a page consists of atomic values.
unsafe impl Send for Mapping {}
// SAFETY: as above.
unsafe impl Sync for Mapping {}

impl Mapping {
    /// Map the file `fd`, which has the size of a page at least, and keeps it. After a failure, `errno` has the reason.
    #[must_use]
    pub fn new(fd: c_int) -> Option<Mapping> {
        // SAFETY: the kernel chooses the address, so no memory is replaced.
        let at = unsafe { mmap(ptr::null_mut(), size_of::<Page>(), PROT_READ_WRITE, MAP_SHARED, fd, 0) };
        if at.addr() == usize::MAX { None } else { NonNull::new(at.cast()).map(Mapping) }
    }
}

impl Deref for Mapping {
    type Target = Page;

    fn deref(&self) -> &Page {
        // SAFETY: the mapping lasts as long as `self`, and any bytes are a valid page.
        unsafe { self.0.as_ref() }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: no reference to the page outlives `self`.
        unsafe { munmap(self.0.as_ptr().cast(), size_of::<Page>()) };
    }
}

/// The server's page, which is never unmapped.
static PAGE: AtomicPtr<Page> = AtomicPtr::new(ptr::null_mut());

/// Whether a call was held, and whether one was made, since the server last waited for events.
static HAS_HELD: AtomicBool = AtomicBool::new(false);
static HAS_WORKED: AtomicBool = AtomicBool::new(false);

/// The dynamic linker calls this before `main`.
#[cfg(preload)]
#[used]
#[unsafe(link_section = ".init_array")]
static LOAD: extern "C" fn() = load;

#[cfg(preload)]
#[panic_handler]
fn abort_on_panic(_: &core::panic::PanicInfo<'_>) -> ! {
    unsafe extern "C" {
        safe fn abort() -> !;
    }
    abort()
}

extern "C" fn load() {
    // SAFETY: the name ends with a NUL, and no other thread exists yet.
    let path = unsafe { getenv(PAGE_VARIABLE.as_ptr()) };
    if path.is_null() {
        return;
    }
    // SAFETY: the values of variables end with a NUL.
    let fd = unsafe { open(path, O_RDWR) };
    if let Some(mapping) = Mapping::new(fd) {
        mapping.seen.fetch_or(HAS_LOADED, Ordering::Relaxed);
        PAGE.store(mapping.0.as_ptr(), Ordering::SeqCst);
        core::mem::forget(mapping);
    }
    // SAFETY: the descriptor is ours, or invalid.
    unsafe { close(fd) };
}

fn page() -> Option<&'static Page> {
    // SAFETY: the pointer is null, or that of a mapping that is never dropped.
    unsafe { PAGE.load(Ordering::SeqCst).as_ref() }
}

/// The start of a socket's own address, or `None` for any other file.
fn local_address(fd: c_int) -> Option<Address> {
    let mut address = Address::default();
    let mut len = ADDRESS_BYTES;
    // SAFETY: the kernel writes at most `len` bytes.
    let result = unsafe { getsockname(fd, &raw mut address, &raw mut len) };
    (result == 0).then_some(address)
}

/// The treatment of a call on any descriptor. While the gate is open, this reads only the clock.
fn judge(page: &Page, fd: c_int) -> Verdict {
    let verdict = page.verdict(monotonic_nanos());
    if verdict == Verdict::Pass {
        return verdict;
    }
    let port = page.port.load(Ordering::Relaxed).to_be_bytes();
    match local_address(fd) {
        Some(address) if address.family == AF_INET && address.port == port => verdict,
        _ => Verdict::Pass,
    }
}

fn fail(error: c_int) -> c_long {
    // SAFETY: the C library returns the address of this thread's `errno`.
    unsafe { *__errno_location() = error };
    -1
}

fn hold() -> c_long {
    HAS_HELD.store(true, Ordering::Relaxed);
    fail(EAGAIN)
}

/// Make a read or a write if the gate lets it pass. `kind` is its bit in [`Page::seen`].
fn transfer(fd: c_int, kind: u32, call: impl FnOnce() -> c_long) -> c_long {
    let Some(page) = page() else { return call() };
    if !page.has_seen(kind) && local_address(fd).is_some() {
        page.seen.fetch_or(kind, Ordering::Relaxed);
    }
    // A server that has never been the primary has no connection of an app.
    if page.phase.load(Ordering::SeqCst) == NOT_PRIMARY {
        return call();
    }
    match judge(page, fd) {
        Verdict::Pass => {
            HAS_WORKED.store(true, Ordering::Relaxed);
            call()
        }
        Verdict::Hold => hold(),
        Verdict::Refuse => fail(ECONNRESET),
    }
}

#[cfg_attr(preload, unsafe(no_mangle))]
unsafe extern "C" fn read(fd: c_int, buffer: *mut c_void, len: usize) -> c_long {
    // SAFETY: the caller's arguments are passed on unchanged.
    transfer(fd, HAS_READ, || unsafe { syscall(number::READ, c_long::from(fd), buffer, len) })
}

#[cfg_attr(preload, unsafe(no_mangle))]
unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, len: usize) -> c_long {
    // SAFETY: as for `read`.
    transfer(fd, HAS_WRITTEN, || unsafe { syscall(number::WRITE, c_long::from(fd), buffer, len) })
}

#[cfg_attr(preload, unsafe(no_mangle))]
unsafe extern "C" fn writev(fd: c_int, buffers: *const c_void, count: c_int) -> c_long {
    // SAFETY: as for `read`.
    transfer(fd, HAS_WRITTEN, || unsafe { syscall(number::WRITEV, c_long::from(fd), buffers, c_long::from(count)) })
}

/// New clients wait in the kernel's backlog while the gate holds. Those that give up and try again would otherwise use up the server's
/// connections, and leave none for the standby that can open the gate.
#[cfg_attr(preload, unsafe(no_mangle))]
#[expect(clippy::cast_possible_truncation, reason = "the result is a descriptor, or -1")]
unsafe extern "C" fn accept4(fd: c_int, address: *mut c_void, len: *mut u32, flags: c_int) -> c_int {
    let verdict = page().map_or(Verdict::Pass, |page| judge(page, fd));
    if verdict == Verdict::Hold {
        return hold() as c_int;
    }
    // SAFETY: as for `read`.
    let client = unsafe { syscall(number::ACCEPT4, c_long::from(fd), address, len, c_long::from(flags)) } as c_int;
    if verdict == Verdict::Refuse && client >= 0 {
        // SAFETY: the server has not seen the descriptor.
        unsafe { close(client) };
        return fail(EAGAIN) as c_int;
    }
    client
}

#[cfg_attr(preload, unsafe(no_mangle))]
#[expect(clippy::cast_possible_truncation, reason = "the result is 0 or -1")]
unsafe extern "C" fn bind(fd: c_int, mut address: *const Address, len: u32) -> c_int {
    let mut replacement = Address { family: AF_INET, ..Address::default() };
    if let Some(page) = page()
        && len == ADDRESS_BYTES
    {
        // SAFETY: the caller's address has `len` bytes.
        let requested = unsafe { address.read_unaligned() };
        if requested.family == AF_INET && requested.host == PLACEHOLDER {
            replacement.port = page.port.load(Ordering::Relaxed).to_be_bytes();
            address = &raw const replacement;
        }
    }
    // SAFETY: the address is the caller's, or one of the same size.
    unsafe { syscall(number::BIND, c_long::from(fd), address, c_long::from(len)) as c_int }
}

#[cfg_attr(preload, unsafe(no_mangle))]
#[expect(clippy::cast_possible_truncation, reason = "the result is at most `count`")]
unsafe extern "C" fn epoll_wait(fd: c_int, events: *mut c_void, count: c_int, timeout_ms: c_int) -> c_int {
    let has_held = HAS_HELD.swap(false, Ordering::Relaxed);
    let has_worked = HAS_WORKED.swap(false, Ordering::Relaxed);
    if has_held && !has_worked {
        // SAFETY: the pointer leads to a `struct timespec`.
        unsafe { nanosleep(&HELD_PAUSE, ptr::null_mut()) };
    }
    let [fd, count, timeout_ms] = [fd, count, timeout_ms].map(c_long::from);
    // SAFETY: the caller's arguments are passed on unchanged, with no signal mask.
    unsafe { syscall(number::EPOLL_PWAIT, fd, events, count, timeout_ms, ptr::null::<c_void>(), 0_usize) as c_int }
}

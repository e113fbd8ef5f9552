//! The gate of a replicated Redis: a library in the server's process that holds back apps' requests and replies while the primary
//! may not reply.
//!
//! ```text
//! member --writes--> Page <--reads, with the clock-- this library <--accept4, read, write, writev-- redis-server
//! ```
//!
//! The crate is compiled twice. The member links it for the [`Page`]. With `--cfg preload`, it becomes the shared object that the
//! server loads through `LD_PRELOAD`, where its functions take the place of the C library's.
//!
//! - **Invariant:** the page names the time at which the gate closes, and the server compares it with the clock before each call. The
//!   gate therefore closes on time even if the member does not run, as when its host resumes from a pause.
//! - **Invariant:** a server without the library has no port for apps. See [`PLACEHOLDER`].
//! - **Absent:** any state for a connection, and any knowledge of Redis's protocol.
#![no_std]
#![warn(missing_docs)]
#![allow(unexpected_cfgs, reason = "`preload` is set by the build script of another crate")]

use core::ffi::CStr;
use core::ops::Range;
use core::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering};

mod sys;

pub use sys::{Mapping, monotonic_nanos};

/// The variable that gives the library the path of its [`Page`].
pub const PAGE_VARIABLE: &CStr = c"SLIPWAY_GATE";

/// Redis listens on one port, but on several addresses. The library turns a socket for this address into the apps' port. Without the
/// library, the address clashes with the server's other socket, and the server exits.
pub const PLACEHOLDER: [u8; 4] = [127, 0, 0, 2];

/// The values of [`Page::phase`].
const NOT_PRIMARY: u32 = 0;
const PRIMARY: u32 = 1;
const DEPOSED: u32 = 2;

/// The bits of [`Page::seen`].
const HAS_LOADED: u32 = 1;
const HAS_READ: u32 = 2;
const HAS_WRITTEN: u32 = 4;

/// The memory that a member shares with its server. It begins as zeros. Times are those of [`monotonic_nanos`].
#[derive(Debug, Default)]
#[repr(C)]
pub struct Page {
    opens_at: AtomicU64,
    closes_at: AtomicU64,
    phase: AtomicU32,
    /// The calls of the server that have reached the library.
    seen: AtomicU32,
    /// The apps' port.
    port: AtomicU16,
}

/// The treatment of a call on the apps' port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Make the call.
    Pass,
    /// Report that it would block.
    Hold,
    /// End the connection.
    Refuse,
}

impl Page {
    /// Choose the apps' port, before the server starts.
    pub fn set_port(&self, port: u16) {
        self.port.store(port, Ordering::SeqCst);
    }

    /// Let calls pass during `span`, and hold them at all other times.
    pub fn open_during(&self, span: Range<u64>) {
        // Between the stores, the gate is open for no longer than under one of the two spans: the start of a span changes only while the
        // gate is closed.
        self.opens_at.store(span.start, Ordering::SeqCst);
        self.closes_at.store(span.end, Ordering::SeqCst);
        self.phase.store(PRIMARY, Ordering::SeqCst);
    }

    /// End the connections of apps at their next call, and refuse new ones.
    pub fn close(&self) {
        self.closes_at.store(0, Ordering::SeqCst);
        self.phase.store(DEPOSED, Ordering::SeqCst);
    }

    /// The treatment of a call at the time `now`.
    #[must_use]
    pub fn verdict(&self, now: u64) -> Verdict {
        if self.phase.load(Ordering::SeqCst) != PRIMARY {
            return Verdict::Refuse;
        }
        // In the opposite order of the stores, so that a new end is never paired with an old start.
        let closes_at = self.closes_at.load(Ordering::SeqCst);
        let opens_at = self.opens_at.load(Ordering::SeqCst);
        if opens_at <= now && now < closes_at { Verdict::Pass } else { Verdict::Hold }
    }

    /// Whether the server has loaded the library.
    #[must_use]
    pub fn has_loaded(&self) -> bool {
        self.has_seen(HAS_LOADED)
    }

    /// Whether the server has read from a socket, and written to one, through the library.
    #[must_use]
    pub fn has_seen_traffic(&self) -> bool {
        self.has_seen(HAS_READ | HAS_WRITTEN)
    }

    fn has_seen(&self, calls: u32) -> bool {
        self.seen.load(Ordering::Relaxed) & calls == calls
    }
}

//! The ext4 shutdown ioctl.
#![expect(unsafe_code, reason = "no safe wrapper has this ioctl")]

use std::os::fd::AsRawFd as _;

use super::{Journal, LoopRoot};

/// `EXT4_GOING_FLAGS_LOGFLUSH`: commit the journal, and write no file contents.
const LOG_FLUSH: u32 = 1;

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: write nothing.
const NO_LOG_FLUSH: u32 = 2;

nix::ioctl_read!(
    /// `EXT4_IOC_SHUTDOWN`. Despite its declared direction, the kernel reads the argument.
    ext4_shutdown,
    b'X',
    125,
    u32
);

pub(super) fn shut_down(root: &LoopRoot, journal: Journal) -> nix::Result<()> {
    let mut flags = match journal {
        Journal::Lost => NO_LOG_FLUSH,
        Journal::Committed => LOG_FLUSH,
    };
    // SAFETY: the descriptor is open, and `flags` is the 32-bit integer that the request takes.
    unsafe { ext4_shutdown(root.0.as_raw_fd(), &raw mut flags) }.map(drop)
}

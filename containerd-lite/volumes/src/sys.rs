//! System calls without a safe wrapper.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;

/// Start to write all dirty pages of a file, without waiting for the disk. The next write through a memory mapping then sets the
/// file's times.
pub(crate) fn start_writeback(file: &File) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: the call takes no pointer, and the descriptor is open for as long as `file` is borrowed.
    if unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) } == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Give the calling thread, and the threads that it starts, nine times the weight of the other threads of its control group. More
/// would starve the store's member, which renews the leases.
pub(crate) fn raise_priority() -> io::Result<()> {
    // SAFETY: the call takes no pointer. On Linux, the id 0 means the calling thread.
    if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, -10) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

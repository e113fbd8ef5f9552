//! The member's side of the gate: it gives a replicated server the library [`redis_gate`], and keeps its page equal to the [`Window`].
//!
//! Redis's own `min-replicas-max-lag` counts whole seconds and any replica, and is evaluated once a second. A primary that resumes
//! from a pause would acknowledge writes until then.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use nix::sys::memfd::{MFdFlags, memfd_create};
use pg_appliance_core::window::Window;
use redis_gate::{Mapping, PAGE_VARIABLE, PLACEHOLDER, Page, monotonic_nanos};

use crate::error::{Error, Result, Tried as _, refused};

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/gate.so"));

/// The gate of one server process. It refuses apps until it is opened.
#[derive(Debug)]
pub(super) struct Gate {
    /// The window, while the member is the primary.
    window: Mutex<Option<Window>>,
    page: Mapping,
    /// The server inherits both files. They are in memory, so that it can start on a full disk.
    page_file: File,
    library: File,
}

fn memory_file(name: &str, content: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create(name, MFdFlags::empty())?);
    file.write_all(content)?;
    Ok(file)
}

impl Gate {
    /// A gate for the apps' `port`.
    pub(super) fn new(port: u16) -> Result<Gate> {
        let library = memory_file("gate.so", LIBRARY).tried("prepare the gate")?;
        let page_file = memory_file("gate", &[0; size_of::<Page>()]).tried("prepare the gate")?;
        let page =
            Mapping::new(page_file.as_raw_fd()).ok_or_else(io::Error::last_os_error).tried("prepare the gate")?;
        page.set_port(port);
        Ok(Gate { window: Mutex::new(None), page, page_file, library })
    }

    /// Have the server of `command` load the library, and listen for apps besides on its own port.
    pub(super) fn install(&self, command: &mut Command) {
        let path = |file: &File| format!("/proc/self/fd/{}", file.as_raw_fd());
        command.env("LD_PRELOAD", path(&self.library));
        command.env(OsStr::from_bytes(PAGE_VARIABLE.to_bytes()), path(&self.page_file));
        command.args(["--bind", "*", &Ipv4Addr::from(PLACEHOLDER).to_string()]);
    }

    /// Fail unless the server, which has replied to a command, did so through the library.
    pub(super) fn check(&self) -> Result<()> {
        if self.page.has_seen_traffic() {
            return Ok(());
        }
        Err(refused(
            "Redis",
            "this build does not use `read` and `write`, so its replies cannot be held back for a standby",
        ))
    }

    /// The error of a server that has exited at its start, with the cause if that is the library.
    pub(super) fn explain(&self, error: Error) -> Error {
        if self.page.has_loaded() {
            return error;
        }
        refused("Redis", format!("{error}; with several members, the server must be linked dynamically"))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Option<Window>> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accept apps, and reply to them while `window` is open.
    pub(super) fn open(&self, window: Window) {
        *self.lock() = Some(window);
        self.change(|_| ());
    }

    /// Change the window, if the member is the primary.
    pub(super) fn change(&self, change: impl FnOnce(&mut Window)) {
        let mut window = self.lock();
        let Some(window) = window.as_mut() else { return };
        change(window);
        let span = window.span();
        // The zero of the member's clock, on the kernel's. Both bounds err towards a closed gate.
        let before = monotonic_nanos();
        let now = os::clock::now().nanos();
        let after = monotonic_nanos();
        let earliest_zero = before.saturating_sub(now);
        let latest_zero = after.saturating_sub(now);
        self.page.open_during(latest_zero + span.start.nanos()..earliest_zero.saturating_add(span.end.nanos()));
    }

    /// Stop replying to apps, and end their connections.
    pub(super) fn close(&self) {
        let mut window = self.lock();
        *window = None;
        self.page.close();
    }
}

#[cfg(test)]
mod tests;

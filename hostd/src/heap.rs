//! Keeps the memory of a long-running process close to what it uses.

use std::time::Duration;

use anyhow::{Context as _, Result};
use os::signal::Shutdown;

const TRIM_INTERVAL: Duration = Duration::from_secs(5);

/// Returns free memory to the kernel until the shutdown. Loops that list whole tables would otherwise keep their peak.
///
/// # Errors
/// If no thread can be started.
pub fn trim_heap(shutdown: &Shutdown) -> Result<()> {
    runtime::limit_free_heap();
    let shutdown = shutdown.clone();
    let trim = move || {
        while !shutdown.wait_for(TRIM_INTERVAL) {
            runtime::give_heap_back();
        }
    };
    os::thread::spawn("trim-heap", trim).map(drop).context("start a thread")
}

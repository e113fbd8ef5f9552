//! Keeps the memory of a long-running process close to what it uses.

use std::time::Duration;

use anyhow::{Context as _, Result};
use os::signal::Shutdown;

const TRIM_INTERVAL: Duration = Duration::from_secs(5);

/// The CPU time after which a process may have freed enough. At rest, it would only give back pages that it needs again at once.
const WORK_MIN: Duration = Duration::from_millis(30);

/// Returns free memory to the kernel until the shutdown. Loops that list whole tables would otherwise keep their peak.
///
/// # Errors
/// If no thread can be started.
pub fn trim_heap(shutdown: &Shutdown) -> Result<()> {
    runtime::limit_free_heap();
    let shutdown = shutdown.clone();
    let trim = move || {
        let mut trimmed_at = Duration::ZERO;
        while !shutdown.wait_for(os::clock::until_turn(TRIM_INTERVAL)) {
            if os::clock::process_cpu() >= trimmed_at + WORK_MIN {
                runtime::give_heap_back();
                trimmed_at = os::clock::process_cpu();
            }
        }
    };
    os::thread::spawn("trim-heap", trim).map(drop).context("start a thread")
}

//! Finds the jobs that still run on a Slipway binary which an upgrade has replaced.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use host_types::AppId;
use host_types::job::{Isolation, Lifecycle};
use stdx::IntoTree as _;

use crate::supervisor::JobView;

/// The apps of those jobs. `slipway upgrade` restarts the system apps itself, and one-off jobs end.
pub(super) fn apps(binary: &Path, jobs: &[JobView]) -> Vec<AppId> {
    let Ok(installed) = fs::metadata(binary) else { return Vec::new() };
    let is_old = |job: &&JobView| {
        let is_service = job.claim.spec.isolation == Isolation::Tenant && job.claim.spec.lifecycle != Lifecycle::Batch;
        let running = job.status.pid.filter(|_| is_service).and_then(shim_binary);
        running.is_some_and(|running| (running.dev(), running.ino()) != (installed.dev(), installed.ino()))
    };
    jobs.iter().filter(is_old).map(|job| job.claim.spec.app.clone()).into_set().into_iter().collect()
}

/// The file that the parent of a job's first process runs. That is its shim, unless the job is ending.
fn shim_binary(pid: u32) -> Option<fs::Metadata> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let parent: u32 = stat.rsplit(')').next()?.split_whitespace().nth(1)?.parse().ok()?;
    let link = format!("/proc/{parent}/exe");
    if !fs::read_link(&link).ok()?.file_name()?.as_encoded_bytes().starts_with(b"slipway") {
        return None;
    }
    fs::metadata(link).ok()
}

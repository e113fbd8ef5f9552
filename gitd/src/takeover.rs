//! Takes over from the previous receiver. Both accept clients on one port, and builds here wait until the previous one has exited.

use std::sync::Arc;
use std::time::Duration;

use api::controller::{self as endpoints, Job};
use api::keyring::Confidential;
use api::receiver::SERVICE;
use builder::Output;
use builder::cancel::Cancel;
use builder::error::failed;
use types::{ApiError, Code};

use crate::cleanup;
use crate::core::takeover::{BuildAccess, predecessors, turn};
use crate::gate::lock;
use crate::receiver::Receiver;

/// Interval between checks for the previous receiver, and for the result of those checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Takes over now if possible, and otherwise on a thread. `host_key` is the cluster's SSH host key.
pub(crate) fn start(receiver: &Arc<Receiver>, host_key: Confidential) -> Result<(), ApiError> {
    if attempt(receiver, &host_key)? == BuildAccess::Granted {
        return Ok(());
    }
    log::info!("builds wait until the previous receiver has exited");
    let receiver = Arc::clone(receiver);
    let wait = move || {
        loop {
            os::clock::pause(POLL_INTERVAL);
            match attempt(&receiver, &host_key) {
                Ok(BuildAccess::Granted) => return,
                Ok(BuildAccess::Waiting | BuildAccess::Never) => {}
                Err(error) => log::warn!(error:% = error; "cannot take over from the previous receiver; retrying"),
            }
        }
    };
    os::thread::spawn("takeover", wait).map(drop).map_err(failed("start a thread"))
}

fn jobs(receiver: &Receiver) -> Result<Vec<Job>, ApiError> {
    Ok(receiver.builder.controller.call(&endpoints::JOBS, &[SERVICE], &())?)
}

fn attempt(receiver: &Receiver, host_key: &Confidential) -> Result<BuildAccess, ApiError> {
    let jobs = jobs(receiver)?;
    let now = turn(&jobs, &receiver.options.job);
    if now == BuildAccess::Granted {
        // Builds and build jobs that are still running have lost their receiver.
        receiver.builder.controller.call(&endpoints::RECEIVER_START, &[], host_key)?;
        builder::stop_orphaned_jobs(&receiver.builder)?;
        let running = jobs.iter().filter(|job| job.state != "down").map(|job| &job.id);
        cleanup::remove_all_but(&receiver.options, &running.collect::<Vec<_>>());
    }
    *lock(&receiver.turn) = now;
    Ok(now)
}

/// Stops the previous receivers of this host, which are of a version that cannot share the port. Returns whether there were any.
pub(crate) fn stop_local_predecessors(receiver: &Receiver) -> Result<bool, ApiError> {
    let own = &receiver.options.job;
    let jobs = jobs(receiver)?;
    let mut local = predecessors(&jobs, own);
    local.retain(|job| job.host_id == own.host());
    for job in &local {
        log::info!(job:% = job.id; "stopping a receiver that cannot share its port");
        receiver.builder.controller.call(&endpoints::JOB_STOP, &[SERVICE, job.id.as_str()], &())?;
    }
    Ok(!local.is_empty())
}

/// Waits until this receiver may build.
pub(crate) fn wait(receiver: &Receiver, cancel: &Cancel, output: &Output<'_>) -> Result<(), ApiError> {
    let mut is_reported = false;
    loop {
        let now = *lock(&receiver.turn);
        match now {
            BuildAccess::Granted => return Ok(()),
            BuildAccess::Never => {
                let error = ApiError::retryable(Code::Unavailable, "the update of the git receiver was rolled back");
                return Err(error.hint("deploy again"));
            }
            BuildAccess::Waiting if std::mem::replace(&mut is_reported, true) => {}
            BuildAccess::Waiting => output.detail("waiting: the previous git receiver is finishing its builds"),
        }
        cancel.check()?;
        os::clock::pause(POLL_INTERVAL);
    }
}

//! The host agent's interface to the daemon.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use host_api::cell::HOSTS;
use host_types::host::Host;
use host_types::{ApiError, Code, JobId};
use os::signal::Shutdown;

use crate::core::job::Hold;
use crate::effects::Tools;
use crate::options::Options;
use crate::supervisor::{HoldOrder, JobView, Message};

/// Timeout of one attempt to reach a store that has no leader.
pub(crate) const LOOK: Duration = Duration::from_secs(2);

/// Failure to remove all job resources from the host.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// The network cannot be removed.
    #[error(transparent)]
    Net(#[from] net::NetError),
    /// The cgroups cannot be removed.
    #[error(transparent)]
    Cgroup(#[from] runtime::cgroup::CgroupError),
}

/// The agent of one host. Clones share it.
#[derive(Clone)]
pub struct Agent {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) tools: Tools,
    pub(crate) record: Host,
    pub(crate) sender: SyncSender<Message>,
    /// Triggered when the host is stopped, to revoke its lease. A restarting daemon keeps the lease, so that its jobs
    /// are not considered lost.
    pub(crate) lease_end: Shutdown,
    /// Error conditions of other components, for the status that [`Agent::serve`] reports.
    pub(crate) troubles: Mutex<BTreeMap<&'static str, String>>,
    /// Serializes host stops.
    pub(crate) stopping: Mutex<()>,
    /// Held while jobs are frozen or thawed, so that a resume cannot disturb a snapshot.
    pub(crate) holding: Mutex<()>,
    pub(crate) standbys: crate::standbys::Standbys,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Agent({})", self.shared.options.host)
    }
}

impl Agent {
    /// Set or clear an error condition in the host's status, keyed by its subject.
    pub fn set_condition(&self, about: &'static str, trouble: Option<String>) {
        let mut troubles = self.shared.troubles.lock().unwrap_or_else(PoisonError::into_inner);
        match trouble {
            Some(trouble) => drop(troubles.insert(about, trouble)),
            None => drop(troubles.remove(about)),
        }
    }

    /// Record whether this host's jobs are cut off from those of all other hosts, in which case new jobs go elsewhere.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.shared.tools.health.set_isolated(is_isolated);
    }

    /// Stop every job gracefully and remove all of their processes, mounts, network links and cgroups. Claims remain,
    /// so the next start runs the jobs again. `progress` receives one line per step.
    ///
    /// # Errors
    /// If something cannot be removed; the call can be retried.
    pub fn stop_all(&self, progress: &mut dyn FnMut(&str)) -> Result<(), StopError> {
        let _one = self.shared.stopping.lock().unwrap_or_else(PoisonError::into_inner);
        let (steps, told) = sync_channel(256);
        if self.shared.sender.send(Message::Suspend(steps)).is_ok() {
            let store = self.shared.options.store.clone().retry_timeout(LOOK);
            let mut is_reachable = true;
            loop {
                match told.recv_timeout(LOOK / 2) {
                    Ok(step) => progress(&step),
                    Err(RecvTimeoutError::Disconnected) => break,
                    // Checked throughout: hosts that shut down together lose their quorum halfway.
                    Err(RecvTimeoutError::Timeout) => {
                        if is_reachable && HOSTS.get(&store, &[self.shared.options.host.as_str()]).is_err() {
                            is_reachable = false;
                            progress("the store is unreachable; not waiting for routers to drain");
                            drop(self.shared.sender.send(Message::StoreUnreachable));
                        }
                    }
                }
            }
        }
        self.shared.standbys.finish(progress);
        if let Some(net) = &self.shared.options.net {
            net.teardown()?;
            progress("removed the job network");
        }
        runtime::cgroup::remove_root(&self.shared.options.cgroup_root)?;
        progress("removed the control groups");
        self.shared.lease_end.ask();
        Ok(())
    }

    /// The lag of each standby of this host's volumes in milliseconds, by app and volume.
    #[must_use]
    pub fn standby_lag_ms(&self) -> BTreeMap<host_types::AppId, BTreeMap<String, u64>> {
        self.shared.standbys.lag_ms()
    }

    /// The first process of each job that has a network namespace of its own.
    #[must_use]
    pub fn bridged_pids(&self) -> Vec<u32> {
        let jobs = self.jobs().unwrap_or_default().into_iter();
        jobs.filter(|job| job.claim.spec.network == host_types::job::NetworkMode::Bridge)
            .filter_map(|job| job.status.pid)
            .collect()
    }

    /// Whether the supervisor thread responds.
    #[must_use]
    pub fn is_responsive(&self) -> bool {
        self.jobs().is_ok()
    }

    /// Every job that this agent has.
    pub(crate) fn jobs(&self) -> Result<Vec<JobView>, ApiError> {
        let stopped = || ApiError::retryable(Code::Unavailable, "the host agent is shutting down");
        let (reply, list) = sync_channel(1);
        self.shared.sender.send(Message::List(reply)).map_err(|_| stopped())?;
        list.recv_timeout(Duration::from_secs(30)).map_err(|_| stopped())
    }

    /// Pause or resume a job. Returns whether it is in the requested state.
    pub(crate) fn hold(&self, job: &JobId, hold: Hold) -> Result<bool, ApiError> {
        let stopped = || ApiError::retryable(Code::Unavailable, "the host agent is shutting down");
        let (reply, is_so) = sync_channel(1);
        let order = HoldOrder { job: job.clone(), hold, reply };
        self.shared.sender.send(Message::Hold(order)).map_err(|_| stopped())?;
        is_so.recv_timeout(Duration::from_secs(30)).map_err(|_| stopped())
    }
}

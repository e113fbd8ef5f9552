//! The host's discovery agent: registers instances, checks the health of jobs, and waits for observers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use host_api::discovery::{INSTANCES, Instance, InstanceState, OBSERVERS, Observer};
use host_types::job::HealthCheck;
use host_types::{HostId, JobId, ServiceName};
use os::signal::Shutdown;
use store_client::{LeaseId, LeaseKeeper, StoreClient, StoreError};

use crate::checks::Checks;
use crate::limits::{LEASE_WAIT, SHUTDOWN_CHECK};

/// Configuration of an agent.
#[derive(Debug)]
pub struct Options {
    /// The agent's host.
    pub host: HostId,
    /// The store.
    pub store: StoreClient,
    /// The host's lease, under which instances are registered.
    pub lease: LeaseKeeper,
    /// Stops the agent's threads.
    pub shutdown: Shutdown,
}

/// A change in a job's health. Reported on transitions, not for every probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// The check passed, for the first time or after being unhealthy.
    Healthy,
    /// The job was healthy and reached its threshold of consecutive failures.
    Unhealthy {
        /// Why the last probe failed.
        reason: String,
    },
    /// The check did not pass within the start timeout. Probing stops.
    StartFailed {
        /// Why the last probe failed.
        reason: String,
    },
}

/// Verifies that a probe was answered by the job itself, or returns the reason why not. Runs on the probing thread, so it must be
/// quick.
pub type Vet = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Starts a program inside the job. Its output and exit status arrive as [`rpc::attach`] frames. Runs on the probing thread, so
/// it must be quick.
pub type RunInside = Arc<dyn Fn(&[String]) -> Result<UnixStream, String> + Send + Sync>;

/// The target of a health check.
#[derive(Clone)]
pub struct ProbeTarget {
    /// The job's listening address.
    pub address: SocketAddr,
    /// Verifies the responder, for a job that shares its address with others.
    pub vet: Option<Vet>,
    /// Runs programs inside the job. Without it, an exec check fails.
    pub run_inside: Option<RunInside>,
}

impl From<SocketAddr> for ProbeTarget {
    fn from(address: SocketAddr) -> ProbeTarget {
        ProbeTarget { address, vet: None, run_inside: None }
    }
}

/// Initial state of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// The job has just started: its start timeout counts from now.
    Starting,
    /// The job was healthy before the daemon restarted, and stays so until it reaches the failure threshold.
    KnownHealthy,
}

/// How a wait for observers ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Waited {
    /// Every live observer has reached the revision.
    All,
    /// The wait timed out with these observers behind. Empty when the store was unreachable.
    Behind(BTreeSet<String>),
}

/// An error of the agent.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// A thread or its wake-up socket could not be created.
    #[error("start the discovery agent")]
    Start {
        /// The OS error.
        source: io::Error,
    },
    /// A store operation on an instance failed.
    #[error("{action} instance {job} of service {service}")]
    Instance {
        /// The attempted operation.
        action: &'static str,
        /// The instance's service.
        service: ServiceName,
        /// The instance's job.
        job: JobId,
        /// The store's error.
        source: Box<StoreError>,
    },
    /// The store could not be read.
    #[error("list the instances of host {host}")]
    List {
        /// The host whose instances were listed.
        host: HostId,
        /// The store's error.
        source: Box<StoreError>,
    },
    /// The host has reached its limit of health checks.
    #[error("check the health of job {job}: {limit} jobs are already being checked")]
    TooManyChecks {
        /// The job that was not checked.
        job: JobId,
        /// Maximum number of checks.
        limit: usize,
    },
}

type Registered = BTreeMap<(ServiceName, JobId), Instance>;

/// The agent of one host. Clones share its threads.
#[derive(Clone, Debug)]
pub struct Agent {
    shared: Arc<Shared>,
    checks: Checks,
}

#[derive(Debug)]
struct Shared {
    options: Options,
    /// Instances that must be in the store. The lock is held during writes, to keep the writes of one instance in order.
    registered: Mutex<Registered>,
}

impl Agent {
    /// Starts the threads that probe jobs and re-register instances after a lost lease. `report` is called on the probing thread
    /// for each health change. It must only forward the event: a call into the agent would wait for that same thread.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start(options: Options, report: impl Fn(JobId, Health) + Send + 'static) -> Result<Agent, AgentError> {
        let checks = Checks::start(&options.shutdown, report).map_err(|source| AgentError::Start { source })?;
        let shared = Arc::new(Shared { options, registered: Mutex::new(BTreeMap::new()) });
        let first = shared.options.lease.id();
        let guard = Arc::clone(&shared);
        os::thread::spawn("registrar", move || guard.guard_lease(first))
            .map_err(|source| AgentError::Start { source })?;
        Ok(Agent { shared, checks })
    }

    /// Starts probing the job, replacing any existing check. Results go to `report`.
    ///
    /// # Errors
    /// When the host has reached its limit of checks.
    pub fn check(
        &self,
        job: &JobId,
        probe_target: impl Into<ProbeTarget>,
        check: &HealthCheck,
        begin: Begin,
    ) -> Result<(), AgentError> {
        self.checks.add(job, probe_target.into(), check, begin)
    }

    /// Stops probing the job. After this returns, only reports already in flight can arrive.
    pub fn uncheck(&self, job: &JobId) {
        self.checks.remove(job);
    }

    /// Creates or updates the instance in the store under the host's lease. Returns the revision, for [`Agent::wait_seen`].
    ///
    /// # Errors
    /// When the write fails. The instance is still registered once the lease is renewed.
    pub fn register(&self, instance: Instance) -> Result<u64, AgentError> {
        let mut registered = self.shared.registered();
        registered.insert((instance.service.clone(), instance.job.clone()), instance.clone());
        self.shared.put("register", &instance)
    }

    /// Marks the instance as draining, with `time` to finish its requests. An instance that was removed after a failed check is
    /// written again, because it may still have requests. Returns the revision, for [`Agent::wait_drained`].
    ///
    /// # Errors
    /// When the write fails.
    pub fn drain(&self, instance: &Instance, time: Duration) -> Result<u64, AgentError> {
        let mut registered = self.shared.registered();
        let key = (instance.service.clone(), instance.job.clone());
        // The registered instance may have more metadata than the argument.
        let mut instance = registered.get(&key).unwrap_or(instance).clone();
        instance.state = InstanceState::Draining;
        instance.drain_ms = Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        registered.insert(key, instance.clone());
        self.shared.put("drain", &instance)
    }

    /// Deletes the instance from the store, if it exists, and returns the revision.
    ///
    /// # Errors
    /// When the delete fails. The instance is not re-registered in either case.
    pub fn deregister(&self, service: &ServiceName, job: &JobId) -> Result<u64, AgentError> {
        let mut registered = self.shared.registered();
        registered.remove(&(service.clone(), job.clone()));
        let done = INSTANCES.delete(&self.shared.options.store, &[service.as_str(), job.as_str()]);
        done.map(|(revision, _)| revision).map_err(|source| failed("deregister", service, job, source))
    }

    /// Deletes every instance of this host whose job is not in `live`: jobs that ended while the daemon was down. Returns the
    /// number deleted.
    ///
    /// The instances of datastore members stay. A member registers under a lease of its own, and may have done so since `live` was
    /// made, with the job id that it had before a reboot. It would not register again.
    ///
    /// # Errors
    /// When the store cannot be read or written.
    pub fn retain(&self, live: &BTreeSet<JobId>) -> Result<usize, AgentError> {
        let Options { host, store, .. } = &self.shared.options;
        let is_gone = |instance: &Instance| {
            let is_member = instance.app.is_some() && instance.release.is_none();
            instance.job.host().as_ref() == Some(host) && !live.contains(&instance.job) && !is_member
        };
        let gone = INSTANCES.select(store, |row| Some(row.value).filter(is_gone));
        let gone = gone.map_err(|source| AgentError::List { host: host.clone(), source: Box::new(source) })?;
        for instance in &gone {
            self.deregister(&instance.service, &instance.job)?;
        }
        Ok(gone.len())
    }

    /// Wait until every observer has applied `revision`, with `cap` as the timeout. Returns at once if there are no observers.
    #[must_use]
    pub fn wait_seen(&self, revision: u64, cap: Duration) -> Waited {
        self.wait(cap, |observer| observer.seen >= revision)
    }

    /// Wait until no observer has a request in flight to an instance that was draining or gone at `revision`, with `cap` as the timeout.
    #[must_use]
    pub fn wait_drained(&self, revision: u64, cap: Duration) -> Waited {
        self.wait(cap, |observer| observer.drained >= revision)
    }

    /// Observers are polled with a linearizable read rather than watched, because an observer that has just joined must count
    /// too. This runs only during a deployment.
    fn wait(&self, cap: Duration, far_enough: impl Fn(&Observer) -> bool) -> Waited {
        let end = os::clock::now().after(cap);
        let mut pause = Duration::from_millis(1);
        let mut behind = BTreeSet::new();
        loop {
            let left = end.since(os::clock::now());
            let store = self.shared.options.store.clone().retry_timeout(left);
            match OBSERVERS.list(&store, &[]) {
                Ok((rows, _)) => {
                    behind = rows.into_iter().filter(|row| !far_enough(&row.value)).map(|row| row.id).collect();
                    if behind.is_empty() {
                        return Waited::All;
                    }
                }
                Err(error) => log::debug!(error:% = os::text::chain(&error); "observers not readable"),
            }
            if os::clock::now() >= end || self.shared.options.shutdown.asked() {
                return Waited::Behind(behind);
            }
            os::clock::pause(pause.min(end.since(os::clock::now())));
            pause = (pause * 2).min(Duration::from_millis(50));
        }
    }
}

impl Shared {
    fn registered(&self) -> MutexGuard<'_, Registered> {
        self.registered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Retries while the lease is unknown to the store: the keeper replaces a lost lease within moments.
    fn put(&self, action: &'static str, instance: &Instance) -> Result<u64, AgentError> {
        const NOT_FOUND: u32 = 5;
        let Instance { service, job, .. } = instance;
        let end = os::clock::now().after(LEASE_WAIT);
        loop {
            let lease = self.options.lease.id();
            let done = INSTANCES.put(&self.options.store, &[service.as_str(), job.as_str()], instance, Some(lease));
            match done {
                Ok(revision) => return Ok(revision),
                Err(StoreError::Refused { code: NOT_FOUND, .. })
                    if os::clock::now() < end && !self.options.shutdown.asked() =>
                {
                    os::clock::pause(Duration::from_millis(20));
                }
                Err(source) => return Err(failed(action, service, job, source)),
            }
        }
    }

    /// Re-registers the instances of a lost lease under the new lease.
    fn guard_lease(&self, first: LeaseId) {
        let mut kept = first;
        while !self.options.shutdown.asked() {
            let now = self.options.lease.wait_for_other(kept);
            if now == kept {
                continue;
            }
            let registered = self.registered();
            let again = registered.values().try_for_each(|instance| self.put("register again", instance).map(drop));
            match again {
                Ok(()) => {
                    log::info!(instances = registered.len(); "instances registered again under a new lease");
                    kept = now;
                }
                Err(error) => {
                    log::warn!(error:% = os::text::chain(&error); "instances not registered again yet");
                    os::clock::pause(SHUTDOWN_CHECK);
                }
            }
        }
    }
}

fn failed(action: &'static str, service: &ServiceName, job: &JobId, source: StoreError) -> AgentError {
    AgentError::Instance { action, service: service.clone(), job: job.clone(), source: Box::new(source) }
}

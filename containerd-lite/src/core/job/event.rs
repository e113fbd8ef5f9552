//! Events and effects of the job state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use data_dir::stored::Record;
use host_types::host::StopOrder;
use host_types::job::{DownReason, JobState};
use host_types::readiness::Visit;

use super::Peer;

/// An input to the job state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The job's observed state, when its claim is new or the daemon has restarted.
    Found(Found),
    /// Layers, scratch space, volumes and files are ready.
    Prepared {
        /// The run number.
        run: u32,
    },
    /// Preparation failed.
    PrepareFailed {
        /// The run number.
        run: u32,
        /// The reason, shown to users.
        reason: String,
        /// Whether the failure is transient.
        retry: Retry,
    },
    /// The shim has created the container, which has its network and waits to be started.
    Created {
        /// The run number.
        run: u32,
    },
    /// The container could not be created.
    CreateFailed {
        /// The run number.
        run: u32,
        /// The reason, shown to users.
        reason: String,
    },
    /// A client is attached.
    ClientAttached {
        /// The run number.
        run: u32,
    },
    /// The program runs.
    Started {
        /// The run number.
        run: u32,
    },
    /// The program could not be executed.
    StartFailed {
        /// The run number.
        run: u32,
        /// The reason, shown to users.
        reason: String,
    },
    /// The health check passes.
    Healthy {
        /// The run number.
        run: u32,
    },
    /// The health check fails.
    Unhealthy {
        /// The run number.
        run: u32,
        /// The check's failure message, shown to users.
        why: String,
    },
    /// The health check did not pass before the start timeout. No more probes follow.
    NeverHealthy {
        /// The run number.
        run: u32,
        /// The check's failure message, shown to users.
        why: String,
    },
    /// The listening sockets of a job that has not yet passed its check were polled.
    Looked {
        /// The run number.
        run: u32,
        /// The problem with the sockets, shown to users; `None` if they may still become correct.
        fault: Option<String>,
        /// The CPU time that the job has used.
        cpu: Duration,
    },
    /// The ports of a job whose service has none yet were scanned.
    Scanned {
        /// The run number.
        run: u32,
        /// The ports that are open beyond loopback, with the protocol of those that were probed and responded.
        found: BTreeMap<u16, Option<Protocol>>,
        /// The CPU time that the job has used.
        cpu: Duration,
    },
    /// A first request has ended.
    Responded {
        /// The run number.
        run: u32,
        /// Its outcome.
        response: Response,
    },
    /// The instance is registered in service discovery.
    Registered {
        /// The run number.
        run: u32,
    },
    /// Every observer has seen the instance.
    Seen {
        /// The run number.
        run: u32,
    },
    /// The instance is marked as draining, which starts the drain timeout. It starts again once every observer has seen the mark.
    Marked {
        /// The run number.
        run: u32,
    },
    /// Every observer has finished its requests to the instance.
    Drained {
        /// The run number.
        run: u32,
    },
    /// The job exceeds a limit that only the host's monitoring enforces.
    TooMuch {
        /// The run number.
        run: u32,
        /// The exceeded limit, shown to users.
        reason: String,
    },
    /// The program exited.
    Ended {
        /// The run number.
        run: u32,
        /// The exit reason.
        reason: DownReason,
    },
    /// The run's resources are removed.
    Cleaned {
        /// The run number.
        run: u32,
    },
    /// The claim has a stop order.
    Stop(StopOrder),
    /// A request to pause or resume the job.
    Hold(Hold),
    /// The claim was removed.
    Forget,
    /// A timer tick.
    Tick,
}

/// The observed state of a job when its state machine starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// No shim, or only the remains of a power failure.
    Nothing,
    /// A shim with a container that was not started.
    Created,
    /// A shim with a running program.
    Running,
    /// The program ended while no daemon was running.
    Ended(DownReason),
}

/// The outcome of an [`Effect::Request`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// The job's answer.
    pub visit: Visit,
    /// The answer of another job of its service, if one was wanted and found.
    pub peer: Option<Peer>,
    /// The duration of the request to this job.
    pub took: Duration,
    /// The CPU time that the job had used before and after it.
    pub cpu: [Duration; 2],
}

/// The protocol in which a port responded to an HTTP request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Plain HTTP.
    Http,
    /// Any other, including HTTPS.
    Other,
}

/// A request to pause or resume a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Freeze the job's processes.
    Pause,
    /// Thaw the job's processes.
    Resume,
}

/// Whether a failure is retryable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The failure is transient.
    Later,
    /// The failure is permanent.
    Never,
}

/// A signal that the state machine sends to end a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndSignal {
    /// SIGTERM.
    Term,
    /// SIGKILL.
    Kill,
}

/// An action that the supervisor executes for a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write the record to disk before executing any later effect.
    Persist(Record),
    /// Report the state to the cell, with the restart count and last exit of the latest `Persist`.
    Report(JobState),
    /// Prepare layers, scratch space, volumes and files.
    Prepare {
        /// The run number.
        run: u32,
    },
    /// Start a shim, which creates the container, and attach the container to the network.
    Create {
        /// The run number.
        run: u32,
    },
    /// Start the program.
    Start {
        /// The run number.
        run: u32,
    },
    /// Start health checking and report each change.
    WatchHealth {
        /// The run number.
        run: u32,
    },
    /// List the job's open ports.
    ScanPorts {
        /// The run number.
        run: u32,
        /// The ports to send an HTTP request to.
        probe: Vec<u16>,
    },
    /// Send the service's first request to the job.
    Request {
        /// The run number.
        run: u32,
        /// The time to wait for the response.
        timeout: Duration,
        /// Whether to send it to another job of the service too, unless this job's answer is good.
        compares: bool,
    },
    /// Stop health checking.
    StopHealth,
    /// Register the instance in discovery and report when observers have seen it.
    Register {
        /// The run number.
        run: u32,
    },
    /// Mark the instance as draining and report when observers have drained it.
    MarkDraining {
        /// The run number.
        run: u32,
    },
    /// Deregister the instance from service discovery.
    Deregister,
    /// Send a signal to the program.
    Signal {
        /// The run number.
        run: u32,
        /// The signal.
        signal: EndSignal,
    },
    /// Freeze every process of the run.
    Freeze {
        /// The run number.
        run: u32,
    },
    /// Thaw the run's processes.
    Thaw {
        /// The run number.
        run: u32,
    },
    /// Remove all resources of the run except its log: program, shim, network, cgroup and scratch space.
    Clean {
        /// The run number.
        run: u32,
    },
    /// Remove the job; its log is retained for a while.
    Remove,
}

impl Event {
    /// The run that the event belongs to, if any.
    pub(super) fn run(&self) -> Option<u32> {
        match self {
            Event::Found(_) | Event::Stop(_) | Event::Hold(_) | Event::Forget | Event::Tick => None,
            Event::Prepared { run }
            | Event::PrepareFailed { run, .. }
            | Event::Created { run }
            | Event::CreateFailed { run, .. }
            | Event::ClientAttached { run }
            | Event::Started { run }
            | Event::StartFailed { run, .. }
            | Event::Healthy { run }
            | Event::Unhealthy { run, .. }
            | Event::NeverHealthy { run, .. }
            | Event::Looked { run, .. }
            | Event::Scanned { run, .. }
            | Event::Responded { run, .. }
            | Event::Registered { run }
            | Event::Seen { run }
            | Event::Marked { run }
            | Event::Drained { run }
            | Event::TooMuch { run, .. }
            | Event::Ended { run, .. }
            | Event::Cleaned { run } => Some(*run),
        }
    }
}

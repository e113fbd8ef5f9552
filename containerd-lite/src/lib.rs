//! The host agent: runs the jobs claimed in this host's ledger and reports their status.
//!
//! The agent does not depend on the controller, schedulers or routes: a claim contains everything needed to run its job.
//!
//! Entry points: [`Agent::start`] with [`Options`], [`Agent::serve`] (the host API), [`Agent::stop_all`];
//! [`shim::main`], the process that holds one job; [`stack`], the root file systems.
//!
//! ```text
//!  claims --> supervisor (one thread, owns every core::job::Job) --> statuses, instances
//!                |  effects            ^  events
//!                v                     |
//!   workers: layers, scratch, shims    +-- follow (all shims), registrar (discovery), health checks
//!                |
//!                v
//!   shim per job: runtime, streams, log, attach, exec, exit.json
//! ```
//!
//! Invariants:
//! - State is on disk before anything relies on it: a claim before its job, "begun" before the program runs (so that a
//!   one-off job never runs twice), the exit before it is reported.
//! - Exactly one shim holds a job, and holds a lock in the job's directory. A job dies with its shim.
//! - A daemon exit does not affect jobs, their logs or their clients' positions; the next daemon adopts them.
//! - The supervisor never blocks: workers do the slow work and return events tagged with the run number.
//! - Every bound is in [`limits`], with its reason.
//!
//! Failure model: the daemon, or all processes at once, may die at any moment. System jobs are restarted in place for
//! as long as they are claimed. Services are restarted after a power failure, and otherwise replaced by their
//! scheduler. One-off jobs are lost in a power failure. A full disk blocks new layers and jobs, but never the end of
//! running ones. An unreachable store delays statuses and registrations, but never a job.
//!
//! Config values are sealed in claims and plans. Only [`secrets`] decrypts them, in the process that creates the container.
//!
//! Tests: golden scripts cover every transition of `core`; layers are tested with hostile tars; `tests/it` runs shims
//! and whole agents as root, with real jobs that are killed, starved and flooded.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod agent;
pub mod container_spec;
pub mod core;
mod effects;
mod first_request;
mod follow;
mod health;
pub mod layers;
pub mod limits;
mod monitors;
mod mounted_files;
mod options;
mod peer;
pub mod ports;
mod reclaim;
mod registrar;
mod reporter;
mod retain;
mod scrub;
pub mod secrets;
mod serve;
pub mod shim;
mod standbys;
mod start;
mod steps;
mod stray;
mod supervisor;
mod sweep;
mod trash;
pub mod usage;
pub mod users;
mod workers;

pub use agent::{Agent, StopError};
pub use container_spec::SocketView;
pub use data_dir::{disk, jobdir, process, stored, tree};
pub use logs::{self, segments};
pub use options::Options;
pub use peer::Peer;
pub use stack::clients::is_client_setting;
pub use start::AgentError;
pub use sweep::{has_running_jobs, sweep};
pub use trash::{Trash, TrashEntry};
pub use {stack, volumes};

#[cfg(test)]
fn test_spec() -> host_types::job::JobSpec {
    serde_json::from_str(
        r#"{"app":"a","app_name":"blog","process_type":"web","lifecycle":"service","args":["/bin/web"]}"#,
    )
    .expect("a minimal specification")
}

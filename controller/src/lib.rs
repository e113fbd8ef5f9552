//! The controller: the HTTP API over the platform's objects, and the deployer that moves apps between releases.
//!
//! The controller knows nothing of hosts, containers or placement: it writes the desired state into the cell and reads the result.
//! Entry points: [`run`] (the role), [`install_system_app`] (the platform's own apps, for the bootstrap) and [`formation`] (a release as
//! jobs).
//!
//! ```text
//! API call -> validate -> one store transaction (objects, cell, events) -> reply
//! cell watch -> mirror -> controller_core::deployment -> transactions     (the leader among controllers)
//! events watch -> buffer in memory -> streams
//! ```
//! Layers, each importing only those below it: `loops` and `endpoints`, then `operations`, then `changes`, then `records`.
//!
//! Invariants: every change is one transaction with its events, numbered without gaps; one active deployment per app; env values never
//! enter events or logs; an object is deleted with all its dependents or not at all. Failure model: crash-only; the next leader resumes
//! a deployment from the record and the cell alone; the store rejects every write of the leader's loops once its term
//! has ended. Tested by `tests/it` over a real socket and a store; the deployer's decisions by
//! `controller-core`.
#![forbid(unsafe_code)]

mod changes;
mod endpoints;
mod limits;
mod loops;
mod operations;
mod records;
mod run;

pub use changes::system::{
    InstallError, SystemApp, install_dashboard_route, install_receiver_route, install_system_app,
};
pub use endpoints::routes::acme::check_acme;
pub use limits::{GARBAGE_EVERY, GRACE_MS};
pub use loops::periodic::{Loop, Loops};
pub use records::apps::system::META_CRITICAL;
pub use records::jobs::template::formation;
pub use records::resources::datastores::install_providers;
pub use run::{Options, RunError, run, run_with_loops};

//! The controller: the HTTP API over the platform's objects, and the deployer that moves apps between releases.
//!
//! Knows no host, no container and no placement: it writes what it wants into the cell and reads what came of
//! it. Entry points: [`run`] (the role), [`install_system_app`] (the platform's own apps, for the bootstrap),
//! [`formation`] (a release as jobs), [`BackupIndex`] and [`archive`] (the files of backups and exports, for the command line).
//!
//! ```text
//! API call -> validate -> one store transaction (objects, cell, events) -> reply
//! cell watch -> mirror -> controller_core::deployment -> transactions     (the leader among controllers)
//! events watch -> ring in memory -> streams
//! ```
//! Invariants: every change is one transaction with the events that tell of it, numbered without gaps; one active
//! deployment per app; env values never enter events or logs; an object is deleted with all that hangs on it or
//! not at all. Failure model: crash-only; a deployment under way is gone on with by whichever controller leads
//! next, from the record and the cell alone; what a controller that lost its lease writes is refused by the store.
//! Tested by `tests/it` over a real socket and a store; the deployer's decisions by `controller-core`.
#![forbid(unsafe_code)]

mod access;
mod acme;
mod apps;
pub mod archive;
mod artifacts;
mod attach;
mod audit;
mod autoscale;
mod backup;
mod builds;
mod datastores;
mod deployer;
mod deployments;
mod domain;
mod events;
mod expanded;
mod feeds;
mod flynn;
mod formations;
mod garbage;
mod grpc;
mod history;
mod hosts;
mod images;
mod jobs;
mod keep;
mod keys;
mod leaders;
mod limits;
mod links;
mod logs;
mod moving;
mod network;
mod persist;
mod plans;
mod provider;
mod pushed;
mod releases;
mod resources;
mod restore;
mod routes;
mod run;
mod secrets;
mod serve;
mod services;
mod sinks;
mod sleep;
mod stack;
mod state;
mod storage;
mod system;
mod tasks;
mod template;
mod tokens;
mod traffic;
mod usage;
mod view;
mod volumes;
mod waiting;
mod why;

pub use acme::check_acme;
pub use backup::{BackupIndex, BackupPart};
pub use controller_core::limits::DESCRIPTION_BYTES_MAX;
pub use controller_core::retention::{of_app as kept_of, rollback_target};
pub use datastores::install_providers;
pub use limits::GRACE_MS;
pub use run::{Options, RunError, run};
pub use system::{InstallError, META_CRITICAL, SystemApp, install_system_app, install_system_route};
pub use template::formation;

//! The scheduling logic: decides which job runs on which host, and when a job is stopped, replaced or cleaned up.
//!
//! This crate has no store, socket or clock. A shell feeds the store's changes to [`View::apply`], gets a plan from
//! [`View::plan`], and commits it through [`Execution`], one guarded transaction at a time.
//!
//! ```text
//!  store --Change--> View { desired, cell } --plan(desired, cell, scope, now, rng)--> Plan
//!    ^                                                                                 |
//!    +------------ Transaction { guards, writes } <-- Execution <----------------------+
//! ```
//!
//! - [`Cell`] is the observed state: hosts, claims, statuses and ended jobs. [`Desired`] is the desired state:
//!   formations, one-off requests and tasks.
//! - [`plan()`] is level-triggered: the same view gives a plan with the same goal, however the view came about. Every
//!   [`Action`] has a reason. After a commit, the shell plans again only once its view has reached the commit's
//!   revision, so nothing is decided twice.
//! - `service` maintains formations, `ephemeral` runs one-off requests, `tasks` creates requests when they are due,
//!   `cleanup` turns ended claims into records, [`placement`] picks hosts, `volumes` blocks jobs whose volume is held or
//!   lost, [`custom`] checks the hosts that custom schedulers choose, and [`commit`] builds transactions.
//!
//! Invariants: a new claim is guarded by the planned revisions of its host's ledger and of its formation or request, so
//! two schedulers can neither overfill a host nor place one request twice. The leading scheduler adds its leadership as
//! a guard, so a deposed one commits nothing. A claim on a lost host is replaced and deleted only while the host is
//! absent. It stays until its replacement is up, unless it has a volume or was not up itself.
//!
//! Failure model: any commit may be refused, be lost, or succeed without a response, and the scheduler may stop at any
//! point. All state is in the store; crash counts come from the records of ended jobs.
//!
//! Tested by `tests/scripts` (scenarios of successive reconciles) and `tests/it/sim.rs` (many hosts, racing schedulers,
//! slow starts and host loss; never over capacity, never more jobs than desired, always converges).
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod cell;
mod cleanup;
pub mod commit;
mod crash;
pub mod custom;
pub mod desired;
mod draft;
mod ephemeral;
pub mod limits;
pub mod placement;
pub mod plan;
mod service;
mod tasks;
mod view;
mod volumes;

pub use cell::Cell;
pub use commit::{Execution, Guard, Mode, Outcome, Stamp, Transaction, Write};
pub use desired::Desired;
pub use plan::{Action, Plan, Proposal, Scope, Source, Why, plan};
pub use view::{Change, View};

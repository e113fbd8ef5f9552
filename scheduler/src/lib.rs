//! The scheduler role: watches the cell, lets `scheduler_core` plan, and commits the plans.
//!
//! It uses neither the host API nor the controller, and reads and writes only the cell state in the store. Entry
//! points: [`run`] (the role), [`place`] (the same commit for bootstrap, which has already chosen a host) and [`custom::serve`]
//! (the daemon's socket for apps that schedule services).
//!
//! ```text
//! watch cell/ --> View --plan--> Execution --transactions--> store
//!                  ^                                           |
//!                  +-------------- watch cell/ <---------------+
//! ```
//!
//! One thread owns the view and plans, one feeds it from the watch, and one renews the lease. Nothing is polled: a
//! store change or a deadline starts a plan, and the next plan waits until the view includes the previous commit.
//!
//! Invariants: only the leader commits, and every transaction carries its leadership as a guard, so the store refuses a
//! scheduler that was deposed without knowing it. All state is in the store.
//!
//! Failure model: crash-only. When the leader dies, its lease expires and another scheduler takes over; one that
//! restarts as the same job reclaims its leadership at once. The scheduler waits for an unreachable store.
//!
//! Tested by `tests/it` over real sockets against an in-memory store. `scheduler-core` tests the decisions.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod custom;
mod feed;
mod framework;
mod leader;
mod limits;
mod place;
mod run;
mod txn;

pub use place::{PlaceError, place};
pub use run::{Options, RunError, run};

//! Decides how a deployment moves jobs from one release to the next, and validates the controller's input.
//!
//! Has no store, HTTP or clock, and sees jobs only as counts: the shell in `controller` observes, executes and persists. Entry
//! points: [`deployment::Deployer`] (the state machine) and [`deployment::plan`] (its pure step), [`validate`],
//! [`names::generate`], [`retention::surplus`] (the history of an app that may be deleted).
//!
//! ```text
//!  Pending -> Running --plan: Command, Share* / Hold*, Set* / Wait* / LetGo--> Complete
//!                |  crashes, time-out, abort
//!                v
//!           RollingBack --plan_back: Set* / Wait* / LetGo--> Failed (the old formation exactly as it was)
//! ```
//! `tests/scripts/*.txt` cover every edge; `tests/it/sim.rs` crashes the controller at every edge.
//!
//! Invariants: a deployment's progress is derived from the formations, the jobs and its record, so any controller can resume it
//! at any moment, and no timeout restarts. A step never sets counts below the strategy's minimum ([`barrier::floor`]) or above
//! its maximum ([`barrier::ceiling`]). Old jobs are stopped only when their replacements are up. A deployment ends only when no
//! router sends requests to the replaced jobs (or a router has been stuck for [`limits::LET_GO_WAIT`]).
//!
//! Failure model: the shell may crash between any two effects; effects are idempotent and ordered; the store rejects a controller
//! that lost its lease.
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod autoscale;
pub mod barrier;
pub mod blocked;
pub mod build_variables;
pub mod compose;
pub mod datastore;
pub mod deployment;
pub mod exposure;
pub mod host_loss;
pub mod layer_copies;
pub mod limits;
pub mod move_in;
pub mod names;
pub mod preview;
pub mod resource_operation;
pub mod retention;
pub mod sleep;
pub mod stack_update;
pub mod standby;
pub mod trash;
pub mod validate;
pub mod verdict;
pub mod volume_move;

//! Shared test support: golden scripts, seed sweeps, a simulated network, guards.
//!
//! Independent of the crates under test; it sits at the bottom of the layer table as a dev-dependency. Entry points:
//! - [`script::run`] and [`script::run_sessions`]: files of commands with their expected trace; `UPDATE_GOLDEN=1` rewrites the
//!   traces, and the difference is reviewed.
//! - [`sweep()`]: one closure, many seeds. `SIM_SEED=0x2a` runs one seed, `SIM_SEEDS=20000` that many, `SIM_STEPS=n` sets the
//!   length of each run ([`steps`]); a failure prints the line that replays it.
//! - [`find`]: the reverse, for a seeded bug that a sweep must find.
//! - [`World`]: virtual time and a network that loses, delays, duplicates, reorders and partitions.
//! - [`codes`]: the error codes that tests have observed.
//! - [`TempDir`], [`wait_until`], [`root`]: a temporary directory, waiting with a deadline, privileges.
//! - [`unused_port`]: a port for a server that starts later, or for none.
//!
//! Invariant: the same seed gives the same run, on every machine.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

pub mod codes;
mod cpu;
mod port;
mod program;
pub mod root;
pub mod script;
mod sweep;
mod temp;
mod wait;
mod world;

pub use cpu::{cpu, thread_cpu};
pub use port::{unused_address, unused_port};
pub use program::{cached, program, python};
pub use sweep::{Verdict, find, seed_count, steps, sweep, sweep_wide};
pub use temp::TempDir;
pub use wait::{wait_for, wait_until};
pub use world::{Delivery, Faults, World};

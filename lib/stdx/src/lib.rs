//! Building blocks for pure cores: time as a value, seeded randomness and the state machine trait.
//!
//! The crate has no clock, entropy or I/O: a shell reads those through `os` and passes them in. Everything here is
//! deterministic on every machine, so a failing simulation can be replayed from its seed.
//!
//! Entry points: [`Instant`], [`Rng`], [`Machine`], [`Backoff`], [`BoundedQueue`], [`IntoTree`].
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

mod backoff;
mod hash;
mod machine;
mod queue;
mod rng;
mod time;
mod tree;

pub use backoff::Backoff;
pub use hash::hash;
pub use machine::Machine;
pub use queue::{BoundedQueue, Full};
pub use rng::Rng;
pub use time::Instant;
pub use tree::IntoTree;

//! The data model of Layer 0: ids, errors, job specifications, the cell's rows, artifacts and stack layers.
//!
//! The store, the network and the host agent use this crate instead of `types`, so a change to an app's record does not rebuild
//! them. `types` re-exports all of it. The rules for JSON are the same: fields are only added, and a missing field has a default
//! that preserves the old meaning.
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod access;
pub mod artifact;
pub mod cell;
pub mod container;
pub mod datastore;
pub mod encryption;
pub mod error;
pub mod fault;
pub mod flynn;
pub mod harm;
pub mod host;
pub mod id;
pub mod job;
pub mod limit;
pub mod listening;
pub mod network;
pub mod path_group;
pub mod readiness;
pub mod reservation;
pub mod scheduling;
pub mod secret;
pub mod stack;
pub mod step;
pub mod text;
pub mod traffic;
pub mod units;

pub use error::{ApiError, Code};
pub use fault::Fault;
pub use id::*;

/// A string map, used for environments and metadata.
pub type Map = alloc::collections::BTreeMap<alloc::string::String, alloc::string::String>;

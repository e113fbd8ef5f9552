//! The declarations of Layer 0: the endpoints of hosts and blob stores, the tables that hosts and schedulers use, and socket paths.
//!
//! The store, discovery and the host agent use this crate instead of `api`, so a change to the controller's API does not rebuild
//! them. `api` re-exports all of it.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod blobs;
pub mod breakdown;
pub mod build;
pub mod cell;
pub mod datastore;
pub mod discovery;
pub mod host;
pub mod keyring;
pub mod logs;
pub mod metrics;
pub mod objects;
pub mod paths;
pub mod scheduling;
pub mod services;
pub mod stamp;
pub mod standbys;
pub mod trust;

//! The platform's data model: ids, API objects, job specifications and errors.
//!
//! The crate has no I/O, store or HTTP code. Its types are sent between processes or stored on disk, so their JSON must
//! stay compatible: fields are only added, and a missing field has a default that preserves the old meaning.
//!
//! It defines the objects of Layer 1, and re-exports those of Layer 0 from `host-types`.
//!
//! Entry points: [`id`], [`job`], [`app`], [`access`], [`host`], [`cell`], [`rollout`], [`route`], [`limit`],
//! [`provider`], [`secret`], [`sink`], [`error`], [`fault`], [`flynn`].
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod access;
pub mod app;
pub mod audience;
pub mod code;
pub mod compose;
pub mod condition;
pub mod dotenv;
pub mod git_url;
pub mod host_loss;
pub mod login;
pub mod manifest;
pub mod move_in;
pub mod operation;
pub mod outcomes;
pub mod preview;
pub mod process;
pub mod procfile;
pub mod project;
pub mod provider;
pub mod ranges;
pub mod resource_operation;
pub mod retention;
pub mod rollout;
pub mod route;
pub mod sink;
pub mod stack_update;
pub mod trash;
pub mod verdict;

pub use error::{ApiError, Code};
pub use fault::Fault;
pub use host_types::{
    artifact, cell, container, datastore, encryption, error, fault, flynn, harm, host, id, job, limit, listening,
    network, path_group, readiness, reservation, scheduling, secret, stack, step, text, traffic, units,
};
pub use id::*;

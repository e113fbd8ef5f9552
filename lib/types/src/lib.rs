//! The platform's data model: ids, API objects, job specifications and errors.
//!
//! The crate has no I/O, store or HTTP code. Its types are sent between processes or stored on disk, so their JSON must
//! stay compatible: fields are only added, and a missing field has a default that preserves the old meaning.
//!
//! Entry points: [`id`], [`job`], [`app`], [`access`], [`host`], [`cell`], [`rollout`], [`route`], [`limit`],
//! [`provider`], [`secret`], [`sink`], [`error`], [`fault`], [`flynn`].
#![no_std]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

extern crate alloc;

pub mod access;
pub mod app;
pub mod cell;
pub mod compose;
pub mod condition;
pub mod container;
pub mod datastore;
pub mod dotenv;
pub mod encryption;
pub mod error;
pub mod fault;
pub mod flynn;
pub mod git_url;
pub mod host;
pub mod id;
pub mod job;
pub mod limit;
pub mod listening;
pub mod manifest;
pub mod network;
pub mod preview;
pub mod process;
pub mod procfile;
pub mod provider;
pub mod resource_operation;
pub mod retention;
pub mod rollout;
pub mod route;
pub mod secret;
pub mod sink;
pub mod stack;
pub mod step;
pub mod text;
pub mod traffic;
pub mod trash;
pub mod units;

pub use error::{ApiError, Code};
pub use fault::Fault;
pub use id::*;

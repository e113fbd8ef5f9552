//! Runs one member of a datastore: the shell around [`pg_appliance_core::Peer`], the [`Appliance`] trait that each
//! engine implements, and its implementations, [`Postgres`], [`Redis`] and [`Mysql`].
//!
//! A member is a tenant's job. It has no access to hosts, the store or other datastores; its only link to the platform
//! is its host's [`member_api`].
//!
//! ```text
//! member API --views, lease--> Peer --orders--> worker --> Appliance --> the database, on the volume
//!            <--proposals, reports--   \--pool--> PgBouncer     archiver --> Archive --> blobs or S3
//! ```
//!
//! [`move_in`] is the job of an app that fills a new datastore from another server.
//!
//! Invariants: only the state machine's orders change a database's role. A new copy is built beside the old one and
//! replaces it atomically. A member whose copy is damaged exits, and restarts with a new identity.
//!
//! Tested on real clusters by `testbed/tests/it/datastores.rs` and `engines.rs`, and by `cargo xtask testbed pg-faults` and
//! `engine-faults`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod appliance;
mod archive;
mod error;
mod figures;
mod forks;
mod limits;
mod member;
pub mod member_api;
pub mod move_in;
mod mysql;
mod peers;
mod postgres;
mod program;
mod redis;
mod site;
mod tools;
mod volume;

pub use appliance::{Appliance, Scrubbed, Shipped};
pub use archive::{Archive, ArchiveLocation, Whose};
pub use error::Error;
pub use member::run;
pub use mysql::Mysql;
pub use postgres::{Postgres, fetch_log};
pub use redis::Redis;
pub use site::{Options, Site};
pub use tools::{export, run_tool};

//! Runs one member of a datastore: the shell around [`pg_appliance_core::Peer`], the shape that every database fills for it
//! ([`Appliance`]), and the two that do, [`Postgres`] and [`Redis`].
//!
//! A member is a tenant's job. It knows no host, no store and no other datastore: all it has of the platform is its host's [`desk`].
//!
//! ```text
//! desk --views, lease--> Peer --orders--> worker --> Appliance --> the database, on the volume
//!      <--proposals, reports--   \--pool--> PgBouncer     archiver --> Archive --> blobs or S3
//! ```
//! Invariants: only the machine's orders change what a database is. A copy is made beside the old one and takes its place in one
//! step. A member whose copy is damaged ends, and begins again under another name.
//!
//! Tested on real clusters by `testbed/tests/it/datastores.rs` and `cargo xtask testbed pg-faults`.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod appliance;
mod archive;
pub mod desk;
mod error;
mod limits;
mod member;
mod postgres;
mod program;
mod redis;
mod site;
mod tools;
mod volume;

pub use appliance::{Appliance, Shipped};
pub use archive::{Archive, Place, Whose};
pub use error::Error;
pub use member::run;
pub use postgres::{Postgres, fetch_log};
pub use redis::Redis;
pub use site::{Options, Site};
pub use tools::run_tool;

//! Declarations that components share: endpoints, request and response bodies, store tables, socket paths and file formats.
//!
//! It declares those of Layer 1, and re-exports those of Layer 0 from `host-api`.
//!
//! `rpc` calls the endpoints, `rpc-server` serves them, and `store-client` reads the tables ([`cell`], [`discovery`], [`objects`]).
//! A few small clients stand beside the declarations that they use: [`barrier`], [`blobs`], [`following`], [`overview`], [`probes`],
//! [`resources`] and [`verdicts`].
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod acme;
pub mod alerts;
pub mod archive;
pub mod backup;
pub mod backup_tables;
pub mod barrier;
pub mod certificates;
pub mod controller;
pub mod dashboard;
pub mod dumps;
pub mod encryption;
pub mod entry;
pub mod following;
pub mod health;
pub mod indexes;
pub mod move_in;
pub mod objects;
pub mod operator;
pub mod overview;
pub mod phases;
pub mod probes;
pub mod receiver;
pub mod releases;
pub mod resources;
pub mod router;
pub mod silence;
pub mod sink_destination;
pub mod stack_updates;
pub mod upgrade;
pub mod users;
pub mod verdicts;

pub use host_api::{
    blobs, breakdown, build, cell, datastore, discovery, host, keyring, logs, metrics, paths, scheduling, stamp,
    standbys, trust,
};

//! Declarations that components share: endpoints, request and response bodies, store tables, socket paths and file formats.
//!
//! `rpc` calls the endpoints, `rpc-server` serves them, and `store-client` reads the tables ([`cell`], [`discovery`], [`objects`]).
//! A few small clients stand beside the declarations that they use: [`blobs`], [`following`], [`overview`] and [`probes`].
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod acme;
pub mod alerts;
pub mod archive;
pub mod backup;
pub mod backup_tables;
pub mod blobs;
pub mod build;
pub mod cell;
pub mod certificates;
pub mod controller;
pub mod dashboard;
pub mod datastore;
pub mod discovery;
pub mod encryption;
pub mod following;
pub mod health;
pub mod host;
pub mod keyring;
pub mod logs;
pub mod manifest;
pub mod metrics;
pub mod moment;
pub mod next_release;
pub mod objects;
pub mod operator;
pub mod overview;
pub mod paths;
pub mod phases;
pub mod probes;
pub mod receiver;
pub mod router;
pub mod scheduling;
pub mod settings_json;
pub mod sink_destination;
pub mod timetable;
pub mod trust;
pub mod upgrade;

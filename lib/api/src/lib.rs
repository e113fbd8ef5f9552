//! Where components meet: one declaration per endpoint, the server and the client around it, the store's
//! client, and the typed views of what is in the store.
//!
//! Knows no component: it says how they talk, not what they do. Entry points: [`Service`]
//! and [`Client`] over [`Endpoint`]s; [`store`] for keys and
//! [`Table`](table::Table)s of typed rows over them: [`cell`], [`discovery`], [`objects`];
//! [`attach`] for the frames of an attached job. Nothing else in the platform builds a key.
#![warn(missing_docs)]
#![forbid(unsafe_code)]

pub mod acme;
pub mod attach;
pub mod blobs;
pub mod build;
pub mod cell;
pub mod certificates;
pub mod client;
pub mod controller;
pub mod datastore;
pub mod discovery;
pub mod door;
pub mod endpoint;
pub mod following;
pub mod host;
pub mod manifest;
pub mod moment;
pub mod objects;
pub mod openapi;
pub mod overview;
pub mod paths;
pub mod pem;
pub mod phases;
pub mod probes;
pub mod receiver;
pub mod remote;
pub mod ring;
pub mod router;
pub mod scheduling;
pub mod serve;
pub mod settings_json;
pub mod store;
pub mod switchboard;
pub mod table;
pub mod timetable;
pub mod tls;
pub mod trust;
mod wire;

pub use client::{CallError, Client};
pub use endpoint::{Endpoint, Lines, Raw, Upgrade};
pub use serve::Service;

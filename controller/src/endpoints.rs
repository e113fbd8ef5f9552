//! The HTTP and gRPC API, in one directory per subject. [`table`] registers every endpoint.
//!
//! A handler commits one change, or writes the record of an operation and follows it. It imports nothing from `loops`.

pub(crate) mod access;
pub(crate) mod apps;
pub(crate) mod cluster;
mod compose;
mod connections;
pub(crate) mod deployments;
mod etag;
mod events;
mod flynn;
mod follow;
pub(crate) mod formations;
mod github;
mod grpc;
pub(crate) mod harms;
pub(crate) mod images;
mod imports;
pub(crate) mod jobs;
mod metrics;
mod operations;
pub(crate) mod previews;
pub(crate) mod releases;
pub(crate) mod resources;
pub(crate) mod routes;
pub(crate) mod table;
mod trash;
pub(crate) mod volumes;

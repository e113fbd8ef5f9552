//! The HTTP and gRPC API, in one directory per subject. [`table`] registers every endpoint.
//!
//! This layer imports `records` and `changes`, and nothing from `loops`.

pub(crate) mod access;
mod apps;
pub(crate) mod cluster;
mod compose;
mod connections;
mod deployments;
mod events;
mod flynn;
mod formations;
mod grpc;
mod images;
mod imports;
mod jobs;
mod metrics;
mod operations;
mod previews;
mod releases;
mod resources;
pub(crate) mod routes;
pub(crate) mod table;
mod trash;
mod volumes;

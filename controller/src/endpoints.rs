//! The HTTP and gRPC API, in one directory per subject. [`table`] registers every endpoint.
//!
//! A handler commits one change, or writes the record of an operation and follows it. A change that an operation makes too is in
//! `changes`. This layer imports nothing from `loops`.

pub(crate) mod access;
mod apps;
mod cluster;
mod compose;
mod connections;
mod deployments;
mod etag;
mod events;
mod flynn;
mod follow;
mod formations;
mod github;
mod grpc;
pub(crate) mod harms;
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

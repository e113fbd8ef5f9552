//! The controller over its socket, on a real store and the real scheduler, with a fake host.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod apps;
mod backups;
mod deploys;
mod events;
mod failures;
mod flynns;
mod grpc;
mod host;
mod host_storage;
mod images;
mod imports;
mod jobs;
mod keyring;
mod layers;
mod maintenance;
mod names;
mod network;
mod openapi;
mod permissions;
mod pushes;
mod registries;
mod remote_access;
mod resource_operations;
mod resources;
mod restarts;
mod rollouts;
mod routes;
mod scaling;
mod secrets;
mod settings;
mod sleeps;
mod system;
mod trash;
mod wire;
mod world;

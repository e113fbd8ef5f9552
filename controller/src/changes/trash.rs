//! The trash: deletes that can be undone.
//!
//! Rows that have no effect without their app stay in their tables: releases, deployments, builds, the repository, volume
//! records, and a datastore's roles and archive. Garbage collection and key rotation therefore treat them as in use. All other
//! rows move into the app's record or its parts.
//!
//! ```text
//! app, datastore   Deleting -> Kept -> Restoring -> (live)
//! volume           Renaming -> Kept -> Renaming  -> (live)
//!                               '-> Evicted -> (purged)
//! ```
//! Each step reads the record in its own transaction, so steps may run on several controllers at once and continue after a crash.

pub(crate) mod delete;
pub(crate) mod purge;
mod routes;
pub(crate) mod undelete;
pub(crate) mod undelete_resource;
pub(crate) mod volumes;

//! Background loops. Every controller runs them, and most act only while their controller is the leader.
//!
//! This layer imports `records` and `changes`, and nothing from `endpoints`.

mod autoscale;
pub(crate) mod datastores;
pub(crate) mod deployer;
pub(crate) mod garbage;
pub(crate) mod imports;
pub(crate) mod previews;
pub(crate) mod resource_operations;
pub(crate) mod resources;
pub(crate) mod sleep;
pub(crate) mod trash;
pub(crate) mod volume_moves;
mod watch;

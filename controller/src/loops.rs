//! Background loops. `leader` starts most of them for a term; the deployer and `sleep` run in every controller.
//!
//! This layer imports `records` and `changes`, and nothing from `endpoints`.

mod autoscale;
mod datastores;
pub(crate) mod deployer;
pub(crate) mod garbage;
mod imports;
pub(crate) mod leader;
mod previews;
mod resource_operations;
mod resources;
pub(crate) mod sleep;
mod trash;
mod volume_moves;
mod watch;

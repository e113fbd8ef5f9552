//! Background loops. `leader` starts most of them for a term; the deployer and `sleep` run in every controller.
//!
//! This layer imports `records`, `changes` and `operations`, and nothing from `endpoints`.

mod autoscale;
mod blocked;
mod datastores;
pub(crate) mod deployer;
mod drains;
mod failures;
pub(crate) mod garbage;
mod layer_copies;
pub(crate) mod leader;
mod logins;
pub(crate) mod migration;
pub(crate) mod periodic;
mod previews;
mod resources;
pub(crate) mod sleep;
mod stack;
mod standbys;
mod trash;

//! Commands for databases and volumes.

pub(crate) mod datastore;
mod local;
pub(crate) mod resource;
pub(crate) mod trash;
pub(crate) mod volume;

//! Endpoints for the cluster as a whole: status, settings, log sinks, backup and restore.

pub(crate) mod backup;
pub(crate) mod keyring;
pub(crate) mod network;
pub(crate) mod restore;
pub(crate) mod retention;
pub(crate) mod scheduled_backups;
pub(crate) mod sinks;
pub(crate) mod status;

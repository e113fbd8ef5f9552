//! Endpoints for the cluster as a whole: status, settings, log sinks, backup and restore.

pub(crate) mod alerts;
pub(crate) mod backup;
pub(crate) mod barrier;
pub(crate) mod entry;
pub(crate) mod host_loss;
pub(crate) mod host_timeouts;
pub(crate) mod hosts;
pub(crate) mod keyring;
pub(crate) mod network;
pub(crate) mod restore;
pub(crate) mod scheduled_backups;
pub(crate) mod sinks;
pub(crate) mod status;

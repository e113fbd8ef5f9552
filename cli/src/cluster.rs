//! Commands for the cluster as a whole.

pub(crate) mod alert;
pub(crate) mod backup;
pub mod backups;
pub(crate) mod clusters;
pub mod doctor;
pub(crate) mod host_loss;
pub(crate) mod sink;
pub(crate) mod status;

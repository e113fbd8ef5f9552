//! Commands for the cluster as a whole.

pub(crate) mod alert;
pub(crate) mod backup;
pub mod backups;
pub(crate) mod clusters;
pub mod doctor;
pub(crate) mod sink;
pub(crate) mod status;

//! The decisions of backups. They use no clock, file or store.

pub(crate) mod catalog;
pub(crate) mod credentials;
pub(crate) mod guards;
pub(crate) mod schedule;
pub(crate) mod selection;
pub(crate) mod shared_volumes;

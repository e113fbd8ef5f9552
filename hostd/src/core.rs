//! The daemon's decisions as pure functions: no clock, file, socket or store. The other modules supply the inputs and act on the results.

pub(crate) mod admission;
pub(crate) mod alerts;
pub(crate) mod certificates;
pub(crate) mod compose;
pub(crate) mod cut_off;
pub(crate) mod encryption;
pub(crate) mod entry;
pub(crate) mod gateway;
pub(crate) mod history;
pub(crate) mod keyring;
pub(crate) mod membership;
pub(crate) mod paths;
pub(crate) mod permissions;
pub(crate) mod subnet;
pub(crate) mod system_apps;
pub(crate) mod totals;

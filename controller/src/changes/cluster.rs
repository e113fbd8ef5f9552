//! The cluster's settings, which requests and restores both write.

pub(crate) mod alerts;
pub(crate) mod entry;
pub(crate) mod github;
pub(crate) mod host_timeouts;
pub(crate) mod log_retention;
pub(crate) mod network;
pub(crate) mod oidc;
pub(crate) mod proxies;
pub(crate) mod reservations;
pub(crate) mod retention;
pub(crate) mod route_timeouts;
pub(crate) mod sinks;

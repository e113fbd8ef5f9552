//! Decisions without I/O: the choice of a proxy, the target of a redirect, and retries.

pub(crate) mod proxy;
pub(crate) mod redirect;
pub(crate) mod retry;

//! Pure decision logic: no clock, store or network.

pub(crate) mod plan;
pub(crate) mod renewal;

//! Decisions, without clock, store or network.

pub(crate) mod plan;

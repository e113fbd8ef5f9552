//! Decisions and formats without I/O.

pub(crate) mod form;
pub(crate) mod format;
pub(crate) mod github;
pub(crate) mod graph;
pub(crate) mod screen;
pub(crate) mod security;
pub(crate) mod throttle;

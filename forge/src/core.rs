//! The decisions, as pure code.

pub(crate) mod dialect;
pub mod messages;
pub(crate) mod remote;
pub(crate) mod settings;
pub(crate) mod tracker;
pub(crate) mod webhook;

//! The decisions, as pure code.

pub(crate) mod checks;
pub(crate) mod dialect;
pub(crate) mod gitlab;
pub(crate) mod hold;
pub mod messages;
mod pace;
pub(crate) mod remote;
pub(crate) mod settings;
pub(crate) mod tracker;
pub(crate) mod webhook;

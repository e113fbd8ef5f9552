//! Commands for apps and their configuration.

pub(crate) mod app;
pub(crate) mod archive;
pub(crate) mod compose;
pub(crate) mod env;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod meta;
pub(crate) mod open;
pub(crate) mod rename;
pub(crate) mod secrets;

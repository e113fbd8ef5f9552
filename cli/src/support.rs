//! Code that the commands share.

pub mod barrier;
pub mod consent;
pub mod context;
pub mod failure;
pub(crate) mod flags;
pub(crate) mod follow;
pub(crate) mod git_remote;
pub mod input;
pub(crate) mod local_user;
pub(crate) mod logins;
pub(crate) mod nearest;
pub mod output_file;
pub(crate) mod plan;
pub(crate) mod program;
pub mod term;
pub(crate) mod terminal;

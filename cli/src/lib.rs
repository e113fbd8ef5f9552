//! The command line: every command that only calls the API.
//!
//! One directory holds each group of commands, and `commands` has the table from which the parser, help, completions and
//! `docs/cli.md` come. The crate links no server. The `slipway` binary adds the commands that need a host through [`LocalHost`].

mod access;
mod apps;
pub mod cluster;
mod commands;
mod data;
pub mod help;
pub mod jobs;
mod mcp;
mod releases;
pub mod routes;
pub mod support;

pub use commands::{command, main};
pub use support::context::Context;
pub use support::failure::{Exit, report};
pub use support::program::{HostSettings, LocalHost, Program};

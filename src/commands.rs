//! The commands that need a host. All others are in the `cli` crate.

use std::process::ExitCode;

use anyhow::Result;
use clap::Subcommand;
use cli::{Context, Exit};

use crate::role;

mod build;
mod discover;
pub(crate) mod doctor;
mod etcd;
mod host;
mod init;
pub(crate) mod invite;
mod join;
mod preflight;
mod store;
mod upgrade;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Build an app on this machine as a push would, without a cluster
    Build(build::Build),
    /// Run or manage this host's daemon, and list, drain or remove hosts
    Host(host::Host),
    /// List and register service instances, and render files from them
    Discover(discover::Discover),
    /// Run a standalone store member, or inspect and maintain the store
    Store(store::Store),
    /// Create a cluster with this machine as its first host
    Init(init::Init),
    /// Add this machine to an existing cluster
    Join(join::Join),
    /// Create a join token for another host
    Invite(invite::Invite),
    /// Install a new version on every host and restart the system apps, one at a time
    Upgrade(upgrade::Options),
    #[command(flatten)]
    Role(role::Command),
}

pub(crate) fn dispatch(command: Command, context: &Context) -> Result<ExitCode> {
    match command {
        Command::Build(args) => build::build(context, &args),
        Command::Host(args) => return host::host(context, args),
        Command::Discover(args) => return discover::discover(context, args),
        Command::Store(store) => return store::store(context, store),
        Command::Init(args) => init::init(context, &args),
        Command::Join(args) => join::join(context, args),
        Command::Invite(args) => invite::invite(context, args),
        Command::Upgrade(args) => upgrade::upgrade(context, &args),
        Command::Role(role) => return role::run(role),
    }?;
    Ok(Exit::Success.into())
}

#[cfg(test)]
mod tests;

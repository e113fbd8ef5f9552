//! The interface between the portable commands and the binary that contains them.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use api::controller::LogMessage;
use clap::{ArgMatches, Command};
use rpc::client::Query;
use types::{AppId, HostId};

use crate::cluster::doctor::findings::Seen;
use crate::support::context::Context;

/// A binary that contains the command line.
#[derive(Debug)]
pub struct Program {
    /// The commit that it was built from.
    pub commit: &'static str,
    /// Its support for running on a host; `None` in the client-only binary.
    pub host: Option<&'static dyn LocalHost>,
}

impl Program {
    /// Version and commit, for display.
    #[must_use]
    pub fn version(&self) -> String {
        format!("{} (commit {})", env!("CARGO_PKG_VERSION"), self.commit)
    }

    /// The version with the commit as build metadata. Hosts report it, so that `doctor` sees a half-upgraded cluster.
    #[must_use]
    pub fn build(&self) -> String {
        format!("{}+{}", env!("CARGO_PKG_VERSION"), self.commit)
    }
}

/// The part of `host.json` that the portable commands need.
#[derive(Debug)]
pub struct HostSettings {
    /// The host's name.
    pub host: HostId,
    /// The directory of its sockets.
    pub run_dir: PathBuf,
    /// The domain that the host was created with.
    pub domain: String,
    /// The router's HTTP port.
    pub http_port: u16,
    /// The router's HTTPS port.
    pub https_port: Option<u16>,
    /// The git receiver's port.
    pub ssh_port: u16,
}

/// The commands and lookups that need the daemon's own code. `file` is the value of `--config`.
pub trait LocalHost: Debug + Sync {
    /// Add the commands that only a host has.
    fn add_commands(&self, root: Command) -> Command;

    /// Run one of those commands.
    fn run(&self, matches: &ArgMatches, context: &Context) -> Result<ExitCode>;

    /// Whether this machine has a host configuration.
    fn is_configured(&self, file: Option<&Path>) -> bool;

    /// Read the host configuration.
    fn settings(&self, file: Option<&Path>) -> Result<HostSettings>;

    /// Fail if this host was removed from its cluster.
    fn check_member(&self, file: Option<&Path>) -> Result<()>;

    /// The cluster's hosts as last recorded on disk, which needs no quorum.
    fn known_hosts(&self, file: Option<&Path>) -> Result<BTreeSet<HostId>>;

    /// The cluster's status and conditions, as this host sees them.
    ///
    /// # Errors
    /// If the host's store member does not respond.
    fn status(&self, file: Option<&Path>) -> Result<api::overview::ClusterStatus>;

    /// The last lines of an app's jobs on this host, read from disk. `query` is that of the host API.
    fn stored_log(&self, file: Option<&Path>, app: &AppId, query: Query<'_>) -> Result<Vec<LogMessage>>;

    /// Inspect this machine and its cluster for `doctor`.
    fn inspect(&self, context: &Context) -> Result<Seen>;

    /// The address and certificate pin for remote clients. A standalone host opens its port for them.
    fn open_api(&self, context: &Context) -> Result<(SocketAddr, String)>;
}

//! Gives the portable command line its access to this host.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;

use anyhow::Result;
use api::controller::LogMessage;
use clap::{ArgMatches, FromArgMatches as _, Subcommand as _};
use cli::cluster::doctor::findings::Seen;
use cli::{Context, HostSettings, LocalHost};
use hostd::config::{self, Config};
use rpc::client::Query;
use types::{AppId, HostId};

use crate::commands::{self, Command};

mod logs;

#[derive(Debug)]
pub(crate) struct ThisHost;

impl LocalHost for ThisHost {
    fn add_commands(&self, root: clap::Command) -> clap::Command {
        Command::augment_subcommands(root)
    }

    fn run(&self, matches: &ArgMatches, context: &Context) -> Result<ExitCode> {
        commands::dispatch(Command::from_arg_matches(matches)?, context)
    }

    fn is_configured(&self, file: Option<&Path>) -> bool {
        config::file_path(file).exists()
    }

    fn settings(&self, file: Option<&Path>) -> Result<HostSettings> {
        let Config { host, run_dir, domain, http_port, https_port, ssh_port, .. } = Config::load(file)?;
        Ok(HostSettings { host, run_dir, domain, http_port, https_port, ssh_port })
    }

    fn check_member(&self, file: Option<&Path>) -> Result<()> {
        hostd::removal::check(&Config::load(file)?)
    }

    fn known_hosts(&self, file: Option<&Path>) -> Result<BTreeSet<HostId>> {
        hostd::members::last_known(&Config::load(file)?)
    }

    fn status(&self, file: Option<&Path>) -> Result<api::overview::ClusterStatus> {
        let config = Config::load(file)?;
        health::status(&config.run_dir, hostd::members::last_known(&config)?)
    }

    fn stored_log(&self, file: Option<&Path>, app: &AppId, query: Query<'_>) -> Result<Vec<LogMessage>> {
        logs::read(&Config::load(file)?, app, query)
    }

    fn inspect(&self, context: &Context) -> Result<Seen> {
        commands::doctor::inspect(context)
    }

    fn open_api(&self, context: &Context) -> Result<(SocketAddr, String)> {
        commands::invite::open_api(context)
    }
}

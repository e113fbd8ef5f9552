//! `invite`: create, list and revoke the one-time tokens with which hosts join.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::trust::{AUTHORITY_ID, OUTSIDE, TOKENS};
use clap::{Args, Subcommand};
use cli::Context;
use cli::support::term::{self, Format};
use hostd::config::{self, Config, PORT, Raw};
use store_client::StoreClient;
use trust::Token;
use types::ApiError;

use crate::host_config::HostConfig as _;

#[derive(Debug, Args)]
pub(crate) struct Invite {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Validity of the invitation in minutes, at most a week
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=10_080))]
    minutes: u64,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List unused invitations
    List,
    /// Revoke an invitation
    Remove {
        /// Invitation name: the part of the token after the first dash
        invitation: String,
    },
}

/// Opens the cluster port. A standalone host has none until its first invitation or API token.
fn open(context: &Context, config: &Config) -> Result<Config> {
    let raw = Raw { port: Some(PORT), ..config::read(&config.file)? };
    let opened = raw.clone().check(&config.file)?;
    crate::commands::host::check_cluster_ports(&opened)?;
    config::write(&config.file, &raw)?;
    let ports = if config.store.is_some() { format!("port {PORT}") } else { format!("ports {PORT} and {}", PORT + 1) };
    term::note(&format!("opening {ports} to the network; jobs keep running"));
    crate::commands::host::restart(&opened)?;
    context.host_config()
}

/// This host's configuration, after opening the cluster port if necessary.
pub(crate) fn opened(context: &Context) -> Result<Config> {
    let config = context.host_config()?;
    match config.port {
        Some(_) => Ok(config),
        None => open(context, &config),
    }
}

pub(crate) fn invite(context: &Context, args: Invite) -> Result<()> {
    let mut config = context.host_config()?;
    if args.verb.is_none() {
        config = opened(context)?;
    }
    let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(Duration::from_secs(3));
    match args.verb {
        None => create(context, &config, &store, args.minutes),
        Some(Verb::List) => list(context, &store),
        Some(Verb::Remove { invitation }) => {
            let name = invitation.parse::<Token>().map_or(invitation, |token| token.name());
            if !TOKENS.delete(&store, &[&name])?.1 {
                let error = ApiError::not_found("invitation", &name);
                return Err(error.hint("`slipway invite list` lists unused invitations").into());
            }
            term::note(&format!("revoked invitation {name}"));
            Ok(())
        }
    }
}

fn create(context: &Context, config: &Config, store: &StoreClient, minutes: u64) -> Result<()> {
    let (invitation, expires_ms) = hostd::invitations::add(config, store, minutes)?;
    if context.format == Format::Json {
        return term::json(&serde_json::json!({ "token": invitation, "expires_ms": expires_ms }));
    }
    term::out(&invitation);
    if config.reached_at()?.is_loopback() {
        term::note(
            "warning: no other machine can use it: this host has no default route for IPv4, and `slipway init --address` names its address on a private network",
        );
    }
    term::note(&format!("valid for one host, for {minutes} minutes"));
    term::note(&format!("next, on that host: slipway join {invitation}"));
    Ok(())
}

fn list(context: &Context, store: &StoreClient) -> Result<()> {
    let (rows, _) = TOKENS.list(store, &[])?;
    if context.format == Format::Json {
        let shown = rows.iter().map(|row| serde_json::json!({ "name": row.id, "expires_ms": row.value.expires_ms }));
        return term::json(&shown.collect::<Vec<_>>());
    }
    let now = os::clock::wall().unix_millis();
    let left = |until: u64| match until.checked_sub(now) {
        Some(left) => format!("{} min", left.div_ceil(60_000)),
        None => "expired".to_owned(),
    };
    let rows: Vec<Vec<String>> = rows.iter().map(|row| vec![row.id.clone(), left(row.value.expires_ms)]).collect();
    term::table(&["NAME", "LEFT"], &rows);
    Ok(())
}

/// Timeout for the cluster to create the API's certificate.
const CERTIFICATE_WAIT: Duration = Duration::from_secs(20);

/// The API's address and certificate pin. A standalone host opens its cluster port first.
pub(crate) fn open_api(context: &Context) -> Result<(SocketAddr, String)> {
    let config = opened(context)?;
    let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(Duration::from_secs(3));
    let record = os::clock::wait_for(CERTIFICATE_WAIT, || OUTSIDE.get(&store, &[AUTHORITY_ID]).transpose());
    let record = record.context("the cluster has no API certificate yet: its first host is still starting")??;
    let pin = rpc::tls::pin_of(&trust::der_of(&record.value.certificate)?);
    let address = SocketAddr::new(
        config.public_addresses.first().copied().map_or_else(|| config.reached_at(), Ok)?,
        config.port.unwrap_or(PORT),
    );
    Ok((address, pin))
}

//! The TLS gateway on this host's cluster port: maps each target to local sockets. `core::gateway` authorizes clients.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use api::controller::OUTSIDE;
use api::paths;
use os::signal::Shutdown;
use rpc::tls::ServerConfig;
use rpc_server::gateway::{self, Authorizer, Caller, Hello};
use store_client::StoreClient;

use super::admission::join_socket;
use super::members::Members;
use crate::config::Config;
use crate::core::gateway::{Target, is_allowed};
use crate::keyring;
use crate::tls::api_certificate::ApiCertificates;
use crate::tls::ca;

/// Listens on `port` until `shutdown`.
pub(crate) fn open(
    config: &Config,
    port: u16,
    members: &Members,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<()> {
    let listener = os::socket::listen_on_all(port).with_context(|| format!("listen for other hosts on port {port}"))?;
    let tls = ca::files(config).server_for_all()?;
    let targets = Targets {
        run_dir: config.run_dir.clone(),
        members: members.clone(),
        api: ApiCertificates::follow(config, store, shutdown)?,
    };
    Ok(gateway::open(listener, &tls, shutdown, Arc::new(targets))?)
}

struct Targets {
    run_dir: PathBuf,
    members: Members,
    api: Arc<ApiCertificates>,
}

impl Authorizer for Targets {
    fn sockets(&self, target: &str) -> Vec<PathBuf> {
        match Target::parse(target) {
            Some(Target::Join) => vec![join_socket(&self.run_dir)],
            Some(Target::Api) => {
                let mut sockets = paths::sockets_here(&self.run_dir, OUTSIDE);
                sockets.push(paths::service_anywhere(&self.run_dir, OUTSIDE));
                sockets
            }
            Some(Target::Keys) => vec![keyring::keys_socket(&self.run_dir)],
            Some(Target::Upgrade) => vec![crate::upgrade::socket(&self.run_dir)],
            Some(Target::Host) => vec![paths::host_socket(&self.run_dir)],
            Some(Target::Service(name)) => paths::sockets_here(&self.run_dir, name),
            None => Vec::new(),
        }
    }

    fn tls_config(&self, target: &str, hello: &Hello<'_>) -> Option<Arc<ServerConfig>> {
        (Target::parse(target) == Some(Target::Api)).then(|| self.api.choose(hello)).flatten()
    }

    fn expects(&self, address: IpAddr) -> bool {
        self.members.have_address(address)
    }

    fn admits(&self, caller: &Caller<'_>, target: &str) -> bool {
        is_allowed(target, || self.members.is_member(caller))
    }
}

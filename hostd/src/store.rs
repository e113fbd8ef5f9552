//! This host's store socket, backed by a local member or by an external etcd cluster. Clients see no difference.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use consensus::{PeerAuthorizer, Replica};
use os::signal::Shutdown;
use os::socket::SocketName;
use rpc::remote::Remote;
use rpc_server::gateway::Caller;

use crate::config::Config;
use crate::membership::members::Members;
use crate::membership::recovery::files;
use crate::membership::removal;
use crate::permissions;
use crate::tls::ca;

/// URL prefix of an external store.
const ETCD: &str = "etcd+";

#[derive(Debug)]
enum Kind {
    Member(Replica),
    External(Shutdown),
}

/// The running store.
#[derive(Debug)]
pub(crate) struct Store {
    kind: Kind,
    socket: SocketName,
}

/// The addresses in `etcd+http://HOST:PORT,...` or `etcd+https://HOST:PORT,...?cert=FILE&key=FILE&ca=FILE`.
pub fn addresses(url: &str) -> Result<Remote> {
    let Some(addresses) = url.strip_prefix(ETCD) else {
        bail!("store {url:?} is not valid: write it as {ETCD}http://HOST:PORT,HOST:PORT");
    };
    Ok(Remote::parse(addresses)?)
}

impl Store {
    /// Serves the store on `socket`.
    pub(crate) fn start(config: &Config, members: &Members, socket: &Path) -> Result<Store> {
        if let Some(url) = &config.store {
            let (remote, until) = (addresses(url)?, Shutdown::new());
            let name = rpc_server::store_relay::relay(socket, &remote, &until).context("relay the store's socket")?;
            log::info!(addresses:% = remote.addresses(); "using an external store");
            return Ok(Store { kind: Kind::External(until), socket: name });
        }
        let dir = files::store(config);
        let others = members.store_addresses();
        if consensus::is_new(&dir) && !others.is_empty() {
            // Without peers the member would bootstrap a new, empty cluster.
            log::warn!("the store's directory is missing; restoring it from the other hosts");
            consensus::invite(&dir, &others)?;
        }
        let mut options = consensus::Options::new(&dir, config.host.as_str());
        options.client_urls = vec![format!("unix:{}", socket.display())];
        if let Some(port) = config.port {
            options.peer_listen = Some((Ipv4Addr::UNSPECIFIED, port + 1).into());
            options.peer_address = SocketAddr::new(config.reached_at()?, port + 1).to_string();
            options.peer_tls = Some(ca::files(config));
            let members = members.clone();
            let admits = move |caller: &Caller<'_>, names: &[&str]| members.is_store_peer(caller, names);
            options.peer_authorizer = Some(PeerAuthorizer::new(admits));
            options.announcement = serde_json::to_vec(&files::recoveries(config))?;
        }
        // A member without data waits for the others, which never admit it if a recovery has removed this host.
        let opened = Replica::open_until(options, &|| removal::check(config).is_err());
        let replica =
            opened.context("open the store").map_err(|error| removal::check(config).err().unwrap_or(error))?;
        let name = replica.serve_authorized(socket, permissions::of_store(config)).context("serve the store")?;
        Ok(Store { kind: Kind::Member(replica), socket: name })
    }

    /// Stops the store. Call it after all writers have stopped.
    pub(crate) fn close(self) {
        match self.kind {
            Kind::Member(replica) => replica.close(),
            Kind::External(until) => until.ask(),
        }
        self.socket.remove();
    }
}

//! This host's store socket, backed by a local member or by an external etcd cluster. Clients see no difference.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use consensus::external::Etcd;
use consensus::{PeerAuthorizer, Replica};
use os::signal::Shutdown;
use os::socket::SocketName;
use rpc_server::gateway::Caller;

use crate::config::Config;
use crate::membership::members::Members;
use crate::membership::recovery::files;
use crate::membership::removal;
use crate::permissions;
use crate::tls::ca;

/// A fifth of the election timeout. Heartbeats are the largest part of an idle cluster's CPU time. No write waits for one, and a
/// read only after a member has failed.
const HEARTBEAT: Duration = Duration::from_millis(200);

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

impl Store {
    /// Serves the store on `socket`.
    pub(crate) fn start(config: &Config, members: &Members, socket: &Path) -> Result<Store> {
        if let Some(url) = &config.store {
            let (etcd, until) = (Etcd::parse(url)?, Shutdown::new());
            let name = etcd.serve(socket, permissions::of_store(config), &until).context("serve the store")?;
            log::info!(addresses:% = etcd.remote().addresses(), prefix = etcd.prefix(); "using an external store");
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
        options.settings.heartbeat = HEARTBEAT;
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

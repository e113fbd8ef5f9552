//! Tracks the cluster's hosts: membership, addresses and presence. `core::membership` decides which peers are members.
//!
//! The roster is cached in `hosts.json`, so that a host that restarts while the store has no quorum still finds the other hosts, and
//! its jobs and router still reach theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use api::controller::OUTSIDE;
use api::{cell, trust as membership};
use net::{Neighbour, Network};
use os::file::Durability;
use os::signal::Shutdown;
use rpc_server::gateway::Caller;
use rpc_server::peer_proxy::{Peer, PeerProxy};
use stdx::IntoTree as _;
use store_client::table::{Row, TableEvent};
use store_client::{Pending, StoreClient};
use types::HostId;
use types::host::{Host, HostState};

use crate::config::Config;
use crate::core::membership::recovery::Contact;
use crate::core::membership::{Membership, PeerIdentity, Roster, leader};
use crate::core::system_apps::{BY_HOST, SYSTEM_APPS};
use crate::network::FIREWALL;
use crate::permissions::{self, Socket};
use crate::table_watch::follow;
use crate::tls::ca;

/// Capacity of the queue of store events.
const EVENTS_MAX: usize = 64;

/// Delay before a change that the kernel rejected is applied again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Receive timeout while there is nothing to retry.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Interval between reads of the member list while this host is not in it yet.
const LEADER_POLL: Duration = Duration::from_millis(100);

/// This host's view of the membership. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    file: PathBuf,
    state: Arc<Mutex<Membership>>,
}

/// Another host's network addresses.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) host: HostId,
    /// Its address on the overlay network.
    pub(crate) end: Ipv4Addr,
    /// Its address on the physical network.
    pub(crate) address: Ipv4Addr,
}

impl PeerIdentity for Caller<'_> {
    fn has_name(&self, name: &str) -> bool {
        Caller::has_name(self, name)
    }

    fn has_key(&self, key: &str) -> bool {
        Caller::has_key(self, key)
    }
}

enum Event {
    Members(TableEvent<membership::HostRecord>),
    Hosts(TableEvent<Host>),
    Presence(TableEvent<cell::Presence>),
}

/// The latest contents of the three tables. There is no roster until all have been read.
#[derive(Default)]
struct Mirror {
    members: Option<BTreeMap<String, Row<membership::HostRecord>>>,
    hosts: Option<BTreeMap<String, Row<Host>>>,
    presence: Option<BTreeMap<String, Row<cell::Presence>>>,
}

/// The ids of the cluster's hosts from the cache on disk, for use when the store is unreachable.
pub fn last_known(config: &Config) -> Result<BTreeSet<HostId>> {
    let mut hosts: BTreeSet<HostId> = Members::load(config)?.state().roster().members.keys().cloned().into_set();
    hosts.insert(config.host.clone());
    Ok(hosts)
}

fn file(config: &Config) -> PathBuf {
    config.data_dir.join("hosts.json")
}

/// Writes the first roster of a host that has just joined.
pub fn begin(config: &Config, members: BTreeMap<HostId, String>) -> Result<()> {
    let text = serde_json::to_vec(&Roster { members, ..Roster::default() })?;
    Ok(os::file::replace(&file(config), &text, 0o600, Durability::Synced)?)
}

/// Removes every host that is not `kept` from the cached roster.
pub(crate) fn retain(config: &Config, kept: &BTreeSet<HostId>) -> Result<()> {
    // A damaged cache is rebuilt from the store.
    let text = os::file::read_if_exists(&file(config))?.unwrap_or_default();
    let mut roster: Roster = serde_json::from_slice(&text).unwrap_or_default();
    roster.members.retain(|host, _| kept.contains(host));
    roster.hosts.retain(|host, _| kept.contains(host));
    Ok(os::file::replace(&file(config), &serde_json::to_vec(&roster)?, 0o600, Durability::Synced)?)
}

/// The peer address of a host's store member.
pub(crate) fn store_address(host: &Host) -> Option<String> {
    Some(format!("{}:{}", host.address, host.port? + 1))
}

impl Members {
    /// Loads the cached roster.
    pub(crate) fn load(config: &Config) -> Result<Members> {
        let file = file(config);
        let read = os::file::read_if_exists(&file)?.map(|text| serde_json::from_slice::<Roster>(&text));
        let roster = match read.transpose() {
            Ok(roster) => roster.unwrap_or_default(),
            // Without a store either, this host would bootstrap a new, empty cluster.
            Err(error) if config.store.is_none() && consensus::is_new(&config.data_dir.join("store")) => {
                bail!(
                    "{} is damaged ({error}) and the store's directory is gone, so the other hosts are unknown; \
                     copy that file from another host",
                    file.display()
                );
            }
            Err(error) => {
                log::warn!(file:% = file.display(), error:% = error; "damaged file ignored; it is rebuilt from the store");
                Roster::default()
            }
        };
        let state = Membership::new(config.cluster.clone(), config.host.clone(), roster);
        Ok(Members { file, state: Arc::new(Mutex::new(state)) })
    }

    fn state(&self) -> MutexGuard<'_, Membership> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// See [`Membership::is_member`].
    pub(crate) fn is_member(&self, caller: &Caller<'_>) -> bool {
        self.state().is_member(caller)
    }

    /// See [`Membership::is_store_peer`].
    pub(crate) fn is_store_peer(&self, caller: &Caller<'_>, store_members: &[&str]) -> bool {
        self.state().is_store_peer(caller, store_members)
    }

    /// Whether the roster has this host as a member.
    pub(crate) fn lists(&self, host: &HostId) -> bool {
        self.state().roster().members.contains_key(host)
    }

    /// See [`Membership::is_removed`].
    pub(crate) fn is_removed(&self, is_listed: bool) -> bool {
        self.state().is_removed(is_listed)
    }

    /// The other hosts' subnets and addresses, for the job network.
    pub(crate) fn neighbours(&self) -> Vec<Neighbour> {
        self.state().others().filter_map(neighbour).collect()
    }

    /// The other hosts that are present.
    pub(crate) fn present(&self) -> Vec<Endpoint> {
        let state = self.state();
        let place = |host: &Host| {
            let Neighbour { subnet, addresses } = neighbour(host)?;
            Some(Endpoint {
                host: host.id.clone(),
                end: net::core::overlay::endpoint(subnet),
                address: *addresses.first()?,
            })
        };
        state.others().filter(|host| state.roster().present.contains(&host.id)).filter_map(place).collect()
    }

    /// Whether one of the other hosts has that address.
    pub(crate) fn have_address(&self, address: IpAddr) -> bool {
        let state = self.state();
        let mut others = state.others().filter_map(neighbour);
        others.any(|one| one.addresses.iter().any(|own| IpAddr::from(*own) == address))
    }

    /// The gateway addresses of the other hosts, present hosts first.
    pub(crate) fn gateways(&self) -> Vec<String> {
        let mut peers: Vec<Peer> = self.peers().into_values().collect();
        peers.sort_by_key(|peer| !peer.is_present);
        peers.into_iter().map(|peer| peer.gateway).collect()
    }

    /// The peer addresses of the store's other members.
    pub(crate) fn store_addresses(&self) -> Vec<String> {
        self.state().others().filter_map(store_address).collect()
    }

    /// The peer addresses and keys of the other hosts.
    pub(crate) fn contacts(&self) -> BTreeMap<HostId, Contact> {
        let state = self.state();
        let key = |host: &Host| state.roster().members.get(&host.id).cloned().unwrap_or_default();
        state
            .others()
            .map(|host| (host.id.clone(), Contact { address: store_address(host), key: key(host) }))
            .into_map()
    }

    /// See [`Membership::own_key`].
    pub(crate) fn own_key(&self) -> String {
        self.state().own_key().to_owned()
    }

    /// The other hosts, for the peer proxy.
    fn peers(&self) -> BTreeMap<HostId, Peer> {
        let state = self.state();
        let peer = |host: &Host| {
            let gateway = format!("{}:{}", host.address, host.port?);
            // An upload waits for a second copy, which a drained host would never take.
            let is_drained = host.state == HostState::Draining && !host.restarting;
            let lacks = if is_drained { vec![api::blobs::SERVICE] } else { Vec::new() };
            Some((host.id.clone(), Peer { gateway, is_present: state.roster().present.contains(&host.id), lacks }))
        };
        state.others().filter_map(peer).into_map()
    }

    /// Applies membership changes to the job network and the peer proxy until `shutdown`.
    pub(crate) fn follow(
        &self,
        config: &Config,
        network: &Network,
        store: &StoreClient,
        shutdown: &Shutdown,
    ) -> Result<()> {
        let connector = ca::files(config).client()?;
        let visitors = permissions::of(config, Socket::HostApi);
        let services = [&SYSTEM_APPS[..], &[OUTSIDE]].concat();
        let proxy = PeerProxy::open(&config.run_dir, connector, &services, &BY_HOST, visitors, shutdown)?;
        proxy.set_peers(self.peers())?;
        let (sender, events) = sync_channel(EVENTS_MAX);
        follow(membership::HOSTS.watch(store, &[], shutdown).acknowledged(FIREWALL), Event::Members, &sender)?;
        follow(cell::HOSTS.watch(store, &[], shutdown).acknowledged(FIREWALL), Event::Hosts, &sender)?;
        follow(cell::PRESENCE.watch(store, &[], shutdown).acknowledged(FIREWALL), Event::Presence, &sender)?;
        let (members, network) = (self.clone(), network.clone());
        os::thread::spawn("members", move || members.run(&events, &network, &proxy))?;
        Ok(())
    }

    fn run(&self, events: &Receiver<(Event, Pending)>, network: &Network, proxy: &PeerProxy) {
        let mut mirror = Mirror::default();
        let mut is_done = false;
        let mut pending = Pending::default();
        loop {
            if is_done {
                pending.clear();
            }
            let first = match events.recv_timeout(if is_done { IDLE_TIMEOUT } else { RETRY_DELAY }) {
                // The daemon is shutting down.
                Err(RecvTimeoutError::Disconnected) => return,
                received => received.ok(),
            };
            for (event, its_pending) in first.into_iter().chain(events.try_iter()) {
                mirror.take(event);
                pending.merge(its_pending);
            }
            let Some(roster) = mirror.roster() else { continue };
            is_done &= *self.state().roster() == roster;
            if is_done {
                continue;
            }
            let done = self.act(roster, network, proxy);
            is_done = done.is_ok();
            if let Err(error) = done {
                log::warn!(error:% = format!("{error:#}"); "cannot apply a membership change; retrying");
            }
        }
    }

    fn act(&self, roster: Roster, network: &Network, proxy: &PeerProxy) -> Result<()> {
        let text = serde_json::to_vec(&roster)?;
        self.state().update(roster);
        network.meet(self.neighbours())?;
        proxy.set_peers(self.peers())?;
        if os::file::read_if_exists(&self.file)?.as_ref() != Some(&text) {
            os::file::replace(&self.file, &text, 0o600, Durability::Synced)?;
        }
        Ok(())
    }
}

/// Whether this host is the leader among those present. Blocks until it is in the member list; false on shutdown.
pub(crate) fn is_leader(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> bool {
    let own = config.host.as_str();
    let check = || -> Result<Option<bool>> {
        let (hosts, _) = membership::HOSTS.list(store, &[])?;
        if !hosts.iter().any(|row| row.id == own) {
            return Ok(None);
        }
        let (present, _) = cell::PRESENCE.list(store, &[])?;
        let candidates = hosts.iter().filter(|row| row.id == own || present.iter().any(|host| host.id == row.id));
        Ok(Some(leader(candidates.map(|row| (row.value.joined_ms, row.id.as_str()))) == Some(own)))
    };
    while !shutdown.asked() {
        match check() {
            Ok(Some(answer)) => return answer,
            // The first host has not registered itself yet.
            Ok(None) => {}
            Err(error) => log::debug!(error:% = format!("{error:#}"); "cannot read the member list yet"),
        }
        let _ = shutdown.wait_for(LEADER_POLL);
    }
    false
}

/// Block until all hosts that joined before this one have been removed, or until the shutdown.
pub(crate) fn wait_until_oldest(config: &Config, store: &StoreClient, shutdown: &Shutdown) {
    let is_oldest = |hosts: Vec<store_client::table::Row<membership::HostRecord>>| {
        leader(hosts.iter().map(|row| (row.value.joined_ms, row.id.as_str()))) == Some(config.host.as_str())
    };
    while !shutdown.wait_for(Duration::from_mins(10)) {
        if membership::HOSTS.list(store, &[]).is_ok_and(|(hosts, _)| is_oldest(hosts)) {
            return;
        }
    }
}

fn neighbour(host: &Host) -> Option<Neighbour> {
    let subnet = host.subnet.parse().ok()?;
    let mut addresses = vec![host.address.parse().ok()?];
    for address in host.addresses.iter().filter_map(|address| address.parse().ok()) {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Some(Neighbour { subnet, addresses })
}

fn member((id, row): (&String, &Row<membership::HostRecord>)) -> Option<(HostId, String)> {
    Some((HostId::parse(id).ok()?, row.value.key.clone()))
}

impl Mirror {
    fn take(&mut self, event: Event) {
        match event {
            Event::Members(event) => drop(event.apply(self.members.get_or_insert_default())),
            Event::Hosts(event) => drop(event.apply(self.hosts.get_or_insert_default())),
            Event::Presence(event) => drop(event.apply(self.presence.get_or_insert_default())),
        }
    }

    fn roster(&self) -> Option<Roster> {
        let ids = |rows: &mut dyn Iterator<Item = &String>| rows.filter_map(|id| HostId::parse(id).ok()).into_set();
        Some(Roster {
            members: self.members.as_ref()?.iter().filter_map(member).into_map(),
            hosts: self.hosts.as_ref()?.values().map(|row| (row.value.id.clone(), row.value.clone())).into_map(),
            present: ids(&mut self.presence.as_ref()?.keys()),
        })
    }
}

//! Runs the name server of the cluster's domains. A copy of its data on disk lets it answer while the store has no quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use anyhow::Result;
use api::acme::{CHALLENGES, ChallengeKind};
use api::cell::HOSTS;
use api::entry::{EntrySettings, EntryStatus, LIVE, SETTINGS};
use containerd_lite::Agent;
use discovery::core::dns::public::Zones;
use discovery::resolver::{NameServer, Sockets};
use os::file::Durability;
use os::signal::Shutdown;
use stdx::IntoTree as _;
use store_client::{Changed, Pending, StoreClient};
use types::Fault;

use super::{IDLE_INTERVAL, RETRY_DELAY};
use crate::config::Config;
use crate::core::cut_off::Connection;
use crate::restart::DNS_PORT;

/// The name of the host's warning about its port.
const CONDITION: &str = "name-server";

/// The server's name in the warnings of a barrier.
const NAME: &str = "name server";

/// The receiver of warnings, which starts later than the name server.
pub(crate) type Warnings = Arc<OnceLock<Agent>>;

/// The name server, with the two sources of its answers.
#[derive(Default)]
pub(super) struct Answers {
    server: NameServer,
    sources: Mutex<(Zones, Connection)>,
}

impl Answers {
    fn change(&self, change: impl FnOnce(&mut Zones, &mut Connection)) {
        let (zones, connection) = &mut *self.sources.lock().unwrap_or_else(PoisonError::into_inner);
        change(zones, connection);
        self.server.set(connection.zones(zones));
    }

    fn set_zones(&self, new: &Zones) {
        self.change(|zones, _| zones.clone_from(new));
    }

    pub(super) fn set_connection(&self, new: &Connection) {
        self.change(|_, connection| connection.clone_from(new));
    }
}

struct Server {
    config: Config,
    store: StoreClient,
    shutdown: Shutdown,
    warnings: Warnings,
    answers: Arc<Answers>,
    zones: Zones,
    /// The addresses that are bound, each with the signal that closes its sockets.
    bound: BTreeMap<IpAddr, Shutdown>,
    /// Those of this machine to answer on. Behind NAT, they are not the public ones.
    local: BTreeSet<IpAddr>,
    /// The public addresses of this host, which may float between hosts.
    public: BTreeSet<IpAddr>,
}

fn file(config: &Config) -> PathBuf {
    config.data_dir.join("names.json")
}

/// Answers for the domains in the settings until `shutdown`.
pub(crate) fn start(config: &Config, store: &StoreClient, shutdown: &Shutdown) -> Result<Warnings> {
    // A damaged copy is rebuilt from the store.
    let text = os::file::read_if_exists(&file(config))?.unwrap_or_default();
    let (mut zones, public): (Zones, BTreeSet<IpAddr>) = serde_json::from_slice(&text).unwrap_or_default();
    // After a boot, this host's router does not run yet.
    if !containerd_lite::has_running_jobs(&config.data_dir) && !zones.live.is_subset(&public) {
        zones.live = &zones.live - &public;
    }
    let uplink = net::uplink_address()?.map(IpAddr::V4);
    let mut server = Server {
        config: config.clone(),
        store: store.clone(),
        shutdown: shutdown.clone(),
        warnings: Warnings::default(),
        answers: Arc::default(),
        zones,
        bound: BTreeMap::new(),
        local: super::public_addresses(config)?.into_iter().chain(uplink).chain([config.reached_at()?]).into_set(),
        public,
    };
    let warnings = Arc::clone(&server.warnings);
    super::cut_off::follow(config, store, &server.answers, shutdown)?;
    let changed = store.changed_for(NAME, &[SETTINGS.prefix()], shutdown)?;
    os::thread::spawn("names", move || {
        server.run(changed);
        server.bound.values().for_each(Shutdown::ask);
    })?;
    Ok(warnings)
}

impl Server {
    fn run(&mut self, mut changed: Changed) {
        // Most clusters have no name server, and watch only the setting.
        let mut watches_all = false;
        let mut is_due = true;
        let mut pending = Pending::default();
        self.answers.set_zones(&self.zones);
        while !self.shutdown.asked() {
            self.bind();
            if !watches_all && !self.zones.domains.is_empty() {
                let prefixes = [SETTINGS.prefix(), LIVE.prefix(), HOSTS.prefix(), CHALLENGES.prefix()];
                if let Ok(all) = self.store.changed_for(NAME, &prefixes, &self.shutdown) {
                    (changed, watches_all) = (all, true);
                }
            }
            if !is_due {
                pending.clear();
            }
            is_due |= changed.wait(if is_due { RETRY_DELAY } else { IDLE_INTERVAL });
            if is_due && !self.shutdown.asked() {
                pending.merge(changed.pending());
                is_due = self
                    .update()
                    .inspect_err(
                        |error| log::debug!(error:% = format!("{error:#}"); "name server not updated; retrying"),
                    )
                    .is_err();
            }
        }
    }

    /// The reads need a quorum, so a host that is cut off keeps the last answer of all hosts, unless `cut_off` withdraws it.
    fn update(&mut self) -> Result<()> {
        if self.zones.domains.is_empty() && EntrySettings::read(&self.store)?.domains.is_empty() {
            return Ok(());
        }
        let status = EntryStatus::read(&self.store)?;
        let texts = CHALLENGES.select(&self.store, |row| {
            let name = format!("_acme-challenge.{}", row.id.trim_start_matches("*."));
            (row.value.kind == ChallengeKind::Dns).then(|| (name, trust::dns_proof(&row.value.key_authorization)))
        })?;
        self.zones = crate::core::entry::zones(&status, &self.zones, texts.into_iter().into_set());
        self.answers.set_zones(&self.zones);
        self.public = status
            .hosts
            .into_iter()
            .filter(|host| host.id == self.config.host)
            .flat_map(|host| host.addresses)
            .into_set();
        let text = serde_json::to_vec(&(&self.zones, &self.public))?;
        if os::file::read_if_exists(&file(&self.config))?.as_ref() != Some(&text)
            && let Err(error) = os::file::replace(&file(&self.config), &text, 0o600, Durability::Synced)
        {
            log::warn!(error:% = os::text::chain(&error); "cannot save the name server's data");
        }
        Ok(())
    }

    /// Only specific addresses are bound, since a stub resolver may have port 53 of another.
    fn bind(&mut self) {
        let wanted = if self.zones.domains.is_empty() { BTreeSet::new() } else { &self.local | &self.public };
        self.bound.extract_if(.., |address, _| !wanted.contains(address)).for_each(|(_, end)| end.ask());
        let mut failure = None;
        for address in wanted {
            if self.bound.contains_key(&address) {
                continue;
            }
            let end = Shutdown::new();
            match Sockets::bind(SocketAddr::new(address, DNS_PORT))
                .and_then(|sockets| self.answers.server.serve(sockets, &end))
            {
                Ok(()) => drop(self.bound.insert(address, end)),
                Err(error) => {
                    end.ask();
                    failure =
                        Some(Fault::PortInUse.stamp(&format!("the name server cannot {}", os::text::chain(&error))));
                }
            }
        }
        if let Some(agent) = self.warnings.get() {
            agent.set_condition(CONDITION, failure);
        }
    }
}

//! The settings of a member's server, derived from its role, its job and the datastore's spec.

use pg_appliance_core::Commits;
use types::app::Map;
use types::datastore::{MemberId, View};

use super::capacity::Capacity;
use super::{APP, READER, REPLICATOR};
use crate::site::Site;

#[derive(Debug, Default)]
pub(super) struct Settings {
    /// Of a primary.
    pub(super) commits: Option<Commits>,
    /// Of a standby.
    pub(super) upstream: Option<String>,
    pub(super) desired: Capacity,
    /// The capacity that the server was started with.
    pub(super) running: Capacity,
    /// Whether the connection limit follows the memory, so that the memory for each connection is known.
    is_sized: bool,
    me: MemberId,
    chosen: Map,
    /// Whether every possible sync has a full disk.
    others_are_full: bool,
}

/// Settings that are not passed to Postgres as they are.
const NOT_OURS: [&str; 4] = ["require_tls", "pool_size", "max_connections", "shared_buffers"];

pub(super) fn requires_tls(chosen: &Map) -> bool {
    chosen.get("require_tls").is_some_and(|value| value == "on")
}

/// How a member reaches another. With channel binding each proves to the other that it has the password, which is in the
/// environment: Postgres logs its settings.
pub(super) fn connection(address: &str) -> String {
    format!(
        "host={address} user={REPLICATOR} dbname=postgres sslmode=require channel_binding=require gssencmode=disable \
         connect_timeout=3 tcp_user_timeout=5000 keepalives_idle=2 keepalives_interval=1"
    )
}

impl Settings {
    pub(super) fn take(&mut self, view: &View, site: &Site) {
        let seat = site.options.seat;
        self.desired = Capacity::desired(&view.wanted, site.options.memory_bytes);
        self.is_sized = view.wanted.postgres.max_connections.is_some();
        self.chosen.clone_from(&view.wanted.settings);
        let others = view.members.iter().filter(|(other, _)| **other != seat && view.wanted.members > 1);
        self.others_are_full = others.map(|(_, member)| member.report.full).min().unwrap_or(false);
        self.me = view.members.get(&seat).map_or(self.me, |member| member.report.id);
    }

    /// The standby that confirms commits. A standby sets the placeholder `nobody` too, so that it acknowledges nothing
    /// when it is promoted.
    pub(super) fn confirmer(&self) -> String {
        match self.commits {
            Some(Commits::Alone) => String::new(),
            Some(Commits::Confirmed(sync)) => sync.to_string(),
            Some(Commits::Held) | None => "nobody".to_owned(),
        }
    }

    pub(super) fn text(&self, site: &Site) -> String {
        let (memory, disk) = (site.options.memory_bytes >> 20, site.disk_space().1 >> 20);
        let (certificate, megabytes) = (site.certificate().display().to_string(), |count: u64| format!("{count}MB"));
        let upstream =
            self.upstream.as_ref().map(|address| format!("{} application_name={}", connection(address), self.me));
        let own = [
            ("listen_addresses", "0.0.0.0".to_owned()),
            ("ssl", "on".to_owned()),
            ("ssl_cert_file", certificate.clone()),
            ("ssl_key_file", certificate),
            ("work_mem", megabytes(if self.is_sized { (memory / 1_024).clamp(2, 32) } else { 4 })),
            ("autovacuum_work_mem", megabytes((memory / 32).min(1_024))),
            ("effective_cache_size", megabytes(memory * 3 / 4)),
            ("maintenance_work_mem", megabytes((memory / 16).min(1_024))),
            ("max_wal_size", megabytes((disk / 32).clamp(128, 2_048))),
            ("max_slot_wal_keep_size", megabytes((disk / 10).clamp(128, 16_384))),
            ("temp_file_limit", megabytes((disk / 10).min(1 << 20))),
            ("default_transaction_read_only", (site.is_full() || self.others_are_full).to_string()),
            ("synchronous_standby_names", self.confirmer()),
            ("primary_conninfo", upstream.unwrap_or_default()),
            ("primary_slot_name", format!("m{}", site.options.seat)),
        ];
        let chosen = self
            .chosen
            .iter()
            .map(|(name, value)| (name.as_str(), value.clone()))
            .filter(|(name, _)| !NOT_OURS.contains(name));
        let all = own.into_iter().chain(self.running.settings()).chain(chosen);
        let lines: String = all.map(|(name, value)| format!("{name} = '{value}'\n")).collect();
        // A new certificate is a reason to reload.
        format!("{lines}# {:?}\n", rpc::tls::written(&site.certificate()))
    }

    /// The superuser has no way in from the network.
    pub(super) fn access(&self) -> String {
        let clients = if requires_tls(&self.chosen) { "hostssl" } else { "host" };
        format!(
            "hostssl replication,postgres {REPLICATOR} all scram-sha-256\n\
             {clients} all +{APP},+{READER} all scram-sha-256\nlocal all +{APP},+{READER} scram-sha-256\n"
        )
    }
}

//! Decides which peers are members of the cluster, whether this host was removed, and which host leads.
//!
//! A certificate of the cluster's CA does not prove membership: a removed host keeps its certificate, and has had the CA's key, so
//! it can sign one for any name. A peer must also hold the key that the member list records for that name.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer, Serialize};
use stdx::IntoTree as _;
use trust::Subject;
use types::HostId;
use types::host::Host;

pub(crate) mod recovery;

/// A peer's verified certificate.
pub(crate) trait PeerIdentity {
    /// Whether the certificate is valid for the DNS name.
    fn has_name(&self, name: &str) -> bool;
    /// Whether the certificate is for the public key, in hexadecimal.
    fn has_key(&self, key: &str) -> bool;
}

/// The cluster's hosts at one moment, and the format of `hosts.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// Hosts that were admitted and not removed, with their public keys. The key is empty for a host of an older version.
    #[serde(deserialize_with = "members")]
    pub(crate) members: BTreeMap<HostId, String>,
    /// The record that each host publishes about itself.
    pub(crate) hosts: BTreeMap<HostId, Host>,
    /// Hosts that hold a presence lease.
    #[serde(skip)]
    pub(crate) present: BTreeSet<HostId>,
}

/// Also accepts the list of ids that versions without host keys wrote.
fn members<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeMap<HostId, String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Form {
        Keys(BTreeMap<HostId, String>),
        Names(Vec<HostId>),
    }
    Ok(match Form::deserialize(input)? {
        Form::Keys(members) => members,
        Form::Names(names) => names.into_iter().map(|name| (name, String::new())).into_map(),
    })
}

/// One host's view of the membership.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    cluster: String,
    own: HostId,
    roster: Roster,
    /// Every host that has been a member since this daemon started.
    ever: BTreeSet<HostId>,
}

impl Membership {
    pub(crate) fn new(cluster: String, own: HostId, roster: Roster) -> Membership {
        Membership { cluster, own, ever: roster.members.keys().cloned().into_set(), roster }
    }

    pub(crate) fn roster(&self) -> &Roster {
        &self.roster
    }

    /// This host's public key in the roster; empty if it has not published one.
    pub(crate) fn own_key(&self) -> &str {
        self.roster.members.get(&self.own).map_or("", String::as_str)
    }

    /// Replaces the roster with a newer one.
    pub(crate) fn update(&mut self, roster: Roster) {
        self.ever.extend(roster.members.keys().cloned());
        self.roster = roster;
    }

    /// The records of all members except this host.
    pub(crate) fn others(&self) -> impl Iterator<Item = &Host> {
        self.roster.hosts.values().filter(|host| host.id != self.own && self.roster.members.contains_key(&host.id))
    }

    fn is_named(&self, peer: &impl PeerIdentity, host: &str) -> bool {
        peer.has_name(&Subject::Host(host.to_owned()).own_name(&self.cluster))
    }

    /// Whether the peer has the name and the key of a member. A member that has not published its key is known by name alone.
    pub(crate) fn is_member(&self, peer: &impl PeerIdentity) -> bool {
        let mut members = self.roster.members.iter();
        members.any(|(host, key)| self.is_named(peer, host.as_str()) && (key.is_empty() || peer.has_key(key)))
    }

    /// Whether the peer may replicate the store with this host. A store member that was never in the roster is accepted by name,
    /// since the roster itself arrives by replication. One that has left the roster was removed.
    pub(crate) fn is_store_peer(&self, peer: &impl PeerIdentity, store_members: &[&str]) -> bool {
        let is_new = |name: &str| !self.ever.iter().any(|host| host.as_str() == name);
        self.is_member(peer) || store_members.iter().any(|name| is_new(name) && self.is_named(peer, name))
    }

    /// Whether this host was removed, given whether the store lists it. The first host is unlisted until it has registered itself.
    pub(crate) fn is_removed(&self, is_listed: bool) -> bool {
        !is_listed && self.ever.contains(&self.own)
    }
}

/// The host that does cluster-wide work: the candidate that joined first, and the lowest id among equals. A candidate is its join
/// time and its id.
pub(crate) fn leader<'a>(candidates: impl Iterator<Item = (u64, &'a str)>) -> Option<&'a str> {
    candidates.min().map(|(_, id)| id)
}

#[cfg(test)]
mod tests;

//! Cluster membership: the join API, and the tables of the CA, invitations and hosts.

use host_types::HostId;
use rpc::endpoint::Endpoint;
use serde::{Deserialize, Serialize};
use store_client::table::{SmallTable, Table};

use crate::keyring::Confidential;

/// The only target at a host's TLS gateway that an unauthenticated client may request.
pub const JOIN_TARGET: &str = "join";

/// The cluster's CA: one row, [`AUTHORITY_ID`]. Read access to it is enough to admit any host.
pub const AUTHORITY: Table<CaRecord> = Table::new("trust/authority/");
/// The id of that row.
pub const AUTHORITY_ID: &str = "own";
/// The certificate that all hosts present to API clients: one row, [`AUTHORITY_ID`]. It is the same on every host and
/// never changes, because clients pin its digest.
pub const OUTSIDE: Table<OutsideRecord> = Table::new("trust/outside/");
/// Tokens that were not used yet, by their names.
pub const TOKENS: SmallTable<TokenRecord> = SmallTable::new("trust/tokens/");
/// Hosts that belong to the cluster, by id.
pub const HOSTS: SmallTable<HostRecord> = SmallTable::new("trust/hosts/");
/// The host that owns each subnet, by subnet number.
pub const SUBNETS: SmallTable<HostId> = SmallTable::new("trust/subnets/");

/// Quarantined subnets of removed hosts, by number, each with the Unix milliseconds until which it is not reassigned.
pub const RESTING: SmallTable<u64> = SmallTable::new("trust/resting/");

/// Become a host of the cluster, with a token.
pub const JOIN: Endpoint<JoinRequest, JoinReply> = Endpoint::post("/join");

/// The cluster's CA, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CaRecord {
    /// Its certificate.
    pub certificate: String,
    /// The private key; encrypted once the cluster has an active encryption key.
    pub key: String,
}

impl std::fmt::Debug for CaRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CaRecord")
    }
}

/// A certificate with its key, in PEM.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutsideRecord {
    /// The certificate, followed by the CA's.
    pub certificate: String,
    /// The private key; encrypted once the cluster has an active encryption key.
    pub key: String,
}

impl std::fmt::Debug for OutsideRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OutsideRecord")
    }
}

/// A token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The digest of the secret.
    pub proof: String,
    /// Expiry time, in Unix milliseconds.
    pub expires_ms: u64,
}

/// A host of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostRecord {
    /// Join time, in Unix milliseconds.
    pub joined_ms: u64,
    /// The host's public key, in hexadecimal. Every former host has the CA's key and could issue certificates in any
    /// name, so membership is checked against this key. Empty until a host of an older version has reported it.
    #[serde(default)]
    pub key: String,
    /// The ids of the [keys](crate::keyring) that the host has. Empty for versions without a keyring.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ring: Vec<String>,
}

/// A request to join the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The whole token, as it was printed.
    pub token: String,
    /// The new host's id.
    pub host: HostId,
    /// The public half of its key, in hexadecimal digits.
    pub public_key: String,
    /// The router's HTTP port, which must be the same on all hosts.
    pub http_port: u16,
    /// The git receiver's SSH port, in case it runs on this host.
    pub ssh_port: u16,
    /// Whether the host can decrypt values. Older versions omit the field.
    #[serde(default)]
    pub opens_seals: bool,
    /// Address ranges that are in use on the machine, as `ADDRESS/PREFIX`. No host's subnet may overlap one.
    #[serde(default)]
    pub routes: Vec<String>,
    /// Whether its kernel has WireGuard. Older versions omit the field.
    #[serde(default)]
    pub wireguard: Option<bool>,
    /// Its architecture: `amd64` or `arm64`. Older versions, which ran only on amd64, omit the field.
    #[serde(default)]
    pub architecture: Option<String>,
    /// Whether it can use an external etcd.
    #[serde(default)]
    pub takes_etcd: bool,
    /// Whether it has its own URL and credentials for that.
    #[serde(default)]
    pub names_etcd: bool,
}

/// The configuration that a new host needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinReply {
    /// The cluster.
    pub cluster: String,
    /// Apps answer at NAME.DOMAIN.
    pub domain: String,
    /// The host's certificate, in PEM.
    pub certificate: String,
    /// The CA certificate, in PEM.
    pub authority: String,
    /// The subnet of the host's jobs.
    pub subnet: String,
    /// The addresses of the store's members, as `HOST:PORT`.
    pub members: Vec<String>,
    /// Proxies that routers trust.
    pub trusted_proxies: Vec<String>,
    /// The further forwarding headers that those proxies set.
    #[serde(default)]
    pub trusted_headers: Vec<String>,
    /// Balancers that begin each connection to a router with the PROXY protocol.
    #[serde(default)]
    pub proxy_protocol_from: Vec<String>,
    /// The routers' HTTPS port.
    #[serde(default)]
    pub https_port: Option<u16>,
    /// Whether the cluster runs no dashboard.
    #[serde(default)]
    pub no_dashboard: bool,
    /// The hosts of the cluster, each with the public half of its key.
    pub hosts: std::collections::BTreeMap<HostId, String>,
    /// The cluster's [keys](crate::keyring).
    #[serde(default)]
    pub ring: Confidential,
    /// The encryption between hosts, which the new host applies before it can read the store.
    #[serde(default)]
    pub encryption: host_types::encryption::EncryptionState,
    /// The URL of the cluster's external etcd, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The contents of the files in that URL, by their parameters. A host with its own credentials gets none.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub store_files: std::collections::BTreeMap<String, Confidential>,
}

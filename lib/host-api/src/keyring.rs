//! The keyring that a cluster's hosts share, and its API for the controller.
//!
//! Each host keeps the keys in a file. The store has only their ids.

use host_types::HostId;
use rpc::endpoint::Endpoint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::Table;

/// The list of keys: one row, [`RING_ID`].
pub const RING: Table<KeyringRecord> = Table::new("trust/ring/");
/// The id of that row.
pub const RING_ID: &str = "own";

/// The target at another host's TLS gateway that serves [`KEYS`].
pub const KEYS_TARGET: &str = "keys";

/// The owner for which the keys of route certificates are encrypted. It cannot collide with an id. The controller
/// decrypts them only for backups.
pub const ROUTERS: &str = "the routers";

/// Encrypt values. The results are in request order.
pub const SEAL: Endpoint<NewSeals, Vec<String>> = Endpoint::post("/ring/seal");
/// Decrypt values. A value that cannot be decrypted yields `None`.
pub const OPEN: Endpoint<Sealed, Vec<Option<Confidential>>> = Endpoint::post("/ring/open");
/// Decrypt certificate keys, which are encrypted for [`ROUTERS`]. A key that cannot be decrypted yields `None`.
pub const OPEN_ROUTE_KEYS: Endpoint<Vec<String>, Vec<Option<Confidential>>> = Endpoint::post("/ring/route-keys");
/// Get the keyring's status.
pub const STATUS: Endpoint<(), KeyringStatus> = Endpoint::get("/ring");
/// Create a new key and re-encrypt all values with it. Repeating the request during a rotation has no effect.
pub const ROTATE: Endpoint<(), KeyringStatus> = Endpoint::post("/ring/rotate");
/// Get all keys, as serialized by `trust::Keyring`. Only for hosts.
pub const KEYS: Endpoint<(), Confidential> = Endpoint::get("/ring/keys");

/// A secret string, which is never logged.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Confidential(pub String);

impl std::fmt::Debug for Confidential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Confidential")
    }
}

/// The keys of a keyring, without key material.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RingRecord")]
pub struct KeyringRecord {
    /// The keys, oldest first. A key is listed as long as any stored value is encrypted with it.
    pub keys: Vec<KeyRecord>,
    /// The id of the active encryption key. No key is active until every host has one.
    #[serde(default)]
    pub seals: String,
    /// Whether all stored values are encrypted with the active key.
    #[serde(default)]
    pub settled: bool,
}

/// A key of a keyring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRecord {
    /// The unique id.
    pub id: String,
    /// Creation time, in Unix milliseconds.
    #[serde(default)]
    pub created_ms: u64,
}

/// Values to encrypt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewSeals {
    /// The owner: the id of an app, a resource or a log sink.
    pub owner: String,
    /// The values.
    pub values: Vec<NewSeal>,
}

/// A value to encrypt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewSeal {
    /// The value.
    pub value: Confidential,
    /// The previous ciphertext. If it holds the same value, it is returned unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,
}

/// Values to decrypt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Sealed {
    /// The owner: the id of an app, a resource or a log sink.
    pub owner: String,
    /// The stored values. Unencrypted ones are returned as they are.
    pub values: Vec<String>,
}

/// The status of the keyring.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RingStatus")]
pub struct KeyringStatus {
    /// The keys, oldest first.
    pub keys: Vec<KeyringKey>,
    /// The number of apps' values that are not encrypted.
    pub plain: u64,
    /// Whether all values are encrypted with the newest key, and no other key remains.
    pub settled: bool,
}

/// The status of one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RingKey")]
pub struct KeyringKey {
    /// The unique id.
    pub id: String,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// Whether this is the active encryption key.
    pub seals: bool,
    /// The number of values encrypted with the key.
    pub values: u64,
    /// Hosts that do not have it yet, or have lost it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<HostId>,
    /// Whether no host has the key. Values encrypted with it cannot be read, and must be set again.
    #[serde(default, rename = "lost", skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
}

//! The bodies that show who can reach an app or the cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::audience::Audience;
use types::route::TrustedProxies;

/// The visitors that an app admits, at each of its addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppAudience {
    /// The app's setting. A preview has that of its parent.
    pub visitors: Audience,
    /// Its routes and host ports, those of its previews and databases, and the apps that link to it if it is private.
    pub addresses: Vec<GuardedAddress>,
    /// The ways around a guard, and the guards that admit nobody, each with its remedy.
    pub warnings: Vec<String>,
}

/// One way to reach an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct GuardedAddress {
    /// `route`, `preview`, `database`, `host_port` or `link`.
    pub kind: String,
    /// A URL, a port such as `tcp:3000`, or a private name.
    pub address: String,
    /// The visitors that it admits, in words.
    pub admits: String,
    /// Whether it refuses a stranger.
    pub is_private: bool,
    /// Whether it differs from the app's setting.
    pub is_exception: bool,
}

/// The proxies that the routers trust.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProxiesStatus {
    /// The settings in effect.
    pub settings: TrustedProxies,
    /// Whether they are those of `slipway init`, because the cluster has none of its own.
    pub is_of_hosts: bool,
}

/// The state of the cluster's guards, for `slipway doctor`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AccessReview {
    /// Whether the permissions of new clusters apply.
    pub strict: bool,
    /// The ways around the guards of apps, each with its remedy.
    pub apps: Vec<String>,
    /// The users whose account was linked by its address, or who cannot sign in, each with its remedy.
    pub users: Vec<String>,
}

/// Refuse to send guards to a controller that would drop them as unknown fields.
///
/// # Errors
/// `versions_differ` for such a controller.
pub fn require_guards(status: &super::StatusDetail) -> Result<(), types::ApiError> {
    if status.store_format >= types::host::VISITORS_FORMAT {
        return Ok(());
    }
    let text = "this cluster's version would ignore the visitors of an app and lists of addresses, and admit everybody";
    Err(types::Fault::VersionsDiffer.error(text).hint("upgrade the cluster first"))
}

//! Resources, such as databases, and the providers that provision them for apps.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::Map;
use crate::id::{AppId, ProviderId, ResourceId};

/// A service that provisions resources for apps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Provider {
    /// The unique id.
    pub id: ProviderId,
    /// The provider's name, e.g. `postgres`.
    pub name: String,
    /// The provisioning endpoint: `http://SERVICE.internal/PATH`.
    pub url: String,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
}

/// A resource provisioned by a provider, such as a database and its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resource {
    /// The unique id.
    pub id: ResourceId,
    /// The provider's id.
    pub provider: ProviderId,
    /// The resource's id at the provider.
    #[serde(default)]
    pub external_id: String,
    /// The config variables that an app needs to use the resource.
    #[serde(default)]
    pub env: Map,
    /// The apps that use it.
    #[serde(default)]
    pub apps: Vec<AppId>,
    /// The subset of `apps` that are linked to the provider only because of this resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linked: Vec<AppId>,
    /// Whether its last app was deleted. Deprovisioning is retried until the provider confirms it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub unwanted: bool,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
}

impl Provider {
    /// The URL prefix of providers that are built into the controller.
    pub const BUILT_IN: &'static str = "built-in:";

    /// The database engine, if the provider is built in.
    #[must_use]
    pub fn built_in(&self) -> Option<crate::datastore::Kind> {
        crate::datastore::Kind::parse(self.url.strip_prefix(Provider::BUILT_IN)?)
    }
}

/// A URL that has the login and the server of one in a resource's `old` variables, such as that of another database there, with the new login.
#[must_use]
pub fn with_new_login(old: &Map, new: &Map, url: &str) -> Option<String> {
    fn authority(url: &str) -> Option<&str> {
        url.split_once("://")?.1.split(['/', '?']).next().filter(|authority| authority.contains('@'))
    }
    let own = authority(url)?;
    let (source, _) = old.iter().find(|(_, old)| authority(old) == Some(own))?;
    Some(url.replacen(own, authority(new.get(source)?)?, 1))
}

//! What apps need beside themselves, a database say, and who makes it for them.

use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::Map;
use crate::id::{AppId, ProviderId, ResourceId};

/// A service that makes resources for apps when it is asked to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Provider {
    /// Its id.
    pub id: ProviderId,
    /// Its name, e.g. `postgres`.
    pub name: String,
    /// Where it is asked: `http://SERVICE.internal/PATH`.
    pub url: String,
    /// RFC 3339.
    #[serde(default)]
    pub created_at: Option<String>,
    /// RFC 3339.
    #[serde(default)]
    pub updated_at: Option<String>,
}

/// Something that a provider made: a database with its user, say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resource {
    /// Its id.
    pub id: ResourceId,
    /// Who made it.
    pub provider: ProviderId,
    /// What its provider calls it.
    #[serde(default)]
    pub external_id: String,
    /// What an app must know to use it.
    #[serde(default)]
    pub env: Map,
    /// The apps that use it.
    #[serde(default)]
    pub apps: Vec<AppId>,
    /// Those of them whose jobs may connect to its provider for its sake alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linked: Vec<AppId>,
    /// Whether its last app was deleted: its provider is told until it has heard.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub unwanted: bool,
    /// RFC 3339.
    #[serde(default)]
    pub created_at: Option<String>,
}

impl Provider {
    /// What the URL of one begins with that is a part of the controller.
    pub const BUILT_IN: &'static str = "built-in:";

    /// The kind of datastores that it makes, if it is built in.
    #[must_use]
    pub fn built_in(&self) -> Option<crate::datastore::Kind> {
        crate::datastore::Kind::parse(self.url.strip_prefix(Provider::BUILT_IN)?)
    }
}

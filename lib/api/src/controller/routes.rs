//! Request bodies of the route endpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use types::route::{Policy, Route};

use super::null::or_null;
use crate::keyring::Confidential;

/// A request to create or update a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewRoute {
    /// `http` (the default) or `tcp`.
    #[serde(rename = "type", deserialize_with = "or_null")]
    pub kind: String,
    /// The target service. Default: `APP-web`.
    #[serde(deserialize_with = "or_null")]
    pub service: String,
    /// The host name, `*.NAME`, or `*`.
    #[serde(deserialize_with = "or_null")]
    pub domain: String,
    /// The path prefix; `/` when empty.
    #[serde(deserialize_with = "or_null")]
    pub path: String,
    /// The port that routers listen on, for TCP routes. 0 selects a free port.
    #[serde(deserialize_with = "or_null")]
    pub port: u16,
    /// Whether all requests of one client go to the same job.
    #[serde(deserialize_with = "or_null")]
    pub sticky: bool,
    /// Whether all traffic goes to the service's leader.
    #[serde(deserialize_with = "or_null")]
    pub leader: bool,
    /// Whether each request gets a new connection to its job.
    #[serde(deserialize_with = "or_null")]
    pub disable_keep_alives: bool,
    /// Whether jobs finish their requests before they are stopped. When absent: unchanged, and true for a new route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drain_backends: Option<bool>,
    /// The whole policy; unchanged when absent.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "known_fields")]
    pub policy: Option<Policy>,
    /// A certificate for the domain; unchanged when absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<NewCertificate>,
    /// The older name of `certificate.cert`.
    #[serde(deserialize_with = "or_null")]
    pub tls_cert: Confidential,
    /// The older name of `certificate.key`.
    #[serde(deserialize_with = "or_null")]
    pub tls_key: Confidential,
    /// An OCSP response to staple to the uploaded certificate, as DER in base64; empty for none. When absent it is unchanged, but a new
    /// certificate has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ocsp: Option<String>,
    /// Whether to remove the uploaded certificate.
    #[serde(deserialize_with = "or_null")]
    pub remove_certificate: bool,
    /// Ignored, except for its presence: Flynn's clients always send it, and omit `drain_backends` to mean false.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_at: Option<String>,
}

/// A certificate with its key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewCertificate {
    /// The chain in PEM, the domain's own certificate first. Anything else in it, such as the key, is dropped.
    #[serde(deserialize_with = "or_null")]
    pub cert: Confidential,
    /// The private key in PEM. It is never returned.
    #[serde(deserialize_with = "or_null")]
    pub key: Confidential,
}

/// The request that recreates a route, without its certificate.
impl From<&Route> for NewRoute {
    fn from(route: &Route) -> NewRoute {
        NewRoute {
            kind: route.kind.as_str().to_owned(),
            service: route.service.to_string(),
            domain: route.domain.clone(),
            path: route.path.clone(),
            port: route.port,
            sticky: route.sticky,
            leader: route.leader,
            disable_keep_alives: route.disable_keep_alives,
            drain_backends: Some(route.drain_backends),
            policy: Some(route.policy.clone()),
            ..NewRoute::default()
        }
    }
}

/// Reject unknown fields, so that a mistyped limit is not silently ignored.
fn known_fields<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Policy>, D::Error> {
    let mut unknown = None;
    let policy = serde_ignored::deserialize(input, |path| {
        if let serde_ignored::Path::Map { key, .. } = path {
            unknown.get_or_insert(key);
        }
    })?;
    match unknown {
        Some(name) => Err(serde::de::Error::custom(format!("there is no setting {}", os::text::printable(&name, 80)))),
        None => Ok(policy),
    }
}

/// The maintenance mode of an app's routes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MaintenanceMode {
    /// Whether routers reject requests instead of forwarding them.
    pub enabled: bool,
}

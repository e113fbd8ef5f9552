//! The endpoints of the host API with which the daemon does for the controller what needs the CA, blob stores or a network.

use rpc::endpoint::Endpoint;
use serde::{Deserialize, Serialize};

use crate::controller::summaries::Invitation;
use crate::keyring::Confidential;

/// Create an invitation for one host.
pub const INVITE: Endpoint<(), Invitation> = Endpoint::post("/host/invitations");
/// Start to drain a host of the cluster.
pub const DRAIN: Endpoint<(), ()> = Endpoint::put("/host/draining/:host");
/// Let a host take jobs again.
pub const UNDRAIN: Endpoint<(), ()> = Endpoint::delete("/host/draining/:host");
/// Look the cluster's domains up in DNS, and compare them with the hosts.
pub const DNS_CHECK: Endpoint<(), crate::entry::DnsCheck> = Endpoint::post("/host/dns-check");
/// Send a request to the OpenID provider or to GitHub. The address must come from a `cluster-admin`, or from that provider.
pub const FETCH: Endpoint<Fetch, Fetched> = Endpoint::post("/host/fetch");

/// An HTTP request. Redirects are not followed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Fetch {
    /// The URL.
    pub url: String,
    /// The `Authorization` header.
    pub authorization: Option<Confidential>,
    /// A URL-encoded form, which makes the request a POST.
    pub form: Option<Confidential>,
    /// A JSON document, which makes the request a POST.
    #[serde(default)]
    pub json: Option<String>,
    /// Extra CA certificates to trust, in PEM.
    pub ca: String,
}

/// The response to a [`Fetch`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fetched {
    /// The HTTP status.
    pub status: u16,
    /// The body, as text.
    pub body: Confidential,
}

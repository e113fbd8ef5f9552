//! Automatic certificates (ACME, RFC 8555): the operator's settings, the ordering host's state, and the challenges that
//! routers answer.
//!
//! Times are Unix milliseconds.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::table::{SmallTable, Table};
use types::HostId;

use crate::keyring::Confidential;

/// One row, [`OWN`]. Nothing is ordered without it.
pub const SETTINGS: Table<AcmeSettings> = Table::new("acme/settings/");
/// The host that orders: one row, [`OWN`], under its lease.
pub const LEADER: Table<HostId> = Table::new("acme/leader/");
/// The id of those rows.
pub const OWN: &str = "own";
/// Accounts, by the URL of their directory, percent-encoded.
pub const ACCOUNTS: SmallTable<Account> = SmallTable::new("acme/accounts/");
/// The latest attempt for each domain, by domain.
pub const ORDERS: Table<Order> = Table::new("acme/orders/");
/// The server's renewal information (RFC 9773) for each automatic certificate, by domain.
pub const RENEWALS: Table<Renewal> = Table::new("acme/renewals/");
/// Pending challenges, by domain, under the leader's lease. Routers and name servers watch this table.
pub const CHALLENGES: Table<Challenge> = Table::new("acme/challenges/");

/// The owner for which the keys of accounts, bindings and open orders are encrypted. No role can decrypt them.
pub const OWNER: &str = "the client of ACME";

/// The directory of Let's Encrypt.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// Settings for automatic certificates (ACME).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcmeSettings {
    /// The URL of the server's directory.
    pub directory: String,
    /// Whether the operator agrees to the server's terms of service; must be true.
    pub agree_terms: bool,
    /// The account's contact address; optional.
    pub email: String,
    /// The challenge type that proves control of a domain.
    pub challenge: ChallengeKind,
    /// The CA certificates (PEM) to trust for the ACME server's own TLS. Default: the host's.
    pub authorities: String,
    /// The external account binding, for servers that require one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<Binding>,
    /// Redirect HTTP to HTTPS. Turning it on sets `https_only` on every route that can get a certificate, and from then on
    /// the routes that the platform creates have it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub redirect: bool,
}

impl AcmeSettings {
    /// Whether a certificate can be ordered for a route's domain.
    #[must_use]
    pub fn can_certify(&self, domain: &str) -> bool {
        let Some((_, top)) = domain.trim_start_matches("*.").rsplit_once('.') else { return false };
        let is_name = top != "localhost" && top.parse::<u8>().is_err() && !domain.contains('_');
        is_name && (!domain.starts_with('*') || self.challenge == ChallengeKind::Dns)
    }

    /// Whether a new route for the domain redirects to HTTPS.
    #[must_use]
    pub fn redirects(&self, domain: &str) -> bool {
        self.redirect && self.can_certify(domain)
    }
}

/// An external account binding (RFC 8555, 7.3.4), as issued by the CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Binding {
    /// The id of the key.
    pub id: String,
    /// The key, in base64url. It is stored encrypted and returned empty. Send an empty key with the same id to keep it.
    pub key: Confidential,
}

/// The ACME challenge type that proves control of a domain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ChallengeKind {
    /// Routers answer an HTTP request on port 80.
    #[default]
    #[serde(rename = "http-01")]
    Http,
    /// Routers present a certificate on port 443 (RFC 8737).
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
    /// The cluster's name servers have a TXT record, or else the operator's hook sets it. Required for wildcard certificates.
    #[serde(rename = "dns-01")]
    Dns,
}

impl ChallengeKind {
    /// The name in ACME and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            ChallengeKind::Http => "http-01",
            ChallengeKind::TlsAlpn => "tls-alpn-01",
            ChallengeKind::Dns => "dns-01",
        }
    }
}

/// The cluster's account at one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    /// Its key in PEM, sealed for [`OWNER`].
    pub key: Confidential,
    /// The account's URL, once it is registered.
    pub url: Option<String>,
    /// The contact address registered with the server.
    pub email: String,
    /// The id of the binding that it was created with.
    pub binding: Option<String>,
    /// The earliest time for another request, as set by the server.
    pub retry_after_ms: u64,
}

/// The latest attempt to get a certificate for a domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    /// The `parent_ref` of the route.
    pub owner: String,
    /// The server's directory URL.
    pub directory: String,
    /// The revision of the settings that were used.
    pub settings: u64,
    /// The unfinished order, which the next attempt resumes.
    pub open: Option<OpenOrder>,
    /// The time the attempt ended.
    pub ended_ms: u64,
    /// The number of certificates that it got. The record is dropped an hour after the last.
    pub issued: u32,
    /// The number of consecutive failed attempts.
    pub failures: u32,
    /// The latest error.
    pub error: String,
    /// The time of the next attempt according to the local backoff. New settings reset it.
    pub next_ms: u64,
    /// The earliest time for another attempt, as set by the server.
    pub retry_after_ms: u64,
}

/// The renewal information of one certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renewal {
    /// The certificate's [identifier](crate::certificates::CertificateRecord::renewal_id). The row applies to no other.
    pub certificate: String,
    /// The window that the server suggested last, if it has suggested one.
    pub window: Option<RenewalWindow>,
    /// The time of the next request for renewal information.
    pub check_ms: u64,
    /// The number of consecutive temporary errors of such requests.
    pub failures: u32,
}

/// The period in which a certificate is to be renewed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RenewalWindow {
    /// Its start.
    pub start_ms: u64,
    /// Its end.
    pub end_ms: u64,
    /// The time of the renewal, drawn at random from the period.
    pub renew_ms: u64,
}

/// An unfinished order at the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenOrder {
    /// The order's URL.
    pub url: String,
    /// The key of the coming certificate in PEM, sealed for [`OWNER`].
    pub key: Confidential,
}

/// A challenge response that routers serve to any client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The challenge type.
    pub kind: ChallengeKind,
    /// The server's token.
    pub token: String,
    /// The token with the thumbprint of the account's key.
    pub key_authorization: String,
}

/// The status of automatic certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeStatus {
    /// The settings; absent while disabled. Only cluster admins see the email address and the binding.
    pub settings: Option<AcmeSettings>,
    /// The failed orders of the routes that the caller can read.
    pub failures: Vec<AcmeFailure>,
}

/// A domain whose latest order failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AcmeFailure {
    /// The domain.
    pub domain: String,
    /// The error message.
    pub error: String,
    /// The earliest time of the next attempt, in RFC 3339.
    pub retry_at: String,
}

/// Split an HTTPS URL into its host (with any port) and its path. ACME requires HTTPS.
#[must_use]
pub fn split_url(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("https://").filter(|rest| rest.bytes().all(|byte| byte.is_ascii_graphic()))?;
    let (host, path) = rest.split_at(rest.find('/')?);
    (!host.is_empty() && !host.contains('@')).then_some((host, path))
}

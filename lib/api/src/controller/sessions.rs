//! The bodies of sessions and of OpenID Connect.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::KeyId;
use types::access::{Grant, Role};

use crate::keyring::Confidential;

/// A signed-in browser. Its secret is accepted wherever a token is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Session {
    /// The session's id.
    pub id: KeyId,
    /// The user's name, as the audit log has it.
    pub name: String,
    /// The user's permissions.
    #[serde(flatten)]
    pub grant: Grant,
    /// The way in which the user signed in.
    pub method: SignInMethod,
    /// The browser and its address, as the dashboard reported them.
    pub client: String,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// Expiry time (RFC 3339).
    pub expires_at: String,
    /// Whether the request was made with this session.
    #[serde(default)]
    pub is_current: bool,
}

/// A way to sign in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SignInMethod {
    /// A single-use link.
    Link,
    /// An API token.
    Token,
    /// OpenID Connect.
    Oidc,
    /// A passkey.
    Passkey,
}

/// A request for a session with the caller's permissions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewSession {
    /// A description of the browser.
    pub client: String,
}

/// A new session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedSession {
    /// The session.
    #[serde(flatten)]
    pub session: Session,
    /// Its secret, which no other response has.
    pub secret: Confidential,
}

/// A link that signs one browser in to the dashboard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SignInLink {
    /// The link. Its fragment is the code.
    pub url: Confidential,
    /// Expiry time (RFC 3339).
    pub expires_at: String,
    /// The reason why the link may not work, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A request to exchange a link for a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinkSignIn {
    /// The fragment of the link.
    pub code: Confidential,
    /// A description of the browser.
    #[serde(default)]
    pub client: String,
}

/// The ways to sign in besides links and tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SignInOptions {
    /// The OpenID provider, if one is set.
    pub oidc_issuer: Option<String>,
    /// Whether anybody has been invited or has come through the provider.
    pub has_users: bool,
    /// The dashboard's origin, where users approve a login of the CLI.
    pub dashboard: Option<String>,
}

/// The cluster's client at an OpenID provider, and the roles of the provider's users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OidcSettings {
    /// The provider's issuer URL.
    pub issuer: String,
    /// The client's id.
    pub client_id: String,
    /// The client's secret. It is empty in responses.
    #[serde(default)]
    pub client_secret: Confidential,
    /// Extra CA certificates to trust, in PEM.
    #[serde(default)]
    pub ca: String,
    /// The claim that lists a user's groups. Default: `groups`.
    #[serde(default)]
    pub groups_claim: String,
    /// The scopes to request. Default: `openid`, `email`, `profile`, and `groups` if the provider offers it.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Whether every e-mail address counts as verified. It is for providers at which users cannot choose their address.
    #[serde(default)]
    pub trust_addresses: bool,
    /// The days after a user's last sign-in at which their access lapses. Default: 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lapse_days: Option<u32>,
    /// The rules that give users a role. A user whom none matches needs an invitation.
    pub rules: Vec<OidcRule>,
}

/// A role for some users of an OpenID provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OidcRule {
    /// `group:NAME`, a verified e-mail address, or `*@DOMAIN`.
    pub users: String,
    /// Their role.
    pub role: Role,
    /// The apps that the role applies to: names, `project:NAME` or `project:NAME/ENVIRONMENT`. Default: all.
    #[serde(default)]
    pub apps: Vec<String>,
}

/// A change of one OpenID rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum OidcRuleChange {
    /// Add a rule, in place of one for the same users and apps.
    Add(OidcRule),
    /// Remove all rules for these users.
    Remove(String),
}

/// The OpenID Connect settings of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OidcStatus {
    /// The settings, without the client secret; null if OpenID Connect is off.
    pub settings: Option<OidcSettings>,
    /// The redirect URI to register at the provider; null without a dashboard.
    pub redirect_uri: Option<String>,
}

/// The start of a sign-in through OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OidcStart {
    /// The URL to which the provider returns the browser. It must be the dashboard's.
    pub redirect_uri: String,
    /// A value that the provider returns unchanged.
    pub state: String,
    /// The PKCE challenge (`S256`), which is also the nonce.
    pub challenge: String,
}

/// The end of a sign-in through OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OidcSignIn {
    /// The same URL as at the start.
    pub redirect_uri: String,
    /// The provider's authorization code.
    pub code: Confidential,
    /// The PKCE verifier.
    pub verifier: Confidential,
    /// The code of an invitation link. The account is then linked to that invitation's user, whatever its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invitation: Option<Confidential>,
    /// A description of the browser.
    #[serde(default)]
    pub client: String,
}

//! The names of the dashboard, and the tables of its sessions and sign-in settings.

use serde::{Deserialize, Serialize};
use store_client::table::{SmallTable, Table};
use types::access::Grant;
pub use types::route::is_localhost;

use crate::controller::sessions::{OidcSettings, Session};

/// The name of the system app, of its role and of its service. It is not `dashboard`, which a user's app may have.
pub const APP: &str = "slipway-dashboard";

/// The id of that app.
pub const APP_ID: &str = "system-slipway-dashboard";

/// Its host name below the cluster's domain. If another app has that name, it is [`APP`].
pub const HOST: &str = "dashboard";

/// The port of its jobs.
pub const PORT: u16 = 8080;

/// The path of sign-in links. The code follows as the fragment, which browsers do not send.
pub const LINK_PATH: &str = "/sign-in/link";

/// The path of invitation links.
pub const INVITATION_PATH: &str = "/sign-in/invitation";

/// The page at which a user approves a login of the CLI. The query `code` fills its form.
pub const DEVICE_PATH: &str = "/device";

/// The start of the path at which a person confirms a request. Its id follows.
pub const CONFIRM_PATH: &str = "/confirm/";

/// The path to which an OpenID provider returns the browser.
pub const OIDC_PATH: &str = "/sign-in/oidc";

/// Sessions and unused sign-in links, by id.
pub const SESSIONS: SmallTable<SessionRecord> = SmallTable::new("objects/sessions/");

/// The OpenID Connect settings: one row, [`crate::objects::LATEST`].
pub const OIDC: Table<OidcRecord> = Table::new("objects/oidc/");

/// The input of routers for the login in front of apps: `dashboard`, `apps/APP`, and `credentials/USER/ID`.
pub const LOGINS: Table<types::login::LoginRow> = Table::new("discovery/logins/");

/// The owner for which the client secret is sealed.
pub const OIDC_OWNER: &str = "oidc";

/// A session, or a sign-in link that has not been used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// The public part.
    pub session: Session,
    /// The digest of its secret.
    pub proof: String,
    /// Expiry, in Unix milliseconds.
    pub expires_ms: u64,
    /// The credential that it was created with, and ends with.
    pub parent: SessionParent,
    /// Whether it is a link, whose secret can only be exchanged for a session.
    pub is_link: bool,
    /// The user who signed in with a passkey or at the provider, and whose current permissions it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<types::UserId>,
}

/// The credential behind a session. Sessions with equal parents belong to the same user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionParent {
    /// Root on a host, by name.
    Host(String),
    /// A token, by id.
    Token(types::KeyId),
    /// A passkey, by id.
    Passkey(String),
    /// A user of the OpenID provider.
    Oidc {
        /// The [`OidcRecord::id`] of the settings that admitted the user.
        settings: String,
        /// The provider's id of the user.
        subject: String,
    },
}

/// The stored OpenID Connect settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct OidcRecord {
    /// New with each change, which thereby ends the sessions of the earlier settings.
    pub id: String,
    /// The settings as given. The client secret is sealed.
    pub settings: OidcSettings,
    /// The grant of each rule, with the ids of its apps and without its projects.
    pub grants: Vec<Grant>,
    /// The number of changes that may have taken a role from somebody.
    #[serde(default)]
    pub revocations: u64,
}

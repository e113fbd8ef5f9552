//! The stored records of users, and of the traces that callers leave.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use store_client::index::Index;
use store_client::table::{SmallTable, Table};
use types::access::Role;
use types::{AppId, UserId};

/// Users, by id. A removed one stays, so that the identity provider does not admit them again.
pub const USERS: Table<UserRecord> = Table::new("objects/users/");

/// User ids, by the digest of a name in lower case, or of an identity at a provider.
pub const USER_KEYS: Table<UserId> = Table::new("objects/user-keys/");

/// The logins of the CLI that a user has approved and that have not fetched their token yet, by the code that the user saw.
pub const LOGIN_APPROVALS: SmallTable<LoginApproval> = SmallTable::new("objects/login-approvals/");

/// The objects that callers set up and the secrets that they read, by the id of the user or token, and a digest of the trace.
pub const TRACES: Table<Trace> = Table::new("objects/traces/").indexed(&[TRACES_BY_APP]);

/// The further key of the traces of one-off jobs in [`TRACES_BY_APP`].
pub const JOB_TRACES: &str = ":job";

/// Traces by their app. It serves only their removal, and the garbage collection repairs it once a day.
pub const TRACES_BY_APP: Index<Trace> = Index::new("objects/index/app-traces/", |trace| {
    let mut keys = Vec::from_iter(trace.app.iter().map(AppId::to_string));
    if trace.kind == "job" {
        keys.push(JOB_TRACES.to_owned());
    }
    keys
});

/// The prefix of a scope that names a project.
pub const PROJECT_SCOPE: &str = "project:";

/// The length of a user's name, in characters.
const NAME_CHARS_MAX: usize = 100;

/// Check a user's name. It must be one word of a command, a path and a header, and differ from `current`.
///
/// # Errors
/// With the rule for names.
pub fn check_name(name: &str) -> Result<(), types::ApiError> {
    if name.chars().all(|c| c.is_alphanumeric() || "-_.@+'|:".contains(c))
        && name.starts_with(char::is_alphanumeric)
        && name.matches('@').count() <= 1
        && name.chars().count() <= NAME_CHARS_MAX
        && name != "current"
    {
        return Ok(());
    }
    let rule =
        format!("must be an e-mail address, or another word of at most {NAME_CHARS_MAX} letters, digits, -, _ and .");
    Err(types::ApiError::invalid("name", &rule))
}

/// A stored user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserRecord {
    /// The id. An invitation after a removal gives a new one.
    pub id: UserId,
    /// The name, which is usually an e-mail address.
    pub name: String,
    /// The roles that admins have given.
    #[serde(default)]
    pub roles: Vec<Binding>,
    /// The user's account at the OpenID provider.
    #[serde(default)]
    pub identity: Option<Identity>,
    /// Whether that account was linked with an invitation's secret, or by the user while signed in.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_link_proven: bool,
    /// The ids that the user had before a removal, under which their earlier traces are.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_ids: Vec<UserId>,
    /// Digests of the accounts at a provider that were removed under this name. No rule admits them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_accounts: Vec<String>,
    /// The user's passkeys.
    #[serde(default)]
    pub passkeys: Vec<PasskeyRecord>,
    /// An invitation link that has not been used.
    #[serde(default)]
    pub invitation: Option<InvitationRecord>,
    /// The number of times that the user has lost a role.
    #[serde(default)]
    pub revocations: u64,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// The caller that invited the user; empty for one who came through the provider.
    #[serde(default)]
    pub created_by: String,
    /// The time of the last sign-in (RFC 3339).
    #[serde(default)]
    pub signed_in_at: Option<String>,
    /// The time of the removal (RFC 3339).
    #[serde(default)]
    pub removed_at: Option<String>,
}

/// A role with its scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Binding {
    /// The role.
    pub role: Role,
    /// The apps that it applies to.
    pub scope: Scope,
}

/// The apps that a role applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    /// All apps.
    All,
    /// One app, by id.
    App(AppId),
    /// The present and future apps of a project.
    Project {
        /// The project's name.
        name: String,
        /// One of its environments. Default: all.
        environment: Option<String>,
    },
}

impl Scope {
    /// The scope of `project:NAME` or `project:NAME/ENVIRONMENT`.
    #[must_use]
    pub fn of_project(text: &str) -> Option<Scope> {
        let text = text.strip_prefix(PROJECT_SCOPE)?;
        let (name, environment) = text.split_once('/').map_or((text, None), |(name, own)| (name, Some(own)));
        Some(Scope::Project { name: name.to_owned(), environment: environment.map(str::to_owned) })
    }
}

/// The claims of an OpenID provider at a user's last sign-in. The current rules are applied to them with each request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Identity {
    /// The provider's issuer URL, without a slash at its end.
    pub issuer: String,
    /// The provider's id of the user.
    pub subject: String,
    /// The e-mail address, if it is verified.
    pub address: Option<String>,
    /// The domain of the organisation that manages the account, which Google reports.
    pub hosted_domain: Option<String>,
    /// The user's groups.
    pub groups: BTreeSet<String>,
    /// The time of the sign-in, in Unix milliseconds.
    pub confirmed_ms: u64,
}

/// A stored passkey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PasskeyRecord {
    /// The public part.
    #[serde(flatten)]
    pub passkey: crate::controller::users::Passkey,
    /// The credential's id, in base64url.
    pub credential_id: String,
    /// Its public key, as a COSE key in base64url.
    pub public_key: String,
    /// The COSE number of its algorithm.
    pub algorithm: i32,
    /// Its signature counter.
    pub counter: u32,
    /// The time at which its last challenge was issued, in Unix milliseconds. No earlier challenge is accepted.
    pub challenged_ms: u64,
}

/// An invitation link that has not been used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InvitationRecord {
    /// The digest of its secret.
    pub proof: String,
    /// Expiry, in Unix milliseconds.
    pub expires_ms: u64,
    /// The user who created it, and with whose removal it ends.
    #[serde(default)]
    pub inviter: Option<UserId>,
}

/// A login of the CLI that a user has approved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginApproval {
    /// The user.
    pub user: UserId,
    /// Expiry, in Unix milliseconds.
    pub expires_ms: u64,
}

/// An object that a caller has set up, or a secret that they have read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Trace {
    /// `secret`, or the kind of the object, such as `sink`, `alert_destination` or `connection`.
    pub kind: String,
    /// The object's id, or a description of the secret.
    pub object: String,
    /// The app that it belongs to.
    pub app: Option<AppId>,
    /// That app's name, in responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_name: Option<types::AppName>,
    /// The time of the last change or read (RFC 3339).
    pub at: String,
}

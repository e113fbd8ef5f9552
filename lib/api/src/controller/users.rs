//! The bodies of users, their passkeys, and the login of the CLI through a browser.

use data_encoding::{BASE32_NOPAD, BASE64, BASE64URL_NOPAD};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use types::UserId;
use types::access::{Role, Token};
use types::app::SshKey;

use super::bodies::Deleted;
use super::sessions::Session;
use crate::dashboard::INVITATION_PATH;
use crate::keyring::Confidential;
use crate::users::Trace;

/// A person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct User {
    /// The user's id.
    pub id: UserId,
    /// The name, which is usually an e-mail address.
    pub name: String,
    /// `invited`, `active`, `lapsed` or `removed`.
    pub state: String,
    /// The roles that the caller may see.
    pub roles: Vec<UserRole>,
    /// The OpenID provider at which the user has signed in.
    pub provider: Option<String>,
    /// The time at which access from that provider lapses (RFC 3339).
    pub lapses_at: Option<String>,
    /// The user's passkeys.
    pub passkeys: Vec<Passkey>,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// The caller that invited the user; empty for one who came through the provider.
    pub created_by: String,
    /// The time of the last sign-in (RFC 3339).
    pub signed_in_at: Option<String>,
    /// Whether an earlier user of this name was removed. Their traces are listed with this user's.
    #[serde(default)]
    pub was_removed_before: bool,
}

/// One role of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserRole {
    /// The role.
    pub role: Role,
    /// An app's name, `project:NAME` or `project:NAME/ENVIRONMENT`; null for all apps.
    pub scope: Option<String>,
    /// The users that the OpenID rule names, if the role comes from one.
    pub rule: Option<String>,
}

/// A passkey.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Passkey {
    /// Its id.
    pub id: String,
    /// The browser in which it was created.
    pub client: String,
    /// The host name of the dashboard at which it works.
    pub site: String,
    /// Creation time (RFC 3339).
    pub created_at: String,
}

/// A request to give a user a role, or to take it away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RoleChange {
    /// The role, which replaces any other for the same scope. Null removes the role.
    pub role: Option<Role>,
    /// The scopes: apps by name or id, `project:NAME` or `project:NAME/ENVIRONMENT`. Default: all apps.
    pub apps: Vec<String>,
}

/// A request for an invitation link. An existing user gets a new link, with which they add a passkey.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewUser {
    /// The user's name.
    pub name: String,
    /// A role to give.
    pub role: Option<Role>,
    /// Its scopes: apps by name or id, `project:NAME` or `project:NAME/ENVIRONMENT`. Default: all apps.
    pub apps: Vec<String>,
    /// `ADDRESS:PORT` of the API for `slipway login`. Default: the dashboard's host name.
    pub address: Option<String>,
    /// Whether the user's passkeys and their link to the OpenID provider are removed, with the sessions of both.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reset: bool,
}

/// A request to sign a browser in to an app. The router puts both values into its redirect to the dashboard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewAppLogin {
    /// The URL that the browser asked for.
    pub url: String,
    /// The digest of the nonce that the browser got from the router.
    pub nonce_digest: String,
}

/// An invitation of a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserInvitation {
    /// The user.
    pub user: User,
    /// The link, for a browser or for `slipway login`. It works once.
    pub url: Confidential,
    /// Expiry time (RFC 3339).
    pub expires_at: String,
    /// The reason why the link may not work, with the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The parts of an invitation link. All but the origin are in its fragment, which browsers do not send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvitationLink {
    /// The dashboard's origin.
    pub origin: String,
    /// The invitation's secret.
    pub code: String,
    /// The addresses of the API, separated by commas.
    pub address: String,
    /// The pin of the API's certificate; empty if the API is not open.
    pub pin: String,
}

impl InvitationLink {
    /// The link. It has no character that a shell would interpret.
    #[must_use]
    pub fn url(&self) -> String {
        let pin = BASE64URL_NOPAD.encode(&BASE64.decode(self.pin.as_bytes()).unwrap_or_default());
        let address = BASE64URL_NOPAD.encode(self.address.as_bytes());
        format!("{}{INVITATION_PATH}#{}.{address}.{pin}", self.origin, self.code)
    }

    /// The parts of a link.
    #[must_use]
    pub fn parse(url: &str) -> Option<InvitationLink> {
        let (page, fragment) = url.split_once('#')?;
        let [code, address, pin] = Vec::from_iter(fragment.split('.'))[..] else { return None };
        Some(InvitationLink {
            origin: page.strip_suffix(INVITATION_PATH)?.to_owned(),
            code: code.to_owned(),
            address: String::from_utf8(BASE64URL_NOPAD.decode(address.as_bytes()).ok()?).ok()?,
            pin: BASE64.encode(&BASE64URL_NOPAD.decode(pin.as_bytes()).ok()?),
        })
    }
}

/// The credentials that descend from a user or a token, and the things that outlast them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Holdings {
    /// The tokens.
    pub tokens: Vec<Token>,
    /// The SSH keys.
    pub keys: Vec<SshKey>,
    /// The sessions.
    pub sessions: Vec<Session>,
    /// The tokens that were created for the team.
    pub service_tokens: Vec<Token>,
    /// The keys that were registered for the team.
    pub service_keys: Vec<SshKey>,
    /// The names of the users that were invited.
    pub invited: Vec<String>,
    /// The sinks, alert destinations and connections that were set up, and the secrets that were read.
    pub traces: Vec<Trace>,
    /// All objects that were set up and that still exist, also in the trash.
    pub objects: Vec<Authored>,
    /// The operations and one-off jobs that a removal has ordered to stop.
    pub stopped: Vec<String>,
}

/// An object that outlasts its author.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Authored {
    /// Its kind, such as `task` or `route`.
    pub kind: String,
    /// The object in words, with its app.
    pub description: String,
    /// The command that ends it, or that shows it if none does.
    pub command: String,
    /// Whether its app is in the trash. It works again after an undelete, and so does the command.
    pub is_in_trash: bool,
}

/// A user with their holdings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserDetail {
    /// The user.
    #[serde(flatten)]
    pub user: User,
    /// The holdings. After a removal, the tokens, keys and sessions are those that it has ended.
    #[serde(flatten)]
    pub holdings: Holdings,
}

/// A revoked token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevokedToken {
    /// Its id.
    #[serde(flatten)]
    pub deleted: Deleted,
    /// The tokens and keys that were revoked with it.
    pub revoked: Holdings,
    /// The access and the traces that remain.
    pub remaining: Holdings,
}

/// Generated clients know this response as a `Deleted`, so its schema extends that one.
impl JsonSchema for RevokedToken {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "RevokedToken".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let (deleted, holdings) = (generator.subschema_for::<Deleted>(), generator.subschema_for::<Holdings>());
        let own =
            schemars::json_schema!({ "type": "object", "properties": { "revoked": holdings, "remaining": holdings } });
        schemars::json_schema!({ "allOf": [deleted, own] })
    }
}

/// A request to give tokens and keys of the team to a user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Assignment {
    /// Tokens by name or id. Each takes along the tokens and keys that descend from it.
    pub tokens: Vec<String>,
    /// SSH keys by fingerprint or id.
    pub keys: Vec<String>,
}

/// The start of a WebAuthn ceremony.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PasskeyStart {
    /// The origin at which the browser sees the dashboard.
    pub origin: String,
    /// The code of an invitation link. The ceremony then creates a passkey.
    pub invitation: Option<Confidential>,
}

/// A challenge for a browser.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PasskeyChallenge {
    /// The options of `navigator.credentials.create` if they have a `user`, and otherwise of `get`, in WebAuthn's JSON form.
    pub options: serde_json::Value,
    /// The sealed state of the ceremony, to send back with the response.
    pub state: String,
}

/// The end of a WebAuthn ceremony.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PasskeyResponse {
    /// The state of the challenge.
    pub state: String,
    /// The `PublicKeyCredential`, in WebAuthn's JSON form.
    pub credential: serde_json::Value,
    /// A description of the browser.
    #[serde(default)]
    pub client: String,
}

/// A request of the CLI for the token of a login, as in RFC 8628.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeviceSignIn {
    /// A random secret that the client has chosen.
    pub device_code: Confidential,
    /// The name of the machine, which becomes a part of the token's name.
    #[serde(default)]
    pub machine: String,
}

/// A user's approval of a login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DeviceApproval {
    /// The code that the CLI shows: the first 12 characters of the SHA-256 of its device code in base32, with or without dashes.
    pub user_code: String,
}

/// The code that a user compares and approves. It follows from the device code, so nothing is stored for a stranger's request.
#[must_use]
pub fn user_code(device_code: &str) -> String {
    let digits = BASE32_NOPAD.encode(&Sha256::digest(device_code));
    format!("{}-{}-{}", &digits[..4], &digits[4..8], &digits[8..12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invitation_link_is_one_shell_word_that_has_all_its_parts() {
        let link = InvitationLink {
            origin: "https://dashboard.example.com:8443".to_owned(),
            code: "0a_1b".to_owned(),
            address: "[fd00::1]:7400,192.0.2.1:7400".to_owned(),
            pin: BASE64.encode(&[0xfb; 32]),
        };
        assert!(link.url().chars().all(|c| c.is_ascii_alphanumeric() || ":/.#-_".contains(c)), "{}", link.url());
        assert_eq!(InvitationLink::parse(&link.url()), Some(link));
        assert_eq!(InvitationLink::parse("https://dashboard.example.com/sign-in/invitation#cut"), None);
    }
}

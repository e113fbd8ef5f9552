//! The login in front of a route: the rows that the controller publishes for routers, and the messages between them.
//!
//! ```text
//! browser -> router     no cookie: it gets a nonce as a cookie, and a redirect with the nonce's digest
//!         -> dashboard  the controller signs host name, session and digest
//!         -> router     the signature and the nonce together become the cookie
//! ```
//! The signature travels in a URL, and is useless without the nonce. The signing key is derived from the session's secret, so
//! the store has only its public half.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::AppId;
use crate::access::{Grant, Guarded, Role};
use crate::app::App;

/// The path, under every host name, at which a router exchanges a signature for the cookie.
pub const RETURN_PATH: &str = "/.well-known/slipway-login";

/// The page of the dashboard that gets the signature.
pub const DASHBOARD_PATH: &str = "/app-login";

/// A row of the table that routers read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginRow {
    /// The origin of the dashboard.
    Dashboard(String),
    /// An app that has a route with a login.
    App(LoginApp),
    /// A token, or a session that has signed in to an app.
    Credential(LoginCredential),
}

/// The parts of an app that decide which grants apply to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginApp {
    /// The app's id.
    pub id: AppId,
    parents: [Option<AppId>; 2],
    is_restricted: bool,
}

impl From<&App> for LoginApp {
    fn from(app: &App) -> LoginApp {
        let parents = app.parents().map(Option::<&AppId>::cloned);
        LoginApp { id: app.id.clone(), parents, is_restricted: app.is_restricted() }
    }
}

impl Guarded for LoginApp {
    fn id(&self) -> &AppId {
        &self.id
    }

    fn parents(&self) -> [Option<&AppId>; 2] {
        self.parents.each_ref().map(Option::as_ref)
    }

    fn role_max(&self) -> Option<Role> {
        Some(Role::AppAdmin)
    }

    fn is_restricted(&self) -> bool {
        self.is_restricted
    }
}

/// A token or a session, with its current permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginCredential {
    /// Its id.
    pub id: String,
    /// The name that apps get. Only that of a user has no space.
    pub name: String,
    /// Its permissions.
    pub grant: Grant,
    /// Expiry, in Unix milliseconds.
    pub expires_ms: Option<u64>,
    /// The means to recognise it.
    pub proof: LoginProof,
}

/// The means to recognise a credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LoginProof {
    /// The SHA-256 of the part of a token after its id, in hexadecimal.
    Digest(String),
    /// The Ed25519 key that verifies a session's cookies, in base64url.
    PublicKey(String),
}

/// The bytes that a session's key signs. The host name has no port.
#[must_use]
pub fn signed_text(host: &str, session: &str, nonce_digest: &str) -> Vec<u8> {
    format!("slipway login\n{}\n{session}\n{nonce_digest}", host.to_ascii_lowercase()).into_bytes()
}

/// Whether every server takes a path as it is written. Only such a path can be exempt from a login.
#[must_use]
pub fn is_plain_path(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"%;\\?#".contains(&byte);
    let is_dots = |segment: &str| segment == "." || segment.starts_with("..");
    path.starts_with('/') && path.bytes().all(is_plain) && !path.contains("//") && !path.split('/').any(is_dots)
}

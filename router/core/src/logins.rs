//! Verifies the cookies and tokens of routes with a login. [`types::login`] has the steps.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::sync::Arc;

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use hashbrown::HashTable;
use ring::signature::{ED25519, UnparsedPublicKey};
use sha2::{Digest as _, Sha256};
use types::AppId;
use types::access::Role;
use types::login::{LoginApp, LoginCredential, LoginProof, LoginRow, signed_text};

use crate::limits::VERIFIED_MAX;

/// The prefix of a token, before its id.
pub(crate) const TOKEN_MARK: &str = "slipway_";

/// The rows that the controller has published.
#[derive(Default, PartialEq, Eq)]
pub struct Logins {
    dashboard: Option<String>,
    apps: BTreeMap<String, LoginApp>,
    credentials: BTreeMap<String, Arc<LoginCredential>>,
    /// Random bytes, from which nonces are derived.
    entropy: [u8; 32],
}

impl core::fmt::Debug for Logins {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "{} credentials for {} apps", self.credentials.len(), self.apps.len())
    }
}

impl Logins {
    /// Collects the rows. Nobody may learn `entropy`.
    #[must_use]
    pub fn new(rows: impl IntoIterator<Item = LoginRow>, entropy: [u8; 32]) -> Logins {
        let mut logins = Logins { entropy, ..Logins::default() };
        for row in rows {
            match row {
                LoginRow::Dashboard(origin) => logins.dashboard = Some(origin),
                LoginRow::App(app) => drop(logins.apps.insert(app.id.as_str().into(), app)),
                LoginRow::Credential(one) => drop(logins.credentials.insert(one.id.clone(), Arc::new(one))),
            }
        }
        logins
    }
}

/// The secret that a request presents.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Secret<'a> {
    Token(&'a str),
    /// The value of the cookie, and the host name that it was sent to.
    Cookie(&'a str, &'a str),
}

/// A secret that has passed its check. A signature takes longer to verify than a request to forward.
#[derive(Debug)]
struct Verified {
    text: String,
    /// The host name of a cookie. A token has none.
    host: Option<String>,
    credential: Arc<LoginCredential>,
}

/// The logins of one worker.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    logins: Arc<Logins>,
    verified: HashTable<Verified>,
}

impl PartialEq for Verifier {
    fn eq(&self, other: &Verifier) -> bool {
        self.logins == other.logins
    }
}

impl Eq for Verifier {}

pub(crate) fn digest(text: &str) -> String {
    BASE64URL_NOPAD.encode(&Sha256::digest(text))
}

/// The last bytes of a token or a cookie are random.
fn hash(secret: &str) -> u64 {
    stdx::hash(secret.bytes().rev().take(16))
}

/// A comparison whose time does not depend on the place of a difference.
fn is_same(a: &str, b: &str) -> bool {
    a.len() == b.len() && a.bytes().zip(b.bytes()).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

impl Verifier {
    pub(crate) fn replace(&mut self, logins: Arc<Logins>) {
        *self = Verifier { logins, verified: HashTable::new() };
    }

    pub(crate) fn dashboard(&self) -> Option<&str> {
        self.logins.dashboard.as_deref()
    }

    /// A nonce that nobody can guess. `salt` must differ between calls.
    pub(crate) fn nonce(&self, salt: u64) -> String {
        let hash = Sha256::new().chain_update(self.logins.entropy).chain_update(salt.to_le_bytes());
        BASE64URL_NOPAD.encode(&hash.finalize()[..18])
    }

    pub(crate) fn credential(&self, id: &str) -> Option<&Arc<LoginCredential>> {
        self.logins.credentials.get(id)
    }

    /// The credential that a secret proves, unless it has expired.
    pub(crate) fn verify(&mut self, secret: Secret<'_>, now_ms: u64) -> Option<Arc<LoginCredential>> {
        self.look_up(secret).filter(|credential| credential.expires_ms.is_none_or(|end| now_ms < end))
    }

    fn look_up(&mut self, secret: Secret<'_>) -> Option<Arc<LoginCredential>> {
        let (text, host) = match secret {
            Secret::Token(token) => (token, None),
            Secret::Cookie(cookie, host) => (cookie, Some(host)),
        };
        let is_known = |known: &Verified| is_same(&known.text, text) && known.host.as_deref() == host;
        if let Some(known) = self.verified.find(hash(text), is_known) {
            return Some(Arc::clone(&known.credential));
        }
        let credential = host.map_or_else(|| self.verify_token(text), |host| self.verify_cookie(text, host))?;
        if self.verified.len() >= VERIFIED_MAX {
            self.verified.clear();
        }
        let known = Verified { text: text.into(), host: host.map(String::from), credential: Arc::clone(&credential) };
        self.verified.insert_unique(hash(text), known, |known| hash(&known.text));
        Some(credential)
    }

    fn verify_token(&self, token: &str) -> Option<Arc<LoginCredential>> {
        let (id, secret) = token.strip_prefix(TOKEN_MARK)?.split_once('_')?;
        let credential = self.credential(id)?;
        let LoginProof::Digest(expected) = &credential.proof else { return None };
        let mut given = [0; 64];
        HEXLOWER.encode_mut(&Sha256::digest(secret), &mut given);
        (given == expected.as_bytes()).then(|| Arc::clone(credential))
    }

    fn verify_cookie(&self, cookie: &str, host: &str) -> Option<Arc<LoginCredential>> {
        let (id, rest) = cookie.split_once('.')?;
        let (signature, nonce) = rest.split_once('.')?;
        let credential = Arc::clone(self.credential(id)?);
        let LoginProof::PublicKey(key) = &credential.proof else { return None };
        let [key, signature] = [key.as_str(), signature].map(|text| BASE64URL_NOPAD.decode(text.as_bytes()).ok());
        UnparsedPublicKey::new(&ED25519, key?).verify(&signed_text(host, id, &digest(nonce)), &signature?).ok()?;
        Some(credential)
    }

    /// The role of a credential for an app, by id.
    pub(crate) fn role(&self, credential: &LoginCredential, app: &str) -> Option<Role> {
        match self.logins.apps.get(app) {
            Some(app) => credential.grant.role_for(app),
            // The route and the app's row come through two watches.
            None => credential.grant.role_for_id(&AppId::parse(app).ok()?),
        }
    }
}

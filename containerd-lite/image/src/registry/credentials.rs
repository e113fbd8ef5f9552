//! Reads the credentials that `docker login`, `podman login` and `skopeo login` store.

use std::collections::BTreeMap;
use std::fmt;

use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::reference::{HUB, Reference};

/// Credentials for one registry.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credentials {
    /// A user and a password, or a token that is used as one.
    Password {
        /// The user.
        username: String,
        /// The password.
        password: String,
    },
    /// A refresh token, exchanged for access tokens.
    Identity {
        /// The token.
        token: String,
    },
}

impl Credentials {
    /// A server's message without the secret, also in the form of basic authentication.
    pub(crate) fn mask(&self, text: &str) -> String {
        match self {
            Credentials::Password { username, password } => {
                let basic = BASE64.encode(format!("{username}:{password}").as_bytes());
                text.replace(&basic, "***").replace(password, "***")
            }
            Credentials::Identity { token } => text.replace(token, "***"),
        }
    }

    /// A description for messages, without the secret.
    #[must_use]
    pub fn who(&self) -> String {
        match self {
            Credentials::Password { username, .. } => format!("user {username}"),
            Credentials::Identity { .. } => "this identity".to_owned(),
        }
    }
}

impl fmt::Debug for Credentials {
    /// Without the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.who())
    }
}

#[derive(Deserialize)]
struct Keys {
    #[serde(default)]
    auths: BTreeMap<String, Key>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Key {
    auth: String,
    username: String,
    password: String,
    identitytoken: String,
}

/// The credentials for an image in the text of such a file. The entry with the longest matching path wins.
///
/// # Errors
/// If the text is not in that format.
pub fn in_file(text: &[u8], reference: &Reference) -> Result<Option<Credentials>, serde_json::Error> {
    let keys: Keys = serde_json::from_slice(text)?;
    let full = format!("{}/{}", reference.registry(), reference.repository());
    let covers = |name: &str| full == name || full.strip_prefix(name).is_some_and(|rest| rest.starts_with('/'));
    let mut found: Vec<(usize, &Key)> = keys
        .auths
        .iter()
        .map(|(name, key)| (plain(name), key))
        .filter(|(name, _)| covers(name))
        .map(|(name, key)| (name.len(), key))
        .collect();
    found.sort_by_key(|(length, _)| std::cmp::Reverse(*length));
    Ok(found.into_iter().find_map(|(_, key)| key.credentials()))
}

/// Normalize an entry's name: Docker writes URLs, some with the path of an older protocol.
fn plain(name: &str) -> &str {
    let name = name.strip_prefix("https://").or_else(|| name.strip_prefix("http://")).unwrap_or(name);
    let name = name.trim_end_matches('/');
    let name = name.strip_suffix("/v1").or_else(|| name.strip_suffix("/v2")).unwrap_or(name);
    if matches!(name, "index.docker.io" | "registry-1.docker.io") { HUB } else { name }
}

impl Key {
    fn credentials(&self) -> Option<Credentials> {
        if !self.identitytoken.is_empty() {
            return Some(Credentials::Identity { token: self.identitytoken.clone() });
        }
        let pair = BASE64.decode(self.auth.as_bytes()).ok().and_then(|pair| String::from_utf8(pair).ok());
        let pair = pair.as_deref().and_then(|pair| pair.split_once(':'));
        let (username, password) = pair.unwrap_or((&self.username, &self.password));
        // Docker ends old entries with a zero byte.
        let password = password.trim_end_matches('\0');
        let is_set = !username.is_empty() && !password.is_empty();
        is_set.then(|| Credentials::Password { username: username.to_owned(), password: password.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"{"auths": {
        "https://index.docker.io/v1/": {"auth": "aHViOmE6Yg=="},
        "quay.io": {"auth": "YWxsOng="},
        "quay.io/team": {"auth": "dGVhbTp4"},
        "localhost:5000": {"username": "me", "password": "x"},
        "azure.example": {"auth": "eDo=", "identitytoken": "t"},
        "kept.elsewhere": {}
    }, "credsStore": "pass"}"#;

    fn who(image: &str) -> Option<String> {
        in_file(FILE.as_bytes(), &Reference::parse(image).unwrap()).unwrap().map(|found| found.who())
    }

    #[test]
    fn entry_that_names_most_of_the_image_counts() {
        for (image, wanted) in [
            ("nginx", Some("user hub")),
            ("quay.io/team/app", Some("user team")),
            ("quay.io/teams/app", Some("user all")),
            ("localhost:5000/a", Some("user me")),
            ("localhost:50000/a", None),
            ("azure.example/a", Some("this identity")),
            ("kept.elsewhere/a", None),
            ("other.example/a", None),
        ] {
            assert_eq!(who(image).as_deref(), wanted, "{image}");
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        let found = in_file(FILE.as_bytes(), &Reference::parse("nginx").unwrap()).unwrap().unwrap();
        assert_eq!(found, Credentials::Password { username: "hub".into(), password: "a:b".into() });
        assert_eq!(format!("{found:?}"), "Credentials(user hub)");
    }
}

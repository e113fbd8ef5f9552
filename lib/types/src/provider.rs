//! Resources, such as databases, and the providers that provision them for apps.

use alloc::borrow::ToOwned as _;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::Map;
use crate::id::{AppId, ProviderId, ResourceId};

/// A service that provisions resources for apps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Provider {
    /// The unique id.
    pub id: ProviderId,
    /// The provider's name, e.g. `postgres`.
    pub name: String,
    /// The provisioning endpoint: `http://SERVICE.internal/PATH`.
    pub url: String,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// Time of the last update (RFC 3339).
    #[serde(default)]
    pub updated_at: Option<String>,
}

/// A resource provisioned by a provider, such as a database and its user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Resource {
    /// The unique id.
    pub id: ResourceId,
    /// The provider's id.
    pub provider: ProviderId,
    /// The resource's id at the provider.
    #[serde(default)]
    pub external_id: String,
    /// The config variables that an app needs to use the resource.
    #[serde(default)]
    pub env: Map,
    /// The apps that use it.
    #[serde(default)]
    pub apps: Vec<AppId>,
    /// The subset of `apps` that are linked to the provider only because of this resource.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linked: Vec<AppId>,
    /// The host, port and database of each server that it was moved in from. A rollback does not return the app to those.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
    /// Whether its last app was deleted. Deprovisioning is retried until the provider confirms it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub unwanted: bool,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
}

impl Provider {
    /// The URL prefix of providers that are built into the controller.
    pub const BUILT_IN: &'static str = "built-in:";

    /// The database engine, if the provider is built in.
    #[must_use]
    pub fn built_in(&self) -> Option<crate::datastore::Kind> {
        crate::datastore::Kind::parse(self.url.strip_prefix(Provider::BUILT_IN)?)
    }
}

/// The shortest password that no other text has by chance.
const PASSWORD_BYTES_MIN: usize = 16;

fn authority(url: &str) -> Option<&str> {
    url.split_once("://")?.1.split(['/', '?']).next().filter(|authority| authority.contains('@'))
}

/// The user and the password in the URL of a server of the cluster.
fn internal_login(url: &str) -> Option<(&str, &str)> {
    let (login, server) = authority(url)?.rsplit_once('@')?;
    login.split_once(':').filter(|(_, password)| server.contains(".internal:") && password.len() >= PASSWORD_BYTES_MIN)
}

/// The variables of `env` that have a login of a resource's `old` variables, with the new login. A user name in a variable of its own
/// follows the password that is named like it, as `DB_USERNAME` does `DB_PASSWORD`. Without one, it follows a copy of the password
/// that has no user name either, as `DB_USER` does `DATABASE_PASSWORD`.
#[must_use]
pub fn with_new_logins(old: &Map, new: &Map, env: &Map) -> Map {
    let mut changed = Map::new();
    for (name, value) in env {
        if let Some(renewed) = with_new_login(old, new, value) {
            changed.insert(name.clone(), renewed);
        }
    }
    let is_password = |name: &&String| stem(name, &PASSWORD_WORDS[1..]).is_some();
    let (passwords, others): (Vec<_>, Vec<_>) = env.keys().partition(is_password);
    let password_stems = Vec::from_iter(passwords.iter().filter_map(|name| stem(name, &PASSWORD_WORDS)));
    let user_stems = Vec::from_iter(others.iter().filter_map(|name| stem(name, &USER_WORDS)));
    for (source, url) in old {
        let new_login = new.get(source).and_then(|url| internal_login(url));
        let (Some((old_user, old_password)), Some((user, _))) = (internal_login(url), new_login) else { continue };
        let passwords = env.iter().filter(|(_, value)| *value == old_password);
        let stems = Vec::from_iter(passwords.filter_map(|(name, _)| stem(name, &PASSWORD_WORDS)));
        // The first user of every datastore has the same name.
        let may_be_anothers = env.values().filter_map(|url| internal_login(url)).any(|(user, password)| {
            user == old_user && password != old_password && env.values().any(|value| value == password)
        });
        let has_unpaired_password = !may_be_anothers && stems.iter().any(|stem| !user_stems.contains(stem));
        let follows =
            |stem: String| stems.contains(&stem) || (has_unpaired_password && !password_stems.contains(&stem));
        for (name, _) in env.iter().filter(|(_, value)| *value == old_user) {
            if stem(name, &USER_WORDS).is_some_and(follows) {
                changed.insert(name.clone(), user.into());
            }
        }
    }
    changed
}

/// The words in the names of variables with a user name, and with a password. The first is for names such as `WP_USER_PW`.
const USER_WORDS: [&str; 3] = ["USER", "UID", "LOGIN"];
const PASSWORD_WORDS: [&str; 4] = ["USER", "PASS", "PW", "SECRET"];

/// The part of a variable's name before the first of these words that it has.
fn stem(name: &str, words: &[&str]) -> Option<String> {
    let name = name.to_ascii_uppercase();
    words.iter().find_map(|word| Some(name[..name.rfind(word)?].to_owned()))
}

/// A text that has a login of a resource's `old` variables, with the new login. That is a URL with the same login and server, such as
/// that of another database there, or a connection string of any form with the password of a built-in datastore.
fn with_new_login(old: &Map, new: &Map, text: &str) -> Option<String> {
    if let Some(own) = authority(text)
        && let Some((source, _)) = old.iter().find(|(_, old)| authority(old) == Some(own))
    {
        return Some(text.replacen(own, authority(new.get(source)?)?, 1));
    }
    let logins = |(name, url)| internal_login(String::as_str(url)).zip(internal_login(new.get(name)?));
    let ((old_user, old_password), (user, password)) =
        old.iter().filter_map(logins).find(|((_, password), _)| text.contains(password))?;
    let text = text.replace(&format!("{old_user}:{old_password}"), &format!("{user}:{password}"));
    let mut result = String::new();
    for pair in text.replace(old_password, password).split_inclusive(['?', '&', ';', ' ']) {
        let (key, rest) = pair.split_once('=').unwrap_or((pair, ""));
        let is_user = ["user", "username", "id", "uid"].contains(&key.to_ascii_lowercase().as_str());
        match rest.strip_prefix(old_user) {
            Some(end @ ("" | "&" | ";" | " ")) if is_user && !old_user.is_empty() => {
                result.extend([key, "=", user, end])
            }
            _ => result.push_str(pair),
        }
    }
    Some(result)
}

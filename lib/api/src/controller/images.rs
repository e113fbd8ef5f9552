//! Pulls of images by the cluster, and the settings of registries.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::AppId;
use types::app::Artifact;

use crate::keyring::Confidential;

/// The images that names refer to in one app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppImages {
    /// The app's own images, shared images, and the operator's images that the caller may use. Newest first.
    pub images: Vec<Artifact>,
    /// The images that an operator stored for other apps, and that the caller may use. Builds never use them.
    pub others: Vec<Artifact>,
}

/// A request to pull an image for an app.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewPull {
    /// The image, e.g. `nginx:1.27` or `ghcr.io/owner/name@sha256:...`.
    pub name: String,
    /// When the registry is contacted. Default: `newer`.
    pub policy: PullPolicy,
}

/// When a pull contacts the registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PullPolicy {
    /// Only if the app has no image of that name.
    Missing,
    /// Also to check whether the tag of a pulled image has moved.
    #[default]
    Newer,
    /// Also for an imported name, and for a name that looks local.
    Always,
}

/// One line of a pull's response stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PullEvent {
    /// Progress, which may end in the middle of a line. An empty string is a keep-alive.
    Output(String),
    /// The last line: the image.
    Result(Box<Artifact>),
}

/// A user name with its password or access token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RegistryLogin {
    /// The user name.
    pub username: String,
    /// The password or access token.
    pub password: Confidential,
}

/// The settings for connections to one registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RegistrySettings {
    /// The login; absent for a public registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<RegistryLogin>,
    /// Extra CA certificates to trust, as PEM.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ca: String,
    /// Whether to use HTTP instead of HTTPS.
    pub plain_http: bool,
}

/// The stored registries of an app or of the cluster. Passwords are sealed, except in a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RegistryRecord {
    /// The app; absent for the cluster.
    pub app: Option<AppId>,
    /// The settings by `HOST[:PORT][/PATH]`.
    pub registries: BTreeMap<String, RegistrySettings>,
    /// The URL of the cluster's mirror of Docker Hub.
    pub mirror: Option<String>,
    /// The URL of the cluster's catalog of ready-made apps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catalog: Option<String>,
}

impl RegistryRecord {
    /// The ID of the row of an app, or of the cluster.
    #[must_use]
    pub fn id_of(app: Option<&AppId>) -> &str {
        app.map_or("cluster", AppId::as_str)
    }

    /// The owner for which the passwords are sealed. It has the form of an ID, as hosts require, but is no app's, so no job can open them.
    #[must_use]
    pub fn owner(&self) -> String {
        format!("registries-{}", RegistryRecord::id_of(self.app.as_ref()))
    }

    /// The passwords, for sealing and opening in place.
    pub fn passwords(&mut self) -> impl Iterator<Item = &mut String> {
        self.registries.values_mut().filter_map(|settings| Some(&mut settings.login.as_mut()?.password.0))
    }
}

/// The registries that apply to an app or to the cluster, without passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Registries {
    /// The app's registries, then the cluster's.
    pub registries: Vec<KnownRegistry>,
    /// The URL of the mirror that is used instead of Docker Hub.
    pub mirror: Option<String>,
    /// The URL of the catalog of ready-made apps, unless it is the default one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catalog: Option<String>,
    /// The CPU architecture that images must have: `x86_64` or `aarch64`.
    pub architecture: String,
}

impl Registries {
    /// The settings for a repository, given as `HOST[:PORT]/PATH`: the app's before the cluster's, then those with the longest path.
    #[must_use]
    pub fn settings_for(&self, repository: &str) -> Option<&KnownRegistry> {
        let covering = self.registries.iter().filter(|registry| registry.covers(repository));
        covering.max_by_key(|registry| (!registry.all_apps, registry.name.len()))
    }

    /// The entry of the cluster, or else of the app, that decides the CA and the protocol for a repository: the one with the
    /// longest path that sets either.
    #[must_use]
    pub fn connection_for(&self, repository: &str, all_apps: bool) -> Option<&KnownRegistry> {
        let covering = self.registries.iter().filter(|one| one.all_apps == all_apps && one.covers(repository));
        covering.filter(|one| one.plain_http || !one.ca.is_empty()).max_by_key(|one| one.name.len())
    }

    /// The URL of the mirror, if it serves this repository. A login of the app, or one for a path, is for private images,
    /// which a mirror does not have.
    #[must_use]
    pub fn mirror_for(&self, repository: &str) -> Option<&str> {
        let is_private = |one: &KnownRegistry| one.has_login && (!one.all_apps || one.name.contains('/'));
        let is_mirrored =
            repository.starts_with("docker.io/") && !self.settings_for(repository).is_some_and(is_private);
        self.mirror.as_deref().filter(|_| is_mirrored)
    }

    /// The way to a repository without its login, and the settings that have that login.
    #[must_use]
    pub fn access(&self, repository: &str) -> (RegistryAccess, Option<&KnownRegistry>) {
        let mirror = self.mirror_for(repository).and_then(|url| url.split_once("://"));
        let location = mirror.map_or_else(|| repository.to_owned(), |(_, at)| repository.replacen("docker.io", at, 1));
        // Any entry of the app hides the cluster's logins, so an app cannot change how one of those is sent.
        let known = self.settings_for(&location);
        let both = || [false, true].into_iter().filter_map(|all_apps| self.connection_for(&location, all_apps));
        let is_plain = both().next().is_some_and(|one| one.plain_http);
        let settings = RegistrySettings {
            login: None,
            ca: both().map(|one| one.ca.as_str()).collect(),
            plain_http: mirror.map_or(is_plain, |(scheme, _)| scheme == "http"),
        };
        (RegistryAccess { mirror: mirror.map(|(_, mirror)| mirror.to_owned()), settings }, known)
    }
}

/// A registry with stored settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct KnownRegistry {
    /// `HOST[:PORT][/PATH]`.
    pub name: String,
    /// Whether the settings are the cluster's, and so apply to all apps.
    pub all_apps: bool,
    /// Whether a login is stored.
    pub has_login: bool,
    /// The user name of the login. That of a cluster's login is returned only to cluster admins.
    pub username: Option<String>,
    /// Extra CA certificates to trust, as PEM.
    pub ca: String,
    /// Whether HTTP is used instead of HTTPS.
    pub plain_http: bool,
}

impl KnownRegistry {
    /// Whether the settings apply to a repository, given as `HOST[:PORT]/PATH`.
    #[must_use]
    pub fn covers(&self, repository: &str) -> bool {
        let rest = repository.split_at_checked(self.name.len()).filter(|(own, _)| own.eq_ignore_ascii_case(&self.name));
        rest.is_some_and(|(_, rest)| rest.is_empty() || rest.starts_with('/'))
    }
}

/// The cluster's mirror of Docker Hub.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RegistryMirror {
    /// `https://HOST[:PORT][/PATH]` or the same with `http`; null to use Docker Hub itself.
    pub url: Option<String>,
}

/// The way in which an app's pull job reaches a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RegistryAccess {
    /// The `HOST[:PORT][/PATH]` to contact instead of Docker Hub.
    pub mirror: Option<String>,
    /// The settings for the server that is contacted.
    pub settings: RegistrySettings,
}

/// The program and arguments of a pull job.
pub const PULL_JOB_ARGS: [&str; 2] = ["/usr/local/bin/slipway", "puller"];

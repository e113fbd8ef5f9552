//! Names and ids. Each is a distinct type that is validated on construction.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::{String, ToString};
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An invalid id or name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind} {text:?} is not valid: {rule}")]
pub struct IdError {
    /// The expected type of id.
    pub kind: &'static str,
    /// The rejected text.
    pub text: String,
    /// The validation rule.
    pub rule: &'static str,
}

/// Longest id: an id is part of paths, link names and cgroup names.
const ID_BYTES_MAX: usize = 100;

fn plain(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= ID_BYTES_MAX
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_')
        && !text.starts_with('-')
}

fn name(text: &str) -> bool {
    text.len() <= 40
        && text.bytes().next().is_some_and(|b| b.is_ascii_lowercase())
        && !text.ends_with('-')
        && !text.contains("--")
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

fn digest(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

macro_rules! ids {
    ($($(#[$doc:meta])* $id:ident, $kind:literal, $check:ident, $rule:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(try_from = "String", into = "String")]
        pub struct $id(String);

        impl $id {
            /// Validate `text`.
            ///
            /// # Errors
            /// If `text` breaks the rule for this type. The error states the rule.
            pub fn parse(text: &str) -> Result<$id, IdError> {
                if $check(text) {
                    Ok($id(text.to_owned()))
                } else {
                    let text = text.chars().take(ID_BYTES_MAX).collect();
                    Err(IdError { kind: $kind, text, rule: $rule })
                }
            }

            /// The text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $id {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl TryFrom<String> for $id {
            type Error = IdError;
            fn try_from(text: String) -> Result<$id, IdError> {
                $id::parse(&text)
            }
        }

        impl From<$id> for String {
            fn from(id: $id) -> String {
                id.0
            }
        }

        impl core::str::FromStr for $id {
            type Err = IdError;
            fn from_str(text: &str) -> Result<$id, IdError> {
                $id::parse(text)
            }
        }
    )*};
}

ids! {
    /// An app's id, which does not change when the app is renamed.
    AppId, "app id", plain, "use lower-case letters, digits, - and _";
    /// An app's name. It is part of the app's host name, so it must be a valid DNS label.
    AppName, "app name", name, "start with a lower-case letter, then letters, digits and single dashes, at most 40 in all";
    /// A release's id.
    ReleaseId, "release id", plain, "use lower-case letters, digits, - and _";
    /// An artifact's id.
    ArtifactId, "artifact id", plain, "use lower-case letters, digits, - and _";
    /// A deployment's id.
    DeploymentId, "deployment id", plain, "use lower-case letters, digits, - and _";
    /// A job's id: `HOST-UUID`.
    JobId, "job id", plain, "use lower-case letters, digits, - and _";
    /// A host's id. It has no dashes, so that job ids can be split.
    HostId, "host id", host, "use at most 32 lower-case letters and digits";
    /// A route's id.
    RouteId, "route id", plain, "use lower-case letters, digits, - and _";
    /// A resource provider's id.
    ProviderId, "provider id", plain, "use lower-case letters, digits, - and _";
    /// A resource's id.
    ResourceId, "resource id", plain, "use lower-case letters, digits, - and _";
    /// A log sink's id.
    SinkId, "sink id", plain, "use lower-case letters, digits, - and _";
    /// A key's id: the hexadecimal SHA-256 of its identifying data.
    KeyId, "key id", plain, "use lower-case letters, digits, - and _";
    /// A user's id.
    UserId, "user id", plain, "use lower-case letters, digits, - and _";
    /// A process type, e.g. `web`.
    ProcessType, "process type", process_type, "use at most 40 letters, digits, - and _";
    /// A task of an app, e.g. `nightly`; its jobs have the process type `task-NAME`.
    TaskName, "task name", task_name, "use at most 32 lower-case letters, digits and -";
    /// A service in discovery, e.g. `blog-web`.
    ServiceName, "service name", plain, "use lower-case letters, digits, - and _";
    /// A volume, e.g. `gitd-repos`.
    VolumeName, "volume name", plain, "use lower-case letters, digits, - and _";
    /// A snapshot's name, unique within its volume.
    SnapshotName, "snapshot name", plain, "use lower-case letters, digits, - and _";
    /// The lower-case hexadecimal SHA-256 of some content.
    Digest, "digest", digest, "use 64 lower-case hexadecimal digits";
}

/// The prefix of a build cache's name, followed by the app's id.
const BUILD_CACHE: &str = "build-cache-";

impl VolumeName {
    /// The volume that holds an app's build cache.
    ///
    /// # Errors
    /// If the result is not a valid volume name.
    pub fn build_cache(app: &AppId) -> Result<VolumeName, IdError> {
        VolumeName::parse(&format!("{BUILD_CACHE}{app}").to_ascii_lowercase())
    }

    /// Whether it is a build cache, on any host.
    #[must_use]
    pub fn is_build_cache(&self) -> bool {
        self.as_str().starts_with(BUILD_CACHE)
    }

    /// The per-host instance of this volume on `host`.
    ///
    /// # Errors
    /// If the result is not a valid volume name.
    pub fn at(&self, host: &HostId) -> Result<VolumeName, IdError> {
        VolumeName::parse(&alloc::format!("{self}-{host}"))
    }

    /// The unnamed volume at index `at` of a process type.
    ///
    /// # Errors
    /// If the result is not a valid volume name.
    pub fn of_process(app: &AppId, process_type: &ProcessType, at: usize) -> Result<VolumeName, IdError> {
        VolumeName::parse(&format!("{app}-{process_type}-{at}").to_ascii_lowercase())
    }

    /// The full name of an app's volume. `name` is a user-created name, a process type's volume such as `web-0`, or
    /// `build-cache`.
    ///
    /// # Errors
    /// If the result is not a valid volume name.
    pub fn of_app(app: &AppId, name: &str) -> Result<VolumeName, IdError> {
        if name == BUILD_CACHE.trim_end_matches('-') {
            return VolumeName::build_cache(app);
        }
        // Validated separately, so that the error quotes the user's input.
        VolumeName::parse(name)?;
        VolumeName::parse(&format!("{}-{name}", app.as_str().to_ascii_lowercase()))
    }

    /// The volume's short name within `app`, or its full name if it belongs to another app.
    #[must_use]
    pub fn within(&self, app: &AppId) -> &str {
        if self.as_str().starts_with(BUILD_CACHE) {
            return BUILD_CACHE.trim_end_matches('-');
        }
        let app = app.as_str().to_ascii_lowercase();
        self.as_str().strip_prefix(app.as_str()).and_then(|rest| rest.strip_prefix('-')).unwrap_or(self.as_str())
    }

    /// Whether the volume belongs to `app`.
    #[must_use]
    pub fn is_of(&self, app: &AppId) -> bool {
        let name = self.as_str().strip_prefix(BUILD_CACHE).unwrap_or(self.as_str());
        let app = app.as_str().to_ascii_lowercase();
        name.strip_prefix(app.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    }

    /// The texts with which the names of an app's volumes begin.
    #[must_use]
    pub fn prefixes_of(app: &AppId) -> [String; 2] {
        let app = app.as_str().to_ascii_lowercase();
        [format!("{BUILD_CACHE}{app}"), app]
    }
}

fn host(text: &str) -> bool {
    !text.is_empty() && text.len() <= 32 && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
}

fn task_name(text: &str) -> bool {
    let plain = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    !text.is_empty() && text.len() <= 32 && text.bytes().all(plain) && !text.starts_with('-')
}

fn process_type(text: &str) -> bool {
    !text.is_empty()
        && text.len() <= 40
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        && !text.starts_with('-')
}

impl TaskName {
    /// The process type of its jobs.
    #[must_use]
    pub fn process_type(&self) -> ProcessType {
        ProcessType(format!("task-{self}"))
    }
}

impl JobId {
    /// The id of a job on `host` with the given UUID.
    #[must_use]
    pub fn on(host: &HostId, uuid: &str) -> JobId {
        let mut text = host.to_string();
        text.push('-');
        text.push_str(uuid);
        JobId(text)
    }

    /// The part after the host.
    #[must_use]
    pub fn uuid(&self) -> &str {
        self.0.split_once('-').map_or(&self.0, |(_, uuid)| uuid)
    }

    /// The host it runs on, when the id names one.
    #[must_use]
    pub fn host(&self) -> Option<HostId> {
        self.0.split_once('-').and_then(|(host, _)| HostId::parse(host).ok())
    }

    /// The first eight characters of the UUID, as shown in the CLI.
    #[must_use]
    pub fn short(&self) -> &str {
        let uuid = self.uuid();
        uuid.get(..8).unwrap_or(uuid)
    }
}

impl Digest {
    /// The first twelve characters, for display.
    #[must_use]
    pub fn short(&self) -> &str {
        self.0.get(..12).unwrap_or(&self.0)
    }
}

#[cfg(test)]
mod tests;

//! Request and response bodies of the datastore endpoints.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::{Deployment, Map};
use types::datastore::{Kind, LoginAccess, PostgresSpec, View};
use types::stack::{Layer, LayerName, PostgresServer};
use types::{ApiError, ArtifactId};

use crate::keyring::Confidential;

/// The `config` of a resource of a built-in provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewDatastore {
    /// `single`, `standard` or `large`. Default: `standard` in a cluster with three hosts, otherwise
    /// `single`.
    pub plan: Option<String>,
    /// A prefix for the config variables, which become `ALIAS_URL` and `ALIAS_POOL_URL`.
    pub alias: Option<String>,
    /// The bucket for its backups, instead of the blob store.
    pub backup_url: Option<Confidential>,
    /// A resource whose backups to create the datastore from.
    pub fork: Option<String>,
    /// The URL of backups to create the datastore from, instead of `fork`.
    pub fork_url: Option<Confidential>,
    /// The encryption key of the backups at `fork_url`.
    pub fork_key: Option<Confidential>,
    /// The history to restore, if the backups at `fork_url` hold several.
    pub fork_history: Option<u64>,
    /// The point in time to restore the backups to (RFC 3339).
    pub at: Option<String>,
    /// The major version of PostgreSQL, 15 to 18, as a number or a string. Default: the newest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<serde_json::Value>,
    /// The locale of PostgreSQL, such as `de_DE.UTF-8`. Default: `C.UTF-8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locale: Option<String>,
    /// Whether PostgreSQL offers the extension `postgis`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub postgis: Option<bool>,
    /// The scheme of PostgreSQL's URLs: `postgresql`, the default, or `postgres`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheme: Option<String>,
}

impl NewDatastore {
    /// The choices that only PostgreSQL has.
    ///
    /// # Errors
    /// If one is invalid, or is made for another engine or for a fork.
    pub fn postgres(&self, kind: Kind) -> Result<PostgresSpec, ApiError> {
        let given = [
            ("version", self.version.is_some()),
            ("locale", self.locale.is_some()),
            ("postgis", self.postgis.is_some()),
            ("scheme", self.scheme.is_some()),
        ];
        match given.into_iter().find(|(_, is_given)| *is_given) {
            Some((name, _)) if kind != Kind::Postgres => return Err(ApiError::invalid(name, "is only for postgres")),
            Some((name, _)) if self.fork.is_some() => {
                return Err(ApiError::invalid(name, "cannot be chosen for a fork, which has that of its source"));
            }
            None if kind != Kind::Postgres => return Ok(PostgresSpec::default()),
            _ => {}
        }
        let typed = self.version.as_ref().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        let version = typed.as_deref().map(PostgresServer::parse_major).transpose()?;
        let scheme = self.scheme.as_deref().unwrap_or("postgresql");
        if !["postgres", "postgresql"].contains(&scheme) {
            return Err(ApiError::invalid("scheme", "must be postgresql or postgres"));
        }
        Ok(PostgresSpec {
            version: version.or(self.fork_url.is_none().then_some(PostgresServer::DEFAULT.major)),
            locale: self.locale.as_deref().map(PostgresSpec::parse_locale).transpose()?,
            scheme: Some(scheme.to_owned()),
            ..PostgresSpec::default()
        })
    }

    /// The stack layers of each version that the datastore starts with, unless it is a `fork`. A backup from elsewhere
    /// whose version is not given needs them all.
    ///
    /// # Errors
    /// See [`NewDatastore::postgres`].
    pub fn layers(&self, kind: Kind) -> Result<Vec<Vec<Layer>>, ApiError> {
        let spec = self.postgres(kind)?;
        if self.fork.is_some() {
            return Ok(Vec::new());
        }
        if kind != Kind::Postgres {
            return Ok(vec![vec![LayerName::Run.into(), kind.layer().into()]]);
        }
        let has_postgis = self.postgis.unwrap_or(false);
        let majors = spec.version.map_or(PostgresServer::MAJORS, |major| major..=major);
        Ok(majors.map(|major| spec.layers(PostgresServer { major, has_postgis })).collect())
    }
}

/// A login of a PostgreSQL datastore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DatastoreLogin {
    /// The user name.
    pub name: String,
    /// Its permissions.
    pub access: LoginAccess,
    /// Its URL, with the password. That of a login for replication is shown only to a `cluster-admin`.
    pub url: Option<Confidential>,
}

/// The status of a datastore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DatastoreStatus {
    /// The desired state, the agreed roles and the live members.
    pub view: View,
    /// The artifacts that it runs on. Its apps may run jobs on them to use the database's client programs.
    pub artifacts: Vec<ArtifactId>,
    /// Its latest rolling restart.
    pub deployment: Option<Deployment>,
    /// The slots that have no member yet, because their hosts are still fetching or starting their programs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub starting: Vec<u8>,
    /// The time of the controller, in Unix milliseconds. An earlier controller leaves it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ms: Option<u64>,
}

impl DatastoreStatus {
    /// Whether a slot without a member is getting one, as opposed to having lost it. A new datastore has no roles yet.
    #[must_use]
    pub fn is_starting(&self, slot: u8) -> bool {
        self.view.state.is_none() || self.starting.contains(&slot)
    }
}

/// An operation on a datastore. The response does not wait for it to finish.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DatastoreChange {
    /// Change settings. An empty value restores the default.
    Set(Map),
    /// Promote the member in this slot to primary. Default: the synchronous replica.
    Switchover(Option<u8>),
    /// Permanently abandon unreachable or broken members, with any data that only they have.
    Abandon,
    /// Restore to this point in time (RFC 3339).
    Restore(String),
    /// Restart the members one by one.
    Restart,
    /// Restart the members one by one with the latest programs of the stack, and with this image artifact on top.
    Update(Option<ArtifactId>),
    /// Like `update`, and also install this major version of PostgreSQL as the target of `upgrade`.
    Install(u32),
    /// Move to the major version of the last `install`, or else to the newest that is installed.
    Upgrade,
    /// Add a login to PostgreSQL. The access `replication` requires the role `cluster-admin`.
    AddLogin {
        /// The user name.
        name: String,
        /// Its permissions.
        access: LoginAccess,
    },
    /// Remove the login of this name, and end its sessions.
    RemoveLogin(String),
}

/// A tool that runs in a member of a datastore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Tool {
    /// Version, size, backups and warnings.
    Summary,
    /// Metrics, as served at `/metrics`.
    Metrics,
    /// The current activity of sessions.
    Sessions,
    /// The statements that have taken most time.
    Slow,
    /// List the backups.
    Backups,
    /// List the histories in the archive: the original, and the copies that were restored from it.
    Histories,
    /// Write, read and delete a test object in the archive.
    Probe,
    /// Create a backup.
    Backup,
    /// Restore the latest backup in a sandbox, and check it.
    Verify,
    /// Like `verify`, and also test an upgrade in the sandbox.
    Rehearse,
    /// Gather statistics for the planner.
    Analyze,
    /// The location and encryption key of the backups.
    Key,
    /// Write a checkpoint, so that a copy of the volume has little to replay.
    Checkpoint,
    /// In a preview, remove the original values that outlast a scrub command. Lists the databases that it has emptied.
    ClearTraces,
    /// A value that is different after any change of the data of PostgreSQL or MySQL. It may also differ without one.
    Writes,
    /// End one of the app's sessions. It needs none of the app's connections.
    EndSession,
    /// Check that the member's disk has space for a preview's copy of the database. The controller also makes the copy with it.
    Copy,
}

impl Tool {
    /// The variable that limits [`Tool::Slow`] to a recent period, in seconds. A member of an older version ignores it.
    pub const PERIOD_VARIABLE: &'static str = "TOOL_PERIOD_SECONDS";

    /// The longest such period, in seconds.
    pub const PERIOD_S_MAX: u32 = 24 * 3_600;

    /// The variable with the id of the session for [`Tool::EndSession`].
    pub const SESSION_VARIABLE: &'static str = "TOOL_SESSION";

    /// The variable with the name of the volume that [`Tool::Copy`] prepares.
    pub const VOLUME_VARIABLE: &'static str = "TOOL_VOLUME";
}

/// The stored record of a restore in place. The operation has the id of its datastore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatastoreRestore {
    /// The apps that use the datastore.
    pub apps: Vec<types::AppId>,
    /// The request to its members.
    pub request: types::datastore::Request,
    /// The caller's name.
    pub created_by: String,
    /// The time by which a member must have begun, in Unix milliseconds. A restore without one cannot be withdrawn, because it
    /// has given up a lost directory.
    pub deadline_ms: Option<u64>,
}

/// The output of a tool, as a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rows {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The rows.
    pub rows: Vec<Vec<String>>,
}

impl Rows {
    /// A table of name and value pairs.
    pub fn named<'a>(pairs: impl IntoIterator<Item = (&'a str, String)>) -> Rows {
        let rows = pairs.into_iter().map(|(name, value)| vec![name.to_owned(), value]).collect();
        Rows { columns: vec!["name".to_owned(), "value".to_owned()], rows }
    }

    /// The values of all pairs that have this name.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.rows
            .iter()
            .filter(move |row| row.first().is_some_and(|first| first == name))
            .filter_map(|row| Some(row.get(1)?.as_str()))
    }

    /// The major version in a summary.
    #[must_use]
    pub fn major_version(&self) -> Option<u32> {
        self.values("version").next()?.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
    }

    /// The first value of the first row; empty if there is none.
    #[must_use]
    pub fn first(&self) -> &str {
        self.rows.first().and_then(|row| row.first()).map_or("", String::as_str)
    }
}

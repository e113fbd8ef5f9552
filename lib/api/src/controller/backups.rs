//! Backups of a cluster, and the objects that one is restored from.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::{App, Artifact, Deployment, Release, SshKey};
use types::network::{AppNetwork, NetworkPolicy};
use types::provider::{Provider, Resource};
use types::retention::ClusterRetention;
use types::route::Route;
use types::sink::Sink;
use types::{AppId, ProcessType, ReleaseId, TaskName};

use super::bodies::NewTask;
use crate::objects::TokenRecord;

/// The record of a backup. The cluster does not store the file itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterBackup {
    /// The unique id.
    pub id: String,
    /// The backup's status.
    pub status: BackupStatus,
    /// The hexadecimal SHA-512 of the file, once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha512: Option<String>,
    /// The file's size in bytes, once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The error message, if the backup failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// Time of the last update (RFC 3339).
    pub updated_at: String,
    /// The time it completed or failed (RFC 3339).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
}

/// The status of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BackupStatus {
    /// The file is being sent.
    #[default]
    Running,
    /// The whole file was sent.
    Complete,
    /// The backup was interrupted.
    Error,
}

/// The header at the start of a backup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupHead {
    /// The version of the file format.
    pub version: u32,
    /// The backup's id.
    pub id: String,
    /// Creation time (RFC 3339).
    pub created_at: String,
    /// The revision of the store at which all its objects were read.
    pub revision: u64,
    /// The domain of its cluster.
    pub domain: String,
}

/// A line of a backup for a client that has parts of an earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupLine {
    /// The digest of the next app's releases and deployments. They follow, unless the request had the digest.
    History(String),
    /// An object.
    Object(Box<BackupObject>),
}

/// One object of a backup, with its secrets in plaintext. Objects are stored in restore order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupObject {
    /// The cluster's retention settings.
    Keep(ClusterRetention),
    /// An app. Its current release is set by its formation.
    App(Box<App>),
    /// An artifact.
    Artifact(Box<Artifact>),
    /// A release.
    Release(Release),
    /// A finished deployment. Rollbacks use these to find their target.
    Deployment(Box<Deployment>),
    /// The apps that an app may connect to.
    Links {
        /// The app's id.
        app: AppId,
        /// The linked apps.
        to: BTreeSet<AppId>,
    },
    /// The cluster's network policy.
    Network(NetworkPolicy),
    /// Additional network access of an app.
    AppNetwork {
        /// The app's id.
        app: AppId,
        /// Its exceptions and open host ports.
        network: AppNetwork,
    },
    /// The host timeouts of the cluster, an app or a datastore.
    HostTimeouts {
        /// The id of the app or the datastore; absent for the cluster.
        app: Option<AppId>,
        /// The timeouts.
        timeouts: types::host::HostTimeouts,
    },
    /// The reservation of a host.
    Reservation {
        /// The host.
        host: types::HostId,
        /// The tags that reserve it.
        tags: types::app::Map,
    },
    /// The custom scheduler of a process type.
    Assignment(types::scheduling::Assignment),
    /// A route.
    Route(Box<Route>),
    /// The certificate of a route, with its key.
    Certificate {
        /// The route's domain.
        domain: String,
        /// The certificate.
        certificate: crate::certificates::CertificateRecord,
    },
    /// A provider.
    Provider(Provider),
    /// A resource.
    Resource(Resource),
    /// A datastore with its current release, in place of a formation.
    Datastore(Box<types::datastore::Datastore>, types::ReleaseId),
    /// A datastore whose archive is at the destination of scheduled backups. Backup files do not have it.
    ArchivedDatastore {
        /// The datastore.
        datastore: Box<types::datastore::Datastore>,
        /// Its current release.
        release: ReleaseId,
        /// The time to restore, in Unix milliseconds. Default: the latest state.
        at_ms: Option<u64>,
    },
    /// An app's git repository. Its packs must be uploaded first. Backup files do not have it.
    Repository {
        /// The app's id.
        app: AppId,
        /// The repository.
        repository: Box<super::builds::Repository>,
    },
    /// The registries of an app or of the cluster.
    Registries(super::images::RegistryRecord),
    /// The retention of logs, if it was changed.
    LogRetention(crate::logs::LogRetention),
    /// The settings of stack updates, if they were changed.
    StackUpdates(types::stack_update::UpdateSettings),
    /// The routers' timeouts of client connections.
    RouteTimeouts(types::route::ClientTimeouts),
    /// The dashboard's host name at which people's passkeys and their provider's redirect work.
    SignInHost(String),
    /// The proxies that the routers trust.
    TrustedProxies(types::route::TrustedProxies),
    /// Objects that a user or a token has set up, and secrets that they have read.
    Traces {
        /// The id of the user or the token.
        holder: String,
        /// Some of their traces.
        traces: Vec<crate::users::Trace>,
    },
    /// The domains for which the hosts are name servers.
    NameServers {
        /// The domains.
        domains: std::collections::BTreeSet<String>,
    },
    /// The OpenID Connect settings.
    Oidc(Box<crate::dashboard::OidcRecord>),
    /// An app's connection to a git repository, with its progress.
    Connection(Box<super::connections::ConnectionRecord>, Box<super::connections::ConnectionState>),
    /// A log sink.
    Sink(Sink),
    /// An alert destination.
    AlertDestination(Box<crate::alerts::DestinationRecord>),
    /// The GitHub App.
    GithubApp(Box<super::github::GithubAppRecord>),
    /// A user.
    User(Box<crate::users::UserRecord>),
    /// An SSH key.
    Key(SshKey),
    /// A token, with the hash of its secret.
    Token(TokenRecord),
    /// A formation.
    Formation(BackupFormation),
    /// A task.
    Task {
        /// The app's id.
        app: AppId,
        /// The name.
        name: TaskName,
        /// The task's command and schedule.
        task: NewTask,
    },
    /// The settings of a volume's standby. Its hosts are chosen anew.
    Standby {
        /// The app's id.
        app: AppId,
        /// The volume's name within the app.
        volume: String,
        /// The seconds of writes that an automatic promotion may lose, if one is allowed.
        max_loss_s: Option<u32>,
    },
    /// A revision of a project. Those of one project come oldest first.
    Revision {
        /// The project's name.
        project: String,
        /// The revision.
        revision: Box<types::project::Revision>,
        /// Its resolved file, with the values of its variables.
        file: Box<types::compose::ComposeProject>,
    },
}

/// A formation in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupFormation {
    /// The app's id.
    pub app: AppId,
    /// The release's id.
    pub release: ReleaseId,
    /// Whether that is the app's current release.
    pub current: bool,
    /// Job counts by process type; empty for a release that was never scaled.
    pub processes: BTreeMap<ProcessType, u32>,
}

/// The restore of a backup into this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterRestore {
    /// The header of the backup.
    pub backup: BackupHead,
    /// Start time (RFC 3339).
    pub started_at: String,
    /// Completion time (RFC 3339); absent while the restore still accepts objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
    /// In the response to its end: the ways in which staged objects differ from the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The result of restoring one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restored {
    /// A human-readable note on how the result differs from the backup, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

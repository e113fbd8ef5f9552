//! Backups of a cluster, and the objects that one is restored from.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use types::app::{App, Artifact, Deployment, Release, SshKey};
use types::keep::ClusterKeep;
use types::network::{AppNetwork, NetworkPolicy};
use types::provider::{Provider, Resource};
use types::route::Route;
use types::sink::Sink;
use types::{AppId, ProcessType, ReleaseId, TaskName};

use super::NewTask;
use crate::objects::TokenRecord;

/// The record of a backup. The cluster does not keep the file itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterBackup {
    /// Its id.
    pub id: String,
    /// How far it is.
    pub status: BackupStatus,
    /// The hexadecimal SHA-512 of the file, once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha512: Option<String>,
    /// The bytes of the file, once it is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// RFC 3339.
    pub created_at: String,
    /// RFC 3339.
    pub updated_at: String,
    /// RFC 3339: when it completed or failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
}

/// How far a backup is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BackupStatus {
    /// It is being sent.
    #[default]
    Running,
    /// All of it was sent.
    Complete,
    /// It broke off.
    Error,
}

/// What a backup says of itself, at the start of its file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupHead {
    /// The version of the file format.
    pub version: u32,
    /// The id of its [`ClusterBackup`].
    pub id: String,
    /// RFC 3339.
    pub created_at: String,
    /// The revision of the store at which all its objects were read.
    pub revision: u64,
    /// The domain of its cluster.
    pub domain: String,
}

/// One object of a backup, with its secrets in plain. A backup has them in the order in which they are restored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupObject {
    /// How much of the past the cluster keeps.
    Keep(ClusterKeep),
    /// An app. Its current release is set by its formation.
    App(Box<App>),
    /// An artifact.
    Artifact(Box<Artifact>),
    /// A release.
    Release(Release),
    /// A deployment that has ended: rollbacks find their target by these.
    Deployment(Box<Deployment>),
    /// The apps that an app may connect to.
    Links {
        /// Which app.
        app: AppId,
        /// The others.
        to: BTreeSet<AppId>,
    },
    /// The cluster's network policy.
    Network(NetworkPolicy),
    /// Additional network access of an app.
    AppNetwork {
        /// Which app.
        app: AppId,
        /// Its exceptions and open host ports.
        network: AppNetwork,
    },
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
    /// A log sink.
    Sink(Sink),
    /// An SSH key.
    Key(SshKey),
    /// A token, with the hash of its secret.
    Token(TokenRecord),
    /// What runs of a release.
    Formation(BackupFormation),
    /// A task.
    Task {
        /// Of which app.
        app: AppId,
        /// Its name.
        name: TaskName,
        /// What it runs, and when.
        task: NewTask,
    },
}

/// What runs of a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupFormation {
    /// Of which app.
    pub app: AppId,
    /// Of which release.
    pub release: ReleaseId,
    /// Whether that is the app's current release.
    pub current: bool,
    /// Counts; empty for a release that was never scaled.
    pub processes: BTreeMap<ProcessType, u32>,
}

/// The restore of a backup into this cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterRestore {
    /// Which backup.
    pub backup: BackupHead,
    /// RFC 3339.
    pub started_at: String,
    /// RFC 3339; absent while it still takes objects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_at: Option<String>,
}

/// What became of an object of a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restored {
    /// For people: how the result differs from the backup, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

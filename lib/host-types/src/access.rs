//! Roles, the permissions that keys and tokens grant, and the identity of callers.

use alloc::collections::BTreeSet;
use alloc::string::String;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::AppId;

/// A set of permissions. Each role includes the permissions of the roles before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// View an app: its jobs, logs, events and releases, but not the values of config variables.
    AppRead,
    /// Push, deploy, roll back, scale, configure and run commands.
    #[default]
    AppDeploy,
    /// Full control of an app, including its routes, links, volumes, access and deletion.
    AppAdmin,
    /// Full control of the cluster, including hosts and system apps.
    ClusterAdmin,
}

impl Role {
    /// All roles, from least to most privileged.
    pub const ALL: [Role; 4] = [Role::AppRead, Role::AppDeploy, Role::AppAdmin, Role::ClusterAdmin];

    /// The role's name in JSON and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Role::AppRead => "app-read",
            Role::AppDeploy => "app-deploy",
            Role::AppAdmin => "app-admin",
            Role::ClusterAdmin => "cluster-admin",
        }
    }
}

impl core::fmt::Display for Role {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl core::str::FromStr for Role {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Role, Self::Err> {
        let found = Role::ALL.into_iter().find(|role| role.as_str() == text);
        found.ok_or("use app-read, app-deploy, app-admin or cluster-admin")
    }
}

/// The entry in a token's apps that makes it a metrics token. No app can have this name or id, so a controller that does not know
/// the scope refuses to create such a token, and gives an existing one access to no app.
pub const METRICS_SCOPE: &str = "_metrics";

/// The properties of an app that decide who has access to it.
pub trait Guarded {
    /// The app's id.
    fn id(&self) -> &AppId;
    /// The apps whose grants also apply to this one.
    fn parents(&self) -> [Option<&AppId>; 2];
    /// The highest role that anybody but a cluster admin can have for the app, if any.
    fn role_max(&self) -> Option<Role>;
}

/// The permissions of a key or token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    /// The role.
    #[serde(default)]
    pub role: Role,
    /// The apps that the role applies to. Empty means all apps except system apps.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub apps: BTreeSet<AppId>,
}

impl Grant {
    /// Full access to the cluster.
    #[must_use]
    pub fn everything() -> Grant {
        Grant { role: Role::ClusterAdmin, apps: BTreeSet::new() }
    }

    /// The permission to read `/metrics` for the whole cluster, and nothing else.
    #[must_use]
    pub fn metrics() -> Grant {
        Grant { role: Role::AppRead, apps: AppId::parse(METRICS_SCOPE).into_iter().collect() }
    }

    /// Whether the grant has the scope [`METRICS_SCOPE`].
    #[must_use]
    pub fn is_metrics(&self) -> bool {
        self.apps.iter().any(|app| app.as_str() == METRICS_SCOPE)
    }

    /// Whether the holder has at least the role `needed` for `app`.
    #[must_use]
    pub fn allows(&self, needed: Role, app: &dyn Guarded) -> bool {
        if self.role == Role::ClusterAdmin {
            return true;
        }
        let has_parent = app.parents().into_iter().flatten().any(|parent| self.apps.contains(parent));
        let among = self.apps.is_empty() || self.apps.contains(app.id()) || has_parent;
        needed <= self.role && among && app.role_max().is_some_and(|max| needed <= max)
    }

    /// Whether this grant includes every permission of `other`.
    #[must_use]
    pub fn includes(&self, other: &Grant) -> bool {
        if other.is_metrics() {
            return self.role == Role::ClusterAdmin;
        }
        let apps = self.apps.is_empty() || (!other.apps.is_empty() && other.apps.is_subset(&self.apps));
        other.role <= self.role && (self.role == Role::ClusterAdmin || apps)
    }
}

/// The authenticated caller of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The display name: `root`, `token ci`, `key ann@laptop`.
    pub name: String,
    /// The caller's permissions.
    pub grant: Grant,
    /// Expiry of the caller's credential, in Unix milliseconds; 0 for never.
    pub ends_ms: u64,
}

impl Principal {
    /// A principal with full access: root on a host, or the platform itself.
    #[must_use]
    pub fn operator(name: &str) -> Principal {
        Principal { name: String::from(name), grant: Grant::everything(), ends_ms: 0 }
    }
}

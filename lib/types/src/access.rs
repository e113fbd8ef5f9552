//! Access control: roles, the permissions that keys and tokens grant, and the identity of callers.

use alloc::collections::BTreeSet;
use alloc::string::String;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::id::{AppId, KeyId};
use crate::preview::PreviewPhase;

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
    pub fn allows(&self, needed: Role, app: &App) -> bool {
        if self.role == Role::ClusterAdmin {
            return true;
        }
        let preview = app.preview.as_ref();
        let has_parent = preview.is_some_and(|preview| self.apps.contains(&preview.parent));
        let among = self.apps.is_empty() || self.apps.contains(&app.id) || has_parent;
        // Forked data may not be scrubbed yet.
        let is_open = needed == Role::AppRead || preview.is_none_or(|preview| preview.phase == PreviewPhase::Ready);
        needed <= self.role && is_open && among && !app.is_system() && app.datastore().is_none()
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

/// An API token, which authenticates remote clients. Its secret is returned only when the token is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// The token's id, which is also the second part of its secret.
    pub id: KeyId,
    /// A label that describes the token's purpose.
    pub name: String,
    /// The token's permissions.
    #[serde(flatten)]
    pub grant: Grant,
    /// Creation time (RFC 3339).
    #[serde(default)]
    pub created_at: Option<String>,
    /// The caller that created the token.
    #[serde(default)]
    pub created_by: String,
    /// Expiry time (RFC 3339). If absent, the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
    /// Time of last use (RFC 3339), accurate to a few minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used_at: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn app(id: &str, is_system: bool) -> App {
        let meta = is_system.then(|| (String::from(crate::app::META_SYSTEM_APP), String::from("true")));
        App {
            id: AppId::parse(id).unwrap(),
            name: crate::AppName::parse(id).unwrap(),
            meta: meta.into_iter().collect(),
            previews: None,
            preview: None,
            strategy: crate::app::Strategy::default(),
            release: None,
            deploy_timeout: 120,
            wake: alloc::collections::BTreeMap::new(),
            autoscale: alloc::collections::BTreeMap::new(),
            tags: alloc::collections::BTreeMap::new(),
            rollout: crate::rollout::Rollout::default(),
            keep: crate::retention::Retention::default(),
            replaced_volumes: alloc::collections::BTreeMap::new(),
            service_prefix: None,
            created_at: None,
            updated_at: None,
        }
    }

    #[test]
    fn grant_allows_its_role_for_its_apps_alone() {
        let (blog, shop) = (app("blog", false), app("shop", false));
        let router = app("router", true);
        let one = Grant { role: Role::AppDeploy, apps: [blog.id.clone()].into() };
        assert!(one.allows(Role::AppRead, &blog) && one.allows(Role::AppDeploy, &blog));
        assert!(!one.allows(Role::AppAdmin, &blog) && !one.allows(Role::AppRead, &shop));
        let all = Grant { role: Role::AppAdmin, apps: BTreeSet::new() };
        assert!(all.allows(Role::AppAdmin, &shop) && !all.allows(Role::AppRead, &router));
        assert!(Grant::everything().allows(Role::ClusterAdmin, &router));
    }

    #[test]
    fn grant_includes_what_is_less() {
        let apps = |ids: &[&str]| ids.iter().map(|id| AppId::parse(id).unwrap()).collect::<BTreeSet<_>>();
        let of = |role, ids: &[&str]| Grant { role, apps: apps(ids) };
        let admin = of(Role::AppAdmin, &["blog", "shop"]);
        assert!(admin.includes(&of(Role::AppDeploy, &["blog"])));
        for more in [of(Role::AppDeploy, &[]), of(Role::AppRead, &["blog", "mail"]), of(Role::ClusterAdmin, &["blog"])]
        {
            assert!(!admin.includes(&more), "{more:?}");
        }
        assert!(Grant::everything().includes(&of(Role::ClusterAdmin, &[])));
        assert!(Grant::everything().includes(&Grant::metrics()));
        assert!(!of(Role::AppAdmin, &[]).includes(&Grant::metrics()));
    }
}

//! Roles, the permissions that keys and tokens grant, and the identity of callers.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AppId, KeyId, UserId};

/// A set of permissions. Each role includes the permissions of the roles before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// View an app: its jobs, logs, events and releases, but not the values of config variables.
    AppRead,
    /// Push branches, and administer the previews that this role creates. They have no secrets or data of the app beyond the
    /// inherited variables and scrubbed copies.
    AppPreview,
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
    pub const ALL: [Role; 5] = [Role::AppRead, Role::AppPreview, Role::AppDeploy, Role::AppAdmin, Role::ClusterAdmin];

    /// The role's name in JSON and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Role::AppRead => "app-read",
            Role::AppPreview => "app-preview",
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
        found.ok_or("use app-read, app-preview, app-deploy, app-admin or cluster-admin")
    }
}

/// The entry in a token's apps that makes it a metrics token. No app can have this name or id, so a controller that does not know
/// the scope refuses to create such a token, and gives an existing one access to no app.
pub const METRICS_SCOPE: &str = "_metrics";

/// The only entry in the apps of a grant that covers none. An empty list would cover all.
const NO_APPS: &str = "_none";

/// The properties of an app that decide who has access to it.
pub trait Guarded {
    /// The app's id.
    fn id(&self) -> &AppId;
    /// The apps whose grants also apply to this one.
    fn parents(&self) -> [Option<&AppId>; 2];
    /// The highest role that anybody but a cluster admin can have for the app, if any.
    fn role_max(&self) -> Option<Role>;
    /// Whether it is a preview that the role `app-preview` administers.
    fn is_restricted(&self) -> bool;
}

/// The permissions of a user, a key or a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grant {
    /// The highest role.
    #[serde(default)]
    pub role: Role,
    /// The apps that the role applies to. Empty means all apps except system apps.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub apps: BTreeSet<AppId>,
    /// The lower roles that a user has for other apps. An empty list means all apps except system apps.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lower_roles: BTreeMap<Role, BTreeSet<AppId>>,
}

impl Grant {
    /// One role for these apps; for all if there are none.
    #[must_use]
    pub fn new(role: Role, apps: impl IntoIterator<Item = AppId>) -> Grant {
        Grant { role, apps: apps.into_iter().collect(), lower_roles: BTreeMap::new() }
    }

    /// Full access to the cluster.
    #[must_use]
    pub fn everything() -> Grant {
        Grant::new(Role::ClusterAdmin, [])
    }

    /// Access to no app.
    #[must_use]
    pub fn nothing() -> Grant {
        Grant::new(Role::AppRead, AppId::parse(NO_APPS))
    }

    /// The permission to read `/metrics` for the whole cluster, and nothing else.
    #[must_use]
    pub fn metrics() -> Grant {
        Grant::new(Role::AppRead, AppId::parse(METRICS_SCOPE))
    }

    /// The permissions of all these grants together. Each app is listed under its highest role.
    #[must_use]
    pub fn union(grants: impl IntoIterator<Item = Grant>) -> Grant {
        let mut for_all = None;
        let mut highest = BTreeMap::new();
        for grant in grants {
            for (role, apps) in grant.parts() {
                for_all = for_all.max(apps.is_empty().then_some(role));
                for app in apps.iter().filter(|app| app.as_str() != NO_APPS) {
                    highest.entry(app.clone()).and_modify(|own: &mut Role| *own = role.max(*own)).or_insert(role);
                }
            }
        }
        let mut roles: BTreeMap<Role, BTreeSet<AppId>> =
            for_all.map(|role| (role, BTreeSet::new())).into_iter().collect();
        for (app, role) in highest.into_iter().filter(|(_, role)| Some(*role) > for_all) {
            roles.entry(role).or_default().insert(app);
        }
        roles.pop_last().map_or_else(Grant::nothing, |(role, apps)| Grant { role, apps, lower_roles: roles })
    }

    /// Each role with its apps, the highest first.
    pub fn parts(&self) -> impl Iterator<Item = (Role, &BTreeSet<AppId>)> {
        core::iter::once((self.role, &self.apps)).chain(self.lower_roles.iter().rev().map(|(role, apps)| (*role, apps)))
    }

    /// The same apps with no role above `max`.
    #[must_use]
    pub fn capped(&self, max: Role) -> Grant {
        Grant::union(self.parts().map(|(role, apps)| Grant::new(role.min(max), apps.clone())))
    }

    /// The grant without its roles below `min`.
    #[must_use]
    pub fn at_least(&self, min: Role) -> Grant {
        Grant::union(self.parts().filter(|(role, _)| *role >= min).map(|(role, apps)| Grant::new(role, apps.clone())))
    }

    /// The apps for which it has any role; `None` for all.
    #[must_use]
    pub fn named_apps(&self) -> Option<BTreeSet<AppId>> {
        let is_limited = self.parts().all(|(_, apps)| !apps.is_empty());
        is_limited.then(|| self.parts().flat_map(|(_, apps)| apps).cloned().collect())
    }

    /// Whether the grant has the scope [`METRICS_SCOPE`].
    #[must_use]
    pub fn is_metrics(&self) -> bool {
        self.apps.iter().any(|app| app.as_str() == METRICS_SCOPE)
    }

    /// The highest role that names this id or all apps. [`Grant::role_for`] also knows previews and system apps.
    #[must_use]
    pub fn role_for_id(&self, id: &AppId) -> Option<Role> {
        self.parts().find(|(_, apps)| apps.is_empty() || apps.contains(id)).map(|(role, _)| role)
    }

    /// The holder's role for an app.
    #[must_use]
    pub fn role_for(&self, app: &dyn Guarded) -> Option<Role> {
        if self.role == Role::ClusterAdmin {
            return Some(self.role);
        }
        let ids = app.parents().into_iter().flatten().chain([app.id()]);
        let role = ids.filter_map(|id| self.role_for_id(id)).max()?;
        let role = if role >= Role::AppPreview && app.is_restricted() { Role::AppAdmin } else { role };
        Some(role.min(app.role_max()?))
    }

    /// Whether the holder has at least the role `needed` for `app`.
    #[must_use]
    pub fn allows(&self, needed: Role, app: &dyn Guarded) -> bool {
        self.role_for(app) >= Some(needed)
    }

    /// Whether this grant includes every permission of `other`.
    #[must_use]
    pub fn includes(&self, other: &Grant) -> bool {
        if self.role == Role::ClusterAdmin || other.is_metrics() {
            return self.role == Role::ClusterAdmin;
        }
        other.parts().all(|(role, apps)| match apps.is_empty() {
            true => self.parts().any(|(own, apps)| own >= role && apps.is_empty()),
            false => apps.iter().all(|app| app.as_str() == NO_APPS || self.role_for_id(app) >= Some(role)),
        })
    }
}

/// The party that a token or a key belongs to, and ends with. Without one, it belongs to the team.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Ownership {
    /// The id of its user. It never has more permissions than that user has now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_id: Option<UserId>,
    /// The name of that user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// If present, it follows the user's roles for all of their apps, up to this role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role_max: Option<Role>,
    /// The token that it ends with, if it was created with one that has no user and is no admin's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_token: Option<KeyId>,
    /// Whether it was created for the team, so that it outlasts its creator.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_service: bool,
}

/// The credential behind a caller.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Origin {
    /// The id of the token or key, or of a session that no token is behind.
    pub credential: Option<KeyId>,
    /// The credential's owner.
    pub ownership: Ownership,
    /// Whether the caller needs no confirmation: root on a host, or a browser that no token has signed in.
    pub is_person: bool,
    /// The time at which access from an identity provider lapses, in Unix milliseconds.
    pub lapses_ms: Option<u64>,
    /// The number of times that the user has lost a role. An open call ends when it changes.
    pub revocations: u64,
    /// The harms of the request, once they have passed protection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub harms: Vec<crate::harm::Harm>,
}

/// The authenticated caller of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal {
    /// The display name: `root`, `token ci`, `key ann@laptop`, `user ann (token laptop)`.
    pub name: String,
    /// The caller's permissions, without the roles that are below the one that the request needs.
    pub grant: Grant,
    /// Expiry of the caller's credential, in Unix milliseconds; 0 for never.
    pub ends_ms: u64,
    /// The caller's credential.
    pub origin: Origin,
}

impl Principal {
    /// A principal without a known credential.
    #[must_use]
    pub fn new(name: &str, grant: Grant) -> Principal {
        Principal { name: String::from(name), grant, ends_ms: 0, origin: Origin::default() }
    }

    /// A principal with full access: root on a host, or the platform itself.
    #[must_use]
    pub fn operator(name: &str) -> Principal {
        let origin = Origin { is_person: true, ..Origin::default() };
        Principal { origin, ..Principal::new(name, Grant::everything()) }
    }
}

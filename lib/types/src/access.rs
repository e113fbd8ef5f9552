//! Access control: API tokens, and the access that a grant gives to an app.

use alloc::string::String;

pub use host_types::access::{Grant, Guarded, METRICS_SCOPE, Origin, Ownership, Principal, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::App;
use crate::id::{AppId, KeyId};
use crate::preview::PreviewPhase;

impl Guarded for App {
    fn id(&self) -> &AppId {
        &self.id
    }

    fn parents(&self) -> [Option<&AppId>; 2] {
        self.preview.as_ref().map_or([None; 2], |preview| [Some(&preview.parent), preview.group.as_ref()])
    }

    fn role_max(&self) -> Option<Role> {
        if self.is_system() || self.datastore().is_some() {
            return None;
        }
        // Forked data may not be scrubbed yet.
        let is_open = self.preview.as_ref().is_none_or(|preview| preview.phase == PreviewPhase::Ready);
        Some(if is_open { Role::AppAdmin } else { Role::AppRead })
    }

    fn is_restricted(&self) -> bool {
        self.preview.as_ref().is_some_and(|preview| preview.is_restricted)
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
    /// The token's owner.
    #[serde(flatten)]
    pub ownership: Ownership,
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
    use alloc::collections::BTreeSet;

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
            protected: false,
            detected_ports: [].into(),
            visitors: crate::audience::Audience::default(),
            created_at: None,
            updated_at: None,
        }
    }

    #[test]
    fn grant_allows_its_role_for_its_apps_alone() {
        let (blog, shop) = (app("blog", false), app("shop", false));
        let router = app("router", true);
        let one = Grant::new(Role::AppDeploy, [blog.id.clone()]);
        assert!(one.allows(Role::AppRead, &blog) && one.allows(Role::AppDeploy, &blog));
        assert!(!one.allows(Role::AppAdmin, &blog) && !one.allows(Role::AppRead, &shop));
        let all = Grant::new(Role::AppAdmin, []);
        assert!(all.allows(Role::AppAdmin, &shop) && !all.allows(Role::AppRead, &router));
        assert!(Grant::everything().allows(Role::ClusterAdmin, &router));
    }

    /// Random grants against their meaning: the highest role for each app.
    #[test]
    fn sim_union_cap_and_inclusion_agree_with_the_role_for_each_app() {
        let apps = ["a", "b", "c", "unnamed"].map(|id| app(id, false));
        let roles = |grant: &Grant| apps.each_ref().map(|app| grant.role_for(app));
        let mut rng = stdx::Rng::new(50);
        let mut parts = || {
            let count = rng.index(4);
            let one = |_| {
                let role = Role::ALL[rng.index(4)];
                Grant::new(role, apps[..3].iter().filter(|_| rng.index(2) == 0).map(|app| app.id.clone()))
            };
            alloc::vec::Vec::from_iter((0..count).map(one))
        };
        for _ in 0..5_000 {
            let (own, other) = (parts(), Grant::union(parts()));
            let whole = Grant::union(own.clone());
            let expected = apps.each_ref().map(|app| own.iter().filter_map(|part| part.role_for(app)).max());
            assert_eq!(roles(&whole), expected, "{own:?}");
            for role in Role::ALL {
                assert_eq!(roles(&whole.capped(role)), expected.map(|own| own.map(|own| own.min(role))));
                assert_eq!(roles(&whole.at_least(role)), expected.map(|own| own.filter(|own| *own >= role)));
            }
            let is_included = expected.iter().zip(roles(&other)).all(|(own, other)| *own >= other);
            assert_eq!(whole.includes(&other), is_included, "{whole:?} {other:?}");
            assert_eq!(serde_json::from_str::<Grant>(&serde_json::to_string(&whole).unwrap()).unwrap(), whole);
        }
    }

    #[test]
    fn grant_includes_what_is_less() {
        let apps = |ids: &[&str]| ids.iter().map(|id| AppId::parse(id).unwrap()).collect::<BTreeSet<_>>();
        let of = |role, ids: &[&str]| Grant::new(role, apps(ids));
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

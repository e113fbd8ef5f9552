//! Describes the permissions of a token or a key, and how a change reduces them.

use types::AppId;
use types::access::{Grant, Role};
use types::app::App;

fn names<'a>(ids: impl IntoIterator<Item = &'a AppId>, apps: &[App]) -> String {
    let name = |id: &AppId| apps.iter().find(|app| app.id == *id).map_or(id.to_string(), |app| app.name.to_string());
    ids.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

/// The apps that a grant covers.
pub(crate) fn scope(grant: &Grant, apps: &[App]) -> String {
    match (grant.role, grant.apps.is_empty()) {
        (Role::ClusterAdmin, _) => "everything".to_owned(),
        _ if grant.is_metrics() => "the cluster's metrics".to_owned(),
        (_, true) => "all apps".to_owned(),
        (_, false) => names(&grant.apps, apps),
    }
}

/// Role, apps and expiry in one line.
pub(crate) fn summary(grant: &Grant, expires_at: Option<&str>, apps: &[App]) -> String {
    let expiry = expires_at.map_or_else(|| "never expires".to_owned(), |end| format!("expires {end}"));
    format!("role {} for {}; {expiry}", grant.role, scope(grant, apps))
}

/// The permissions that are lost when one grant and expiry replace another.
pub(crate) fn losses(old: (&Grant, Option<&str>), new: (&Grant, Option<&str>), apps: &[App]) -> Vec<String> {
    let (old, old_end) = old;
    let (new, new_end) = new;
    let mut lost = Vec::new();
    if new.role < old.role {
        lost.push(format!("the role {}", old.role));
    }
    if !new.apps.is_empty() && old.apps.is_empty() {
        lost.push("access to all other apps".to_owned());
    } else if !new.apps.is_empty() && !old.apps.is_subset(&new.apps) {
        lost.push(format!("access to {}", names(old.apps.difference(&new.apps), apps)));
    }
    // Times in RFC 3339 and UTC sort as text.
    if let Some(end) = new_end.filter(|end| old_end.is_none_or(|old_end| *end < old_end)) {
        lost.push(format!("validity after {end}"));
    }
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: Role, apps: &[&str]) -> Grant {
        Grant::new(role, apps.iter().map(|id| id.parse().unwrap()))
    }

    #[test]
    fn losses_name_each_way_in_which_a_grant_shrinks() {
        let blog = grant(Role::AppDeploy, &["blog"]);
        let lost = |old: &Grant, new: &Grant| losses((old, None), (new, None), &[]);
        assert_eq!(lost(&blog, &grant(Role::AppDeploy, &["shop"])), ["access to blog"]);
        assert_eq!(lost(&Grant::everything(), &blog), ["the role cluster-admin", "access to all other apps"]);
        assert!(lost(&blog, &grant(Role::AppAdmin, &["blog", "shop"])).is_empty());
        assert!(lost(&blog, &grant(Role::AppDeploy, &[])).is_empty());
        assert_eq!(losses((&blog, None), (&blog, Some("2027")), &[]), ["validity after 2027"]);
        assert!(losses((&blog, Some("2027")), (&blog, Some("2028")), &[]).is_empty());
    }
}

//! Gives a deleted app that returns from an earlier backup the guards that it had in its last one.

use api::controller::BackupObject;
use types::audience::{Admission, Audience};
use types::route::{Route, RouteKind};

use super::selection;

fn routes(objects: &[BackupObject]) -> impl Iterator<Item = &Route> {
    objects.iter().filter_map(|object| match object {
        BackupObject::Route(route) => Some(&**route),
        _ => None,
    })
}

/// Tighten the apps and routes of `objects` that admit more than those of `last` do. Returns each change in words.
pub(crate) fn keep(objects: &mut Vec<BackupObject>, last: &[BackupObject]) -> Vec<String> {
    let mut changes = Vec::new();
    for object in objects.iter_mut() {
        if let BackupObject::App(app) = object
            && let Some(later) = selection::apps(last).find(|later| later.id == app.id)
            && is_looser(&app.visitors, &later.visitors)
        {
            changes.push(format!("{} keeps the visitors of its last backup: {}", app.name, later.visitors));
            app.visitors = later.visitors.clone();
        }
    }
    objects.retain_mut(|object| {
        let BackupObject::Route(route) = object else { return true };
        let Some(app) = selection::apps(last).find(|app| route.app().as_ref() == Some(&app.id)) else { return true };
        let admission = Admission::of(route, &app.visitors);
        let siblings = Vec::from_iter(routes(last).filter(|later| later.app() == route.app()));
        let is_tighter = |later: &Route| {
            let later = Admission::of(later, &app.visitors);
            !later.lost_in(&admission).is_empty() || is_looser(&admission.visitors, &later.visitors)
        };
        let address = (&route.domain, &route.path, route.port);
        if let Some(later) = siblings.iter().find(|later| (&later.domain, &later.path, later.port) == address) {
            if is_tighter(later) {
                changes.push(format!("the route {route} keeps the guards of its last backup"));
                route.policy = Audience::of_policy(&later.policy).into_policy(route.policy.clone());
                route.policy.public = later.policy.public;
            }
            return true;
        }
        let is_opening = route.kind == RouteKind::Tcp
            || is_looser(&admission.visitors, &app.visitors)
            || siblings.into_iter().any(is_tighter);
        if is_opening {
            changes.push(format!(
                "the route {route} is not restored: it was removed later, and would make {} less private",
                app.name
            ));
        }
        !is_opening
    });
    changes
}

/// A password that was replaced may be known to somebody who has left.
fn is_looser(earlier: &Audience, later: &Audience) -> bool {
    !later.lost_in(earlier).is_empty()
        || (later.password_sha256.is_some() && earlier.password_sha256 != later.password_sha256)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn backup(visitors: &Value, routes: &[(&str, Value)]) -> Vec<BackupObject> {
        let app = json!({ "id": "shop", "name": "shop", "visitors": visitors });
        let mut objects = vec![BackupObject::App(serde_json::from_value(app).unwrap())];
        for (domain, policy) in routes {
            let route = json!({
                "type": "http", "id": domain, "parent_ref": "controller/apps/shop", "service": "shop-web",
                "domain": domain, "policy": policy,
            });
            objects.push(BackupObject::Route(serde_json::from_value(route).unwrap()));
        }
        objects
    }

    #[test]
    fn earlier_backup_admits_nobody_whom_the_last_one_refused() {
        let [open, login, public] = [json!({}), json!({ "login": true }), json!({ "public": true })];
        let password = |digest: &str| json!({ "password_sha256": digest });
        let cases = [
            (backup(&open, &[("own", open.clone())]), backup(&login, &[("own", open.clone())])),
            (backup(&password("old"), &[]), backup(&password("new"), &[])),
            (backup(&login, &[("own", public.clone()), ("hooks", public)]), backup(&login, &[("own", open.clone())])),
            (backup(&open, &[("own", open.clone()), ("old", open.clone())]), backup(&open, &[("own", login.clone())])),
        ];
        for (mut earlier, last) in cases {
            assert!(!keep(&mut earlier, &last).is_empty());
            assert_eq!(json!(earlier), json!(last));
        }
        let private = backup(&login, &[("own", open.clone()), ("old", open.clone())]);
        let mut restored = private.clone();
        assert!(keep(&mut restored, &backup(&open, &[("own", open.clone())])).is_empty());
        assert_eq!(json!(restored), json!(private));
    }
}

//! Decisions about the trash: the work that is due for a deleted object, and the routes that an undeleted app gets back.

use alloc::format;

use types::ServiceName;
use types::route::{Route, RouteKind};
use types::trash::TrashState;

const DAY_MS: u64 = 24 * 3_600 * 1_000;

/// The time for which an undelete is left to its request, which reports the omitted parts to the caller.
const RESTORE_GRACE_MS: u64 = 10_000;

/// The time after which a host that was told to rename a volume is not expected to do so any more.
const RENAME_GRACE_MS: u64 = 120_000;

/// Work on a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Set aside the remaining parts of a deleted app.
    FinishDelete,
    /// Put back the remaining parts of an undeleted app.
    FinishUndelete,
    /// Find out from the host whether a volume is in the trash.
    CheckRename,
    /// Delete the object permanently.
    Purge,
}

/// The time at which an object expires, in Unix milliseconds. A change of the setting applies to earlier deletions too.
#[must_use]
pub fn expiry_ms(deleted_ms: u64, trash_days: u32) -> u64 {
    deleted_ms.saturating_add(u64::from(trash_days) * DAY_MS)
}

/// The work that is due at `now_ms`. An object that is being undeleted never expires.
#[must_use]
pub fn due(state: &TrashState, deleted_ms: u64, trash_days: u32, now_ms: u64) -> Option<Due> {
    // The difference is absolute, because the time may come from a host whose clock is ahead.
    match state {
        TrashState::Deleting => Some(Due::FinishDelete),
        TrashState::Kept => (now_ms >= expiry_ms(deleted_ms, trash_days)).then_some(Due::Purge),
        TrashState::Restoring { since_ms, .. } => {
            (now_ms.abs_diff(*since_ms) >= RESTORE_GRACE_MS).then_some(Due::FinishUndelete)
        }
        TrashState::Renaming { since_ms } => {
            (now_ms.abs_diff(*since_ms) >= RENAME_GRACE_MS).then_some(Due::CheckRename)
        }
        TrashState::Evicted { .. } => Some(Due::Purge),
    }
}

/// A route that exists when another one is to be put back.
#[derive(Clone, Debug)]
pub struct ExistingRoute {
    /// The route.
    pub route: Route,
    /// Whether it was added after the deletion, to an app that the caller of the undelete does not administer.
    pub is_foreign: bool,
}

/// The reason that a route cannot be put back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteConflict {
    /// Another route has its domain and path, or its port.
    Taken,
    /// It is a path of a domain that has no route.
    NoDomain,
    /// It would share cookies or requests with a foreign route.
    Overlaps,
}

/// Check a route of an undeleted app against the existing routes. Routes that coexisted before the deletion may do so again.
#[must_use]
pub fn route_conflict(route: &Route, existing: &[ExistingRoute], cluster_domain: &str) -> Option<RouteConflict> {
    let same_kind = || existing.iter().filter(|other| other.route.kind == route.kind);
    if route.kind == RouteKind::Tcp {
        return same_kind().any(|other| other.route.port == route.port).then_some(RouteConflict::Taken);
    }
    let same_domain = || same_kind().filter(|other| other.route.domain == route.domain);
    if same_domain().any(|other| other.route.path == route.path) {
        return Some(RouteConflict::Taken);
    }
    if !route.owns_domain() && !same_domain().any(|other| other.route.owns_domain()) {
        return Some(RouteConflict::NoDomain);
    }
    let overlaps = |other: &str| {
        other == route.domain
            || covers(other, &route.domain, cluster_domain)
            || covers(&route.domain, other, cluster_domain)
    };
    same_kind().any(|other| other.is_foreign && overlaps(&other.route.domain)).then_some(RouteConflict::Overlaps)
}

/// Whether `upper` controls the name `lower`: as a wildcard that not all tenants share, or as a name in the cluster's domain.
fn covers(upper: &str, lower: &str, cluster_domain: &str) -> bool {
    let zone = upper.trim_start_matches("*.");
    let is_private = if zone == upper { is_within(zone, cluster_domain) } else { true };
    is_private && !is_within(cluster_domain, zone) && is_within(lower, zone)
}

fn is_within(name: &str, zone: &str) -> bool {
    name.strip_suffix(zone).is_some_and(|start| start.is_empty() || start.ends_with('.'))
}

/// The name of an app's service after its prefix has changed from `old` to `new`.
#[must_use]
pub fn with_prefix(service: &ServiceName, old: &str, new: &str) -> ServiceName {
    let rest = service.as_str().strip_prefix(old).filter(|rest| rest.starts_with('-'));
    rest.and_then(|rest| ServiceName::parse(&format!("{new}{rest}")).ok()).unwrap_or_else(|| service.clone())
}

#[cfg(test)]
mod tests {
    use stdx::Rng;
    use types::access::Grant;

    use super::*;

    #[test]
    fn only_kept_objects_expire_and_never_early() {
        let mut rng = Rng::new(26);
        for _ in 0..10_000 {
            let days = u32::try_from(1 + rng.below(30)).unwrap();
            let deleted_ms = rng.below(40 * DAY_MS);
            let now_ms = rng.below(80 * DAY_MS);
            let is_old = now_ms.checked_sub(deleted_ms).is_some_and(|age| age / DAY_MS >= u64::from(days));
            assert_eq!(due(&TrashState::Kept, deleted_ms, days, now_ms), is_old.then_some(Due::Purge));
            let since_ms = rng.below(80 * DAY_MS);
            let restoring = TrashState::Restoring { since_ms, grant: Grant::default() };
            for state in [TrashState::Deleting, restoring, TrashState::Renaming { since_ms }] {
                assert_ne!(due(&state, deleted_ms, days, now_ms), Some(Due::Purge), "{state:?}");
            }
        }
    }

    #[test]
    fn abandoned_changes_are_taken_over_after_their_grace() {
        let restoring = TrashState::Restoring { since_ms: DAY_MS, grant: Grant::default() };
        assert_eq!(due(&restoring, 0, 7, DAY_MS + RESTORE_GRACE_MS - 1), None);
        assert_eq!(due(&restoring, 0, 7, DAY_MS + RESTORE_GRACE_MS), Some(Due::FinishUndelete));
        assert_eq!(due(&restoring, 0, 7, 0), Some(Due::FinishUndelete), "the clock was set back");
        let renaming = TrashState::Renaming { since_ms: 0 };
        assert_eq!(due(&renaming, 0, 7, RENAME_GRACE_MS - 1), None);
        assert_eq!(due(&renaming, 0, 7, RENAME_GRACE_MS), Some(Due::CheckRename));
        assert_eq!(due(&TrashState::Evicted { host: "h1".parse().unwrap() }, 0, 7, 0), Some(Due::Purge));
    }

    fn route(text: &str) -> Route {
        let (domain, path) = text.split_once('/').unwrap_or((text, ""));
        Route { path: format!("/{path}"), ..Route::http("r".parse().unwrap(), "a-web".parse().unwrap(), domain) }
    }

    #[test]
    fn route_returns_unless_a_stranger_has_moved_in() {
        use RouteConflict::{NoDomain, Overlaps, Taken};
        // The route, another route, and the outcomes if that one is foreign and if it is not.
        for (own, other, foreign, known) in [
            ("a.org", "b.org", None, None),
            ("a.org", "a.org", Some(Taken), Some(Taken)),
            ("a.org/x/", "b.org", Some(NoDomain), Some(NoDomain)),
            ("a.org/x/", "a.org", Some(Overlaps), None),
            ("a.org", "a.org/x/", Some(Overlaps), None),
            ("www.a.org", "*.a.org", Some(Overlaps), None),
            ("*.a.org", "www.a.org", Some(Overlaps), None),
            ("www.a.org", "a.org", None, None),
            ("x.blog.apps.net", "blog.apps.net", Some(Overlaps), None),
            ("blog.apps.net", "*.apps.net", None, None),
            ("blog.apps.net", "myblog.apps.net", None, None),
            ("a.org", "*", None, None),
        ] {
            for (is_foreign, expected) in [(true, foreign), (false, known)] {
                let existing = [ExistingRoute { route: route(other), is_foreign }];
                assert_eq!(route_conflict(&route(own), &existing, "apps.net"), expected, "{own} beside {other}");
            }
        }
        let tcp = |port| Route { kind: RouteKind::Tcp, port, ..route("") };
        let existing = [ExistingRoute { route: tcp(3_000), is_foreign: true }];
        assert_eq!([3_000, 3_001].map(|port| route_conflict(&tcp(port), &existing, "apps.net")), [Some(Taken), None]);
    }

    #[test]
    fn prefix_changes_only_as_a_whole_word() {
        let renamed = |name: &str| with_prefix(&name.parse().unwrap(), "blog", "old");
        assert_eq!(renamed("blog-admin-web").as_str(), "old-admin-web");
        assert_eq!(renamed("blogs-web").as_str(), "blogs-web");
    }
}

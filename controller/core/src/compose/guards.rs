//! The guards in a project's file. The file owns each one by itself, so it never removes one that it has not named.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use types::audience::AudienceSettings;
use types::compose::{ProjectPreviews, RouteSettings};
use types::route::Policy;

use super::items::Item;
use super::owned::{Owned, fingerprint};

/// One item for each guard that these settings of an app name.
pub(super) fn of_visitors(settings: AudienceSettings) -> Vec<Item> {
    let AudienceSettings { login, login_exempt, login_role, password_sha256, allow, deny } = settings;
    let none = AudienceSettings::default;
    let parts = [
        AudienceSettings { login, login_exempt: login.map(|_| login_exempt.unwrap_or_default()), ..none() },
        AudienceSettings { login_role, ..none() },
        AudienceSettings { password_sha256, ..none() },
        AudienceSettings { allow, ..none() },
        AudienceSettings { deny, ..none() },
    ];
    parts.into_iter().filter(|part| *part != none()).map(Item::Audience).collect()
}

/// The name of one such guard.
pub(super) fn name(part: &AudienceSettings) -> &'static str {
    match part {
        AudienceSettings { login: Some(_), .. } => "login",
        AudienceSettings { login_role: Some(_), .. } => "role for logins",
        AudienceSettings { password_sha256: Some(_), .. } => "password",
        AudienceSettings { allow: Some(_), .. } => "allowed addresses",
        AudienceSettings { .. } => "denied addresses",
    }
}

/// The settings of a route or of previews that decide who is admitted, by their keys in commands.
fn named(item: &Item) -> Vec<&'static str> {
    let previews;
    let policy = match item {
        Item::Route(route) => &route.policy,
        Item::Previews(settings) => {
            previews = Policy { login: settings.login, ..Policy::default() };
            &previews
        }
        _ => return Vec::new(),
    };
    let all = [
        ("login", policy.login),
        ("password_sha256", policy.password_sha256.is_some()),
        ("allow", !policy.allow.is_empty()),
        ("deny", !policy.deny.is_empty()),
        ("public", policy.public),
    ];
    all.into_iter().filter(|(_, is_set)| *is_set).map(|(key, _)| key).collect()
}

/// Record the guards that the file names in an item.
pub(super) fn record(item: &Item, owned: &mut Owned) {
    for guard in named(item) {
        owned.insert(&format!("{guard} of {}", item.key()), None);
    }
}

/// The guards of an app's item that the file has never named.
pub(super) fn of_commands(actual: &Item, before: &Owned) -> Vec<&'static str> {
    // An earlier version recorded only the whole item. If that is unchanged, all of it is the file's.
    let is_applied = |item: &Item| before.value(&item.key()) == Some(fingerprint(item));
    let is_as_applied = match actual {
        Item::Route(route) => {
            is_applied(actual)
                || is_applied(&Item::Route(Box::new(RouteSettings { https_only: None, ..(**route).clone() })))
        }
        _ => is_applied(actual),
    };
    let mut guards = if is_as_applied { Vec::new() } else { named(actual) };
    guards.retain(|guard| !before.has(&format!("{guard} of {}", actual.key())));
    guards
}

/// The file's item with those guards, and their names.
pub(super) fn keep(wanted: Item, actual: &Item, before: &Owned) -> (Item, Vec<&'static str>) {
    let mut kept = of_commands(actual, before);
    kept.retain(|guard| !named(&wanted).contains(guard));
    let item = match (wanted, actual) {
        (Item::Route(mut route), Item::Route(actual)) => {
            let (policy, actual) = (&mut route.policy, actual.policy.clone());
            if kept.contains(&"login") {
                policy.login = true;
                policy.login_exempt = actual.login_exempt;
            }
            if kept.contains(&"password_sha256") {
                policy.password_sha256 = actual.password_sha256;
            }
            if kept.contains(&"allow") {
                policy.allow = actual.allow;
            }
            if kept.contains(&"deny") {
                policy.deny = actual.deny;
            }
            policy.public |= kept.contains(&"public");
            Item::Route(route)
        }
        (Item::Previews(previews), _) if !kept.is_empty() => {
            Item::Previews(Box::new(ProjectPreviews { login: true, ..*previews }))
        }
        (wanted, _) => wanted,
    };
    (item, kept)
}

//! Applies the OpenID rules to the claims about a user. Pure.

use api::dashboard::OidcRecord;
use api::users::{Binding, Identity, Scope};
use types::access::Grant;

/// The issuer at which a verified address does not show that the account is the organisation's.
pub(crate) const GOOGLE: &str = "https://accounts.google.com";

/// Whether a rule names its users in one of the three forms.
pub(crate) fn is_users(text: &str) -> bool {
    match (text.strip_prefix("group:"), text.split_once('@')) {
        (Some(group), _) => !group.is_empty(),
        (None, Some((user, domain))) => {
            (user == "*" || !(user.is_empty() || user.contains('*')))
                && !domain.is_empty()
                && !domain.contains(['*', '@'])
        }
        (None, None) => false,
    }
}

fn matches(users: &str, identity: &Identity) -> bool {
    let is = |own: Option<&str>, wanted: &str| own.is_some_and(|own| own.eq_ignore_ascii_case(wanted));
    let address = identity.address.as_deref();
    match (users.strip_prefix("group:"), users.strip_prefix("*@")) {
        (Some(group), _) => identity.groups.contains(group),
        // Anybody who once received mail at a company's address can keep a private Google account with it.
        (None, Some(domain)) if identity.issuer == GOOGLE && !is(identity.hosted_domain.as_deref(), domain) => false,
        (None, Some(domain)) => is(address.and_then(|address| Some(address.rsplit_once('@')?.1)), domain),
        (None, None) => is(address, users),
    }
}

/// The roles of the matching rules, each with the users that its rule names.
pub(crate) fn roles(oidc: &OidcRecord, identity: &Identity) -> Vec<(Binding, Option<String>)> {
    let mut roles = Vec::new();
    for (rule, grant) in oidc.settings.rules.iter().zip(&oidc.grants).filter(|(rule, _)| matches(&rule.users, identity))
    {
        let apps = grant.apps.iter().filter(|_| *grant != Grant::nothing()).cloned().map(Scope::App);
        let projects = rule.apps.iter().filter_map(|name| Scope::of_project(name));
        let scopes = apps.chain(projects).chain(grant.apps.is_empty().then_some(Scope::All));
        roles.extend(scopes.map(|scope| (Binding { role: rule.role, scope }, Some(rule.users.clone()))));
    }
    roles
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_matches_groups_addresses_and_domains_of_the_organisation() {
        let at = |issuer: &str, address: &str, hosted: Option<&str>| Identity {
            issuer: issuer.to_owned(),
            address: Some(address.to_owned()),
            hosted_domain: hosted.map(str::to_owned),
            groups: ["shop".to_owned()].into(),
            ..Identity::default()
        };
        let other = |address| at("https://id.example.com", address, None);
        for (users, identity, expected) in [
            ("Ann@example.com", other("ann@EXAMPLE.com"), true),
            ("ann@example.com", other("ann@example.com@other.org"), false),
            ("*@example.com", other("bob@example.com"), true),
            ("*@example.com", other("bob@notexample.com"), false),
            ("*@example.com", other("ann@example.com@other.org"), false),
            ("*@example.com", Identity::default(), false),
            ("*@example.com", at(GOOGLE, "bob@example.com", Some("example.com")), true),
            ("*@example.com", at(GOOGLE, "bob@example.com", Some("other.org")), false),
            ("*@example.com", at(GOOGLE, "bob@example.com", None), false),
            ("bob@example.com", at(GOOGLE, "bob@example.com", None), true),
            ("group:shop", other(""), true),
            ("group:sho", other(""), false),
        ] {
            assert_eq!(matches(users, &identity), expected, "{users} {identity:?}");
        }
    }
}

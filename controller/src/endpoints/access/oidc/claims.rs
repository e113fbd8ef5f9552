//! Validates the claims of an ID token, and maps them to a role. Pure.

use api::controller::OidcSettings;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Map, Value};
use stdx::IntoTree as _;
use types::access::Grant;

/// The allowed difference between the provider's clock and ours, in seconds.
const SKEW_S: u64 = 120;

/// The claims about a user.
pub(super) struct Claims(Map<String, Value>);

/// Whether a rule names its users in one of the three forms.
pub(super) fn is_users(text: &str) -> bool {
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

impl Claims {
    /// Read an ID token that came from the token endpoint. The error is the rule that it breaks.
    pub(super) fn of_id_token(
        token: &str,
        issuer: &str,
        client_id: &str,
        nonce: &str,
        now_s: u64,
    ) -> Result<Claims, &'static str> {
        let payload = token.split('.').nth(1).and_then(|part| BASE64URL_NOPAD.decode(part.as_bytes()).ok());
        let claims = Claims(payload.and_then(|json| serde_json::from_slice(&json).ok()).ok_or("cannot be read")?);
        let expires_s = claims.0.get("exp").and_then(Value::as_number).map(ToString::to_string);
        let expires_s = expires_s.and_then(|number| number.split('.').next()?.parse::<u64>().ok()).unwrap_or(0);
        let is_ours = claims.list("aud").any(|audience| audience == client_id)
            && claims.text("azp").is_none_or(|party| party == client_id);
        let rules = [
            (claims.text("iss") == Some(issuer), "has another issuer"),
            (is_ours, "is for another client"),
            (expires_s.saturating_add(SKEW_S) > now_s, "has expired"),
            (claims.text("nonce") == Some(nonce), "belongs to another sign-in"),
            (!claims.subject().is_empty(), "has no subject"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map_or(Ok(claims), |(_, rule)| Err(rule))
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// A claim that is a list of texts, or one text.
    fn list(&self, name: &str) -> impl Iterator<Item = &str> {
        let items = self.0.get(name).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).chain(self.text(name))
    }

    pub(super) fn subject(&self) -> &str {
        self.text("sub").unwrap_or_default()
    }

    /// At many providers, users can enter any address. Only a verified one counts.
    fn address(&self) -> Option<&str> {
        self.text("email")
            .filter(|_| self.0.get("email_verified").is_some_and(|value| value == true || value == "true"))
    }

    /// The name for the audit log. A user name that looks like an address could pass for another user.
    pub(super) fn name(&self) -> &str {
        let chosen = self.text("preferred_username").filter(|name| !name.is_empty() && !name.contains('@'));
        self.address().or(chosen).unwrap_or(self.subject())
    }

    /// Whether the user info may have claims that the rules need.
    pub(super) fn needs_more(&self, settings: &OidcSettings) -> bool {
        let has_group_rule = settings.rules.iter().any(|rule| rule.users.starts_with("group:"));
        !self.0.contains_key("email") || (has_group_rule && !self.0.contains_key(groups_claim(settings)))
    }

    /// Add the user info of the same subject.
    pub(super) fn add(&mut self, mut info: Map<String, Value>) {
        if info.get("sub") != self.0.get("sub") {
            return;
        }
        // An address and its verification must come from the same source.
        if self.0.contains_key("email") {
            info.remove("email_verified");
        } else {
            self.0.remove("email_verified");
        }
        info.append(&mut self.0);
        self.0 = info;
    }

    /// The highest role of the matching rules, for the apps of all rules that give it.
    pub(super) fn grant(&self, settings: &OidcSettings, grants: &[Grant]) -> Option<Grant> {
        let address = self.address().and_then(|address| Some((address, address.rsplit_once('@')?.1)));
        let matches = |users: &str| match (users.strip_prefix("group:"), users.strip_prefix("*@")) {
            (Some(group), _) => self.list(groups_claim(settings)).any(|own| own == group),
            (None, Some(domain)) => address.is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain)),
            (None, None) => address.is_some_and(|(own, _)| own.eq_ignore_ascii_case(users)),
        };
        let matching =
            || settings.rules.iter().zip(grants).filter(|(rule, _)| matches(&rule.users)).map(|(_, grant)| grant);
        let role = matching().map(|grant| grant.role).max()?;
        let highest = || matching().filter(|grant| grant.role == role);
        let is_for_all = highest().any(|grant| grant.apps.is_empty());
        Some(Grant::new(role, highest().filter(|_| !is_for_all).flat_map(|grant| grant.apps.clone()).into_set()))
    }
}

fn groups_claim(settings: &OidcSettings) -> &str {
    if settings.groups_claim.is_empty() { "groups" } else { &settings.groups_claim }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(changes: &Value) -> Result<Claims, &'static str> {
        let mut claims = json!({ "iss": "https://id", "aud": ["us"], "exp": 1_000.5, "nonce": "n", "sub": "7" });
        claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let token = format!("h.{}.s", BASE64URL_NOPAD.encode(claims.to_string().as_bytes()));
        Claims::of_id_token(&token, "https://id", "us", "n", 1_000)
    }

    fn grant(claims: &Claims) -> Value {
        let rules = json!([
            { "users": "*@example.com", "role": "app-read" },
            { "users": "group:shop", "role": "app-deploy", "apps": ["shop"] },
            { "users": "group:blog", "role": "app-deploy", "apps": ["blog"] },
            { "users": "Ann@example.com", "role": "cluster-admin" },
        ]);
        let settings = serde_json::from_value(json!({ "issuer": "", "client_id": "", "rules": rules })).unwrap();
        json!(claims.grant(&settings, &serde_json::from_value::<Vec<Grant>>(rules).unwrap()))
    }

    #[test]
    fn id_token_must_be_for_this_sign_in() {
        assert!(read(&json!({ "aud": "us", "azp": "us" })).is_ok());
        for (change, rule) in [
            (json!({ "iss": "https://other" }), "has another issuer"),
            (json!({ "aud": "them" }), "is for another client"),
            (json!({ "azp": "them" }), "is for another client"),
            (json!({ "exp": 880 }), "has expired"),
            (json!({ "exp": null }), "has expired"),
            (json!({ "nonce": null }), "belongs to another sign-in"),
            (json!({ "sub": "" }), "has no subject"),
        ] {
            assert_eq!(read(&change).err(), Some(rule));
        }
    }

    #[test]
    fn highest_role_of_groups_and_verified_addresses_is_given() {
        let verified = |email: &str| json!({ "email": email, "email_verified": true });
        for (claims, expected) in [
            (verified("ann@EXAMPLE.com"), json!({ "role": "cluster-admin" })),
            (verified("bob@example.com"), json!({ "role": "app-read" })),
            (verified("bob@notexample.com"), Value::Null),
            (verified("ann@example.com@other.org"), Value::Null),
            (json!({ "email": "ann@example.com" }), Value::Null),
            (json!({ "groups": ["shop", "blog", 1] }), json!({ "role": "app-deploy", "apps": ["blog", "shop"] })),
            (json!({ "groups": "shopping" }), Value::Null),
        ] {
            assert_eq!(grant(&read(&claims).unwrap()), expected, "{claims}");
        }
    }

    #[test]
    fn user_info_cannot_verify_another_address_or_describe_another_user() {
        for (own, info, expected) in [
            (json!({}), json!({ "sub": "7", "groups": ["shop"] }), json!({ "role": "app-deploy", "apps": ["shop"] })),
            (json!({}), json!({ "sub": "8", "groups": ["shop"] }), Value::Null),
            (
                json!({ "email": "ann@example.com" }),
                json!({ "sub": "7", "email": "b@c", "email_verified": true }),
                Value::Null,
            ),
            (json!({ "email_verified": true }), json!({ "sub": "7", "email": "ann@example.com" }), Value::Null),
        ] {
            let mut claims = read(&own).unwrap();
            claims.add(info.as_object().unwrap().clone());
            assert_eq!(grant(&claims), expected, "{own} {info}");
        }
    }
}

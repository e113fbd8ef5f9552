//! Validates the claims of an ID token, and reads the identity in them. Pure.

use api::controller::OidcSettings;
use api::users::Identity;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Map, Value};
use stdx::IntoTree as _;

use crate::limits::USER_GROUPS_MAX;
use crate::records::users::rules::GOOGLE;

/// The allowed difference between the provider's clock and ours, in seconds.
const SKEW_S: u64 = 120;

/// The claims about a user.
pub(super) struct Claims(Map<String, Value>);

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
            // Google may leave out the scheme.
            (
                claims.text("iss").is_some_and(|own| {
                    own == issuer || (issuer == GOOGLE && GOOGLE.strip_prefix("https://") == Some(own))
                }),
                "has another issuer",
            ),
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

    fn subject(&self) -> &str {
        self.text("sub").unwrap_or_default()
    }

    /// At many providers, users can enter any address. Only a verified one counts, unless the settings trust the provider.
    fn address(&self, settings: &OidcSettings) -> Option<&str> {
        if settings.trust_addresses {
            // Entra has no address for an account without a mailbox.
            return self.text("email").or(self.text("preferred_username").filter(|name| name.contains('@')));
        }
        self.text("email")
            .filter(|_| self.0.get("email_verified").is_some_and(|value| value == true || value == "true"))
    }

    /// The name of a user without a verified address. It has no domain, with which it could pass for another user.
    pub(super) fn name(&self) -> &str {
        let mut names =
            ["preferred_username", "email"].into_iter().filter_map(|claim| self.text(claim)?.split('@').next());
        names.find(|name| !name.is_empty()).unwrap_or(self.subject())
    }

    /// Whether the ID token lacks claims that the rules need.
    pub(super) fn needs_more(&self, settings: &OidcSettings) -> bool {
        let has_group_rule = settings.rules.iter().any(|rule| rule.users.starts_with("group:"));
        !self.0.contains_key("email") || (has_group_rule && !self.0.contains_key(groups_claim(settings)))
    }

    /// Whether the user info may verify the address, as Okta's does.
    pub(super) fn lacks_verification(&self, settings: &OidcSettings) -> bool {
        !settings.trust_addresses && !self.0.contains_key("email_verified")
    }

    /// Add the user info of the same subject.
    pub(super) fn add(&mut self, mut info: Map<String, Value>) {
        if info.get("sub") != self.0.get("sub") {
            return;
        }
        // A verification counts only for the address beside it.
        match self.0.get("email") {
            Some(own) if info.get("email") != Some(own) => drop(info.remove("email_verified")),
            Some(_) => {}
            None => drop(self.0.remove("email_verified")),
        }
        info.append(&mut self.0);
        self.0 = info;
    }

    pub(super) fn identity(&self, settings: &OidcSettings, now_ms: u64) -> Identity {
        let groups = || self.list(groups_claim(settings));
        let is_named =
            |group: &&str| settings.rules.iter().any(|rule| rule.users.strip_prefix("group:") == Some(*group));
        let others = groups().filter(|group| group.len() <= 256).take(USER_GROUPS_MAX);
        Identity {
            issuer: settings.issuer.trim_end_matches('/').to_owned(),
            subject: self.subject().to_owned(),
            address: self.address(settings).map(str::to_owned),
            hosted_domain: self.text("hd").map(str::to_owned),
            groups: groups().filter(is_named).chain(others).map(str::to_owned).into_set(),
            confirmed_ms: now_ms,
        }
    }

    /// The likely reason why no rule matches, with its remedy.
    pub(super) fn doubt(&self, settings: &OidcSettings) -> Option<(String, &'static str)> {
        if self.0.get("_claim_names").is_some_and(|names| names.get(groups_claim(settings)).is_some()) {
            let hint = "at the provider, send only the groups that are assigned to this application";
            return Some(("the provider left out the groups, because they are too many".to_owned(), hint));
        }
        if self.address(settings).is_none() {
            let address = self.text("email").or(self.text("preferred_username").filter(|name| name.contains('@')))?;
            let hint = "verify it at the provider; if users cannot choose their address there, as at Entra, set up the provider with --trust-addresses";
            return Some((
                format!("the provider has not verified the address {}", os::text::printable(address, 100)),
                hint,
            ));
        }
        let hint = "sign in with an account of the organisation's Google Workspace, or ask for a rule for your address";
        let is_private = settings.issuer.trim_end_matches('/') == GOOGLE && self.text("hd").is_none();
        is_private.then(|| ("a rule for a domain does not match a private Google account".to_owned(), hint))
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

    fn settings(trust_addresses: bool) -> OidcSettings {
        let json = json!({ "issuer": "https://id/", "client_id": "", "rules": [], "trust_addresses": trust_addresses });
        serde_json::from_value(json).unwrap()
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
    fn address_counts_only_with_its_own_verification_or_a_trusted_provider() {
        let ann = "ann@example.com";
        let verified = json!({ "sub": "7", "email": ann, "email_verified": true });
        for (provider, own, info, is_verified, is_trusted) in [
            ("Google", verified.clone(), json!({}), true, true),
            ("Okta", json!({ "email": ann }), verified.clone(), true, true),
            ("Authelia", json!({}), verified.clone(), true, true),
            ("Entra", json!({ "email": ann }), json!({ "sub": "7", "email": ann }), false, true),
            ("Entra without a mailbox", json!({ "preferred_username": ann }), json!({ "sub": "7" }), false, true),
            ("authentik", json!({ "email": ann, "email_verified": false }), verified.clone(), false, true),
            (
                "another address",
                json!({ "email": ann }),
                json!({ "sub": "7", "email": "b@c", "email_verified": true }),
                false,
                true,
            ),
            ("a flag alone", json!({ "email_verified": true }), json!({ "sub": "7", "email": ann }), false, true),
            ("another user", json!({}), json!({ "sub": "8", "email": ann, "email_verified": true }), false, false),
        ] {
            let mut claims = read(&own).unwrap();
            claims.add(info.as_object().unwrap().clone());
            let has_address = |trust| claims.identity(&settings(trust), 0).address.as_deref() == Some(ann);
            assert_eq!([false, true].map(has_address), [is_verified, is_trusted], "{provider}");
            assert_eq!(claims.doubt(&settings(false)).is_some(), is_trusted && !is_verified, "{provider}");
        }
    }
}

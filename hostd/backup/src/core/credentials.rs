//! The config variables of a restored release, whose resources may have been given new credentials since its backup.

use types::app::Map;
use types::provider::{Resource, with_new_logins};

/// Replace each value of a resource as it was `saved` by the value that it has in `current`. The app may use it under any name.
pub(crate) fn renewed<'a>(env: &Map, saved: impl IntoIterator<Item = &'a Resource>, current: &[Resource]) -> Map {
    let mut renewed = env.clone();
    for old in saved {
        let Some(new) = current.iter().find(|new| new.id == old.id) else { continue };
        renewed.extend(with_new_logins(&old.env, &new.env, env));
        for (name, old_value) in &old.env {
            let Some(new_value) = new.env.get(name) else { continue };
            // A short value, such as a user name, may equal an unrelated variable by chance.
            let is_copy = |other: &str| other == name || old_value.contains("://");
            let uses = env.iter().filter(|(other, value)| *value == old_value && is_copy(other));
            renewed.extend(uses.map(|(other, _)| (other.clone(), new_value.clone())));
        }
    }
    renewed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> Map {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn resource(id: &str, env: &[(&str, &str)]) -> Resource {
        serde_json::from_value(serde_json::json!({ "id": id, "provider": "p", "env": map(env) })).unwrap()
    }

    #[test]
    fn rotated_values_are_replaced_and_the_users_own_are_kept() {
        let saved = [
            resource("a", &[("URL", "db://u1"), ("USER", "u1"), ("POOL_URL", "pool://u1")]),
            resource("deleted", &[("CACHE_URL", "cache://1")]),
        ];
        let current = [resource("a", &[("URL", "db://u2"), ("USER", "u2"), ("POOL_URL", "pool://u2")])];
        let own = [("POOL_URL", "pool://elsewhere"), ("CACHE_URL", "cache://1"), ("UNRELATED", "u1")];
        let env = |url, user| map(&[&[("URL", url), ("ALIAS", url), ("USER", user)], &own[..]].concat());
        assert_eq!(renewed(&env("db://u1", "u1"), &saved, &current), env("db://u2", "u2"));

        let login = |user| [resource("a", &[("URL", &format!("db://{user}:p@host/app"))])];
        let cache = |user| map(&[("CACHE_URL", &format!("db://{user}:p@host/app_cache"))]);
        assert_eq!(renewed(&cache("u1"), &login("u1"), &login("u2")), cache("u2"));
    }
}

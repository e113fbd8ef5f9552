//! The changes that resource operations make to an app's config variables.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::app::Map;
use types::provider::with_new_logins;

use crate::limits::DESCRIPTION_BYTES_MAX;

/// A change of variables, given the resource's variables.
#[derive(Clone, Copy, Debug)]
pub enum Edit<'a> {
    /// Set the variables, and renew earlier logins for the same database.
    Set(&'a Map),
    /// Unset the variables, except those that a user has changed.
    Unset(&'a Map),
    /// Replace old values with new ones, including values that were copied to another name, and URLs with the same login and server.
    Replace {
        /// The variables before the rotation.
        old: &'a Map,
        /// The variables after the rotation.
        new: &'a Map,
    },
}

impl Edit<'_> {
    /// The app's variables after the change.
    #[must_use]
    pub fn apply(self, env: &Map) -> Map {
        let mut env = env.clone();
        match self {
            Edit::Set(resource) => {
                // An app that has missed a rotation has the earlier login in its own variables too.
                let mut old = env.clone();
                old.retain(|name, url| {
                    let database = rotating_database(url);
                    database.is_some() && database == resource.get(name).and_then(|new| rotating_database(new))
                });
                env.extend(with_new_logins(&old, resource, &env));
                env.extend(resource.clone());
            }
            Edit::Unset(resource) => env.retain(|name, value| resource.get(name) != Some(value)),
            Edit::Replace { old, new } => {
                let mut logins = with_new_logins(old, new, &env);
                for (name, value) in &mut env {
                    if let Some(replacement) = replacement(old, new, name, value) {
                        value.clone_from(replacement);
                    } else if let Some(derived) = logins.remove(name) {
                        *value = derived;
                    }
                }
            }
        }
        env
    }

    /// The description of the release that makes the change.
    #[must_use]
    pub fn description(self) -> String {
        const MORE: &str = " ...";
        let (verb, resource) = match self {
            Edit::Set(resource) => ("set", resource),
            Edit::Unset(resource) => ("unset", resource),
            Edit::Replace { .. } => return "rotate credentials".into(),
        };
        let text = format!("{verb} {}", resource.keys().map(String::as_str).collect::<Vec<_>>().join(", "));
        if text.len() <= DESCRIPTION_BYTES_MAX {
            return text;
        }
        let start = &text[..text.floor_char_boundary(DESCRIPTION_BYTES_MAX - MORE.len())];
        format!("{}{MORE}", start.rsplit_once(' ').map_or(start, |(names, _)| names))
    }
}

/// An app's variables with the current login of `resource` in place of an earlier one, which is revoked. A later one stays, since it
/// is that of a rotation in progress.
#[must_use]
pub fn without_revoked_login(env: &Map, resource: &Map) -> Map {
    let is_earlier = |(name, url): (&String, &String)| {
        let Some(own) = env.get(name).filter(|own| rotating_database(own) == rotating_database(url)) else {
            return false;
        };
        login_number(own).zip(login_number(url)).is_some_and(|(own, current)| own < current)
    };
    let stale: Map =
        resource.iter().filter(|entry| is_earlier(*entry)).map(|(name, url)| (name.clone(), url.clone())).collect();
    Edit::Set(&stale).apply(env)
}

fn login_number(url: &str) -> Option<u32> {
    rotating_database(url)?;
    url.split_once("://u")?.1.split(':').next()?.parse().ok()
}

/// The server and the path of a URL that has one of the numbered logins of a built-in datastore.
fn rotating_database(url: &str) -> Option<&str> {
    let (login, place) = url.split_once("://")?.1.rsplit_once('@')?;
    let number = login.split(':').next()?.strip_prefix('u')?;
    if number.parse::<u32>().is_err() || !place.contains(".internal:") {
        return None;
    }
    place.split('?').next()
}

fn replacement<'a>(old: &Map, new: &'a Map, name: &String, value: &String) -> Option<&'a String> {
    if old.get(name) == Some(value) || new.get(name) == Some(value) {
        return new.get(name);
    }
    match old.iter().find(|(_, old)| *old == value) {
        Some((source, _)) => new.get(source),
        // A client issued the credentials without an operation. The old values are lost, so only names can match.
        None if old == new => new.get(name),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> Map {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn replace_follows_copies_and_preserves_changed_values() {
        let old = map(&[("DB", "u1"), ("URL", "old"), ("USER", "u1"), ("PLAN", "small")]);
        let new = map(&[("DB", "u1"), ("URL", "new"), ("USER", "u2"), ("PLAN", "small")]);
        let edit = Edit::Replace { old: &old, new: &new };
        let after = edit.apply(&map(&[("COPY", "old"), ("DB", "u1"), ("PLAN", "mine"), ("USER", "u1")]));
        assert_eq!(after, map(&[("COPY", "new"), ("DB", "u1"), ("PLAN", "mine"), ("USER", "u2")]));
        assert_eq!(edit.apply(&after), after);
    }

    #[test]
    fn replace_follows_urls_with_the_same_login_and_server() {
        let old = map(&[("URL", "postgres://u1:a@db:5432/app")]);
        let new = map(&[("URL", "postgres://u2:b@db:5432/app")]);
        let other = ("OTHER", "postgres://u1:a@other:5432/app");
        let before = map(&[("QUEUE", "postgresql+x://u1:a@db:5432/app_queue?pool=2"), other]);
        let after = map(&[("QUEUE", "postgresql+x://u2:b@db:5432/app_queue?pool=2"), other]);
        assert_eq!(Edit::Replace { old: &old, new: &new }.apply(&before), after);
    }

    #[test]
    fn replace_follows_the_password_of_a_datastore_in_any_form() {
        let env = |user: &str, password: &str| {
            let url = format!("postgres://{user}:{password}@leader.pg.internal:5432/app");
            let forms = [
                format!("postgres://{user}:{password}@db:5432/u1"),
                format!("jdbc:postgresql://db/app?user={user}&password={password}"),
                format!("Host=db;User ID={user};Password={password};Database=u1"),
                format!("host=db password={password} user={user}"),
                format!("{user}:{password}@tcp(db:3306)/app"),
            ];
            (map(&[("URL", &url)]), Map::from_iter(('A'..).map(String::from).zip(forms)))
        };
        let ((old, before), (new, after)) = (env("u1", "0123456789abcdef"), env("u2", "fedcba9876543210"));
        assert_eq!(Edit::Replace { old: &old, new: &new }.apply(&before), after);
    }

    #[test]
    fn replace_follows_a_user_name_that_is_named_like_the_password() {
        let env = |user: &str, password: &str| {
            let url = format!("mysql://{user}:{password}@leader.db.internal:3306/app");
            let others = [("CACHE_USER", "u1"), ("CACHE_PASSWORD", "another"), ("DB_NAME", "u1")];
            let own = [("DB_USERNAME", user), ("DB_PASSWORD", password), ("wp_user", user), ("wp_user_pw", password)];
            (map(&[("URL", &url)]), map(&[&others[..], &own].concat()))
        };
        let ((old, before), (new, after)) = (env("u1", "0123456789abcdef"), env("u2", "fedcba9876543210"));
        assert_eq!(Edit::Replace { old: &old, new: &new }.apply(&before), after);
    }

    #[test]
    fn replace_pairs_a_user_name_and_a_password_that_are_left_over() {
        let env = |user: &str, password: &str| {
            let url = format!("mysql://{user}:{password}@leader.db.internal:3306/app");
            let others = [("CACHE_USER", "u1"), ("CACHE_PASSWORD", "another")];
            (map(&[("URL", &url)]), map(&[&others[..], &[("DB_USER", user), ("DATABASE_PASSWORD", password)]].concat()))
        };
        let ((old, before), (new, after)) = (env("u1", "0123456789abcdef"), env("u2", "fedcba9876543210"));
        let edit = Edit::Replace { old: &old, new: &new };
        assert_eq!(edit.apply(&before), after);
        let mut with_another_database = before;
        let url = "postgres://u1:00112233445566778899@leader.other.internal:5432/app";
        with_another_database.extend(map(&[("OTHER_URL", url), ("OTHER_PASSWORD", "00112233445566778899")]));
        assert_eq!(edit.apply(&with_another_database)["DB_USER"], "u1");
    }

    #[test]
    fn replace_without_the_old_values_matches_names() {
        let new = map(&[("URL", "new")]);
        let after = Edit::Replace { old: &new, new: &new }.apply(&map(&[("OTHER", "1"), ("URL", "old")]));
        assert_eq!(after, map(&[("OTHER", "1"), ("URL", "new")]));
    }

    #[test]
    fn set_renews_the_copies_of_a_login_only_for_the_same_server() {
        let both = |url| map(&[("URL", url), ("COPY", url)]);
        let new = "db://u2:b@one.internal:1/app";
        let resource = map(&[("URL", new)]);
        assert_eq!(Edit::Set(&resource).apply(&both("db://u1:a@one.internal:1/app")), both(new));
        for other in
            ["db://u1:a@two.internal:1/app", "db://u1:a@one.internal:1/old", "db://reader:a@one.internal:1/app"]
        {
            assert_eq!(Edit::Set(&resource).apply(&both(other)), map(&[("URL", new), ("COPY", other)]));
        }
    }

    #[test]
    fn only_an_earlier_login_of_the_same_database_is_renewed() {
        let both = |url| map(&[("URL", url), ("COPY", url)]);
        let current = "db://u10:b@one.internal:1/app";
        let resource = map(&[("URL", current)]);
        assert_eq!(without_revoked_login(&both("db://u9:a@one.internal:1/app"), &resource), both(current));
        for kept in ["db://u11:c@one.internal:1/app", "db://u1:a@two.internal:1/app", "db://u1:a@elsewhere/app"] {
            assert_eq!(without_revoked_login(&both(kept), &resource), both(kept));
        }
        assert_eq!(without_revoked_login(&Map::new(), &resource), Map::new());
    }

    #[test]
    fn unset_preserves_changed_values() {
        let resource = map(&[("PLAN", "small"), ("URL", "db")]);
        assert_eq!(Edit::Unset(&resource).apply(&map(&[("PLAN", "mine"), ("URL", "db")])), map(&[("PLAN", "mine")]));
    }

    #[test]
    fn description_of_many_variables_is_cut_at_a_name() {
        let resource: Map = (0..500).map(|number| (format!("NAME_{number:03}"), String::new())).collect();
        let text = Edit::Set(&resource).description();
        assert!(text.len() <= DESCRIPTION_BYTES_MAX && text.starts_with("set NAME_000, ") && text.ends_with(", ..."));
    }
}

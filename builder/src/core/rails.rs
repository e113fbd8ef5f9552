//! The config variables that a Rails app gets when its Dockerfile builds it. A slug gets them from the Ruby buildpack.

use types::app::Map;
use types::stack::RailsDatabases;

const SECRET: &str = "SECRET_KEY_BASE";

/// The files with which Rails opens its credentials, which have a secret key.
pub(crate) const KEY_FILES: [&str; 2] = ["config/master.key", "config/credentials/production.key"];

/// The facts about a Rails app and its image.
pub(crate) struct Facts<'a> {
    /// The variables of its jobs: the config variables over the image's.
    pub(crate) env: &'a Map,
    /// The text of its `config/database.yml`.
    pub(crate) databases: &'a str,
    /// Whether one of the [`KEY_FILES`] is in the build context.
    pub(crate) has_key_file: bool,
    /// Whether it has been deployed. It then has a secret key, and another would end its users' sessions.
    pub(crate) is_deployed: bool,
}

/// Default config variables, and warnings.
pub(crate) fn defaults(facts: &Facts<'_>, generate: impl Fn() -> String) -> (Map, Vec<String>) {
    let value = |name: &str| facts.env.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let mut defaults = Map::new();
    let mut warnings = Vec::new();
    if !facts.is_deployed && !facts.has_key_file && value(SECRET).or(value("RAILS_MASTER_KEY")).is_none() {
        defaults.insert(SECRET.to_owned(), generate() + &generate());
    }
    let databases = RailsDatabases::parse(facts.databases).filter(|all| value(&all.password_variable).is_none());
    let Some(databases) = databases else { return (defaults, warnings) };
    let Some(url) = value("DATABASE_URL") else {
        let text =
            "Rails has no database, because DATABASE_URL is not set; to attach one: slipway resource add postgres";
        return (defaults, vec![text.to_owned()]);
    };
    let (base, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    for name in databases.secondary {
        let variable = format!("{}_DATABASE_URL", name.to_ascii_uppercase());
        let derived = format!("{base}_{name}{query}");
        match value(&variable) {
            None => drop(defaults.insert(variable, derived)),
            Some(set) if set != derived && set.ends_with(&format!("/app_{name}")) => warnings.push(format!(
                "{variable} has another server or login than DATABASE_URL; to derive it again: `slipway env unset {variable}`, and push"
            )),
            Some(_) => {}
        }
    }
    (defaults, warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUR: &str = "development:\n  host: localhost\n\nproduction:\n  primary: &main\n    <<: *default\n    # host: db\n    \
        username: blog\n    password: <%= ENV[\"BLOG_DATABASE_PASSWORD\"] %>\n  cache:\n    <<: *main\n    database: b\n  \
        queue: # jobs\n    <<: *main\n  cable:\n    <<: *main\n";
    const URL: (&str, &str) = ("DATABASE_URL", "postgresql://u1:p@db/app?sslmode=require");

    fn of(databases: &str, env: &[(&str, &str)], is_deployed: bool) -> (Map, Vec<String>) {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        defaults(&Facts { env: &env, databases, has_key_file: false, is_deployed }, || "x".to_owned())
    }

    #[test]
    fn only_a_new_app_without_a_key_gets_a_secret() {
        assert_eq!(of("", &[], false).0[SECRET], "xx");
        assert!(of("", &[], true).0.is_empty() && of("", &[("RAILS_MASTER_KEY", "k")], false).0.is_empty());
    }

    #[test]
    fn secondary_databases_are_on_the_server_of_the_primary() {
        let (derived, warnings) = of(FOUR, &[URL, ("CABLE_DATABASE_URL", "postgresql://other/cable")], true);
        assert_eq!(Vec::from_iter(derived.keys()), ["CACHE_DATABASE_URL", "QUEUE_DATABASE_URL"]);
        assert_eq!(derived["QUEUE_DATABASE_URL"], "postgresql://u1:p@db/app_queue?sslmode=require");
        assert!(warnings.is_empty());
        assert!(of(FOUR, &[], true).1[0].contains("resource add postgres"));
        assert!(
            of(FOUR, &[URL, ("CACHE_DATABASE_URL", "postgresql://u0:p@db/app_cache")], true).1[0].contains("unset")
        );
    }

    #[test]
    fn app_with_a_login_of_its_own_is_left_alone() {
        assert!(of(FOUR, &[URL, ("BLOG_DATABASE_PASSWORD", "p")], true).0.is_empty());
        for (old, new) in
            [("# host", "host"), ("# host", "url"), (": blog", ": <%= ENV['PGUSER'] %>"), ("password", "x")]
        {
            assert_eq!(of(&FOUR.replace(old, new), &[URL], true), (Map::new(), Vec::new()), "{new}");
        }
    }
}

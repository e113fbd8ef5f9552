//! Maps the add-ons of Heroku, Scalingo and Dokku to datastores.

use types::datastore::Kind;
use types::manifest::Addon;

/// The action for one add-on of `app.json`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Create a datastore, and copy its URL from `variable` to `alias`, which the app reads.
    Create { kind: Kind, variable: String, alias: String },
    /// The variable that the app reads is already set.
    Present,
    /// The datastore's own variable is already set, and would be overwritten.
    Conflict { variable: String, alias: String },
    /// There is no equivalent datastore.
    Unsupported,
}

pub(crate) fn plan(addon: &Addon, is_set: impl Fn(&str) -> bool) -> Plan {
    let provider = addon.plan.split(':').next().unwrap_or_default().trim().to_ascii_lowercase();
    let name = provider.trim_start_matches("heroku-").trim_start_matches("dokku-");
    let Some(kind) = Kind::ALL.into_iter().find(|kind| kind.engine().addon_names.contains(&name)) else {
        return Plan::Unsupported;
    };
    let variable = format!("{}_URL", kind.engine().variable_prefix);
    let prefix = kind.engine().addon_prefixes.iter().find(|(known, _)| *known == name).map(|(_, prefix)| *prefix);
    let alias = addon.alias.as_deref().or(prefix);
    let alias = alias.map_or_else(|| variable.clone(), |alias| format!("{}_URL", alias.trim().to_ascii_uppercase()));
    if is_set(&alias) {
        Plan::Present
    } else if is_set(&variable) {
        Plan::Conflict { variable, alias }
    } else {
        Plan::Create { kind, variable, alias }
    }
}

/// The settings of an add-on's datastore, and the requested version if it is not offered. An old `app.json` may name one.
pub(crate) fn settings(addon: &Addon, kind: Kind) -> (api::controller::NewDatastore, Option<String>) {
    let mut new = api::controller::NewDatastore::default();
    if kind != Kind::Postgres {
        return (new, None);
    }
    let mut options = addon.options.clone().unwrap_or_default();
    let unavailable = options.version.take_if(|text| types::stack::PostgresServer::parse_major(text).is_err());
    new.version = options.version.map(Into::into);
    new.locale = options.locale;
    new.postgis = options.postgis;
    // Apps that were written for Heroku rewrite this scheme, in ways that break on any other.
    new.scheme = addon.plan.to_ascii_lowercase().contains("heroku-").then(|| "postgres".to_owned());
    (new, unavailable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addon_options_choose_the_version_if_it_is_offered() {
        let json = br#"{"addons": [{"plan": "heroku-postgresql", "options": {"version": 16, "postgis": true}},
            {"plan": "postgres", "options": {"version": "9.6", "fork": "x"}}]}"#;
        let addons = appspec::manifest::parse(json).unwrap().addons;
        let (new, unavailable) = settings(&addons[0], Kind::Postgres);
        assert_eq!((new.layers(Kind::Postgres).unwrap()[0][2].to_string(), unavailable), ("postgis-16".into(), None));
        let (new, unavailable) = settings(&addons[1], Kind::Postgres);
        assert_eq!((new.version, new.scheme, unavailable), (None, None, Some("9.6".into())));
    }

    #[test]
    fn mysql_addons_set_the_variables_of_their_vendors() {
        for (name, alias) in
            [("jawsdb:kitefin", "JAWSDB_URL"), ("cleardb", "CLEARDB_DATABASE_URL"), ("mariadb", "MYSQL_URL")]
        {
            let addons = appspec::manifest::parse(format!(r#"{{"addons": ["{name}"]}}"#).as_bytes()).unwrap().addons;
            let expected = Plan::Create { kind: Kind::Mysql, variable: "MYSQL_URL".into(), alias: alias.into() };
            assert_eq!(plan(&addons[0], |_| false), expected);
        }
    }

    #[test]
    fn addon_is_created_only_if_it_overwrites_no_variable() {
        let json = br#"{"addons": ["heroku-postgresql:mini", {"plan": "rediscloud:30"}, "papertrail"]}"#;
        let addons = appspec::manifest::parse(json).unwrap().addons;
        let plans = |set: &[&str]| Vec::from_iter(addons.iter().map(|addon| plan(addon, |name| set.contains(&name))));
        let postgres =
            Plan::Create { kind: Kind::Postgres, variable: "DATABASE_URL".into(), alias: "DATABASE_URL".into() };
        let redis = Plan::Create { kind: Kind::Redis, variable: "REDIS_URL".into(), alias: "REDISCLOUD_URL".into() };
        assert_eq!(plans(&[]), [postgres, redis, Plan::Unsupported]);
        let conflict = Plan::Conflict { variable: "REDIS_URL".into(), alias: "REDISCLOUD_URL".into() };
        assert_eq!(plans(&["DATABASE_URL", "REDIS_URL"]), [Plan::Present, conflict, Plan::Unsupported]);
    }
}

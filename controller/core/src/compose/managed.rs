//! Replaces a database service with a managed resource, and gives its clients the resource's credentials.
//!
//! The service's host names lead to the resource, so only the user, the password and the database change in their variables.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use types::ApiError;
use types::app::Map;
use types::compose::{ComposeService, DatastoreSettings};
use types::datastore::Kind;
use types::provider::Resource;
use types::stack::PostgresServer;

/// The settings of a new resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewDatabase {
    /// The engine.
    pub kind: Kind,
    /// The prefix of its variables, if the project has another resource of that engine.
    pub alias: Option<String>,
    /// The major version of PostgreSQL.
    pub version: Option<u32>,
    /// Whether PostgreSQL offers PostGIS.
    pub postgis: bool,
    /// Its plan.
    pub plan: Option<String>,
    /// The locale of PostgreSQL.
    pub locale: Option<String>,
    /// The scheme of PostgreSQL's URLs.
    pub scheme: Option<String>,
}

impl NewDatabase {
    pub(super) fn new(kind: Kind, settings: DatastoreSettings) -> NewDatabase {
        let DatastoreSettings { alias, plan, version, locale, postgis, scheme, .. } = settings;
        NewDatabase { kind, alias, version, postgis: postgis.unwrap_or(false), plan, locale, scheme }
    }

    /// The variable with its URL, by which an app tells its datastores apart.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("{}_URL", self.alias.as_deref().unwrap_or(self.kind.engine().variable_prefix))
    }

    /// The resource that matches a service's image.
    pub(super) fn of(name: &str, service: &ComposeService) -> Result<NewDatabase, ApiError> {
        let (repository, major) = image_of(service);
        let kind = match repository {
            _ if service.build.is_some() => None,
            "postgres" | "postgresql" | "postgis" | "pgvector" => Some(Kind::Postgres),
            "redis" | "valkey" => Some(Kind::Redis),
            "mysql" | "mariadb" => Some(Kind::Mysql),
            _ => None,
        };
        let settings = service.settings.managed.clone().unwrap_or_default();
        let kind = settings.engine.or(kind).ok_or_else(|| {
            ApiError::invalid(
                "managed",
                &format!("names {name}, which does not run the image postgres, redis, mysql or mariadb"),
            )
            .hint("leave that service out of --managed, or name its `engine` under x-slipway.managed")
        })?;
        let version = major.filter(|major| kind == Kind::Postgres && PostgresServer::MAJORS.contains(major));
        let postgis = settings.postgis.unwrap_or(repository == "postgis");
        Ok(NewDatabase { version: settings.version.or(version), postgis, ..NewDatabase::new(kind, settings) })
    }
}

/// The last part of the name of a service's image, and the major version in its tag.
pub(super) fn image_of(service: &ComposeService) -> (&str, Option<u32>) {
    let last = service.image.split('@').next().and_then(|image| image.rsplit('/').next()).unwrap_or_default();
    let (repository, tag) = last.split_once(':').unwrap_or((last, ""));
    (repository, tag.trim_start_matches("pg").split(['.', '-']).next().and_then(|major| major.parse().ok()))
}

/// The credentials of a resource.
#[derive(Clone, Debug, Default)]
pub(super) struct Login {
    pub(super) user: String,
    pub(super) password: String,
    /// The name in service discovery, with `leader.`.
    pub(super) service: String,
    port: String,
    pub(super) database: String,
}

impl Login {
    pub(super) fn of(resource: &Resource) -> Option<Login> {
        let is_main =
            |name: &str| name.ends_with("_URL") && !name.ends_with("_POOL_URL") && !name.ends_with("_READ_URL");
        let (_, url) = resource.env.iter().find(|(name, _)| is_main(name))?;
        let (credentials, rest) = url.split_once("://")?.1.split_once('@')?;
        let (user, password) = credentials.split_once(':')?;
        let (address, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (service, port) = address.split_once(".internal:")?;
        let [user, password, service, port, database] = [user, password, service, port, database].map(String::from);
        Some(Login { user, password, service, port, database })
    }

    /// Stands in for a resource that is only planned, so that the plan can name the variables that will change.
    pub(super) fn planned() -> Login {
        Login { user: "?".into(), password: "?".into(), database: "?".into(), ..Login::default() }
    }
}

/// The notes on a client's variables.
pub(super) struct Rewritten {
    /// Those that have got the credentials.
    pub(super) changed: Option<String>,
    /// The parts of the credentials that none of them has.
    pub(super) missing: Option<String>,
}

/// A replaced service, as one client sees it.
pub(super) struct Replacement<'a> {
    pub(super) name: &'a str,
    pub(super) service: &'a ComposeService,
    pub(super) kind: Kind,
    /// The client's names for the service.
    pub(super) hosts: Vec<String>,
    pub(super) login: Login,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    User,
    Password,
    Database,
}

/// The parts of the credentials that were found in a client's variables.
type Found = BTreeSet<Part>;

/// The keys of the database in a list of `KEY=VALUE`.
const DATABASE_KEYS: [&str; 3] = ["dbname", "database", "initial catalog"];

/// The database that a connection string names.
fn database_in(text: &str) -> Option<&str> {
    if let Some((_, rest)) = text.rsplit_once("@tcp(").or(text.split_once("://")) {
        return Some(rest.split('?').next()?.rsplit('@').next()?.split_once('/')?.1);
    }
    let mut pairs = text.split(if text.contains(';') { ';' } else { ' ' }).filter_map(|pair| pair.split_once('='));
    pairs
        .find(|(key, _)| DATABASE_KEYS.contains(&key.trim().to_ascii_lowercase().as_str()))
        .map(|(_, name)| name.trim())
}

impl Replacement<'_> {
    /// Whether the client depends on the service or names it as a host.
    pub(super) fn is_used_by(&self, client: &ComposeService) -> bool {
        let mut texts = client.environment.values().chain(client.command.iter().flatten());
        let is_word = |character: char| character.is_ascii_alphanumeric() || "-_.".contains(character);
        client.depends_on.contains_key(self.name)
            || texts.any(|text| text.split(|character| !is_word(character)).any(|word| self.is_host(word)))
    }

    /// The database that the replaced service was configured with, which is the one that is copied.
    pub(super) fn own_database(&self) -> Option<String> {
        self.old(Part::Database).into_iter().next()
    }

    /// The databases in a client's connection strings, apart from those that every server has.
    pub(super) fn databases_of(&self, client: &ComposeService) -> BTreeSet<String> {
        let texts = client.environment.values().chain(client.secrets.values()).map(|text| text.trim());
        let strings = texts.filter(|text| self.connection_string(text, &mut Found::new()).is_some());
        let own = self.own_database();
        let is_built_in =
            |name: &str| ["", "postgres", "template1", "mysql"].contains(&name) && own.as_deref() != Some(name);
        strings.filter_map(database_in).filter(|name| !is_built_in(name)).map(String::from).collect()
    }

    fn is_host(&self, text: &str) -> bool {
        self.hosts.iter().any(|host| host.eq_ignore_ascii_case(text))
    }

    /// Rewrite a client's variables and secrets. Returns the notes that say what changed.
    pub(super) fn rewrite(&self, env: &mut Map, secrets: &mut Map) -> Rewritten {
        let mut found = Found::new();
        let mut changed = Vec::new();
        for (name, value) in env.iter_mut() {
            let name_in_capitals = name.to_ascii_uppercase();
            if let Some(new) =
                self.connection_string(value, &mut found).or_else(|| self.single(&name_in_capitals, value, &mut found))
            {
                *value = new;
                changed.push(name.clone());
            }
        }
        for (path, content) in secrets.iter_mut() {
            let is_password =
                !content.trim().is_empty() && self.old(Part::Password).iter().any(|old| old == content.trim());
            let new = self.connection_string(content.trim(), &mut found);
            if let Some(new) = new.or_else(|| is_password.then(|| self.new_value(Part::Password, &mut found))) {
                *content = new;
                changed.push(path.clone());
            }
        }
        // Some programs have no other server, and call its settings just HOST, USER and PASSWORD.
        if self.kind != Kind::Redis && env.values().any(|value| self.is_host(value)) {
            for (part, word) in [(Part::User, "USER"), (Part::Password, "PASS")] {
                let old = if found.contains(&part) { Vec::new() } else { self.old(part) };
                for (name, value) in env.iter_mut().filter(|(name, value)| {
                    name.to_ascii_uppercase().contains(word) && !value.is_empty() && old.contains(value)
                }) {
                    *value = self.new_value(part, &mut found);
                    changed.push(name.clone());
                }
            }
        }
        if self.kind == Kind::Redis && !found.contains(&Part::Password) {
            let prefixes = env
                .iter()
                .filter(|(_, value)| self.is_host(value))
                .filter_map(|(name, _)| name.strip_suffix("HOST").or(name.strip_suffix("HOSTNAME")));
            for name in Vec::from_iter(prefixes.map(|prefix| format!("{prefix}PASSWORD"))) {
                env.insert(name.clone(), self.new_value(Part::Password, &mut found));
                changed.push(name);
            }
        }
        let parts = [(Part::User, "user"), (Part::Password, "password"), (Part::Database, "database name")];
        let is_missing =
            |(part, _): &&(Part, &str)| !found.contains(part) && (self.kind != Kind::Redis || *part == Part::Password);
        let missing = Vec::from_iter(parts.iter().filter(is_missing).map(|(_, word)| *word)).join(" or ");
        let name = self.name;
        let changed = (!changed.is_empty())
            .then(|| format!("gets the credentials of the managed {name} in {}", changed.join(", ")));
        let missing = (!missing.is_empty()).then(|| {
            format!("has no variable with the {missing} of {name}, so it can connect only if it reads the resource's own variables (`slipway env` lists them)")
        });
        Rewritten { changed, missing }
    }

    fn new_value(&self, part: Part, found: &mut Found) -> String {
        found.insert(part);
        match part {
            Part::User => self.login.user.clone(),
            Part::Password => self.login.password.clone(),
            Part::Database => self.login.database.clone(),
        }
    }

    /// The values that the replaced service was configured with.
    fn old(&self, part: Part) -> Vec<String> {
        let env = &self.service.environment;
        let of_file =
            |name: &str| Some(self.service.secrets.get(env.get(&format!("{name}_FILE"))?)?.trim().to_string());
        let values = |names: &[&str]| {
            Vec::from_iter(names.iter().filter_map(|name| env.get(*name).cloned().or_else(|| of_file(name))))
        };
        let or = |values: Vec<String>, default: Vec<String>| if values.is_empty() { default } else { values };
        let none = || [String::new()].into();
        match (self.kind, part) {
            (Kind::Postgres, Part::User) => {
                or(values(&["POSTGRES_USER", "POSTGRESQL_USERNAME"]), ["postgres".into()].into())
            }
            (Kind::Postgres, Part::Password) => or(values(&["POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD"]), none()),
            (Kind::Postgres, Part::Database) => {
                or(values(&["POSTGRES_DB", "POSTGRESQL_DATABASE"]), self.old(Part::User))
            }
            (Kind::Mysql, Part::User) => [values(&["MYSQL_USER", "MARIADB_USER"]), ["root".into()].into()].concat(),
            (Kind::Mysql, Part::Password) => or(
                values(&["MYSQL_PASSWORD", "MARIADB_PASSWORD", "MYSQL_ROOT_PASSWORD", "MARIADB_ROOT_PASSWORD"]),
                none(),
            ),
            (Kind::Mysql, Part::Database) => values(&["MYSQL_DATABASE", "MARIADB_DATABASE"]),
            (Kind::Redis, Part::Password) => {
                let mut words = self
                    .service
                    .command
                    .iter()
                    .flatten()
                    .flat_map(|word| word.split(' '))
                    .skip_while(|word| *word != "--requirepass");
                let of_command = words.nth(1).map(|word| word.trim_matches(['"', '\'']).to_string());
                or(values(&["REDIS_PASSWORD"]).into_iter().chain(of_command).collect(), none())
            }
            (Kind::Redis, _) => Vec::new(),
        }
    }

    /// A variable with one part of the credentials. Its name must be about the database, since projects often use one password for everything.
    fn single(&self, name: &str, value: &str, found: &mut Found) -> Option<String> {
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        let (own, foreign): (&[&str], &[&str]) = match self.kind {
            Kind::Postgres => (&["POSTGRE", "PG"], &["MYSQL", "MARIA", "REDIS", "MONGO"]),
            Kind::Mysql => (&["MYSQL", "MARIA"], &["POSTGRES", "REDIS", "MONGO"]),
            Kind::Redis => (&["REDIS", "VALKEY"], &[]),
        };
        let is_generic = self.kind != Kind::Redis && has(&["DB", "DATABASE", "DATASOURCE", "SQL"]) && !has(foreign);
        let part = match name {
            _ if !(has(own) || is_generic) || name.ends_with("_FILE") || has(&["HOST"]) && !has(&["PASS"]) => {
                return None;
            }
            _ if has(&["PASS", "PWD"]) => Part::Password,
            _ if has(&["USER"]) => Part::User,
            _ if name.ends_with("NAME") || name.ends_with("DATABASE") || name.ends_with("_DB") && has(own) => {
                Part::Database
            }
            _ => return None,
        };
        self.old(part).iter().any(|old| old == value).then(|| self.new_value(part, found))
    }

    fn connection_string(&self, value: &str, found: &mut Found) -> Option<String> {
        self.url(value, found).or_else(|| self.go_dsn(value, found)).or_else(|| {
            let separator = if value.contains(';') { ';' } else { ' ' };
            let is_host = |(key, to): (&str, &str)| {
                ["host", "server", "data source"]
                    .contains(&key.trim().rsplit(':').next().unwrap_or(key).to_ascii_lowercase().as_str())
                    && self.is_host(to.split(':').next().unwrap_or(to))
            };
            value
                .split(separator)
                .filter_map(|pair| pair.split_once('='))
                .any(is_host)
                .then(|| self.pairs(value, separator, found))
        })
    }

    /// `SCHEME://[USER:PASSWORD@]HOST[:PORT][/DATABASE][?PAIRS]`. JDBC takes no credentials before the host.
    fn url(&self, value: &str, found: &mut Found) -> Option<String> {
        let (scheme, rest) = value.split_once("://").filter(|(scheme, _)| !scheme.contains(' '))?;
        let (rest, query) = rest.split_once('?').map_or((rest, None), |(rest, query)| (rest, Some(query)));
        let rest = rest.rsplit('@').next()?;
        let (address, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let host = address.split(':').next().filter(|host| self.is_host(host))?;
        let mut part = |part| self.new_value(part, found);
        let credentials = if scheme.starts_with("jdbc:") {
            String::new()
        } else {
            format!("{}:{}@", part(Part::User), part(Part::Password))
        };
        let path = if self.kind == Kind::Redis { path.into() } else { format!("/{}", part(Part::Database)) };
        let query = query.map(|query| format!("?{}", self.pairs(query, '&', found))).unwrap_or_default();
        Some(format!("{scheme}://{credentials}{host}:{}{path}{query}", self.login.port))
    }

    /// `USER:PASSWORD@tcp(HOST:PORT)/DATABASE[?PAIRS]`, as Go's driver for MySQL reads it.
    fn go_dsn(&self, value: &str, found: &mut Found) -> Option<String> {
        let (start, rest) = value.rsplit_once("@tcp(")?;
        let (address, rest) = rest.split_once(')')?;
        let host = address.split(':').next().filter(|host| self.is_host(host))?;
        let scheme = start.find("://").map_or("", |end| &start[..end + 3]);
        let query = rest.find('?').map_or("", |start| &rest[start..]);
        let [user, password, database] =
            [Part::User, Part::Password, Part::Database].map(|part| self.new_value(part, found));
        Some(format!("{scheme}{user}:{password}@tcp({host}:{})/{database}{query}", self.login.port))
    }

    /// A list of `KEY=VALUE`.
    fn pairs(&self, text: &str, separator: char, found: &mut Found) -> String {
        let rewrite = |pair: &str| {
            let key = pair.split('=').next().unwrap_or(pair);
            let part = match key.trim().to_ascii_lowercase().as_str() {
                "user" | "username" | "user id" | "uid" => Part::User,
                "password" | "pwd" => Part::Password,
                key if DATABASE_KEYS.contains(&key) && self.kind != Kind::Redis => Part::Database,
                _ => return pair.into(),
            };
            format!("{key}={}", self.new_value(part, found))
        };
        Vec::from_iter(text.split(separator).map(rewrite)).join(&separator.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> Map {
        text.split('|')
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.into(), value.into()))
            .collect()
    }

    #[test]
    fn plain_names_get_the_login_only_if_no_other_variable_has_it() {
        let server = "POSTGRES_USER=ann|POSTGRES_PASSWORD=old";
        assert_eq!(
            rewritten(Kind::Postgres, server, "HOST=db|USER=ann|PASSWORD=old").0,
            map("HOST=db|USER=u1|PASSWORD=new")
        );
        let kept = rewritten(Kind::Postgres, server, "HOST=db|DB_PASS=old|ADMIN_PASSWORD=old").0;
        assert_eq!(kept, map("HOST=db|DB_PASS=new|ADMIN_PASSWORD=old"));
    }

    /// The client's variables after the replacement of a service `db`, and the notes.
    fn rewritten(kind: Kind, server: &str, client: &str) -> (Map, String) {
        let service = ComposeService { environment: map(server), ..ComposeService::default() };
        let [user, password, port, database] = ["u1", "new", "1", "app"].map(String::from);
        let login = Login { user, password, port, database, service: String::new() };
        let mut env = map(client);
        let notes = Replacement { name: "db", service: &service, kind, hosts: ["db".into()].into(), login }
            .rewrite(&mut env, &mut Map::new());
        (env, Vec::from_iter(notes.changed.into_iter().chain(notes.missing)).join("\n"))
    }

    #[test]
    fn credentials_change_in_every_usual_form_and_nowhere_else() {
        let postgres = "POSTGRES_PASSWORD=pw";
        let mysql = "MYSQL_USER=wp|MYSQL_PASSWORD=pw|MYSQL_DATABASE=wp";
        for (kind, server, client, expected) in [
            (
                Kind::Postgres,
                postgres,
                "U=postgres://postgres:p@w@db/x?sslmode=disable",
                "U=postgres://u1:new@db:1/app?sslmode=disable",
            ),
            (
                Kind::Postgres,
                postgres,
                "U=jdbc:postgresql://db:5432/x?user=a&password=b",
                "U=jdbc:postgresql://db:1/app?user=u1&password=new",
            ),
            (
                Kind::Postgres,
                postgres,
                "U=host=db user=a password=b dbname=c",
                "U=host=db user=u1 password=new dbname=app",
            ),
            (
                Kind::Postgres,
                postgres,
                "U=Server=db;User Id=a;Password=b;Database=c;",
                "U=Server=db;User Id=u1;Password=new;Database=app;",
            ),
            (
                Kind::Postgres,
                postgres,
                "KC_DB=postgres|DB_TYPE=postgres|DB_NAME=postgres|DB_USERNAME=postgres|PGPASSWORD=pw|ADMIN_PASSWORD=pw|U=http://dbx/",
                "KC_DB=postgres|DB_TYPE=postgres|DB_NAME=app|DB_USERNAME=u1|PGPASSWORD=new|ADMIN_PASSWORD=pw|U=http://dbx/",
            ),
            (Kind::Mysql, mysql, "U=wp:pw@tcp(db:3306)/wp?parseTime=true", "U=u1:new@tcp(db:1)/app?parseTime=true"),
            (
                Kind::Mysql,
                mysql,
                "WP_DB_HOST=db|WP_DB_USER=wp|WP_DB_PASSWORD=pw|WP_DB_NAME=wp",
                "WP_DB_HOST=db|WP_DB_USER=u1|WP_DB_PASSWORD=new|WP_DB_NAME=app",
            ),
            (Kind::Redis, "", "BROKER=redis://db:6379/2|DB_PASSWORD=", "BROKER=redis://u1:new@db:1/2|DB_PASSWORD="),
            (Kind::Redis, "", "CACHE_HOST=db", "CACHE_HOST=db|CACHE_PASSWORD=new"),
        ] {
            let (env, notes) = rewritten(kind, server, client);
            assert_eq!(env, map(expected));
            assert!(
                notes.starts_with("gets the credentials") && !notes.contains("has no variable"),
                "{client}: {notes}"
            );
        }
    }

    #[test]
    fn parts_that_no_variable_holds_are_named() {
        let (_, notes) = rewritten(Kind::Postgres, "POSTGRES_PASSWORD=pw", "DB_HOST=db|DB_PASSWORD=pw");
        assert!(notes.contains("in DB_PASSWORD\nhas no variable with the user or database name of db"), "{notes}");
    }

    #[test]
    fn engine_and_version_come_from_the_image() {
        let of = |image: &str| {
            NewDatabase::of("db", &ComposeService { image: image.into(), ..ComposeService::default() }).ok()
        };
        let found = ["docker.io/library/postgres:16.2-alpine", "postgres:12", "localhost:5000/mariadb", "mongo:7"];
        let expected =
            [Some((Kind::Postgres, Some(16))), Some((Kind::Postgres, None)), Some((Kind::Mysql, None)), None];
        assert_eq!(found.map(|image| of(image).map(|new| (new.kind, new.version))), expected);
    }
}

//! The URL of a database server, as apps have it in their variables.

use alloc::borrow::ToOwned as _;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use host_types::text::percent_decode;

use crate::ApiError;
use crate::app::Map;
use crate::datastore::Kind;
use crate::provider::Resource;

/// The longest URL. A token of a cloud's identity service takes about 2,000 bytes.
const BYTES_MAX: usize = 8_192;

/// The options of a URL that say how to reach or trust the old server: those with one of these words in their names.
const WORDS_OF_SERVER: [&str; 12] =
    ["ssl", "tls", "cert", "gss", "auth", "channel_binding", "user", "pass", "host", "port", "socket", "dbname"];

/// The words in a variable's name by which providers mark a second address of one database, as in `DATABASE_CONNECTION_POOL_URL`.
const WORDS_OF_SECOND_ADDRESS: [&str; 4] = ["POOL", "BOUNCER", "DIRECT", "TLS"];

/// The parts of a URL, decoded. None has a control character.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_debug_implementations, reason = "it holds a password")]
pub struct DatabaseUrl {
    /// The engine that the scheme names.
    pub kind: Kind,
    /// The scheme, with the driver's name if it has one: `postgresql+psycopg`.
    pub scheme: String,
    /// The user; may be empty.
    pub user: String,
    /// The password; may be empty.
    pub password: String,
    /// A host name in lower case, or an IPv4 address.
    pub host: String,
    /// The port, or else the engine's usual one.
    pub port: u16,
    /// The path without its slash; may be empty.
    pub database: String,
    /// The query, with its names in lower case.
    pub options: Map,
}

fn invalid(why: &str) -> ApiError {
    ApiError::invalid("the source", why)
}

fn decoded(text: &str) -> Result<String, ApiError> {
    match percent_decode(text) {
        Some(plain) if !plain.contains(char::is_control) => Ok(plain),
        Some(_) => Err(invalid("has a control character")),
        None => Err(invalid("has a % that begins no escape; write a % in a password as %25")),
    }
}

fn kind_of(scheme: &str) -> Option<Kind> {
    match scheme.split('+').next()? {
        "postgres" | "postgresql" | "postgis" => Some(Kind::Postgres),
        "mysql" | "mysql2" | "mariadb" | "trilogy" => Some(Kind::Mysql),
        "redis" | "rediss" => Some(Kind::Redis),
        _ => None,
    }
}

impl DatabaseUrl {
    /// Parse `SCHEME://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE`, of which only the scheme and the host are required.
    ///
    /// # Errors
    /// If the text is no such URL. The message does not quote it.
    pub fn parse(text: &str) -> Result<DatabaseUrl, ApiError> {
        if text.len() > BYTES_MAX {
            return Err(invalid(&format!("is longer than {BYTES_MAX} bytes")));
        }
        let unknown = || invalid("must begin with postgres://, mysql://, redis:// or rediss://");
        let (scheme, rest) = text.trim().split_once("://").ok_or_else(unknown)?;
        let is_plain = scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+_".contains(&byte));
        let (Some(kind), true) = (kind_of(scheme), is_plain) else { return Err(unknown()) };
        // People paste passwords without escaping them.
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        if server.starts_with('[') {
            return Err(invalid("has an IPv6 address, and jobs have only IPv4"));
        }
        let (host, port) = match server.split_once(':') {
            Some((host, port)) => {
                (host, port.parse().map_err(|_| invalid("must have one host, and a number as its port"))?)
            }
            None => (server, kind.engine().ports[0]),
        };
        let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
        if !is_name || host.is_empty() || host.starts_with('-') {
            return Err(invalid("must have a host name or an IPv4 address"));
        }
        let mut options = Map::new();
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            options.insert(decoded(name)?.to_ascii_lowercase(), decoded(value)?);
        }
        Ok(DatabaseUrl {
            kind,
            scheme: scheme.to_owned(),
            user: options.remove("user").map_or_else(|| decoded(user), Ok)?,
            password: options.remove("password").map_or_else(|| decoded(password), Ok)?,
            host: host.to_ascii_lowercase(),
            port,
            database: decoded(database)?,
            options,
        })
    }

    /// The host and the port, with the database unless this is Redis, all of whose databases are moved together.
    #[must_use]
    pub fn address(&self) -> String {
        match self.kind {
            Kind::Redis => format!("{}:{}", self.host, self.port),
            Kind::Postgres | Kind::Mysql => format!("{}:{}/{}", self.host, self.port, self.database),
        }
    }

    /// Whether `other` has the same password at another address, as a pool or a replica of this server would.
    #[must_use]
    pub fn resembles(&self, other: &DatabaseUrl) -> bool {
        let is_elsewhere = (&self.host, self.port) != (&other.host, other.port);
        is_elsewhere && self.kind == other.kind && !self.password.is_empty() && self.password == other.password
    }
}

/// The URLs in `env` that reach one of the `servers` at a second address, such as its pool, with the names of their variables.
///
/// A URL that could as well belong to another database of the app is none of them.
#[must_use]
pub fn second_addresses(env: &Map, servers: &[DatabaseUrl]) -> Vec<(String, DatabaseUrl)> {
    let is_server = |url: &DatabaseUrl| servers.iter().any(|server| server.address() == url.address());
    let urls = env.iter().filter_map(|(name, value)| Some((name.clone(), DatabaseUrl::parse(value).ok()?)));
    let (mut marked, others): (Vec<_>, Vec<_>) = urls
        .filter(|(_, url)| !is_server(url))
        .partition(|(name, _)| WORDS_OF_SECOND_ADDRESS.iter().any(|word| name.contains(word)));
    marked.retain(|(_, url)| {
        let mut owners = Vec::from_iter(servers.iter().chain(others.iter().map(|(_, other)| other)));
        owners.retain(|owner| owner.resembles(url) && (url.kind == Kind::Redis || owner.database == url.database));
        if owners.iter().any(|owner| owner.host == url.host) {
            owners.retain(|owner| owner.host == url.host);
        }
        !owners.is_empty() && owners.into_iter().all(is_server)
    });
    marked
}

/// An app's variables `env` after a move into the resource with the variables `resource`. Those are set, and every other URL with one
/// of the `replaced` addresses leads to the resource too.
///
/// A replaced URL keeps its scheme, which may choose the app's driver, the number of its Redis database, and the options for the
/// app's sessions.
#[must_use]
pub fn with_resource(env: &Map, resource: &Map, replaced: &[String]) -> Map {
    let mut after = env.clone();
    after.extend(resource.clone());
    let main = resource.iter().filter(|(name, _)| name.ends_with("_URL")).min_by_key(|(name, _)| name.len());
    let Some((_, rest)) = main.and_then(|(_, url)| url.split_once("://")) else { return after };
    for (name, value) in env {
        let Ok(old) = DatabaseUrl::parse(value) else { continue };
        let is_other_service = resource.contains_key(name) && main.is_some_and(|(main, _)| main != name);
        if is_other_service || !replaced.contains(&old.address()) {
            continue;
        }
        let url = match old.kind {
            Kind::Redis if matches!(old.database.as_str(), "" | "0") => format!("redis://{rest}"),
            Kind::Redis => format!("redis://{rest}/{}", old.database),
            Kind::Postgres | Kind::Mysql => format!("{}://{rest}", old.scheme),
        };
        let options = session_options(value);
        let separator = if url.contains('?') { "&" } else { "?" };
        after.insert(name.clone(), if options.is_empty() { url } else { url + separator + &options });
    }
    after
}

/// Give the variables that lead to the source of a move the values of its resource, and return their names. None is added.
pub fn redirect(env: &mut Map, resource: &Resource) -> Vec<String> {
    let is_old = |value: &String| DatabaseUrl::parse(value).map(|url| resource.replaces.contains(&url.address())).ok();
    if !env.values().any(|value| is_old(value) == Some(true)) {
        return Vec::new();
    }
    let mut after = with_resource(env, &resource.env, &resource.replaces);
    let mut names = Vec::new();
    for (name, value) in env.iter_mut().filter(|(_, value)| is_old(value) != Some(false)) {
        if let Some(new) = after.remove(name).filter(|new| new != value) {
            *value = new;
            names.push(name.clone());
        }
    }
    names
}

/// Whether one of these variables leads to a resource's database.
#[must_use]
pub fn leads_to(env: &Map, resource: &Resource) -> bool {
    let address = |value: &String| Some(DatabaseUrl::parse(value).ok()?.address());
    let own = Vec::from_iter(resource.env.values().filter_map(address));
    env.values().filter_map(address).any(|address| own.contains(&address))
}

/// Whether an app with these variables has switched to a resource that was moved in, and has not returned to its source.
/// The user returns by setting one of the resource's variables, while the others still lead to the copy.
#[must_use]
pub fn stays_moved(env: &Map, resource: &Resource) -> bool {
    let is_old = |value: &String| DatabaseUrl::parse(value).is_ok_and(|url| resource.replaces.contains(&url.address()));
    let has_returned = resource.env.keys().filter_map(|name| env.get(name)).any(is_old);
    !resource.replaces.is_empty() && leads_to(env, resource) && !has_returned
}

/// The variables that log in to a moved SQL database as neither the user of the variable `main` nor that of the `source`.
#[must_use]
pub fn other_logins(env: &Map, main: &str, source: Option<&DatabaseUrl>) -> Vec<String> {
    let own = env.get(main).and_then(|url| DatabaseUrl::parse(url).ok());
    let moved = Vec::from_iter(own.iter().chain(source).filter(|url| url.kind != Kind::Redis));
    let is_other = |url: DatabaseUrl| {
        moved.iter().any(|one| one.address() == url.address()) && moved.iter().all(|one| one.user != url.user)
    };
    env.iter()
        .filter(|(_, value)| DatabaseUrl::parse(value).is_ok_and(is_other))
        .map(|(name, _)| name.clone())
        .collect()
}

/// Whether a variable seems to lead to the database of `server`. One machine often has several servers, so another port or the name
/// of another engine tells them apart.
#[must_use]
pub fn names_server(name: &str, value: &str, server: &DatabaseUrl) -> bool {
    if let Ok(url) = DatabaseUrl::parse(value) {
        return url.address() == server.address();
    }
    let others: &[&str] = match server.kind {
        Kind::Postgres => &["MYSQL", "MARIADB", "REDIS"],
        Kind::Mysql => &["PG", "POSTGRES", "REDIS"],
        Kind::Redis => &["PG", "POSTGRES", "MYSQL", "MARIADB", "DATABASE", "DB_"],
    };
    if others.iter().any(|start| name.starts_with(start)) {
        return false;
    }
    let mut words = value.split(|character: char| !character.is_ascii_alphanumeric() && !"-._:".contains(character));
    words.any(|word| {
        let (host, port) = word.split_once(':').unwrap_or((word, ""));
        server.host.eq_ignore_ascii_case(host) && port.parse().ok().is_none_or(|port: u16| port == server.port)
    })
}

/// The part of a URL's query that holds for any server, as it was written: drivers differ in the case and the escapes that they accept.
fn session_options(url: &str) -> String {
    let after_login = url.trim().rsplit('@').next().unwrap_or_default();
    let is_kept = |pair: &&str| {
        let Some(Ok(name)) = pair.split_once('=').map(|(name, _)| decoded(name)) else { return false };
        let name = name.to_ascii_lowercase();
        // Some providers route by an endpoint in `options`, which no other server accepts.
        let is_route = name == "options"
            && ["endpoint", "project", "cluster"].iter().any(|word| {
                let value = pair.split_once('=').and_then(|(_, value)| percent_decode(value)).unwrap_or_default();
                value.split(' ').any(|option| option.trim_start_matches('-').starts_with(&format!("{word}=")))
            });
        !is_route && *pair != "schema=public" && !WORDS_OF_SERVER.iter().any(|word| name.contains(word))
    };
    let query = after_login.split_once('?').unwrap_or_default().1;
    Vec::from_iter(query.split('&').filter(is_kept)).join("&")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> Map {
        Map::from_iter(pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())))
    }

    #[test]
    fn urls_are_read_as_providers_print_them() {
        for (text, user, password, address) in [
            ("postgres://u:p%40ss@DB.example:6543/shop?sslmode=require", "u", "p@ss", "db.example:6543/shop"),
            ("postgresql+psycopg://u:a/b?c@d@10.0.0.5/shop", "u", "a/b?c@d", "10.0.0.5:5432/shop"),
            ("postgresql://db/shop?user=u&password=p", "u", "p", "db:5432/shop"),
            ("mysql2://u:p@db/shop?reconnect=true", "u", "p", "db:3306/shop"),
            ("rediss://:p@cache:6380/2", "", "p", "cache:6380"),
        ] {
            let url = DatabaseUrl::parse(text).unwrap();
            assert_eq!((url.user.as_str(), url.password.as_str(), url.address().as_str()), (user, password, address));
        }
    }

    #[test]
    fn refusal_names_the_cause_and_not_the_password() {
        for (text, cause) in [
            ("https://u:s3cret@db/shop", "must begin with"),
            ("postgres://u:s3cret@[::1]/shop", "IPv6"),
            ("postgres://u:s3cret@a:1,b:2/shop", "one host"),
            ("postgres://u:s3cret@%2Fvar%2Frun/shop", "host name"),
            ("postgres://u:s3cret%@db/shop", "%25"),
            ("mysql://u:s3cret%0A@db/shop", "control character"),
        ] {
            let message = DatabaseUrl::parse(text).err().unwrap().message;
            assert!(message.contains(cause) && !message.contains("s3cret"), "{text}: {message}");
        }
    }

    #[test]
    fn fuzz_urls_never_give_a_part_that_could_be_an_option_or_a_line() {
        let whole = b"postgres://u:p%40ss@db.example:6543/shop?sslmode=require&user=x";
        let (mut rng, mut accepted) = (stdx::Rng::new(67), 0);
        for _ in 0..20_000 {
            let mut changed = whole.to_vec();
            (0..3).for_each(|_| changed[rng.index(whole.len())] = b"%0A-/:@?&=\n["[rng.index(12)]);
            let Ok(url) = DatabaseUrl::parse(&String::from_utf8_lossy(&changed)) else { continue };
            let parts = [&url.user, &url.password, &url.database].into_iter().chain(url.options.values());
            assert!(parts.into_iter().all(|part| !part.contains('\n')) && !url.host.starts_with(['-', '/']));
            accepted += 1;
        }
        assert!(accepted > 1_000, "{accepted}");
    }

    #[test]
    fn every_url_of_the_source_follows_the_move_and_no_other() {
        let resource = map(&[("DATABASE_URL", "postgresql://u2:b@new:5432/app"), ("DATABASE_POOL_URL", "pool")]);
        let other = ("REPORTS_URL", "postgres://u:a@old/reports");
        let before = map(&[
            ("DATABASE_URL", "postgres://u:a@old:5432/shop?sslmode=require"),
            ("DATABASE_POOL_URL", "postgres://u:a@old/shop"),
            ("ROSE_URL", "postgresql+asyncpg://v:c@old/shop?schema=a"),
            other,
        ]);
        let after = map(&[
            ("DATABASE_URL", "postgres://u2:b@new:5432/app"),
            ("DATABASE_POOL_URL", "pool"),
            ("ROSE_URL", "postgresql+asyncpg://u2:b@new:5432/app?schema=a"),
            other,
        ]);
        assert_eq!(with_resource(&before, &resource, &["old:5432/shop".to_owned()]), after);
    }

    #[test]
    fn url_keeps_the_options_of_its_sessions_and_not_those_of_the_old_server() {
        let resource = map(&[("DATABASE_URL", "postgres://u2:b@new:5432/app")]);
        for (query, kept) in [
            ("sslmode=require&options=-csearch_path%3Dshop&password=a", "?options=-csearch_path%3Dshop"),
            ("connection_limit=5&ApplicationName=web&useSSL=true", "?connection_limit=5&ApplicationName=web"),
            ("options=endpoint%3Dep-1&channel_binding=require&%70assword=a&schema=public", ""),
        ] {
            let before = map(&[("DATABASE_URL", &format!("postgres://u:a?b=c@old/shop?{query}"))]);
            let after = with_resource(&before, &resource, &["old:5432/shop".to_owned()]);
            assert_eq!(after["DATABASE_URL"], format!("postgres://u2:b@new:5432/app{kept}"));
        }
    }

    #[test]
    fn pool_belongs_to_the_source_unless_it_could_be_that_of_another_database() {
        let source = [DatabaseUrl::parse("postgres://u:a@old/shop").unwrap()];
        for (name, url, beside, expected) in [
            ("DATABASE_CONNECTION_POOL_URL", "postgres://u:a@old:5433/shop", "", true),
            ("DATABASE_URL_UNPOOLED", "postgres://u.id:a@direct/shop", "", true),
            ("POOL_URL", "postgres://u:a@old:5433/shop", "postgres://u:a@replica/shop", true),
            ("POOL_URL", "postgres://u:a@shard:5433/shop", "postgres://u:a@shard/shop", false),
            ("POOL_URL", "postgres://u:a@pool/shop", "postgres://u:a@shard/shop", false),
            ("POOL_URL", "postgres://u:a@old:5433/reports", "", false),
            ("POOL_URL", "postgres://u:b@old:5433/shop", "", false),
            ("OTHER_URL", "postgres://u:a@old:5433/shop", "", false),
        ] {
            let found = second_addresses(&map(&[(name, url), ("BESIDE_URL", beside)]), &source);
            assert_eq!(found.len(), usize::from(expected), "{name}={url} beside {beside}");
        }
        let env = map(&[("REDIS_TLS_URL", "rediss://:a@old:6380/1"), ("CACHE_URL", "redis://:b@old:6381")]);
        assert_eq!(second_addresses(&env, &[DatabaseUrl::parse("redis://:a@old").unwrap()])[0].0, "REDIS_TLS_URL");
    }

    #[test]
    fn third_user_of_the_source_is_found() {
        let env = map(&[
            ("DATABASE_URL", "postgres://app:a@old/shop"),
            ("MIGRATE_URL", "postgres://owner:a@old/shop"),
            ("OTHER_URL", "postgres://reader:a@old/other"),
            ("REPORT_URL", "postgres://reader:a@old:5432/shop"),
        ]);
        let source = DatabaseUrl::parse(&env["MIGRATE_URL"]).unwrap();
        assert_eq!(other_logins(&env, "DATABASE_URL", Some(&source)), ["REPORT_URL"]);
        assert_eq!(other_logins(&env, "DATABASE_URL", None), ["MIGRATE_URL", "REPORT_URL"]);
    }

    #[test]
    fn variable_of_another_server_on_the_same_machine_does_not_name_the_source() {
        let [postgres, redis] = ["postgres://u@old/shop", "redis://old"].map(|url| DatabaseUrl::parse(url).unwrap());
        for (name, value, expected) in [
            ("PGHOST", "old", [true, false]),
            ("REDIS_HOST", "OLD", [false, true]),
            ("HOST", "old", [true, true]),
            ("HOST", "older", [false, false]),
            ("DSN", "jdbc:postgresql://old:5432/shop", [true, false]),
            ("S3", "http://old:9000", [false, false]),
            ("OTHER", "postgres://u@old/other", [false, false]),
        ] {
            assert_eq!([&postgres, &redis].map(|server| names_server(name, value, server)), expected, "{name}={value}");
        }
    }

    #[test]
    fn redis_url_keeps_its_database() {
        let resource = map(&[("REDIS_URL", "redis://u2:b@new:6379")]);
        let before = map(&[("REDIS_URL", "rediss://:a@old/3"), ("QUEUE", "rediss://:a@old")]);
        let after = map(&[("REDIS_URL", "redis://u2:b@new:6379/3"), ("QUEUE", "redis://u2:b@new:6379")]);
        assert_eq!(with_resource(&before, &resource, &["old:6379".to_owned()]), after);
    }
}

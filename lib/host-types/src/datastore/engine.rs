//! The facts about each database engine that code outside its appliance needs.

use crate::stack::LayerName;

/// One row of the engine table; see [`Kind::engine`](super::Kind::engine).
#[derive(Debug)]
pub struct Engine {
    /// The stack layer with its programs. The layer's name is also the provider's name and the URL scheme.
    pub layer: LayerName,
    /// The CLI command that manages it, for hints.
    pub command: &'static str,
    /// The database's port, followed by that of its connection pool, if any.
    pub ports: &'static [u16],
    /// The default prefix of the variables that apps get: `DATABASE` for `DATABASE_URL`.
    pub variable_prefix: &'static str,
    /// The path of its URLs.
    pub url_path: &'static str,
    /// Its add-on names in `app.json`, without `heroku-` or `dokku-`.
    pub addon_names: &'static [&'static str],
    /// The add-ons that have a variable prefix of their own, with that prefix.
    pub addon_prefixes: &'static [(&'static str, &'static str)],
    /// Whether users cannot give its name to a provider of their own.
    pub reserves_name: bool,
    /// Whether a single member is ready for standbys too. If not, its server restarts when it gets the first or loses the last.
    pub always_replicates: bool,
    /// The memory of a member of the plan `standard`, in megabytes.
    pub standard_megabytes: u64,
    /// Whether it archives a continuous log. Without one, it can be restored only to the time of a backup.
    pub has_log: bool,
    /// Its settings beyond memory and backups. `None` if they need rules of their own in the controller.
    pub settings: Option<&'static [EngineSetting]>,
    /// Whether apps also get libpq's variables, such as `PGHOST`.
    pub has_libpq_variables: bool,
    /// Whether its data and programs belong to one major version, so that several versions may be installed.
    pub has_major_versions: bool,
}

/// A setting that a member applies without a restart.
#[derive(Clone, Copy, Debug)]
pub struct EngineSetting {
    /// The name, with underscores between words.
    pub name: &'static str,
    /// The values that it accepts.
    pub values: SettingValues,
}

/// The values that a setting accepts. None is stored with a quote, a backslash or white space.
#[derive(Clone, Copy, Debug)]
pub enum SettingValues {
    /// On or off, stored as `on` or `off`.
    Switch,
    /// A whole number within these bounds.
    Count(u64, u64),
    /// A duration within these bounds, stored in seconds.
    Seconds(u64, u64),
    /// A size within these bounds, stored in bytes.
    Bytes(u64, u64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Any of these words, separated by commas, or `none`.
    AnyOf(&'static [&'static str]),
    /// Any of these letters.
    Letters(&'static str),
    /// The name of a time zone, or an offset such as `+02:00`.
    TimeZone,
}

const fn setting(name: &'static str, values: SettingValues) -> EngineSetting {
    EngineSetting { name, values }
}

pub(super) const POSTGRES: Engine = Engine {
    layer: LayerName::Postgres,
    command: "pg",
    ports: &[5432, 6432],
    variable_prefix: "DATABASE",
    url_path: "/app",
    addon_names: &["postgres", "postgresql"],
    addon_prefixes: &[],
    reserves_name: true,
    always_replicates: true,
    standard_megabytes: 1_024,
    has_log: true,
    settings: None,
    has_libpq_variables: true,
    has_major_versions: true,
};

const EVICTION_POLICIES: &[&str] = &[
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

pub(super) const REDIS: Engine = Engine {
    layer: LayerName::Redis,
    command: "redis",
    ports: &[6379],
    variable_prefix: "REDIS",
    url_path: "",
    addon_names: &["redis", "key-value-store", "rediscloud"],
    addon_prefixes: &[("rediscloud", "REDISCLOUD")],
    reserves_name: true,
    always_replicates: false,
    standard_megabytes: 512,
    has_log: false,
    settings: Some(&[
        setting("maxmemory_policy", SettingValues::OneOf(EVICTION_POLICIES)),
        setting("notify_keyspace_events", SettingValues::Letters("KEAg$lshztdxemn")),
        setting("timeout", SettingValues::Seconds(0, 31_536_000)),
    ]),
    has_libpq_variables: false,
    has_major_versions: false,
};

const SQL_MODES: &[&str] = &[
    "ALLOW_INVALID_DATES",
    "ANSI",
    "ANSI_QUOTES",
    "ERROR_FOR_DIVISION_BY_ZERO",
    "IGNORE_SPACE",
    "NO_AUTO_CREATE_USER",
    "NO_AUTO_VALUE_ON_ZERO",
    "NO_BACKSLASH_ESCAPES",
    "NO_ENGINE_SUBSTITUTION",
    "NO_UNSIGNED_SUBTRACTION",
    "NO_ZERO_DATE",
    "NO_ZERO_IN_DATE",
    "ONLY_FULL_GROUP_BY",
    "PIPES_AS_CONCAT",
    "REAL_AS_FLOAT",
    "STRICT_ALL_TABLES",
    "STRICT_TRANS_TABLES",
    "TRADITIONAL",
];

const ISOLATION_LEVELS: &[&str] = &["READ-UNCOMMITTED", "READ-COMMITTED", "REPEATABLE-READ", "SERIALIZABLE"];

/// The default collations of MariaDB since 11.5, of MySQL 8, and of their earlier versions.
const COLLATIONS: &[&str] = &["utf8mb4_uca1400_ai_ci", "utf8mb4_0900_ai_ci", "utf8mb4_general_ci"];

pub(super) const MYSQL: Engine = Engine {
    layer: LayerName::Mysql,
    command: "mysql",
    ports: &[3306],
    variable_prefix: "MYSQL",
    url_path: "/app",
    addon_names: &["mysql", "mariadb", "jawsdb", "jawsdb-maria", "cleardb"],
    addon_prefixes: &[("jawsdb", "JAWSDB"), ("jawsdb-maria", "JAWSDB_MARIA"), ("cleardb", "CLEARDB_DATABASE")],
    reserves_name: false,
    always_replicates: false,
    standard_megabytes: 512,
    has_log: false,
    settings: Some(&[
        setting("max_connections", SettingValues::Count(1, 1_500)),
        setting("max_allowed_packet", SettingValues::Bytes(1 << 20, 1 << 30)),
        setting("max_statement_time", SettingValues::Seconds(0, 86_400)),
        setting("wait_timeout", SettingValues::Seconds(1, 31_536_000)),
        setting("innodb_lock_wait_timeout", SettingValues::Seconds(1, 86_400)),
        setting("sql_mode", SettingValues::AnyOf(SQL_MODES)),
        setting("transaction_isolation", SettingValues::OneOf(ISOLATION_LEVELS)),
        setting("default_collation_for_utf8mb4", SettingValues::OneOf(COLLATIONS)),
        setting("time_zone", SettingValues::TimeZone),
        setting("innodb_snapshot_isolation", SettingValues::Switch),
        setting("event_scheduler", SettingValues::Switch),
        setting("require_tls", SettingValues::Switch),
    ]),
    has_libpq_variables: false,
    has_major_versions: false,
};

//! Datastores: databases that the platform runs for apps. The controller writes the desired state ([`Datastore`]);
//! members write their agreed roles ([`ClusterState`]) and their own status ([`Report`]).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::app::Map;
use crate::stack::LayerName;
use crate::{AppId, AppName, HostId, ServiceName};

mod engine;
mod lsn;
mod postgres;
mod state;

pub use engine::{Engine, EngineSetting, SettingValues};
pub use lsn::{Lsn, ParseLsnError};
pub use postgres::{Login, LoginAccess, PostgresSpec};
pub use state::{Cause, ClusterState, Member, MemberId, Phase, Position, Report, Status, View};

/// The metadata key of an app that is a datastore; its value is the [`Kind`].
pub const META_DATASTORE: &str = "slipway-datastore";

/// The database engine of a datastore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// PostgreSQL.
    Postgres,
    /// Redis.
    Redis,
    /// MariaDB, for MySQL clients.
    Mysql,
}

impl Kind {
    /// All engines.
    pub const ALL: [Kind; 3] = [Kind::Postgres, Kind::Redis, Kind::Mysql];

    /// Its row of the engine table.
    #[must_use]
    pub const fn engine(self) -> &'static Engine {
        match self {
            Kind::Postgres => &engine::POSTGRES,
            Kind::Redis => &engine::REDIS,
            Kind::Mysql => &engine::MYSQL,
        }
    }

    /// The stack layer that contains the engine's programs.
    #[must_use]
    pub const fn layer(self) -> LayerName {
        self.engine().layer
    }

    /// The name of its provider, and the scheme of its URLs.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.layer().as_str()
    }

    /// Look up an engine by name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.as_str() == text)
    }
}

/// The desired state of a datastore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Datastore {
    /// The app that it runs as. Its resource has the same id.
    pub app: AppId,
    /// The name of that app, and of its service.
    pub name: AppName,
    /// The database engine.
    pub kind: Kind,
    /// The desired number of members. A single member is a singleton, whose commits wait for no replica.
    pub members: u8,
    /// The current member slots, by number. Slot 2 is the process type `m2`.
    pub seats: BTreeMap<u8, MemberSlot>,
    /// The replication topology of asynchronous replicas.
    pub topology: Topology,
    /// Whether failover is disabled: the primary and the synchronous replica keep their roles despite failures.
    pub frozen: bool,
    /// The source of the initial data.
    pub source: Source,
    /// The datastore whose backups this one may read until it has been restored from them.
    pub parent: Option<AppId>,
    /// The latest operator request.
    pub request: Option<Request>,
    /// The numbers of the valid logins. Apps receive the highest.
    pub logins: BTreeSet<u32>,
    /// A prefix for the names of its config variables, in place of the default.
    pub alias: Option<String>,
    /// Database settings that override the defaults.
    pub settings: Map,
    /// Extensions that the appliance installs.
    pub extensions: BTreeSet<String>,
    /// Backup retention, in days.
    pub keep_days: u16,
    /// The latest target time of a pending restore, in Unix milliseconds.
    pub mark_ms: u64,
    /// The version, locale, connection limit and further logins of PostgreSQL.
    #[serde(default, skip_serializing_if = "PostgresSpec::is_default")]
    pub postgres: PostgresSpec,
}

impl Datastore {
    /// An empty singleton with default settings and no member slots.
    #[must_use]
    pub fn new(app: AppId, name: AppName, kind: Kind) -> Datastore {
        Datastore {
            app,
            name,
            kind,
            members: 1,
            seats: BTreeMap::new(),
            topology: Topology::Star,
            frozen: false,
            source: Source::Empty,
            parent: None,
            request: None,
            logins: [1].into(),
            alias: None,
            settings: Map::new(),
            extensions: BTreeSet::new(),
            keep_days: 7,
            mark_ms: 0,
            postgres: PostgresSpec::default(),
        }
    }

    /// Its services, in the order of [`Engine::ports`].
    #[must_use]
    pub fn services(&self) -> Vec<(ServiceName, u16)> {
        let named = ["", "-pool"].iter().zip(self.kind.engine().ports);
        named.filter_map(|(end, port)| Some((format!("{}{end}", self.name).parse().ok()?, *port))).collect()
    }
}

/// A member slot: a volume on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Seat")]
pub struct MemberSlot {
    /// The host.
    pub host: HostId,
    /// Whether the slot is being removed, which happens once the primary has released it. This cannot be undone.
    pub leaving: bool,
}

/// The upstream of asynchronous replicas. They never follow the primary while there is a synchronous replica, because a
/// replica that is ahead of it would have to be rewound after a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Topology {
    /// All follow the synchronous replica.
    Star,
    /// Each follows the previous replica.
    Chain,
}

/// The source of an epoch's initial data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    /// No data.
    Empty,
    /// The primary's current data.
    Copy,
    /// The primary's data, upgraded to the newest installed major version.
    Upgrade,
    /// The datastore's own backups, up to a time in Unix milliseconds, or to the latest point if null.
    Backup(Option<u64>),
    /// Like `backup`, from the backups of another datastore.
    Fork(Option<u64>),
}

/// An operator's request to a datastore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Request {
    /// An increasing request number. The state's `answered` field has that of the last finished request.
    pub serial: u64,
    /// The requested action.
    pub action: Action,
}

/// An action that an operator can request from the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Switch over to the member in this slot.
    Switchover(u8),
    /// Begin a new epoch.
    Renew(Source),
}

/// The location of an archive in S3 or an S3-compatible store.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a secret")]
pub struct BucketUrl<'a> {
    /// Whether it is `https`.
    pub tls: bool,
    /// The id of the access key.
    pub user: &'a str,
    /// The secret access key.
    pub secret: &'a str,
    /// The host, with or without a port.
    pub host: &'a str,
    /// The bucket.
    pub bucket: &'a str,
    /// A key prefix in the bucket; may be empty.
    pub folder: &'a str,
    /// The region.
    pub region: &'a str,
}

impl<'a> BucketUrl<'a> {
    /// The error message that describes the URL format.
    pub const FORM: &'static str = "must be https://KEY:SECRET@HOST/BUCKET[/FOLDER][?region=REGION]";

    /// Parse a URL; `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<BucketUrl<'a>> {
        let (scheme, rest) = text.split_once("://").filter(|(scheme, _)| ["http", "https"].contains(scheme))?;
        let (login, rest) = rest.rsplit_once('@')?;
        let (user, secret) = login.split_once(':')?;
        let (rest, region) = rest.split_once("?region=").unwrap_or((rest, "us-east-1"));
        let (host, path) = rest.trim_end_matches('/').split_once('/')?;
        let (bucket, folder) = path.split_once('/').unwrap_or((path, ""));
        let is_word = |word: &str| {
            !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        };
        let is_plain = host.split(':').chain(path.split('/')).chain([region]).all(is_word)
            && login.bytes().all(|byte| byte.is_ascii_graphic());
        (is_plain && text.len() <= 1_024).then_some(BucketUrl {
            tls: scheme == "https",
            user,
            secret,
            host,
            bucket,
            folder,
            region,
        })
    }
}

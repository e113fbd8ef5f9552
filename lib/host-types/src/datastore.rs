//! Datastores: databases that the platform runs for apps. The controller writes the desired state ([`Datastore`]);
//! members write their agreed roles ([`ClusterState`]) and their own status ([`Report`]).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Map;
use crate::stack::LayerName;
use crate::{AppId, AppName, HostId, ServiceName};

mod bucket_url;
mod engine;
mod findings;
mod lsn;
mod postgres;
mod state;

pub use bucket_url::BucketUrl;
pub use engine::{Engine, EngineSetting, SettingValues};
pub use findings::{Activity, Findings, IntegerKey, LongSession, PoolState, Wraparound};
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
    /// The time at which a move from another server had copied all data, in Unix milliseconds. Earlier backups have only a part of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_in_ms: Option<u64>,
    /// The history that its backups belong to: 0 for an original, and a unique number for a copy that was restored from a
    /// cluster's backup.
    #[serde(default)]
    pub history: u64,
    /// The history that it was forked or restored from, if one was named.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// The version, locale, connection limit and further logins of PostgreSQL.
    #[serde(default, skip_serializing_if = "PostgresSpec::is_default")]
    pub postgres: PostgresSpec,
    /// Seconds for which the primary may be silent before it is deposed: the host timeout of the datastore or else of the
    /// cluster, which the controller copies here. Default: until the primary's lease expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_timeout_s: Option<u32>,
    /// Whether it belongs to a preview. It then has no archive.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub temporary: bool,
    /// Whether its members are stopped, because its preview sleeps.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub asleep: bool,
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
            moved_in_ms: None,
            history: 0,
            origin: None,
            postgres: PostgresSpec::default(),
            host_timeout_s: None,
            temporary: false,
            asleep: false,
        }
    }

    /// Whether its members replicate, and so move to other hosts by themselves.
    #[must_use]
    pub fn replicates(&self) -> bool {
        self.kind.engine().always_replicates || self.members > 1 || self.seats.len() > 1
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

/// A history in an archive, as the source of a fork or a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DatastoreOrigin")]
pub struct Origin {
    /// The history's id, or one of its epochs. 0 is the original.
    pub history: u64,
    /// Whether it was chosen among the histories. If not, the restore stops when a copy of it has newer data.
    pub chosen: bool,
}

/// An operator's request to a datastore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Request {
    /// An increasing request number. The state's `answered` field has that of the last finished request.
    pub serial: u64,
    /// The requested action.
    pub action: Action,
    /// Whether a restore first stops all writes and backs the data up. An engine with a log needs no such backup.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub backs_up: bool,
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

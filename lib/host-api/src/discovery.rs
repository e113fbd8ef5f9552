//! Service discovery: services, their instances, and the progress of the routers that observe them.

pub use host_types::traffic::Share;
use host_types::{AppId, JobId, ReleaseId, ServiceName};
use serde::{Deserialize, Serialize};

use rpc::endpoint::{Endpoint, Lines};
use store_client::table::{SmallTable, Table};

/// Instances, by service and job id, each under its host's lease.
pub const INSTANCES: Table<Instance> = Table::new("discovery/instances/");
/// The progress of each observer, by its job id, under its own lease.
pub const OBSERVERS: SmallTable<Observer> = SmallTable::new("discovery/observers/");

/// The interval between a series of reports by one of so many observers, and between a host's reads of them. Each report reaches every
/// host, so the interval grows with their number, and the reports of all stay at fifty a second.
#[must_use]
pub fn observer_interval(observers: usize) -> std::time::Duration {
    std::time::Duration::from_millis(20 * observers.saturating_sub(2).clamp(1, 100) as u64)
}
/// The split of new requests between a service's releases, by service name. Without a row, all instances are treated
/// equally.
pub const SHARES: Table<Share> = Table::new("discovery/shares/");

/// A registered address of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The service.
    pub service: ServiceName,
    /// Its job; also the instance's id.
    pub job: JobId,
    /// The app, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// The release, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// `IP:PORT`.
    pub address: String,
    /// Whether it takes new requests.
    pub state: InstanceState,
    /// For a draining instance, the timeout for in-flight requests, in milliseconds from when this was written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_ms: Option<u64>,
    /// Arbitrary metadata, for queries.
    #[serde(default)]
    pub meta: std::collections::BTreeMap<String, String>,
}

impl Instance {
    /// An instance that accepts requests at `address`, with no app, release or metadata.
    #[must_use]
    pub fn up(service: ServiceName, job: JobId, address: String) -> Instance {
        let (state, meta) = (InstanceState::Up, std::collections::BTreeMap::new());
        Instance { service, job, app: None, release: None, address, state, drain_ms: None, meta }
    }
}

/// The services that should have instances, by app id and release id. It lets readers without access to formations
/// distinguish a starting service from one that is scaled to zero.
pub const WANTED: Table<std::collections::BTreeSet<ServiceName>> = Table::new("discovery/wanted/");

/// The wanted services of which no job can start, by name. Requests for them do not wait.
pub const BLOCKED: Table<()> = Table::new("discovery/blocked/");

/// Whether an instance takes new requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstanceState {
    /// Accepts new requests.
    Up,
    /// Finishes its in-flight requests, and is then stopped.
    Draining,
}

/// The progress of an observer, such as a router.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observer {
    /// The observer has applied every change up to this revision.
    pub seen: u64,
    /// Has no request in flight to any instance that was draining or gone at or before this revision.
    pub drained: u64,
    /// The lowest port of a TCP route on which a router cannot listen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_port: Option<u16>,
    /// The newest format of store rows that a router reads; 0 for one from before the third.
    #[serde(default)]
    pub store_format: u32,
}

/// The load of services, by service and the observer's job id, under the observer's lease. A row is written after a
/// significant change, at most every two seconds, and immediately when a request starts waiting.
pub const LOADS: Table<Load> = Table::new("discovery/loads/");

/// The load of one service as seen by one observer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// Requests in flight at a time, on average over the last seconds, in thousandths. Web sockets count for as long as they
    /// are open.
    pub in_flight_milli: u64,
    /// Requests in flight when this was written.
    pub open: u64,
    /// Requests that wait since no instance is up: the service is asleep, or starting.
    pub waiting: u64,
    /// Requests dispatched since the observer started.
    pub requests: u64,
    /// The time of the last request, in Unix milliseconds by that host's clock.
    pub last_ms: u64,
}

/// The stored settings of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceRecord {
    /// The explicitly chosen leader. Default: the oldest instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<JobId>,
    /// Arbitrary data stored by the service's users.
    pub data: serde_json::Value,
}

/// Service records, by name.
pub const SERVICES: Table<ServiceRecord> = Table::new("discovery/services/");

/// All services that have an instance.
pub const LIST: Endpoint<(), Vec<ServiceSummary>> = Endpoint::get("/services");
/// One service; queries `meta.NAME=VALUE` choose among its instances.
pub const SERVICE: Endpoint<(), ServiceStatus> = Endpoint::get("/services/:service");
/// Update a service's record.
pub const SERVICE_SET: Endpoint<ServiceUpdate, ServiceStatus> = Endpoint::put("/services/:service");
/// Stream a service's instances and then every change, or only the changes since the revision `after`. Accepts the
/// queries of [`SERVICE`].
pub const WATCH: Endpoint<(), Lines<InstanceChange>> = Endpoint::get("/services/:service/events");
/// Register an external instance for a TTL. Repeat the call before the TTL expires.
pub const ANNOUNCE: Endpoint<Announcement, Announced> = Endpoint::put("/services/:service/instances/:id");
/// Deregister an external instance.
pub const WITHDRAW: Endpoint<(), ()> = Endpoint::delete("/services/:service/instances/:id");

/// A service in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSummary {
    /// The name.
    pub name: ServiceName,
    /// Instances that take new requests.
    pub up: usize,
    /// The number of draining instances.
    pub draining: usize,
    /// The leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<JobId>,
}

/// A service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceStatus {
    /// The name.
    pub name: ServiceName,
    /// The leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<JobId>,
    /// Its instances.
    pub instances: Vec<Instance>,
    /// Arbitrary data stored by the service's users.
    #[serde(default)]
    pub data: serde_json::Value,
    /// Changes when the data or the chosen leader does; 0 if the service has no record.
    #[serde(default)]
    pub index: u64,
    /// The revision of the instance list. A watch can resume `after` it.
    pub revision: u64,
}

/// An update to a service's record. Absent fields are unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceUpdate {
    /// Apply the update only if the record has this index; 0 requires that no record exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<u64>,
    /// The data to store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<serde_json::Value>,
    /// The instance to make leader. An empty string reverts to the oldest instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
}

/// An instance that the platform does not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// `IP:PORT`.
    pub address: String,
    /// Arbitrary metadata, for queries.
    pub meta: std::collections::BTreeMap<String, String>,
    /// The registration's TTL, in seconds. Default: 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
}

/// An accepted registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announced {
    /// The revision at which it was written.
    pub revision: u64,
    /// The TTL, in seconds.
    pub ttl_s: u64,
}

/// A change to a service's instances.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum InstanceChange {
    /// The complete list.
    All {
        /// The instances.
        instances: Vec<Instance>,
        /// The revision of the list.
        revision: u64,
    },
    /// An instance was added or changed.
    Up {
        /// Its current state.
        instance: Box<Instance>,
        /// The revision of the change.
        revision: u64,
    },
    /// An instance was removed.
    Gone {
        /// The instance's id.
        id: JobId,
        /// The revision of the change.
        revision: u64,
    },
}

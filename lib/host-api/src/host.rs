//! The host API: jobs, logs, terminals, stack layers and volumes.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use host_types::host::Host;
use host_types::job::{FileMount, JobSpec, JobStatus, LayerForm};
use host_types::network::Probe;
use host_types::stack::{Layer, LayerUpdates};
use host_types::{ApiError, AppId, Digest, HostId, JobId, SnapshotName, VolumeName};
use rpc::endpoint::{Endpoint, Lines, Raw, Upgrade};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::logs::LogMessage;

/// Get the host's status and capacity.
pub const STATUS: Endpoint<(), HostStatus> = Endpoint::get("/host/status");
/// Every job on the host; query `all` adds those that ended and are still known.
pub const JOBS: Endpoint<(), Vec<HostJob>> = Endpoint::get("/host/jobs");
/// One job, by its id, its UUID, or the first characters of that.
pub const JOB: Endpoint<(), HostJob> = Endpoint::get("/host/jobs/:job");
/// Send a signal to a job.
pub const SIGNAL: Endpoint<Signal, ()> = Endpoint::post("/host/jobs/:job/signal");
/// The databases and uploads that a job has written outside its volumes.
pub const STRAY_DATA: Endpoint<(), Vec<host_types::cell::StrayData>> = Endpoint::get("/host/jobs/:job/stray-data");
/// Send a running job its service's first request, or `GET /`, and get the answer. Redirects are not followed.
pub const JOB_ANSWER: Endpoint<(), host_types::readiness::Answer> = Endpoint::post("/host/jobs/:job/request");
/// Freeze a job's processes and stop routing requests to it. Responds once the job is frozen.
pub const PAUSE: Endpoint<(), HostJob> = Endpoint::post("/host/jobs/:job/pause");
/// Resume a paused job.
pub const RESUME: Endpoint<(), HostJob> = Endpoint::post("/host/jobs/:job/resume");
/// Attach to a job that is waiting for a client, or watch a running one: `Upgrade: flynn-attach/0`.
pub const ATTACH: Endpoint<(), Upgrade> = Endpoint::post("/host/jobs/:job/attach");
/// Run another program inside a running job: `Upgrade: flynn-attach/0`.
pub const EXEC: Endpoint<Exec, Upgrade> = Endpoint::post("/host/jobs/:job/exec");
/// A job's log. Queries `follow`, `lines`, `stream_types` = `stdout,stderr,init`.
pub const JOB_LOG: Endpoint<(), Lines<LogMessage>> = Endpoint::get("/host/jobs/:job/log");
/// The logs of all of an app's jobs on this host, by time. Queries as above, and `process_type`, `job_id`.
pub const APP_LOG: Endpoint<(), Lines<LogMessage>> = Endpoint::get("/host/apps/:app/log");
/// Build a stack layer unless it exists. Streams progress, then the layer. Queries: `generation` (default: 0),
/// `distribution` (default: the host's), `replaces`, the digest of a layer whose distribution release it must
/// match, and `app`, against whose limit a new layer of packages counts.
pub const STACK: Endpoint<(), Lines<StackProgress>> = Endpoint::post("/host/stack/:layer");
/// The digests of the stack layers that this host has.
pub const STACK_LIST: Endpoint<(), std::collections::BTreeSet<Digest>> = Endpoint::get("/host/stack");
/// A stack layer that this host or another has, by its digest. This host then has it too.
pub const STACK_LAYER: Endpoint<(), StackLayer> = Endpoint::get("/host/stack/:layer");
/// Download a stack layer as a tar, by its digest or directory name. Hosts copy layers from one another this way.
pub const STACK_FILES: Endpoint<(), Raw> = Endpoint::get("/host/stack/:layer/files");
/// Remove the stack layers of generations before this one, and idle layers of apps' packages, except those of the body.
/// Query: `abandoned`, a later generation that will never be used, whose layers are removed too.
pub const STACK_PRUNE: Endpoint<Vec<Digest>, ()> = Endpoint::post("/host/generations/:generation/prune");
/// Compare those of these stack layers that the host has with its mirrors. Query: `generation`, the current one.
pub const STACK_CHECK: Endpoint<Vec<Digest>, Vec<LayerUpdates>> = Endpoint::post("/host/stack-check");
/// Reboot the machine, if it needs that and is still in the [boot](HostStatus::boot) that the path names. A request
/// with the id of the last one does nothing.
pub const REBOOT: Endpoint<(), ()> = Endpoint::post("/host/reboot/:boot/:request");
/// Fetch and unpack a layer of a slug that jobs here will need soon.
pub const LAYER_FETCH: Endpoint<(), ()> = Endpoint::put("/host/layers/:sha256");
/// Fetch and unpack all layers of a job that will run here soon.
pub const LAYERS_FETCH: Endpoint<JobLayers, ()> = Endpoint::post("/host/layers");
/// Turn the changes of a build step that succeeded into a layer, once. The response is a part with the compressed tar (see
/// [`crate::build`]), then a [`host_types::step::StepLayer`] or an error as JSON. Query: `limit`, the most bytes of files.
pub const STEP_LAYER: Endpoint<(), Raw> = Endpoint::post("/host/jobs/:job/layer");
/// Get the variables and files that configure package clients in build jobs. Query: `distribution`.
pub const BUILD_SETTINGS: Endpoint<(), BuildSettings> = Endpoint::get("/host/build-settings");
/// List the host's volumes. The query `sizes` adds their disk usage, and `app` filters by app id.
pub const VOLUMES: Endpoint<(), Vec<Volume>> = Endpoint::get("/host/volumes");
/// Create a volume, empty or from a snapshot. Streams progress, then the volume.
pub const VOLUME_CREATE: Endpoint<NewVolume, Lines<VolumeProgress>> = Endpoint::put("/host/volumes/:volume");
/// Create a volume, or fill an empty one, with the files of a tar. The volume gets all of them or none.
pub const VOLUME_FILL: Endpoint<Raw, Raw> = Endpoint::put("/host/volumes/:volume/files");
/// Fill a volume that is recorded as blank on this host with a point-in-time copy of the volume in the body. Streams progress, then
/// the volume. It does nothing if the volume has a directory.
pub const VOLUME_FORK: Endpoint<VolumeName, Lines<VolumeProgress>> = Endpoint::post("/host/volumes/:volume/fork");
/// Like [`VOLUME_FORK`], but a job of the volume in the body has made the copy: the directory with the new volume's name in its
/// [`PREPARED_FORKS`] becomes that volume.
pub const VOLUME_SPLIT: Endpoint<VolumeName, ()> = Endpoint::post("/host/volumes/:volume/split");
/// The directory in a volume that has the copies for [`VOLUME_SPLIT`].
pub const PREPARED_FORKS: &str = "forks";
/// Get whether copies of volumes share their blocks with the original.
pub const REFLINKS: Endpoint<(), bool> = Endpoint::get("/host/reflinks");
/// Give a volume that no job uses the name in the body, which must be free. Its snapshots keep the old name.
pub const VOLUME_RENAME: Endpoint<VolumeName, ()> = Endpoint::post("/host/volumes/:volume/rename");
/// Remove a volume that no job uses.
pub const VOLUME_DELETE: Endpoint<(), ()> = Endpoint::delete("/host/volumes/:volume");
/// All snapshots of volumes.
pub const SNAPSHOTS: Endpoint<(), Vec<Snapshot>> = Endpoint::get("/host/snapshots");
/// Take a snapshot of a volume without stopping its jobs. Streams progress, then the snapshot.
pub const SNAPSHOT_CREATE: Endpoint<NewSnapshot, Lines<VolumeProgress>> =
    Endpoint::post("/host/volumes/:volume/snapshots");
/// Remove a snapshot.
pub const SNAPSHOT_DELETE: Endpoint<(), ()> = Endpoint::delete("/host/volumes/:volume/snapshots/:snapshot");
/// Control the source of a move, by app id, move id and attempt: `Upgrade: slipway-move/0`. The caller writes a
/// [`CopyPass`] for each pass and reads [`PassReport`]s, as lines of JSON. The transfer ends with the connection.
pub const MOVE_SEND: Endpoint<(), Upgrade> = Endpoint::post("/host/moves/:app/:move/:attempt/send");
/// Receive the volumes of a move from its source: `Upgrade: slipway-move/0`.
pub const MOVE_RECEIVE: Endpoint<(), Upgrade> = Endpoint::post("/host/moves/:app/:move/:attempt/receive");
/// Put the received volumes in place. The call can be repeated.
pub const MOVE_INSTALL: Endpoint<(), ()> = Endpoint::post("/host/moves/:app/:move/:attempt/install");
/// The token of the `Upgrade` header of [`MOVE_SEND`] and [`MOVE_RECEIVE`].
pub const MOVE: &str = "slipway-move/0";
/// Open a tunnel to an instance of a service on any host: `Upgrade: slipway-bytes/0`. The instance must be registered
/// in discovery at a job's address. Only its own port is reachable; the query `port` states the expected one.
/// The query `job` selects one instance, and turns off the idle timeout.
pub const CONNECT: Endpoint<(), Upgrade> = Endpoint::post("/host/services/:service/connect");
/// The token of the `Upgrade` header of [`CONNECT`].
pub const BYTES: &str = "slipway-bytes/0";
/// Probe DNS, outbound, host-to-job and job-to-job traffic from a temporary network namespace that is wired like a job's.
pub const PROBE: Endpoint<ProbeRequest, Vec<Probe>> = Endpoint::post("/host/network/probe");
/// Listen in such a namespace for the probes of other hosts. The only line is the address; it lasts as long as the stream.
pub const PROBE_LISTEN: Endpoint<(), Lines<SocketAddrV4>> = Endpoint::post("/host/network/listen");
/// Stop every job gracefully, then the daemon, leaving only its data on the machine. Streams progress until everything
/// has stopped.
pub const STOP: Endpoint<(), Lines<StopProgress>> = Endpoint::post("/host/stop");

/// Timeout for one host's probes. Failing ones take about 10 s.
pub const PROBE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// The targets of a host's job-to-job probes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbeRequest {
    /// The address from [`PROBE_LISTEN`] of each host. The host ignores its own.
    pub peers: BTreeMap<HostId, SocketAddrV4>,
    /// The TCP ports that visitors should reach. They are tested by one more probe.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub public_ports: Vec<u16>,
}

/// The status of a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostStatus {
    /// The host's record.
    pub host: Host,
    /// `healthy`, or `degraded` when there are warnings.
    pub status: String,
    /// Human-readable descriptions of problems that need attention.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The daemon's PID.
    pub pid: u32,
    /// The number of running jobs.
    pub jobs_up: u32,
    /// The number of jobs that should be running but are not up yet.
    pub jobs_not_up: u32,
    /// Free space on the data disk, in bytes.
    pub disk_free_bytes: u64,
    /// The size of the data disk, in bytes.
    pub disk_bytes: u64,
    /// The host's clock, in Unix milliseconds; 0 if not reported.
    #[serde(default)]
    pub clock_ms: u64,
    /// The same as `disk_bytes`; 0 if not reported.
    #[serde(default)]
    pub disk_total_bytes: u64,
    /// Free inodes on the data disk.
    #[serde(default)]
    pub inodes_free: u64,
    /// All inodes of the data disk; 0 if not reported, or if its file system has no limit.
    #[serde(default)]
    pub inodes_total: u64,
    /// Memory that is available without swapping (`MemAvailable`), in bytes; 0 if not reported.
    #[serde(default)]
    pub memory_available_bytes: u64,
    /// The memory of the platform's jobs on this host.
    #[serde(default)]
    pub system_memory: Vec<SystemMemory>,
    /// The standbys of which it has the volumes or the copy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standbys: Vec<crate::standbys::StandbyReport>,
    /// Identifies the machine's current boot; empty if not reported.
    #[serde(default)]
    pub boot: String,
    /// Present if the machine needs a reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot: Option<RebootNeed>,
    /// The apps and datastores with a job here that was started by a Slipway binary which has been replaced since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_binary_apps: Vec<AppId>,
}

/// A machine's need of a reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RebootNeed {
    /// The evidence.
    pub reason: String,
    /// The time at which it arose, in Unix milliseconds.
    pub since_ms: u64,
    /// Whether the daemon has a command that reboots the machine.
    pub is_possible: bool,
    /// The id of the last request that has started that command; empty if none has.
    pub request: String,
    /// The error of that command, if it has failed.
    pub error: Option<String>,
}

/// The memory of a system app's job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SystemMemory {
    /// The app's name.
    pub app: String,
    /// The memory in use, without the page cache, in bytes.
    pub bytes: u64,
    /// The job's limit, in bytes.
    pub limit_bytes: u64,
}

/// A job as reported by its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostJob {
    /// The job's id.
    pub id: JobId,
    /// The host's id.
    pub host: HostId,
    /// The job specification.
    pub spec: JobSpec,
    /// The job's status.
    pub status: JobStatus,
    /// Memory usage in bytes, while the job runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The memory limit, in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_limit_bytes: Option<u64>,
    /// Cumulative CPU time in microseconds, while the job runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_us: Option<u64>,
}

/// A signal for a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signal {
    /// The signal's number.
    pub signal: i32,
}

/// A command to run in a running job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Exec {
    /// The program and its arguments.
    pub args: Vec<String>,
    /// Variables that override the job's.
    pub env: BTreeMap<String, String>,
    /// Whether to allocate a terminal.
    pub tty: bool,
    /// The terminal's rows.
    pub rows: u16,
    /// The terminal's columns.
    pub columns: u16,
}

/// The progress of a stack layer's build.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StackProgress {
    /// A completed step.
    Step(String),
    /// The finished layer.
    Ready(StackLayer),
}

/// A stack layer on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StackLayer {
    /// The layer's name.
    pub name: Layer,
    /// The layer's digest.
    pub digest: Digest,
    /// The size of its files, in bytes.
    #[serde(default)]
    pub bytes: u64,
    /// The versions of its packages, by name.
    #[serde(default)]
    pub packages: BTreeMap<String, String>,
    /// The distribution that it was made from, e.g. `debian trixie x86_64`.
    #[serde(default)]
    pub system: String,
}

impl StackLayer {
    /// Its digest, for data that was written with the layer `asked`.
    ///
    /// # Errors
    /// If it is Debian's PostgreSQL, which a host builds in place of a server that it cannot get.
    pub fn digest_as(self, asked: &str) -> Result<Digest, ApiError> {
        match Layer::parse(asked) {
            Some(Layer::Postgres(server)) if self.name != Layer::Postgres(server) => Err(server.unavailable()),
            _ => Ok(self.digest),
        }
    }
}

/// The host's settings for build jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildSettings {
    /// Variables: certificates, proxies, mirrors.
    pub env: BTreeMap<String, String>,
    /// Files: the CA bundle, the settings of package clients.
    pub files: Vec<FileMount>,
    /// Whether the operator has added CAs to those of the distribution.
    #[serde(default)]
    pub has_local_cas: bool,
    /// The memory of the smallest host that builds must run on, in bytes; absent if they can run anywhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserved_memory_bytes: Option<u64>,
    /// One of those hosts that is up. It creates the stack layers that a build needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reserved_host: Option<host_types::HostId>,
}

/// A volume on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Volume {
    /// The name.
    pub name: VolumeName,
    /// The app that owns the volume, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<AppId>,
    /// Jobs that use it.
    #[serde(default)]
    pub jobs: Vec<JobId>,
    /// Disk usage in bytes, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The host that stores the volume; absent if that host runs an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostId>,
    /// After a restore, the snapshot that has the contents which it replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<SnapshotName>,
}

/// A request to create a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewVolume {
    /// The snapshot to copy. If absent, the volume starts empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<SnapshotRef>,
    /// Whether to replace an existing volume that no job uses.
    pub replace: bool,
}

/// A request to take a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NewSnapshot {
    /// The snapshot's name. Default: the next number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<SnapshotName>,
}

/// Identifies a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRef {
    /// The volume.
    pub volume: VolumeName,
    /// The name.
    pub snapshot: SnapshotName,
}

/// A point-in-time copy of a volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Snapshot {
    /// The source volume, which may have been deleted.
    pub volume: VolumeName,
    /// The name.
    pub name: SnapshotName,
    /// Disk usage in bytes, excluding shared data.
    pub bytes: u64,
    /// Creation time, in Unix milliseconds.
    pub created_ms: u64,
    /// The time for which the volume's jobs were frozen, in milliseconds.
    #[serde(default)]
    pub still_ms: u64,
}

/// The progress of a volume or snapshot copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum VolumeProgress {
    /// The amount copied so far.
    Copied {
        /// Bytes written.
        bytes: u64,
        /// Directory entries processed.
        entries: u64,
    },
    /// The finished snapshot.
    Snapshot(Snapshot),
    /// The finished volume.
    Volume(Volume),
}

/// The layers of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobLayers {
    /// Their digests.
    pub layers: Vec<Digest>,
    /// Their format.
    pub form: LayerForm,
}

/// An order to the source of a move to send all changes since the previous pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CopyPass {
    /// Jobs may be writing.
    Live,
    /// The last pass. It fails if a job uses a volume.
    Final,
}

/// A report of the source of a move about a pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PassReport {
    /// The pass is advancing.
    Progress {
        /// Bytes sent since the previous report.
        sent_bytes: u64,
        /// The disk usage of the volumes and their snapshots, in bytes.
        total_bytes: u64,
    },
    /// The pass is complete, and the target has synced its copy.
    Done,
    /// The pass has failed, which ends the transfer.
    Failed(ApiError),
}

/// The progress of a host's shutdown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopProgress {
    /// The completed step.
    pub step: String,
}

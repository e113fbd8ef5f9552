//! Job specifications, and the job status that hosts report.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::fault::Fault;
use crate::id::{AppId, AppName, Digest, JobId, ProcessType, ReleaseId, ServiceName, VolumeName};
use crate::limit::AtLimit;
use crate::readiness::{FirstAnswer, FirstRequest};
use crate::step::BuildStep;

/// The complete, self-contained specification that a host needs to run a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobSpec {
    /// The app it belongs to.
    pub app: AppId,
    /// The app's name when the job was created.
    pub app_name: AppName,
    /// The release that the job runs, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// The process type, e.g. `web`, `run` or `build`.
    pub process_type: ProcessType,
    /// The restart policy.
    pub lifecycle: Lifecycle,
    /// The read-only layers of the root file system, lowest first. Without layers, the root is empty.
    #[serde(default)]
    pub layers: Vec<Digest>,
    /// The format of the layer archives.
    #[serde(default, skip_serializing_if = "LayerForm::is_plain")]
    pub layer_form: LayerForm,
    /// The program and its arguments.
    pub args: Vec<String>,
    /// The environment, except for variables that the host adds (`PORT`, `SLIPWAY_JOB`, `SLIPWAY_MEMORY_BYTES` and
    /// others). Values set by users are encrypted.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// The working directory; `/` if empty.
    #[serde(default)]
    pub working_dir: String,
    /// The user id inside the job's user namespace.
    #[serde(default)]
    pub uid: u32,
    /// The group id inside the job's user namespace.
    #[serde(default)]
    pub gid: u32,
    /// Supplementary group ids.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<u32>,
    /// The isolation level.
    #[serde(default)]
    pub isolation: Isolation,
    /// The network mode.
    #[serde(default)]
    pub network: NetworkMode,
    /// The platform files and sockets that are mounted in the job.
    #[serde(default)]
    pub platform: PlatformAccess,
    /// Whether the socket for custom schedulers is mounted in the job. The built-in scheduler sets it for the apps that process
    /// types name as theirs.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_scheduler: bool,
    /// Resource limits.
    #[serde(default)]
    pub resources: Resources,
    /// Persistent volumes.
    #[serde(default)]
    pub volumes: Vec<VolumeMount>,
    /// The service that the job registers as, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceSpec>,
    /// The health check of a job without a service. It runs a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<HealthCheck>,
    /// The settings with which the job runs an image as Docker does, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageRun>,
    /// Host ports forwarded to the job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub published: Vec<PublishedPort>,
    /// Linux capabilities in addition to the defaults of the isolation level, e.g. `CAP_NET_BIND_SERVICE`.
    #[serde(default)]
    pub capabilities: Vec<String>,
    /// The configuration of the standard streams.
    #[serde(default)]
    pub stdio: Stdio,
    /// Whether output goes to the app's log. Default: true, unless a client is attached to the streams.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logs_output: Option<bool>,
    /// The number of the stop signal. Default: SIGTERM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_signal: Option<u8>,
    /// Grace period between the stop signal and SIGKILL, in milliseconds.
    #[serde(default = "default_grace_ms")]
    pub grace_ms: u64,
    /// Timeout for in-flight requests to finish before the stop signal, in milliseconds.
    #[serde(default = "default_drain_ms")]
    pub drain_ms: u64,
    /// Read-only files that the platform mounts in the job, e.g. the CA bundle and client settings of a build.
    #[serde(default)]
    pub files: Vec<FileMount>,
    /// The settings of a Dockerfile's step, if the job is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<BuildStep>,
    /// A layer of an earlier build. A host that has it adds it to the root, and lets the job rename its directories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_layer: Option<Digest>,
    /// The settings of a Compose service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<crate::container::Container>,
    /// Precedence when a host restarts or is full; lower values come first. 0 is reserved for the platform.
    #[serde(default = "default_priority")]
    pub priority: u8,
    /// Arbitrary metadata that clients can use to find their jobs. The platform ignores it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub meta: BTreeMap<String, String>,
}

fn default_grace_ms() -> u64 {
    10_000
}

fn default_drain_ms() -> u64 {
    30_000
}

fn default_priority() -> u8 {
    50
}

/// The restart policy of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Lifecycle {
    /// A system job. The host restarts it in place for as long as its claim exists.
    System,
    /// A job of a formation. The host recreates it after a host restart, and the scheduler replaces it after an exit.
    Service,
    /// A one-off job. It ends when it exits or its host is lost.
    Batch,
}

/// The settings of a job that runs an image as Docker does. Its new volumes start with the image's files, and `HOSTNAME` and `PORT` in
/// its environment are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ImageRun {
    /// The job's PID 1.
    pub first_process: FirstProcess,
    /// Directories that are created if the image lacks them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<String>,
    /// The ports that the service may listen on, the most likely first. The job is up only when its host has chosen one. If this is
    /// empty, the service's port is used without a look.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// Whether the host may choose a port that is not in `ports`, because the image exposes none.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub any_port: bool,
    /// Whether earlier jobs of the image have opened the only port in `ports`. Any other that opens first is then no sign of a mistake.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub is_port_known: bool,
}

/// The PID 1 of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FirstProcess {
    /// The platform's init, which forwards signals to the program and reaps orphans.
    #[default]
    Init,
    /// The program.
    Program,
    /// The init if the job has a terminal, whose Ctrl-C the kernel would not deliver to most programs as PID 1. Otherwise the program.
    InitWithTerminal,
}

/// The format of layer archives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum LayerForm {
    /// Plain tar: no file name has a special meaning.
    #[default]
    Plain,
    /// OCI layer: a whiteout file `.wh.NAME` hides `NAME` in lower layers.
    Image,
}

impl LayerForm {
    /// Whether this is the default, which is omitted from JSON.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        *self == LayerForm::Plain
    }
}

/// The level of a job's isolation from the host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Isolation {
    /// A separate user namespace, the default container capabilities and the full seccomp filter.
    #[default]
    Tenant,
    /// The host's user namespace with almost no capabilities, for system jobs.
    Platform,
}

/// The network mode of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NetworkMode {
    /// A separate network namespace with an address on the host's bridge.
    #[default]
    Bridge,
    /// A separate network namespace with only loopback.
    Loopback,
    /// The host's network namespace.
    Host,
}

/// The platform files and sockets that are mounted in a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PlatformAccess {
    /// None.
    #[default]
    None,
    /// The Slipway binary, read-only at `/usr/local/bin/slipway`, for launching and building.
    Binary,
    /// The binary, and the platform's sockets at `/run/slipway`: system jobs only.
    Sockets,
    /// The binary, and the socket of the datastore member API.
    #[serde(rename = "desk")]
    MemberApi,
}

/// The resource limits of a job. An absent limit means the host's default, not unlimited. Flynn's format is also
/// accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(from = "crate::flynn::EitherResources")]
pub struct Resources {
    /// Memory, in bytes. Exceeding it causes an OOM kill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// CPU in thousandths of a core, as a hard quota.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_milli: Option<u32>,
    /// Relative CPU share under contention, from 1 to 10,000. Default: 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu_weight: Option<u32>,
    /// The maximum number of processes and threads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pids: Option<u32>,
    /// The maximum number of open files per process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_files: Option<u64>,
    /// Bytes that the job may write to its root file system, including `/tmp`. Exceeding it ends the job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scratch_bytes: Option<u64>,
}

/// The memory limit of a tenant's job that has none: enough for a small web app, and low enough for a small host.
pub const DEFAULT_MEMORY_BYTES: u64 = 1 << 30;

impl JobSpec {
    /// The directory of its volume that the mount at `path` shows, unless it shows all of it.
    #[must_use]
    pub fn subpath(&self, path: &str) -> Option<&str> {
        self.container.as_ref()?.subpaths.get(path).map(String::as_str)
    }
}

/// A volume mounted in a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeMount {
    /// The volume, which is created on first use.
    pub volume: VolumeName,
    /// The mount path in the job.
    pub path: String,
    /// Whether each host has a separate volume. The first uses this name; for the others, the scheduler appends the
    /// host's id.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub each_host: bool,
}

/// A small read-only file mounted in a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileMount {
    /// The path in the job.
    pub path: String,
    /// The file's content.
    pub source: FileSource,
    /// Whether only the job's user can read the file.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub private: bool,
}

/// The source of a mounted file's content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FileSource {
    /// Literal text. Encrypted text is decrypted into memory and never written to the host's disk.
    Text(String),
    /// The host's CA bundle.
    CaBundle,
}

/// The configuration of a job's standard streams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Stdio {
    /// No input; output goes to the log.
    #[default]
    Log,
    /// A client attaches before the job starts and receives all output. For a build, standard error also goes to the
    /// log.
    Attached,
    /// Like `attached`, through a terminal of this size.
    Terminal {
        /// Rows.
        rows: u16,
        /// Columns.
        columns: u16,
    },
}

/// The service that a job registers as.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceSpec {
    /// The name in service discovery.
    pub name: ServiceName,
    /// The port that the job listens on, also passed as `PORT`.
    pub port: u16,
    /// The health check. Without one, the job is up as soon as it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<HealthCheck>,
    /// The request that a starting job must answer after its check has passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_request: Option<FirstRequest>,
}

/// A TCP port of the host that is forwarded to a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublishedPort {
    /// The host's port.
    pub host: u16,
    /// The job's port.
    pub job: u16,
}

/// The variable with a job's Heroku-style name, such as `web.1`. A value that ends with the dot has not been numbered
/// yet.
pub const DYNO: &str = "DYNO";

impl JobSpec {
    /// Drop the sealed variables and the files, which are most of a spec's size. This is for copies that start no job.
    pub fn drop_values(&mut self) {
        self.env.retain(|_, value| !crate::secret::is_sealed(value));
        self.files = Vec::new();
    }

    /// The job's health check, if it has one.
    #[must_use]
    pub fn health_check(&self) -> Option<&HealthCheck> {
        self.service.as_ref().map_or(self.check.as_ref(), |service| service.check.as_ref())
    }

    /// The layers of its root and of its mounts.
    pub fn all_layers(&self) -> impl Iterator<Item = &Digest> {
        self.layers.iter().chain(&self.previous_layer).chain(self.step.iter().flat_map(BuildStep::mounted_layers))
    }

    /// The number in its [`DYNO`].
    #[must_use]
    pub fn dyno_number(&self) -> Option<u32> {
        self.env.get(DYNO)?.rsplit_once('.')?.1.parse().ok()
    }

    /// Its [`DYNO`] with this number, if that has none yet.
    #[must_use]
    pub fn dyno_numbered(&self, number: u32) -> Option<String> {
        let name = self.env.get(DYNO).filter(|name| name.strip_suffix('.') == Some(self.process_type.as_str()))?;
        Some(alloc::format!("{name}{number}"))
    }
}

/// A health check, which determines whether a job is up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HealthCheck {
    /// The type of check.
    pub kind: CheckKind,
    /// The interval between attempts, in milliseconds. Default: 2,000.
    #[serde(default = "default_interval_ms")]
    pub interval_ms: u64,
    /// The timeout of each attempt, in milliseconds. Default: 2,000.
    #[serde(default = "default_timeout_ms")]
    pub timeout_ms: u64,
    /// The number of consecutive failures that make a job unhealthy. Default: 3.
    #[serde(default = "default_threshold")]
    pub threshold: u32,
    /// The time that a new job has to pass its first check before it fails, in milliseconds. Default: 60,000.
    #[serde(default = "default_start_timeout_ms")]
    pub start_timeout_ms: u64,
}

fn default_interval_ms() -> u64 {
    2_000
}

fn default_timeout_ms() -> u64 {
    2_000
}

fn default_threshold() -> u32 {
    3
}

fn default_start_timeout_ms() -> u64 {
    60_000
}

/// The type of a health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CheckKind {
    /// Passes if a TCP connection is accepted.
    Tcp,
    /// Passes if `GET path` returns a status from 200 to 399.
    Http {
        /// The path.
        path: String,
    },
    /// Passes if a command run inside the job exits with 0.
    Exec {
        /// The program and its arguments.
        args: Vec<String>,
    },
}

impl HealthCheck {
    /// A check of `kind` with the default timing.
    #[must_use]
    pub fn new(kind: CheckKind) -> HealthCheck {
        HealthCheck {
            kind,
            interval_ms: default_interval_ms(),
            timeout_ms: default_timeout_ms(),
            threshold: default_threshold(),
            start_timeout_ms: default_start_timeout_ms(),
        }
    }

    /// The check of a port for which nobody chose one. Its interval distinguishes it from a configured TCP check.
    #[must_use]
    pub fn unconfigured() -> HealthCheck {
        HealthCheck { interval_ms: 1_000, ..HealthCheck::new(CheckKind::Tcp) }
    }

    /// Whether more than its start timeout was chosen.
    #[must_use]
    pub fn is_configured(&self) -> bool {
        *self != HealthCheck { start_timeout_ms: self.start_timeout_ms, ..HealthCheck::unconfigured() }
    }
}

/// The state of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// Requested, but not yet placed.
    Pending,
    /// Requested, but no host can run it.
    Blocked,
    /// Being started, or not healthy yet.
    Starting,
    /// Running, healthy, and known to every router.
    Up,
    /// Draining or shutting down.
    Stopping,
    /// Ended.
    Down(DownReason),
}

/// The reason a job ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DownReason {
    /// The job exited, on its own or on request.
    Exited {
        /// The exit code.
        code: i32,
    },
    /// The job was terminated by a signal.
    Signaled {
        /// The signal's number.
        signal: i32,
        /// Whether the kernel killed the job for exceeding its memory limit.
        #[serde(default)]
        oom: bool,
        /// The memory limit in bytes, if known.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        limit_bytes: Option<u64>,
    },
    /// The job could not be started, or never became healthy.
    Failed {
        /// A human-readable reason.
        reason: String,
    },
    /// The job's host was lost.
    Lost,
}

impl JobState {
    /// Whether it has ended.
    #[must_use]
    pub fn is_down(&self) -> bool {
        matches!(self, JobState::Down(_))
    }

    /// The state's name.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            JobState::Pending => "pending",
            JobState::Blocked => "blocked",
            JobState::Starting => "starting",
            JobState::Up => "up",
            JobState::Stopping => "stopping",
            JobState::Down(_) => "down",
        }
    }
}

/// The signal that a shell reports with this exit code.
fn signal_of(code: i32) -> Option<i32> {
    (129..=192).contains(&code).then(|| code - 128)
}

impl DownReason {
    /// The matching catalogue fault; `None` for a successful exit or a requested stop.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        /// SIGHUP, SIGINT and SIGTERM request a normal shutdown.
        const ASKED: [i32; 3] = [1, 2, 15];
        let of_signal = |signal| match signal {
            9 => Some(Fault::Killed),
            asked if ASKED.contains(&asked) => None,
            _ => Some(Fault::EndedBySignal),
        };
        match self {
            DownReason::Exited { code: 0 } => None,
            DownReason::Exited { code: 126 } => Some(Fault::CommandNotExecutable),
            DownReason::Exited { code: 127 } => Some(Fault::CommandNotFound),
            DownReason::Exited { code } => signal_of(*code).map_or(Some(Fault::Crashed), of_signal),
            DownReason::Signaled { oom: true, .. } => Some(Fault::OomKilled),
            DownReason::Signaled { signal, .. } => of_signal(*signal),
            DownReason::Failed { reason } => Fault::stamped(reason),
            DownReason::Lost => Some(Fault::HostLost),
        }
    }

    /// The fault, if the job has failed for the state of its host's disk. No release of the app would have done better.
    #[must_use]
    pub fn host_fault(&self) -> Option<Fault> {
        self.fault().filter(|fault| matches!(fault, Fault::DiskFull | Fault::InodesExhausted | Fault::VolumeMissing))
    }

    /// The reason for display, with its code for `slipway explain` if it has one.
    #[must_use]
    pub fn told(&self) -> String {
        let text = alloc::format!("{self}");
        self.fault().map_or_else(|| text.clone(), |fault| fault.stamp(&text))
    }
}

impl fmt::Display for DownReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DownReason::Exited { code: 126 } => f.write_str("exited with code 126: its command cannot be executed"),
            DownReason::Exited { code: 127 } => f.write_str("exited with code 127: its command was not found"),
            DownReason::Exited { code } => match signal_of(*code) {
                Some(signal) => write!(f, "exited with code {code}: {} ended its program", SignalName(signal)),
                None => write!(f, "exited with code {code}"),
            },
            DownReason::Signaled { oom: true, limit_bytes: Some(bytes), .. } => {
                write!(f, "killed: it exceeded its memory limit of {} MB", bytes >> 20)
            }
            DownReason::Signaled { oom: true, .. } => f.write_str("killed: it exceeded its memory limit"),
            DownReason::Signaled { signal, .. } => write!(f, "killed by {}", SignalName(*signal)),
            DownReason::Failed { reason } => f.write_str(reason),
            DownReason::Lost => f.write_str("lost with its host"),
        }
    }
}

struct SignalName(i32);

impl fmt::Display for SignalName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = match self.0 {
            1 => "SIGHUP",
            2 => "SIGINT",
            3 => "SIGQUIT",
            4 => "SIGILL",
            6 => "SIGABRT",
            7 => "SIGBUS",
            8 => "SIGFPE",
            9 => "SIGKILL",
            11 => "SIGSEGV",
            13 => "SIGPIPE",
            14 => "SIGALRM",
            15 => "SIGTERM",
            31 => "SIGSYS",
            other => return write!(f, "signal {other}"),
        };
        f.write_str(known)
    }
}

/// The status of a job, written only by its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobStatus {
    /// The job's id.
    pub job: JobId,
    /// Its state.
    pub state: JobState,
    /// The job's IP address, while it has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The host PID of the job's first process, while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// The number of times that the host has restarted the job in place.
    #[serde(default)]
    pub restarts: u32,
    /// The reason the previous run ended, for jobs that the host restarts in place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_exit: Option<DownReason>,
    /// Start time, in Unix milliseconds.
    #[serde(default)]
    pub started_ms: u64,
    /// End time, in Unix milliseconds.
    #[serde(default)]
    pub ended_ms: u64,
    /// The port that the host chose for the service of an image's job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chosen_port: Option<u16>,
    /// The answer to its service's first request, once the job is up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_answer: Option<FirstAnswer>,
    /// Why the job is still starting after its start timeout. Only a job with a volume is left running then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue: Option<String>,
    /// Whether the job's processes are frozen.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub paused: bool,
    /// The limits that the job is currently hitting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<AtLimit>,
}

/// The process type of the jobs that contact an app's connected repository.
pub const FORGE_TYPE: &str = "repo-sync";

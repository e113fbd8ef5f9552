//! The host agent's interface to the daemon.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use discovery::agent as discovering;
use host_api::blobs::BlobClient;
use host_api::cell::{CLAIMS, HOSTS};
use host_types::host::{Capacity, Claim, Host, HostState};
use host_types::{ApiError, AppName, Code, Digest, HostId, JobId};
use net::Network;
use os::signal::Shutdown;
use os::socket::PeerFilter;
use rpc_server::serve::{ListenError, Listening};
use stdx::IntoTree as _;
use store_client::table::{RowChange, TableEvent};
use store_client::{LeaseKeeper, Repeat, StoreClient, StoreError, Txn};

use crate::container_spec::SocketView;
use crate::core::job::Hold;
use crate::effects::Tools;
use crate::follow::Follower;
use crate::health::Health;
use crate::jobdir::JobDirError;
use crate::layers::{Blobs, LayerError, Layers, TarLimits};
use crate::limits;
use crate::monitors::{Monitors, Stopped};
use crate::registrar::Registrar;
use crate::reporter::Reporter;
use crate::secrets;
use crate::serve;
use crate::stack::StackOptions;
use crate::supervisor::{HoldOrder, JobView, Message, Parts, Supervisor};
use crate::users::{UserRangeError, UserRanges};
use crate::volumes::maintenance::Maintenance;
use crate::volumes::{VolumeError, Volumes};
use crate::workers::Workers;

/// Configuration and dependencies of a host agent.
#[derive(Clone, Debug)]
pub struct Options {
    /// The id of this host.
    pub host: HostId,
    /// The Slipway version that is running.
    pub version: String,
    /// The failure zone; empty if not configured.
    pub zone: String,
    /// Tags that placement constraints can match.
    pub tags: BTreeMap<String, String>,
    /// The address of services that use the host network.
    pub address: IpAddr,
    /// All addresses of this host.
    pub addresses: Vec<IpAddr>,
    /// The port of the TLS gateway for other hosts. Without one, they cannot reach this host.
    pub door: Option<u16>,
    /// The directory of all persistent state.
    pub data_dir: PathBuf,
    /// The directory of the platform's sockets.
    pub run_dir: PathBuf,
    /// The parent cgroup of all jobs.
    pub cgroup_root: String,
    /// The platform's binary, run by shims and system jobs.
    pub binary: PathBuf,
    /// The job network. Without one, only jobs that do not need it can run.
    pub net: Option<Network>,
    /// The store.
    pub store: StoreClient,
    /// Maps a system app to the platform sockets that its jobs can access.
    pub sight: fn(&AppName) -> SocketView,
    /// The trash, which is purged before an app is stopped for disk space. Layer 0 alone has none.
    pub trash: Option<&'static dyn crate::Trash>,
    /// The authorizer for clients of this host's API.
    pub visitors: PeerFilter,
    /// Stops the daemon's threads; jobs keep running.
    pub shutdown: Shutdown,
    /// The operator's environment, for package manager settings.
    pub operator_env: BTreeMap<String, String>,
    /// The operator's home directory, for package manager settings.
    pub operator_home: PathBuf,
}

/// Timeout of one attempt to reach a store that has no leader.
const LOOK: Duration = Duration::from_secs(2);

/// Failure to start a host agent.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// A directory cannot be used.
    #[error(transparent)]
    File(#[from] os::file::FileError),
    /// The layer store cannot be opened.
    #[error(transparent)]
    Layers(#[from] LayerError),
    /// The volume store cannot be opened.
    #[error(transparent)]
    Volumes(#[from] VolumeError),
    /// The user id ranges cannot be loaded.
    #[error(transparent)]
    Users(#[from] UserRangeError),
    /// The job directories cannot be read.
    #[error(transparent)]
    Jobs(#[from] JobDirError),
    /// The host cannot be registered in the cell.
    #[error("register host {host} in the cell")]
    Enter {
        /// The host.
        host: HostId,
        /// The store's error.
        source: StoreError,
    },
    /// The discovery agent cannot start.
    #[error(transparent)]
    Discovery(#[from] discovering::AgentError),
    /// A thread cannot be spawned.
    #[error("start the thread of {what}")]
    Thread {
        /// The thread's purpose.
        what: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// The API socket cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The link to the API socket cannot be created.
    #[error("link {}", path.display())]
    Link {
        /// The link's path.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
}

/// Failure to remove all job resources from the host.
#[derive(Debug, thiserror::Error)]
pub enum StopError {
    /// The network cannot be removed.
    #[error(transparent)]
    Net(#[from] net::NetError),
    /// The cgroups cannot be removed.
    #[error(transparent)]
    Cgroup(#[from] runtime::cgroup::CgroupError),
}

/// The agent of one host. Clones share it.
#[derive(Clone)]
pub struct Agent {
    pub(crate) shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) tools: Tools,
    pub(crate) record: Host,
    sender: SyncSender<Message>,
    /// Triggered when the host is stopped, to revoke its lease. A restarting daemon keeps the lease, so that its jobs
    /// are not considered lost.
    lease_end: Shutdown,
    /// Error conditions of other components, for the status that [`Agent::serve`] reports.
    pub(crate) troubles: Mutex<BTreeMap<&'static str, String>>,
    /// Serializes host stops.
    pub(crate) stopping: Mutex<()>,
    /// Held while jobs are frozen or thawed, so that a resume cannot disturb a snapshot.
    pub(crate) holding: Mutex<()>,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Agent({})", self.shared.options.host)
    }
}

/// The blob store, wherever its job runs.
struct BlobService(BlobClient);

impl Blobs for BlobService {
    fn open(&self, digest: &Digest) -> Result<Box<dyn Read + Send>, ApiError> {
        match self.0.get(digest) {
            Ok(content) => Ok(Box::new(content)),
            Err(error) => Err(ApiError::from(error)),
        }
    }
}

impl Agent {
    /// Adopt the jobs running on this host, register the host in the cell and start watching its claims.
    ///
    /// # Errors
    /// If a host resource is unusable or the store is unreachable. Running jobs are left untouched.
    pub fn start(options: Options) -> Result<Agent, AgentError> {
        crate::process::allow_files(limits::DAEMON_FILES);
        let tools = tools(&options)?;
        let (sender, inbox) = sync_channel(limits::INBOX);
        let (record, lease_end, lease) = enter_when_led(&options, &tools.health)?;
        let health = sender.clone();
        let discovering = discovery::Agent::start(
            discovering::Options {
                host: options.host.clone(),
                store: options.store.clone(),
                lease,
                shutdown: options.shutdown.clone(),
            },
            // A supervisor that is gone needs no health.
            move |job, said| drop(health.send(Message::Health(job, said))),
        )?;
        let thread = |what| move |source| AgentError::Thread { what, source };
        let (events, heard, monitored) = (sender.clone(), sender.clone(), sender.clone());
        let registrar = Registrar::start(
            discovering.clone(),
            &options.store,
            &options.shutdown,
            Box::new(move |job, event| drop(events.send(Message::Event(job.clone(), event)))),
        )
        .map_err(thread("instances"))?;
        let slow = Workers::start("worker", limits::WORKERS, limits::WORK_QUEUE).map_err(thread("workers"))?;
        let monitors = Monitors::start(
            &tools,
            &slow,
            &options.shutdown,
            Box::new(move |job, run, said| drop(monitored.send(Message::LimitMonitor(job.clone(), run, said)))),
        )
        .map_err(thread("limits"))?;
        let (address, receiver_address) = service_addresses(&options);
        let parts = Parts {
            address,
            receiver_address,
            host: options.host.clone(),
            is_in_unit: options.operator_env.contains_key("NOTIFY_SOCKET"),
            store: options.store.clone().retry_timeout(Duration::from_secs(1)),
            tools: tools.clone(),
            slow,
            quick: Workers::start("quick", limits::QUICK_WORKERS, limits::WORK_QUEUE).map_err(thread("workers"))?,
            host_ports: Workers::start("host-ports", 1, limits::WORK_QUEUE).map_err(thread("workers"))?,
            registrar,
            reporter: Reporter::start(&options.store, &options.host, &options.shutdown).map_err(thread("statuses"))?,
            follower: Follower::start(move |job, said| drop(heard.send(Message::ShimEvent(job.clone(), said))))
                .map_err(thread("shims"))?,
            checks: discovering,
            monitors,
            sender: sender.clone(),
            shutdown: options.shutdown.clone(),
        };
        supervise(parts, inbox)?;
        follow_claims(&options, sender.clone()).map_err(thread("claims"))?;
        let (troubles, stopping, holding) = (Mutex::default(), Mutex::default(), Mutex::default());
        let shared = Shared { options, tools, record, sender, lease_end, troubles, stopping, holding };
        let agent = Agent { shared: Arc::new(shared) };
        crate::reclaim::start(&agent).map_err(thread("reclaim"))?;
        crate::health::start(&agent).map_err(thread("health"))?;
        agent.maintain_volumes().map_err(thread("volumes"))?;
        Ok(agent)
    }

    fn maintain_volumes(&self) -> io::Result<()> {
        let agent = self.clone();
        let maintenance = Maintenance {
            volumes: self.shared.tools.volumes.clone(),
            store: self.shared.tools.store.clone(),
            host: self.shared.options.host.clone(),
            is_used: Box::new(move |volume| Ok(!serve::volumes::users(&agent, volume)?.is_empty())),
        };
        maintenance.start(&self.shared.options.shutdown)
    }

    /// Serve the host API on `RUN_DIR/host.sock` until shutdown.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn serve(&self) -> Result<Listening, AgentError> {
        self.serve_with(|service| service)
    }

    /// The same, with the endpoints that `extend` adds for other parts of the daemon.
    ///
    /// # Errors
    /// If the socket cannot be created.
    pub fn serve_with(
        &self,
        extend: impl FnOnce(rpc_server::Service<Agent>) -> rpc_server::Service<Agent>,
    ) -> Result<Listening, AgentError> {
        let options = &self.shared.options;
        let socket = host_api::paths::host_socket(&options.run_dir);
        let listening = extend(serve::service(self)).listen_to(options.visitors.clone(), &socket, &options.shutdown)?;
        // Clients that address hosts by name must find this one too.
        let link = host_api::paths::host_socket_of(&options.run_dir, &options.host);
        let linked = link.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| {
            let _ = std::fs::remove_file(&link);
            std::os::unix::fs::symlink("../host.sock", &link)
        });
        linked.map_err(|source| AgentError::Link { path: link, source })?;
        Ok(listening)
    }

    /// Set or clear an error condition in the host's status, keyed by its subject.
    pub fn set_condition(&self, about: &'static str, trouble: Option<String>) {
        let mut troubles = self.shared.troubles.lock().unwrap_or_else(PoisonError::into_inner);
        match trouble {
            Some(trouble) => drop(troubles.insert(about, trouble)),
            None => drop(troubles.remove(about)),
        }
    }

    /// Record whether this host's jobs are cut off from those of all other hosts, in which case new jobs go elsewhere.
    pub fn set_isolated(&self, is_isolated: bool) {
        self.shared.tools.health.set_isolated(is_isolated);
    }

    /// Stop every job gracefully and remove all of their processes, mounts, network links and cgroups. Claims remain,
    /// so the next start runs the jobs again. `progress` receives one line per step.
    ///
    /// # Errors
    /// If something cannot be removed; the call can be retried.
    pub fn stop_all(&self, progress: &mut dyn FnMut(&str)) -> Result<(), StopError> {
        let _one = self.shared.stopping.lock().unwrap_or_else(PoisonError::into_inner);
        let (steps, told) = sync_channel(256);
        if self.shared.sender.send(Message::Suspend(steps)).is_ok() {
            let store = self.shared.options.store.clone().retry_timeout(LOOK);
            let mut is_reachable = true;
            loop {
                match told.recv_timeout(LOOK / 2) {
                    Ok(step) => progress(&step),
                    Err(RecvTimeoutError::Disconnected) => break,
                    // Checked throughout: hosts that shut down together lose their quorum halfway.
                    Err(RecvTimeoutError::Timeout) => {
                        if is_reachable && HOSTS.get(&store, &[self.shared.options.host.as_str()]).is_err() {
                            is_reachable = false;
                            progress("the store is unreachable; not waiting for routers to drain");
                            drop(self.shared.sender.send(Message::StoreUnreachable));
                        }
                    }
                }
            }
        }
        if let Some(net) = &self.shared.options.net {
            net.teardown()?;
            progress("removed the job network");
        }
        runtime::cgroup::remove_root(&self.shared.options.cgroup_root)?;
        progress("removed the control groups");
        self.shared.lease_end.ask();
        Ok(())
    }

    /// Whether the supervisor thread responds.
    #[must_use]
    pub fn is_responsive(&self) -> bool {
        self.jobs().is_ok()
    }

    /// Every job that this agent has.
    pub(crate) fn jobs(&self) -> Result<Vec<JobView>, ApiError> {
        let stopped = || ApiError::retryable(Code::Unavailable, "the host agent is shutting down");
        let (reply, list) = sync_channel(1);
        self.shared.sender.send(Message::List(reply)).map_err(|_| stopped())?;
        list.recv_timeout(Duration::from_secs(30)).map_err(|_| stopped())
    }
}

impl Agent {
    /// Pause or resume a job. Returns whether it is in the requested state.
    pub(crate) fn hold(&self, job: &JobId, hold: Hold) -> Result<bool, ApiError> {
        let stopped = || ApiError::retryable(Code::Unavailable, "the host agent is shutting down");
        let (reply, is_so) = sync_channel(1);
        let order = HoldOrder { job: job.clone(), hold, reply };
        self.shared.sender.send(Message::Hold(order)).map_err(|_| stopped())?;
        is_so.recv_timeout(Duration::from_secs(30)).map_err(|_| stopped())
    }
}

fn tools(options: &Options) -> Result<Tools, AgentError> {
    let dir = |name: &str| options.data_dir.join(name);
    os::file::make_dir(&options.data_dir, 0o711)?;
    // Job users can traverse it to reach their own files, but cannot list it.
    os::file::make_dir(&dir("jobs"), 0o711)?;
    os::file::make_dir(&dir("trash"), 0o700)?;
    os::file::make_dir(&dir("changes"), 0o700)?;
    let blobs = Arc::new(BlobService(BlobClient::service(&options.run_dir)));
    Ok(Tools {
        jobs: dir("jobs"),
        trash: dir("trash"),
        changes: dir("changes"),
        binary: options.binary.clone(),
        run_dir: options.run_dir.clone(),
        sight: options.sight,
        cgroup_root: options.cgroup_root.clone(),
        layers: Layers::open(&dir("layers"), blobs, TarLimits::STANDARD)?,
        stack: StackOptions {
            run_dir: Some(options.run_dir.clone()),
            operator_env: options.operator_env.clone(),
            operator_home: options.operator_home.clone(),
            ..StackOptions::of_host(dir("stack"))
        },
        volumes: Volumes::open(&dir("volumes"))?,
        store: options.store.clone().retry_timeout(LOOK),
        stopped: Stopped::default(),
        health: Health::new(options),
        reclaimer: crate::reclaim::Reclaimer::default(),
        users: UserRanges::open(&options.data_dir)?,
        net: options.net.clone(),
        ring: secrets::ring_file(&options.data_dir),
    })
}

/// This host's record in the cell. Schedulability, zone and tags are set by the operator and survive a restart.
fn host_record(options: &Options, known: Option<Host>) -> Host {
    let drains = known.as_ref().is_some_and(|known| known.state == HostState::Draining && !known.restarting);
    let (zone, tags) =
        known.map_or_else(|| (options.zone.clone(), options.tags.clone()), |known| (known.zone, known.tags));
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get) as u64;
    Host {
        id: options.host.clone(),
        state: if drains { HostState::Draining } else { HostState::Up },
        capacity: Capacity {
            memory_bytes: os::memory::total_bytes().unwrap_or(limits::TENANT_MEMORY_BYTES),
            cpu_milli: cores * 1_000,
            jobs: options.net.as_ref().map_or(limits::JOBS_MAX, |net| job_capacity(net.subnet())) as u64,
        },
        zone,
        tags,
        address: options.address.to_string(),
        addresses: options.addresses.iter().map(ToString::to_string).collect(),
        port: options.door,
        subnet: match (&options.net, options.door) {
            (Some(net), Some(_)) => net.subnet().to_string(),
            _ => String::new(),
        },
        version: options.version.clone(),
        started_ms: os::clock::wall().unix_millis(),
        restarting: false,
    }
}

/// Write the host record, retrying if an operator changes it concurrently.
fn write_record(options: &Options) -> Result<Host, StoreError> {
    let id = [options.host.as_str()];
    loop {
        let known = HOSTS.get(&options.store, &id)?;
        let txn = match &known {
            Some(row) => Txn::new().if_unchanged(&HOSTS.key(&id), row.revision),
            None => Txn::new().if_absent(&HOSTS.key(&id)),
        };
        let record = host_record(options, known.map(|row| row.value));
        if options.store.txn(HOSTS.put_in(txn, &id, &record), Repeat::Harmful)?.succeeded {
            return Ok(record);
        }
    }
}

/// Job capacity of the subnet and the bridge.
fn job_capacity(subnet: net::Subnet) -> usize {
    // The network, gateway and broadcast addresses are reserved.
    let addresses = (1usize << (32 - u32::from(subnet.prefix()))) - 3;
    addresses.min(limits::BRIDGE_PORTS_MAX).min(limits::JOBS_MAX)
}

/// Call [`enter`] once the store is writable. After a power failure that needs a quorum of hosts, so there is no timeout.
fn enter_when_led(options: &Options, health: &Health) -> Result<(Host, Shutdown, LeaseKeeper), AgentError> {
    // A short timeout keeps shutdown prompt.
    let short_timeout = Options { store: options.store.clone().retry_timeout(LOOK), ..options.clone() };
    let mut is_told = false;
    loop {
        match enter(&short_timeout, health) {
            Err(AgentError::Enter { source, .. }) if source.is_transient() && !options.shutdown.asked() => {
                if !std::mem::replace(&mut is_told, true) {
                    log::warn!(
                        error:% = os::text::chain(&source);
                        "the store cannot be written: a majority of its members is unreachable; waiting for them"
                    );
                }
                let _ = options.shutdown.wait_for(LOOK / 4);
            }
            entered => return entered,
        }
    }
}

/// Write the host's record and presence lease.
fn enter(options: &Options, health: &Health) -> Result<(Host, Shutdown, LeaseKeeper), AgentError> {
    let failed = |source| AgentError::Enter { host: options.host.clone(), source };
    let record = write_record(options).map_err(failed)?;
    let lease_end = Shutdown::new();
    let run = record.started_ms;
    let again = health.clone();
    let is_alone = options.door.is_none();
    let ttl = if is_alone { limits::PRESENCE_TTL } else { limits::PRESENCE_TTL_AMONG_OTHERS };
    let keeper =
        LeaseKeeper::start(&options.store, ttl, &lease_end, move |lease| again.announce(run, lease)).map_err(failed)?;
    match health.announce(run, keeper.id()) {
        Ok(()) => Ok((record, lease_end, keeper)),
        Err(error) => {
            lease_end.ask();
            Err(failed(error))
        }
    }
}

/// Spawn the supervisor thread. Returns once it has recovered the existing jobs.
fn supervise(parts: Parts, inbox: Receiver<Message>) -> Result<(), AgentError> {
    let (ready, recovered) = sync_channel(1);
    os::thread::spawn("supervisor", move || {
        let mut supervisor = Supervisor::new(parts);
        let outcome = supervisor.recover();
        let goes_on = outcome.is_ok();
        if ready.send(outcome).is_ok() && goes_on {
            supervisor.run(&inbox);
        }
    })
    .map_err(|source| AgentError::Thread { what: "supervisor", source })?;
    match recovered.recv() {
        Ok(outcome) => Ok(outcome?),
        Err(_) => Ok(()),
    }
}

fn follow_claims(options: &Options, sender: SyncSender<Message>) -> io::Result<()> {
    let mut watch = CLAIMS.watch(&options.store, &[options.host.as_str()], &options.shutdown);
    os::thread::spawn("claims", move || {
        let mut rows: BTreeMap<String, Arc<Claim>> = BTreeMap::new();
        for event in &mut watch {
            match event {
                TableEvent::Reset { rows: all, .. } => {
                    rows = all.into_iter().map(|(id, row)| (id, Arc::new(row.value))).into_map();
                }
                TableEvent::Changes { changes, .. } => {
                    for change in changes {
                        match change {
                            RowChange::Put(row) => drop(rows.insert(row.id, Arc::new(row.value))),
                            RowChange::Deleted { id, .. } => drop(rows.remove(&id)),
                        }
                    }
                }
            }
            let claims = rows.values().map(|claim| (claim.job.clone(), Arc::clone(claim))).into_map();
            if sender.send(Message::Claims(claims)).is_err() {
                return;
            }
        }
    })
    .map(drop)
}

/// The addresses of services that use the host network: that of most, and that of the git receiver.
fn service_addresses(options: &Options) -> (IpAddr, IpAddr) {
    let Some(net) = options.net.as_ref().filter(|_| options.door.is_some()) else {
        return (options.address, options.address);
    };
    let overlay = net::core::overlay::endpoint(net.subnet()).into();
    // Behind a NAT, health checks do not get through to the host's public address.
    let is_own =
        options.address.is_loopback() || options.address.is_ipv6() || options.addresses.contains(&options.address);
    (if is_own { options.address } else { overlay }, overlay)
}

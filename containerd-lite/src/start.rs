//! Starts the host agent: opens its directories, registers the host, and starts its threads and its API.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use data_dir::jobdir::JobDirError;
use discovery::agent as discovering;
use host_api::blobs::BlobClient;
use host_api::cell::{CLAIMS, HOSTS};
use host_types::host::{Capacity, Claim, Host, HostState};
use host_types::{ApiError, Digest, HostId};
use os::signal::Shutdown;
use rpc_server::serve::{ListenError, Listening};
use stack::StackOptions;
use stdx::IntoTree as _;
use store_client::table::{RowChange, TableEvent};
use store_client::{LeaseKeeper, Repeat, StoreError, Txn};
use volumes::maintenance::Maintenance;
use volumes::{VolumeError, Volumes};

use crate::agent::{Agent, LOOK, Shared};
use crate::effects::Tools;
use crate::follow::Follower;
use crate::health::Health;
use crate::layers::{Blobs, LayerError, Layers, TarLimits};
use crate::limits;
use crate::monitors::{Monitors, Stopped};
use crate::options::Options;
use crate::registrar::Registrar;
use crate::reporter::Reporter;
use crate::secrets;
use crate::serve;
use crate::supervisor::{Message, Parts, Supervisor};
use crate::users::{UserRangeError, UserRanges};
use crate::workers::Workers;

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
        data_dir::process::allow_files(limits::DAEMON_FILES);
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
        let shared = Shared {
            options,
            tools,
            record,
            sender,
            lease_end,
            troubles,
            stopping,
            holding,
            standbys: crate::standbys::Standbys::default(),
        };
        let agent = Agent { shared: Arc::new(shared) };
        crate::reclaim::start(&agent).map_err(thread("reclaim"))?;
        crate::health::sampler::start(&agent).map_err(thread("health"))?;
        crate::standbys::start(&agent).map_err(thread("standbys"))?;
        crate::scrub::start(&agent).map_err(thread("scrub"))?;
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
        leases: volumes::standby::lease::Leases::open(&options.run_dir)?,
        store: options.store.clone().retry_timeout(LOOK),
        stopped: Stopped::default(),
        health: Health::new(options),
        reclaimer: crate::trash::Reclaimer::default(),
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
        public_addresses: options.public_addresses.iter().map(ToString::to_string).collect(),
        port: options.door,
        subnet: match (&options.net, options.door) {
            (Some(net), Some(_)) => net.subnet().to_string(),
            _ => String::new(),
        },
        version: options.version.clone(),
        store_format: host_types::host::STORE_FORMAT,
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

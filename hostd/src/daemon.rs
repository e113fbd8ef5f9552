//! Starts and stops the daemon's parts in order: store, network, resolver, agent, keyring, gateway and bootstrap.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use api::paths;
use containerd_lite::{Agent, AgentError};
use discovery::resolver::Sockets;
use discovery::{Resolver, View};
use net::{Neighbour, Network, Overlay};
use os::signal::Shutdown;
use rpc_server::serve::Listening;
use stdx::IntoTree as _;
use store_client::StoreClient;

use crate::config::Config;
use crate::membership::members::{self, Members};
use crate::membership::recovery::fence::Fence;
use crate::membership::{admission, gateway, removal};
use crate::network::tenant::TenantNetwork;
use crate::network::{compose, failover, links, policy, reachability, ssh_relay};
use crate::permissions::{self, Socket};
use crate::store::Store;
use crate::tls::{acme, ca};
use crate::{bootstrap, datadir, encryption, entry, keyring, sinks, systemd};

/// Environment variable that names a log file to use instead of standard error.
pub const LOG_FILE: &str = "SLIPWAY_LOG_FILE";

/// Size at which the log is rotated; one old file is kept.
const LOG_BYTES_MAX: u64 = 32 << 20;

/// Runs until SIGTERM, SIGINT or `slipway host stop`. Jobs keep running after a signal; only `host stop` stops them.
pub fn run(config: &Config, version: &str) -> Result<()> {
    crate::linkage::check_static()?;
    os::log::init(log::LevelFilter::Info);
    // Before anything is written below it: its disk may not be mounted.
    datadir::check_there(config)?;
    removal::check(config)?;
    open_log(config).context("open the log")?;
    log::info!(host:% = config.host, version; "host starting");
    os::file::make_dir(&config.run_dir, 0o700)?;
    let _lock = datadir::lock(config)?;
    // First of all: from here on, the DNS queries of running jobs wait in the kernel and are not lost.
    let dns_address = SocketAddr::from((subnet(config)?.gateway(), crate::restart::DNS_PORT));
    let dns = Sockets::bind(dns_address).context("start the resolver")?;
    let shutdown = Shutdown::new();
    shutdown.on_signals().context("wait for signals")?;
    crate::heap::trim_heap(&shutdown)?;
    let systemd = systemd::Systemd::connect(config, &shutdown).context("connect to systemd")?;
    if config.port.is_some() {
        ca::ensure(config).context("create this host's certificate")?;
    }
    let (fence, members) = Fence::start(config, &shutdown)?;
    let store_socket = api::paths::store_socket(&config.run_dir);
    let keeper = Store::start(config, &members, &store_socket)?;
    let store = StoreClient::new(&store_socket);
    let encryption = encryption::Local::load(config);
    let network = network(config, members.neighbours(), &encryption).context("set up the network of jobs")?;
    let (view, projects) = resolver(config, dns, &network, &store, &shutdown).context("start the resolver")?;
    policy::follow(config, &network, &store, &shutdown).context("follow the network policy")?;
    // Before the agent, which waits for a quorum.
    let warnings = entry::names::start(config, &store, &shutdown).context("start the name server")?;
    // Before the agent, which mounts the directories of these sockets into jobs.
    let member_api = pg_appliance::member_api::serve(
        MemberApiHost(config.clone(), store.clone()),
        config.run_dir.clone(),
        &store,
        &shutdown,
    )?;
    let data_dir = config.data_dir.clone();
    let claim_of = Box::new(move |pid| containerd_lite::Peer::claim(&data_dir, pid));
    let placement = scheduler::custom::serve(claim_of, &config.run_dir, &store, &shutdown)?;
    if removal::is_removed_from_etcd(config, &store.clone().retry_timeout(std::time::Duration::ZERO)) {
        return leave(config, &network);
    }
    let agent = match Agent::start(agent_options(config, version, &network, &store, &shutdown)?) {
        Err(AgentError::Enter { source, .. }) if source.is_removed() || removal::check(config).is_err() => {
            return leave(config, &network);
        }
        started => started.context("start the host agent")?,
    };
    fence.attach(&agent);
    let _ = warnings.set(agent.clone());
    entry::follow(config, &agent, &store, &shutdown).context("report whether this host takes visitors")?;
    crate::damage::follow(config, &agent, &store, &shutdown).context("report damaged blobs")?;
    encryption.follow(config, &network, &agent, &store, &shutdown).context("follow the encryption between hosts")?;
    let ring = keyring::start(config, &members, &store, &agent, &shutdown).context("serve the keyring")?;
    let metrics = crate::metrics::Metrics::start(config, &agent, &shutdown).context("sample metrics")?;
    let bootstrapping = bootstrap::Activity::default();
    let upgrading =
        crate::upgrade::serve(config, version, bootstrapping.clone(), &shutdown).context("serve upgrades")?;
    let started = Shutdown::new();
    let tables = std::sync::Arc::new(health::Tables::default());
    let listening = agent
        .serve_with(|service| {
            let service = crate::operator::serve(metrics.serve(service), config, &store);
            let service = crate::health::serve(service, config, &network, &tables);
            crate::barrier::serve(service, config, &store, &started)
        })
        .context("serve the host's API")?;
    links::follow(config, &network, &view, &projects, &store, &shutdown).context("link jobs to services")?;
    if config.port.is_some() {
        ssh_relay::relay(config, &view, &shutdown).context("relay pushes to other hosts")?;
        failover::follow(&agent, &view, &store, &shutdown).context("follow the primaries of datastores")?;
    }
    acme::order(config, &store, &shutdown).context("order certificates")?;
    crate::backups::start(config, &agent, &store, &shutdown).context("run backups")?;
    let tenants = TenantNetwork::new(config, &network);
    crate::log_retention::follow(config, &store, &shutdown).context("apply the retention of logs")?;
    sinks::follow(config, &tenants, &store, &shutdown).context("ship logs to sinks")?;
    let discovering = discovery::serve(
        &paths::discovery_socket(&config.run_dir),
        permissions::of(config, Socket::Discovery),
        &store,
        &shutdown,
    );
    let discovering = discovering.context("serve the API of discovery")?;
    if let Some(port) = config.port {
        accept_hosts(config, port, &members, &agent, &store, &shutdown).context("accept other hosts")?;
        follow_hosts(config, &members, &network, &agent, &store, &shutdown)?;
    }
    started.ask();
    crate::health::start(config, &tenants, &store, tables, &shutdown).context("evaluate conditions")?;
    start_bootstrap(config, &agent, &store, bootstrapping, &shutdown).context("start the bootstrap")?;
    log::info!(host:% = config.host; "host started");
    systemd.ready(&agent);
    shutdown.wait();
    systemd.stopping();
    log::info!("host stopping");
    [listening, discovering, member_api, placement, upgrading].into_iter().chain(ring).for_each(Listening::finish);
    crate::restart::before_exit(config);
    metrics.finish();
    drop(agent);
    // The store outlives everything that writes to it.
    keeper.close();
    log::info!("host stopped");
    Ok(())
}

/// Starts the thread that installs the system apps, which only the leader does.
fn start_bootstrap(
    config: &Config,
    agent: &Agent,
    store: &StoreClient,
    activity: bootstrap::Activity,
    shutdown: &Shutdown,
) -> Result<()> {
    let config = config.clone();
    let agent = agent.clone();
    let store = store.clone();
    let shutdown = shutdown.clone();
    os::thread::spawn("bootstrap", move || {
        while let Err(error) = crate::identity::apply_initial(&config, &store) {
            log::warn!(error:% = format!("{error:#}"); "the restored identity is not in the store yet");
            if shutdown.wait_for(std::time::Duration::from_secs(1)) {
                return;
            }
        }
        if config.port.is_some() && !members::is_leader(&config, &store, &shutdown) && !shutdown.asked() {
            activity.end();
            members::wait_until_oldest(&config, &store, &shutdown);
        }
        bootstrap::run(&config, &agent, &activity, &shutdown);
    })?;
    Ok(())
}

/// Starts certificate maintenance, the join endpoint and the TLS gateway.
fn accept_hosts(
    config: &Config,
    port: u16,
    members: &Members,
    agent: &Agent,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<()> {
    ca::start(config, agent, store, shutdown)?;
    admission::serve(config, store, shutdown)?;
    gateway::open(config, port, members, store, shutdown)
}

/// End a daemon that finds at its start that its host was removed.
fn leave(config: &Config, network: &Network) -> Result<()> {
    // Jobs may have outlived the last daemon, and no agent will adopt them.
    removal::note(config);
    let _ = containerd_lite::sweep(&config.data_dir, &config.instance)?;
    network.teardown()?;
    removal::check(config)
}

/// Tracks the other hosts, checks that jobs reach them, and watches for the removal of this host.
fn follow_hosts(
    config: &Config,
    members: &Members,
    network: &Network,
    agent: &Agent,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<()> {
    members.follow(config, network, store, shutdown).context("follow the other hosts")?;
    let (known, jobs, telling, until) = (members.clone(), network.clone(), agent.clone(), shutdown.clone());
    let own = config.clone();
    os::thread::spawn("reach", move || reachability::watch(&own, &known, &jobs, &telling, &until))?;
    let (own, members, known) = (config.clone(), members.clone(), store.clone());
    let (agent, until) = (agent.clone(), shutdown.clone());
    os::thread::spawn("removal", move || removal::watch(&own, &members, &known, &agent, &until))?;
    Ok(())
}

/// The file that `slipway host log` shows.
pub fn log_file(config: &Config) -> PathBuf {
    config.data_dir.join("host.log")
}

fn open_log(config: &Config) -> std::io::Result<()> {
    match std::env::var_os(LOG_FILE) {
        Some(path) => os::log::to_file(Path::new(&path), LOG_BYTES_MAX),
        None if systemd::has_journal() => os::log::to_file_and_journal(&log_file(config), LOG_BYTES_MAX),
        None => Ok(()),
    }
}

/// The host's services for the member API of datastores.
struct MemberApiHost(Config, StoreClient);

impl pg_appliance::member_api::Host for MemberApiHost {
    fn claim(&self, pid: i32) -> Option<types::host::Claim> {
        containerd_lite::Peer::claim(&self.0.data_dir, pid)
    }

    fn authority(&self) -> Result<Option<trust::ClusterCa>, types::ApiError> {
        let found = self.0.port.map(|_| ca::load(&self.0, &self.1)).transpose();
        found.map_err(|error| types::Fault::Unavailable.error(format!("{error:#}")))
    }

    fn open(&self, owner: &str, text: &str) -> Result<String, types::ApiError> {
        keyring::open_for(&self.0, owner, text)
            .map_err(|error| types::Fault::SecretKeyMissing.error(format!("{error:#}")))
    }
}

fn subnet(config: &Config) -> Result<net::Subnet> {
    let subnet = format!("{}/{}", config.subnet.address, config.subnet.prefix);
    subnet.parse().map_err(|error| anyhow::anyhow!("subnet {subnet}: {error}"))
}

/// Creates or adopts this host's job network.
fn network(config: &Config, neighbours: Vec<Neighbour>, encryption: &encryption::Local) -> Result<Network> {
    let host_port = Some(config.ssh_port);
    let options = net::Options {
        bridge: bootstrap::bridge(config),
        table: config.instance.clone(),
        subnet: subnet(config)?,
        uplink: None,
        dns_port: crate::restart::DNS_PORT,
        host_ports: std::iter::once(config.http_port).chain(config.https_port).collect(),
        overlay: config.port.map(|port| Overlay {
            port,
            neighbours,
            transports: encryption.transports(port),
            host_port,
        }),
        reach: links::load(config).unwrap_or_default(),
        access: policy::load(config),
    };
    Ok(Network::open(options)?)
}

fn agent_options(
    config: &Config,
    version: &str,
    network: &Network,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<containerd_lite::Options> {
    Ok(containerd_lite::Options {
        host: config.host.clone(),
        version: version.to_owned(),
        zone: String::new(),
        tags: BTreeMap::new(),
        address: match config.port {
            Some(_) => config.reached_at()?,
            None => IpAddr::V4(Ipv4Addr::LOCALHOST),
        },
        addresses: match config.port {
            Some(_) => net::own_addresses(&bootstrap::bridge(config))?.into_iter().map(IpAddr::V4).collect(),
            None => Vec::new(),
        },
        public_addresses: entry::public_addresses(config)?,
        door: config.port,
        data_dir: config.data_dir.clone(),
        run_dir: config.run_dir.clone(),
        cgroup_root: config.instance.clone(),
        binary: std::env::current_exe().context("find this binary")?,
        net: Some(network.clone()),
        store: store.clone(),
        sight: permissions::visible_sockets,
        trash: Some(&crate::trash::StoredTrash),
        visitors: permissions::of(config, Socket::HostApi),
        shutdown: shutdown.clone(),
        operator_env: std::env::vars().into_map(),
        operator_home: std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from),
    })
}

/// Starts the resolver, and returns the services and the Compose projects that it answers from.
fn resolver(
    config: &Config,
    sockets: Sockets,
    network: &Network,
    store: &StoreClient,
    shutdown: &Shutdown,
) -> Result<(View, compose::Projects)> {
    let view = View::follow(store, shutdown)?;
    let projects = compose::Projects::load(config, network);
    Resolver::start(discovery::resolver::Options {
        sockets,
        resolv_conf: PathBuf::from("/etc/resolv.conf"),
        upstreams: Vec::new(),
        view: view.clone(),
        aliases: projects.aliases.clone(),
        shutdown: shutdown.clone(),
    })?;
    Ok((view, projects))
}

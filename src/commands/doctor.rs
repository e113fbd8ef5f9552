//! The checks of `doctor` that need a host. A problem is recorded, not returned as an error, and every check has a short timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use api::discovery::{INSTANCES, OBSERVERS};
use api::host as host_api;
use api::objects::chosen_domain;
use api::overview::{self, ClusterStatus};
use cli::Context;
use cli::cluster::doctor::findings::Seen;
use containerd_lite::ports;
use hostd::config::{Config, Raw};
use nix::sys::statvfs::statvfs;
use store_client::StoreClient;
use types::{Fault, HostId};

use crate::host_config::HostConfig as _;

/// Timeout for the router to respond, and for routers to see a change.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Controllers of control groups without which jobs have no limits.
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];

pub(crate) fn inspect(context: &Context) -> Result<Seen> {
    let version = crate::PROGRAM.build();
    let mut seen = Seen { kernel: kernel(), lacks: lacks(), version, ..Seen::default() };
    let config = match context.host_config() {
        Ok(config) => config,
        Err(error)
            if error.downcast_ref::<types::ApiError>().is_some_and(|error| error.fault() == Fault::NoCluster) =>
        {
            let file = context.config_file();
            seen.no_cluster = Some(file.display().to_string());
            Raw::default().complete().check(&file)?
        }
        Err(error) => return Err(error),
    };
    seen.disk = disk(&config.data_dir);
    if seen.no_cluster.is_none() {
        let host = rpc::Client::socket(&api::paths::host_socket(&config.run_dir)).timeout(Some(ANSWER_MAX));
        let answer = host.call(&host_api::STATUS, &[], &());
        if let Err(rpc::CallError::Connect { source, .. }) = &answer
            && source.kind() == ErrorKind::PermissionDenied
        {
            return Err(Fault::NotRoot.error("only root can inspect the host").into());
        }
        match answer {
            Ok(_) => {
                seen.daemon = Some(true);
                seen.lacks_reflinks = matches!(host.call(&host_api::REFLINKS, &[], &()), Ok(false));
                match host.call(&host_api::JOBS, &[], &()) {
                    Ok(jobs) => seen.diverted = diverted(&jobs),
                    Err(error) => seen.unknown.push(("the ports of jobs", cause(&error))),
                }
            }
            Err(rpc::CallError::Connect { .. }) => seen.daemon = Some(false),
            Err(error) => seen.unknown.push(("this host's daemon and its cluster", cause(&error))),
        }
        seen.removed = hostd::removal::check(&config).err().map(|error| error.to_string());
        seen.certificate_days = certificate_days(&config);
        // The store is a part of the daemon.
        if seen.daemon.is_some() {
            seen.domain = domain(&config);
        }
        seen.trusted_headers = (!config.trusted_proxies.is_empty()).then(|| config.trusted_headers.clone());
    }
    if seen.daemon == Some(true) {
        cluster(&config, &mut seen);
    } else if let Some(cluster) = seen.daemon.and_then(|_| waiting_store(&config)) {
        seen.daemon = Some(true);
        seen.cluster = Some(cluster);
    } else if seen.unknown.is_empty() {
        seen.taken = taken(&config);
    }
    Ok(seen)
}

/// The reason why a daemon that accepted the connection gave no result.
fn cause(error: &rpc::CallError) -> String {
    match error {
        rpc::CallError::Lost { source, .. } if matches!(source.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            format!("the daemon did not respond within {} s", ANSWER_MAX.as_secs())
        }
        _ => os::text::chain(error),
    }
}

/// The ports that jobs publish, and on which a program of the host also waits for other machines.
fn diverted(jobs: &[host_api::HostJob]) -> Vec<(u16, String)> {
    let listening = ports::listening(std::process::id().cast_signed());
    let is_wanted = |port: &u16| listening.iter().any(|address| address.port() == *port && !address.ip().is_loopback());
    let of_job = |job: &host_api::HostJob| {
        let ports = job.spec.published.iter().map(|port| port.host).filter(is_wanted);
        Vec::from_iter(ports.map(|port| (port, job.spec.app_name.to_string())))
    };
    jobs.iter().filter(|job| job.status.pid.is_some()).flat_map(of_job).collect()
}

/// The store of a daemon that has started without a quorum. It serves nothing else until there is one.
fn waiting_store(config: &Config) -> Option<ClusterStatus> {
    let store = overview::store(&config.run_dir).ok().filter(|store| store.leader.is_none())?;
    Some(ClusterStatus {
        store,
        hosts: Vec::new(),
        draining: BTreeSet::new(),
        trouble: BTreeMap::new(),
        backups: Vec::new(),
        conditions: None,
        encryption: None,
    })
}

fn kernel() -> String {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    release.trim().to_owned()
}

fn lacks() -> Vec<String> {
    let mut lacks = Vec::new();
    let filesystems = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    // A module is loaded on first use.
    let is_module = || Path::new("/sys/module/overlay").exists() || modules_have("overlay");
    if !filesystems.lines().any(|line| line.trim_start_matches("nodev").trim() == "overlay") && !is_module() {
        lacks.push("overlayfs".to_owned());
    }
    if !Path::new("/proc/self/ns/user").exists() {
        lacks.push("user namespaces".to_owned());
    }
    let second = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers").unwrap_or_default();
    let first = fs::read_to_string("/proc/cgroups").unwrap_or_default();
    let is_on = |name: &str| {
        let enabled = |line: &str| line.split_whitespace().next() == Some(name) && line.trim_end().ends_with('1');
        second.split_whitespace().any(|one| one == name) || first.lines().any(enabled)
    };
    let missing = CONTROLLERS.into_iter().filter(|name| !is_on(name));
    lacks.extend(missing.map(|name| format!("the control group {name}")));
    lacks
}

fn modules_have(name: &str) -> bool {
    let list = format!("/lib/modules/{}/modules.dep", kernel());
    fs::read_to_string(list).unwrap_or_default().lines().any(|line| line.contains(&format!("/{name}.ko")))
}

/// Free and total bytes of the disk that a directory is on, or would be created on.
fn disk(dir: &Path) -> Option<(u64, u64)> {
    let there = dir.ancestors().find(|dir| dir.exists())?;
    let stat = statvfs(there).ok()?;
    let block = stat.fragment_size();
    Some((stat.blocks_available().saturating_mul(block), stat.blocks().saturating_mul(block)))
}

fn certificate_days(config: &Config) -> Option<u64> {
    let _ = config.port?;
    let renewed = fs::metadata(hostd::tls::ca::files(config).certificate).ok()?.mtime();
    let now = os::clock::wall().unix_millis() / 1000;
    Some(now.saturating_sub(u64::try_from(renewed).ok()?) / 86_400)
}

/// Needed ports that other programs hold. Jobs outlive the daemon and keep their own.
fn taken(config: &Config) -> Vec<(u16, String)> {
    let wanted = [Some(config.http_port), Some(config.ssh_port), config.port, config.port.map(|port| port + 1)];
    let holder = |port: u16| ports::holder(port).filter(|holder| !crate::commands::host::is_ours(holder, config));
    wanted.into_iter().flatten().filter_map(|port| Some((port, holder(port)?.to_string()))).collect()
}

/// Names of localhost need no DNS.
fn domain(config: &Config) -> Option<(String, Result<(), String>)> {
    let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(ANSWER_MAX).stale();
    let domain = &chosen_domain(&store).ok().flatten().unwrap_or_else(|| config.domain.clone());
    if domain.ends_with("localhost") {
        return None;
    }
    let found = (format!("slipway-doctor.{domain}"), config.http_port).to_socket_addrs();
    Some((domain.clone(), found.map(drop).map_err(|error| error.to_string())))
}

fn cluster(config: &Config, seen: &mut Seen) {
    let known = hostd::members::last_known(config).unwrap_or_default();
    match health::status::<anyhow::Error>(&config.run_dir, known) {
        Ok(cluster) => seen.cluster = Some(cluster),
        Err(error) => seen.cluster_error = Some(format!("{error:#}")),
    }
    seen.router = router(config.http_port);
    if seen.router.is_none() {
        seen.unknown.push(("this host's router", format!("no response within {} s", ANSWER_MAX.as_secs())));
    }
    if let Some(cluster) = seen.cluster.as_ref().filter(|cluster| cluster.store.leader.is_some()) {
        let responding: Vec<HostId> =
            cluster.hosts.iter().filter(|host| host.status.is_some()).map(|host| host.id.clone()).collect();
        let ports =
            Vec::from_iter([Some(config.http_port), config.https_port, Some(config.ssh_port)].into_iter().flatten());
        seen.probes = api::probes::run(&config.run_dir, &responding, &ports);
        let store = StoreClient::new(&api::paths::store_socket(&config.run_dir)).retry_timeout(ANSWER_MAX);
        match behind(&store) {
            Ok(routers) => seen.routers_behind = routers,
            Err(error) => seen.unknown.push(("the routers", format!("{error:#}"))),
        }
    }
}

/// Sends a request without a host name, which not even a route for `*` gets. The router marks its own error responses with a header.
/// `None` is a timeout.
fn router(port: u16) -> Option<Result<(), String>> {
    let answer = || -> std::io::Result<String> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut stream = TcpStream::connect_timeout(&address, ANSWER_MAX)?;
        stream.set_read_timeout(Some(ANSWER_MAX))?;
        stream.write_all(b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n")?;
        let mut head = vec![0; 4096];
        let got = stream.read(&mut head)?;
        Ok(String::from_utf8_lossy(&head[..got]).to_ascii_lowercase())
    };
    match answer() {
        Ok(head) if head.contains("x-slipway-error") => Some(Ok(())),
        Ok(_) => Some(Err(format!("something else answers on port {port}"))),
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => None,
        Err(error) => Some(Err(error.to_string())),
    }
}

/// Routers that have not seen the latest change within the timeout.
fn behind(store: &StoreClient) -> Result<Vec<String>> {
    let newest = INSTANCES.select(store, Some)?.iter().map(|row| row.revision).max().unwrap_or(0);
    let late = || -> Result<Vec<String>> {
        let routers = OBSERVERS.list(store, &[])?.0;
        Ok(routers.into_iter().filter(|row| row.value.seen < newest).map(|row| row.id).collect())
    };
    let _ = os::clock::wait_for(ANSWER_MAX, || late().is_ok_and(|late| late.is_empty()).then_some(()));
    late()
}

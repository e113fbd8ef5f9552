//! The paths of the platform's sockets on a host.

use std::path::{Path, PathBuf};

use host_types::{HostId, JobId};
use rpc::services::sockets_in;
pub use rpc::services::{service_dir, services_dir};

/// The default run directory, and its path inside system jobs.
pub const RUN_DIR: &str = "/run/slipway";

/// The store's API.
#[must_use]
pub fn store_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("store.sock")
}

/// The host's API.
#[must_use]
pub fn host_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("host.sock")
}

/// The keyring's API, through which the controller encrypts and decrypts values.
#[must_use]
pub fn keyring_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("ring.sock")
}

/// The keyring's API for routers, which decrypts only the keys of route certificates.
#[must_use]
pub fn route_keys_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("route-keys.sock")
}

/// The directory of [`member_api_socket`]: the only part of the run directory that datastore members see.
#[must_use]
pub fn member_api_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("desk")
}

/// The directory in which the daemon tells shims until when they may run jobs on volumes with a standby.
#[must_use]
pub fn volume_leases_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("volume-leases")
}

/// The member API of datastores.
#[must_use]
pub fn member_api_socket(run_dir: &Path) -> PathBuf {
    member_api_dir(run_dir).join("desk.sock")
}

/// The directory of [`placement_socket`]: the only part of the run directory that custom schedulers see.
#[must_use]
pub fn placement_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("placement")
}

/// The API for apps that schedule services.
#[must_use]
pub fn placement_socket(run_dir: &Path) -> PathBuf {
    placement_dir(run_dir).join("api.sock")
}

/// The API of discovery, on every host.
#[must_use]
pub fn discovery_socket(run_dir: &Path) -> PathBuf {
    run_dir.join("discovery.sock")
}

/// The API of any host of the cluster.
#[must_use]
pub fn host_socket_of(run_dir: &Path, host: &HostId) -> PathBuf {
    hosts_dir(run_dir).join(format!("{host}.sock"))
}

/// A system service as the jobs on one host offer it.
#[must_use]
pub fn service_socket_at(run_dir: &Path, service: &str, host: &HostId) -> PathBuf {
    hosts_dir(run_dir).join(format!("{host}-{service}.sock"))
}

/// The other hosts at which a system service can be reached, each with the socket for it.
#[must_use]
pub fn services_at(run_dir: &Path, service: &str) -> Vec<(HostId, PathBuf)> {
    let end = format!("-{service}.sock");
    let host = |path: PathBuf| {
        let host = path.file_name()?.to_str()?.strip_suffix(&end)?.parse().ok()?;
        Some((host, path))
    };
    sockets_in(&hosts_dir(run_dir)).into_iter().filter_map(host).collect()
}

/// The other hosts, each with the socket of its API.
#[must_use]
pub fn other_hosts(run_dir: &Path) -> Vec<(HostId, PathBuf)> {
    // This host's own socket has a second name there.
    let others = sockets_in(&hosts_dir(run_dir)).into_iter().filter(|path| !path.is_symlink());
    others.filter_map(|path| Some((path.file_stem()?.to_str()?.parse().ok()?, path))).collect()
}

/// The directory of the sockets that lead to hosts.
#[must_use]
pub fn hosts_dir(run_dir: &Path) -> PathBuf {
    run_dir.join("hosts")
}

/// The socket of a system service wherever in the cluster it runs. It comes after those of jobs here in the order of names.
#[must_use]
pub fn service_anywhere(run_dir: &Path, service: &str) -> PathBuf {
    service_dir(run_dir, service).join("other.sock")
}

/// The sockets of those jobs of a system service that are on this host. Dead ones may be among them.
#[must_use]
pub fn sockets_here(run_dir: &Path, service: &str) -> Vec<PathBuf> {
    let elsewhere = service_anywhere(run_dir, service);
    let mut sockets = sockets_in(&service_dir(run_dir, service));
    sockets.retain(|socket| *socket != elsewhere);
    sockets
}

/// The socket of one job of a system service. Socket paths are short, so only the job's short id is in it.
#[must_use]
pub fn service_socket(run_dir: &Path, service: &str, job: &JobId) -> PathBuf {
    service_dir(run_dir, service).join(format!("{}.sock", job.short()))
}

/// The default TCP port of a host's TLS gateway.
pub const PORT: u16 = 7400;

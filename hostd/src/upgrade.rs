//! This host's side of `slipway upgrade`: it stores builds, reports which binary its processes run, and starts the installer.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Context as _, Result, bail};
use api::upgrade::{Build, HostState, INSTALL, Install, STAGE, STATE, TARGET};
use containerd_lite::Peer;
use os::signal::Shutdown;
use rpc::Client;
use rpc::remote::Remote;
use rpc_server::Service;
use rpc_server::serve::Listening;
use types::host::Host;
use types::{ApiError, Digest, Fault, ReleaseId};

use crate::bootstrap;
use crate::config::Config;
use crate::permissions::{self, Socket};

mod builds;
pub mod installer;
mod package;

use builds::Builds;
pub use builds::{digest_of, save};

/// The running binary, also after its file has been replaced.
const OWN_BINARY: &str = "/proc/self/exe";

pub(crate) fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("upgrade.sock")
}

/// A client for the upgrade API of any host of the cluster.
///
/// # Errors
/// If this host's certificate cannot be read, or the other host's record has no address.
pub fn client(config: &Config, host: &Host) -> Result<Client> {
    if host.id == config.host {
        return Ok(Client::socket(&socket(&config.run_dir)));
    }
    let port = host.port.with_context(|| format!("{} accepts no connections from other hosts", host.id))?;
    let address = std::net::SocketAddr::new(host.address.parse()?, port).to_string();
    Ok(Client::remote(&Remote::new(vec![address], crate::tls::ca::files(config).client()?.to(TARGET))))
}

/// Serves the API until `shutdown`.
pub(crate) fn serve(
    config: &Config,
    version: &str,
    bootstrap: bootstrap::Activity,
    shutdown: &Shutdown,
) -> Result<Listening> {
    let upgrader = Upgrader {
        config: config.clone(),
        version: version.to_owned(),
        installed: std::env::current_exe().context("find this binary")?,
        bootstrap,
        digests: Mutex::default(),
    };
    let service = Service::new(Arc::new(upgrader))
        .on(&STATE, |upgrader, _, ()| upgrader.state().map_err(api_error))
        .on(&INSTALL, |upgrader, _, request| upgrader.install(&request).map_err(api_error))
        .raw(&STAGE, |upgrader, call, exchange| {
            let keep = call.query("keep").unwrap_or_default();
            let build = upgrader.stage(call.param(0), keep, &mut exchange.body()).map_err(api_error)?;
            exchange.json(200, &build)
        });
    Ok(service.listen_to(permissions::of(config, Socket::Upgrade), &socket(&config.run_dir), shutdown)?)
}

/// The kernel's boot id, and the start time of the first process. A host in a container shares its kernel.
fn boot() -> String {
    let read = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
    let first = read("/proc/1/stat");
    let started = first.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(19));
    format!("{}/{}", read("/proc/sys/kernel/random/boot_id").trim(), started.unwrap_or_default())
}

fn api_error(error: anyhow::Error) -> ApiError {
    error.downcast().unwrap_or_else(|error: anyhow::Error| Fault::UpgradeFailed.error(format!("{error:#}")))
}

struct Upgrader {
    config: Config,
    version: String,
    /// The path from which the daemon was started.
    installed: PathBuf,
    bootstrap: bootstrap::Activity,
    /// The digests of binaries, by device, inode and the inode's time of change.
    digests: Mutex<BTreeMap<[i128; 4], Digest>>,
}

impl Upgrader {
    fn state(&self) -> Result<HostState> {
        let builds = Builds::of(&self.config);
        let running = Build { digest: self.digest(Path::new(OWN_BINARY))?, version: self.version.clone() };
        // In this order: an installer writes its result before it releases the lock.
        let is_installing = builds.is_locked()?;
        let last = builds.last()?;
        Ok(HostState {
            pid: std::process::id(),
            boot: boot(),
            architecture: types::artifact::ARCHITECTURE.to_owned(),
            is_packaged: package::owns(&self.installed),
            is_installing,
            is_bootstrapping: self.bootstrap.is_busy(),
            last,
            outdated: self.outdated(&running.digest)?,
            running,
        })
    }

    fn digest(&self, binary: &Path) -> Result<Digest> {
        let file = std::fs::metadata(binary)?;
        let key = [file.dev().into(), file.ino().into(), file.ctime().into(), file.ctime_nsec().into()];
        let mut digests = self.digests.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = digests.get(&key) {
            return Ok(known.clone());
        }
        let digest = digest_of(binary)?;
        digests.insert(key, digest.clone());
        Ok(digest)
    }

    /// A job keeps the binary that was installed when it started.
    fn outdated(&self, running: &Digest) -> Result<BTreeMap<String, BTreeSet<ReleaseId>>> {
        let mut outdated: BTreeMap<String, BTreeSet<ReleaseId>> = BTreeMap::new();
        for entry in std::fs::read_dir("/proc")?.flatten() {
            let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            let command = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let is_role = |app: &&str| command == format!("{}\0{app}\0", bootstrap::JOB_BINARY).as_bytes();
            let Some(app) = bootstrap::all_roles().find(is_role) else { continue };
            let claim = Peer::claim(&self.config.data_dir, pid).filter(|claim| claim.spec.app_name.as_str() == app);
            // An error means that the process has ended.
            if let Some(claim) = claim
                && self.digest(&entry.path().join("exe")).is_ok_and(|digest| digest != *running)
            {
                outdated.entry(app.to_owned()).or_default().extend(claim.spec.release);
            }
        }
        Ok(outdated)
    }

    fn stage(&self, sha256: &str, keep: &str, file: &mut dyn Read) -> Result<Build> {
        let builds = Builds::of(&self.config);
        let _lock = builds.lock()?;
        let running = self.digest(Path::new(OWN_BINARY))?;
        builds.prune(&Vec::from_iter(keep.split(',').chain([running.as_str()])))?;
        builds.stage(&Digest::parse(sha256)?, file)
    }

    fn install(&self, request: &Install) -> Result<()> {
        let builds = Builds::of(&self.config);
        let running = self.digest(Path::new(OWN_BINARY))?;
        if request.build != running && !builds.has(&request.build) {
            bail!("{} does not have the build {}", self.config.host, request.build.short());
        }
        installer::start(&self.config, &self.installed, request)
    }
}

//! Executes the job state machine's slow effects on workers. Each returns an event; there is no policy here.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Child;

use data_dir::disk;
use data_dir::jobdir::{JobDir, ShimLock};
use discovery::Resolver;
use host_types::host::Claim;
use host_types::job::{
    DownReason, FileSource, Isolation, JobSpec, LayerForm, Lifecycle, NetworkMode, PlatformAccess, PublishedPort,
};
use host_types::{ApiError, AppName, Code, Digest, Fault, JobId, VolumeName};
use net::Network;
use nix::unistd::Pid;
use os::file::Durability;
use rpc::tls::CA_BUNDLES;
use runtime::cgroup::Cgroup;
use stack::{self, StackOptions};
use store_client::StoreClient;
use volumes::Volumes;

use crate::container_spec::{self, RunResources, SocketView};
use crate::core::host_health::SelfTest;
use crate::core::job::{EndSignal, Event, Hold, Retry};
use crate::layers::{LayerError, Layers, patch};
use crate::limits::SHIM_LEAVES;
use crate::monitors::Stopped;
use crate::secrets;
use crate::shim::call::{self, Launched, ShimCallError};
use crate::shim::names;
use crate::steps;
use crate::users::UserRanges;

/// The resources that effects need.
#[derive(Clone, Debug)]
pub(crate) struct Tools {
    pub(crate) jobs: PathBuf,
    pub(crate) trash: PathBuf,
    /// The changes of build steps that have ended, until they become layers.
    pub(crate) changes: PathBuf,
    pub(crate) binary: PathBuf,
    pub(crate) run_dir: PathBuf,
    pub(crate) sight: fn(&AppName) -> SocketView,
    pub(crate) cgroup_root: String,
    pub(crate) layers: Layers,
    pub(crate) stack: StackOptions,
    pub(crate) volumes: Volumes,
    pub(crate) leases: volumes::standby::lease::Leases,
    pub(crate) store: StoreClient,
    pub(crate) stopped: Stopped,
    pub(crate) health: crate::health::Health,
    pub(crate) reclaimer: crate::trash::Reclaimer,
    pub(crate) users: UserRanges,
    pub(crate) net: Option<Network>,
    pub(crate) ring: PathBuf,
}

/// A worker's result.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) event: Event,
    pub(crate) made: Option<Made>,
}

/// The resources of a created job.
#[derive(Debug)]
pub(crate) struct Made {
    /// The shim, to be reaped.
    pub(crate) shim: Child,
    pub(crate) pid: i32,
    pub(crate) address: Option<Ipv4Addr>,
}

impl From<Event> for Done {
    fn from(event: Event) -> Done {
        Done { event, made: None }
    }
}

/// A preparation failure, and whether it is transient.
struct Failure {
    reason: String,
    retry: Retry,
}

impl Failure {
    fn never(error: &dyn std::error::Error) -> Failure {
        Failure { reason: os::text::chain(error), retry: Retry::Never }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Failure {
        let hint = error.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
        let retry = if error.retryable { Retry::Later } else { Retry::Never };
        Failure { reason: format!("{}{hint}", error.told()), retry }
    }
}

fn io_failure(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Failure {
    let what = format!("{action} {}", path.display());
    move |error| Failure { reason: format!("{what}: {error}"), retry: Retry::Later }
}

impl Tools {
    /// The directory of a job.
    pub(crate) fn dir(&self, job: &JobId) -> JobDir {
        JobDir::of(&self.jobs, job)
    }

    /// Layers, volumes, scratch space, files: all that is needed before the job can be created.
    pub(crate) fn prepare(&self, claim: &Claim, run: u32) -> Event {
        let place = self.place(claim, run).and_then(|place| {
            let mut plan = container_spec::shim_plan(&claim.job, run, &claim.spec, &place);
            if claim.spec.platform != PlatformAccess::MemberApi {
                plan.leases.extend(
                    claim
                        .spec
                        .volumes
                        .iter()
                        .filter(|mount| !mount.each_host)
                        .map(|mount| self.leases.path(&mount.volume)),
                );
            }
            if let Some(step) = &claim.spec.step {
                let layers = |digests: &[Digest]| self.patched(&claim.job, self.layers_of(digests, LayerForm::Image)?);
                steps::container::adapt(&mut plan.spec, step, &place, layers)?;
            }
            let saved = self.dir(&claim.job).save(names::PLAN, &plan, Durability::Atomic);
            saved.map_err(|error| Failure { reason: os::text::chain(&error), retry: Retry::Later })
        });
        match place {
            Ok(()) => Event::Prepared { run },
            Err(Failure { reason, retry }) => {
                self.health.check(SelfTest::Storage);
                Event::PrepareFailed { run, reason: Fault::StartFailed.stamp(&reason), retry }
            }
        }
    }

    /// Fetch a layer that this host did not build, from the blob store or, for a stack layer, from another host.
    fn layer(&self, digest: &Digest, form: LayerForm) -> Result<PathBuf, Failure> {
        let error = match self.layers.ensure(digest, form) {
            Ok(path) => return Ok(path),
            Err(error) => error,
        };
        if matches!(&error, LayerError::Fetch { source, .. } if source.retryable) {
            self.health.check(SelfTest::Blobs);
        }
        if !matches!(&error, LayerError::Fetch { source, .. } if source.code == Code::NotFound) {
            return Err(ApiError::from(error).into());
        }
        match stack::share::fetch(&self.stack, digest) {
            Ok(Some(layer)) => Ok(layer.dir),
            Ok(None) => Err(ApiError::from(error).into()),
            Err(source) => Err(Failure { reason: os::text::chain(&source), retry: Retry::Later }),
        }
    }

    fn layers_of(&self, digests: &[Digest], form: LayerForm) -> Result<Vec<PathBuf>, Failure> {
        let stack = stack::all(&self.stack);
        let dir = |digest: &Digest| match stack.iter().find(|layer| layer.digest == *digest) {
            Some(layer) => Ok(layer.dir.clone()),
            None => self.layer(digest, form),
        };
        digests.iter().map(dir).collect()
    }

    /// The directories to mount for the layers of an image. Patches last as long as the job's scratch space.
    fn patched(&self, job: &JobId, layers: Vec<PathBuf>) -> Result<Vec<PathBuf>, Failure> {
        Ok(patch::stack(&layers, &self.dir(job).scratch().join(format!("patches-{}", os::entropy::uuid())))?)
    }

    /// Fetch the layers of a job that has no claim yet.
    pub(crate) fn prefetch(&self, digests: &[Digest], form: LayerForm) -> Result<(), ApiError> {
        let fetched = self.layers_of(digests, form);
        fetched.map(drop).map_err(|failure| ApiError::retryable(Code::LayerFailed, failure.reason))
    }

    fn place(&self, claim: &Claim, run: u32) -> Result<RunResources, Failure> {
        let spec = &claim.spec;
        disk::check_space(&self.jobs).map_err(|error| Failure::from(ApiError::from(error)))?;
        self.stopped.check(spec, &self.jobs).map_err(Failure::from)?;
        let mut volumes = Vec::with_capacity(spec.volumes.len());
        for mount in &spec.volumes {
            if !mount.each_host && spec.platform != PlatformAccess::MemberApi {
                self.copy_into(&mount.volume, claim)?;
            }
            self.volumes.check_lease(&self.leases, &mount.volume)?;
            volumes.push((mount.path.clone(), self.volumes.for_job(&self.store, (claim, run), mount)?));
        }
        // Checked here so that a key that has not arrived yet causes a retry.
        secrets::check(&self.ring, spec).map_err(|error| Failure::from(ApiError::from(error)))?;
        let mut layers = self.layers_of(&spec.layers, spec.layer_form)?;
        let previous = spec.previous_layer.iter().filter(|layer| self.layers.path(layer, LayerForm::Plain).is_dir());
        layers.extend(previous.filter_map(|layer| self.layers.ensure(layer, LayerForm::Plain).ok()));
        let user_base = match spec.isolation {
            Isolation::Tenant => self.users.base(&spec.app).map_err(|error| Failure::never(&error))?,
            Isolation::Platform => 0,
        };
        let dir = self.dir(&claim.job);
        let scratch = dir.scratch();
        // Discard an earlier run's files: a volatile overlay rejects them, and a new run must not see them.
        self.discard(&scratch).map_err(io_failure("clear", &scratch))?;
        let (upper, work) = (scratch.join("upper"), scratch.join("work"));
        for path in [&upper, &work] {
            fs::create_dir_all(path).map_err(io_failure("make", path))?;
        }
        let files = [self.files(claim, &dir)?, crate::mounted_files::sources(spec, &layers)?].concat();
        let layers = if spec.layer_form == LayerForm::Image { self.patched(&claim.job, layers)? } else { layers };
        // Elsewhere than in a slug, the stack's files belong to root, and would make the volume useless to the job.
        for mount in spec.volumes.iter().filter(|mount| spec.image.is_some() || mount.path.starts_with("/app/")) {
            if spec.subpath(&mount.path).is_none() {
                self.volumes.seed(&mount.volume, &layers, &mount.path)?;
            }
        }
        for (mount, path) in spec.volumes.iter().filter_map(|mount| Some((mount, spec.subpath(&mount.path)?))) {
            self.volumes.ensure_subpath(&mount.volume, path, (spec.uid, spec.gid))?;
        }
        let sight = (self.sight)(&spec.app_name);
        if spec.platform == PlatformAccess::Sockets {
            let services = sight.services.iter().chain(sight.offers).copied().chain([spec.app_name.as_str()]);
            let folders = services.map(|name| host_api::paths::service_dir(&self.run_dir, name));
            for folder in folders.chain([host_api::paths::hosts_dir(&self.run_dir)]) {
                fs::create_dir_all(&folder).map_err(io_failure("make", &folder))?;
            }
        }
        Ok(RunResources {
            layers,
            upper,
            work,
            binary: self.binary.clone(),
            run_dir: self.run_dir.clone(),
            sight,
            user_base,
            volumes,
            files,
            writable_files: if spec.layer_form == LayerForm::Image { dir.network_files().into() } else { Vec::new() },
            cgroup_root: self.cgroup_root.clone(),
            ring: self.ring.clone(),
            daemon_env: self.stack.operator_env.clone(),
        })
    }

    /// Create a volume that is to start with the files of another job of the app.
    fn copy_into(&self, volume: &VolumeName, claim: &Claim) -> Result<(), Failure> {
        let Some(source) = self.volumes.pending_copy(&self.store, volume)? else { return Ok(()) };
        let (dir, job, name) = (self.dir(&source.job), source.job.short(), volume.within(&claim.spec.app));
        let old = dir.claim().ok().flatten().filter(|old| old.spec.app == claim.spec.app);
        // A job's files move from the one place to the other, so this is looked at first.
        let is_running = old.is_some() && dir.scratch().join("upper").exists();
        let Some(old) = old.filter(|_| dir.kept().exists()) else {
            let reason = match is_running {
                true => format!("volume {name} is to get the files of job {job}, which has not stopped"),
                false => format!(
                    "volume {name} is to get the files of job {job}, which are gone; after `slipway volume delete {name}` it starts empty"
                ),
            };
            return Err(Failure { reason, retry: if is_running { Retry::Later } else { Retry::Never } });
        };
        let mut layers = self.layers_of(&old.spec.layers, old.spec.layer_form)?;
        layers.push(dir.kept());
        let user_base = self.users.base(&claim.spec.app).map_err(|error| Failure::never(&error))?;
        Ok(self.volumes.create_from_job(&self.store, claim, volume, (&layers, user_base), &source.path)?)
    }

    fn files(&self, claim: &Claim, dir: &JobDir) -> Result<Vec<(String, PathBuf)>, Failure> {
        let spec = &claim.spec;
        let files = dir.files();
        os::file::make_dir_unsynced(&files, 0o755).map_err(|error| Failure::never(&error))?;
        let mut mounts = Vec::new();
        let mut put = |name: &str, target: &str, text: &[u8]| {
            let path = files.join(name);
            fs::write(&path, text).map_err(io_failure("write", &path))?;
            mounts.push((target.to_owned(), path));
            Ok::<(), Failure>(())
        };
        let hostname = container_spec::hostname(&claim.job, spec);
        put("resolv.conf", "/etc/resolv.conf", self.resolv_conf(spec).as_bytes())?;
        put("hosts", "/etc/hosts", hosts(&hostname, None).as_bytes())?;
        put("hostname", "/etc/hostname", format!("{hostname}\n").as_bytes())?;
        let on_disk = spec.files.iter().filter(|file| !secrets::is_secret(file));
        for (number, file) in on_disk.enumerate() {
            let text = match &file.source {
                FileSource::Text(text) => text.clone().into_bytes(),
                // The dashboard needs the bundle for one page only, which reports its absence.
                FileSource::CaBundle if spec.lifecycle == Lifecycle::System => ca_bundle().unwrap_or_default(),
                FileSource::CaBundle => ca_bundle()?,
            };
            put(&format!("file-{number}"), &file.path, &text)?;
        }
        Ok(mounts)
    }

    fn resolv_conf(&self, spec: &JobSpec) -> String {
        let of_host = || String::from_utf8_lossy(&fs::read("/etc/resolv.conf").unwrap_or_default()).into_owned();
        match (spec.network, &self.net) {
            (NetworkMode::Bridge, Some(net)) => Resolver::client_config(net.gateway().into(), &of_host()),
            (NetworkMode::Host, _) => of_host(),
            (NetworkMode::Bridge | NetworkMode::Loopback, _) => String::new(),
        }
    }

    /// Start the job's shim and attach its network.
    pub(crate) fn create(&self, claim: &Claim, run: u32) -> Done {
        let dir = self.dir(&claim.job);
        // While the shim mounts, the job gets its network.
        match call::launch(&self.binary, dir.path(), |pid| self.connect(claim, &dir, pid)) {
            Ok(Launched { shim, job, made: address }) => {
                Done { event: Event::Created { run }, made: Some(Made { shim, pid: job.pid, address }) }
            }
            Err(error) => {
                self.health.check(SelfTest::Storage);
                Done::from(Event::CreateFailed { run, reason: Fault::StartFailed.stamp(&os::text::chain(&error)) })
            }
        }
    }

    fn connect(&self, claim: &Claim, dir: &JobDir, pid: i32) -> Result<Option<Ipv4Addr>, String> {
        if claim.spec.network != NetworkMode::Bridge {
            return Ok(None);
        }
        let net = self.net.as_ref().ok_or("this host has no network for jobs")?;
        // A job with a service gets its ports once it is healthy.
        let at_once = if claim.spec.service.is_none() { claim.spec.published.as_slice() } else { &[] };
        for port in &claim.spec.published {
            // Publishing the port would take it from the program that listens on it.
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port.host)).map_err(|error| {
                Fault::PortInUse.stamp(&format!("host port {} cannot be forwarded to the job: {error}", port.host))
            })?;
        }
        let attached = net
            .attach_published(&claim.job, claim.spec.app.as_str(), at_once, Pid::from_raw(pid))
            .inspect_err(|_| self.health.check(SelfTest::Network))
            .map_err(|error| os::text::chain(&error))?;
        let hostname = container_spec::hostname(&claim.job, &claim.spec);
        // In place: the file is mounted into the job already.
        fs::write(dir.files().join("hosts"), hosts(&hostname, Some(attached.ip))).map_err(|error| error.to_string())?;
        Ok(Some(attached.ip))
    }

    /// Set the host ports forwarded to a job; an empty list removes them.
    pub(crate) fn publish(&self, job: &JobId, ports: &[PublishedPort]) {
        let Some(net) = &self.net else { return };
        if let Err(error) = net.publish(job, ports) {
            log::error!(job:% = job, error:% = os::text::chain(&error); "cannot update the forwarding of host ports");
        }
    }

    /// Start the program.
    pub(crate) fn start(&self, job: &JobId, run: u32) -> Event {
        if let Err(error) = steps::changes::note_mount_points(&self.dir(job)) {
            return Event::StartFailed { run, reason: Fault::StartFailed.stamp(&error.message) };
        }
        match call::start(self.dir(job).path()) {
            Ok(()) => Event::Started { run },
            Err(error) => Event::StartFailed { run, reason: Fault::StartFailed.stamp(&os::text::chain(&error)) },
        }
    }

    /// Send a signal; a job that is gone needs none.
    pub(crate) fn signal(&self, claim: &Claim, signal: EndSignal) {
        let job = &claim.job;
        let number = match signal {
            EndSignal::Term => claim.spec.stop_signal.map_or(libc::SIGTERM, i32::from),
            EndSignal::Kill => libc::SIGKILL,
        };
        let dir = self.dir(job);
        let Err(error) = call::signal(dir.path(), number) else { return };
        log::debug!(job:% = job, error:% = os::text::chain(&error); "signal not delivered");
        if signal == EndSignal::Kill && matches!(error, ShimCallError::Lost { .. }) {
            // Kill an unresponsive shim; the job ends with it.
            match dir.end_shim(SHIM_LEAVES * 5) {
                Ok(has_ended) => log::warn!(job:% = job, has_ended; "killed an unresponsive shim"),
                Err(error) => log::warn!(job:% = job, error:% = os::text::chain(&error); "a shim does not exit"),
            }
        }
    }

    /// Freeze or thaw every process of a job.
    pub(crate) fn hold(&self, claim: &Claim, hold: Hold) {
        let group = Cgroup::open(&container_spec::cgroup(&self.cgroup_root, &claim.job, &claim.spec));
        let held = group.and_then(|group| match hold {
            Hold::Pause => group.freeze(),
            Hold::Resume => group.thaw(),
        });
        if let Err(error) = held {
            log::warn!(job:% = claim.job, hold:? = hold, error:% = os::text::chain(&error); "cannot freeze or thaw the job");
        }
    }

    /// Write a line of the platform's into the job's log. A job that is gone needs none.
    pub(crate) fn note(&self, job: &JobId, text: &str) {
        if let Err(error) = call::note(self.dir(job).path(), text) {
            log::debug!(job:% = job, text, error:% = os::text::chain(&error); "line not written into a job's log");
        }
    }

    /// Remove a run's resources except its log and exit record. Failures are logged and retried with the next run.
    pub(crate) fn clean(&self, claim: &Claim, run: u32) -> Event {
        let job = &claim.job;
        let dir = self.dir(job);
        let warn = |what: &str, error: &dyn std::error::Error| {
            log::warn!(job:% = job, what, error:% = os::text::chain(error); "cannot clean up after a job");
        };
        if let Err(error) = dir.remove(names::PLAN) {
            warn("plan", &error);
        }
        let has_ended = dir.exit(run).ok().flatten().is_some();
        if let Err(error) = release_shim(&dir, has_ended, claim.spec.lifecycle) {
            warn("shim", &error);
        }
        let group = Cgroup::open(&container_spec::cgroup(&self.cgroup_root, job, &claim.spec));
        let removed = group.and_then(|group| {
            if !group.pids().is_empty() {
                group.kill_all()?;
            }
            group.delete()
        });
        if let Err(error) = removed {
            warn("control group", &error);
        } else if claim.spec.step.is_some()
            && end_of(&dir, run) == (DownReason::Exited { code: 0 })
            && let Err(error) = steps::changes::keep(&dir, &self.changes, job)
        {
            warn("changes of a build step", &error);
        } else if is_replaced(claim, &dir)
            && let Err(error) = fs::rename(dir.scratch().join("upper"), dir.kept())
        {
            warn("files of a replaced job", &error);
        }
        if claim.spec.network == NetworkMode::Bridge
            && let Some(net) = &self.net
            && let Err(error) = net.bury(job)
        {
            warn("network", &error);
        }
        for path in [dir.scratch(), dir.files()] {
            if let Err(error) = self.discard(&path) {
                warn("scratch space", &error);
            }
        }
        Event::Cleaned { run }
    }

    /// Move a tree to the trash; [`Tools::empty_trash`] removes it later.
    fn discard(&self, path: &Path) -> io::Result<()> {
        if !path.exists() {
            return Ok(());
        }
        fs::rename(path, self.trash.join(os::entropy::uuid()))
    }

    /// Remove discarded trees.
    pub(crate) fn empty_trash(&self) {
        for abandoned in steps::changes::abandoned(&self.changes) {
            let _ = self.discard(&abandoned);
        }
        let Ok(entries) = fs::read_dir(&self.trash) else { return };
        for entry in entries.flatten() {
            if let Err(error) = disk::remove_tree(&entry.path())
                // Another worker was quicker.
                && error.kind() != io::ErrorKind::NotFound
            {
                log::warn!(path:% = entry.path().display(), error:% = error; "scratch space not removed");
            }
        }
    }
}

/// Whether a tenant's service job was up, and was told to stop.
fn is_replaced(claim: &Claim, dir: &JobDir) -> bool {
    let was_up = || dir.state().ok().flatten().is_some_and(|state| state.record.announced);
    claim.spec.lifecycle == Lifecycle::Service && claim.stop.is_some() && was_up() && dir.scratch().exists()
}

/// Ensure that no shim blocks the next run, or remains from a run without an exit record.
fn release_shim(dir: &JobDir, has_ended: bool, lifecycle: Lifecycle) -> Result<(), data_dir::jobdir::JobDirError> {
    if has_ended && lifecycle != Lifecycle::System {
        // It stays until its clients have read the last output; nothing comes after it in this directory.
        return Ok(());
    }
    let is_free = || matches!(dir.lock_shim(), Ok(ShimLock::Free(_))).then_some(());
    if has_ended && os::clock::wait_for(SHIM_LEAVES, is_free).is_some() {
        return Ok(());
    }
    if !dir.end_shim(SHIM_LEAVES * 5)? {
        log::warn!(dir:% = dir.path().display(); "a shim does not exit");
    }
    dir.remove(names::SOCKET)?;
    dir.remove(names::SHIM)
}

fn hosts(hostname: &str, address: Option<Ipv4Addr>) -> String {
    let own = address.unwrap_or(Ipv4Addr::new(127, 0, 1, 1));
    format!("127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n{own}\t{hostname}\n")
}

fn ca_bundle() -> Result<Vec<u8>, Failure> {
    let found = CA_BUNDLES.iter().find_map(|path| fs::read(path).ok());
    found.ok_or_else(|| Failure {
        reason: "this host has no bundle of certificate authorities: install ca-certificates".to_owned(),
        retry: Retry::Never,
    })
}

/// The exit reason of an unwatched run: from the shim's exit record, or else the shim's death.
pub(crate) fn end_of(dir: &JobDir, run: u32) -> DownReason {
    match dir.exit(run) {
        Ok(Some(exit)) => exit.reason,
        Ok(None) | Err(_) => DownReason::Failed { reason: "the job's shim was killed".to_owned() },
    }
}

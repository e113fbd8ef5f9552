//! The host API.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::Duration;

use data_dir::disk;
use host_api::host::{
    self as endpoints, BuildSettings, Exec, HostJob, HostStatus, Signal, StackProgress, StopProgress,
};
use host_types::job::{DownReason, Isolation, JobSpec, JobState, JobStatus, LayerForm, Lifecycle, Stdio};
use host_types::secret;
use host_types::stack::{Distribution, Layer};
use host_types::{ApiError, AppId, Code, Digest, Fault, JobId};
use rpc::attach::{Frame, PROTOCOL, write_frame};
use rpc_server::serve::{Call, Exchange, LineWriter, Service};
use runtime::cgroup::Cgroup;
use stack::{self, StackOptions, clients};
use stdx::IntoTree as _;

use crate::agent::Agent;
use crate::container_spec;
use crate::core::job::Hold;
use crate::core::package_layers::PackageLayers;
use crate::limits::{ATTACH_WAIT, CRASH_LOOP_RUN, FREEZE_MAX, LAYER_QUIET_MAX};
use crate::secrets;
use crate::shim::call;
use crate::shim::wire::{AttachRequest, ExecRequest, Request};
use crate::supervisor::JobView;

mod fill;
mod log;
mod moves;
mod old_binary;
mod probes;
mod progress;
mod reboot;
mod rename;
mod searches;
mod services;
mod staging;
mod standbys;
mod steps;
mod streams;
pub(crate) mod volumes;

/// All endpoints.
pub(crate) fn service(agent: &Agent) -> Service<Agent> {
    Service::new(std::sync::Arc::new(agent.clone()))
        .on(&endpoints::STATUS, |agent, _, ()| status(agent))
        .on(&endpoints::JOBS, |agent, call, ()| jobs(agent, call))
        .on(&endpoints::JOB, |agent, call, ()| Ok(host_job(agent, find(agent, call.param(0))?)))
        .on(&endpoints::STRAY_DATA, |agent, call, ()| {
            let job = find(agent, call.param(0))?;
            Ok(crate::stray::find(
                &agent.shared.tools.dir(&job.claim.job).scratch().join("upper"),
                job.status.started_ms,
            ))
        })
        .on(&endpoints::JOB_ANSWER, |agent, call, ()| probes::answer_of(&find(agent, call.param(0))?))
        .on(&endpoints::SIGNAL, signal)
        .on(&endpoints::PAUSE, |agent, call, ()| hold(agent, call, Hold::Pause))
        .on(&endpoints::RESUME, |agent, call, ()| hold(agent, call, Hold::Resume))
        .raw(&endpoints::ATTACH, attach)
        .raw(&endpoints::EXEC, exec)
        .lines(&endpoints::JOB_LOG, |agent, call, (), out| log::of_job(agent, call, out))
        .lines(&endpoints::APP_LOG, |agent, call, (), out| log::of_app(agent, call, out))
        .lines(&host_api::logs::HOST_SEARCH, |agent, call, (), out| log::search(agent, call, out))
        .on(&host_api::breakdown::HOST_BREAKDOWN, |agent, call, query| log::breakdown(agent, call, &query))
        .lines(&endpoints::STACK, |agent, call, (), out| make_layer(agent, call, out))
        .on(&endpoints::STACK_LIST, |agent, _, ()| {
            Ok(stack::all(&agent.shared.tools.stack).into_iter().map(|layer| layer.digest).into_set())
        })
        .on(&endpoints::STACK_LAYER, |agent, call, ()| {
            find_layer(agent, call.param(0))?.ok_or_else(|| ApiError::not_found("stack layer", call.param(0)))
        })
        .raw(&endpoints::STACK_FILES, stack_files)
        .on(&endpoints::STACK_PRUNE, prune_stack)
        .on(&endpoints::STACK_CHECK, |agent, call, layers| {
            Ok(stack::updates::check(&stack_options(agent, call)?, &layers))
        })
        .on(&endpoints::REBOOT, |agent, call, ()| {
            reboot::start(&agent.shared.options.operator_env, call.param(0), call.param(1))
        })
        .on(&endpoints::LAYER_FETCH, |agent, call, ()| fetch_layer(agent, call))
        .on(&endpoints::LAYERS_FETCH, |agent, _, job| agent.shared.tools.prefetch(&job.layers, job.form))
        .raw(&endpoints::STEP_LAYER, steps::layer)
        .on(&endpoints::BUILD_SETTINGS, |agent, call, ()| build_settings(agent, call))
        .on(&endpoints::VOLUMES, |agent, call, ()| volumes::list(agent, call))
        .lines(&endpoints::VOLUME_CREATE, volumes::create)
        .raw(&endpoints::VOLUME_FILL, fill::volume)
        .lines(&endpoints::VOLUME_FORK, volumes::fork)
        .on(&endpoints::VOLUME_SPLIT, |agent, call, source| volumes::split(agent, call, &source))
        .on(&endpoints::REFLINKS, |agent, _, ()| volumes::has_reflinks(agent))
        .on(&endpoints::VOLUME_RENAME, |agent, call, to| rename::volume(agent, call, &to))
        .on(&endpoints::VOLUME_DELETE, |agent, call, ()| volumes::delete(agent, call))
        .on(&endpoints::SNAPSHOTS, |agent, _, ()| volumes::snapshots(agent))
        .lines(&endpoints::SNAPSHOT_CREATE, volumes::snapshot)
        .on(&endpoints::SNAPSHOT_DELETE, |agent, call, ()| volumes::delete_snapshot(agent, call))
        .raw(&endpoints::MOVE_SEND, moves::send)
        .raw(&endpoints::MOVE_RECEIVE, moves::receive)
        .on(&endpoints::MOVE_INSTALL, |agent, call, ()| moves::install(agent, call))
        .raw(&host_api::standbys::STANDBY_RECEIVE, standbys::receive)
        .raw(&host_api::standbys::SNAPSHOTS_RECEIVE, standbys::receive_snapshots)
        .raw(&endpoints::CONNECT, services::connect)
        .on(&endpoints::PROBE, |agent, _, request| probes::run(agent, &request))
        .lines(&endpoints::PROBE_LISTEN, |agent, _, (), out| probes::listen(agent, out))
        .lines(&endpoints::STOP, |agent, _, (), out| stop(agent, out))
}

fn status(agent: &Agent) -> Result<HostStatus, ApiError> {
    let shared = &agent.shared;
    let jobs = agent.jobs()?;
    let up = jobs.iter().filter(|job| job.status.state == JobState::Up).count();
    let down = jobs.iter().filter(|job| job.status.state.is_down()).count();
    let disk = disk::space(&shared.options.data_dir).unwrap_or_default();
    let inodes = disk::inodes(&shared.options.data_dir).unwrap_or_default();
    let mut warnings = shared.tools.health.warnings(shared.tools.reclaimer.warning());
    warnings.extend(jobs.iter().filter_map(crash_loop));
    warnings.extend(shared.troubles.lock().unwrap_or_else(PoisonError::into_inner).values().cloned());
    let is_healthy = warnings.iter().all(|warning| Fault::stamped(warning) == Some(Fault::TrashPurged));
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    Ok(HostStatus {
        host: shared.record.clone(),
        status: if is_healthy { "healthy" } else { "degraded" }.to_owned(),
        warnings,
        pid: std::process::id(),
        jobs_up: count(up),
        jobs_not_up: count(jobs.len() - up - down),
        disk_free_bytes: disk.free,
        disk_bytes: disk.all,
        disk_total_bytes: disk.all,
        inodes_free: inodes.free,
        inodes_total: inodes.all,
        memory_available_bytes: os::memory::available_bytes().unwrap_or(0),
        system_memory: jobs.iter().filter_map(system_memory).collect(),
        standbys: crate::standbys::reports(agent),
        boot: reboot::boot(),
        reboot: reboot::need(&shared.options.operator_env),
        old_binary_apps: old_binary::apps(&shared.options.binary, &jobs),
        clock_ms: os::clock::wall().unix_millis(),
    })
}

fn system_memory(job: &JobView) -> Option<endpoints::SystemMemory> {
    let spec = Some(&job.claim.spec).filter(|spec| spec.lifecycle == Lifecycle::System)?;
    let bytes = os::memory::anonymous_bytes(job.status.pid?);
    Some(endpoints::SystemMemory { app: spec.app_name.to_string(), bytes, limit_bytes: spec.resources.memory_bytes? })
}

/// Restarts after which a crash-looping system job is reported.
const CRASH_LOOP_RESTARTS: u32 = 3;

fn crash_loop(job: &JobView) -> Option<String> {
    let (spec, status) = (&job.claim.spec, &job.status);
    let age = os::clock::wall().unix_millis().saturating_sub(status.started_ms);
    let lasts = status.state == JobState::Up && Duration::from_millis(age) >= CRASH_LOOP_RUN;
    if spec.lifecycle != Lifecycle::System || job.recent_restarts < CRASH_LOOP_RESTARTS || lasts {
        return None;
    }
    let why = status.last_exit.as_ref().map(|exit| format!(": {exit}")).unwrap_or_default();
    let name = format!("{}/{}.{}", spec.app_name, spec.process_type, job.claim.job.short());
    let text = format!("{name} was restarted {} times and does not stay up{why}", job.recent_restarts);
    Some(Fault::CrashLoop.stamp(&text))
}

fn host_job(agent: &Agent, job: JobView) -> HostJob {
    let group = container_spec::cgroup(&agent.shared.options.cgroup_root, &job.claim.job, &job.claim.spec);
    let runs = job.status.pid.is_some();
    let stats = runs.then(|| Cgroup::open(&group).ok()).flatten().map(|group| group.stats()).unwrap_or_default();
    HostJob {
        id: job.claim.job.clone(),
        host: agent.shared.options.host.clone(),
        spec: shown(&job.claim.spec),
        status: job.status,
        memory_bytes: stats.memory_bytes,
        memory_limit_bytes: group.limits.memory_bytes,
        cpu_us: stats.cpu_us,
    }
}

/// A job spec with the app's secrets removed.
fn shown(spec: &JobSpec) -> JobSpec {
    let env = if spec.isolation == Isolation::Tenant { secret::hide(&spec.env) } else { spec.env.clone() };
    JobSpec { env, files: Vec::new(), ..spec.clone() }
}

fn jobs(agent: &Agent, call: &Call) -> Result<Vec<HostJob>, ApiError> {
    let all = call.flag("all");
    let jobs = agent.jobs()?.into_iter().filter(|job| all || !job.status.state.is_down());
    Ok(jobs.map(|job| host_job(agent, job)).collect())
}

/// Find a job by its id, its UUID or a unique prefix.
fn find(agent: &Agent, name: &str) -> Result<JobView, ApiError> {
    let jobs = agent.jobs()?;
    if let Some(job) = jobs.iter().find(|job| job.claim.job.as_str() == name) {
        return Ok(job.clone());
    }
    let mut found = jobs.into_iter().filter(|job| !name.is_empty() && job.claim.job.uuid().starts_with(name));
    match (found.next(), found.next()) {
        (Some(job), None) => Ok(job),
        (None, _) => Err(ApiError::not_found("job", name)),
        (Some(_), Some(_)) => Err(Fault::JobAmbiguous.error(format!("{name} is a prefix of several job ids"))),
    }
}

fn signal(agent: &Agent, call: &Call, body: Signal) -> Result<(), ApiError> {
    if !(1..=64).contains(&body.signal) {
        return Err(ApiError::invalid("signal", "is not the number of a signal"));
    }
    let job = find(agent, call.param(0))?;
    let sent = call::signal(agent.shared.tools.dir(&job.claim.job).path(), body.signal);
    sent.map_err(|error| not_running(&job, &error))
}

/// Timeout for the kernel to freeze all processes of a job; one may be blocked on disk I/O.
const HOLD_WAIT: Duration = Duration::from_secs(10);

fn hold(agent: &Agent, call: &Call, hold: Hold) -> Result<HostJob, ApiError> {
    let _alone = agent.shared.holding.lock().unwrap_or_else(PoisonError::into_inner);
    let job = find(agent, call.param(0))?;
    let id = &job.claim.job;
    if !agent.hold(id, hold)? {
        let why = format!("job {id} is {} and cannot be paused", job.status.state.word());
        return Err(
            ApiError::new(Code::Conflict, why).hint("only a job that is running and not stopping can be paused")
        );
    }
    let group = container_spec::cgroup(&agent.shared.options.cgroup_root, id, &job.claim.spec);
    let group = Cgroup::open(&group).map_err(|error| ApiError::new(Code::Internal, os::text::chain(&error)))?;
    let is_so = || (group.is_frozen() == (hold == Hold::Pause)).then_some(());
    if os::clock::wait_for(HOLD_WAIT, is_so).is_none() {
        return Err(ApiError::retryable(Code::Timeout, format!("timed out freezing the processes of job {id}")));
    }
    Ok(host_job(agent, find(agent, id.as_str())?))
}

fn down(id: &JobId, reason: &DownReason) -> ApiError {
    Fault::JobDown.error(format!("job {id} is down: {reason}"))
}

fn not_running(job: &JobView, error: &call::ShimCallError) -> ApiError {
    let id = &job.claim.job;
    match &job.status.state {
        JobState::Down(reason) => down(id, reason),
        state => ApiError::retryable(
            Code::Conflict,
            format!("job {id} is {} and cannot accept this request: {}", state.word(), os::text::chain(error)),
        ),
    }
}

fn attach(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let job = find(agent, call.param(0))?;
    let _stream = streams::ATTACHED.open(Some(&job.claim.spec.app))?;
    if let JobState::Down(reason) = &job.status.state {
        return Err(down(&job.claim.job, reason));
    }
    let takes_input = job.claim.spec.stdio != Stdio::Log;
    let wish = Request::Attach(AttachRequest { stdin: takes_input && !call.flag("watch"), stdout: true, stderr: true });
    let (client, early) = exchange.upgrade(PROTOCOL)?;
    match reach(agent, &job.claim.job, &wish, &client) {
        Ok(shim) => splice(&client, &early, &shim),
        Err(why) => {
            // The connection is upgraded, so the error is sent as a frame.
            let _ = write_frame(&mut &client, &Frame::Error(why));
        }
    }
    Ok(())
}

/// Connect to a job's shim, waiting for it if layers are still being fetched.
fn reach(agent: &Agent, job: &JobId, wish: &Request, client: &UnixStream) -> Result<UnixStream, String> {
    let dir = agent.shared.tools.dir(job);
    if let Ok(shim) = call::frames(dir.path(), wish) {
        return Ok(shim);
    }
    let _ = write_frame(&mut &*client, &Frame::Waiting);
    let end = os::clock::now().after(ATTACH_WAIT);
    loop {
        os::clock::pause(Duration::from_millis(20));
        if let Ok(shim) = call::frames(dir.path(), wish) {
            return Ok(shim);
        }
        let why = match find(agent, job.as_str()) {
            Ok(JobView { status: JobStatus { state: JobState::Down(reason), .. }, .. }) => {
                return Err(reason.to_string());
            }
            Ok(JobView { status, .. }) => status.last_exit.map(|exit| format!(": {exit}")).unwrap_or_default(),
            Err(error) => return Err(error.message),
        };
        if os::clock::now() >= end {
            return Err(format!("the job was not ready within {} s{why}", ATTACH_WAIT.as_secs()));
        }
    }
}

fn exec(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let body: Exec = exchange.json_body()?;
    if body.args.is_empty() {
        return Err(ApiError::invalid("args", "names no program"));
    }
    let job = find(agent, call.param(0))?;
    let _stream = streams::ATTACHED.open(Some(&job.claim.spec.app))?;
    refuse_paused(agent, &job)?;
    let spec = &job.claim.spec;
    let mut env: BTreeMap<String, String> =
        container_spec::environment(&job.claim.job, spec, &agent.shared.tools.stack.operator_env);
    secrets::open(&agent.shared.tools.ring, &spec.app, &mut env)?;
    if body.tty {
        env.entry("TERM".to_owned()).or_insert_with(|| "xterm-256color".to_owned());
    }
    env.extend(body.env);
    let program = container_spec::program(spec, body.args, env);
    let size = |given: u16, usual: u16| if given == 0 { usual } else { given };
    let terminal = body.tty.then(|| (size(body.rows, 24), size(body.columns, 80)));
    let wish = Request::Exec(Box::new(ExecRequest { program, terminal }));
    let shim = call::frames(agent.shared.tools.dir(&job.claim.job).path(), &wish);
    let shim = shim.map_err(|error| not_running(&job, &error))?;
    let (client, early) = exchange.upgrade(PROTOCOL)?;
    splice(&client, &early, &shim);
    Ok(())
}

/// A new program in a paused job would be frozen too. The brief pause for a snapshot is waited out.
fn refuse_paused(agent: &Agent, job: &JobView) -> Result<(), ApiError> {
    let id = &job.claim.job;
    let group = Cgroup::open(&container_spec::cgroup(&agent.shared.options.cgroup_root, id, &job.claim.spec));
    let Ok(group) = group else { return Ok(()) };
    if !job.status.paused && os::clock::wait_for(FREEZE_MAX, || (!group.is_frozen()).then_some(())).is_some() {
        return Ok(());
    }
    let hint = format!("`slipway host resume {id}` resumes it");
    Err(Fault::JobPaused.error(format!("job {id} is paused")).hint(hint))
}

/// Relay frames both ways until the shim finishes or the client disconnects.
fn splice(client: &UnixStream, early: &[u8], shim: &UnixStream) {
    if let Err(error) = rpc::attach::splice(client, early, shim) {
        ::log::debug!(error:% = error; "attached client left");
    }
}

fn stack_options(agent: &Agent, call: &Call) -> Result<StackOptions, ApiError> {
    let generation = call.number("generation")?.unwrap_or(0);
    let distribution = Distribution::of_query(call.query("distribution"))?;
    Ok(StackOptions { generation, distribution, ..agent.shared.tools.stack.clone() })
}

static PACKAGE_LAYERS: LazyLock<Mutex<PackageLayers>> = LazyLock::new(Mutex::default);

fn make_layer(agent: &Agent, call: &Call, out: &mut LineWriter<'_, '_, StackProgress>) -> Result<(), ApiError> {
    let layer = Layer::parse(call.param(0)).ok_or_else(|| ApiError::not_found("stack layer", call.param(0)))?;
    let options = &stack_options(agent, call)?;
    if let Some(old) = call.query("replaces").map(|digest| find_layer(agent, digest)).transpose()?.flatten()
        && let new = options.system()?
        && old.system != new
    {
        let text = format!("it was built on {}, and its layers would now be made from {new}", old.system);
        return Err(
            ApiError::new(Code::PreconditionFailed, text).hint("push it: a build moves it to the current stack")
        );
    }
    disk::check_space(&agent.shared.options.data_dir)?;
    let is_missing = || !stack::all(options).iter().any(|found| found.name == layer);
    let app = call.query("app").filter(|_| matches!(layer, Layer::Packages(_)) && is_missing());
    let app = app.map(AppId::parse).transpose().map_err(|error| ApiError::invalid("app", error.rule))?;
    let counted = || PACKAGE_LAYERS.lock().unwrap_or_else(PoisonError::into_inner);
    let build = app.map(|app| counted().begin(&app, layer.label(), os::clock::now())).transpose()?.flatten();
    // Finish the layer even if the client disconnects: others may be waiting for it.
    let make = |step: &mut dyn FnMut(&str)| stack::ensure(options, &layer, step).map_err(ApiError::from);
    let layer = progress::with_reminders(LAYER_QUIET_MAX, make, &mut |line| drop(out.send(&StackProgress::Step(line))))
        .unwrap_or_else(|error| Err(ApiError::new(Code::LayerFailed, format!("cannot start a thread: {error}"))));
    if let Some(build) = build {
        counted().finish(build, layer.as_ref().ok().map(|layer| layer.manifest.bytes));
    }
    let layer = layer?;
    out.send(&StackProgress::Ready(describe_layer(layer)))
}

fn find_layer(agent: &Agent, digest: &str) -> Result<Option<endpoints::StackLayer>, ApiError> {
    let digest = Digest::parse(digest).map_err(|error| ApiError::invalid("layer", error.rule))?;
    Ok(stack::share::fetch(&agent.shared.tools.stack, &digest)?.map(describe_layer))
}

fn describe_layer(layer: stack::StackLayer) -> endpoints::StackLayer {
    endpoints::StackLayer {
        name: layer.name,
        digest: layer.digest,
        bytes: layer.manifest.bytes,
        packages: layer.manifest.packages.into_iter().map(|package| (package.name, package.version)).into_map(),
        system: layer.manifest.system,
    }
}

fn prune_stack(agent: &Agent, call: &Call, mut used: Vec<Digest>) -> Result<(), ApiError> {
    let generation = call.param(0).parse().map_err(|_| ApiError::invalid("generation", "is not a number"))?;
    let running = agent.jobs()?.into_iter().filter(|job| !job.status.state.is_down());
    used.extend(running.flat_map(|job| job.claim.spec.layers.clone()));
    let options = StackOptions { generation, ..agent.shared.tools.stack.clone() };
    let pruned = stack::prune(&options, call.number("abandoned")?, &used);
    pruned.map_err(|error| ApiError::new(Code::LayerFailed, os::text::chain(&error)))
}

fn fetch_layer(agent: &Agent, call: &Call) -> Result<(), ApiError> {
    let digest = Digest::parse(call.param(0)).map_err(|error| ApiError::invalid("layer", error.rule))?;
    agent.shared.tools.layers.ensure(&digest, LayerForm::Plain)?;
    Ok(())
}

fn stack_files(agent: &Agent, call: &Call, exchange: &mut Exchange<'_>) -> Result<(), ApiError> {
    let (options, layer) = (&agent.shared.tools.stack, call.param(0));
    if !stack::share::has(options, layer) {
        return Err(ApiError::not_found("stack layer", layer));
    }
    if let Err(error) = stack::share::send(options, layer, &mut exchange.stream("application/x-tar")) {
        // The response has begun, so the client sees a truncated tar.
        ::log::debug!(layer, error:% = error; "transfer of a stack layer was interrupted");
    }
    Ok(())
}

fn build_settings(agent: &Agent, call: &Call) -> Result<BuildSettings, ApiError> {
    let chosen = clients::choose(&clients::HostClients::read(&stack_options(agent, call)?));
    let store = &agent.shared.options.store;
    let reservations = host_api::cell::reservations(store)?;
    let reserved = reservations.confined_to(host_types::reservation::Work::Build);
    let mut sizes = Vec::new();
    for host in &reserved {
        sizes.extend(host_api::cell::HOSTS.get(store, &[host.as_str()])?.map(|row| row.value.capacity.memory_bytes));
    }
    Ok(BuildSettings {
        env: chosen.env,
        files: chosen.files,
        has_local_cas: clients::has_local_cas(),
        reserved_memory_bytes: sizes.into_iter().min(),
        reserved_host: reserved.into_iter().find(|host| reservations.is_up(host)).cloned(),
    })
}

fn stop(agent: &Agent, out: &mut LineWriter<'_, '_, StopProgress>) -> Result<(), ApiError> {
    // The stop continues even if the client disconnects.
    let stopped = agent.stop_all(&mut |step| drop(out.send(&StopProgress { step: step.to_owned() })));
    stopped.map_err(|error| ApiError::new(Code::Internal, os::text::chain(&error)))?;
    drop(out.send(&StopProgress { step: "the host is stopped".to_owned() }));
    out.end();
    let _last = agent.shared.stopping.lock().unwrap_or_else(PoisonError::into_inner);
    agent.shared.options.shutdown.ask();
    Ok(())
}

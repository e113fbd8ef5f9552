//! The thread that owns this host's jobs: it feeds events to their state machines and dispatches their effects.
//!
//! Slow effects run on workers and return as messages; nothing here waits for a disk, a shim or the store. State that
//! must survive is written to the jobs' directories before anything relies on it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::time::Duration;

use data_dir::disk;
use data_dir::jobdir::JobDir;
use data_dir::stored::{Record, StoredState, VERSION};
use discovery::agent::{Begin, Health, ProbeTarget};
use host_api::discovery::{Instance, InstanceState};
use host_types::host::Claim;
use host_types::job::{CheckKind, DownReason, HealthCheck, JobSpec, JobState, JobStatus, Lifecycle, NetworkMode};
use host_types::limit::AtLimit;
use host_types::readiness::NO_PORT;
use host_types::{AppId, Digest, Fault, HostId, JobId, VolumeName};
use os::file::Durability;
use os::signal::Shutdown;
use runtime::cgroup::Cgroup;
use stdx::IntoTree as _;
use stdx::{Instant, Machine, Rng};
use store_client::StoreClient;

use crate::container_spec;
use crate::core::disk_pressure::DiskSpace;
use crate::core::job::{Effect, Event, Found, Hold, Job};
use crate::core::limit_monitor;
use crate::core::plan::{self, Action, Observed};
use crate::effects::{self, Done, Tools};
use crate::follow::{Follower, ShimEvent};
use crate::limits;
use crate::monitors::{Monitors, Since};
use crate::ports;
use crate::registrar::{Order, Registrar};
use crate::reporter::Reporter;
use crate::retain;
use crate::secrets;
use crate::shim::wire::{ExecRequest, Request, ShimPhase};
use crate::shim::{call, names};
use crate::workers::Workers;

mod monitoring;
mod pausing;
mod port_scan;
mod readiness;
mod recover;
mod suspend;

pub(crate) use pausing::HoldOrder;
pub(crate) use suspend::Suspension;

/// A message to the supervisor.
#[derive(Debug)]
pub(crate) enum Message {
    /// Every claim on this host.
    Claims(BTreeMap<JobId, Arc<Claim>>),
    /// An event from the registrar.
    Event(JobId, Event),
    /// A worker's result.
    Done(JobId, Box<Done>),
    /// An event from a shim.
    ShimEvent(JobId, ShimEvent),
    /// A health check result.
    Health(JobId, Health),
    /// An effect of a run's limit monitor.
    LimitMonitor(JobId, u32, limit_monitor::Effect),
    /// Pause or resume a job.
    Hold(HoldOrder),
    /// List the jobs for the host API.
    List(SyncSender<Vec<JobView>>),
    /// Stop all jobs, keep their claims, and report progress.
    Suspend(SyncSender<String>),
    /// The store is unreachable while everything is being stopped.
    StoreUnreachable,
}

/// A job as the host API shows it.
#[derive(Clone, Debug)]
pub(crate) struct JobView {
    pub(crate) claim: Arc<Claim>,
    pub(crate) status: JobStatus,
    pub(crate) recent_restarts: u32,
}

/// The supervisor's dependencies.
#[derive(Debug)]
pub(crate) struct Parts {
    /// Where jobs that use the host's own network are reached.
    pub(crate) address: IpAddr,
    /// Where the git receiver is reached. Routers send it tokens, which must cross between hosts as job traffic does.
    pub(crate) receiver_address: IpAddr,
    pub(crate) host: HostId,
    /// Whether systemd has started the daemon.
    pub(crate) is_in_unit: bool,
    pub(crate) store: StoreClient,
    pub(crate) tools: Tools,
    pub(crate) slow: Workers,
    pub(crate) quick: Workers,
    /// One thread, so that the changes to a job's host ports keep their order.
    pub(crate) host_ports: Workers,
    pub(crate) registrar: Registrar,
    pub(crate) reporter: Reporter,
    pub(crate) follower: Follower,
    pub(crate) checks: discovery::Agent,
    pub(crate) monitors: Monitors,
    pub(crate) sender: SyncSender<Message>,
    pub(crate) shutdown: Shutdown,
}

struct Entry {
    claim: Arc<Claim>,
    /// Whether the claim survives a power cut.
    is_kept: Arc<AtomicBool>,
    job: Job,
    state: JobState,
    started_ms: u64,
    ended_ms: u64,
    address: Option<Ipv4Addr>,
    pid: Option<i32>,
    /// The limits that the job is hitting.
    limits: Vec<AtLimit>,
}

impl Entry {
    /// The port of the job's service.
    fn port(&self) -> Option<u16> {
        self.claim.spec.service.as_ref().map(|service| self.job.chosen_port().unwrap_or(service.port))
    }
}

pub(crate) struct Supervisor {
    parts: Parts,
    tools: Arc<Tools>,
    entries: BTreeMap<JobId, Entry>,
    claims: Option<BTreeMap<JobId, Arc<Claim>>>,
    refused: BTreeSet<JobId>,
    /// Whether a job with volumes has gone down since the claims were last compared with the jobs.
    has_free_volume: bool,
    /// Events that effects gave at once.
    events: VecDeque<(JobId, Event)>,
    shims: Vec<Child>,
    rng: Rng,
    suspension: Option<Suspension>,
    collect_at: Instant,
    /// Alive as long as a collection is under way.
    collecting: Weak<()>,
    look_at: Instant,
    last_answers: readiness::LastAnswers,
    rest: Rest,
}

/// Whether memory freed after a busy period is due to be returned to the OS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rest {
    /// There was activity since the last check.
    Busy,
    /// There was no activity: release the memory.
    Due,
    /// The memory is released.
    Done,
}

/// Sync a job's claim to disk, unless already done.
fn keep(dir: &JobDir, is_kept: &AtomicBool) {
    if is_kept.load(Ordering::Acquire) {
        return;
    }
    match dir.keep() {
        Ok(()) => is_kept.store(true, Ordering::Release),
        Err(error) => {
            log::error!(dir:% = dir.path().display(), error:% = os::text::chain(&error); "cannot sync the claim of a job");
        }
    }
}

/// Maximum wait for a message, since shutdown is requested without one, and the same while no job is changing.
const INBOX_WAIT: Duration = Duration::from_millis(250);
const REST_WAIT: Duration = Duration::from_secs(5);

impl Supervisor {
    pub(crate) fn new(parts: Parts) -> Supervisor {
        let tools = Arc::new(parts.tools.clone());
        Supervisor {
            tools,
            entries: BTreeMap::new(),
            claims: None,
            refused: BTreeSet::new(),
            has_free_volume: false,
            events: VecDeque::new(),
            shims: Vec::new(),
            rng: Rng::new(os::entropy::seed()),
            suspension: None,
            collect_at: os::clock::now().after(limits::COLLECT_FIRST),
            collecting: Weak::new(),
            look_at: os::clock::now().after(limits::LOOK_PERIOD),
            last_answers: Arc::default(),
            rest: Rest::Busy,
            parts,
        }
    }

    /// Run until shutdown. Jobs keep running afterwards.
    pub(crate) fn run(mut self, inbox: &Receiver<Message>) {
        while !self.parts.shutdown.asked() {
            let now = os::clock::now();
            let due = self.entries.values().filter_map(|entry| entry.job.deadline()).min();
            let longest = self.longest_wait();
            match inbox.recv_timeout(due.map_or(longest, |due| due.since(now)).min(longest)) {
                Err(RecvTimeoutError::Timeout) if self.parts.shutdown.asked() => return,
                Ok(message) => self.take(message),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.tick();
        }
    }

    fn longest_wait(&self) -> Duration {
        let is_at_rest = matches!(self.rest, Rest::Done)
            && self.suspension.is_none()
            && !self.entries.values().any(|entry| entry.job.is_checked());
        if is_at_rest { os::clock::until_turn(REST_WAIT) } else { INBOX_WAIT }
    }

    fn take(&mut self, message: Message) {
        match message {
            Message::Claims(claims) => {
                self.claims = Some(claims);
                self.reconcile();
            }
            Message::Event(job, event) => self.feed(&job, event),
            Message::Done(job, done) => self.done(&job, *done),
            Message::ShimEvent(job, heard) => self.heard(&job, heard),
            Message::Health(job, health) => self.health(&job, health),
            Message::LimitMonitor(job, run, said) => self.handle_monitor_effect(&job, run, said),
            Message::List(reply) => {
                let list = self.entries.values().map(|entry| JobView {
                    claim: Arc::clone(&entry.claim),
                    status: status(entry),
                    recent_restarts: entry.job.recent_restarts(),
                });
                // The requester may be gone.
                let _ = reply.send(list.collect());
            }
            Message::Hold(order) => self.hold(&order),
            Message::Suspend(progress) => self.suspend(progress),
            Message::StoreUnreachable => self.skip_drains(),
        }
        self.drain_events();
    }

    fn drain_events(&mut self) {
        while let Some((job, event)) = self.events.pop_front() {
            self.feed(&job, event);
        }
    }

    fn tick(&mut self) {
        let now = os::clock::now();
        let due: Vec<JobId> = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.job.deadline().is_some_and(|at| at <= now))
            .map(|(id, _)| id.clone())
            .collect();
        for job in due {
            self.feed(&job, Event::Tick);
        }
        self.drain_events();
        if std::mem::take(&mut self.has_free_volume) {
            self.reconcile();
            self.drain_events();
        }
        self.go_on_suspending(now);
        if now >= self.look_at {
            self.look_at = now.after(limits::LOOK_PERIOD);
            self.shims.retain_mut(|shim| matches!(shim.try_wait(), Ok(None)));
            self.rest = match self.rest {
                Rest::Busy => Rest::Due,
                Rest::Due => {
                    runtime::give_heap_back();
                    Rest::Done
                }
                Rest::Done => Rest::Done,
            };
            self.look_at_ports();
        }
        if now >= self.collect_at {
            self.collect_at = now.after(limits::COLLECT_PERIOD);
            self.collect();
        }
    }

    fn reconcile(&mut self) {
        self.renew_claims();
        let (None, Some(claims)) = (&self.suspension, &self.claims) else { return };
        let observed: BTreeMap<JobId, Observed> = self
            .entries
            .iter()
            .map(|(id, entry)| {
                let writes = plan::written(&entry.claim.spec).filter(|_| !entry.job.is_down()).cloned().collect();
                (id.clone(), Observed { stop: entry.job.stop_order(), forgotten: entry.job.is_forgotten(), writes })
            })
            .into_map();
        self.refused.retain(|job| claims.contains_key(job));
        for action in plan::plan(claims, &observed) {
            match action {
                Action::Create(job) => self.create(&job),
                Action::Stop(job, order) => self.feed(&job, Event::Stop(order)),
                Action::Forget(job) => self.feed(&job, Event::Forget),
                Action::Refuse(job) => self.refuse(&job, format!("this host has {} jobs already", limits::JOBS_MAX)),
            }
        }
    }

    /// A claim changes only when key rotation reseals its secrets. The job's next run needs the current ones.
    fn renew_claims(&mut self) {
        let Some(claims) = &self.claims else { return };
        for (job, claim) in claims {
            let Some(entry) = self.entries.get_mut(job).filter(|entry| !Arc::ptr_eq(&entry.claim, claim)) else {
                continue;
            };
            let is_new = entry.claim.spec != claim.spec;
            entry.claim = Arc::clone(claim);
            if is_new {
                let (dir, claim) = (self.tools.dir(job), Arc::clone(claim));
                self.parts.quick.push(move || {
                    // The old one is good as long as its key is there, and that stays as long as some claim needs it.
                    if let Err(error) = dir.renew(&claim) {
                        log::warn!(job:% = claim.job, error:% = os::text::chain(&error); "cannot save the resealed claim of a job");
                    }
                });
            }
        }
    }

    /// Report a claim that cannot be run as failed, once.
    fn refuse(&mut self, job: &JobId, reason: String) {
        if self.refused.insert(job.clone()) {
            log::warn!(job:% = job, reason:% = reason; "job refused");
            let now = os::clock::wall().unix_millis();
            self.parts.reporter.report(JobStatus {
                job: job.clone(),
                state: JobState::Down(DownReason::Failed { reason: Fault::StartFailed.stamp(&reason) }),
                address: None,
                pid: None,
                restarts: 0,
                last_exit: None,
                started_ms: 0,
                ended_ms: now,
                chosen_port: None,
                first_answer: None,
                overdue: None,
                paused: false,
                limits: Vec::new(),
            });
        }
    }

    fn create(&mut self, job: &JobId) {
        let Some(claim) = self.claims.as_ref().and_then(|claims| claims.get(job)).cloned() else { return };
        log::info!(job:% = job, app:% = claim.spec.app_name, process_type:% = claim.spec.process_type; "job claimed");
        let dir = match JobDir::create(&self.tools.jobs, &claim) {
            Ok(dir) => dir,
            Err(error) => {
                let full = data_dir::disk::check_space(&self.tools.jobs).err();
                let reason = full.map_or_else(|| os::text::chain(&error), |full| full.fault().stamp(&full.to_string()));
                let health = self.tools.health.clone();
                self.parts.quick.push(move || health.check(crate::core::host_health::SelfTest::Storage));
                return self.refuse(job, reason);
            }
        };
        self.adopt(claim, Record::default());
        if let Some(entry) = self.entries.get(job) {
            // The job is created concurrently. Until the sync finishes only the store has the claim, and redelivers it
            // after a power failure.
            let is_kept = Arc::clone(&entry.is_kept);
            self.parts.quick.push(move || keep(&dir, &is_kept));
        }
        self.feed(job, Event::Found(crate::core::job::Found::Nothing));
    }

    fn adopt(&mut self, claim: Arc<Claim>, record: Record) {
        let job = Job::new(&claim.spec, record, self.rng.fork(1));
        let entry = Entry {
            is_kept: Arc::default(),
            job,
            state: JobState::Starting,
            started_ms: 0,
            ended_ms: 0,
            address: None,
            pid: None,
            limits: Vec::new(),
            claim: Arc::clone(&claim),
        };
        self.entries.insert(claim.job.clone(), entry);
    }

    fn done(&mut self, job: &JobId, done: Done) {
        if let Some(made) = done.made {
            if self.parts.is_in_unit {
                self.detach_shim(made.shim.id());
            }
            self.shims.push(made.shim);
            if let Some(entry) = self.entries.get_mut(job) {
                entry.pid = Some(made.pid);
                entry.address = made.address;
            }
        }
        if let (Event::Created { run }, Some(_)) = (&done.event, self.entries.get(job)) {
            self.follow(job, *run);
        }
        if let Event::Cleaned { .. } = &done.event {
            // The run's files are already in the trash, so nothing waits for their removal.
            let tools = Arc::clone(&self.tools);
            self.parts.slow.push(move || tools.empty_trash());
        }
        self.feed(job, done.event);
    }

    /// Move a shim out of the daemon's unit, where systemd would report it as a leftover at each restart. The kernel takes
    /// milliseconds for that, so the job does not wait.
    fn detach_shim(&self, pid: u32) {
        let tools = Arc::clone(&self.tools);
        self.parts.quick.push(move || {
            if let Err(error) = runtime::cgroup::move_process(&tools.cgroup_root, "shims", pid) {
                log::debug!(pid, error:% = os::text::chain(&error); "shim stays in the daemon's cgroup");
            }
        });
    }

    /// Start watching the job's shim.
    fn follow(&mut self, job: &JobId, run: u32) {
        match call::watch(self.tools.dir(job).path()) {
            Ok(stream) => self.parts.follower.follow(job, run, stream),
            // It ended within the moment since it said that it was ready.
            Err(_) => self.events.push_back((job.clone(), self.ended(job, run))),
        }
    }

    fn ended(&self, job: &JobId, run: u32) -> Event {
        Event::Ended { run, reason: effects::end_of(&self.tools.dir(job), run) }
    }

    fn heard(&mut self, job: &JobId, heard: ShimEvent) {
        match heard {
            ShimEvent::State(state) => match state.phase {
                ShimPhase::Ended(reason) => self.feed(job, Event::Ended { run: state.run, reason }),
                ShimPhase::Created if state.clients > 0 => self.feed(job, Event::ClientAttached { run: state.run }),
                ShimPhase::Created | ShimPhase::Running => {}
            },
            ShimEvent::Gone { run } => {
                let event = self.ended(job, run);
                self.feed(job, event);
            }
        }
    }

    fn health(&mut self, job: &JobId, health: Health) {
        let Some(entry) = self.entries.get(job) else { return };
        let run = entry.job.run();
        // The output of a command check may contain secrets, and the reason is widely visible.
        let said = |reason: String| match entry.claim.spec.health_check() {
            Some(HealthCheck { kind: CheckKind::Exec { .. }, .. }) => {
                secrets::without_values(&self.tools.ring, &entry.claim.spec, &reason)
            }
            _ => reason,
        };
        let event = match health {
            _ if entry.claim.spec.container.as_ref().is_some_and(|container| container.check_is_optional) => {
                self.parts.checks.uncheck(job);
                Event::Healthy { run }
            }
            Health::Healthy => Event::Healthy { run },
            Health::Unhealthy { reason } => Event::Unhealthy { run, why: said(reason) },
            Health::StartFailed { reason } => {
                let sockets = entry.port().zip(entry.pid).map(|(port, pid)| (port, ports::listening(pid)));
                let reason = said(reason);
                let why = match sockets
                    .map(|(port, sockets)| (port, host_types::listening::advice(port, &sockets), sockets.is_empty()))
                {
                    Some((_, Some(advice), _)) => Fault::WrongPort.stamp(&format!("{reason}{advice}")),
                    Some((port, None, true)) => Fault::HealthCheckFailed.stamp(&format!(
                        "{reason}{NO_PORT}: listen on 0.0.0.0:{port}, or allow a slow start a longer start timeout"
                    )),
                    Some((port, None, false)) if has_image_check(&entry.claim.spec) => {
                        let JobSpec { process_type, app_name, .. } = &entry.claim.spec;
                        format!(
                            "{reason}; to replace the image's HEALTHCHECK: `slipway process set {process_type} --port {port} --check tcp --app {app_name}`"
                        )
                    }
                    _ => reason,
                };
                Event::NeverHealthy { run, why }
            }
        };
        self.feed(job, event);
    }

    fn feed(&mut self, job: &JobId, event: Event) {
        let Some(entry) = self.entries.get_mut(job) else { return };
        let was = entry.job.phase();
        match &event {
            Event::Started { .. } => entry.started_ms = os::clock::wall().unix_millis(),
            Event::Ended { .. } | Event::CreateFailed { .. } => {
                entry.ended_ms = os::clock::wall().unix_millis();
                (entry.pid, entry.address) = (None, None);
                entry.limits.clear();
                self.parts.monitors.forget(job);
            }
            _ => {}
        }
        let begins = match &event {
            Event::Started { .. } => Some(Since::Start),
            Event::Found(Found::Running) => Some(Since::Before),
            _ => None,
        };
        log::debug!(job:% = job, event:? = event; "event");
        self.rest = Rest::Busy;
        let mut effects = Vec::new();
        entry.job.handle(os::clock::now(), event, &mut effects);
        let phase = entry.job.phase();
        if phase != was {
            log::info!(job:% = job, phase, run = entry.job.run(); "job changed phase");
            self.has_free_volume |= entry.job.is_down() && !entry.claim.spec.volumes.is_empty();
        }
        for effect in effects {
            self.execute(job, effect);
        }
        if let Some(since) = begins {
            self.watch_limits(job, since);
        }
    }

    fn execute(&mut self, job: &JobId, effect: Effect) {
        let Some(entry) = self.entries.get_mut(job) else { return };
        let is_suspended = self.suspension.is_some();
        match effect {
            // Jobs stopped with the host must restart with it, so this is neither persisted nor reported.
            Effect::Persist(_) | Effect::Report(_) if is_suspended => {}
            Effect::Persist(record) => self.persist(job, record),
            Effect::Report(state) => {
                if state == JobState::Up {
                    Self::forget_last_answer(&self.last_answers, &entry.claim.spec);
                }
                entry.state = state;
                self.parts.reporter.report(status(entry));
            }
            Effect::Prepare { run } => {
                let claim = Arc::clone(&entry.claim);
                self.have_done(job, Pace::Slow, move |tools| tools.prepare(&claim, run).into());
            }
            Effect::Create { run } => {
                let claim = Arc::clone(&entry.claim);
                self.have_done(job, Pace::Slow, move |tools| tools.create(&claim, run));
            }
            Effect::Start { run } => {
                let id = job.clone();
                self.have_done(job, Pace::Quick, move |tools| tools.start(&id, run).into());
            }
            Effect::Clean { run } => {
                let claim = Arc::clone(&entry.claim);
                self.have_done(job, Pace::Slow, move |tools| tools.clean(&claim, run).into());
            }
            Effect::Signal { signal, .. } => self.signal(job, signal),
            Effect::Freeze { .. } => self.set_still(job, Hold::Pause),
            Effect::Thaw { .. } => self.set_still(job, Hold::Resume),
            Effect::WatchHealth { run } => self.watch_health(job, run),
            Effect::ScanPorts { run, probe } => self.scan_ports(job, run, probe),
            Effect::Request { run, timeout, compares } => self.request(job, run, timeout, compares),
            Effect::StopHealth => self.parts.checks.uncheck(job),
            Effect::Register { run } => {
                let order = self.instance(job).map(|instance| Order::Register { run, instance: Box::new(instance) });
                self.route_traffic(job, true, order);
            }
            Effect::MarkDraining { run } => {
                let time = Duration::from_millis(entry.claim.spec.drain_ms);
                let order = self.instance(job).map(|instance| Order::Drain { run, instance: Box::new(instance), time });
                let has_instance = order.is_some();
                self.route_traffic(job, false, order);
                if !has_instance {
                    self.feed(job, Event::Drained { run });
                }
            }
            Effect::Deregister => {
                let service = entry.claim.spec.service.as_ref();
                let order =
                    service.map(|service| Order::Deregister { service: service.name.clone(), job: job.clone() });
                self.route_traffic(job, false, order);
            }
            Effect::Remove => self.remove(job),
        }
    }

    /// Forward host ports to a job only while it is healthy, and then change its instance. The job is up when its instance is
    /// registered, so the ports are open by then.
    fn route_traffic(&self, job: &JobId, is_healthy: bool, order: Option<Order>) {
        let Some(entry) = self.entries.get(job) else { return };
        let registrar = self.parts.registrar.clone();
        let change_instance = move || order.into_iter().for_each(|order| registrar.order(order));
        let ports = entry.claim.spec.published.clone();
        if ports.is_empty() {
            return change_instance();
        }
        let job = job.clone();
        let tools = Arc::clone(&self.tools);
        self.parts.host_ports.push(move || {
            tools.publish(&job, if is_healthy { &ports } else { &[] });
            change_instance();
        });
    }

    fn have_done(&self, job: &JobId, pace: Pace, work: impl FnOnce(&Tools) -> Done + Send + 'static) {
        let (job, tools, sender) = (job.clone(), Arc::clone(&self.tools), self.parts.sender.clone());
        let workers = match pace {
            Pace::Slow => &self.parts.slow,
            Pace::Quick => &self.parts.quick,
        };
        workers.push(move || {
            let done = work(&tools);
            // A supervisor that is gone left the job to the next daemon.
            let _ = sender.send(Message::Done(job, Box::new(done)));
        });
    }

    fn persist(&mut self, job: &JobId, record: Record) {
        let Some(entry) = self.entries.get(job) else { return };
        // A job that runs once must not be found as not begun after a power cut, nor any job as running that ended.
        let must_survive = record.ended.is_some() || (record.begun && entry.claim.spec.lifecycle == Lifecycle::Batch);
        let durability = if must_survive { Durability::Synced } else { Durability::Atomic };
        let dir = self.tools.dir(job);
        if must_survive {
            // Without its claim a job would count as new, and run again.
            keep(&dir, &entry.is_kept);
        }
        let stored = StoredState {
            version: VERSION,
            record,
            started_ms: entry.started_ms,
            ended_ms: entry.ended_ms,
            address: entry.address.map(|address| address.to_string()),
            forgotten: false,
        };
        if let Err(error) = dir.save(names::STATE, &stored, durability) {
            log::error!(job:% = job, error:% = os::text::chain(&error); "cannot save the state of a job");
        }
    }

    fn socket(&self, entry: &Entry) -> Option<SocketAddr> {
        let port = entry.port()?;
        let ip = match entry.claim.spec.network {
            NetworkMode::Bridge => IpAddr::V4(entry.address?),
            NetworkMode::Host if entry.claim.spec.app_name.as_str() == host_api::services::RECEIVER => {
                self.parts.receiver_address
            }
            NetworkMode::Host => self.parts.address,
            NetworkMode::Loopback => IpAddr::V4(Ipv4Addr::LOCALHOST),
        };
        Some(SocketAddr::new(ip, port))
    }

    fn watch_health(&mut self, job: &JobId, run: u32) {
        let Some(entry) = self.entries.get(job) else { return };
        let Some(check) = entry.claim.spec.health_check() else { return };
        let is_program = matches!(check.kind, CheckKind::Exec { .. });
        // A command needs no address, and a job without a service has none.
        let unused = is_program.then_some(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let Some(socket) = self.socket(entry).or(unused) else { return };
        if entry.claim.spec.network == NetworkMode::Loopback && !is_program {
            // The job is unreachable from outside, even for health checks, so it counts as healthy while it runs.
            self.events.push_back((job.clone(), Event::Healthy { run }));
            return;
        }
        let begin = if entry.job.record().announced { Begin::KnownHealthy } else { Begin::Starting };
        let mut probe_target = ProbeTarget::from(socket);
        if is_program {
            let (dir, spec) = (self.tools.dir(job), entry.claim.spec.clone());
            let (sealed, ring) =
                (container_spec::environment(job, &spec, &self.tools.stack.operator_env), self.tools.ring.clone());
            probe_target.run_inside = Some(Arc::new(move |args| {
                let mut env = sealed.clone();
                secrets::open(&ring, &spec.app, &mut env).map_err(|error| os::text::chain(&error))?;
                let program = container_spec::program(&spec, args.to_vec(), env);
                let wish = Request::Exec(Box::new(ExecRequest { program, terminal: None }));
                call::frames(dir.path(), &wish).map_err(|error| os::text::chain(&error))
            }));
        } else if entry.claim.spec.network == NetworkMode::Host {
            // This is the host's address, so another process may be listening on it.
            let group = container_spec::cgroup(&self.tools.cgroup_root, job, &entry.claim.spec);
            let held = std::sync::Mutex::new(None);
            probe_target.vet = Some(Arc::new(move || {
                let mut held = held.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
                if !held.as_ref().is_some_and(ports::OpenSocket::is_open) {
                    let pids = Cgroup::open(&group).map(|group| group.pids()).unwrap_or_default();
                    *held = Some(ports::must_hold(socket.port(), &pids)?);
                }
                Ok(())
            }));
        }
        if let Err(error) = self.parts.checks.check(job, probe_target, check, begin) {
            let why = os::text::chain(&error);
            self.events.push_back((job.clone(), Event::NeverHealthy { run, why }));
        }
    }

    /// Poll the listening sockets of jobs that fail their check. Jobs on the host network cannot be diagnosed this way.
    fn look_at_ports(&self) {
        for (job, entry) in self.entries.iter().filter(|(_, entry)| entry.job.is_checked()) {
            // A Compose service may open its ports in any order, or none.
            if entry.claim.spec.container.is_some() {
                continue;
            }
            let (Some(port), Some(pid), NetworkMode::Bridge) = (entry.port(), entry.pid, entry.claim.spec.network)
            else {
                continue;
            };
            let (run, group) =
                (entry.job.run(), container_spec::cgroup(&self.tools.cgroup_root, job, &entry.claim.spec));
            self.have_done(job, Pace::Quick, move |_| {
                let cpu = Cgroup::open(&group).ok().and_then(|group| group.stats().cpu_us).map(Duration::from_micros);
                // Without CPU accounting, idleness cannot be detected.
                let fault = cpu.and_then(|_| ports::fault(port, pid));
                Event::Looked { run, fault, cpu: cpu.unwrap_or_default() }.into()
            });
        }
    }

    /// A job as others find it, if it has a service and an address.
    fn instance(&self, job: &JobId) -> Option<Instance> {
        let entry = self.entries.get(job)?;
        let spec = &entry.claim.spec;
        let (service, socket) = (spec.service.as_ref()?, self.socket(entry)?);
        let mut meta = BTreeMap::new();
        meta.insert("process_type".to_owned(), spec.process_type.to_string());
        if let Some(release) = &spec.release {
            meta.insert("release".to_owned(), release.to_string());
        }
        Some(Instance {
            service: service.name.clone(),
            job: job.clone(),
            app: Some(spec.app.clone()),
            release: spec.release.clone(),
            address: socket.to_string(),
            state: InstanceState::Up,
            drain_ms: None,
            meta,
        })
    }

    /// Remove a job whose claim is gone. Only its log is retained.
    fn remove(&mut self, job: &JobId) {
        let Some(entry) = self.entries.remove(job) else { return };
        let dir = self.tools.dir(job);
        let stored = StoredState {
            version: VERSION,
            record: entry.job.record().clone(),
            started_ms: entry.started_ms,
            ended_ms: entry.ended_ms,
            address: None,
            forgotten: true,
        };
        self.parts.reporter.forget(job);
        self.parts.slow.push(move || {
            // In this order: a directory without the mark would be taken up again.
            let kept = dir.save(names::STATE, &stored, Durability::Synced).and_then(|()| dir.retire());
            if let Err(error) = kept {
                log::warn!(dir:% = dir.path().display(), error:% = os::text::chain(&error); "cannot retire the directory of a job");
            }
        });
    }

    /// Collect garbage: layers, logs, user id ranges and volumes of deleted apps.
    fn collect(&mut self) {
        if self.collecting.upgrade().is_some() {
            // A second collection would reset the set that the first must protect.
            return;
        }
        let turn = Arc::new(());
        self.collecting = Arc::downgrade(&turn);
        // Later claims are not listed, so the layers that they request are protected.
        let layers = self.tools.layers.collection();
        self.tools.users.begin_collection();
        let specs = || self.entries.values().map(|entry| &entry.claim.spec);
        let named: BTreeSet<Digest> = specs().flat_map(host_types::job::JobSpec::all_layers).cloned().into_set();
        let apps: BTreeSet<AppId> = specs().map(|spec| spec.app.clone()).into_set();
        let volumes: BTreeSet<VolumeName> =
            specs().flat_map(|spec| spec.volumes.iter().map(|mount| mount.volume.clone())).into_set();
        let live: BTreeSet<JobId> = self.entries.keys().cloned().into_set();
        let (tools, store, host) = (Arc::clone(&self.tools), self.parts.store.clone(), self.parts.host.clone());
        self.parts.slow.push(move || {
            // If free space cannot be read, remove nothing on a guess.
            let space = disk::space(&tools.jobs).unwrap_or(DiskSpace { free: u64::MAX, all: u64::MAX });
            match layers.remove_unnamed(&named, &retain::ran(&tools.jobs), space) {
                Ok(removed) if !removed.is_empty() => log::info!(count = removed.len(); "layers removed"),
                Ok(_) => {}
                Err(error) => log::warn!(error:% = os::text::chain(&error); "layers not collected"),
            }
            crate::stray::remove_kept(&store, &tools.jobs, false);
            retain::ended_jobs(&tools.jobs, &live, os::clock::wall().unix_millis());
            if let Err(error) = tools.users.free_unnamed(&apps) {
                log::warn!(error:% = os::text::chain(&error); "ranges of user ids not freed");
            }
            if let Err(error) = retain::unwanted_volumes(&store, &host, &tools.volumes, &volumes) {
                log::warn!(error:% = os::text::chain(&error); "volumes of deleted apps not removed");
            }
            drop(turn);
        });
    }
}

#[derive(Clone, Copy)]
enum Pace {
    Slow,
    Quick,
}

/// Whether a web job's check is its image's. With a check of its own, the host has no ports to choose from.
fn has_image_check(spec: &JobSpec) -> bool {
    let is_command = spec.health_check().is_some_and(|check| matches!(check.kind, CheckKind::Exec { .. }));
    is_command && spec.image.as_ref().is_some_and(|image| !image.ports.is_empty())
}

fn status(entry: &Entry) -> JobStatus {
    let record = entry.job.record();
    JobStatus {
        job: entry.claim.job.clone(),
        state: entry.state.clone(),
        address: entry.address.map(|address| address.to_string()),
        pid: entry.pid.and_then(|pid| u32::try_from(pid).ok()),
        restarts: record.restarts,
        last_exit: record.last_exit.clone(),
        started_ms: entry.started_ms,
        ended_ms: if entry.state.is_down() { entry.ended_ms } else { 0 },
        chosen_port: record.port,
        first_answer: entry.job.first_answer(),
        overdue: entry.job.overdue().map(str::to_owned),
        paused: entry.job.is_paused(),
        limits: entry.limits.clone(),
    }
}

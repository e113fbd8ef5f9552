//! Monitors the limits of all jobs on one thread. [`crate::core::limit_monitor`] decides on the reports.
//!
//! The kernel sends notifications for only some limits, so jobs are polled. An idle job costs one read of an open file,
//! which shows that its CPU time is unchanged. Nothing is polled while the daemon is down; the kernel's counters cover
//! that gap.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use data_dir::inodes::Disk;
use data_dir::jobdir::JobDir;
use data_dir::stored::{Counts, StoredCounts, VERSION};
use data_dir::{disk, process, tree};
use host_types::{AppId, JobId};
use os::file::Durability;
use os::signal::Shutdown;
use runtime::cgroup::{Cgroup, CgroupSpec, CpuClock};
use stdx::{Instant, Machine};
use volumes::Volumes;

use crate::core::limit_monitor::{Allowance, Effect, Event, LimitMonitor, Reading};
use crate::core::scratch::{Count, Fill};
use crate::effects::Tools;
use crate::limits::{ASLEEP_CPU, ASLEEP_CPU_OF_SYSTEM, INBOX, INODE_MONITOR_PERIOD, MONITOR_PERIOD};
use crate::shim::names;
use crate::trash::Reclaimer;
use crate::workers::Workers;

mod eviction;

use eviction::{AppState, Found};
pub(crate) use eviction::{AppVolumes, Stopped};

/// A run whose limits are to be monitored.
#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) job: JobId,
    pub(crate) run: u32,
    /// Its first process.
    pub(crate) pid: i32,
    pub(crate) group: CgroupSpec,
    pub(crate) allowance: Allowance,
    pub(crate) dir: JobDir,
    /// The cache of a build, which counts as its scratch space.
    pub(crate) cache: Option<PathBuf>,
    /// `None` for a system job.
    pub(crate) app_volumes: Option<AppVolumes>,
    pub(crate) since: Since,
}

/// Since when a run is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Since {
    /// From its beginning.
    Start,
    /// It ran before this daemon did.
    Before,
}

#[derive(Debug)]
enum Order {
    Watch(Box<Watched>),
    Forget(JobId),
    Counted { job: JobId, run: u32, count: Result<Count, String> },
    Measured { app: AppId, found: Found, count: Count },
}

/// The handle of the monitor thread.
#[derive(Clone, Debug)]
pub(crate) struct Monitors {
    orders: SyncSender<Order>,
}

type Emit = Box<dyn Fn(&JobId, u32, Effect) + Send>;

struct State {
    jobs: PathBuf,
    volumes: Volumes,
    slow: Workers,
    orders: SyncSender<Order>,
    emit: Emit,
    runs: BTreeMap<JobId, MonitoredRun>,
    fill: Fill,
    /// Free inodes at the last poll.
    inodes_free: u64,
    /// Apps with jobs on this host, tracked while free space is low.
    apps: BTreeMap<AppId, AppState>,
    stopped: Stopped,
    reclaimer: Reclaimer,
}

/// One monitored run.
struct MonitoredRun {
    watched: Watched,
    group: Option<Cgroup>,
    clock: Option<CpuClock>,
    /// CPU time at the last poll that found the job active.
    cpu: Duration,
    monitor: LimitMonitor,
    count: Count,
    /// Whether the count is unknown, because a previous daemon started the run.
    must_count: bool,
    is_counting: bool,
}

impl Monitors {
    /// Start the monitor thread, which passes each monitor's effects to a callback.
    pub(crate) fn start(tools: &Tools, slow: &Workers, shutdown: &Shutdown, emit: Emit) -> io::Result<Monitors> {
        let (orders, inbox) = sync_channel(INBOX);
        let state = State {
            jobs: tools.jobs.clone(),
            volumes: tools.volumes.clone(),
            slow: slow.clone(),
            orders: orders.clone(),
            emit,
            runs: BTreeMap::new(),
            fill: Fill::default(),
            inodes_free: 0,
            apps: BTreeMap::new(),
            stopped: tools.stopped.clone(),
            reclaimer: tools.reclaimer.clone(),
        };
        let shutdown = shutdown.clone();
        os::thread::spawn("gauges", move || state.run(&inbox, &shutdown))?;
        Ok(Monitors { orders })
    }

    pub(crate) fn watch(&self, watched: Watched) {
        // It ends only with the daemon.
        let _ = self.orders.send(Order::Watch(Box::new(watched)));
    }

    pub(crate) fn forget(&self, job: &JobId) {
        let _ = self.orders.send(Order::Forget(job.clone()));
    }
}

impl State {
    fn run(mut self, inbox: &Receiver<Order>, shutdown: &Shutdown) {
        let mut look_at = os::clock::now().after(MONITOR_PERIOD);
        while !shutdown.asked() {
            match inbox.recv_timeout(look_at.since(os::clock::now())) {
                Ok(order) => self.take(order),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            if os::clock::now() >= look_at {
                let period = self.look();
                look_at = os::clock::now().after(os::clock::until_turn(period));
            }
        }
    }

    fn take(&mut self, order: Order) {
        match order {
            Order::Watch(watched) => {
                let (space, written) = self.space();
                self.has_begun(watched.app_volumes.as_ref());
                let since = watched.since;
                let monitored = MonitoredRun::new(*watched, written);
                self.runs.insert(monitored.watched.job.clone(), monitored);
                if let (Since::Start, Some(space)) = (since, space) {
                    // Current usage is the baseline for growth.
                    self.look_at_apps(os::clock::now(), space, written);
                }
            }
            Order::Forget(job) => {
                if let Some(monitored) = self.runs.remove(&job) {
                    self.has_ended(&job, monitored.watched.app_volumes.as_ref());
                }
            }
            Order::Measured { app, found, count } => self.measured(&app, found, count),
            Order::Counted { job, run, count } => {
                let Some(monitored) = self.runs.get_mut(&job).filter(|monitored| monitored.watched.run == run) else {
                    return;
                };
                monitored.is_counting = false;
                match count {
                    Ok(count) => {
                        monitored.count = count;
                        // Apply the result immediately, even if the job is idle.
                        monitored.cpu = Duration::ZERO;
                        monitored.look(&self.emit);
                    }
                    Err(reason) => (self.emit)(&job, run, Effect::End { reason }),
                }
            }
        }
    }

    /// Free space on the scratch disk, and the total bytes written to it.
    fn space(&mut self) -> (Option<Disk>, u64) {
        let disk = disk::sample(&self.jobs).ok();
        (disk, disk.map_or(0, |disk| self.fill.saw(disk.space.free)))
    }

    /// Poll every job and the disk. Returns the time until the next poll.
    fn look(&mut self) -> Duration {
        let (now, (disk, written)) = (os::clock::now(), self.space());
        for monitored in self.runs.values_mut() {
            monitored.look(&self.emit);
            monitored.count_again(now, written, &self.slow, &self.orders);
        }
        let Some(disk) = disk else { return MONITOR_PERIOD };
        self.look_at_apps(now, disk, written);
        let created = std::mem::replace(&mut self.inodes_free, disk.inodes.free).saturating_sub(disk.inodes.free);
        let is_falling = disk.inodes.is_low() && created > disk.inodes.margin() / 128;
        if is_falling { INODE_MONITOR_PERIOD } else { MONITOR_PERIOD }
    }
}

impl MonitoredRun {
    fn new(mut watched: Watched, written: u64) -> MonitoredRun {
        let now = os::clock::now();
        let group = Cgroup::open(&watched.group).ok();
        let clock = group.as_ref().and_then(Cgroup::cpu_clock);
        // The host may have granted less than requested.
        if let Some(files) = process::files_max(watched.pid) {
            watched.allowance.files = files;
        }
        let count = Count::nothing(now, written);
        let monitor = LimitMonitor::new(now, watched.allowance.clone(), Reading::default());
        let must_count = watched.since == Since::Before;
        let mut monitored =
            MonitoredRun { watched, group, clock, cpu: Duration::ZERO, monitor, count, must_count, is_counting: false };
        // A new run, too, has used CPU time by now, which does not belong to its first sample.
        let cpu = monitored.clock.as_ref().and_then(CpuClock::micros).map(Duration::from_micros).unwrap_or_default();
        let mut known = Counts::default();
        if monitored.watched.since == Since::Before {
            monitored.cpu = cpu;
            known = monitored.watched.dir.reported_counts(monitored.watched.run);
        }
        let found = Reading { oom_kills: known.oom_kills, refused: known.refused, cpu, ..monitored.read() };
        monitored.monitor = LimitMonitor::new(now, monitored.watched.allowance.clone(), found);
        monitored
    }

    fn look(&mut self, emit: &Emit) {
        let mut effects = Vec::new();
        let event = self.event();
        self.monitor.handle(os::clock::now(), event, &mut effects);
        let Watched { job, run, dir, .. } = &self.watched;
        for effect in effects {
            match effect {
                Effect::Keep(counts) => {
                    let stored = StoredCounts { version: VERSION, run: *run, counts };
                    if let Err(error) = dir.save(names::LIMITS, &stored, Durability::Atomic) {
                        // The next daemon will report the counts again.
                        log::debug!(job:% = job, error:% = os::text::chain(&error); "cannot save a job's limit counters");
                    }
                }
                other => emit(job, *run, other),
            }
        }
    }

    /// Kill the job because of its app's disk usage.
    fn end(&mut self, reason: &str, emit: &Emit) {
        let mut effects = Vec::new();
        self.monitor.end(reason, &mut effects);
        effects.into_iter().for_each(|effect| emit(&self.watched.job, self.watched.run, effect));
    }

    /// Poll the job, and sample its usage if it was active.
    fn event(&mut self) -> Event {
        let cpu = self.clock.as_ref().and_then(CpuClock::micros).map(Duration::from_micros);
        let asleep = if self.watched.app_volumes.is_some() { ASLEEP_CPU } else { ASLEEP_CPU_OF_SYSTEM };
        if cpu.is_some_and(|cpu| cpu.saturating_sub(self.cpu) < asleep) {
            return Event::Slept;
        }
        self.cpu = cpu.unwrap_or_default();
        Event::Looked { reading: self.read(), wall_ms: os::clock::wall().unix_millis() }
    }

    fn read(&self) -> Reading {
        let Some(group) = &self.group else { return Reading::default() };
        let refusals = group.refusals();
        let oom_kills = refusals.oom_kills.unwrap_or(0);
        let limit = self.watched.allowance.files;
        // The process of an image may have raised its own limit.
        let files = |pid| match process::open_files(pid) {
            count if count > limit / 2 && process::open_files_limit(pid) > Some(limit) => 0,
            count => count,
        };
        let peak = || group.stats().memory_peak_bytes.unwrap_or(self.watched.allowance.memory_bytes);
        Reading {
            oom_kills,
            is_host_oom: oom_kills > 0 && group.reached_memory_limit() == Some(false),
            memory_peak_bytes: if oom_kills > 0 { peak() } else { 0 },
            refused: refusals.pids.unwrap_or(0),
            throttled: Duration::from_micros(refusals.throttled_us.unwrap_or(0)),
            cpu: self.cpu,
            files: group.pids().into_iter().map(files).max().unwrap_or(0),
            scratch_bytes: self.count.bytes,
        }
    }

    /// Queue a measurement of the job's scratch space if it may exceed the limit.
    fn count_again(&mut self, now: Instant, written: u64, slow: &Workers, orders: &SyncSender<Order>) {
        let Some(limit) = self.watched.allowance.scratch_bytes else { return };
        if self.is_counting || !(self.must_count || self.count.is_old(now, limit, self.cpu, written)) {
            return;
        }
        (self.is_counting, self.must_count) = (true, false);
        let (job, run, cpu) = (self.watched.job.clone(), self.watched.run, self.cpu);
        let (scratch, orders) = (self.watched.dir.scratch().join("upper"), orders.clone());
        let (group, cache) = (self.watched.group.clone(), self.watched.cache.clone());
        let dir = self.watched.dir.clone();
        slow.push(move || {
            let begun = os::clock::now();
            let named = cache.iter().chain([&scratch]).map(|folder| tree::size(folder)).sum::<Result<u64, _>>();
            let count = named.map(|named| {
                let pids = Cgroup::open(&group).map(|group| group.pids()).unwrap_or_default();
                let disk = cache.and_then(|cache| cache.metadata().ok()).map(|meta| meta.dev());
                let bytes = named + dir.network_files_growth() + process::nameless_bytes(&pids, disk);
                let at = os::clock::now();
                Count { bytes, at, took: at.since(begun), cpu, written }
            });
            let count = count.map_err(|error| {
                format!("the disk usage of its root file system cannot be measured: {}", os::text::chain(&error))
            });
            let _ = orders.send(Order::Counted { job, run, count });
        });
    }
}

//! Reads the CPU and memory use of all jobs, cheaply enough to repeat every few seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use host_api::metrics::{ONE_OFF_TYPE, ProcessSample};
use host_types::job::Lifecycle;
use host_types::{AppId, JobId, ProcessType};
use runtime::cgroup::{Cgroup, CpuClock};
use stdx::Instant;

use crate::agent::Agent;
use crate::container_spec;
use crate::supervisor::JobView;

/// The interval of full readings of a job that uses no CPU. Only the kernel's reclaim changes its memory.
const IDLE_INTERVAL: Duration = Duration::from_secs(120);

/// The use of one running job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobReading {
    /// The job.
    pub job: JobId,
    /// Its app.
    pub app: AppId,
    /// Its process type, or [`ONE_OFF_TYPE`].
    pub process_type: ProcessType,
    /// Its start, in Unix milliseconds; 0 while it is starting.
    pub started_ms: u64,
    /// Its counters since that start.
    pub usage: ProcessSample,
}

/// A reader that keeps the jobs' cgroups open.
#[derive(Debug)]
pub struct UsageReader {
    agent: Agent,
    open: BTreeMap<JobId, OpenGroup>,
}

#[derive(Debug)]
struct OpenGroup {
    pid: u32,
    group: Cgroup,
    clock: CpuClock,
    read_at: Option<Instant>,
    usage: ProcessSample,
}

impl UsageReader {
    /// A reader of this agent's jobs.
    #[must_use]
    pub fn new(agent: &Agent) -> UsageReader {
        UsageReader { agent: agent.clone(), open: BTreeMap::new() }
    }

    /// The running jobs. Those that start or end at this moment may be left out.
    pub fn read(&mut self) -> Vec<JobReading> {
        let mut known = std::mem::take(&mut self.open);
        let jobs = self.agent.jobs().unwrap_or_default();
        jobs.iter().filter_map(|job| self.read_job(job, known.remove(&job.claim.job))).collect()
    }

    fn read_job(&mut self, job: &JobView, known: Option<OpenGroup>) -> Option<JobReading> {
        let pid = job.status.pid?;
        let spec = &job.claim.spec;
        let mut open = known.filter(|open| open.pid == pid).or_else(|| {
            let wanted = container_spec::cgroup(&self.agent.shared.options.cgroup_root, &job.claim.job, spec);
            let group = Cgroup::open(&wanted).ok()?;
            let usage =
                ProcessSample { memory_limit_bytes: wanted.limits.memory_bytes.unwrap_or(0), ..Default::default() };
            Some(OpenGroup { pid, clock: group.cpu_clock()?, group, read_at: None, usage })
        })?;
        let cpu_us = open.clock.micros()?;
        let now = os::clock::now();
        if cpu_us != open.usage.cpu_us || open.read_at.is_none_or(|at| now.since(at) >= IDLE_INTERVAL) {
            let stats = open.group.stats();
            open.read_at = Some(now);
            open.usage.cpu_us = cpu_us;
            open.usage.throttled_us = stats.throttled_us.unwrap_or(open.usage.throttled_us);
            open.usage.memory_bytes = stats.memory_bytes.unwrap_or(0);
        }
        let usage = open.usage;
        self.open.insert(job.claim.job.clone(), open);
        let process_type = match spec.lifecycle {
            Lifecycle::Batch => ProcessType::parse(ONE_OFF_TYPE).ok()?,
            Lifecycle::System | Lifecycle::Service => spec.process_type.clone(),
        };
        let started_ms = job.status.started_ms;
        Some(JobReading { job: job.claim.job.clone(), app: spec.app.clone(), process_type, started_ms, usage })
    }
}

//! Reports jobs that hit their resource limits: immediately at first, again if it gets much worse or persists, and
//! never as a flood.
//!
//! A [`LimitMonitor`] receives a usage sample about once a second while its job is active. It maintains the limits listed in
//! the job's status and decides when to write a line to the job's log. The golden scripts are in `tests/limit_monitor`.

use std::time::Duration;

use data_dir::stored::Counts;
use host_types::job::{Isolation, JobSpec, Lifecycle};
use host_types::limit::{AtLimit, LimitKind};
use host_types::units::format_binary_size;
use stdx::{Instant, Machine};

use crate::limits::{CALM, CPU_WINDOW, REPORT_LIMIT_AGAIN, THROTTLED_MIN, THROTTLED_PERCENT};

/// A job's resource limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// Memory limit in bytes.
    pub memory_bytes: u64,
    /// CPU limit in thousandths of a CPU, if any.
    pub cpu_milli: Option<u32>,
    /// Maximum number of processes and threads.
    pub processes: u64,
    /// Maximum number of open files per process.
    pub files: u64,
    /// Maximum bytes written to the job's root file system, if limited.
    pub scratch_bytes: Option<u64>,
    /// The way to raise these limits.
    pub raise: Raise,
}

/// The way that a user raises a job's limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Raise {
    /// Set the limits of this process type, which creates a release.
    OfType(String),
    /// Pass a flag to `slipway run`.
    WithRun,
    /// The limits of a system job cannot be raised.
    Never,
}

/// A sample of a job's resource usage. Counters and times are cumulative over the run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// Processes killed by the OOM killer.
    pub oom_kills: u64,
    /// Whether those kills were for the host's memory, because the job never reached its own limit.
    pub is_host_oom: bool,
    /// Peak memory use in bytes.
    pub memory_peak_bytes: u64,
    /// Forks and thread creations denied by the process limit.
    pub refused: u64,
    /// Time spent throttled by the CPU quota.
    pub throttled: Duration,
    /// CPU time used.
    pub cpu: Duration,
    /// The highest number of open files in any one process.
    pub files: u64,
    /// Bytes written to the job's root file system.
    pub scratch_bytes: u64,
}

/// The result of polling a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The job was active, and its usage was sampled.
    Looked {
        /// The sample.
        reading: Reading,
        /// Unix time in milliseconds.
        wall_ms: u64,
    },
    /// The job was idle since the last poll, so its usage is unchanged.
    Slept,
}

/// An action for the shell to execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write a line into the job's log.
    Note(String),
    /// Set the limits that the job's status lists as being hit.
    Report(Vec<AtLimit>),
    /// Persist the counts already reported, so that a restarted daemon does not repeat them.
    Keep(Counts),
    /// Kill the job: it exceeds a limit that the kernel does not enforce.
    End {
        /// The reason, shown to users.
        reason: String,
    },
}

/// A limit violation to report.
struct Finding {
    kind: LimitKind,
    usage: u64,
    /// Severity; a doubling is reported again.
    weight: u64,
    message: String,
}

/// The reporting state of one limit.
#[derive(Debug)]
struct Level {
    at: AtLimit,
    weight: u64,
    seen: Instant,
    told: Instant,
    is_on: bool,
}

/// Monitors the limits of one run of a job.
#[derive(Debug)]
pub struct LimitMonitor {
    allowance: Allowance,
    last: Reading,
    /// The sample from which the rates of CPU use and of throttling are measured, and its time.
    window: (Instant, Reading),
    levels: Vec<Level>,
    is_ending: bool,
}

impl LimitMonitor {
    /// Create a monitor. `known` holds the CPU times at `now`, and the counts reported before, which are zero for a new run.
    #[must_use]
    pub fn new(now: Instant, allowance: Allowance, known: Reading) -> LimitMonitor {
        LimitMonitor { allowance, last: known, window: (now, known), levels: Vec::new(), is_ending: false }
    }

    /// Close the window if it is long enough, and find whether the job was short of CPU time in it.
    fn throttling(&mut self, now: Instant, reading: &Reading) -> Option<Finding> {
        let elapsed = now.since(self.window.0);
        if elapsed < CPU_WINDOW {
            return None;
        }
        let (_, first) = std::mem::replace(&mut self.window, (now, *reading));
        let limit = cpus(self.allowance.cpu_milli?);
        let waited = reading.throttled.saturating_sub(first.throttled);
        // Throttled time is accounted per CPU.
        let share = percent(waited, elapsed).min(100);
        (waited >= THROTTLED_MIN && share >= THROTTLED_PERCENT).then(|| Finding {
            kind: LimitKind::Cpu,
            usage: percent(reading.cpu.saturating_sub(first.cpu) * 10, elapsed),
            weight: share,
            message: format!("short of CPU time: the limit is {limit}, and it is throttled {share} % of the time"),
        })
    }

    fn found(&self, reading: &Reading) -> Vec<Finding> {
        let (may, last) = (&self.allowance, &self.last);
        let mut found = Vec::new();
        let mut find = |kind, usage, weight, message| found.push(Finding { kind, usage, weight, message });
        if reading.oom_kills > last.oom_kills && !reading.is_host_oom {
            let message = format!(
                "out of memory: the limit is {}, and the kernel has killed {} of its processes",
                format_binary_size(may.memory_bytes),
                reading.oom_kills
            );
            find(LimitKind::Memory, reading.memory_peak_bytes, reading.oom_kills, message);
        }
        if reading.refused > last.refused {
            let message = format!(
                "out of processes: the limit is {} including threads, and {} more were refused",
                may.processes, reading.refused
            );
            find(LimitKind::Processes, may.processes, reading.refused, message);
        }
        if reading.files >= nearly(may.files) {
            let message = format!(
                "short of files: one of its processes has {} open, and the limit is {}",
                reading.files, may.files
            );
            find(LimitKind::Files, reading.files, reading.files, message);
        }
        if let Some(limit) = may.scratch_bytes.filter(|limit| reading.scratch_bytes >= nearly(*limit)) {
            let (has, may) = (format_binary_size(reading.scratch_bytes), format_binary_size(limit));
            let message =
                format!("short of disk: it has written {has} to its root file system, and the limit is {may}");
            find(LimitKind::Disk, reading.scratch_bytes, reading.scratch_bytes, message);
        }
        found
    }

    /// Record a finding. Returns whether the job's status changed.
    fn meet(&mut self, now: Instant, wall_ms: u64, finding: Finding, effects: &mut Vec<Effect>) -> bool {
        let Finding { kind, usage, weight, message } = finding;
        let limit = self.allowance.of(kind);
        let hint = self.allowance.raise.hint(kind, limit);
        let at = AtLimit { kind, limit, usage, since_ms: wall_ms, message, hint };
        let line = note(&at);
        let Some(level) = self.levels.iter_mut().find(|level| level.at.kind == kind) else {
            self.levels.push(Level { at, weight, seen: now, told: now, is_on: true });
            effects.push(Effect::Note(line));
            return true;
        };
        level.seen = now;
        let begins = !std::mem::replace(&mut level.is_on, true);
        let is_news = weight >= level.weight.saturating_mul(2) || now.since(level.told) >= REPORT_LIMIT_AGAIN;
        if is_news {
            (level.told, level.weight) = (now, weight);
            effects.push(Effect::Note(line));
        }
        if is_news || begins {
            let since_ms = if begins { wall_ms } else { level.at.since_ms };
            level.at = AtLimit { since_ms, ..at };
        }
        is_news || begins
    }

    /// Clear limits that have not been hit recently. Returns whether any were cleared.
    fn calm_down(&mut self, now: Instant) -> bool {
        let mut changed = false;
        for level in self.levels.iter_mut().filter(|level| level.is_on && now.since(level.seen) >= CALM) {
            level.is_on = false;
            changed = true;
        }
        changed
    }

    fn report(&self, effects: &mut Vec<Effect>) {
        let on = self.levels.iter().filter(|level| level.is_on).map(|level| level.at.clone());
        effects.push(Effect::Report(on.collect()));
    }

    /// Kill a job that exceeds its disk limit, which nothing else enforces.
    fn end_what_has_too_much(&mut self, reading: &Reading, effects: &mut Vec<Effect>) {
        let Some(limit) = self.allowance.scratch_bytes.filter(|limit| reading.scratch_bytes > *limit) else { return };
        let hint = self.allowance.raise.hint(LimitKind::Disk, limit).map(|hint| format!("; {hint}"));
        let (has, may, hint) =
            (format_binary_size(reading.scratch_bytes), format_binary_size(limit), hint.unwrap_or_default());
        let reason = format!("out of disk: it has written {has} to its root file system, and the limit is {may}{hint}");
        self.end(&reason, effects);
    }

    /// Kill the job, at most once. The reason may concern its whole app.
    pub fn end(&mut self, reason: &str, effects: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.is_ending, true) {
            effects.push(Effect::End { reason: reason.to_owned() });
        }
    }
}

impl Machine for LimitMonitor {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<Effect>) {
        let mut changed = false;
        match event {
            Event::Looked { reading, wall_ms } => {
                for finding in self.found(&reading).into_iter().chain(self.throttling(now, &reading)) {
                    changed |= self.meet(now, wall_ms, finding, effects);
                }
                let counts = Counts { oom_kills: reading.oom_kills, refused: reading.refused };
                let is_victim = reading.is_host_oom && reading.oom_kills > self.last.oom_kills;
                if is_victim {
                    effects.push(Effect::Note(host_oom_note(reading.oom_kills)));
                }
                if (changed || is_victim) && counts != Counts::default() {
                    effects.push(Effect::Keep(counts));
                }
                self.end_what_has_too_much(&reading, effects);
                self.last = reading;
            }
            Event::Slept => {
                // Open files and disk usage persist while the job is idle.
                let lasting = |level: &&mut Level| matches!(level.at.kind, LimitKind::Files | LimitKind::Disk);
                self.levels.iter_mut().filter(lasting).for_each(|level| level.seen = now);
                self.window = (now, self.last);
            }
        }
        changed |= self.calm_down(now);
        if changed {
            self.report(effects);
        }
    }

    /// No timer is needed: every poll drives the monitor.
    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl Allowance {
    fn of(&self, kind: LimitKind) -> u64 {
        match kind {
            LimitKind::Memory => self.memory_bytes,
            LimitKind::Cpu => self.cpu_milli.map_or(0, u64::from),
            LimitKind::Processes => self.processes,
            LimitKind::Files => self.files,
            LimitKind::Disk => self.scratch_bytes.unwrap_or(0),
        }
    }
}

impl Raise {
    /// The way to raise the limits of a job with this spec.
    #[must_use]
    pub fn of(spec: &JobSpec) -> Raise {
        match (spec.isolation, spec.lifecycle, spec.process_type.as_str()) {
            (Isolation::Platform, _, _) => Raise::Never,
            (_, Lifecycle::Batch, "run") => Raise::WithRun,
            (_, Lifecycle::Batch, _) => Raise::Never,
            (_, _, process_type) => Raise::OfType(process_type.to_owned()),
        }
    }

    /// A hint with the command that doubles the limit.
    #[must_use]
    pub fn hint(&self, kind: LimitKind, limit: u64) -> Option<String> {
        let twice = limit.saturating_mul(2);
        let value = match kind {
            LimitKind::Memory | LimitKind::Disk if twice.trailing_zeros() >= 30 => format!("{}G", twice >> 30),
            LimitKind::Memory | LimitKind::Disk => format!("{}M", twice.div_ceil(1 << 20)),
            LimitKind::Cpu => thousandths(twice),
            LimitKind::Processes | LimitKind::Files => twice.to_string(),
        };
        match self {
            Raise::OfType(process_type) => {
                Some(format!("`slipway process set {process_type} {kind}={value}` gives it more"))
            }
            Raise::WithRun => Some(format!("`slipway run --limit {kind}={value} ...` gives it more")),
            Raise::Never => None,
        }
    }
}

/// The log line about processes that were killed for the host's memory.
#[must_use]
pub fn host_oom_note(kills: u64) -> String {
    let text = format!("the kernel killed {kills} of its processes, because the host ran out of memory");
    host_types::Fault::HostOutOfMemory.stamp(&text)
}

fn note(at: &AtLimit) -> String {
    let hint = at.hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("the job is {}{hint}", at.message)
}

/// The warning threshold: 31/32 (97 %) of the limit.
fn nearly(limit: u64) -> u64 {
    limit - limit / 32
}

fn percent(part: Duration, whole: Duration) -> u64 {
    u64::try_from(part.as_micros() * 100 / whole.as_micros().max(1)).unwrap_or(u64::MAX)
}

fn cpus(milli: u32) -> String {
    let count = thousandths(u64::from(milli));
    if milli == 1_000 { format!("{count} CPU") } else { format!("{count} CPUs") }
}

fn thousandths(milli: u64) -> String {
    let text = format!("{}.{:03}", milli / 1_000, milli % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

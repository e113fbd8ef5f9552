//! Decides the warnings about a host's disk and memory, and whether the host is fit to start jobs.
//!
//! A warning ends only when the value has been an eighth above its threshold for [`HEALTH_RECOVERY`]. Each cause has one
//! warning, which also states whether the scheduler avoids the host because of it.

use std::collections::BTreeMap;
use std::time::Duration;

use host_types::Fault;
use host_types::network::{Probe, ProbeOutcome};
use host_types::units::format_binary_size;
use stdx::Instant;

use super::inodes::Disk;
use crate::limits::{HEALTH_RECOVERY, MEMORY_SHORT_AFTER};

/// Free space is low below both a tenth of the disk and this.
const LOW_DISK_BYTES: u64 = 5_000_000_000;

/// Available memory is low below both a tenth of the memory and this.
const LOW_MEMORY_BYTES: u64 = 512 << 20;

/// The probes of the job network whose result does not depend on another host.
const LOCAL_PROBES: [&str; 3] = ["dns", "host-to-job", "outbound"];

/// Rounds of probes that must fail in a row. A first failure is repeated at once, so this spans an interval between rounds.
const PROBE_FAILURES_MIN: u32 = 3;

/// The end of a warning whose cause makes the host unfit.
pub const AVOIDED: &str = "; the scheduler avoids this host";

/// The severity of a shortage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    #[default]
    Normal,
    /// Worth a warning. For memory: overcommitted.
    Low,
    /// Too little for new layers and volumes, so other hosts are preferred. For memory: low.
    Short,
    /// Within the platform's reserve.
    Full,
}

/// The level of one resource.
#[derive(Clone, Copy, Debug, Default)]
struct Gauge {
    level: Level,
    /// The direction in which every sample has differed from `level`, and since when.
    trend: Option<(std::cmp::Ordering, Instant)>,
}

impl Gauge {
    /// Record a sample. `thresholds` are those of the levels above normal, in order.
    fn observe(&mut self, now: Instant, free: u64, thresholds: [u64; 3], rise_after: Duration) {
        let is_reached = |(level, threshold): &(Level, u64)| {
            free < threshold.saturating_add(if self.level >= *level { threshold / 8 } else { 0 })
        };
        let levels = [Level::Low, Level::Short, Level::Full].into_iter().zip(thresholds);
        let sample = levels.rev().find(is_reached).map_or(Level::Normal, |(level, _)| level);
        let direction = sample.cmp(&self.level);
        let since = self.trend.filter(|(known, _)| *known == direction).map_or(now, |(_, since)| since);
        self.trend = Some((direction, since));
        if now.since(since) >= if direction.is_gt() { rise_after } else { HEALTH_RECOVERY } {
            *self = Gauge { level: sample, trend: None };
        }
    }
}

/// A sample of the host's memory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// All memory.
    pub total: u64,
    /// The memory that new work can use.
    pub available: u64,
    /// The sum of the limits of the running jobs of apps.
    pub limits: u64,
    /// The largest of those limits.
    pub largest_limit: u64,
}

impl Memory {
    /// Whether so little is available that the limits matter. They need not be sampled otherwise.
    #[must_use]
    pub fn needs_limits(self) -> bool {
        self.available < self.total / 4
    }
}

/// A test of something that every job needs, and that no job's image or settings can break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SelfTest {
    /// A file can be written in the directories of jobs and layers.
    Storage,
    /// A namespace can be attached to the job network.
    Network,
    /// The blob store responds.
    Blobs,
}

impl SelfTest {
    fn failure(self) -> &'static str {
        match self {
            SelfTest::Storage => "the data directory is not writable",
            SelfTest::Network => "jobs cannot be attached to the network",
            SelfTest::Blobs => "layers cannot be fetched, because the blob store is unreachable",
        }
    }
}

/// The health of one host.
#[derive(Debug, Default)]
pub struct HostHealth {
    disk: Disk,
    memory: Memory,
    space_gauge: Gauge,
    inode_gauge: Gauge,
    memory_gauge: Gauge,
    /// The errors of the tests that failed when they last ran.
    failed: BTreeMap<SelfTest, String>,
    is_isolated: bool,
    /// The latest rounds of probes in which a local one failed.
    probe_failures: u32,
}

impl HostHealth {
    /// Record a sample of the data disk.
    pub fn observe_disk(&mut self, now: Instant, disk: Disk) {
        let Disk { space, inodes } = disk;
        // The margin has a lower bound, which would be most of a small disk.
        let short = space.tenant_reserve().min(space.all / 5);
        let low = (space.all / 10).min(LOW_DISK_BYTES);
        self.space_gauge.observe(now, space.free, [low, short, space.reserve()], Duration::ZERO);
        let thresholds = [inodes.warning_level(), inodes.tenant_reserve(), inodes.reserve()];
        self.inode_gauge.observe(now, inodes.free, thresholds, Duration::ZERO);
        self.disk = disk;
    }

    /// Record a sample of the memory. Overcommitment is a risk only if one job could use all that is left.
    pub fn observe_memory(&mut self, now: Instant, memory: Memory) {
        let risky = if memory.limits > memory.total { (memory.total / 5).min(memory.largest_limit) } else { 0 };
        let low = (memory.total / 10).min(LOW_MEMORY_BYTES);
        self.memory_gauge.observe(now, memory.available, [risky, low, 0], MEMORY_SHORT_AFTER);
        self.memory = memory;
    }

    /// Record the result of a test.
    pub fn tested(&mut self, test: SelfTest, result: Result<(), String>) {
        match result {
            Ok(()) => drop(self.failed.remove(&test)),
            Err(error) => drop(self.failed.insert(test, error)),
        }
    }

    /// The tests to repeat until they pass.
    #[must_use]
    pub fn failed_tests(&self) -> Vec<SelfTest> {
        self.failed.keys().copied().collect()
    }

    /// Record whether this host's jobs are cut off from those of all other hosts. The caller has its own warning.
    pub fn set_isolated(&mut self, is_isolated: bool) {
        self.is_isolated = is_isolated;
    }

    /// Record a round of probes of the job network. Their failure is a condition of the cluster, and has no warning here.
    pub fn probed(&mut self, probes: &[Probe]) {
        let is_blocked =
            |probe: &Probe| probe.outcome == ProbeOutcome::Failed && LOCAL_PROBES.contains(&probe.name.as_str());
        self.probe_failures = if probes.iter().any(is_blocked) { self.probe_failures.saturating_add(1) } else { 0 };
    }

    /// The reason why the host cannot start jobs. It has no measured value, so it changes only with the cause.
    #[must_use]
    pub fn unfit(&self) -> Option<String> {
        let (fault, text) = match (self.space_gauge.level, self.inode_gauge.level, self.failed.keys().next()) {
            (Level::Full, ..) => (Fault::DiskFull, "the disk is full"),
            (_, Level::Full, _) => (Fault::InodesExhausted, "the disk is out of inodes"),
            (Level::Short, ..) => (Fault::DiskLow, "the disk is nearly full"),
            (_, Level::Short, _) => (Fault::InodesLow, "the disk is nearly out of inodes"),
            (.., Some(test)) => (Fault::HostUnfit, test.failure()),
            _ if self.is_isolated => (Fault::HostsCutOff, "its jobs reach no other host"),
            _ if self.probe_failures >= PROBE_FAILURES_MIN => (Fault::JobNetworkBlocked, "its job network is blocked"),
            _ => return None,
        };
        Some(fault.stamp(text))
    }

    /// The warnings, each with its code. `dir` is the data directory, and `purge` describes an early purge of the trash.
    #[must_use]
    pub fn warnings(&self, dir: &str, purge: Option<String>) -> Vec<String> {
        let mut found = Vec::from_iter(self.space_warning(dir).into_iter().chain(self.inode_warning(dir)));
        found.extend(purge.map(|purge| (Fault::TrashPurged, format!("the disk was nearly full, so {purge}"))));
        found.extend(self.memory_warning());
        // A full disk makes the tests fail.
        if self.space_gauge.level.max(self.inode_gauge.level) < Level::Full && !self.failed.is_empty() {
            let failures = Vec::from_iter(self.failed.iter().map(|(test, why)| format!("{}: {why}", test.failure())));
            found.push((Fault::HostUnfit, format!("{}{AVOIDED}", failures.join("; ").replace('\n', " "))));
        }
        // Not `stamp`, which would keep a code that a quoted error has.
        found.into_iter().map(|(fault, text)| format!("{text} ({fault})")).collect()
    }

    fn space_warning(&self, dir: &str) -> Option<(Fault, String)> {
        let space = self.disk.space;
        let free = space.free >> 20;
        let low = format!("the disk of {dir} has {free} of {} MB free", space.all >> 20);
        let reserve = space.reserve() >> 20;
        let full = format!("the disk of {dir} is full: {free} MB are free and {reserve} MB are kept for the platform");
        match self.space_gauge.level {
            Level::Normal => None,
            Level::Low => Some((Fault::DiskLow, low)),
            Level::Short => Some((Fault::DiskLow, low + AVOIDED)),
            Level::Full => Some((Fault::DiskFull, full + AVOIDED)),
        }
    }

    fn inode_warning(&self, dir: &str) -> Option<(Fault, String)> {
        let inodes = self.disk.inodes;
        let text = format!("the disk of {dir} has {} of {} inodes free", inodes.free, inodes.all);
        match self.inode_gauge.level {
            // XFS allocates inodes from free space, and runs out of both together.
            _ if self.space_gauge.level == Level::Full => None,
            Level::Normal => None,
            Level::Low => Some((Fault::InodesLow, text)),
            Level::Short => Some((Fault::InodesLow, text + AVOIDED)),
            Level::Full => Some((Fault::InodesExhausted, text + AVOIDED)),
        }
    }

    fn memory_warning(&self) -> Option<(Fault, String)> {
        let Memory { total, available, limits, .. } = self.memory;
        let text =
            format!("{} of {} of memory are available", format_binary_size(available), format_binary_size(total));
        match self.memory_gauge.level {
            Level::Normal => None,
            Level::Low if limits <= total => Some((Fault::MemoryOvercommitted, text)),
            Level::Low => Some((
                Fault::MemoryOvercommitted,
                format!("{text}, and the limits of the jobs add up to {}", format_binary_size(limits)),
            )),
            Level::Short | Level::Full => Some((Fault::HostMemoryLow, text)),
        }
    }
}

#[cfg(test)]
mod tests;

//! Metrics: the counters that routers and hosts keep, and the history of apps and hosts.
//!
//! A router counts from its start. Its host adds those counts, and the CPU time of its jobs, to totals that outlive both.
//! The controller only reads the hosts' totals and history.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use host_types::traffic::{BUCKETS_US, Tally, percentile_us};
use host_types::{AppId, HostId, JobId, ProcessType, RouteId};
use rpc::endpoint::Endpoint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Host API: the requests of each app at this host's router in about the last 60 s, up to 10 s old.
pub const RECENT_TRAFFIC: Endpoint<(), Vec<AppTraffic>> = Endpoint::get("/host/metrics/recent");
/// Host API: the host's gauges, and its totals since the daemon started.
pub const HOST_SAMPLE: Endpoint<(), HostSample> = Endpoint::get("/host/metrics");
/// Host API: this host's part of a history. Steps that it did not record are omitted.
pub const HOST_HISTORY: Endpoint<HistoryQuery, Vec<MetricsPoint>> = Endpoint::post("/host/metrics/history");
/// Host API: several histories at once.
pub const HOST_HISTORIES: Endpoint<Vec<HistoryQuery>, Vec<Vec<MetricsPoint>>> =
    Endpoint::post("/host/metrics/histories");
/// Router API: its counters. The call fails if a worker does not respond, so that a counter never appears to fall.
pub const ROUTER_COUNTERS: Endpoint<(), RouterCounters> = Endpoint::get("/counters");

/// The extension of the files of [`final_counters_file`].
pub const FINAL_COUNTERS: &str = "counters";

/// The resolution of recent history, in seconds.
pub const FINE_STEP_S: u64 = 60;
/// The retention of that resolution, in seconds.
pub const FINE_RETENTION_S: u64 = 25 * 3_600;
/// The resolution of older history, in seconds.
pub const COARSE_STEP_S: u64 = 600;
/// The age of the oldest history that can be requested, in seconds.
pub const RETENTION_S: u64 = 7 * 86_400;
/// The most steps in one history: a day at the finest resolution.
pub const STEPS_MAX: u64 = 1_440;

/// The process type under which all one-off jobs, tasks and builds are counted. Their own types are chosen freely by callers.
pub const ONE_OFF_TYPE: &str = "run";

/// The file in which a router leaves its [`RouterCounters`] when it ends. The host reads and removes it.
#[must_use]
pub fn final_counters_file(run_dir: &Path, job: &JobId) -> PathBuf {
    crate::paths::service_socket(run_dir, crate::services::ROUTER, job).with_extension(FINAL_COUNTERS)
}

/// An app's recent traffic at one router.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppTraffic {
    /// The app.
    pub app: AppId,
    /// Completed requests.
    pub requests: u64,
    /// Responses with a 5xx status, apart from those of maintenance mode.
    pub errors: u64,
    /// Requests whose client left before the response.
    #[serde(default)]
    pub abandoned: u64,
}

/// The counters of one router process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouterCounters {
    /// The start of the process, in Unix milliseconds. It identifies the process on its host.
    pub started_ms: u64,
    /// The routes that have had traffic, each with its app.
    pub routes: BTreeMap<RouteId, (AppId, Tally)>,
}

/// The metrics of one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostSample {
    /// The whole machine.
    pub machine: MachineSample,
    /// The unlabelled metrics of the host's store member, by name without `slipway_store_`.
    pub store: BTreeMap<String, f64>,
    /// The jobs, by app and process type.
    pub processes: BTreeMap<AppId, BTreeMap<ProcessType, ProcessSample>>,
    /// The traffic of each app.
    pub apps: BTreeMap<AppId, Tally>,
    /// The requests and the 5xx responses of each route.
    pub routes: BTreeMap<RouteId, (u64, u64)>,
    /// The lag of each standby of this host's volumes in milliseconds, by app and volume. One without a copy counts from its start.
    pub standby_lag_ms: BTreeMap<AppId, BTreeMap<String, u64>>,
}

/// The resource use of a machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineSample {
    /// CPU time of all cores since the boot, without idle, I/O wait and stolen time, in microseconds.
    pub cpu_us: u64,
    /// Total memory, in bytes.
    pub memory_bytes: u64,
    /// Memory that programs can get without swapping, in bytes.
    pub memory_available_bytes: u64,
    /// The size of the data disk, in bytes.
    pub disk_bytes: u64,
    /// Its free space, in bytes.
    pub disk_free_bytes: u64,
    /// Its inodes; 0 if the file system has no fixed number.
    pub inodes: u64,
    /// Its free inodes.
    pub inodes_free: u64,
}

/// The resource use of one process type's jobs on one host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProcessSample {
    /// CPU time of current and earlier jobs, in microseconds.
    pub cpu_us: u64,
    /// The time for which their CPU limit throttled them, in microseconds.
    pub throttled_us: u64,
    /// Memory of the current jobs, with page cache, in bytes.
    pub memory_bytes: u64,
    /// The sum of their memory limits, in bytes.
    pub memory_limit_bytes: u64,
}

/// A request for a host's part of a history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryQuery {
    /// The app; `None` for the host itself.
    pub app: Option<AppId>,
    /// The start of the first step, in Unix seconds: a multiple of `step_s`.
    pub from_s: u64,
    /// The length of a step, in seconds: a multiple of [`FINE_STEP_S`].
    pub step_s: u64,
    /// The number of steps, at most [`STEPS_MAX`].
    pub steps: u64,
}

/// The resource use and traffic of an app, a host or the cluster over time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MetricsHistory {
    /// The start of the first step, in Unix milliseconds.
    pub from_ms: u64,
    /// The end of the last step, in Unix milliseconds. It is in the future while that step lasts.
    pub until_ms: u64,
    /// The length of a step, in seconds.
    pub step_s: u64,
    /// One point per step, oldest first. Steps that no host recorded are omitted.
    pub points: Vec<MetricsPoint>,
    /// The hosts that did not respond. Their part is missing from the points.
    pub missing: Vec<HostId>,
}

/// The resource use and traffic during one step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MetricsPoint {
    /// The start of the step, in Unix milliseconds.
    pub time_ms: u64,
    /// The part of the step that was recorded, in milliseconds. Divide counts by it to get rates.
    pub recorded_ms: u64,
    /// Average CPU use, in thousandths of a core.
    pub cpu_milli: u64,
    /// Average memory use, in bytes.
    pub memory_bytes: u64,
    /// Completed requests and TCP connections.
    pub requests: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// The median duration of requests in microseconds, estimated from `durations`; null without requests.
    pub latency_p50_us: Option<u64>,
    /// The 95th percentile.
    pub latency_p95_us: Option<u64>,
    /// The 99th percentile.
    pub latency_p99_us: Option<u64>,
    /// A duration that the slowest request reached or exceeded, in microseconds; 0 if unknown. It limits the percentiles.
    pub slowest_at_least_us: u64,
    /// A histogram of the durations of requests, with buckets up to 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250 and 500 ms, 1, 2.5,
    /// 5 and 30 s, and above.
    pub durations: [u64; BUCKETS_US.len() + 1],
}

impl MetricsPoint {
    /// Add another host's part of the same step, and estimate the percentiles again.
    pub fn add(&mut self, other: &MetricsPoint) {
        self.recorded_ms = self.recorded_ms.max(other.recorded_ms);
        let sums = [
            (&mut self.cpu_milli, other.cpu_milli),
            (&mut self.memory_bytes, other.memory_bytes),
            (&mut self.requests, other.requests),
            (&mut self.errors, other.errors),
        ];
        for (own, more) in self.durations.iter_mut().zip(other.durations).chain(sums) {
            *own = own.saturating_add(more);
        }
        self.slowest_at_least_us = self.slowest_at_least_us.max(other.slowest_at_least_us);
        self.latency_p50_us = percentile_us(&self.durations, self.slowest_at_least_us, 50);
        self.latency_p95_us = percentile_us(&self.durations, self.slowest_at_least_us, 95);
        self.latency_p99_us = percentile_us(&self.durations, self.slowest_at_least_us, 99);
    }
}

/// The number of 5xx responses in a tally.
#[must_use]
pub fn errors(tally: &Tally) -> u64 {
    tally.statuses.range(500..600).fold(0, |sum, (_, count)| count.saturating_add(sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_come_from_the_sum_of_the_histograms() {
        let of = |buckets: &[(usize, u64)]| {
            let mut sum = MetricsPoint::default();
            for (bucket, count) in buckets {
                let mut part = MetricsPoint::default();
                part.durations[*bucket] = *count;
                part.slowest_at_least_us = BUCKETS_US.get(*bucket).copied().unwrap_or(0);
                sum.add(&part);
            }
            [sum.latency_p50_us, sum.latency_p95_us, sum.latency_p99_us]
        };
        assert_eq!(of(&[(0, 0)]), [None; 3]);
        assert_eq!(of(&[(4, 1)]), [Some(7_500), Some(9_750), Some(9_950)]);
        assert_eq!(of(&[(0, 90), (10, 10)]), [Some(277), Some(750_000), Some(950_000)]);
        assert_eq!(of(&[(14, u64::MAX), (14, 1)]), [Some(30_000_000); 3]);
    }

    #[test]
    fn percentiles_of_a_sum_stay_below_the_slowest_request_of_its_parts() {
        let mut sum = MetricsPoint::default();
        for slowest_at_least_us in [5_500_000, 5_100_000] {
            let mut part = MetricsPoint { slowest_at_least_us, ..MetricsPoint::default() };
            part.durations[13] = 10;
            sum.add(&part);
        }
        assert_eq!(sum.latency_p99_us, Some(5_500_000));
    }
}

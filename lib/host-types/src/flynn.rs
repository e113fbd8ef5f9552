//! Flynn's formats for limits and health checks. They are accepted wherever Slipway's formats are, so that Flynn's
//! clients can send back the objects they received. Endpoints that serve those clients also write them.

use alloc::collections::BTreeMap;
use alloc::string::String;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::job::{CheckKind, HealthCheck, Resources};

/// A resource limit in Flynn's format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Spec {
    /// The amount to reserve. Slipway ignores it and reserves the limit.
    pub request: Option<u64>,
    /// The limit.
    pub limit: Option<u64>,
}

/// Flynn expresses CPU shares in thousandths of the default share, and Slipway in hundredths.
const CPU_PER_WEIGHT: u64 = 10;

/// The maximum CPU weight.
const WEIGHT_MAX: u64 = 10_000;

/// Resource limits, in Slipway's or Flynn's format.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct EitherResources {
    memory_bytes: Option<u64>,
    cpu_milli: Option<u32>,
    cpu_weight: Option<u32>,
    pids: Option<u32>,
    open_files: Option<u64>,
    scratch_bytes: Option<u64>,
    memory: Option<Spec>,
    cpu: Option<Spec>,
    cpu_quota: Option<Spec>,
    max_procs: Option<Spec>,
    max_fd: Option<Spec>,
    temp_disk: Option<Spec>,
}

impl From<EitherResources> for Resources {
    fn from(told: EitherResources) -> Resources {
        let limit = |spec: Option<Spec>| spec.and_then(|spec| spec.limit);
        let small = |spec| limit(spec).map(|limit| u32::try_from(limit).unwrap_or(u32::MAX));
        let weight = limit(told.cpu).map(|limit| (limit / CPU_PER_WEIGHT).clamp(1, WEIGHT_MAX));
        Resources {
            memory_bytes: told.memory_bytes.or(limit(told.memory)),
            cpu_milli: told.cpu_milli.or(small(told.cpu_quota)),
            cpu_weight: told.cpu_weight.or(weight.and_then(|weight| u32::try_from(weight).ok())),
            pids: told.pids.or(small(told.max_procs)),
            open_files: told.open_files.or(limit(told.max_fd)),
            scratch_bytes: told.scratch_bytes.or(limit(told.temp_disk)),
        }
    }
}

/// The limits under Flynn's names. Flynn has no `cpu_quota`, but it is included so that a client that sends the limits
/// back preserves it.
#[must_use]
pub fn specs(resources: &Resources) -> BTreeMap<&'static str, Spec> {
    let limits = [
        ("memory", resources.memory_bytes),
        ("cpu", resources.cpu_weight.map(|weight| u64::from(weight) * CPU_PER_WEIGHT)),
        ("cpu_quota", resources.cpu_milli.map(u64::from)),
        ("max_procs", resources.pids.map(u64::from)),
        ("max_fd", resources.open_files),
        ("temp_disk", resources.scratch_bytes),
    ];
    let spec = |limit| Spec { request: Some(limit), limit: Some(limit) };
    limits.into_iter().filter_map(|(name, limit)| Some((name, spec(limit?)))).collect()
}

/// A port's service, in Flynn's format.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PortService {
    /// The health check.
    pub check: Option<Check>,
}

/// A health check in Flynn's format. Times are in nanoseconds, and 0 selects the default.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Check {
    #[serde(rename = "type")]
    kind: String,
    path: String,
    interval: u64,
    threshold: u32,
    start_timeout: u64,
}

impl From<Check> for HealthCheck {
    fn from(told: Check) -> HealthCheck {
        let path = if told.path.is_empty() { String::from("/") } else { told.path };
        let is_http = told.kind.starts_with("http");
        let usual = HealthCheck::new(if is_http { CheckKind::Http { path } } else { CheckKind::Tcp });
        let or = |nanoseconds: u64, usual| if nanoseconds == 0 { usual } else { (nanoseconds / 1_000_000).max(1) };
        HealthCheck {
            interval_ms: or(told.interval, usual.interval_ms),
            start_timeout_ms: or(told.start_timeout, usual.start_timeout_ms),
            threshold: if told.threshold == 0 { usual.threshold } else { told.threshold },
            ..usual
        }
    }
}

#[cfg(test)]
mod tests;

//! Request statistics and access log entries from routers.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(test)]
mod tests;

/// Upper bounds of the buckets of durations, in microseconds.
pub const BUCKETS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    30_000_000,
];

/// Statistics of completed requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tally {
    /// Request counts by status. WebSockets and TCP connections count as 101, and requests that the client abandoned as
    /// 499.
    pub statuses: BTreeMap<u16, u64>,
    /// A histogram of durations, with buckets up to 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250 and 500 ms, 1, 2.5, 5 and 30
    /// s, and above. Excludes status 101.
    pub durations: [u64; BUCKETS_US.len() + 1],
    /// The sum of those durations, in microseconds.
    pub total_us: u64,
    /// The same sum for each bucket.
    pub bucket_totals_us: [u64; BUCKETS_US.len() + 1],
    /// Body bytes received from clients.
    pub bytes_in: u64,
    /// Body bytes sent to clients.
    pub bytes_out: u64,
    /// The responses with status 503 that the router gave because of maintenance mode.
    pub maintenance: u64,
}

impl Tally {
    /// Record one request, with its received and sent bytes. One that is meant to stay open has no duration.
    pub fn count(&mut self, status: u16, took: Option<Duration>, (bytes_in, bytes_out): (u64, u64)) {
        *self.statuses.entry(status).or_default() += 1;
        self.bytes_in += bytes_in;
        self.bytes_out += bytes_out;
        if let Some(took) = took {
            let micros = took.as_secs() * 1_000_000 + u64::from(took.subsec_micros());
            let bucket = BUCKETS_US.partition_point(|bound| *bound < micros);
            self.durations[bucket] += 1;
            self.bucket_totals_us[bucket] += micros;
            self.total_us += micros;
        }
    }

    /// Add the counts of `other`.
    pub fn add(&mut self, other: &Tally) {
        self.combine(other, u64::saturating_add);
    }

    /// Subtract the counts of an `earlier` sample.
    pub fn subtract(&mut self, earlier: &Tally) {
        self.combine(earlier, u64::saturating_sub);
    }

    fn combine(&mut self, other: &Tally, by: fn(u64, u64) -> u64) {
        let apply = |(own, other): (&mut u64, u64)| *own = by(*own, other);
        other.statuses.iter().for_each(|(status, count)| apply((self.statuses.entry(*status).or_default(), *count)));
        let sums = [
            (&mut self.total_us, other.total_us),
            (&mut self.bytes_in, other.bytes_in),
            (&mut self.bytes_out, other.bytes_out),
            (&mut self.maintenance, other.maintenance),
        ];
        self.durations.iter_mut().zip(other.durations).chain(sums).for_each(apply);
        self.bucket_totals_us.iter_mut().zip(other.bucket_totals_us).for_each(apply);
    }

    /// The total number of requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.statuses.values().sum()
    }

    /// A lower bound for the duration of the slowest request, in microseconds: the mean of the highest bucket.
    ///
    /// A maximum would be exact, but that of a period cannot be computed from two samples of a counter.
    #[must_use]
    pub fn slowest_at_least_us(&self) -> u64 {
        let highest = self.durations.iter().rposition(|count| *count > 0);
        highest.map_or(0, |bucket| self.bucket_totals_us[bucket] / self.durations[bucket])
    }

    /// The [`percentile_us`] of the requests.
    #[must_use]
    pub fn percentile_us(&self, percent: u8) -> Option<u64> {
        percentile_us(&self.durations, self.slowest_at_least_us(), percent)
    }
}

/// Estimate a percentile of a histogram, in microseconds. `None` if there are no requests.
///
/// The estimate is interpolated within its bucket, but is never above the slowest request: it is limited to `slowest_at_least_us`,
/// or to the start of the highest bucket if that is more.
#[must_use]
pub fn percentile_us(durations: &[u64; BUCKETS_US.len() + 1], slowest_at_least_us: u64, percent: u8) -> Option<u64> {
    let highest = durations.iter().rposition(|count| *count > 0)?;
    let highest_start_us = highest.checked_sub(1).map_or(0, |below| BUCKETS_US[below]);
    let limit_us = slowest_at_least_us.max(highest_start_us);
    let rank = durations.iter().copied().map(u128::from).sum::<u128>() * u128::from(percent);
    let mut below = 0;
    let mut lower = 0;
    for (upper, count) in BUCKETS_US.into_iter().zip(durations) {
        let count = u128::from(*count) * 100;
        if count > 0 && below + count >= rank {
            let part = u64::try_from(u128::from(upper - lower) * (rank - below) / count).ok()?;
            return Some(limit_us.min(lower + part));
        }
        below += count;
        lower = upper;
    }
    Some(limit_us)
}

/// An access log entry for a completed request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Access {
    /// Completion time (RFC 3339).
    pub time: String,
    /// The method; `CONNECT` for a TCP connection.
    pub method: String,
    /// The path, without the query, which may contain secrets.
    pub path: String,
    /// The requested host.
    pub host: String,
    /// The response status: 101 for WebSockets and TCP connections, and 499 if the client disconnected first.
    pub status: u16,
    /// Milliseconds from the request headers to completion.
    pub service_ms: f64,
    /// Milliseconds until the connection to an instance was established.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_ms: Option<f64>,
    /// Body bytes sent to the client.
    pub bytes: u64,
    /// Body bytes received from the client.
    pub bytes_in: u64,
    /// The request's `X-Request-Id`.
    pub request_id: String,
    /// The client's address, or the address reported by a trusted proxy.
    pub client: String,
    /// `http`, `https`, `h2`, `h2c` or `tcp`.
    pub protocol: String,
    /// The last instance that handled the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// The error code, for `slipway explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The exact cause of the failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// Whether the response was a stream of server-sent events, whose duration is no latency.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub event_stream: bool,
    /// The percentage of such requests that the route logs. Absent if it logs all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_percent: Option<u8>,
}

/// The share of a service's new requests that goes to one release, as during a canary.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Share {
    /// The release that receives the share. All other releases receive the rest.
    pub release: crate::ReleaseId,
    /// The percentage, from 0 to 100.
    pub percent: u8,
}

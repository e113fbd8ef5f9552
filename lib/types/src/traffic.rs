//! What routers tell of the requests that they have carried.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Upper bounds of the buckets of durations, in microseconds.
pub const BUCKETS_US: [u64; 14] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 5_000_000,
    30_000_000,
];

/// Requests that are over, counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Tally {
    /// How many had each status. Web sockets and TCP connections have 101, clients that left first 499.
    pub statuses: BTreeMap<u16, u64>,
    /// How many took up to 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250 and 500 ms, 1, 2.5, 5 and 30 s, and longer. Without those of 101.
    pub durations: [u64; BUCKETS_US.len() + 1],
    /// What those took together, in microseconds.
    pub total_us: u64,
    /// Content from clients.
    pub bytes_in: u64,
    /// Content to clients.
    pub bytes_out: u64,
}

impl Tally {
    /// Count one, with the bytes that came and went.
    pub fn count(&mut self, status: u16, took: Duration, (bytes_in, bytes_out): (u64, u64)) {
        *self.statuses.entry(status).or_default() += 1;
        self.bytes_in += bytes_in;
        self.bytes_out += bytes_out;
        if status != 101 {
            let micros = took.as_secs() * 1_000_000 + u64::from(took.subsec_micros());
            self.durations[BUCKETS_US.partition_point(|bound| *bound < micros)] += 1;
            self.total_us += micros;
        }
    }

    /// Count those of another one, too.
    pub fn add(&mut self, other: &Tally) {
        self.combine(other, u64::saturating_add);
    }

    /// Leave only what has come since it was `earlier`.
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
        ];
        self.durations.iter_mut().zip(other.durations).chain(sums).for_each(apply);
    }

    /// How many there were.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.statuses.values().sum()
    }

    /// The bound of the first bucket that has so many percent of them. None if there were none, or they took longer than any.
    #[must_use]
    pub fn within(&self, percent: u64) -> Option<Duration> {
        let (all, mut below) = (self.durations.iter().sum::<u64>(), 0);
        let found = BUCKETS_US.iter().zip(self.durations).find(|(_, count)| {
            below += count;
            below > 0 && below * 100 >= all * percent
        });
        found.map(|(bound, _)| Duration::from_micros(*bound))
    }
}

/// One request that is over, as the access log has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Access {
    /// When it ended, in RFC 3339.
    pub time: String,
    /// Its method; `CONNECT` for a TCP connection.
    pub method: String,
    /// Its path, without the query: that may hold secrets.
    pub path: String,
    /// The host that it asked for.
    pub host: String,
    /// As in [`Tally::statuses`].
    pub status: u16,
    /// Milliseconds from its head to its end.
    pub service_ms: f64,
    /// Milliseconds until an instance was connected to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_ms: Option<f64>,
    /// Content to the client.
    pub bytes: u64,
    /// Content from the client.
    pub bytes_in: u64,
    /// Its `X-Request-Id`.
    pub request_id: String,
    /// The client's address; behind a trusted proxy, what that says.
    pub client: String,
    /// `http`, `https`, `h2`, `h2c` or `tcp`.
    pub protocol: String,
    /// The instance that had it last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// What went wrong, for `slipway explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

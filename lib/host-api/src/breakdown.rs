//! The breakdown of an app's requests by path or by client.
//!
//! Each host sums its request logs into a [`Table`]. The controller merges the tables, and ranks their groups by time.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use host_types::HostId;
use rpc::endpoint::Endpoint;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(test)]
mod tests;

/// Host API: this host's part of the breakdown of an app's requests.
pub const HOST_BREAKDOWN: Endpoint<HostBreakdown, Table> = Endpoint::post("/host/apps/:app/requests");

/// The groups that a table keeps when it shrinks. It shrinks when it has twice as many.
pub const GROUPS_MAX: usize = 500;

/// The significant bits of a duration that select its bucket. The middle of a bucket is within about 3 % of all its durations.
const BUCKET_BITS: u32 = 5;

/// The weight of a request that was not sampled.
const ONE_REQUEST: u64 = 1_000;

/// The paths in one directory that may each have a handler of their own. More are taken for pages with names.
const SIBLINGS_MAX: usize = 50;

/// The property by which requests are grouped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Grouping {
    /// The path, with `:id` in place of ids.
    #[default]
    Path,
    /// The client's address.
    Client,
}

/// A request for a host's part of a breakdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostBreakdown {
    /// The grouping.
    pub by: Grouping,
    /// The start of the period, in Unix milliseconds.
    pub since_ms: u64,
}

/// An app's requests during a period, by path or by client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestBreakdown {
    /// The grouping.
    pub by: Grouping,
    /// The start of the period, in Unix milliseconds.
    pub from_ms: u64,
    /// The time of the first request that the logs have of the period, in Unix milliseconds; null without requests.
    pub first_ms: Option<u64>,
    /// The groups that took the most time, in that order.
    pub groups: Vec<RequestGroup>,
    /// The sum of all other requests; null if there are none.
    pub other: Option<RequestGroup>,
    /// The sum of all requests.
    pub total: RequestGroup,
    /// Whether some figures are estimates from a sample of the requests.
    pub sampled: bool,
    /// The routes that log only failed requests. Their other requests are missing.
    pub unlogged_routes: Vec<String>,
    /// The hosts that did not respond. Their part is missing.
    pub missing: Vec<HostId>,
}

/// The requests to one path, or from one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RequestGroup {
    /// The path or the address; empty for a sum of groups.
    pub name: String,
    /// Completed requests and TCP connections.
    pub requests: u64,
    /// Responses with a 4xx status, and requests that the client abandoned.
    pub client_errors: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// The sum of the durations in microseconds. WebSockets, event streams and TCP connections have no duration.
    pub time_us: u64,
    /// That sum in thousandths of the time of all requests.
    pub time_permille: u64,
    /// The median duration in microseconds; null if no request has a duration.
    pub latency_p50_us: Option<u64>,
    /// The 95th percentile.
    pub latency_p95_us: Option<u64>,
    /// The 99th percentile.
    pub latency_p99_us: Option<u64>,
    /// The duration of the slowest request.
    pub latency_max_us: Option<u64>,
}

/// One line of a request log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoggedRequest {
    /// Its time, in Unix milliseconds.
    pub time_ms: u64,
    /// The response status.
    pub status: u16,
    /// `None` for a request that is meant to stay open.
    pub duration_us: Option<u64>,
    /// The number of requests that the line stands for, in thousandths.
    pub weight_milli: u64,
}

/// The sums of a group. Counts are in thousandths of a request, since a line of a 30 % sample stands for 3.33 requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Sums {
    requests: u64,
    client_errors: u64,
    errors: u64,
    time_us: u64,
    slowest_us: u64,
    /// A histogram, by the start of each bucket in microseconds.
    durations: BTreeMap<u64, u64>,
    /// The most time that the group can have lost to [`Table::shrink`] before it was added.
    lost_us: u64,
}

impl Sums {
    fn count(&mut self, request: &LoggedRequest) {
        let weight = request.weight_milli;
        increase(&mut self.requests, weight);
        match request.status {
            400..500 => increase(&mut self.client_errors, weight),
            500..600 => increase(&mut self.errors, weight),
            _ => {}
        }
        if let Some(micros) = request.duration_us {
            increase(&mut self.time_us, micros.saturating_mul(weight) / ONE_REQUEST);
            self.slowest_us = self.slowest_us.max(micros);
            increase(self.durations.entry(micros - micros % bucket_width(micros)).or_default(), weight);
        }
    }

    fn add(&mut self, other: &Sums) {
        increase(&mut self.requests, other.requests);
        increase(&mut self.client_errors, other.client_errors);
        increase(&mut self.errors, other.errors);
        increase(&mut self.time_us, other.time_us);
        self.slowest_us = self.slowest_us.max(other.slowest_us);
        for (start_us, count) in &other.durations {
            increase(self.durations.entry(*start_us).or_default(), *count);
        }
    }

    fn percentile_us(&self, percent: u128) -> Option<u64> {
        let rank = self.durations.values().copied().map(u128::from).sum::<u128>() * percent;
        let mut seen = 0;
        for (start_us, count) in &self.durations {
            seen += u128::from(*count) * 100;
            if seen >= rank {
                return Some(start_us.saturating_add(bucket_width(*start_us) / 2).min(self.slowest_us));
            }
        }
        None
    }

    fn to_group(&self, name: String, total_us: u64) -> RequestGroup {
        let whole = |milli: u64| milli.saturating_add(ONE_REQUEST / 2) / ONE_REQUEST;
        RequestGroup {
            name,
            requests: whole(self.requests),
            client_errors: whole(self.client_errors),
            errors: whole(self.errors),
            time_us: self.time_us,
            time_permille: self.time_us.saturating_mul(1_000).saturating_add(total_us / 2) / total_us.max(1),
            latency_p50_us: self.percentile_us(50),
            latency_p95_us: self.percentile_us(95),
            latency_p99_us: self.percentile_us(99),
            latency_max_us: if self.durations.is_empty() { None } else { Some(self.slowest_us) },
        }
    }
}

/// Sum the paths of a crowded directory, such as articles, as `DIRECTORY/*`. One with a tenth of their time stays apart.
fn join_named_pages(groups: BTreeMap<String, Sums>) -> BTreeMap<String, Sums> {
    let directory = |name: &str| name.rsplit_once('/').map_or("", |(directory, _)| directory).to_owned();
    let mut directories = BTreeMap::<String, (usize, u64)>::new();
    for (name, sums) in &groups {
        let (paths, time_us) = directories.entry(directory(name)).or_default();
        *paths += 1;
        increase(time_us, sums.time_us);
    }
    let mut joined = BTreeMap::<String, Sums>::new();
    for (name, sums) in groups {
        let directory = directory(&name);
        let (paths, time_us) = directories[&directory];
        let is_one_of_many = directory.starts_with('/') && paths > SIBLINGS_MAX && sums.time_us <= time_us / 10;
        joined.entry(if is_one_of_many { directory + "/*" } else { name }).or_default().add(&sums);
    }
    joined
}

fn increase(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

fn bucket_width(micros: u64) -> u64 {
    1 << (u64::BITS - micros.leading_zeros()).saturating_sub(BUCKET_BITS)
}

/// Sums by group, in bounded memory.
///
/// Clients choose the paths, so there can be any number. The table keeps the groups with the most time, as the Space-Saving
/// algorithm does, and adds the others to one sum. A group with more than one part in [`GROUPS_MAX`] of the time is always in the
/// table. It lacks the requests from before it was last dropped, which are in that sum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    groups: BTreeMap<String, Sums>,
    other: Sums,
    /// The most time that any dropped group can have had.
    dropped_us: u64,
    first_ms: Option<u64>,
    sampled: bool,
}

impl Table {
    /// Add a request to the group with this name.
    pub fn count(&mut self, name: String, request: &LoggedRequest) {
        self.first_ms = Some(self.first_ms.unwrap_or(u64::MAX).min(request.time_ms));
        self.sampled |= request.weight_milli != ONE_REQUEST;
        let lost_us = self.dropped_us;
        self.groups.entry(name).or_insert_with(|| Sums { lost_us, ..Sums::default() }).count(request);
        if self.groups.len() >= 2 * GROUPS_MAX {
            self.shrink();
        }
    }

    /// Keep at most [`GROUPS_MAX`] groups. A new group is ranked by the time that it may have had, or else a stream of paths that
    /// occur once would displace every frequent path that is faster than they are.
    pub fn shrink(&mut self) {
        let at_most_us = |sums: &Sums| sums.time_us.saturating_add(sums.lost_us);
        let mut groups = Vec::from_iter(std::mem::take(&mut self.groups));
        groups.sort_by_key(|(_, sums)| Reverse((at_most_us(sums), sums.requests)));
        for (rank, (name, sums)) in groups.into_iter().enumerate() {
            if rank < GROUPS_MAX {
                self.groups.insert(name, sums);
            } else {
                self.dropped_us = self.dropped_us.max(at_most_us(&sums));
                self.other.add(&sums);
            }
        }
    }

    /// Add another host's table.
    pub fn merge(&mut self, other: Table) {
        self.first_ms = self.first_ms.into_iter().chain(other.first_ms).min();
        self.sampled |= other.sampled;
        self.other.add(&other.other);
        for (name, sums) in other.groups {
            self.groups.entry(name).or_default().add(&sums);
        }
    }

    /// The breakdown with at most `limit` groups. The fields that do not come from the logs have their defaults.
    #[must_use]
    pub fn rank(self, limit: usize) -> RequestBreakdown {
        let mut other = self.other;
        let mut total = other.clone();
        let mut groups = Vec::from_iter(join_named_pages(self.groups));
        groups.sort_by_key(|(_, sums)| Reverse((sums.time_us, sums.requests)));
        for (rank, (_, sums)) in groups.iter().enumerate() {
            total.add(sums);
            if rank >= limit {
                other.add(sums);
            }
        }
        groups.truncate(limit);
        RequestBreakdown {
            first_ms: self.first_ms,
            groups: groups.into_iter().map(|(name, sums)| sums.to_group(name, total.time_us)).collect(),
            other: if other.requests == 0 { None } else { Some(other.to_group(String::new(), total.time_us)) },
            total: total.to_group(String::new(), total.time_us),
            sampled: self.sampled,
            ..RequestBreakdown::default()
        }
    }
}

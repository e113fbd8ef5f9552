//! The routers' counts of how a release has answered, by path. The verdict on a release is made from them.

use alloc::collections::BTreeMap;
use alloc::string::String;

use serde::{Deserialize, Serialize};

/// The name under which the paths are counted that a router has no space for.
pub const OTHER_PATHS: &str = "*";

/// The counts of one release since a router started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseCounts {
    /// The requests, by the group of their path.
    pub paths: BTreeMap<String, PathCounts>,
    /// The responses that each job has given, by its id.
    pub responses: BTreeMap<String, u64>,
    /// The requests that each job has left without a response.
    pub unanswered: BTreeMap<String, u64>,
}

impl ReleaseCounts {
    /// Add the counts of another worker or router.
    pub fn add(&mut self, other: &ReleaseCounts) {
        for (path, counts) in &other.paths {
            self.paths.entry(path.clone()).or_default().add(counts);
        }
        for (own, other) in [(&mut self.responses, &other.responses), (&mut self.unanswered, &other.unanswered)] {
            for (job, count) in other {
                *own.entry(job.clone()).or_default() += count;
            }
        }
    }

    /// The requests that were counted after `earlier`. Paths without any are left out.
    #[must_use]
    pub fn since(&self, earlier: &ReleaseCounts) -> ReleaseCounts {
        let mut added = ReleaseCounts::default();
        for (path, counts) in &self.paths {
            let counts = counts.since(earlier.paths.get(path).unwrap_or(&PathCounts::default()));
            if counts.requests() > 0 {
                added.paths.insert(path.clone(), counts);
            }
        }
        added.responses = increase(&self.responses, &earlier.responses);
        added.unanswered = increase(&self.unanswered, &earlier.unanswered);
        added
    }

    /// The sum of one figure over all paths.
    #[must_use]
    pub fn total(&self, figure: impl Fn(&PathCounts) -> u64) -> u64 {
        self.paths.values().map(figure).sum()
    }
}

/// The counts of one path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PathCounts {
    /// Requests that got a page, a redirect or a request for a login.
    pub served: u64,
    /// Those of `served` that got 401 or 403.
    pub denied: u64,
    /// Those of `served` that got a redirect.
    pub redirected: u64,
    /// Requests that got 400, 404, 405 or 410.
    pub rejected: Misses,
    /// Requests that got a server error, or no response in time.
    pub failed: Misses,
    /// Those of `failed` that got no response in time.
    pub timeouts: u64,
    /// Those of `timeouts` that were served in the end.
    pub served_late: u64,
    /// The number of its very last requests that have failed.
    pub failed_last: u64,
    /// The number of latest requests that [`Misses::latest`] is about.
    pub latest: u64,
}

impl PathCounts {
    /// All requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.served + self.rejected.count() + self.failed.count()
    }

    fn add(&mut self, other: &PathCounts) {
        self.served += other.served;
        self.denied += other.denied;
        self.redirected += other.redirected;
        self.failed_last += other.failed_last;
        self.rejected.add(&other.rejected);
        self.failed.add(&other.failed);
        self.timeouts += other.timeouts;
        self.served_late += other.served_late;
        self.latest += other.latest;
    }

    fn since(&self, earlier: &PathCounts) -> PathCounts {
        PathCounts {
            served: self.served.saturating_sub(earlier.served),
            denied: self.denied.saturating_sub(earlier.denied),
            redirected: self.redirected.saturating_sub(earlier.redirected),
            failed_last: 0,
            rejected: self.rejected.since(&earlier.rejected),
            failed: self.failed.since(&earlier.failed),
            timeouts: self.timeouts.saturating_sub(earlier.timeouts),
            served_late: self.served_late.saturating_sub(earlier.served_late),
            latest: 0,
        }
    }
}

/// Requests that were not served.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Misses {
    /// Their number, by a small hash of the client's address.
    pub by_client: BTreeMap<u8, u64>,
    /// Their number among the path's latest requests.
    pub latest: u64,
}

impl Misses {
    /// Their number.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.by_client.values().sum()
    }

    fn add(&mut self, other: &Misses) {
        for (client, count) in &other.by_client {
            *self.by_client.entry(*client).or_default() += count;
        }
        self.latest += other.latest;
    }

    fn since(&self, earlier: &Misses) -> Misses {
        Misses { by_client: increase(&self.by_client, &earlier.by_client), latest: 0 }
    }
}

/// The counters that have grown, each with its increase.
fn increase<K: Clone + Ord>(now: &BTreeMap<K, u64>, earlier: &BTreeMap<K, u64>) -> BTreeMap<K, u64> {
    let mut added = BTreeMap::new();
    for (key, count) in now {
        let count = count.saturating_sub(earlier.get(key).copied().unwrap_or(0));
        if count > 0 {
            added.insert(key.clone(), count);
        }
    }
    added
}

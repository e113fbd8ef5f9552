//! Compares the requests of a new release with what the old one did on the same paths.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use types::outcomes::{Misses, OTHER_PATHS, PathCounts};

use super::RouterCounts;

/// The square of the standard deviations by which two shares must differ. Chance gives four in one of 30,000 comparisons.
const DEVIATIONS_SQUARED_MIN: f64 = 16.0;

/// The misses beyond the expected ones that any conclusion needs.
const EXCESS_MIN: f64 = 10.0;

/// The failures of one path that raise an alert, if they are half of its requests more than before.
const PATH_FAILURES_MIN: u64 = 5;

/// The requests with which the old release shows which paths are new.
const KNOWN_REQUESTS_MIN: u64 = 20;

/// The paths that a summary names.
const PATHS_NAMED_MAX: usize = 3;

/// The misses that count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Errors and timeouts on paths that the old release has had requests for.
    Failures,
    /// Those, and the rejections on such paths.
    Misses,
    /// Errors and timeouts on any path. The old release may have had no requests at all.
    AllFailures,
}

/// The clients that must have met misses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clients {
    /// One is enough.
    Any,
    /// The client with the most counts only as much as the next.
    Several,
}

#[expect(clippy::cast_precision_loss, reason = "counts of requests are far below 2^52")]
pub(super) fn real(count: u64) -> f64 {
    count as f64
}

pub(super) fn ratio(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { real(part) / real(whole) }
}

/// The old release's record on one path.
struct Usual<'a> {
    /// Since the routers started.
    ever: &'a PathCounts,
    /// During the requests that are compared.
    meanwhile: Option<&'a PathCounts>,
}

/// An outage may have begun just before the switch. So each rate is the highest of three: ever, in the last requests, and meanwhile.
impl Usual<'_> {
    /// The share of failures among the requests that were not rejected.
    fn failure_rate(&self) -> f64 {
        let share = |counts: &PathCounts| ratio(counts.failed.count(), counts.served + counts.failed.count());
        let latest = ratio(self.ever.failed.latest, self.ever.latest.saturating_sub(self.ever.rejected.latest));
        share(self.ever).max(latest).max(self.meanwhile.map_or(0.0, share))
    }

    fn rejection_rate(&self) -> f64 {
        let share = |counts: &PathCounts| ratio(counts.rejected.count(), counts.requests());
        let latest = ratio(self.ever.rejected.latest, self.ever.latest);
        share(self.ever).max(latest).max(self.meanwhile.map_or(0.0, share))
    }
}

/// The misses of one path.
#[derive(Clone, Debug)]
struct PathMisses {
    name: String,
    requests: u64,
    misses: u64,
    excess: f64,
}

/// The sum of the paths that were compared.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    requests: u64,
    /// The misses, and those of them that are rejections and timeouts.
    pub(super) misses: u64,
    pub(super) rejected: u64,
    timeouts: u64,
    /// The misses that the old release would have had.
    expected: f64,
    /// The unexpected misses of each client.
    by_client: BTreeMap<u8, f64>,
    /// Those of them that are left out.
    discounted: f64,
    /// The sum of each path's squared requests, over the old release's requests. It is small if `expected` is well known.
    uncertainty: f64,
    /// Whether the old release has had requests for none of the paths that failed.
    is_blind: bool,
    /// Whether it is about some paths only.
    is_partial: bool,
    /// The time that it covers, if that is only the latest.
    period: Option<Duration>,
    paths: Vec<PathMisses>,
}

impl Evidence {
    fn excess(&self) -> f64 {
        real(self.misses) - self.expected - self.discounted
    }

    /// The share of the requests that have missed beyond expectation.
    pub(super) fn share(&self) -> f64 {
        self.excess() / (real(self.requests) - self.discounted).max(1.0)
    }

    /// Whether that share is at least this, however little is known of the old release.
    pub(super) fn suggests(&self, share: f64) -> bool {
        self.excess() >= EXCESS_MIN * 2.0 && self.share() >= share
    }

    /// Whether that share is at least this, and no accident. It is the test of two proportions.
    pub(super) fn shows(&self, share: f64) -> bool {
        if self.excess() < EXCESS_MIN || self.share() < share {
            return false;
        }
        if self.uncertainty == 0.0 {
            return true;
        }
        let requests = real(self.requests) - self.discounted;
        let old_requests = real(self.requests) * real(self.requests) / self.uncertainty;
        let old_share = self.expected / real(self.requests);
        let pooled = (old_share + self.share() * requests / (requests + old_requests)).min(1.0);
        let variance = pooled * (1.0 - pooled) * (1.0 / requests + 1.0 / old_requests);
        self.share() * self.share() >= DEVIATIONS_SQUARED_MIN * variance
    }

    fn add(&mut self, misses: &Misses, rate: f64) {
        self.misses += misses.count();
        for (client, count) in &misses.by_client {
            *self.by_client.entry(*client).or_default() += real(*count) * (1.0 - rate);
        }
    }

    /// The unexpected misses of each client, most first.
    fn clients(&self) -> Vec<f64> {
        let mut clients = Vec::from_iter(self.by_client.values().copied().filter(|misses| *misses > 0.0));
        clients.sort_by(|one, other| other.total_cmp(one));
        clients
    }

    pub(super) fn within(self, period: Duration) -> Evidence {
        Evidence { period: Some(period), ..self }
    }

    pub(super) fn is_mostly_timeouts(&self) -> bool {
        self.timeouts * 2 > self.misses
    }

    /// Whether one client has more than two thirds of the misses.
    fn is_mostly_one_client(&self) -> bool {
        let clients = self.clients();
        clients.first().is_some_and(|most| *most * 3.0 > clients.iter().sum::<f64>() * 2.0)
    }

    /// The evidence in a line.
    pub(super) fn summary(&self) -> String {
        let what = match self.misses {
            all if self.rejected == all => "got a client error such as 404",
            all if self.timeouts == all => "timed out or took over 10 s",
            _ if self.rejected > 0 => "failed or got a client error",
            _ => "failed",
        };
        let before = match self.is_blind {
            true => "on paths that the previous release had no requests for".into(),
            false => format!("against {:.0} % before", 100.0 * self.expected / real(self.requests.max(1))),
        };
        let mut paths = Vec::from_iter(self.paths.iter().filter(|path| path.excess > 0.0));
        paths.sort_by(|one, other| other.excess.total_cmp(&one.excess));
        let describe = |path: &&PathMisses| {
            let name = if path.name == OTHER_PATHS { "other paths" } else { &path.name };
            format!("{name} ({} of {})", path.misses, path.requests)
        };
        let named = Vec::from_iter(paths.iter().take(PATHS_NAMED_MAX).map(describe)).join(", ");
        let source = match self.clients().len() {
            1 => ", all from one client",
            _ if self.is_mostly_one_client() => ", most from one client",
            _ => "",
        };
        let period = self.period.map(|period| format!("in {} s, ", period.as_secs())).unwrap_or_default();
        let part = if self.is_partial { " to some paths" } else { "" };
        format!("{period}{} of {} requests{part} {what}{source}, {before}: {named}", self.misses, self.requests)
    }
}

/// The terms on which requests are compared.
#[derive(Clone, Copy)]
pub(super) struct Comparison<'a> {
    /// All counts of both releases.
    pub(super) total: &'a RouterCounts,
    pub(super) clients: Clients,
    /// Whether requests that still wait may be long polls, on a path that is new or was slow before.
    pub(super) is_patient: bool,
}

impl Comparison<'_> {
    /// The evidence of the first scope that shows its share.
    pub(super) fn strongest(&self, counts: &RouterCounts, shares: &[(Scope, f64)]) -> Option<Evidence> {
        for (scope, share) in shares {
            // A rejection is what a client gets for a bad request, so those of one client say nothing about a release.
            let is_alone = *scope == Scope::Misses && counts.old.paths.is_empty();
            let clients = if is_alone { Clients::Several } else { self.clients };
            let evidence = Comparison { clients, ..*self }.of(counts, *scope);
            if evidence.shows(*share) {
                return Some(evidence);
            }
        }
        None
    }

    /// The evidence of the single paths that mostly fail, however few requests they have.
    pub(super) fn failing_paths(&self, counts: &RouterCounts) -> Option<Evidence> {
        let mut failing = RouterCounts { old: counts.old.clone(), ..RouterCounts::default() };
        for path in self.of(counts, Scope::AllFailures).paths {
            let own = &counts.new.paths[&path.name];
            // A scanner finds paths that nobody else asks for.
            let is_wanted = self.total.old.paths.contains_key(&path.name) || own.failed.by_client.len() > 1;
            if is_wanted && path.misses >= PATH_FAILURES_MIN && path.excess * 2.0 >= real(path.requests) {
                failing.new.paths.insert(path.name, own.clone());
            }
        }
        if failing.new.paths.is_empty() {
            None
        } else {
            Some(Evidence { is_partial: true, ..self.of(&failing, Scope::AllFailures) })
        }
    }

    pub(super) fn of(&self, counts: &RouterCounts, scope: Scope) -> Evidence {
        let mut evidence = Evidence { is_blind: true, ..Evidence::default() };
        let unknown_rate = self.failure_rate_of_unserved_paths();
        for (name, path) in &counts.new.paths {
            let served = self.total.new.paths.get(name).map_or(0, |total| total.served);
            let usual = self.usual(name, counts);
            if (usual.is_none() && scope != Scope::AllFailures) || self.only_waits(name, path) {
                continue;
            }
            let (misses, expected) = (evidence.misses, evidence.expected);
            let rate = usual.as_ref().map_or(unknown_rate, Usual::failure_rate);
            evidence.add(&path.failed, rate);
            evidence.timeouts += path.timeouts;
            evidence.expected += real(path.served + path.failed.count()) * rate;
            let requests = self.wanted_requests(name, path);
            evidence.requests += requests;
            // Where a path has an id, a rejection may be about that id alone.
            let is_one_page = !name.contains(":id") || served == 0;
            if let Some(usual) = &usual
                && scope == Scope::Misses
                && self.has_worked(name)
                && is_one_page
            {
                evidence.add(&path.rejected, usual.rejection_rate());
                evidence.rejected += path.rejected.count();
                evidence.expected += real(requests) * usual.rejection_rate();
            }
            let misses = evidence.misses - misses;
            // A path that is mended does not make up for another that is broken.
            if evidence.expected - expected >= EXCESS_MIN.max(real(misses) * 4.0) {
                evidence.expected = expected + real(misses);
            }
            if let Some(usual) = &usual {
                evidence.is_blind &= misses == 0;
                evidence.uncertainty += real(requests) * real(requests) / real(usual.ever.requests().max(1));
            }
            let excess = real(misses) - (evidence.expected - expected);
            evidence.paths.push(PathMisses { name: name.clone(), requests, misses, excess });
        }
        if self.clients == Clients::Several {
            let clients = evidence.clients();
            evidence.discounted = clients.first().unwrap_or(&0.0) - clients.get(1).unwrap_or(&0.0);
            // The others wait behind that client's requests.
            if evidence.is_mostly_timeouts() && evidence.is_mostly_one_client() {
                evidence.discounted = clients.iter().sum();
            }
        }
        evidence
    }

    /// Whether the failures of a path are only waits that it is meant to have, as with long polling.
    pub(super) fn only_waits(&self, name: &str, path: &PathCounts) -> bool {
        if path.timeouts == 0 || path.timeouts * 10 < path.failed.count() * 9 {
            return false;
        }
        let answers_late = self.total.new.paths.get(name).is_some_and(|new| new.served_late * 2 >= new.timeouts);
        match self.total.old.paths.get(name).filter(|old| old.served + old.failed.count() > 0) {
            Some(old) => old.served_late * 10 >= old.requests() && (answers_late || self.is_patient),
            None if self.is_patient => answers_late || self.knows_paths(),
            None => answers_late && self.knows_paths(),
        }
    }

    /// Whether the old release has served so many requests that a path without any is probably new.
    pub(super) fn knows_paths(&self) -> bool {
        self.total.old.total(|path| path.served) >= KNOWN_REQUESTS_MIN
    }

    /// Whether the old release has served a path. A group of many says nothing about one of them.
    fn has_worked(&self, name: &str) -> bool {
        !name.ends_with(OTHER_PATHS) && self.total.old.paths.get(name).is_some_and(|old| old.served > 0)
    }

    /// The requests of a path. Rejections on one that never worked are those of scanners, and must not dilute the evidence.
    pub(super) fn wanted_requests(&self, name: &str, path: &PathCounts) -> u64 {
        if self.has_worked(name) { path.requests() } else { path.served + path.failed.count() }
    }

    /// The old release's record on a path. One that it had no space for is compared with all such paths.
    fn usual<'a>(&'a self, name: &str, counts: &'a RouterCounts) -> Option<Usual<'a>> {
        let paths = &self.total.old.paths;
        let others = || paths.get_key_value(OTHER_PATHS).filter(|(_, others)| others.served > 0);
        let (name, ever) = paths.get_key_value(name).or_else(others)?;
        Some(Usual { ever, meanwhile: counts.old.paths.get(name) })
    }

    /// Some apps answer an unknown path with an error.
    fn failure_rate_of_unserved_paths(&self) -> f64 {
        let unserved = || self.total.old.paths.values().filter(|path| path.served == 0);
        ratio(unserved().map(|path| path.failed.count()).sum(), unserved().map(PathCounts::requests).sum())
    }
}

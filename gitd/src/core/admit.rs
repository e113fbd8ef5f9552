//! Concurrency and rate limits, so that one client cannot use all capacity.

use std::collections::BTreeMap;
use std::time::Duration;

use stdx::Instant;

/// Clients whose rate is tracked. Beyond this number, the counting window restarts.
const COUNTED_MAX: usize = 10_000;

/// The limits for one kind of request.
#[derive(Clone, Copy, Debug)]
pub struct Quota {
    /// Concurrent requests in total.
    pub all: u32,
    /// Concurrent requests per client.
    pub each: u32,
    /// New requests per client and minute.
    pub each_minute: u32,
}

/// The open and the recently started requests, by client.
#[derive(Debug, Default)]
pub struct Counts {
    open: BTreeMap<String, u32>,
    begun: BTreeMap<String, u32>,
    since: Option<Instant>,
}

impl Counts {
    /// Counts a new request. Returns false if it exceeds the quota.
    pub fn admit(&mut self, now: Instant, quota: Quota, who: &str) -> bool {
        if self.since.is_none_or(|since| now.since(since) >= Duration::from_secs(60)) || self.begun.len() > COUNTED_MAX
        {
            (self.begun, self.since) = (BTreeMap::new(), Some(now));
        }
        let (all, own) = (self.open.values().sum::<u32>(), self.open.get(who).copied().unwrap_or(0));
        // The second half of the capacity is reserved for clients with few requests, so that a few cannot lock out the rest.
        let each = if all < quota.all / 2 { quota.each } else { 2 };
        let is_within =
            all < quota.all && own < each && self.begun.get(who).is_none_or(|begun| *begun < quota.each_minute);
        if is_within {
            *self.open.entry(who.to_owned()).or_default() += 1;
            *self.begun.entry(who.to_owned()).or_default() += 1;
        }
        is_within
    }

    /// Whether no request is open.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    /// Counts the end of a request.
    pub fn leave(&mut self, who: &str) {
        self.open.get_mut(who).into_iter().for_each(|open| *open -= 1);
        self.open.retain(|_, open| *open > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_leaves_capacity_for_others_and_is_slowed() {
        let (quota, mut counts) = (Quota { all: 16, each: 4, each_minute: 5 }, Counts::default());
        let flood = |counts: &mut Counts, ms, who| {
            (0..99).filter(|_| counts.admit(Instant::from_millis(ms), quota, who)).count()
        };
        assert_eq!(flood(&mut counts, 0, "a"), 4);
        (0..4).for_each(|_| counts.leave("a"));
        assert_eq!((flood(&mut counts, 59_000, "a"), flood(&mut counts, 60_000, "a")), (1, 3));
        assert_eq!(["b", "c", "d", "e", "f", "g"].map(|who| flood(&mut counts, 60_000, who)), [4, 2, 2, 2, 2, 0]);
    }
}

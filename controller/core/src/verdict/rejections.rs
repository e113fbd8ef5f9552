//! Finds the client errors and redirects that roll nothing back, but keep a release from being called good.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::outcomes::{OTHER_PATHS, PathCounts, ReleaseCounts};

use super::evidence::{Comparison, ratio, real};

/// The requests of a path, and their rise as a share of it, from which 401, 403 and redirects are reported.
const DENIALS_MIN: f64 = 10.0;
const DENIED_SHARE_MIN: f64 = 0.2;

/// The requests for a missing path, and the clients that each have a thirtieth of them, from which it is no scanner's guess.
const MISSING_REQUESTS_MIN: u64 = 20;
const MISSING_CLIENTS_MIN: usize = 3;

impl Comparison<'_> {
    /// The path whose requests have become denied or redirected most often, in words. Both happen when no login holds.
    pub(super) fn diversions(&self, new: &ReleaseCounts) -> Option<String> {
        self.rise(new, |path| path.denied, "401 or 403")
            .or_else(|| self.rise(new, |path| path.redirected, "a redirect"))
    }

    fn rise(&self, new: &ReleaseCounts, count: fn(&PathCounts) -> u64, answer: &str) -> Option<String> {
        let usual_share = ratio(self.total.old.total(count), self.total.old.total(|path| path.served));
        let mut found = Vec::new();
        for (name, path) in &new.paths {
            // A scanner is denied paths that nobody else asks for.
            let before = match self.total.old.paths.get(name).filter(|old| old.served > 0) {
                Some(old) => ratio(count(old), old.served),
                None if path.served * 5 >= new.total(|path| path.served) => usual_share,
                None => continue,
            };
            let excess = real(count(path)) - real(path.served) * before;
            if excess >= DENIALS_MIN && excess >= real(path.served) * DENIED_SHARE_MIN {
                found.push((name, path, before));
            }
        }
        let (name, path, before) = found.iter().max_by_key(|(_, path, _)| count(path))?;
        let others = if found.len() > 1 { ", and so on other paths" } else { "" };
        Some(format!(
            "{} of {} requests to {name} got {answer}, against {:.0} % before{others}",
            count(path),
            path.served,
            before * 100.0
        ))
    }

    /// A path that many clients request in vain and hardly any did before, such as a new stylesheet, in words. The old release has had
    /// a few such requests during the switch.
    pub(super) fn missing_path(&self, new: &ReleaseCounts) -> Option<String> {
        let (requests, old_requests) = (new.total(PathCounts::requests), self.total.old.total(PathCounts::requests));
        let is_missing = |(name, path): &(&String, &PathCounts)| {
            let rejected = path.rejected.count();
            let clients = path.rejected.by_client.values().filter(|count| **count * 30 >= rejected).count();
            let is_wanted =
                rejected >= MISSING_REQUESTS_MIN && rejected * 10 >= requests && clients >= MISSING_CLIENTS_MIN;
            // At this share, the old release would have had so many.
            let expected = rejected * old_requests / requests.max(1);
            let before = self.total.old.paths.get(*name).map_or(0, |old| old.rejected.count());
            is_wanted && *name != OTHER_PATHS && path.served * 10 < rejected && expected >= (before + 1) * 5
        };
        let (name, path) = new.paths.iter().find(is_missing)?;
        Some(format!(
            "{} of {requests} requests got a client error such as 404 on {name}, which was rare before",
            path.rejected.count()
        ))
    }
}

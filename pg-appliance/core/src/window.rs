//! The rule that bounds the loss of an engine whose replication cannot hold back a commit.
//!
//! The primary's shell repeatedly notes its own position, and then checks that a follower has that position on disk and
//! still follows it. Replies to clients pass only for [`LOSS_MAX`] after the *start* of the last such check of the sync.
//!
//! - The sync therefore lacks at most the writes of that time.
//! - A check that began after a takeover fails, so the old primary is silent [`LOSS_MAX`] later. The new one waits for
//!   [`PROMOTION_WAIT`], and the two never reply at the same time.

use alloc::collections::BTreeMap;
use core::ops::Range;
use core::time::Duration;

use host_types::datastore::{Lsn, MemberId};
use stdx::Instant;

use crate::event::{Commits, Follower};

/// The longest stretch of acknowledged writes that the sync may lack.
pub const LOSS_MAX: Duration = Duration::from_millis(900);

/// The time for which a new primary withholds replies. The margin is for clocks that run at different speeds.
pub const PROMOTION_WAIT: Duration = Duration::from_secs(1);

/// The confirmations that a primary has received.
#[derive(Clone, Debug)]
pub struct Window {
    commits: Commits,
    opens_at: Instant,
    /// The start of each follower's last successful check, and the position that it confirmed.
    confirmed: BTreeMap<MemberId, (Instant, Lsn)>,
}

impl Window {
    /// The window of a member that became primary at that time, or `None` if no other can have been primary before.
    #[must_use]
    pub fn new(promoted_at: Option<Instant>) -> Window {
        let opens_at = promoted_at.map_or(Instant::START, |at| at.after(PROMOTION_WAIT));
        Window { commits: Commits::Held, opens_at, confirmed: BTreeMap::new() }
    }

    /// Change the follower whose confirmations count.
    pub fn set(&mut self, commits: Commits) {
        self.commits = commits;
    }

    /// Record that `follower` has `position`, which was the primary's at `began`.
    pub fn confirm(&mut self, follower: MemberId, began: Instant, position: Lsn) {
        self.confirmed.retain(|id, _| id.seat != follower.seat);
        self.confirmed.insert(follower, (began, position));
    }

    /// Whether a reply to a command that ran before `now` may be sent.
    #[must_use]
    pub fn is_open(&self, now: Instant) -> bool {
        self.span().contains(&now)
    }

    /// The times at which it is open, unless it is changed. The start stays the same.
    #[must_use]
    pub fn span(&self) -> Range<Instant> {
        let closes_at = match self.commits {
            Commits::Held => Instant::START,
            Commits::Alone => Instant::from_nanos(u64::MAX),
            Commits::Confirmed(sync) => self.confirmed.get(&sync).map_or(Instant::START, |(at, _)| at.after(LOSS_MAX)),
        };
        self.opens_at..closes_at
    }

    /// The followers whose last successful check began within `silence_max`.
    #[must_use]
    pub fn followers(&self, now: Instant, silence_max: Duration) -> BTreeMap<MemberId, Follower> {
        let recent = self.confirmed.iter().filter(|(_, (at, _))| now.since(*at) < silence_max);
        stdx::IntoTree::into_map(recent.map(|(id, (_, lsn))| (*id, Follower { flushed: *lsn, replayed: *lsn })))
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const SYNC: MemberId = MemberId { seat: 2, copy: 0 };
    const ASYNC: MemberId = MemberId { seat: 3, copy: 0 };

    /// One primary writes every 10 ms, and its checks take any time. Returns whether both promises held.
    fn run(seed: u64, counts_from_the_end: bool) -> bool {
        let mut rng = stdx::Rng::new(seed);
        let at = |step: u64| Instant::START.after(Duration::from_millis(10 * step));
        let takeover = 100 + rng.below(400);
        let [mut old, mut new] = [None, Some(at(takeover))].map(Window::new);
        old.set(Commits::Confirmed(SYNC));
        new.set(Commits::Alone);
        let mut on_sync = 0;
        let mut check: Option<(u64, u64)> = None;
        let mut acknowledged = Vec::new();
        for step in 0..1_000 {
            old.confirm(ASYNC, at(step), Lsn(step));
            if let Some((began, _)) = check.take_if(|(_, arrives)| *arrives == step) {
                old.confirm(SYNC, at(if counts_from_the_end { step } else { began }), Lsn(began));
            }
            if check.is_none() && step < takeover && rng.below(30) == 0 {
                on_sync = step;
                check = Some((step, step + 1 + rng.below(150)));
            }
            if old.is_open(at(step)) {
                acknowledged.push(step);
            }
        }
        acknowledged.iter().all(|step| at(*step).since(at(on_sync)) < LOSS_MAX && !new.is_open(at(*step)))
    }

    #[test]
    fn sim_loss_is_bounded_and_two_primaries_never_reply_together() {
        assert!((0..500).all(|seed| run(seed, false)));
        assert!((0..500).any(|seed| !run(seed, true)), "the planted bug was not found");
    }

    #[test]
    fn held_commits_close_the_window_at_once() {
        let mut window = Window::new(None);
        window.confirm(SYNC, Instant::START, Lsn(1));
        let is_open = [Commits::Confirmed(SYNC), Commits::Held, Commits::Confirmed(ASYNC)].map(|commits| {
            window.set(commits);
            window.is_open(Instant::START)
        });
        assert_eq!(is_open, [true, false, false]);
    }
}

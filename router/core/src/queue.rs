//! Requests that wait until their service has a backend: while it sleeps, starts, or moves.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use stdx::Instant;
use types::ServiceName;

use crate::Unroutable;
use crate::limits::{FAIL_FAST, HELD_MAX};

/// Waiting requests, by the shell's session key.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The queue timeout of routes that set none.
    wait: Duration,
    /// The service, the start and the timeout of each wait.
    waiting: BTreeMap<usize, (ServiceName, Instant, Duration)>,
    services: BTreeMap<ServiceName, BTreeSet<usize>>,
    /// Services for which a wait timed out, and the time until which their requests fail immediately, unless
    /// they have a longer timeout than that wait.
    fail_fast: BTreeMap<ServiceName, (Instant, Duration)>,
    /// Grows with every service that begins or ends to be waited for.
    turns: u64,
}

impl Queue {
    pub(crate) fn new(wait: Duration) -> Queue {
        Queue { wait, waiting: BTreeMap::new(), services: BTreeMap::new(), fail_fast: BTreeMap::new(), turns: 0 }
    }

    /// Wait. One that waits already keeps its place.
    pub(crate) fn join(
        &mut self,
        now: Instant,
        service: &ServiceName,
        key: usize,
        wait: Option<Duration>,
    ) -> Result<(), Unroutable> {
        let wait = wait.unwrap_or(self.wait);
        if self.waiting.contains_key(&key) {
            return Ok(());
        }
        self.fail_fast.retain(|_, (until, _)| *until > now);
        if self.fail_fast.get(service).is_some_and(|(_, timed_out)| wait <= *timed_out) {
            return Err(Unroutable::Starting);
        }
        let keys = self.services.entry(service.clone()).or_default();
        if keys.len() >= HELD_MAX {
            return Err(Unroutable::Crowded);
        }
        self.turns += u64::from(keys.is_empty());
        keys.insert(key);
        self.waiting.insert(key, (service.clone(), now, wait));
        Ok(())
    }

    /// Removes a request from the queue.
    pub(crate) fn leave(&mut self, now: Instant, key: usize) {
        let Some((service, since, wait)) = self.waiting.remove(&key) else { return };
        if now.since(since) >= wait {
            self.fail_fast.insert(service.clone(), (now.after(FAIL_FAST.min(wait)), wait));
        }
        if let Some(keys) = self.services.get_mut(&service) {
            keys.remove(&key);
            if keys.is_empty() {
                self.services.remove(&service);
                self.turns += 1;
            }
        }
    }

    /// Returns the requests to retry now that the service has a backend.
    pub(crate) fn awaited(&mut self, service: &ServiceName) -> Vec<usize> {
        self.fail_fast.remove(service);
        self.services.get(service).map(|keys| keys.iter().copied().collect()).unwrap_or_default()
    }

    /// How many wait, by service.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&ServiceName, u64)> {
        self.services.iter().map(|(service, keys)| (service, keys.len() as u64))
    }

    pub(crate) fn turns(&self) -> u64 {
        self.turns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT: Duration = Duration::from_secs(30);

    fn service(name: &str) -> ServiceName {
        ServiceName::parse(name).unwrap()
    }

    #[test]
    fn queue_holds_so_many_of_each_service() {
        let (mut queue, now) = (Queue::new(WAIT), Instant::START);
        for key in 0..HELD_MAX {
            assert_eq!(queue.join(now, &service("a"), key, None), Ok(()));
        }
        assert_eq!(queue.join(now, &service("a"), HELD_MAX, None), Err(Unroutable::Crowded));
        assert_eq!(queue.join(now, &service("a"), 0, None), Ok(()), "it waits already");
        assert_eq!(queue.join(now, &service("b"), HELD_MAX, None), Ok(()), "another one's crowd is no matter");
        assert_eq!(queue.counts().map(|(_, count)| count).collect::<Vec<_>>(), [HELD_MAX as u64, 1]);
        assert_eq!(queue.turns(), 2);
        assert_eq!(queue.awaited(&service("a")).len(), HELD_MAX);
        (0..=HELD_MAX).for_each(|key| queue.leave(now, key));
        assert_eq!((queue.counts().count(), queue.turns()), (0, 4));
    }

    #[test]
    fn queue_is_closed_for_a_while_after_waiting_in_vain() {
        let (mut queue, now) = (Queue::new(WAIT), Instant::START);
        queue.join(now, &service("a"), 1, None).unwrap();
        let late = now.after(WAIT);
        queue.leave(late, 1);
        assert_eq!(queue.join(late, &service("a"), 2, None), Err(Unroutable::Starting));
        assert_eq!(queue.join(late, &service("a"), 9, Some(WAIT * 2)), Ok(()), "its route waits longer");
        queue.leave(late, 9);
        assert_eq!(queue.join(late.after(FAIL_FAST), &service("a"), 2, None), Ok(()), "and then tried again");
        queue.leave(late.after(FAIL_FAST + WAIT), 2);
        assert!(queue.awaited(&service("a")).is_empty());
        assert_eq!(
            queue.join(late.after(FAIL_FAST + WAIT), &service("a"), 3, None),
            Ok(()),
            "a backend brings hope back"
        );
    }
}

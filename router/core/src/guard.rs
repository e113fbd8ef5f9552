//! Per-route limits: request rate, concurrency and circuit breaker.
//!
//! The kernel spreads connections over the workers arbitrarily, so a limit holds only if the workers share counters. They share
//! atomic counters, and only for routes that have a limit.

use alloc::boxed::Box;
use core::net::IpAddr;
use core::sync::atomic::Ordering::Relaxed;
use core::sync::atomic::{AtomicU32, AtomicU64};

use stdx::Instant;
use types::route::Route;

use crate::limits::{BREAKER_PAUSE, RATE_SLOTS};

/// Why a request is not let through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Rate,
    Busy,
    CircuitOpen,
}

/// The backend health that an exchange indicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Healthy,
    Failing,
    Unknown,
}

/// A route with the counters for its limits, shared by all workers.
#[derive(Debug)]
pub struct Guard {
    /// The route.
    pub route: Route,
    /// Time until which an address has used up its rate, in nanoseconds (the generic cell rate algorithm). Each address has two
    /// slots and the lower one counts, so other addresses limit it only if it shares both.
    paid: Box<[AtomicU64]>,
    in_flight: AtomicU32,
    failures: AtomicU32,
    /// Time at which the open circuit lets the next trial request through.
    trial: AtomicU64,
}

impl Guard {
    pub(crate) fn new(route: Route) -> Guard {
        let paid = (0..route.policy.rate.map_or(0, |_| RATE_SLOTS)).map(|_| AtomicU64::new(0)).collect();
        Guard { route, paid, in_flight: AtomicU32::new(0), failures: AtomicU32::new(0), trial: AtomicU64::new(0) }
    }

    /// Pair each success with [`Guard::leave`].
    pub(crate) fn enter(&self, now: Instant, client: IpAddr) -> Result<(), Refusal> {
        let policy = &self.route.policy;
        if let Some(rate) = policy.rate {
            self.pay(now, client, rate)?;
        }
        if policy.breaker.is_some_and(|most| self.failures.load(Relaxed) >= most) {
            let next = |trial| (trial <= now.nanos()).then(|| now.after(BREAKER_PAUSE).nanos());
            self.trial.try_update(Relaxed, Relaxed, next).map_err(|_| Refusal::CircuitOpen)?;
        }
        if let Some(most) = policy.concurrency {
            self.in_flight.try_update(Relaxed, Relaxed, |n| (n < most).then_some(n + 1)).map_err(|_| Refusal::Busy)?;
        }
        Ok(())
    }

    pub(crate) fn leave(&self) {
        if self.route.policy.concurrency.is_some() {
            self.in_flight.fetch_sub(1, Relaxed);
        }
    }

    pub(crate) fn note(&self, now: Instant, health: Health) {
        match (self.route.policy.breaker, health) {
            (None, _) | (_, Health::Unknown) => {}
            (Some(_), Health::Healthy) => self.failures.store(0, Relaxed),
            (Some(_), Health::Failing) => {
                self.trial.store(now.after(BREAKER_PAUSE).nanos(), Relaxed);
                self.failures.fetch_add(1, Relaxed);
            }
        }
    }

    fn pay(&self, now: Instant, client: IpAddr, rate: u32) -> Result<(), Refusal> {
        let [a, b, c, d, ..] =
            stdx::hash(self.route.id.as_str().bytes().chain(subscriber(client).to_be_bytes())).to_le_bytes();
        let slots = [[a, b], [c, d]].map(|two| &self.paid[usize::from(u16::from_le_bytes(two)) % RATE_SLOTS]);
        let price = 1_000_000_000 / u64::from(rate.max(1));
        let paid = slots[0].load(Relaxed).min(slots[1].load(Relaxed)).max(now.nanos()) + price;
        if paid - now.nanos() > price * u64::from(self.route.policy.burst.unwrap_or(rate)) {
            return Err(Refusal::Rate);
        }
        for slot in slots {
            slot.fetch_max(paid, Relaxed);
        }
        Ok(())
    }
}

/// Returns the key that an address is limited under: the address for IPv4, its /64 prefix for IPv6.
#[must_use]
pub fn subscriber(address: IpAddr) -> u128 {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits() >> 64 << 64,
    }
}

impl PartialEq for Guard {
    fn eq(&self, other: &Guard) -> bool {
        self.route == other.route
    }
}

impl Eq for Guard {}

#[cfg(test)]
mod tests {
    use types::route::Policy;
    use types::{RouteId, ServiceName};

    use super::*;

    const ONE: IpAddr = IpAddr::V4(core::net::Ipv4Addr::LOCALHOST);

    fn guard(policy: Policy) -> Guard {
        Guard::new(Route { policy, ..Route::http(RouteId::parse("r").unwrap(), ServiceName::parse("s").unwrap(), "h") })
    }

    #[test]
    fn rate_lets_a_burst_through_and_then_so_many_a_second_from_each_address() {
        let guard = guard(Policy { rate: Some(10), burst: Some(3), ..Policy::default() });
        assert_eq!((0..=2_000).filter(|ms| guard.enter(Instant::from_millis(*ms), ONE).is_ok()).count(), 3 + 20);
        let now = Instant::from_millis(2_000);
        assert!((0..=255).all(|n| guard.enter(now, IpAddr::from([10, 0, 0, n])).is_ok()));
        let of_one_network = (0..9).map(|n| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, n]));
        assert_eq!(of_one_network.filter(|address| guard.enter(now, *address).is_ok()).count(), 3);
    }

    #[test]
    fn open_circuit_lets_one_trial_through_and_closes_with_its_success() {
        let (guard, start) = (guard(Policy { breaker: Some(2), ..Policy::default() }), Instant::START);
        for health in [Health::Failing, Health::Healthy, Health::Failing, Health::Unknown, Health::Failing] {
            assert_eq!(guard.enter(start, ONE), Ok(()));
            guard.note(start, health);
        }
        let later = start.after(BREAKER_PAUSE);
        assert_eq!([start, later, later].map(|now| guard.enter(now, ONE).is_ok()), [false, true, false]);
        guard.note(later, Health::Healthy);
        assert_eq!(guard.enter(later, ONE), Ok(()));
    }
}

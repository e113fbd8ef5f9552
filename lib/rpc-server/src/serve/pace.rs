//! Holds each tenant to a share of the server's CPU time. The store's work for a request grows with the server's, so it is held too.

use std::collections::BTreeMap;
use std::time::Duration;

use host_types::AppId;
use stdx::Instant;

/// A tenant may use this fraction of a core for as long as it likes.
const SHARE_DIVISOR: u32 = 10;

/// The CPU time that a tenant which has been quiet may use at once: more than any one command takes.
const BURST: Duration = Duration::from_secs(1);

/// The longest delay of a request. Work beyond it is forgiven, so that one large upload does not stall an app.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// The time at which each busy tenant will have its whole burst again.
#[derive(Debug, Default)]
pub(super) struct Pace(BTreeMap<AppId, Instant>);

impl Pace {
    /// The time for which a tenant's next request waits.
    pub(super) fn delay(&self, app: &AppId, now: Instant) -> Duration {
        self.0.get(app).map_or(Duration::ZERO, |rested| rested.since(now).saturating_sub(BURST * SHARE_DIVISOR))
    }

    /// Count the CPU time of a request that has ended.
    pub(super) fn charge(&mut self, app: &AppId, cpu: Duration, now: Instant) {
        self.0.retain(|_, rested| *rested > now);
        let rested = self.0.entry(app.clone()).or_insert(now);
        *rested = rested.after(cpu * SHARE_DIVISOR).min(now.after(BURST * SHARE_DIVISOR + DELAY_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_tenant_gets_its_burst_and_then_its_share() {
        let [busy, quiet] = ["busy", "quiet"].map(|app| app.parse::<AppId>().unwrap());
        let (mut pace, mut now, cost) = (Pace::default(), Instant::START, Duration::from_millis(20));
        let mut used = Duration::ZERO;
        while now < Instant::START.after(Duration::from_secs(100)) {
            now = now.after(pace.delay(&busy, now) + cost);
            pace.charge(&busy, cost, now);
            used += cost;
            assert_eq!(pace.delay(&quiet, now), Duration::ZERO);
        }
        assert!((10_900..11_100).contains(&used.as_millis()), "{used:?}");
        pace.charge(&busy, Duration::from_secs(60), now);
        assert_eq!(pace.delay(&busy, now), DELAY_MAX);
        pace.charge(&quiet, cost, now.after(Duration::from_secs(20)));
        assert_eq!(pace.0.len(), 1);
    }
}

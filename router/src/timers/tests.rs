use std::collections::BTreeMap;
use std::time::Duration;

use stdx::Rng;

use super::*;

#[test]
fn sim_no_timer_is_late_and_none_fires_that_was_cancelled() {
    testkit::sweep("sim_no_timer_is_late_and_none_fires_that_was_cancelled", |seed| {
        let (mut rng, mut timers, mut now, mut deadlines) =
            (Rng::new(seed), Timers::new(), Instant::START, BTreeMap::new());
        for _ in 0..200 {
            let (key, span) = (rng.index(20), [20, 2_000, 100_000][rng.index(3)]);
            let later = now.after(Duration::from_millis(rng.below(span)));
            match rng.index(4) {
                0 => {
                    deadlines.remove(&key);
                    timers.cancel(key);
                }
                1 => {
                    now = timers.next().unwrap_or(later);
                    for key in timers.take_due(now) {
                        let deadline: Instant = deadlines.remove(&key).expect("it was armed");
                        deadlines.extend((deadline > now).then_some((key, deadline)));
                        timers.arm(key, deadlines.get(&key).copied());
                    }
                }
                _ => {
                    deadlines.insert(key, later);
                    timers.arm(key, Some(later));
                }
            }
            let first = deadlines.values().min().map(|at| at.after(Duration::from_millis(TICK_MS)));
            assert!(timers.next() <= first && timers.next().is_some() == first.is_some());
        }
    });
}

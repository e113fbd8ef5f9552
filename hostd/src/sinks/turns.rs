//! Decides which sinks may send. A sink that is down or slow holds a thread for long, and must not keep the others waiting.

use std::time::Duration;

use stdx::Instant;
use types::AppId;

/// Turns at once of the sinks on the host's network, and as many again of those on apps' networks.
const TURNS_MAX: usize = 32;

/// Turns at once on one app's network.
const APP_TURNS_MAX: usize = 8;

/// The time for which a turn is not asked to make way.
const TURN_MIN: Duration = Duration::from_secs(2);

/// A sink that has lines to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Demand {
    /// The app from whose network it is contacted.
    pub(super) app: Option<AppId>,
    /// Whether its last delivery failed. Such sinks get at most half of the turns.
    pub(super) is_failing: bool,
    /// The start of its wait, or of its turn.
    pub(super) since: Instant,
}

#[derive(Debug)]
pub(super) struct Plan<K> {
    pub(super) start: Vec<(K, Demand)>,
    /// The turns that should end after their current batch.
    pub(super) make_way: Vec<K>,
}

/// The running turns that keep `demand` from starting; none if it may.
fn blockers<'a, K>(running: &'a [(K, Demand)], demand: &Demand) -> Vec<&'a (K, Demand)> {
    let pool: Vec<_> = running.iter().filter(|(_, other)| other.app.is_some() == demand.app.is_some()).collect();
    let of_app = pool.iter().copied().filter(|(_, other)| other.app.is_some() && other.app == demand.app).collect();
    for (group, most) in [(of_app, APP_TURNS_MAX), (pool, TURNS_MAX)] {
        let failing: Vec<_> = group.iter().copied().filter(|(_, other)| other.is_failing).collect();
        if demand.is_failing && failing.len() >= most / 2 {
            return failing;
        }
        if group.len() >= most {
            return group;
        }
    }
    Vec::new()
}

/// Start the sinks that have waited longest. For each that cannot start, the oldest turn in its way is ended.
pub(super) fn plan<K: Clone + PartialEq>(
    now: Instant,
    mut running: Vec<(K, Demand)>,
    mut waiting: Vec<(K, Demand)>,
) -> Plan<K> {
    let mut plan = Plan { start: Vec::new(), make_way: Vec::new() };
    waiting.sort_by_key(|(_, demand)| demand.since);
    for (key, demand) in waiting {
        let blockers = blockers(&running, &demand);
        if blockers.is_empty() {
            let turn = (key, Demand { since: now, ..demand });
            plan.start.push(turn.clone());
            running.push(turn);
            continue;
        }
        // The turn of a failing sink ends by itself.
        let may_end = |turn: &Demand| !turn.is_failing && now.since(turn.since) >= TURN_MIN;
        let old = blockers.into_iter().filter(|(key, turn)| may_end(turn) && !plan.make_way.contains(key));
        let oldest = old.min_by_key(|(_, turn)| turn.since).map(|(key, _)| key.clone());
        plan.make_way.extend(oldest);
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sim_turns_are_bounded_and_every_working_sink_gets_one_soon() {
        testkit::sweep("sink_turns", |seed| {
            let mut rng = stdx::Rng::new(seed);
            let mut waiting: Vec<(u64, Demand)> = Vec::new();
            for key in 0..rng.below(120) {
                let app = rng.chance(3, 4).then(|| format!("app{}", rng.below(6)).parse().unwrap());
                waiting.push((key, Demand { app, is_failing: rng.chance(1, 2), since: Instant::START }));
            }
            let mut running: Vec<(u64, Demand)> = Vec::new();
            for second in 1..80 {
                let now = Instant::START.after(Duration::from_secs(second));
                let plan = plan(now, running.clone(), waiting.clone());
                waiting.retain(|(key, _)| plan.start.iter().all(|(started, _)| started != key));
                running.extend(plan.start);
                for (_, turn) in &running {
                    let pool = running.iter().filter(|(_, other)| other.app.is_some() == turn.app.is_some());
                    assert!(pool.clone().count() <= TURNS_MAX);
                    assert!(
                        turn.app.is_none() || pool.filter(|(_, other)| other.app == turn.app).count() <= APP_TURNS_MAX
                    );
                }
                // Working sinks always have more lines. Failing ones hang for ever.
                let ended = running.extract_if(.., |(key, turn)| !turn.is_failing && plan.make_way.contains(key));
                waiting.extend(ended.map(|(key, turn)| (key, Demand { since: now, ..turn })));
                let longest =
                    waiting.iter().filter(|(_, demand)| !demand.is_failing).map(|(_, demand)| now.since(demand.since));
                assert!(longest.max().unwrap_or_default() < Duration::from_secs(30));
            }
        });
    }
}

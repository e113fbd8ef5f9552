//! Dry run of a deployment: computes its stages on the assumption that every job starts immediately.

use alloc::vec::Vec;
use core::time::Duration;

use stdx::IntoTree as _;

use super::{Counts, Observed, Order, Plan, Seen, Side, plan};

/// Enough for the maximum number of jobs and process types, replaced one by one. Displayed plans are shorter.
const STAGES_MAX: usize = 100_000;

/// Desired counts at one point of a deployment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stage {
    /// The old release's counts.
    pub old: Counts,
    /// The new release's counts.
    pub new: Counts,
    /// Percentage of new requests sent to the new release while traffic is split.
    pub share: Option<u8>,
}

/// Returns all stages in order, starting with the current state.
#[must_use]
pub fn rehearse(order: &Order) -> Vec<Stage> {
    let mut stages = Vec::from([Stage { old: order.original.clone(), ..Stage::default() }]);
    while stages.len() < STAGES_MAX {
        let last = &stages[stages.len() - 1];
        let (old, new) = (side(&last.old), side(&last.new));
        // Every hold time counts as elapsed.
        let observed = Observed { old, new, share: last.share, step: Duration::MAX, ..Observed::default() };
        let next = match plan(order, &observed) {
            Plan::Set { old, new } => Stage { old, new, share: last.share },
            Plan::Share(share) => Stage { share, ..last.clone() },
            Plan::Command | Plan::Hold { .. } | Plan::Wait(_) | Plan::LetGo(_) | Plan::Done => break,
        };
        stages.push(next);
    }
    stages
}

fn side(counts: &Counts) -> Side {
    let up = |count: &u32| Seen { up: *count, ..Seen::default() };
    let jobs = counts.iter().map(|(one, count)| (one.clone(), up(count))).into_map();
    Side { wanted: counts.clone(), jobs, ..Side::default() }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::format;
    use alloc::string::String;
    use core::time::Duration;

    use types::ProcessType;
    use types::app::Strategy;
    use types::rollout::Trial;

    use super::*;

    fn stages(strategy: Strategy, old: u32, new: u32, canary: &[u8]) -> String {
        let web = ProcessType::parse("web").unwrap();
        let counts = |count: u32| if count == 0 { Counts::new() } else { [(web.clone(), count)].into() };
        let order = Order {
            strategy,
            batch: 2,
            timeout: Duration::from_secs(60),
            start_timeout: Duration::from_secs(60),
            original: counts(old),
            target: counts(new),
            canary: canary.iter().map(|percent| Trial { percent: *percent, hold_s: 60 }).collect(),
            shared: BTreeSet::from([web.clone()]),
            ..Order::default()
        };
        let count = |counts: &Counts| counts.get(&web).copied().unwrap_or(0);
        let share = |share: Option<u8>| share.map(|percent| format!("@{percent}%")).unwrap_or_default();
        let stages = rehearse(&order);
        stages.iter().map(|one| format!("{}+{}{} ", count(&one.old), count(&one.new), share(one.share))).collect()
    }

    #[test]
    fn rehearsal_asks_for_what_the_deployment_would() {
        assert_eq!(stages(Strategy::AllAtOnce, 3, 3, &[]), "3+0 3+3 0+3 ");
        assert_eq!(stages(Strategy::OneByOne, 2, 2, &[]), "2+0 2+1 1+1 1+2 0+2 ");
        assert_eq!(stages(Strategy::OneDownOneUp, 1, 1, &[]), "1+0 0+0 0+1 ");
        assert_eq!(stages(Strategy::AllAtOnce, 0, 1, &[]), "0+0 0+1 ");
        assert_eq!(stages(Strategy::AllAtOnce, 0, 0, &[]), "0+0 ");
        let canary = "10+0 10+0@0% 10+1@0% 10+1@10% 10+5@10% 10+5@50% 10+5 10+10 0+10 ";
        assert_eq!(stages(Strategy::AllAtOnce, 10, 10, &[10, 50]), canary);
    }
}

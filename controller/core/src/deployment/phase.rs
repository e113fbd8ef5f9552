//! Names of deployment phases, for progress output.

use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use types::ProcessType;

use super::{Counts, Deployer, Effect, Observed, Order};
use crate::barrier::Types;

impl Deployer {
    /// Returns the name of the phase that `effect` begins, if any. Steps of the same kind share a name.
    #[must_use]
    pub fn phase(&self, observed: &Observed, effect: &Effect) -> Option<String> {
        match effect {
            Effect::Rollback(_) => Some("go back".to_owned()),
            _ if self.goes_back() => None,
            _ => forward(self.order(), observed, effect),
        }
    }
}

fn forward(order: &Order, observed: &Observed, effect: &Effect) -> Option<String> {
    match effect {
        Effect::RunCommand => Some("run the release command".to_owned()),
        Effect::SetShare(Some(percent)) if *percent > 0 => {
            Some(format!("{percent} % of the requests to the new release"))
        }
        Effect::SetFormations { old, new } => Some(step(order, observed, old, new)),
        _ => None,
    }
}

fn step(order: &Order, observed: &Observed, old: &Counts, new: &Counts) -> String {
    let grows = new.values().sum::<u32>() > observed.new.wanted.values().sum();
    if observed.share.is_some() || (order.pace().types == Types::Together && grows) {
        let counts: Vec<String> = new.iter().map(|(one, count)| format!("{one}={count}")).collect();
        return format!("start {}", counts.join(" "));
    }
    let stopped = order.exclusive.iter().filter(|one| observed.old.wanted(one) > 0 && !old.contains_key(*one));
    let stopped = Vec::from_iter(stopped.map(ProcessType::as_str));
    if !stopped.is_empty() {
        return format!("stop {}", stopped.join(" "));
    }
    if order.pace().types == Types::Together {
        return "stop the old jobs".to_owned();
    }
    let changes = |before: &Counts, after: &Counts| {
        before.keys().chain(after.keys()).find(|one| before.get(*one) != after.get(*one)).cloned()
    };
    let changed = changes(&observed.new.wanted, new).or_else(|| changes(&observed.old.wanted, old));
    changed.map_or_else(|| "replace jobs".to_owned(), |one| format!("replace {one}"))
}

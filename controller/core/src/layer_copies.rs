//! Decides which hosts fetch which stack layers, so that the loss of one host loses none.
//!
//! A layer cannot be built again with the same digest, and a release that names a lost one cannot start.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use types::{Digest, HostId};

/// The hosts that should have each layer.
const COPIES: usize = 2;

/// A host that has listed its layers.
#[derive(Clone, Debug)]
pub struct Holder {
    /// Its id.
    pub host: HostId,
    /// Its stack layers.
    pub layers: BTreeSet<Digest>,
    /// Whether it is being drained, so that its copies do not count.
    pub is_leaving: bool,
    /// Whether it has the disk space for more.
    pub is_fit: bool,
}

/// The layers of `used` to fetch, each with its host. Hosts with few layers come first. A layer that no host has is left out.
#[must_use]
pub fn plan(used: &BTreeSet<Digest>, mut hosts: Vec<Holder>) -> Vec<(Digest, HostId)> {
    let mut fetches = Vec::new();
    for layer in used {
        if !hosts.iter().any(|host| host.layers.contains(layer)) {
            continue;
        }
        let copies = hosts.iter().filter(|host| !host.is_leaving && host.layers.contains(layer)).count();
        for _ in copies..COPIES {
            let free = hosts.iter_mut().filter(|host| host.is_fit && !host.is_leaving && !host.layers.contains(layer));
            let Some(target) = free.min_by_key(|host| host.layers.len()) else { break };
            target.layers.insert(layer.clone());
            fetches.push((layer.clone(), target.host.clone()));
        }
    }
    fetches
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use stdx::Rng;

    use super::*;

    #[test]
    fn every_layer_that_exists_gets_two_copies_on_hosts_that_stay_and_no_more() {
        let digest = |number: usize| Digest::parse(&format!("{number:064x}")).unwrap();
        let used: BTreeSet<Digest> = (0..4).map(digest).collect();
        let mut fetched = 0;
        for seed in 0..500 {
            let mut rng = Rng::new(seed);
            let before = Vec::from_iter((0..=rng.index(5)).map(|number| Holder {
                host: HostId::parse(&format!("host{number}")).unwrap(),
                layers: (0..6).filter(|_| rng.index(3) == 0).map(digest).collect(),
                is_leaving: rng.index(4) == 0,
                is_fit: rng.index(5) != 0,
            }));
            let mut after = before.clone();
            for (layer, host) in plan(&used, before.clone()) {
                let target = after.iter_mut().find(|one| one.host == host).unwrap();
                assert!(target.is_fit && !target.is_leaving && used.contains(&layer), "seed {seed}");
                assert!(target.layers.insert(layer), "seed {seed}");
                fetched += 1;
            }
            for layer in &used {
                let staying = |hosts: &[Holder], counts: &dyn Fn(&Holder) -> bool| {
                    hosts.iter().filter(|host| !host.is_leaving && counts(host)).count()
                };
                let has = |host: &Holder| host.layers.contains(layer);
                let possible = staying(&before, &|host| host.is_fit || has(host));
                let wanted = if before.iter().any(has) { possible.min(2).max(staying(&before, &has)) } else { 0 };
                assert_eq!(staying(&after, &has), wanted, "seed {seed}");
            }
        }
        assert!(fetched > 500, "{fetched}");
    }
}

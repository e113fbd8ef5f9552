//! Decides which paths to other hosts are probed, so that the cost of a round does not grow with the cluster.
//!
//! A round probes new and broken paths, and a few of the others in turn. A result that differs from the last one probably
//! holds for more hosts, so the rest are then probed at once.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use stdx::IntoTree as _;

/// The working paths that a round probes again.
const PER_ROUND: usize = 8;

/// The way in which jobs reach another host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// Without the overlay.
    Direct,
    Overlay {
        mtu: usize,
    },
    Broken,
}

/// The last result for each host, by its overlay address.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    known: BTreeMap<Ipv4Addr, Path>,
    /// The last host whose turn it was.
    last: Option<Ipv4Addr>,
}

impl Paths {
    pub(crate) fn get(&self, host: Ipv4Addr) -> Option<Path> {
        self.known.get(&host).copied()
    }

    /// Run one round. `probe` gets the results that still hold, and returns those of the other `hosts`.
    pub(crate) fn update(
        &mut self,
        hosts: &BTreeSet<Ipv4Addr>,
        mut probe: impl FnMut(&BTreeMap<Ipv4Addr, Path>) -> BTreeMap<Ipv4Addr, Path>,
    ) {
        let before = std::mem::take(&mut self.known);
        let working = before.iter().filter(|(host, path)| hosts.contains(host) && **path != Path::Broken);
        let (earlier, later): (Vec<_>, Vec<_>) = working.partition(|(host, _)| Some(**host) <= self.last);
        let mut in_turn = later.into_iter().chain(earlier).map(|(host, path)| (*host, *path));
        self.last = in_turn.by_ref().take(PER_ROUND).last().map(|(host, _)| host);
        let skipped = in_turn.into_map();
        self.known = probe(&skipped);
        let has_changed = self.known.iter().any(|(host, path)| before.get(host).is_some_and(|old| old != path));
        let rest = if has_changed && !skipped.is_empty() { probe(&self.known) } else { skipped };
        self.known.extend(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One round among 100 hosts, of which these are cut off. Returns the number of probes.
    fn round(paths: &mut Paths, cut: impl Fn(u32) -> bool) -> usize {
        let (hosts, mut probes) = ((0..100).map(Ipv4Addr::from_bits).into_set(), 0);
        paths.update(&hosts, |known| {
            let due = hosts.iter().filter(|host| !known.contains_key(host)).inspect(|_| probes += 1);
            due.map(|host| (*host, if cut(host.to_bits()) { Path::Broken } else { Path::Direct })).into_map()
        });
        probes
    }

    fn broken(paths: &Paths) -> usize {
        paths.known.values().filter(|path| **path == Path::Broken).count()
    }

    #[test]
    fn few_paths_are_probed_until_one_changes() {
        let mut paths = Paths::default();
        assert_eq!([round(&mut paths, |_| false), round(&mut paths, |_| false)], [100, PER_ROUND]);
        assert_eq!((round(&mut paths, |_| true), broken(&paths)), (100, 100));
        assert_eq!((round(&mut paths, |_| false), broken(&paths)), (100, 0));
    }

    #[test]
    fn any_one_broken_path_is_found_in_its_turn_and_its_repair_at_once() {
        let mut paths = Paths::default();
        round(&mut paths, |_| false);
        for host in 0..100 {
            (0..100_usize.div_ceil(PER_ROUND)).for_each(|_| _ = round(&mut paths, |other| other == host));
            assert_eq!(paths.get(Ipv4Addr::from_bits(host)), Some(Path::Broken));
            round(&mut paths, |_| false);
            assert_eq!(broken(&paths), 0);
        }
    }
}

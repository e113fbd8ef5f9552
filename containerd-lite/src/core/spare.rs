//! Retention of unused layers, which save the next deployment or a rollback from fetching them again.

use std::collections::{BTreeMap, BTreeSet};

use host_types::{AppId, Digest};
use stdx::IntoTree as _;

use crate::core::disk_pressure::DiskSpace;
use crate::limits::SPARE_LAYERS_PERCENT;

/// A layer that no job uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spare {
    /// The layer's digest.
    pub digest: Digest,
    /// Time of last use by a job, as Unix time in milliseconds.
    pub used_ms: u64,
    /// Disk usage in bytes.
    pub bytes: u64,
}

/// A job known to the host, running or ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ran {
    /// The job's app.
    pub app: AppId,
    /// Time of placement, as Unix time in milliseconds.
    pub placed_ms: u64,
    /// The layers of its root file system.
    pub layers: Vec<Digest>,
}

/// The layers to remove so that unused layers stay within their share of the disk and leave free space. The least
/// recently used go first. Each app's previous layers go last, because a rollback needs them.
#[must_use]
pub fn surplus(mut spares: Vec<Spare>, ran: &[Ran], space: DiskSpace) -> Vec<Spare> {
    let targets = targets(&spares, ran);
    spares.sort_by_key(|spare| (targets.contains(&spare.digest), spare.used_ms));
    let all: u64 = spares.iter().map(|spare| spare.bytes).sum();
    let too_many = all.saturating_sub(space.all / 100 * SPARE_LAYERS_PERCENT);
    let mut over = too_many.max(space.tenant_reserve().saturating_sub(space.free));
    let goes = |spare: &Spare| {
        let goes = over > 0;
        over = over.saturating_sub(spare.bytes);
        goes
    };
    let count = spares.iter().map(goes).take_while(|goes| *goes).count();
    spares.truncate(count);
    spares
}

/// Each app's rollback layers: the unused layers of its most recently placed job that has any.
fn targets(spares: &[Spare], ran: &[Ran]) -> BTreeSet<Digest> {
    let spare: BTreeSet<&Digest> = spares.iter().map(|spare| &spare.digest).into_set();
    let mut last: BTreeMap<&AppId, &Ran> = BTreeMap::new();
    for one in ran.iter().filter(|one| one.layers.iter().any(|layer| spare.contains(layer))) {
        let newest = last.entry(&one.app).or_insert(one);
        if one.placed_ms > newest.placed_ms {
            *newest = one;
        }
    }
    last.values().flat_map(|one| &one.layers).filter(|layer| spare.contains(layer)).cloned().into_set()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn digest(name: char) -> Digest {
        Digest::parse(&String::from(name).repeat(64)).unwrap()
    }

    fn spare(name: char, used_ms: u64, bytes: u64) -> Spare {
        Spare { digest: digest(name), used_ms, bytes }
    }

    fn ran(app: &str, placed_ms: u64, layers: &str) -> Ran {
        Ran { app: AppId::parse(app).unwrap(), placed_ms, layers: layers.chars().map(digest).collect() }
    }

    fn gone(spares: &[Spare], ran: &[Ran], space: DiskSpace) -> Vec<Digest> {
        surplus(spares.to_vec(), ran, space).into_iter().map(|spare| spare.digest).collect()
    }

    #[test]
    fn spare_layers_stay_however_many_while_they_are_small() {
        let ample = DiskSpace { free: 80 * GIB, all: 100 * GIB };
        let small: Vec<Spare> = (0..1_000).map(|at| spare('a', at, 10 << 20)).collect();
        assert_eq!(surplus(small, &[], ample), []);
        let large = [spare('b', 2, 15 * GIB), spare('a', 1, GIB), spare('c', 3, 5 * GIB)];
        assert_eq!(gone(&large, &[], ample), [digest('a')], "a fifth of the disk is theirs");
    }

    /// One app deploys large images all day; another was deployed long ago.
    #[test]
    fn rollback_of_a_quiet_app_outlives_deployments_of_a_busy_one() {
        let space = DiskSpace { free: 60 * GIB, all: 100 * GIB };
        let spares = [spare('1', 10, GIB), spare('a', 20, 9 * GIB), spare('b', 30, 9 * GIB), spare('c', 40, 9 * GIB)];
        // The quiet one runs on 2 now, and 0 is what all stand on.
        let jobs = [
            ran("quiet", 1, "01"),
            ran("quiet", 2, "02"),
            ran("busy", 3, "0a"),
            ran("busy", 5, "0c"),
            ran("busy", 4, "0b"),
        ];
        assert_eq!(gone(&spares, &jobs, space), [digest('a')]);
        assert_eq!(gone(&spares, &[], space), [digest('1'), digest('a')], "without knowing whose they are");
        let short = DiskSpace { free: 0, ..space };
        assert_eq!(gone(&spares, &jobs, short), [digest('a')], "no more than it takes to have room again");
        let spares = [spare('1', 10, GIB), spare('c', 40, GIB)];
        assert_eq!(gone(&spares, &jobs, short), [digest('1'), digest('c')], "but all if that is little");
    }
}

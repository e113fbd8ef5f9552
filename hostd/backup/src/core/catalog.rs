//! restic's snapshots as their tags describe them: the choice of one to restore, and of those that expire.

use std::collections::{BTreeMap, BTreeSet};

use api::controller::BackupEntry;
use stdx::IntoTree as _;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The length of the ids by which snapshots refer to one another.
const ID_CHARS: usize = 16;

/// The value of the tag `kind` for the cluster's objects.
pub(crate) const CLUSTER: &str = "cluster";
/// The same for a volume.
pub(crate) const VOLUME: &str = "volume";
/// The same for a batch of blobs.
pub(crate) const BLOBS: &str = "blobs";
/// The same for the stack layers.
pub(crate) const STACK: &str = "stack";

/// A snapshot. Its tags have the form `NAME=VALUE`.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) id: String,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

impl Snapshot {
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.tags.iter().filter_map(move |tag| tag.strip_prefix(name)?.strip_prefix('='))
    }

    pub(crate) fn has(&self, name: &str, value: &str) -> bool {
        self.values(name).any(|own| own == value)
    }

    pub(crate) fn text(&self, name: &str) -> &str {
        self.values(name).next().unwrap_or_default()
    }

    pub(crate) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    pub(crate) fn at_ms(&self) -> u64 {
        self.number("at")
    }

    pub(crate) fn short_id(&self) -> &str {
        self.id.get(..ID_CHARS).unwrap_or(&self.id)
    }

    /// Whether an id, which may be shortened, is this snapshot's.
    fn is_among(&self, ids: &BTreeSet<&str>) -> bool {
        (8..=self.id.len()).any(|length| self.id.get(..length).is_some_and(|prefix| ids.contains(prefix)))
    }

    pub(crate) fn entry(&self) -> BackupEntry {
        BackupEntry {
            id: self.short_id().to_owned(),
            history: self.text("history").to_owned(),
            at_ms: self.at_ms(),
            apps: u32::try_from(self.values("app").count()).unwrap_or(u32::MAX),
            added_bytes: self.number("added"),
        }
    }
}

/// The snapshots of a repository. Those that Slipway did not write have no kind, and are ignored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog(pub(crate) Vec<Snapshot>);

impl Catalog {
    /// The snapshots of a kind, newest first. Within a history that is the order of the store's revisions, since a host's clock may
    /// have been wrong. One that 103bc085 made has no revision, and follows those that are older by their time.
    pub(crate) fn of_kind(&self, kind: &str) -> Vec<&Snapshot> {
        let mut found = Vec::from_iter(self.0.iter().filter(|snapshot| snapshot.text("kind") == kind));
        found.sort_by_key(|snapshot| std::cmp::Reverse(snapshot.at_ms()));
        let mut histories = BTreeMap::<&str, Vec<&Snapshot>>::new();
        found.iter().for_each(|snapshot| histories.entry(snapshot.text("history")).or_default().push(snapshot));
        for own in histories.values_mut() {
            let mut latest = 0;
            let mut ranked = Vec::from_iter(own.iter().rev().map(|one| {
                latest = latest.max(one.number("revision"));
                (one.text("revision").parse().unwrap_or(latest), *one)
            }));
            ranked.sort_by_key(|(revision, _)| *revision);
            *own = ranked.into_iter().map(|(_, one)| one).collect();
        }
        found.iter().filter_map(|place| histories.get_mut(place.text("history"))?.pop()).collect()
    }

    /// The newest snapshot of the cluster in each history, newest first.
    pub(crate) fn histories(&self) -> Vec<&Snapshot> {
        let mut seen = BTreeSet::new();
        self.of_kind(CLUSTER).into_iter().filter(|snapshot| seen.insert(snapshot.text("history"))).collect()
    }

    /// The newest snapshot of a kind that `fits` and is from `at_ms` or before. `past` lists a history and its ancestors,
    /// nearest first, each with the time up to which it counts.
    pub(crate) fn find(
        &self,
        kind: &str,
        fits: impl Fn(&Snapshot) -> bool,
        past: &[(String, u64)],
        at_ms: Option<u64>,
    ) -> Option<&Snapshot> {
        self.before(kind, past, at_ms).into_iter().find(|snapshot| fits(snapshot))
    }

    /// The snapshots of a kind from `at_ms` or before, newest first. `past` is as for [`Catalog::find`].
    pub(crate) fn before(&self, kind: &str, past: &[(String, u64)], at_ms: Option<u64>) -> Vec<&Snapshot> {
        let all = self.of_kind(kind);
        let mut found = Vec::new();
        for (history, until_ms) in past {
            let limit_ms = at_ms.map_or(*until_ms, |at_ms| at_ms.min(*until_ms));
            let own = Vec::from_iter(all.iter().copied().filter(|snapshot| snapshot.text("history") == history));
            // Where the times contradict the order, a clock was wrong. The limit lies where most snapshots put it.
            let (mut votes, mut most, mut first) = (0, 0, own.len());
            for (index, snapshot) in own.iter().enumerate().rev() {
                votes += if snapshot.at_ms() <= limit_ms { 1 } else { -1 };
                if votes > most || most == 0 && snapshot.at_ms() <= limit_ms {
                    (most, first) = (votes.max(0), index);
                }
            }
            found.extend(own[first..].iter().filter(|snapshot| snapshot.at_ms() <= limit_ms));
        }
        found
    }

    /// The newest snapshot of the cluster with an app. One in which the app has a release goes first.
    pub(crate) fn find_app(&self, name: &str, past: &[(String, u64)], at_ms: Option<u64>) -> Option<&Snapshot> {
        let is_released = |snapshot: &Snapshot| snapshot.has("app", name) && !snapshot.has("unreleased", name);
        self.find(CLUSTER, is_released, past, at_ms)
            .or_else(|| self.find(CLUSTER, |snapshot| snapshot.has("app", name), past, at_ms))
    }

    /// The newest snapshot of a volume that is `pinned` or that a snapshot of the cluster uses. Any other may be an upload that was
    /// rejected, because the volume changed meanwhile or a file was unreadable.
    pub(crate) fn find_volume(
        &self,
        name: &str,
        pinned: Option<&str>,
        past: &[(String, u64)],
        at_ms: Option<u64>,
    ) -> Option<&Snapshot> {
        let used = self.0.iter().flat_map(|snapshot| snapshot.values("uses")).chain(pinned).into_set();
        self.find(VOLUME, |snapshot| snapshot.has("volume", name) && snapshot.is_among(&used), past, at_ms)
    }

    /// The snapshots of `history` that retention does not need. `pinned` are the latest snapshots of existing volumes.
    ///
    /// Of the cluster's snapshots, those of the last two hours stay, then the last of each hour, and the last one before the
    /// horizon, from which the start of the retention period is restored.
    pub(crate) fn expired(
        &self,
        history: &str,
        keep_days: u16,
        pinned: &BTreeSet<&str>,
        now_ms: u64,
    ) -> Vec<&Snapshot> {
        let horizon_ms = now_ms.saturating_sub(u64::from(keep_days) * DAY_MS);
        let mut periods = BTreeMap::new();
        let (stay, mut go): (Vec<_>, Vec<_>) = self.of_kind(CLUSTER).into_iter().partition(|snapshot| {
            let at_ms = snapshot.at_ms();
            let period = (at_ms > horizon_ms).then_some(at_ms / HOUR_MS);
            snapshot.text("history") != history || periods.insert(period, ()).is_none() || at_ms + 2 * HOUR_MS > now_ms
        });
        let mut used = pinned.clone();
        used.extend(stay.iter().flat_map(|snapshot| snapshot.values("uses")));
        // A day allows for a backup that has not written its snapshot of the cluster yet.
        let yesterday_ms = now_ms.saturating_sub(DAY_MS);
        for (kind, before_ms) in [(VOLUME, horizon_ms), (BLOBS, yesterday_ms), (STACK, yesterday_ms)] {
            let own = self.of_kind(kind).into_iter().filter(|snapshot| snapshot.text("history") == history);
            go.extend(own.filter(|snapshot| snapshot.at_ms() < before_ms && !snapshot.is_among(&used)));
        }
        go
    }
}

#[cfg(test)]
mod tests {
    use stdx::Rng;

    use super::*;

    fn add(catalog: &mut Catalog, rng: &mut Rng, kind: &str, history: &str, at_ms: u64, uses: &[String]) -> String {
        let id = format!("{:016x}{:016x}", rng.below(u64::MAX), rng.below(u64::MAX));
        let mut tags = vec![format!("kind={kind}"), format!("history={history}"), format!("at={at_ms}")];
        tags.extend(uses.iter().map(|id| format!("uses={id:.8}")));
        catalog.0.push(Snapshot { id: id.clone(), tags });
        id
    }

    #[test]
    fn rejected_uploads_and_half_restored_apps_are_not_chosen() {
        let snapshot = |id: &str, tags: &str| Snapshot {
            id: id.repeat(16),
            tags: tags.split(' ').chain(["history=a"]).map(str::to_owned).collect(),
        };
        let catalog = Catalog(vec![
            snapshot("1", "kind=volume volume=data at=1"),
            snapshot("2", "kind=cluster app=shop uses=11111111 at=2"),
            snapshot("3", "kind=volume volume=data at=3"),
            snapshot("4", "kind=cluster app=shop unreleased=shop app=new unreleased=new at=4"),
        ]);
        let past = [("a".to_owned(), u64::MAX)];
        let at = |found: Option<&Snapshot>| found.map(Snapshot::at_ms);
        assert_eq!(at(catalog.find_volume("data", None, &past, None)), Some(1));
        assert_eq!(at(catalog.find_volume("data", Some("33333333"), &past, None)), Some(3));
        assert_eq!(at(catalog.find_app("shop", &past, None)), Some(2));
        assert_eq!(at(catalog.find_app("new", &past, None)), Some(4));
    }

    #[test]
    fn newest_backup_is_the_last_one_made() {
        let found = |all: &[&str], at_ms| {
            let tags = |own: &str| own.split(' ').chain(["history=a", "kind=cluster"]).map(str::to_owned).collect();
            let catalog = Catalog(all.iter().map(|own| Snapshot { id: "1".repeat(16), tags: tags(own) }).collect());
            catalog.find(CLUSTER, |_| true, &[("a".to_owned(), u64::MAX)], at_ms).unwrap().at_ms()
        };
        let ahead = ["at=10", "at=900 revision=5", "at=30 revision=7", "at=40 revision=8"];
        assert_eq!([None, Some(1_000), Some(50), Some(20)].map(|at_ms| found(&ahead, at_ms)), [40, 40, 40, 10]);
        let behind = ["at=500 revision=5", "at=600 revision=6", "at=100 revision=7"];
        assert_eq!([None, Some(550)].map(|at_ms| found(&behind, at_ms)), [100, 500]);
        assert_eq!(found(&["at=10 revision=5", "at=20"], None), 20, "a downgraded host writes no revision");
    }

    #[test]
    fn expiry_keeps_every_history_restorable_and_touches_only_its_own() {
        for seed in 0..20 {
            let mut rng = Rng::new(seed);
            let mut catalog = Catalog(vec![Snapshot { id: "foreign".repeat(9), tags: Vec::new() }]);
            let mut now_ms = 100 * DAY_MS;
            let first_ms = now_ms;
            let mut uses = [VOLUME, BLOBS].map(|kind| add(&mut catalog, &mut rng, kind, "a", now_ms, &[]));
            for _ in 0..200 {
                let part = usize::try_from(rng.below(6)).unwrap();
                if let Some(kind) = [VOLUME, BLOBS].get(part) {
                    uses[part] = add(&mut catalog, &mut rng, kind, "a", now_ms, &[]);
                }
                add(&mut catalog, &mut rng, CLUSTER, "a", now_ms, &uses);
                if rng.below(60) == 0 {
                    add(&mut catalog, &mut rng, CLUSTER, "copy", now_ms, &uses);
                }
                now_ms += 1 + rng.below(2 * HOUR_MS);
                let gone = Vec::from_iter(catalog.expired("a", 2, &BTreeSet::new(), now_ms).into_iter().cloned());
                assert!(gone.iter().all(|snapshot| snapshot.text("history") == "a"), "seed {seed}");
                catalog.0.retain(|snapshot| !gone.contains(snapshot));
                for used in catalog.0.iter().flat_map(|snapshot| snapshot.values("uses")) {
                    assert!(catalog.0.iter().any(|snapshot| snapshot.id.starts_with(used)), "seed {seed}");
                }
                let at_ms = (now_ms - 2 * DAY_MS).max(first_ms + HOUR_MS);
                assert!(
                    catalog.find(CLUSTER, |_| true, &[("a".to_owned(), u64::MAX)], Some(at_ms)).is_some(),
                    "seed {seed}"
                );
            }
            assert!(catalog.0.len() < 110, "seed {seed}: {}", catalog.0.len());
        }
    }

    #[test]
    fn copy_sees_its_parent_only_up_to_its_restore() {
        let mut rng = Rng::new(1);
        let mut catalog = Catalog::default();
        let ids = [("a", 10), ("a", 30), ("b", 40), ("a", 50)]
            .map(|(history, at_ms)| add(&mut catalog, &mut rng, CLUSTER, history, at_ms, &[]));
        let past = [("b".to_owned(), u64::MAX), ("a".to_owned(), 10)];
        let found = |at_ms| catalog.find(CLUSTER, |_| true, &past, at_ms).map(|snapshot| &snapshot.id);
        assert_eq!([found(None), found(Some(35)), found(Some(9))], [Some(&ids[2]), Some(&ids[0]), None]);
        assert_eq!(Vec::from_iter(catalog.histories().into_iter().map(Snapshot::at_ms)), [50, 40]);
    }
}

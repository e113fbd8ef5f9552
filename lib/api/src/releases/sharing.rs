//! Splits a release into a base and its differences from that base.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::ProcessType;
use types::app::{ProcessSpec, Release};

/// A release whose shareable parts are smaller than this is stored whole: a base would save nothing.
const SHARED_BYTES_MIN: usize = 512;

/// A release's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRelease {
    /// The release. With a base, its variables, files, metadata and process types are only those that differ from the base's.
    #[serde(flatten)]
    pub own: Release,
    /// The base, in format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<BaseRef>,
}

/// A release's relation to its base.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseRef {
    /// The base's id within the app.
    pub id: String,
    /// The size of the differences of this release and the earlier ones with the same base.
    pub spent: usize,
    /// The base's variables that the release lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_env: Vec<String>,
    /// The same for files.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_files: Vec<String>,
    /// The same for metadata.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_meta: Vec<String>,
    /// The same for process types.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_processes: Vec<ProcessType>,
}

/// The way to store a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packed {
    /// Its row.
    pub row: StoredRelease,
    /// The new base that the row names, if it does not name the previous one.
    pub base: Option<Release>,
}

impl StoredRelease {
    /// A row of format 1.
    #[must_use]
    pub fn whole(release: Release) -> StoredRelease {
        StoredRelease { own: release, base: None }
    }

    /// The id of its base's row.
    #[must_use]
    pub fn base_id(&self) -> Option<String> {
        self.base.as_ref().map(|base| format!("{}/{}", self.own.app_id, base.id))
    }

    /// The release, given its base.
    #[must_use]
    pub fn unpack(self, base: &Release) -> Release {
        let StoredRelease { mut own, base: Some(relation) } = self else { return self.own };
        inherit(&mut own.env, &base.env, &relation.no_env);
        inherit(&mut own.files, &base.files, &relation.no_files);
        inherit(&mut own.meta, &base.meta, &relation.no_meta);
        inherit(&mut own.processes, &base.processes, &relation.no_processes);
        own
    }
}

/// Choose how to store `release`, after a release that has the base `previous`. `new_id` is the id for a new base.
///
/// Differences add up from release to release. A new base is written once they have cost as much as one, so the whole history takes
/// at most twice the space of its bases.
#[must_use]
pub fn pack(release: &Release, previous: Option<(&BaseRef, &Release)>, new_id: &str) -> Packed {
    let whole_bytes = shared_bytes(release);
    if whole_bytes < SHARED_BYTES_MIN {
        return Packed { row: StoredRelease::whole(release.clone()), base: None };
    }
    let reused = previous.map(|(relation, base)| difference(release, base, &relation.id, relation.spent));
    match reused.filter(|row| row.base.as_ref().is_some_and(|relation| relation.spent < whole_bytes)) {
        Some(row) => Packed { row, base: None },
        None => Packed { row: difference(release, release, new_id, 0), base: Some(release.clone()) },
    }
}

fn difference(release: &Release, base: &Release, id: &str, spent: usize) -> StoredRelease {
    let mut own = release.clone();
    let mut relation = BaseRef {
        id: id.to_owned(),
        spent,
        no_env: subtract(&mut own.env, &base.env, |_| true),
        no_files: subtract(&mut own.files, &base.files, |_| true),
        no_meta: subtract(&mut own.meta, &base.meta, |_| true),
        // The index of mounts sees only the row.
        no_processes: subtract(&mut own.processes, &base.processes, |spec| !mounts_others(spec)),
    };
    relation.spent += shared_bytes(&own) + size(&[&relation.no_env, &relation.no_files, &relation.no_meta]);
    StoredRelease { own, base: Some(relation) }
}

fn mounts_others(spec: &ProcessSpec) -> bool {
    spec.container.as_ref().is_some_and(|container| !container.volume_owners.is_empty())
}

/// Remove the shareable entries that `base` has too; returns the keys that only `base` has.
fn subtract<K: Ord + Clone, V: PartialEq>(
    own: &mut BTreeMap<K, V>,
    base: &BTreeMap<K, V>,
    is_shareable: fn(&V) -> bool,
) -> Vec<K> {
    let absent = base.keys().filter(|key| !own.contains_key(key)).cloned().collect();
    own.retain(|key, value| base.get(key) != Some(value) || !is_shareable(value));
    absent
}

fn inherit<K: Ord + Clone, V: Clone>(own: &mut BTreeMap<K, V>, base: &BTreeMap<K, V>, absent: &[K]) {
    for (key, value) in base.iter().filter(|(key, _)| absent.binary_search(key).is_err()) {
        own.entry(key.clone()).or_insert_with(|| value.clone());
    }
}

fn shared_bytes(release: &Release) -> usize {
    size(&(&release.env, &release.files, &release.meta, &release.processes))
}

fn size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use stdx::Rng;

    use super::*;
    use crate::releases::RELEASE_ROWS;

    fn first(variables: usize) -> Release {
        let mut release: Release = serde_json::from_str(r#"{"id": "r", "app_id": "a"}"#).unwrap();
        release.env.extend((0..variables).map(|number| (format!("NAME_{number}"), "v".repeat(140))));
        release
    }

    /// Store a history, and check that each release is read back; returns the bytes of rows and of bases.
    fn store(history: impl Iterator<Item = Release>) -> (usize, usize) {
        let (mut previous, mut rows, mut bases): (Option<(BaseRef, Release)>, _, _) = (None, 0, 0);
        for (number, release) in history.enumerate() {
            let packed =
                pack(&release, previous.as_ref().map(|(relation, base)| (relation, base)), &number.to_string());
            let value = RELEASE_ROWS.encode(&packed.row);
            rows += value.len();
            bases += packed.base.as_ref().map_or(0, size);
            let record = store_client::Record { key: String::new(), value, created: 1, revision: 1 };
            let row = RELEASE_ROWS.decode(&record).unwrap().value;
            previous = row.base.clone().zip(packed.base.or(previous.map(|(_, base)| base)));
            assert_eq!(row.unpack(previous.as_ref().map_or(&first(0), |(_, base)| base)), release);
        }
        (rows, bases)
    }

    #[test]
    fn any_history_is_read_back_whole() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut release = first(rng.index(12));
            store((0..40).map(|version| {
                let (name, value) = (format!("NAME_{}", rng.index(14)), "x".repeat(rng.index(300)));
                let kind: ProcessType = format!("p{}", rng.index(3)).parse().unwrap();
                let part = rng.index(4);
                match (
                    [&mut release.env, &mut release.files, &mut release.meta].into_iter().nth(part),
                    rng.chance(1, 3),
                ) {
                    (Some(map), true) => drop(map.remove(&name)),
                    (Some(map), false) => drop(map.insert(name, value)),
                    (None, true) => drop(release.processes.remove(&kind)),
                    (None, false) => release.processes.entry(kind).or_default().args = vec![value],
                }
                Release { version, ..release.clone() }
            }));
        }
    }

    #[test]
    fn history_of_small_changes_takes_a_fraction_of_its_copies() {
        // One variable changes each time, or each in turn.
        for (stride, fraction) in [(0, 12), (1, 4)] {
            let mut release = first(50);
            let (rows, bases) = store((0..55).map(|number| {
                release.env.insert(format!("NAME_{}", number * stride % 50), format!("{number:140}"));
                release.clone()
            }));
            assert!((rows + bases) * fraction < 55 * size(&release), "{rows} + {bases} with stride {stride}");
        }
    }

    #[test]
    fn earlier_versions_read_a_whole_row_and_refuse_a_shared_one() {
        let earlier = store_client::table::Table::<Release>::new("objects/releases/");
        let release = first(50);
        assert_eq!(RELEASE_ROWS.encode(&StoredRelease::whole(release.clone())), earlier.encode(&release));
        let value = RELEASE_ROWS.encode(&pack(&release, None, "b").row);
        assert!(earlier.decode(&store_client::Record { key: String::new(), value, created: 1, revision: 1 }).is_err());
    }
}

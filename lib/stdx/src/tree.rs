//! Collects iterators into B-trees with little generated code.

use alloc::collections::{BTreeMap, BTreeSet};

/// Replaces `collect` for sets and maps. `collect` sorts its input first, and the compiler generates a whole sorting algorithm for
/// every place that calls it. These methods insert the items one by one, with code that all places share.
///
/// A tree that `collect` has built is denser, so it remains the better choice for one that is large and lasts.
pub trait IntoTree: IntoIterator + Sized {
    /// The set of the items.
    fn into_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }
        set
    }

    /// The map of the pairs. The last value of a key counts.
    fn into_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: IntoIterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<I: IntoIterator> IntoTree for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_equal_those_of_collect_also_with_repeated_keys() {
        let pairs = [(3, 'a'), (1, 'b'), (3, 'c'), (2, 'd'), (1, 'b')];
        assert_eq!(pairs.into_map(), BTreeMap::from_iter(pairs));
        assert_eq!(pairs.into_set(), BTreeSet::from_iter(pairs));
    }
}

//! The layer cache of an app: the keys of steps, and the entries that stay.

use std::collections::BTreeSet;

use api::controller::CachedStep;
use types::Digest;

use crate::limits::CACHED_STEPS_MAX;

/// Changes whenever the same inputs would give a different layer.
const VERSION: &str = "1";

/// The key for these inputs.
pub(crate) fn key(inputs: &[&str]) -> Digest {
    let framed = String::from_iter([VERSION].iter().chain(inputs).map(|input| format!("{}:{input}", input.len())));
    image::digest_of(framed.as_bytes())
}

/// Entries, the most recently used first.
#[derive(Debug, Default)]
pub(crate) struct StepCache {
    entries: Vec<CachedStep>,
    /// The number of entries that this build has used.
    used: usize,
}

impl StepCache {
    pub(crate) fn new(entries: Vec<CachedStep>) -> StepCache {
        StepCache { entries, used: 0 }
    }

    pub(crate) fn get(&self, key: &Digest) -> Option<&CachedStep> {
        self.entries.iter().find(|entry| entry.key == *key)
    }

    /// Adds or replaces an entry, and marks it as used.
    pub(crate) fn put(&mut self, entry: CachedStep) {
        if let Some(at) = self.entries.iter().position(|other| other.key == entry.key) {
            self.entries.remove(at);
            self.used -= usize::from(at < self.used);
        }
        // Earlier steps stay first, since the later ones are useless without them.
        self.entries.insert(self.used, entry);
        self.used += 1;
    }

    /// The entries to keep: those of this build, and as many older ones as fit into `bytes_max`.
    pub(crate) fn into_entries(self, bytes_max: u64) -> Vec<CachedStep> {
        let mut layers = BTreeSet::new();
        let mut bytes = 0;
        let fits = |(at, entry): &(usize, CachedStep)| {
            let new = entry.layer.iter().filter(|layer| layers.insert(layer.digest.clone()));
            bytes += new.map(|layer| layer.bytes).sum::<u64>();
            *at < self.used || bytes <= bytes_max
        };
        self.entries.into_iter().enumerate().take_while(fits).map(|(_, entry)| entry).take(CACHED_STEPS_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use api::controller::Content;

    use super::*;

    fn entry(name: &str, bytes: u64) -> CachedStep {
        let layer = Some(Content { digest: key(&[name]), bytes });
        CachedStep { key: key(&[name]), state: key(&[name]), layer, account: None }
    }

    #[test]
    fn steps_of_the_last_build_stay_and_the_oldest_go() {
        let mut cache = StepCache::new(vec![entry("a", 4), entry("b", 4), entry("c", 4)]);
        for used in [entry("c", 4), entry("d", 4), entry("c", 4)] {
            cache.put(used);
        }
        assert_eq!(cache.into_entries(12), [entry("d", 4), entry("c", 4), entry("a", 4)]);
        let mut cache = StepCache::new(vec![entry("a", 1)]);
        cache.put(entry("large", 100));
        assert_eq!(cache.into_entries(12), [entry("large", 100)]);
    }

    #[test]
    fn inputs_cannot_run_into_each_other() {
        assert_ne!(key(&["a", "1:b"]), key(&["a", "", "b"]));
        assert_ne!(key(&["ab", "c"]), key(&["a", "bc"]));
    }
}

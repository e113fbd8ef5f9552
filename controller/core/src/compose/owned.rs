//! The record of the settings that a project's file owns in an app.
//!
//! The file owns what it names. A setting that it stops naming is reset, and one that it has never named is left alone. The record has
//! a hash of each setting's key, since keys can be long, and a number that stands for the value that was applied. No secret has one.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::state::{META_OWNED, Member};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Owned(BTreeMap<u64, Option<u32>>);

fn hash(key: &str) -> u64 {
    stdx::Rng::new(stdx::hash(key.bytes())).below(1 << 40)
}

/// The number that stands for a value.
pub(super) fn fingerprint(value: &impl core::fmt::Debug) -> u32 {
    // Stored numbers are of a policy without these fields.
    let text = format!("{value:?}").replace(" allow: [], deny: [], public: false,", "");
    u32::try_from(hash(&text) >> 20).unwrap_or(0)
}

impl Owned {
    pub(super) fn of(member: Option<&Member>) -> Owned {
        let entry = |word: &str| {
            let (key, value) = word.split_once(':').unwrap_or((word, ""));
            Some((u64::from_str_radix(key, 16).ok()?, u32::from_str_radix(value, 16).ok()))
        };
        let text = member.and_then(|member| member.app.meta.get(META_OWNED));
        Owned(text.into_iter().flat_map(|text| text.split(' ')).filter_map(entry).collect())
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(&hash(key))
    }

    pub(super) fn value(&self, key: &str) -> Option<u32> {
        *self.0.get(&hash(key))?
    }

    pub(super) fn insert(&mut self, key: &str, value: Option<u32>) {
        self.0.insert(hash(key), value);
    }

    /// The record while `next` is being applied: it has the keys of both, and only the values that were applied.
    pub(super) fn with_keys_of(mut self, next: &Owned) -> Owned {
        next.0.keys().for_each(|key| _ = self.0.entry(*key).or_insert(None));
        self
    }

    pub(super) fn text(&self) -> String {
        let word =
            |(key, value): (&u64, &Option<u32>)| value.map_or(format!("{key:x}"), |value| format!("{key:x}:{value:x}"));
        Vec::from_iter(self.0.iter().map(word)).join(" ")
    }
}

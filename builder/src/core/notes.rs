//! Decides which notes a build prints. A note explains a choice, and is printed when it begins to apply. A warning is always printed.

use std::collections::BTreeSet;

use api::build::note_id;

/// The most notes that are remembered. Any further ones are printed by every build.
const NOTES_MAX: usize = 64;

/// The notes of one build, by their ids.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Those that applied to the last successful build.
    pub(crate) known: BTreeSet<String>,
    /// Those that apply to this build.
    pub(crate) current: BTreeSet<String>,
}

impl Notes {
    /// Records that a note applies. Returns whether it is new.
    pub(crate) fn add(&mut self, note: &str) -> bool {
        let id = note_id(note);
        let is_new = !self.known.contains(&id);
        if self.current.len() < NOTES_MAX {
            self.current.insert(id);
        }
        is_new
    }

    /// Keeps the known notes, for a build that skips the steps which would find them.
    pub(crate) fn keep_known(&mut self) {
        self.current.clone_from(&self.known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(build: Notes) -> Notes {
        Notes { known: build.current, ..Notes::default() }
    }

    #[test]
    fn note_is_new_again_only_after_a_build_that_it_did_not_apply_to() {
        let mut first = Notes::default();
        assert!(first.add("a") && first.add("b"));
        let mut cached = next(first);
        cached.keep_known();
        let mut third = next(cached);
        assert!(!third.add("a") && third.add("c"));
        let mut fourth = next(third);
        assert!(!fourth.add("a") && fourth.add("b") && !fourth.add("c"));
    }

    #[test]
    fn remembered_notes_are_bounded() {
        let mut notes = Notes::default();
        assert!((0..1_000).all(|number| notes.add(&number.to_string())));
        assert_eq!(notes.current.len(), NOTES_MAX);
    }
}

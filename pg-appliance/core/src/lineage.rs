//! The histories in a datastore's archive, and the choice of one for a restore.
//!
//! A *history* is the sequence of epochs that one datastore went through. The original writes at the top of the archive. A copy that
//! was restored from a cluster's backup has a folder of its own:
//!
//! ```text
//! backups/, parts/, log/           the original's objects
//! epochs/EPOCH                     marks an epoch as the original's
//! histories/ID/backups/, ...       a copy's objects
//! histories/ID/parent/PARENT       the history that the copy was restored from
//! ```
//!
//! Versions without histories wrote no marks, and their copies wrote at the top too. Such epochs are separated by the times of their
//! objects. In doubt an epoch counts as another history, so that a restore asks and nothing of it expires.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use host_types::datastore::Origin;

use crate::archive::Backup;

/// The name prefix of the folders of copies.
pub const HISTORIES: &str = "histories/";

/// A restore in place archives the end of the old log just after the new epoch has begun: within this time.
const HANDOVER_MS: u64 = 30_000;

/// The resolution of a bucket's timestamps.
const RESOLUTION_MS: u64 = 1_000;

/// The name prefix of a history's objects. History 0 is the original.
#[must_use]
pub fn folder(history: u64) -> String {
    if history == 0 { String::new() } else { format!("{HISTORIES}{history}/") }
}

/// The name, within its folder, of the object by which a datastore records its lineage before it archives an epoch.
#[must_use]
pub fn mark(history: u64, origin: Option<Origin>, epoch: u64) -> String {
    if history == 0 {
        format!("epochs/{epoch}")
    } else {
        format!("parent/{}", origin.map_or(0, |origin| origin.history))
    }
}

/// Whether an object is in a history's folder. A datastore changes no other.
#[must_use]
pub fn is_within(history: u64, name: &str) -> bool {
    if history == 0 { !name.starts_with(HISTORIES) } else { name.starts_with(&folder(history)) }
}

/// One history of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Its folder; 0 for the top.
    pub folder: u64,
    /// Its epochs.
    pub epochs: BTreeSet<u64>,
    /// The history that it was restored from.
    pub parent: Option<u64>,
    /// The names of its objects within its folder.
    pub names: Vec<String>,
    /// The time of its last write, in Unix milliseconds; 0 if the archive has no times.
    pub written_ms: u64,
    /// The newest epoch that has a mark.
    marked: Option<u64>,
}

impl History {
    /// The number by which it is chosen: its folder, or at the top its newest epoch.
    #[must_use]
    pub fn id(&self) -> u64 {
        if self.folder == 0 { self.epochs.last().copied().unwrap_or(0) } else { self.folder }
    }

    /// Its backups, the oldest first.
    #[must_use]
    pub fn backups(&self) -> Vec<Backup> {
        Backup::all(&self.names)
    }

    /// The time at which it branched from its parent.
    fn begun_ms(&self) -> u64 {
        self.epochs.first().copied().unwrap_or(self.folder)
    }
}

/// The objects of one epoch at the top.
#[derive(Default)]
struct Epoch {
    names: Vec<String>,
    times: BTreeSet<u64>,
    is_marked: bool,
}

fn epoch_of(name: &str) -> Option<u64> {
    let (_, rest) = name.split_once('/').filter(|(kind, _)| ["backups", "parts", "log", "epochs"].contains(kind))?;
    rest.split(['-', '/']).next()?.parse().ok()
}

/// The reason why no history was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// There is no such history, or none at all.
    Missing,
    /// The operator has to choose.
    Ambiguous,
}

/// The histories of an archive: those at the top and then the copies, each oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(pub Vec<History>);

impl Lineage {
    /// Sort objects into histories. Each has its name and the time of its last write, or 0 where only one datastore can write.
    pub fn of(objects: impl IntoIterator<Item = (String, u64)>) -> Lineage {
        let mut top = BTreeMap::<u64, Epoch>::new();
        let mut copies = BTreeMap::<u64, History>::new();
        for (name, written_ms) in objects {
            let inside = name.strip_prefix(HISTORIES).and_then(|rest| rest.split_once('/'));
            if let Some((folder, name)) =
                inside.and_then(|(id, name)| Some((id.parse().ok().filter(|id| *id > 0)?, name)))
            {
                let copy = copies.entry(folder).or_insert_with(|| History { folder, ..History::default() });
                copy.parent = name.strip_prefix("parent/").and_then(|parent| parent.parse().ok()).or(copy.parent);
                copy.epochs.extend(epoch_of(name));
                copy.written_ms = copy.written_ms.max(written_ms);
                copy.names.push(name.into());
            } else if let Some(epoch) = epoch_of(&name) {
                let epoch = top.entry(epoch).or_default();
                epoch.is_marked |= name.starts_with("epochs/");
                epoch.times.insert(written_ms);
                epoch.names.push(name);
            }
        }
        let mut lineage = Lineage::default();
        top.into_iter().for_each(|(number, epoch)| lineage.add(number, epoch));
        lineage.0.extend(copies.into_values());
        lineage
    }

    /// Add the next epoch at the top, to the history that it continues or to a new one.
    fn add(&mut self, number: u64, epoch: Epoch) {
        let first_ms = epoch.times.first().copied().unwrap_or(0);
        let is_continued = |history: &History| {
            let was_handed_over = (number.saturating_sub(RESOLUTION_MS)..=number.saturating_add(HANDOVER_MS))
                .contains(&history.written_ms);
            let has_one_owner = epoch.is_marked && history.marked.is_some();
            first_ms == 0 || (history.written_ms <= first_ms && (was_handed_over || has_one_owner))
        };
        let continued = self.0.iter().enumerate().filter(|(_, history)| is_continued(history));
        let at = continued.max_by_key(|(_, history)| history.written_ms).map(|(at, _)| at).unwrap_or_else(|| {
            // A restore took the newest epoch that it found.
            let parent = self.0.iter().map(History::id).max();
            self.0.push(History { parent, ..History::default() });
            self.0.len() - 1
        });
        let history = &mut self.0[at];
        history.epochs.insert(number);
        history.marked = epoch.is_marked.then_some(number).or(history.marked);
        history.written_ms = history.written_ms.max(epoch.times.last().copied().unwrap_or(0));
        history.names.extend(epoch.names);
    }

    fn top(&self) -> impl Iterator<Item = &History> {
        self.0.iter().filter(|history| history.folder == 0)
    }

    /// The history with this id or epoch. For 0, the one at the top, if there is only one.
    #[must_use]
    pub fn find(&self, id: u64) -> Option<&History> {
        if id == 0 {
            return self.top().next().filter(|_| self.top().count() == 1);
        }
        let copy = self.0.iter().find(|history| history.folder == id);
        copy.or_else(|| self.top().find(|history| history.epochs.contains(&id)))
    }

    /// The history of a datastore that writes to `folder` and is in `epoch`, which may have no objects yet.
    #[must_use]
    pub fn own(&self, folder: u64, epoch: u64) -> Option<&History> {
        if folder > 0 {
            return self.find(folder);
        }
        let marked = || {
            self.top()
                .filter(|history| history.marked.is_some_and(|mark| mark <= epoch))
                .max_by_key(|history| history.marked)
        };
        let only = || self.find(0).filter(|history| history.begun_ms() <= epoch);
        self.find(epoch).or_else(marked).or_else(only)
    }

    /// A history and its ancestors, nearest first, each with the time before which it is that history's past.
    #[must_use]
    pub fn ancestry<'a>(&'a self, history: &'a History) -> Vec<(&'a History, u64)> {
        let parent =
            |(child, until_ms): &(&'a History, u64)| Some((self.find(child.parent?)?, child.begun_ms().min(*until_ms)));
        // Marks come from the bucket, and may form a cycle.
        core::iter::successors(Some((history, u64::MAX)), parent).take(self.0.len()).collect()
    }

    /// The backup from which `history` is restored to `moment_ms` or to its latest state, and the history that has it.
    #[must_use]
    pub fn backup<'a>(&'a self, history: &'a History, moment_ms: Option<u64>) -> Option<(&'a History, Backup)> {
        let past = self
            .ancestry(history)
            .into_iter()
            .filter(|(_, until_ms)| moment_ms.is_none_or(|moment| moment < *until_ms));
        past.filter_map(|(one, _)| Some((one, Backup::before(&one.backups(), moment_ms)?))).next()
    }

    /// The history to restore or fork.
    ///
    /// # Errors
    /// If there is none, or if it is not certain which one the operator means.
    pub fn choose(&self, origin: Option<Origin>) -> Result<&History, Undecided> {
        let restorable = Vec::from_iter(self.0.iter().filter(|history| !history.backups().is_empty()));
        let Some(origin) = origin else {
            return match restorable[..] {
                [] => Err(Undecided::Missing),
                [only] => Ok(only),
                _ => Err(Undecided::Ambiguous),
            };
        };
        let is_unclear = origin.history == 0 && self.top().count() > 1;
        let named =
            self.find(origin.history).ok_or(if is_unclear { Undecided::Ambiguous } else { Undecided::Missing })?;
        let is_newer_copy = |other: &&History| {
            other.written_ms >= named.written_ms
                && self.ancestry(other)[1..].iter().any(|(past, _)| past.id() == named.id())
        };
        if !origin.chosen && restorable.iter().any(is_newer_copy) { Err(Undecided::Ambiguous) } else { Ok(named) }
    }
}

#[cfg(test)]
mod tests;

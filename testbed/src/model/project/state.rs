//! The reference model of a project: the services that must run, and the data that they must have.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::file::{File, Running, Services};
use super::observe::Seen;

/// The outcome that a deployment must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Success,
    Failure,
    /// It depends on data that the user has given up.
    Either,
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) running: Services,
    /// The code that each held service was rolled back from.
    pub(super) held: BTreeMap<String, u32>,
    /// The code that a file has given each service last.
    pub(super) filed: BTreeMap<String, u32>,
    /// The value of the stored variable.
    pub(super) tone: u32,
    /// The services and the stored variable of each revision.
    pub(super) revisions: BTreeMap<u64, (Services, u32)>,
    /// The generated secret.
    pub(super) key: Option<String>,
    /// The mark of each volume and database.
    pub(super) marks: BTreeMap<String, u32>,
    /// The data that `--delete-data` may have removed.
    pub(super) given_up: BTreeSet<String>,
    /// The first revision that no `--delete-data` has followed.
    pub(super) whole_since: u64,
}

fn data(services: &Services) -> BTreeSet<&String> {
    services.values().flat_map(|service| service.data.iter().flatten()).collect()
}

impl State {
    /// The outcome of a deployment of this file, with or without consent to empty data.
    pub(super) fn outcome(&self, file: &File, consents: bool) -> Outcome {
        let wanted = file.wanted();
        let moves = |(app, new): (&String, &Running)| {
            let pairs = self.running.get(app).into_iter().flat_map(|old| old.data.iter().zip(&new.data));
            Vec::from_iter(pairs.filter_map(|(old, new)| old.as_ref().and(new.clone())))
        };
        let is_unknown = |name: &String| !self.marks.contains_key(name);
        let after = self.after(file);
        if file.is_broken() || (!consents && after.running.iter().flat_map(moves).any(|name| is_unknown(&name))) {
            return Outcome::Failure;
        }
        let has_empty = data(&wanted).into_iter().any(|name| is_unknown(name) || self.given_up.contains(name));
        let has_left = self.running.iter().any(|(app, old)| {
            let is_left = |index: usize| wanted.get(app).is_none_or(|new| new.data[index] != old.data[index]);
            (0..old.data.len()).any(|index| old.data[index].is_some() && is_left(index))
        });
        if !consents && has_empty && has_left { Outcome::Either } else { Outcome::Success }
    }

    /// The state after a deployment of this file.
    pub(super) fn after(&self, file: &File) -> State {
        let mut after = State { running: file.wanted(), ..self.clone() };
        after.filed.extend(file.wanted().into_iter().map(|(app, service)| (app, service.code)));
        after.held.retain(|app, code| {
            self.running.contains_key(app) && after.running.get(app).is_some_and(|new| new.code == *code)
        });
        after.running.extend(after.held.keys().map(|app| (app.clone(), self.running[app].clone())));
        after
    }

    /// The state after a rollback to these services.
    pub(super) fn back_to(&self, running: Services) -> State {
        let mut held = self.filed.clone();
        held.retain(|app, code| running.get(app).is_some_and(|service| service.code != *code));
        State { running, held, ..self.clone() }
    }

    /// Give up the data that no service uses.
    pub(super) fn delete_data(&mut self) {
        let used = data(&self.running);
        self.given_up.extend(self.marks.keys().filter(|name| !used.contains(name)).cloned());
        self.whole_since = self.revisions.keys().max().map_or(0, |number| number + 1);
    }

    /// Check the rules, and learn the marks of new data. `revision` is the latest. Unless `is_finished`, dropped services may still run.
    pub(super) fn check(&mut self, seen: &BTreeMap<String, Seen>, revision: u64, is_finished: bool) -> Result<()> {
        let extra = Vec::from_iter(seen.keys().filter(|app| !self.running.contains_key(*app)));
        ensure!(extra.is_empty() || !is_finished, "{extra:?} run, and are in no revision that should");
        for (app, service) in &self.running {
            let found = seen.get(app).ok_or_else(|| anyhow::anyhow!("{app} does not run"))?;
            ensure!(found.code == service.code, "{app} runs the code {}, and not {}", found.code, service.code);
            let is_held = found.status.is_held;
            ensure!(is_held || !self.held.contains_key(app), "{app} is held, and `ps` does not say so");
            ensure!(is_held || found.status.revision == Some(revision), "{app} is not at r{revision}: {found:?}");
            ensure!(is_held || found.tone == self.tone, "{app} has the variable {}, and not {}", found.tone, self.tone);
            ensure!(
                *self.key.get_or_insert(found.key.clone()) == found.key,
                "the generated secret of {app} has changed"
            );
        }
        for (app, found) in seen.iter().filter(|(app, _)| self.running.contains_key(*app)) {
            for (name, mark) in self.running[app].data.iter().zip(found.marks) {
                ensure!(name.is_some() == mark.is_some(), "{app} should have the data {name:?}, and has {mark:?}");
                let Some((name, mark)) = name.as_ref().zip(mark) else { continue };
                let may_be_empty = self.given_up.remove(name) || !self.marks.contains_key(name);
                let known = self.marks.insert(name.clone(), mark);
                let is_empty = mark == found.fresh || seen.values().any(|other| other.fresh == mark);
                ensure!(
                    known == Some(mark) || (may_be_empty && is_empty),
                    "{app} has the mark {mark} in {name}, and not {known:?}"
                );
            }
        }
        self.revisions.entry(revision).or_insert_with(|| (self.running.clone(), self.tone));
        Ok(())
    }
}

//! The output of the checks.

use std::collections::{BTreeMap, BTreeSet};

use stdx::IntoTree as _;
use types::condition::{Condition, Severity, Subject};
use types::{Fault, HostId};

use crate::limits::{EVIDENCE_CHARS_MAX, HOLD_MS};

/// A condition that a check has found.
#[derive(Clone, Debug)]
pub struct Found {
    /// The condition.
    pub condition: Condition,
    /// The time for which it must last before its alert fires, in milliseconds.
    pub hold_ms: u64,
    /// Whether another condition explains it. It is shown, but the other one has the alert.
    pub is_effect: bool,
    /// Whether it is a normal state until it has lasted for its hold time, and is not shown before.
    pub is_tentative: bool,
}

impl Found {
    /// A condition whose next step is the first advice of its code.
    pub(crate) fn new(id: String, code: Fault, subject: Subject, severity: Severity, evidence: &str) -> Found {
        let next = code.entry().todo.first().copied().unwrap_or_default().to_owned();
        let condition =
            Condition { id, code, subject, severity, since_ms: 0, evidence: one_line(evidence), next, cause: None };
        Found { condition, hold_ms: HOLD_MS, is_effect: false, is_tentative: false }
    }

    pub(crate) fn next(mut self, next: String) -> Found {
        self.condition.next = next;
        // The advice names the datastore's first app, for which the admin of another one may have no permission.
        let subject = &self.condition.subject;
        if subject.kind == "datastore" && !subject.other_apps.is_empty() && self.condition.next.contains(" --app ") {
            self.condition.next += "; after --app, you can name any app that uses the datastore";
        }
        self
    }

    /// Set the start of a problem whose start is on record.
    pub(crate) fn since(mut self, unix_ms: u64) -> Found {
        self.condition.since_ms = unix_ms;
        self
    }

    pub(crate) fn hold(self, hold_ms: u64) -> Found {
        Found { hold_ms, ..self }
    }

    /// Make a state a problem only once it has lasted for this time.
    pub(crate) fn only_after(self, hold_ms: u64) -> Found {
        Found { hold_ms, is_tentative: true, ..self }
    }

    /// List it beneath the condition of a host that does not answer, if there is one.
    pub(crate) fn follows_loss_of(mut self, host: Option<&HostId>) -> Found {
        self.condition.cause = host.map(|host| format!("host/{host}/absent"));
        self
    }

    /// List it beneath the same condition as another one.
    pub(crate) fn beside(mut self, other: Option<&Found>) -> Found {
        self.condition.cause = other.and_then(|other| other.condition.cause.clone());
        self
    }

    pub(crate) fn effect_if(self, is_effect: bool) -> Found {
        Found { is_effect, ..self }
    }
}

/// The conditions of one observation.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The time of the observation, in Unix milliseconds.
    pub now_ms: u64,
    /// The conditions, each id once.
    pub found: Vec<Found>,
    /// The id prefixes of the checks that did not run.
    unchecked: Vec<String>,
    /// The ids of the problems that were not fixed, and are too old to report.
    expired: BTreeSet<String>,
    positions: BTreeMap<String, usize>,
}

impl Report {
    pub(crate) fn new(now_ms: u64) -> Report {
        Report { now_ms, ..Report::default() }
    }

    /// Add a condition. A second one with the same id adds its evidence to the first; the more urgent one sets the code.
    /// Together they are an effect only if both are.
    pub(crate) fn add(&mut self, mut found: Found) {
        if found.condition.since_ms == 0 || found.condition.since_ms > self.now_ms {
            found.condition.since_ms = self.now_ms;
        }
        let Some(first) = self.positions.get(&found.condition.id).map(|at| &mut self.found[*at]) else {
            self.positions.insert(found.condition.id.clone(), self.found.len());
            self.found.push(found);
            return;
        };
        let evidence = one_line(&format!("{}; {}", first.condition.evidence, found.condition.evidence));
        let cause = first.condition.cause.clone().filter(|_| found.condition.cause.is_some());
        if (!found.is_effect, found.condition.severity) > (!first.is_effect, first.condition.severity) {
            *first = found;
        }
        first.condition.evidence = evidence;
        first.condition.cause = cause;
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Found> {
        self.positions.get(id).map(|at| &self.found[*at])
    }

    pub(crate) fn has(&self, id: &str) -> bool {
        self.positions.contains_key(id)
    }

    /// Note that a problem is left out only because of its age. A final slash makes the id a prefix.
    pub(crate) fn expire(&mut self, id: String) {
        self.expired.insert(id);
    }

    pub(crate) fn has_expired(&self, id: &str) -> bool {
        self.expired.iter().any(|expired| covers(expired, id))
    }

    /// Note that the check of this id did not run. With a final slash, it stands for all ids with that prefix.
    pub(crate) fn skip(&mut self, prefix: impl Into<String>) {
        self.unchecked.push(prefix.into());
    }

    /// Whether the absence of this id from the report means that the problem is absent.
    pub(crate) fn has_checked(&self, id: &str) -> bool {
        !self.unchecked.iter().any(|prefix| covers(prefix, id))
    }

    /// The found conditions with the start times of the stored ones, then the stored ones that were not checked. Only the
    /// stored ones show that a tentative condition has lasted.
    pub(crate) fn merge(self, stored: Vec<Condition>) -> Vec<Condition> {
        let mut all: Vec<Condition> = self.found.iter().map(|found| found.condition.clone()).collect();
        let known = stored.iter().map(|stored| stored.id.clone()).into_set();
        for stored in stored {
            match self.positions.get(&stored.id) {
                Some(at) => all[*at].since_ms = stored.since_ms,
                None if !self.has_checked(&stored.id) => all.push(stored),
                None => {}
            }
        }
        let is_tentative = |id: &String| self.positions.get(id).is_some_and(|at| self.found[*at].is_tentative);
        all.retain(|condition| known.contains(&condition.id) || !is_tentative(&condition.id));
        all
    }
}

pub(crate) fn cluster_subject() -> Subject {
    unowned("cluster", "cluster")
}

/// A subject that belongs to no app.
pub(crate) fn unowned(kind: &str, name: &str) -> Subject {
    Subject {
        kind: kind.to_owned(),
        name: name.to_owned(),
        app: None,
        app_name: None,
        other_apps: Vec::new(),
        is_muted: false,
    }
}

/// Evidence can quote the output of jobs and remote servers.
fn one_line(text: &str) -> String {
    let words = Vec::from_iter(text.split_whitespace());
    os::text::printable(&words.join(" "), EVIDENCE_CHARS_MAX)
}

/// Whether a pattern is this id, or a prefix of it that ends with a slash.
fn covers(pattern: &str, id: &str) -> bool {
    if pattern.ends_with('/') { id.starts_with(pattern) } else { id == pattern }
}

//! The conditions that members find in their databases before those fail.

use types::Fault;
use types::condition::Severity::{self, Critical, Info, Warning};
use types::condition::Subject;
use types::datastore::{Activity, IntegerKey, Kind, LongSession, PoolState, View};

use super::remedies::Remedies;
use crate::core::observation::Objects;
use crate::core::report::{Found, Report};
use crate::limits::{FULL_PERCENT_CRITICAL, LONG_HOLD_MS, RELEASE_COMMAND_S_MAX, WRAPAROUND_PERCENT_CRITICAL};

/// The last parts of the ids of the conditions that come from [`Activity`].
const OF_ACTIVITY: [&str; 6] = ["connections", "pool", "blocked", "transaction", "wraparound", "memory"];

/// The time for which a dump or a migration may use up the connections without an alert.
const PILE_UP_S_MAX: u32 = 5 * 60;

/// A datastore that apps use.
struct Checked<'a> {
    view: &'a View,
    title: String,
    subject: Subject,
    remedies: Remedies<'a>,
    /// Whether one of its apps is being deployed, and so may be running its migrations.
    is_deploying: bool,
}

pub(super) fn check(objects: &Objects, view: &View, report: &mut Report) {
    let wanted = &view.wanted;
    let Some(own) = objects.apps.get(&wanted.app) else { return };
    let users = Vec::from_iter(own.users.iter().filter_map(|id| objects.apps.get(id)));
    if wanted.asleep || users.is_empty() {
        return;
    }
    let names = Vec::from_iter(users.iter().map(|user| user.name.as_str()));
    let checked = Checked {
        view,
        title: format!("datastore {} of {}", wanted.name, names.join(", ")),
        subject: objects.subject("datastore", wanted.name.to_string(), Some(&wanted.app)),
        remedies: Remedies::new(wanted, names[0]),
        is_deploying: users.iter().any(|user| user.is_deploying),
    };
    let findings = view.serving().map(|primary| &primary.report.findings);
    match findings.and_then(|findings| findings.activity.as_ref()) {
        Some(activity) => {
            checked.limits(activity, report);
            checked.sessions(activity, report);
            checked.pools(activity.memory_bytes, report);
        }
        None => OF_ACTIVITY.iter().for_each(|name| report.skip(checked.id(name))),
    }
    match findings.and_then(|findings| findings.keys.as_deref()) {
        Some([key, ..]) => report.add(checked.key(key)),
        Some([]) => {}
        None => report.skip(checked.id("key")),
    }
    if wanted.kind == Kind::Postgres {
        wanted.seats.keys().for_each(|slot| checked.checksums(*slot, report));
    }
}

fn duration(seconds: u32) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3_600),
    }
}

fn severity_at(percent: u8, critical_percent: u8) -> Severity {
    if percent >= critical_percent { Critical } else { Warning }
}

impl Checked<'_> {
    fn id(&self, name: &str) -> String {
        format!("datastore/{}/{name}", self.view.wanted.app)
    }

    fn found(&self, name: &str, code: Fault, severity: Severity, evidence: &str) -> Found {
        Found::new(self.id(name), code, self.subject.clone(), severity, evidence)
    }

    fn limits(&self, activity: &Activity, report: &mut Report) {
        let title = &self.title;
        if let Some(limit) = activity.connection_limit {
            let evidence = format!("nearly all of the {limit} connections of {title} are in use");
            let found = self.found("connections", Fault::DatastoreConnectionsLow, Warning, &evidence);
            let found = found.next(self.remedies.more_connections(limit, activity.memory_bytes));
            // Connections pile up behind a lock, which is reported within the longer hold time.
            let is_explained = activity
                .blocker
                .is_some_and(|blocker| self.severity_of_blocker(blocker) == Warning || blocker.seconds < PILE_UP_S_MAX);
            report.add(found.hold(LONG_HOLD_MS).effect_if(is_explained));
        }
        if let Some(wraparound) = &activity.wraparound {
            let percent = wraparound.percent;
            let mut evidence =
                format!("{title} has used at least {percent} % of its transaction IDs, and refuses writes at 100 %");
            if let Some(name) = &wraparound.database {
                evidence += &format!("; the oldest is in the database {name}");
            }
            if let Some(id) = wraparound.session {
                evidence += &format!("; the transaction of session {id} keeps VACUUM from freeing them");
            }
            let severity = severity_at(percent, WRAPAROUND_PERCENT_CRITICAL);
            let found = self.found("wraparound", Fault::DatastoreWraparound, severity, &evidence);
            report.add(found.next(self.remedies.vacuum(wraparound)));
        }
        if let Some(percent) = activity.memory_percent {
            let evidence =
                format!("{title} has used at least {percent} % of its memory for keys, and refuses writes at 100 %");
            let severity = severity_at(percent, FULL_PERCENT_CRITICAL);
            let found = self.found("memory", Fault::DatastoreMemoryLow, severity, &evidence);
            report.add(found.next(self.remedies.more_memory(activity.memory_bytes)));
        }
    }

    /// A migration can look like any other session, so those of a deployment get time too.
    fn severity_of(&self, session: LongSession) -> Severity {
        let may_be_migration = self.is_deploying && session.seconds < RELEASE_COMMAND_S_MAX;
        if session.is_overdue && !may_be_migration { Warning } else { Info }
    }

    /// A migration does not wait for its client while it blocks others.
    fn severity_of_blocker(&self, blocker: LongSession) -> Severity {
        if blocker.is_idle && blocker.is_overdue { Warning } else { self.severity_of(blocker) }
    }

    /// Every member has a pool, and clients use any of them.
    fn pools(&self, memory_bytes: u64, report: &mut Report) {
        let known = Vec::from_iter(self.view.members.values().filter_map(|member| member.report.findings.pool));
        let (url, next) = match known.iter().max() {
            None => return report.skip(self.id("pool")),
            Some(PoolState::Free) => return,
            Some(PoolState::ReadersWait) => ("read URL", self.remedies.more_readers(memory_bytes)),
            Some(PoolState::Full) => ("pool's URL", self.remedies.larger_pool(memory_bytes)),
        };
        let evidence = format!("clients of the {url} of {} wait over 5 s for a connection", self.title);
        let found = self.found("pool", Fault::DatastoreConnectionsLow, Warning, &evidence).next(next);
        let is_explained = report.has(&self.id("blocked")) || report.has(&self.id("connections"));
        report.add(found.hold(LONG_HOLD_MS).effect_if(is_explained));
    }

    fn sessions(&self, activity: &Activity, report: &mut Report) {
        let title = &self.title;
        let mut alerting = None;
        if let Some(blocker) = activity.blocker {
            let time = duration(blocker.seconds);
            let mut evidence = format!("a statement in {title} has waited for a lock for over {time}");
            if let Some(id) = blocker.id {
                let certainty = if blocker.is_guess { "probably " } else { "" };
                let state = if blocker.is_idle { "the idle " } else { "" };
                evidence += &format!(", {certainty}behind {state}session {id}");
            }
            if blocker.is_maintenance {
                evidence += ", during a dump, a migration or a vacuum";
            }
            let severity = self.severity_of_blocker(blocker);
            if severity == Warning {
                alerting = blocker.id;
            }
            let found = self.found("blocked", Fault::DatastoreBlocked, severity, &evidence);
            report.add(found.next(self.remedies.end_session(blocker)));
        }
        if let Some(session) = activity.old_transaction {
            let id = session.id.unwrap_or_default();
            let state = if session.is_idle { "has been idle in a transaction" } else { "has had a transaction open" };
            let evidence = format!("session {id} of {title} {state} for over {}", duration(session.seconds));
            let found = self.found("transaction", Fault::DatastoreOldTransaction, self.severity_of(session), &evidence);
            report.add(found.next(self.remedies.end_session(session)).effect_if(alerting == Some(id)));
        }
    }

    fn key(&self, key: &IntegerKey) -> Found {
        let name = match (key.columns.first(), &key.sequence) {
            (Some(column), _) => format!("the column {}", column.join(".")),
            (None, Some(sequence)) => format!("the sequence {}", sequence.join(".")),
            (None, None) => "a key".to_owned(),
        };
        let evidence = format!(
            "{name} in {} has used at least {} % of its values, and inserts fail at 100 %",
            self.title, key.percent
        );
        let severity = severity_at(key.percent, FULL_PERCENT_CRITICAL);
        self.found("key", Fault::DatastoreKeyLow, severity, &evidence).next(self.remedies.widen(key))
    }

    fn checksums(&self, slot: u8, report: &mut Report) {
        let name = format!("checksums/m{slot}");
        let Some(member) = self.view.members.get(&slot) else { return report.skip(self.id(&name)) };
        match member.report.findings.checksum_failed {
            Some(true) => {}
            Some(false) => return,
            None => return report.skip(self.id(&name)),
        }
        let host = &self.view.wanted.seats[&slot].host;
        let evidence = format!("m{slot} of {} has read a page with a wrong checksum on {host}", self.title);
        let is_primary = self.view.state.as_ref().is_some_and(|state| state.primary.seat == slot);
        let severity = if is_primary { Critical } else { Warning };
        let next = if is_primary { self.remedies.replace_primary() } else { self.remedies.replace_standby() };
        // A standby that has confirmed the damage has a condition of its own.
        let is_confirmed = member.report.damaged && !is_primary;
        report.add(
            self.found(&name, Fault::DatastoreChecksumFailed, severity, &evidence).next(next).effect_if(is_confirmed),
        );
    }
}

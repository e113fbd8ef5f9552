//! Finds the session that blocks others, and the one with an old transaction.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use host_types::datastore::LongSession;
use stdx::IntoTree as _;

/// The wait for a lock from which a statement counts as blocked, in seconds. Most web requests have timed out by then.
const BLOCKED_S: u32 = 20;

/// The time for which a transaction may wait for its client before it is reported, and before it is overdue.
const IDLE_S: u32 = 30;
const IDLE_OVERDUE_S: u32 = 5 * 60;

/// The age from which any transaction of an app is overdue. `VACUUM` removes no row that was deleted since it began.
const OPEN_OVERDUE_S: u32 = 3_600;

/// The same for a dump, a restore or a change of the schema, whose time grows with the data.
const MAINTENANCE_OVERDUE_S: u32 = 6 * 3_600;

/// The kind of a session's work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Work {
    /// An app's ordinary statements.
    #[default]
    App,
    /// A dump, or the load of one. It may wait for a slow network.
    Dump,
    /// The load of a dump into MariaDB, which keeps a table locked through many short transactions.
    Load,
    /// A statement or a transaction that changes the schema.
    SchemaChange,
    /// Autovacuum, a backup or replication. Apps cannot end it.
    Platform,
}

/// A session of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// Its process or connection ID.
    pub id: u64,
    /// The kind of its work.
    pub work: Work,
    /// The age of its transaction in seconds; 0 without one.
    pub open_s: u32,
    /// The seconds for which it has waited for its client.
    pub idle_s: u32,
    /// The seconds for which it has waited for a lock, if it does.
    pub waiting_s: Option<u32>,
    /// The sessions that hold that lock or are ahead in its queue.
    pub blocked_by: Vec<u64>,
    /// Whether the engine does not list the holders of that kind of lock.
    pub is_holder_unknown: bool,
    /// The age of the oldest transaction ID that it can see.
    pub xid_age: u64,
}

impl Session {
    /// A change of the schema that was left open is a forgotten transaction like any other.
    fn is_maintenance(&self) -> bool {
        match self.work {
            Work::App => false,
            Work::SchemaChange => self.idle_s < BLOCKED_S,
            Work::Dump | Work::Load | Work::Platform => true,
        }
    }
}

/// The greatest threshold that a time has reached.
fn step(seconds: u32) -> u32 {
    let steps = [MAINTENANCE_OVERDUE_S, OPEN_OVERDUE_S, IDLE_OVERDUE_S, IDLE_S];
    steps.into_iter().find(|step| seconds >= *step).unwrap_or(BLOCKED_S)
}

/// The session at the head of a waiter's queue. Of several, it is the oldest that is no maintenance.
fn root_of<'a>(waiter: &Session, sessions: &BTreeMap<u64, &'a Session>) -> Option<&'a Session> {
    let mut seen = BTreeSet::from([waiter.id]);
    let mut pending = waiter.blocked_by.clone();
    let mut roots = Vec::new();
    while let Some(id) = pending.pop() {
        let Some(session) = sessions.get(&id) else { continue };
        if !seen.insert(id) {
            continue;
        }
        if session.waiting_s.is_some() {
            pending.extend(&session.blocked_by);
        } else {
            roots.push(*session);
        }
    }
    roots.into_iter().max_by_key(|root| (!root.is_maintenance(), root.open_s))
}

/// The sessions that may hold a lock that another has waited for. Their transactions began before the wait did.
fn possible_holders(waiting_s: u32, sessions: &[Session]) -> impl Iterator<Item = &Session> {
    let running = sessions.iter().filter(|session| session.waiting_s.is_none() && session.work != Work::Platform);
    running.filter(move |session| session.open_s >= waiting_s.max(BLOCKED_S) || session.work == Work::Load)
}

/// The likeliest of those: one that was left open, or else maintenance, or else the oldest.
fn likely_holder(waiting_s: u32, sessions: &[Session]) -> Option<&Session> {
    let possible = possible_holders(waiting_s, sessions);
    possible.max_by_key(|session| (session.idle_s >= BLOCKED_S, session.is_maintenance(), session.open_s))
}

/// The most urgent cause of a long wait. The `last` one stays for as long as it blocks any statement, because lock
/// timeouts replace its waiters with new ones.
pub(super) fn blocker(last: Option<LongSession>, sessions: &[Session]) -> Option<LongSession> {
    let by_id = sessions.iter().map(|session| (session.id, session)).into_map();
    let mut found = Vec::new();
    for waiter in sessions.iter().filter(|session| session.work != Work::Platform) {
        let Some(mut seconds) = waiter.waiting_s else { continue };
        // A lock that was granted during the measurement has no holder.
        let is_granted = waiter.blocked_by.is_empty() && !waiter.is_holder_unknown;
        if is_granted || (seconds < BLOCKED_S && last.is_none()) {
            continue;
        }
        let root = if waiter.is_holder_unknown { likely_holder(seconds, sessions) } else { root_of(waiter, &by_id) };
        let id = root.filter(|root| root.work != Work::Platform).map(|root| root.id);
        let has_rivals = waiter.is_holder_unknown && possible_holders(seconds, sessions).count() > 1;
        if let Some(last) = last
            && id.is_some()
            && last.id == id
        {
            seconds = seconds.max(last.seconds);
        }
        if seconds < BLOCKED_S {
            continue;
        }
        let is_maintenance = waiter.is_maintenance() || root.is_some_and(Session::is_maintenance);
        found.push(LongSession {
            id,
            is_guess: waiter.is_holder_unknown && id.is_some(),
            has_rivals,
            seconds: step(seconds),
            is_idle: root.is_some_and(|root| root.idle_s >= BLOCKED_S),
            is_maintenance,
            is_overdue: !is_maintenance || seconds >= MAINTENANCE_OVERDUE_S,
        });
    }
    found.into_iter().max_by_key(|one| (one.is_overdue, one.id.is_some(), one.seconds, one.id))
}

/// The most urgent of the old transactions.
pub(super) fn old_transaction(sessions: &[Session]) -> Option<LongSession> {
    let judge = |session: &Session| {
        let is_maintenance = session.is_maintenance();
        let mut found = LongSession { id: Some(session.id), is_maintenance, ..LongSession::default() };
        let open_max_s = if is_maintenance { MAINTENANCE_OVERDUE_S } else { OPEN_OVERDUE_S };
        if session.open_s >= open_max_s {
            found.seconds = step(session.open_s);
            found.is_overdue = true;
        } else if !is_maintenance && session.idle_s >= IDLE_S {
            found.seconds = step(session.idle_s);
            found.is_idle = true;
            found.is_overdue = session.idle_s >= IDLE_OVERDUE_S;
        } else {
            return None;
        }
        Some((found, session.open_s))
    };
    let open = sessions.iter().filter(|session| session.work != Work::Platform && session.open_s > 0);
    let oldest = open.filter_map(judge).max_by_key(|(found, open_s)| (found.is_overdue, *open_s, found.id));
    oldest.map(|(found, _)| found)
}

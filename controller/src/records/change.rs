//! Changes as one transaction each, with their events.
//!
//! Every change takes its event numbers from one counter, so changes are totally ordered and an event stream can neither lose nor
//! invent one. A change that loses a conflict is rebuilt from the current state.

pub(crate) mod author;
mod difference;
pub(crate) mod entry;
mod line;
pub(crate) mod wording;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::controller::AuditEntry;
use api::objects::{AUDIT, EVENTS, SETTINGS, Setting};
use rpc_server::serve::Call;
use store_client::table::Table;
use store_client::{Repeat, StoreClient, Txn};
use types::access::Principal;
use types::app::Event;
use types::{ApiError, AppId, Code};

use self::entry::Remarks;
use self::line::Line;
use crate::limits::COMMIT_TRIES_MAX;
use crate::records::events::large;
use crate::records::jobs::view;
use types::harm::Harm;

/// A request as the audit log records it: without the query, which may hold secrets.
pub(crate) fn request(call: &Call) -> String {
    format!("{} {}", call.method(), call.path())
}

/// The row of [`SETTINGS`] that counts events and entries of the audit log: `EVENTS ENTRIES MARK MARK ...`, the marks naming the changes
/// that wrote it, the latest last.
const COUNTER: &str = "events";

/// The number of other changes that may come between a commit and its retry after a lost response.
const MARKS_MAX: usize = 8;

/// The state of the indexes. The first character of the latest mark shows it, so a change by a version without indexes resets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Indexes {
    Incomplete,
    /// A repair has begun, and every change since has written its entries.
    Repairing,
    Complete,
}

impl Indexes {
    fn sign(self) -> &'static str {
        match self {
            Indexes::Incomplete => "",
            Indexes::Repairing => "~",
            Indexes::Complete => "+",
        }
    }
}

/// The initiator of a change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum By<'a> {
    /// Whoever called.
    Call(&'a Call),
    /// A caller whose request may have ended.
    Caller(&'a Caller),
    /// The platform itself, as a consequence of the stored state.
    Platform,
}

/// The identity and the request of a caller. A change applies its permissions, also after the request has ended.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) principal: Principal,
    /// The request as the audit log records it.
    pub(crate) request: String,
}

impl Caller {
    pub(crate) fn of(call: &Call) -> Caller {
        Caller { principal: call.by().clone(), request: request(call) }
    }

    /// A copy whose accepted harms are these.
    pub(crate) fn with_harms(&self, harms: Vec<Harm>) -> Caller {
        let mut caller = self.clone();
        caller.principal.origin.harms = harms;
        caller
    }
}

impl<'a> By<'a> {
    /// The caller whose permissions apply.
    pub(crate) fn principal(self) -> Option<&'a Principal> {
        match self {
            By::Call(call) => Some(call.by()),
            By::Caller(caller) => Some(&caller.principal),
            By::Platform => None,
        }
    }

    /// The first app of a caller that is limited to some.
    fn tenant(self) -> Option<&'a AppId> {
        self.principal()?.grant.apps.first()
    }
}

impl<'a> From<&'a Call> for By<'a> {
    fn from(call: &'a Call) -> By<'a> {
        By::Call(call)
    }
}

impl<'a> From<&'a Caller> for By<'a> {
    fn from(caller: &'a Caller) -> By<'a> {
        By::Caller(caller)
    }
}

/// A change being built: its guards, writes and events.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    pub(crate) txn: Txn,
    events: Vec<Event>,
    entry: Option<AuditEntry>,
    remarks: Remarks,
    indexes: Option<Indexes>,
    /// The rows from [`Change::put_once`], by key.
    shared_rows: BTreeMap<String, Vec<u8>>,
}

impl Change {
    pub(crate) fn new() -> Change {
        Change::default()
    }

    /// One that changes nothing and is written down all the same.
    pub(crate) fn noting(remarks: Remarks) -> Change {
        Change { remarks: Remarks { is_needed: true, ..remarks }, ..Change::default() }
    }

    /// Give the audit entry these words in place of the endpoint's phrase. They may have [`wording::APP`].
    pub(crate) fn described(mut self, action: String) -> Change {
        self.remarks.action = Some(os::text::printable(&action, 400));
        self
    }

    /// Name each field that differs in the audit entry, with its old and new value unless that may be secret.
    pub(crate) fn compared<T: serde::Serialize>(self, old: &T, new: &T) -> Change {
        let [old, new] = [old, new].map(|value| serde_json::from_slice(json(value).as_bytes()).unwrap_or_default());
        difference::of(&old, &new).into_iter().fold(self, Change::detailed)
    }

    /// Add a detail to the words of the audit entry.
    pub(crate) fn detailed(mut self, detail: String) -> Change {
        self.remarks.details.push(detail);
        self
    }

    /// Record the caller as the author of a lasting thing, of a kind that [`super::traces`] lists.
    pub(crate) fn authored(mut self, kind: &'static str, object: String, app: Option<&AppId>) -> Change {
        self.remarks.authored.push((kind, object, app.cloned()));
        self
    }

    /// Record the author of a new password, who has seen it.
    pub(crate) fn with_password(self, app: &AppId, old: Option<&String>, new: Option<&String>) -> Change {
        match new {
            Some(digest) if new != old => self.authored("password", format!("{digest:.12}"), Some(app)),
            _ => self,
        }
    }

    /// File the audit entry under these apps, for an object whose events belong to none.
    pub(crate) fn filed_under(mut self, apps: impl IntoIterator<Item = AppId>) -> Change {
        self.remarks.apps.extend(apps);
        self
    }

    /// One that records a new state of the indexes.
    pub(crate) fn of_indexes(state: Indexes) -> Change {
        Change { indexes: Some(state), ..Change::default() }
    }

    /// Add to the transaction.
    pub(crate) fn with(mut self, add: impl FnOnce(Txn) -> Txn) -> Change {
        self.txn = add(self.txn);
        self
    }

    /// Write a row that several parts of the change may need. The store refuses a transaction that writes a key twice.
    pub(crate) fn put_once(mut self, key: String, value: Vec<u8>) -> Change {
        self.shared_rows.insert(key, value);
        self
    }

    /// Add an event with the object's state after the change. `data` must hold no secret.
    pub(crate) fn tell(mut self, app: Option<&AppId>, object_type: &str, object_id: &str, data: String) -> Change {
        self.events.push(Event {
            id: 0,
            app: app.cloned(),
            object_type: object_type.to_owned(),
            object_id: object_id.to_owned(),
            data,
            created_at: Some(now_text()),
            by: String::new(),
        });
        self
    }

    /// Record the initiator in the events and the audit log.
    fn signed(mut self, store: &StoreClient, by: By<'_>) -> Result<Change, ApiError> {
        let caller = match by {
            By::Call(call) => (call.by(), request(call)),
            By::Caller(caller) => (&caller.principal, caller.request.clone()),
            By::Platform => return Ok(self),
        };
        self.events.iter_mut().for_each(|event| event.by.clone_from(&caller.0.name));
        let (entry, txn) = entry::build(store, caller, (&self.events, self.remarks), self.txn)?;
        Ok(Change { txn, entry: Some(entry), remarks: Remarks::default(), ..self })
    }
}

/// The wall clock as it is shown.
pub(crate) fn now_text() -> String {
    os::clock::wall().to_string()
}

/// The key part of an event's number: in order as text.
pub(crate) fn event_key(number: u64) -> String {
    format!("{number:020}")
}

/// The number of the latest event of all.
pub(crate) fn last_event(store: &StoreClient) -> Result<u64, ApiError> {
    Ok(SETTINGS.get(store, &[COUNTER])?.map_or(0, |row| Counter::read(&row.value).events))
}

/// The state of the indexes.
pub(crate) fn indexes(store: &StoreClient) -> Result<Indexes, ApiError> {
    Ok(SETTINGS.get(store, &[COUNTER])?.map_or_else(Counter::default, |row| Counter::read(&row.value)).indexes())
}

/// The rows of a table that is keyed by [`event_key`], newest first, whose numbers are between `after` and `before`. The first page
/// has `count` rows, so a short list does not cost a read of all.
pub(crate) fn newest<T: serde::Serialize + serde::de::DeserializeOwned>(
    store: &StoreClient,
    table: &Table<T>,
    (after, before): (Option<u64>, Option<u64>),
    count: usize,
) -> impl Iterator<Item = Result<T, ApiError>> + use<T> {
    let numbers = [after.map_or(0, |number| number.saturating_add(1)), before.unwrap_or(u64::MAX)];
    let [from, until] = numbers.map(|number| table.key(&[&event_key(number)]));
    table.rows(store.scan_between(&from, until.as_bytes()).backwards().expecting(count)).map(|row| Ok(row?.value))
}

/// JSON for an event.
pub(crate) fn json<T: serde::Serialize>(value: &T) -> String {
    serde_json::to_string(value).expect("objects are plain JSON")
}

/// Writes changes. Those of this process wait for one another instead of losing against each other.
#[derive(Debug)]
pub(crate) struct Writer {
    store: StoreClient,
    line: Arc<Line>,
}

impl Writer {
    pub(crate) fn new(store: StoreClient) -> Writer {
        Writer { store, line: Arc::default() }
    }

    /// A writer through another client, which takes turns with this one.
    pub(crate) fn through(&self, store: StoreClient) -> Writer {
        Writer { store, line: Arc::clone(&self.line) }
    }

    /// Build a change and commit it; returns the other result of `build`, and the revision. `build` guards everything that it reads,
    /// and is called again when a guard fails.
    pub(crate) fn commit<'a, T>(
        &self,
        by: impl Into<By<'a>>,
        mut build: impl FnMut() -> Result<(Change, T), ApiError>,
    ) -> Result<(T, u64), ApiError> {
        let by = by.into();
        if self.store.is_in_outage() {
            // Without a quorum, changes fail here side by side instead of queueing for the lock.
            SETTINGS.get(&self.store, &[COUNTER])?;
        }
        let _turn = self.line.enter(by.tenant());
        for _ in 0..COMMIT_TRIES_MAX {
            let counter = SETTINGS.get(&self.store, &[COUNTER])?;
            let (mut change, given) = build()?;
            for (key, value) in std::mem::take(&mut change.shared_rows) {
                change.txn = change.txn.put(&key, value);
            }
            if change.txn.is_empty()
                && change.events.is_empty()
                && !change.remarks.is_needed
                && change.indexes.is_none()
            {
                return Ok((given, counter.map_or(0, |row| row.revision)));
            }
            let change = change.signed(&self.store, by)?;
            let mut last = counter.as_ref().map_or(Counter::default(), |row| Counter::read(&row.value));
            if last.entries.is_none() {
                // A version without an audit log has written here: those of others are still there.
                last.entries = newest(&self.store, &AUDIT, (None, None), 1).next().transpose()?.map(|entry| entry.id);
            }
            let mark = format!("{}{}", change.indexes.unwrap_or(last.indexes()).sign(), os::entropy::uuid());
            let large = large::owners(&change.events);
            let txn = finish(change, last, counter.map_or(0, |row| row.revision), &mark);
            let outcome = self.store.txn(txn, Repeat::Harmless)?;
            let ours = || {
                // The answer to a first try may have been lost on the way: then the second one finds our mark.
                let found = outcome.read.iter().flatten().filter_map(|record| SETTINGS.decode(record).ok());
                found.into_iter().any(|row| Counter::read(&row.value).marks.contains(&mark))
            };
            if outcome.succeeded || ours() {
                large.iter().for_each(|app| large::keep_within_share(&self.store, app.as_ref()));
                return Ok((given, outcome.revision));
            }
        }
        Err(ApiError::retryable(Code::Conflict, "concurrent changes to the same objects kept conflicting")
            .hint("try again"))
    }
}

/// The highest numbers given out so far, and the latest changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Counter {
    events: u64,
    /// None where it was written before there was an audit log.
    entries: Option<u64>,
    marks: Vec<String>,
}

impl Counter {
    fn read(setting: &Setting) -> Counter {
        let mut words = setting.value.split(' ').peekable();
        let events = words.next().and_then(|text| text.parse().ok()).unwrap_or(0);
        let entries = words.next_if(|text| text.parse::<u64>().is_ok()).and_then(|text| text.parse().ok());
        Counter { events, entries, marks: words.map(str::to_owned).collect() }
    }

    /// A store without any change has nothing to index.
    fn indexes(&self) -> Indexes {
        let Some(mark) = self.marks.last() else { return Indexes::Complete };
        let mut states = [Indexes::Complete, Indexes::Repairing].into_iter();
        states.find(|state| mark.starts_with(state.sign())).unwrap_or(Indexes::Incomplete)
    }

    fn write(mut self, mark: &str) -> Setting {
        self.marks.push(mark.to_owned());
        let old = self.marks.len().saturating_sub(MARKS_MAX);
        let marks = self.marks[old..].join(" ");
        Setting { value: format!("{} {} {marks}", self.events, self.entries.unwrap_or(0)) }
    }
}

fn finish(change: Change, mut last: Counter, revision: u64, mark: &str) -> Txn {
    let mut txn = change.txn.if_unchanged(&SETTINGS.key(&[COUNTER]), revision).or_read(&SETTINGS.key(&[COUNTER]));
    for event in change.events {
        last.events += 1;
        let id = last.events;
        txn = EVENTS.put_in(txn, &[&event_key(id)], &Event { id, ..event });
    }
    if let Some(entry) = change.entry {
        let id = last.entries.unwrap_or(0) + 1;
        last.entries = Some(id);
        txn = AUDIT.put_in(txn, &[&event_key(id)], &AuditEntry { id, ..entry });
    }
    SETTINGS.put_in(view::marked(txn), &[COUNTER], &last.write(mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_remembers_the_latest_changes_whoever_wrote_it() {
        let of_old = Counter::read(&Setting { value: "7 0b1e-mark".into() });
        assert_eq!((of_old.events, of_old.entries, of_old.marks.len()), (7, None, 1));
        let mut counter = Counter { events: 8, entries: Some(3), marks: Vec::new() };
        for number in 0..MARKS_MAX + 2 {
            counter = Counter::read(&counter.write(&format!("mark{number}")));
        }
        let marks: Vec<String> = (2..MARKS_MAX + 2).map(|number| format!("mark{number}")).collect();
        assert_eq!(counter, Counter { events: 8, entries: Some(3), marks });
    }
}

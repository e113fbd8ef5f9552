//! A copy that follows the log of its source: the shell around [`pg_appliance_core::move_in`].
//!
//! The changes of a round and the new position are one transaction of the new database. The slot is advanced only after that has
//! committed, which with a standby means on two disks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::move_in::Outcome;
use pg_appliance_core::move_in::{Copies, Goal, Round, Snapshot, literal};
use stdx::Instant;
use types::datastore::Lsn;

use super::psql::Psql;
use super::schema::{self, COPIES, Part, STATE, Schema};
use super::tables::{Catalog, Copier};
use super::{drop_slot, slot};
use crate::move_in::{Context, Result, TaskError, counted, differs, listed};

/// The rows of the log after which a round ends with the current transaction.
const ROUND_ROWS: usize = 20_000;

/// The statements that go to the server together, and the bytes at which fewer do.
const BATCH_STATEMENTS: usize = 100;
const BATCH_BYTES: usize = 64 << 10;

/// The time of the pause that is spent on comparing the tables that have changed since all were compared.
const COMPARISON_MAX: Duration = Duration::from_secs(2);

/// The least interval between two comparisons of the schemas. A schema that takes long to dump is compared less often.
const SCHEMA_INTERVAL: Duration = Duration::from_secs(30);

/// The times that a copy may start over without ever being complete.
const RESTARTS_MAX: u32 = 5;

const POLL: Duration = Duration::from_millis(20);

pub(in crate::move_in) struct Follower {
    copier: Copier,
    /// A second session on the source, because the first may be under a snapshot.
    log: Psql,
    schema: Schema,
    schema_due: Instant,
    loaded: usize,
    position: Lsn,
    copies: Copies,
    /// The time that each table took in the last comparison of all.
    compared: Option<BTreeMap<String, Duration>>,
    /// The tables that have changed since then.
    changed: BTreeSet<String>,
}

/// The result of a round.
struct Read {
    has_reached_end: bool,
    unseen: BTreeSet<String>,
}

/// The part of the schema that was loaded and the position, or the reason why the copy cannot be continued.
fn resume(
    context: &Context,
    copier: &mut Copier,
    schema: &Schema,
) -> Result<std::result::Result<(usize, Lsn), &'static str>> {
    if !schema::has_records(&mut copier.target)? {
        return Ok(Err(""));
    }
    let state = copier.target.rows(&format!("select part, digest, position from {STATE}"))?.concat();
    let [part, digest, position] = state.as_slice() else { return Ok(Err("")) };
    let (Ok(part), Ok(position)) = (part.parse(), position.parse::<Lsn>()) else { return Ok(Err("")) };
    if *digest != schema.digest {
        return Ok(Err("the source's schema has changed"));
    }
    let is_usable = copier.source.value(&format!(
        "select confirmed_flush_lsn <= '{position}' and restart_lsn is not null and to_jsonb(s) ->> 'wal_status' is distinct from 'lost' \
         from pg_replication_slots s where slot_name = {}",
        slot(context)
    ))?;
    Ok(if is_usable == "t" { Ok((part, position)) } else { Err("the source has not kept the log that the copy needs") })
}

/// Empty the new database, create its tables, and create the slot. Returns the slot's position.
fn start_over(context: &Context, copier: &mut Copier, schema: &Schema) -> Result<Lsn> {
    context.report.working("emptying the new database");
    drop_slot(context, &mut copier.source)?;
    // The records are created with the tables. Without them the database is new, or is the app's.
    if schema::has_records(&mut copier.target)? {
        schema::empty(&mut copier.target)?;
    }
    schema.try_out(context)?;
    schema::carry_settings(context)?;
    schema.load(context, Part::Tables)?;
    context.report.working("waiting for the source's open transactions to end");
    let create = format!("select lsn from pg_create_logical_replication_slot({}, 'test_decoding')", slot(context));
    let position: Lsn = copier.source.parsed(&create, |text| text.parse().ok())?;
    // A commit from before the slot that still waits for its standby would be neither in the log nor in a snapshot.
    let newest: u64 = copier.source.parsed("select txid_current()", |text| text.parse().ok())?;
    while copier.source.value(&format!("select txid_snapshot_xmin(txid_current_snapshot()) > {newest}"))? != "t" {
        os::clock::pause(10 * POLL);
    }
    copier.target.run(&format!("update {STATE} set position = '{position}';"))?;
    Ok(position)
}

impl Follower {
    /// Continue the copy in the new database, or start over. `restarts` counts the latter, which `is_stuck` enforces.
    pub(in crate::move_in) fn open(context: &Context, is_stuck: bool, restarts: &mut u32) -> Result<Follower> {
        let mut copier = Copier::open(context)?;
        let schema = Schema::read(context, &mut copier.target)?;
        copier.catalog = Catalog::read(&mut copier.source)?;
        let mut state = resume(context, &mut copier, &schema)?;
        // The log has a change that does not fit, such as one to a column that was added and dropped again.
        if is_stuck && state.is_ok_and(|(loaded, _)| loaded >= Part::Indexes as usize) {
            state = Err("a change of the source could not be applied");
        }
        let (loaded, position) = match state {
            Ok(state) => state,
            Err(why) => {
                if !why.is_empty() {
                    *restarts += 1;
                    if *restarts > RESTARTS_MAX {
                        return Err(TaskError::Refused(format!(
                            "{why}, and that has made the copy start over {RESTARTS_MAX} times"
                        )));
                    }
                    context.report.note(format!("{why}, so the copy started over at {}", os::clock::wall()));
                }
                (Part::Tables as usize, start_over(context, &mut copier, &schema)?)
            }
        };
        copier.find_extensions()?;
        copier.set_row_security("disable")?;
        let mut copies = Copies::new();
        for (name, snapshot) in copier.target.pairs(&format!("select name, snapshot from {COPIES}"))? {
            copies.extend(Snapshot::parse(&snapshot).map(|snapshot| (name, snapshot)));
        }
        let mut follower = Follower {
            copier,
            log: Psql::source(context)?,
            schema,
            schema_due: os::clock::now().after(SCHEMA_INTERVAL),
            loaded,
            position,
            copies,
            compared: None,
            changed: BTreeSet::new(),
        };
        // The position that was read may not have reached the standby yet.
        follower.copier.target.send("begin;")?;
        follower.commit(context, position)?;
        Ok(follower)
    }

    /// Complete the copy, and catch up with the source. Returns false if the schema has changed.
    pub(in crate::move_in) fn keep_up(&mut self, context: &Context) -> Result<bool> {
        if self.loaded < Part::Indexes as usize {
            self.copy_tables(context)?;
            self.schema.load(context, Part::Indexes)?;
            self.loaded = Part::Indexes as usize;
            self.copier.set_row_security("disable")?;
            self.copier.analyze(context)?;
            context.report.advance();
        }
        if self.loaded < Part::ForeignKeys as usize {
            self.level(context)?;
            self.copier.end_snapshot()?;
            self.schema.load(context, Part::ForeignKeys)?;
            self.loaded = Part::ForeignKeys as usize;
            context.report.working("catching up");
        }
        self.catch_up(context)?;
        let start = os::clock::now();
        if start < self.schema_due && context.report.outcome() == Outcome::Done {
            return Ok(true);
        }
        let is_current = self.schema.is_current(context)?;
        self.schema_due = os::clock::now().after(SCHEMA_INTERVAL.max(50 * os::clock::now().since(start)));
        Ok(is_current)
    }

    /// Copy each table under a snapshot of its own, so that the source never has an old one for longer than a table takes.
    fn copy_tables(&mut self, context: &Context) -> Result<()> {
        let names = Vec::from_iter(self.copier.catalog.tables.keys().cloned());
        for (index, name) in names.iter().enumerate() {
            if !self.copies.contains_key(name) {
                // TRUNCATE and the rewriting of a table ignore snapshots.
                let snapshot =
                    self.copier.begin_snapshot_after(&format!("lock table only {name} in access share mode;"))?;
                self.copy_table(context, name, &format!("table {} of {}", index + 1, names.len()), &snapshot)?;
                self.copier.end_snapshot()?;
                context.report.advance();
            }
        }
        Ok(())
    }

    fn copy_table(&mut self, context: &Context, name: &str, place: &str, snapshot: &Snapshot) -> Result<()> {
        let record = format!(
            "insert into {COPIES} values ({}, '{snapshot}') on conflict (name) do update set snapshot = excluded.snapshot;",
            literal(name)
        );
        self.copier.copy_table(context, name, place, &record)?;
        self.copies.insert(name.to_owned(), snapshot.clone());
        self.changed.insert(name.to_owned());
        Ok(())
    }

    fn catch_up(&mut self, context: &Context) -> Result<()> {
        loop {
            let end = self.log.parsed("select pg_current_wal_flush_lsn()", |text| text.parse().ok())?;
            let snapshot = self.log.parsed("select txid_current_snapshot()", Snapshot::parse)?;
            if self.round(context, &snapshot, end, Goal::Advance)?.has_reached_end {
                return Ok(());
            }
            let behind = types::units::format_size(self.position.behind(end));
            context.report.change(|report| report.activity = format!("catching up: {behind} of log to go"));
        }
    }

    /// Wait until all commits so far can be read from the log, also asynchronous ones. Returns the end of the log.
    fn flush(&mut self) -> Result<Lsn> {
        let written: Lsn = self.log.parsed("select pg_current_wal_insert_lsn()", |text| text.parse().ok())?;
        let mut has_committed = false;
        loop {
            let end = self.log.parsed("select pg_current_wal_flush_lsn()", |text| text.parse().ok())?;
            if end >= written {
                return Ok(end);
            }
            // The server flushes the last page of its log only for a commit. This one changes nothing.
            if !std::mem::replace(&mut has_committed, true) {
                self.log.run("select txid_current();")?;
            }
            os::clock::pause(POLL);
        }
    }

    /// Bring everything to one new snapshot, under which the source's first session stays.
    fn level(&mut self, context: &Context) -> Result<Snapshot> {
        context.report.working("catching up");
        self.catch_up(context)?;
        let snapshot = self.copier.begin_snapshot()?;
        let end = self.flush()?;
        self.round(context, &snapshot, end, Goal::Level)?;
        let details = self.copier.catalog.details.iter();
        let missing = details.filter(|(name, table)| !table.is_logged || !self.copies.contains_key(*name));
        for name in Vec::from_iter(missing.map(|(name, _)| name.clone())) {
            self.copy_table(context, &name, "the log does not identify its rows", &snapshot)?;
        }
        self.copier.copy_large_objects()?;
        Ok(snapshot)
    }

    /// Read the log up to `end`, and apply it.
    fn round(&mut self, context: &Context, snapshot: &Snapshot, end: Lsn, goal: Goal) -> Result<Read> {
        let limit = if goal == Goal::Advance { ROUND_ROWS } else { i32::MAX as usize };
        // Any client can put a message with any bytes into the log.
        self.log.ask(&format!(
            "select lsn, xid, case when data not like 'message:%' then data end \
             from pg_logical_slot_peek_changes({}, '{end}', {limit}, 'skip-empty-xacts', '1')",
            slot(context)
        ))?;
        let Copier { target, catalog, .. } = &mut self.copier;
        let mut round = Round::new(&catalog.tables, self.copies.clone(), self.position, snapshot, goal);
        let (mut rows, mut batch, mut batched) = (0, String::new(), 0);
        target.send("\\o /dev/null\nbegin;")?;
        while let Some(row) = self.log.row()? {
            rows += 1;
            let unknown = || TaskError::Refused("the source's log has a row of an unknown form".to_owned());
            let [lsn, xid, text] = row.as_slice() else { return Err(unknown()) };
            let (Ok(lsn), Ok(xid)) = (lsn.parse(), xid.parse()) else { return Err(unknown()) };
            if text.is_empty() {
                continue;
            }
            for (table, change) in round.read(lsn, xid, text).map_err(|_| unknown())? {
                // psql sends statements that end in `\;` together with the next.
                batch += table.statement(&change).trim_end_matches(';');
                batch += "\\;\n";
                batched += 1;
            }
            if batched >= BATCH_STATEMENTS || batch.len() >= BATCH_BYTES {
                target.send(&format!("{};", std::mem::take(&mut batch)))?;
                batched = 0;
            }
        }
        let has_reached_end = rows < limit;
        let outcome = round.end(has_reached_end.then_some(end));
        for name in self.copies.keys().filter(|name| !outcome.copies.contains_key(*name)) {
            batch += &format!("; delete from {COPIES} where name = {}", literal(name));
        }
        if goal == Goal::Level {
            batch += &format!("; update {COPIES} set snapshot = '{snapshot}'");
        }
        target.run(&format!("{batch};"))?;
        if outcome.position == self.position && goal == Goal::Advance {
            self.copier.target.run("commit;")?;
        } else {
            self.commit(context, outcome.position)?;
        }
        self.copies = outcome.copies;
        self.changed.extend(outcome.changed);
        context.report.advance();
        Ok(Read { has_reached_end, unseen: outcome.unseen })
    }

    /// Commit the open transaction with a position, and then let the source free the log before it.
    fn commit(&mut self, context: &Context, position: Lsn) -> Result<()> {
        self.copier.target.run(&format!("update {STATE} set position = '{position}'; commit;"))?;
        self.position = position;
        self.log.run(&format!("select pg_replication_slot_advance({}, '{position}');", slot(context)))
    }

    /// Compare all tables while the app runs. One that differs is copied again.
    pub(in crate::move_in) fn prepare(&mut self, context: &Context) -> Result<()> {
        let snapshot = self.level(context)?;
        let mut compared = BTreeMap::new();
        for name in Vec::from_iter(self.copier.catalog.tables.keys().cloned()) {
            let start = os::clock::now();
            let is_equal = self.copier.is_equal(context, &name)?;
            compared.insert(name.clone(), os::clock::now().since(start));
            if !is_equal {
                context.report.note(format!("{} differed from the source, and was copied again", listed([&name])));
                self.copy_table(context, &name, "it differs", &snapshot)?;
                if !self.copier.is_equal(context, &name)? {
                    return Err(TaskError::Refused(format!("the copy of {} differs from the source", listed([&name]))));
                }
            }
        }
        let files = Catalog::read(&mut self.copier.source)?.details;
        self.copier.catalog.details.extend(files.into_iter().filter(|(name, _)| compared.contains_key(name)));
        self.copier.end_snapshot()?;
        (self.compared, self.changed) = (Some(compared), BTreeSet::new());
        self.copier.refresh_views(context)?;
        schema::carry_settings(context)?;
        // Until a round is short, so that little is left for the pause.
        context.report.working("catching up");
        self.catch_up(context)?;
        self.catch_up(context)
    }

    /// Copy the last changes and the sequences, while the app is stopped.
    pub(in crate::move_in) fn finish(&mut self, context: &Context) -> Result<()> {
        let Some(compared) = self.compared.take() else {
            return Err(TaskError::Refused("the tables have not been compared".to_owned()));
        };
        if !self.schema.is_current(context)? {
            return Err(TaskError::Refused("the source's schema has changed, so the copy starts over".to_owned()));
        }
        let snapshot = self.level(context)?;
        let skipped = self.compare_changed(context, &compared)?;
        self.copier.end_snapshot()?;
        self.copier.copy_sequences()?;
        let end = self.flush()?;
        let late = self.round(context, &snapshot, end, Goal::Advance)?.unseen;
        if !late.is_empty() {
            return Err(TaskError::Refused(format!(
                "another client wrote to {} while the app was stopped; stop it first, such as the app on its old platform",
                listed(&late)
            )));
        }
        let mut note = format!("compared {}: all are equal", counted(compared.len(), "table"));
        if !skipped.is_empty() {
            note +=
                &format!("; to keep the pause short, {} only before the last changes were applied", listed(&skipped));
        }
        context.report.note(note);
        self.copier.note_other_clients(context)?;
        self.copier.set_row_security("enable")
    }

    /// Compare the tables that have changed since all were compared, the quickest first. Returns those that would take too long.
    fn compare_changed(&mut self, context: &Context, compared: &BTreeMap<String, Duration>) -> Result<Vec<String>> {
        let now = Catalog::read(&mut self.copier.source)?.details;
        let (mut left, mut skipped) = (COMPARISON_MAX, Vec::new());
        let mut tables = Vec::from_iter(compared.iter().map(|(name, took)| (*took, name)));
        tables.sort();
        for (took, name) in tables {
            // The log does not show that a table was rewritten, or replaced by one of the same name.
            let is_replaced = now.get(name).map(|table| table.file) != Some(self.copier.catalog.details[name].file);
            if !is_replaced && !self.changed.contains(name) {
                continue;
            }
            if !is_replaced && took > left {
                skipped.push(name.clone());
                continue;
            }
            left = left.saturating_sub(took);
            if !self.copier.is_equal(context, name)? {
                return Err(differs(&listed([name])));
            }
        }
        Ok(skipped)
    }
}

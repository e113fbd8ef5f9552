//! Following another server's log: a simulation of commits that become visible out of order, and the log's format.

use std::collections::{BTreeMap, BTreeSet};

use host_types::datastore::Lsn;
use pg_appliance_core::move_in::{Change, Column, Copies, Goal, Round, Snapshot, Table, Value};
use stdx::Rng;

/// The last has no key.
const TABLES: [&str; 3] = ["a", "b", "log"];

/// Ids wrap around in the course of a run.
const FIRST_XID: u64 = (1 << 32) - 40;

type Rows = BTreeMap<u64, u64>;

fn quoted(table: &str) -> String {
    format!("\"public\".\"{table}\"")
}

fn catalog() -> BTreeMap<String, Table> {
    BTreeMap::from(TABLES.map(|name| {
        let id = Column { name: "\"id\"".into(), is_key: name != "log", ..Column::default() };
        let columns = vec![id, Column { name: "\"n\"".into(), ..Column::default() }];
        (quoted(name), Table { name: quoted(name), columns, is_referenced: false })
    }))
}

struct Commit {
    xid: u64,
    table: &'static str,
    id: u64,
    before: Option<u64>,
    after: Option<u64>,
    is_visible: bool,
}

impl Commit {
    fn text(&self) -> String {
        let Commit { table, id, .. } = self;
        match (self.before, self.after) {
            (None, Some(n)) => format!("table public.{table}: INSERT: id[bigint]:{id} n[bigint]:{n}"),
            (Some(_), Some(n)) => format!("table public.{table}: UPDATE: id[bigint]:{id} n[bigint]:{n}"),
            _ if *table == "log" => "table public.log: DELETE: (no-tuple-data)".to_owned(),
            _ => format!("table public.{table}: DELETE: id[bigint]:{id}"),
        }
    }
}

/// A mistake of the shell, which the simulation must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// A round takes everything in the log for visible.
    TrustsTheLog,
    /// A copy's snapshot lacks the list of running transactions.
    ForgetsRunning,
}

struct World {
    rng: Rng,
    bug: Bug,
    /// The commit with index `i` ends at position `i + 1`.
    log: Vec<Commit>,
    /// The transactions that have an id, and have not committed.
    open: Vec<u64>,
    next_xid: u64,
    target: BTreeMap<String, Rows>,
    copies: Copies,
    position: Lsn,
}

impl World {
    fn rows(&self, table: &str) -> Rows {
        let mut rows = Rows::new();
        for commit in self.log.iter().filter(|commit| commit.is_visible && commit.table == table) {
            match commit.after {
                Some(n) => rows.insert(commit.id, n),
                None => rows.remove(&commit.id),
            };
        }
        rows
    }

    fn snapshot(&self) -> Snapshot {
        let waiting = self.log.iter().filter(|commit| !commit.is_visible).map(|commit| commit.xid);
        let running = Vec::from_iter(BTreeSet::from_iter(waiting.chain(self.open.clone())).iter().map(u64::to_string));
        Snapshot::parse(&format!("{FIRST_XID}:{}:{}", self.next_xid, running.join(","))).unwrap()
    }

    fn all_seeing(&self) -> Snapshot {
        Snapshot::parse(&format!("{0}:{0}:", self.next_xid)).unwrap()
    }

    fn commit(&mut self) {
        let (table, id) = (TABLES[self.rng.index(3)], self.rng.index(6) as u64);
        // A row stays locked until its commit is visible.
        let is_locked = self.log.iter().any(|commit| !commit.is_visible && (commit.table, commit.id) == (table, id));
        if self.open.is_empty() || is_locked {
            return;
        }
        let xid = self.open.remove(self.rng.index(self.open.len()));
        let before = self.rows(table).get(&id).copied();
        let after = if before.is_some() && self.rng.index(3) == 0 { None } else { Some(xid) };
        self.log.push(Commit { xid, table, id, before, after, is_visible: false });
    }

    fn copy(&mut self, table: &str) {
        self.target.insert(quoted(table), self.rows(table));
        let snapshot = if self.bug == Bug::ForgetsRunning { self.all_seeing() } else { self.snapshot() };
        self.copies.insert(quoted(table), snapshot);
    }

    fn round(&mut self, snapshot: &Snapshot, goal: Goal, limit: usize) -> Result<(), String> {
        let tables = catalog();
        let mut round = Round::new(&tables, self.copies.clone(), self.position, snapshot, goal);
        let unread = Vec::from_iter(self.log.iter().zip(1..).filter(|(_, end)| Lsn(*end) > self.position));
        for (commit, end) in unread.iter().take(limit) {
            let xid = u32::try_from(commit.xid % (1 << 32)).unwrap();
            for text in ["BEGIN".to_owned(), commit.text(), "COMMIT".to_owned()] {
                for (table, change) in round.read(Lsn(*end), xid, &text).unwrap() {
                    apply(self.target.get_mut(&table.name).unwrap(), &change)?;
                }
            }
        }
        let outcome = round.end((unread.len() <= limit).then_some(Lsn(self.log.len() as u64)));
        (self.position, self.copies) = (outcome.position, outcome.copies);
        Ok(())
    }

    /// Compare all tables under a snapshot, while more commits arrive.
    fn compare(&mut self) -> Result<(), String> {
        let (snapshot, expected) = (self.snapshot(), TABLES.map(|table| self.rows(table)));
        (0..3).for_each(|_| self.write());
        self.round(&snapshot, Goal::Level, usize::MAX)?;
        for (table, rows) in TABLES.into_iter().zip(expected) {
            if self.copies.contains_key(&quoted(table)) && self.target[&quoted(table)] != rows {
                return Err(format!("{table} differs"));
            }
        }
        Ok(())
    }

    fn write(&mut self) {
        match self.rng.index(3) {
            0 => {
                self.open.push(self.next_xid);
                self.next_xid += 1;
            }
            1 => self.commit(),
            _ => {
                let waiting = Vec::from_iter((0..self.log.len()).filter(|index| !self.log[*index].is_visible));
                if !waiting.is_empty() {
                    self.log[waiting[self.rng.index(waiting.len())]].is_visible = true;
                }
            }
        }
    }
}

/// As the statements do, this fails for a row that is there already, or is missing.
fn apply(rows: &mut Rows, change: &Change) -> Result<(), String> {
    let number = |field: &(String, Value)| match &field.1 {
        Value::Text(text) => text.parse::<u64>().unwrap(),
        other => panic!("{other:?}"),
    };
    let is_expected = match change {
        Change::Insert(new) => rows.insert(number(&new[0]), number(&new[1])).is_none(),
        Change::Update { new, .. } => rows.insert(number(&new[0]), number(&new[1])).is_some(),
        Change::Delete(old) => rows.remove(&number(&old[0])).is_some(),
        Change::Truncate => unreachable!(),
    };
    if is_expected { Ok(()) } else { Err(format!("{change:?} does not fit")) }
}

fn run(seed: u64, bug: Bug) -> Result<(), String> {
    let mut world = World {
        rng: Rng::new(seed),
        bug,
        log: Vec::new(),
        open: Vec::new(),
        next_xid: FIRST_XID,
        target: BTreeMap::new(),
        copies: Copies::new(),
        position: Lsn::ZERO,
    };
    for _ in 0..400 {
        match world.rng.index(20) {
            0 => {
                let table = TABLES[world.rng.index(3)];
                world.copy(table);
            }
            1 | 2 => {
                let snapshot = if bug == Bug::TrustsTheLog { world.all_seeing() } else { world.snapshot() };
                let limit = 1 + world.rng.index(8);
                world.round(&snapshot, Goal::Advance, limit)?;
            }
            3 => world.compare()?,
            _ => world.write(),
        }
    }
    world.compare()
}

#[test]
fn sim_copy_equals_the_source_at_every_level() {
    for seed in 0..300 {
        assert_eq!(run(seed, Bug::None), Ok(()), "seed {seed}");
    }
    for bug in [Bug::TrustsTheLog, Bug::ForgetsRunning] {
        assert!((0..300).any(|seed| run(seed, bug).is_err()), "{bug:?} was not found");
    }
}

/// The statements for one row of the log, or `None` if its table must be copied again.
fn statements(text: &str) -> Result<Option<Vec<String>>, ()> {
    let column = |name: &str| Column { name: format!("\"{name}\""), ..Column::default() };
    let columns = vec![
        Column { is_key: true, is_identity: true, ..column("id") },
        column("a: \"\"b\"\""),
        Column { is_generated: true, ..column("twice") },
    ];
    let name = "\"My, s\".\"user\"".to_owned();
    let tables = BTreeMap::from([(name.clone(), Table { name: name.clone(), columns, is_referenced: true })]);
    let (copy, now) = (Snapshot::parse("5:5:").unwrap(), Snapshot::parse("9:9:").unwrap());
    let mut round = Round::new(&tables, Copies::from([(name, copy)]), Lsn::ZERO, &now, Goal::Advance);
    round.read(Lsn(1), 7, "BEGIN").unwrap();
    let changes = round.read(Lsn(1), 7, text).map_err(drop)?;
    let statements = changes.iter().map(|(table, change)| table.statement(change)).collect();
    Ok((!round.end(None).copies.is_empty()).then_some(statements))
}

const INSERT: &str =
    r#"table "My, s"."user": INSERT: id[integer]:-1 "a: ""b"""["x]:y".t[]]:'it''s \ new-tuple: ' twice[bit]:B'01'"#;

#[test]
fn changes_become_statements_that_leave_out_what_the_server_sets() {
    let of = |rest: &str| statements(&format!(r#"table "My, s"."user": {rest}"#)).unwrap().map(|all| all.concat());
    assert_eq!(
        statements(INSERT).unwrap().unwrap(),
        [
            r#"insert into "My, s"."user" ("id", "a: ""b""") overriding system value values ('-1', 'it''s \ new-tuple: ');"#
        ]
    );
    let update = of(r#"UPDATE: id[integer]:1 "a: ""b"""[text]:null twice[integer]:2"#).unwrap();
    assert!(update.contains(r#"set "a: ""b""" = null where "id" = '1' returning"#), "{update}");
    assert_eq!(of(r#"UPDATE: id[integer]:1 "a: ""b"""[text]:unchanged-toast-datum"#).unwrap(), "");
    assert_eq!(of("TRUNCATE: restart_seqs").unwrap(), r#"delete from only "My, s"."user";"#);
    for needs_copy in ["DELETE: (no-tuple-data)", "UPDATE: old-key: id[integer]:1 new-tuple: id[integer]:2"] {
        assert_eq!(of(needs_copy), None, "{needs_copy}");
    }
    assert_eq!(statements("table public.other: DELETE: id[integer]:1"), Ok(Some(Vec::new())));
    assert_eq!(statements(r#"table "My, s"."user": INSERT: id[integer]:'1"#), Err(()));
}

/// Whether a statement has one semicolon outside quotes, at its end, and no backslash there, which would be a command of psql.
fn is_one_statement(statement: &str) -> bool {
    let (mut quote, mut outside) = (None, String::new());
    for character in statement.chars() {
        match quote {
            Some(open) if open == character => quote = None,
            Some(_) => {}
            None if character == '\'' || character == '"' => quote = Some(character),
            None => outside.push(character),
        }
    }
    quote.is_none() && !outside.contains('\\') && outside.find(';') == Some(outside.len() - 1)
}

#[test]
fn fuzz_rows_of_the_log_never_leave_their_quotes() {
    assert!(!is_one_statement("insert into t values ('a'); drop table t; --');"));
    let (mut rng, mut accepted) = (Rng::new(67), 0);
    for _ in 0..50_000 {
        let mut changed = INSERT.as_bytes().to_vec();
        (0..2).for_each(|_| changed[rng.index(INSERT.len())] = b"'\";\\ []:\n\xc3"[rng.index(10)]);
        for statement in statements(&String::from_utf8_lossy(&changed)).into_iter().flatten().flatten() {
            assert!(is_one_statement(&statement), "{statement}");
            accepted += 1;
        }
    }
    assert!(accepted > 1_000, "{accepted}");
}
